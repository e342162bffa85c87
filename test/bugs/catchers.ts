/** Short names for the tests that catch deliberate bugs. */

export const modelTest = (name: string) => ({
  file: 'test/engine/storage/shard-model.test.ts',
  name: `Shard and store: ${name}`,
})
export const faultTest = (name: string) => ({
  file: 'test/engine/storage/store-faults.test.ts',
  name: `Store: ${name}`,
})
export const retirement = (which: string) => ({
  file: 'test/engine/storage/store-retirement.test.ts',
  name: `Store: a segment ${which} is retired after what is newer is on stable storage`,
})
export const clientTest = (name: string) => ({ file: 'test/client/connect.test.ts', name })
export const synced = modelTest('synced writes equal the model through stops, kills and power cuts')
export const anyDurability = modelTest('writes of all durabilities lose no more than they may')
export const coldKeys = {
  file: 'test/engine/shard/cold-keys.test.ts',
  name: 'Shard: commands on a cold key stay in their order, while those on other keys overtake them',
}
export const filteredLists = (name: string) => ({ file: 'test/engine/shard/prefix-filter.test.ts', name })
export const largeLists = (name: string) => ({ file: 'test/engine/shard/list-large.test.ts', name })
export const beyondMemory = modelTest('data beyond memory, synced, equals the model')
export const fullDisk = (name: string) => ({ file: 'test/engine/storage/space/disk-full-recovery.test.ts', name })
export const tableFaults = (name: string) => ({
  file: 'test/engine/storage/tables/table-faults.test.ts',
  name: `Tables: ${name}`,
})
export const syncedLater = modelTest('syncs that end later change nothing')
export const topologyLogTest = (name: string) => ({
  file: 'test/cluster/topology/topology-log.test.ts',
  name: `TopologyLog: ${name}`,
})
export const topologyLogAgrees = topologyLogTest(
  'nodes agree on every epoch and apply changes once, despite faults and crashes',
)
export const topologyLogCrashes = topologyLogTest('a cluster grows and shrinks despite a crash at any message or save')
export const ioError = faultTest('an i/o error of any call loses nothing that was promised (sync)')
export const diskFull = faultTest(
  'a disk that stays full serves reads, and takes writes when there is space again (sync)',
)
export const certificateTest = (name: string) => ({
  file: 'test/node/transport/peer-certificates.test.ts',
  name: `PeerTransport${name}`,
})
export const pinnedShards = {
  file: 'test/engine/storage/file-pin.test.ts',
  name: 'ShardStore.pin(): a copy made while 1 shards write recovers to a consistent state (immediate disk)',
}
export const droppedTest = (name: string) => ({
  file: 'test/engine/storage/partitions/dropped-partitions.test.ts',
  name,
})
export const clusterSimTest = (name: string) => ({
  file: 'test/sim/cluster/cluster-sim.test.ts',
  name: `ClusterSim: ${name}`,
})
export const mutationTest = (name: string) => ({ file: 'test/model/versions/mutation.test.ts', name })
export const writesTest = (name: string) => ({ file: 'test/buckets/available/writes.test.ts', name: `Writes: ${name}` })
export const secondPass = (name: string) => ({
  file: 'test/sim/cluster/requests/second-pass.test.ts',
  name: `Second pass: ${name}`,
})
export const responses = (name: string) => ({
  file: 'test/sim/cluster/requests/write-responses.test.ts',
  name: `Responses: ${name}`,
})
export const failover = (name: string) => ({
  file: 'test/sim/cluster/requests/write-failover.test.ts',
  name: `Coordinator: ${name}`,
})
export const fallbacks = clusterSimTest(
  'writes acknowledged by fallbacks survive rolling crashes and a lost replica disk',
)
export const hintStoreTest = (name: string) => ({
  file: 'test/cluster/repair/hint-store.test.ts',
  name: `HintStore: ${name}`,
})
export const mergeCommand = (name: string) => ({
  file: 'test/engine/shard/merge-command.test.ts',
  name: `Shard: ${name}`,
})
export const regression = (name: string) => ({
  file: 'test/sim/cluster/regressions/regressions.test.ts',
  name: `Regression: ${name}`,
})
export const topologyRegression = (name: string) => ({
  file: 'test/sim/cluster/regressions/regressions-topology.test.ts',
  name: `Regression: ${name}`,
})
export const gossipRegression = (name: string) => ({
  file: 'test/sim/cluster/regressions/regressions-gossip.test.ts',
  name: `Regression: ${name}`,
})
export const topologyCase = (name: string) => ({
  file: 'test/sim/cluster/topology/topology-cases.test.ts',
  name: `Topology cases: ${name}`,
})
export const slowRepair = {
  file: 'test/sim/cluster/requests/read-failover.test.ts',
  name: 'Coordinator: a read waits for a slow repair if the third replica does not respond',
}
export const damageTest = (name: string) => ({
  file: 'test/sim/cluster/regressions/regressions-damage.test.ts',
  name: `Regression: ${name}`,
})
export const lossTest = (name: string) => ({
  file: 'test/sim/cluster/regressions/regressions-loss.test.ts',
  name: `Regression: ${name}`,
})
export const damageFound = damageTest('damaged tables are repaired from other replicas, and no data is deleted')
export const damageAlone = damageTest('damaged partitions serve no reads until both other replicas are reachable')
export const damageBeforeJoin = damageTest(
  'damage during an exchange, between the comparison and the dot set that it joins. The lost keys are not deleted on other replicas',
)
export const packetsTest = (name: string) => ({
  file: 'test/sim/cluster/requests/packets.test.ts',
  name: `Packets: ${name}`,
})
export const listsTest = (name: string) => ({
  file: 'test/sim/cluster/requests/list-sim.test.ts',
  name: `Lists: ${name}`,
})
export const countsTest = (name: string) => ({
  file: 'test/sim/cluster/requests/count-sim.test.ts',
  name: `Counts: ${name}`,
})
export const deadListsTest = (name: string) => ({
  file: 'test/sim/cluster/requests/list-dead.test.ts',
  name: `Dead keys: ${name}`,
})
export const lists = listsTest('under all faults, acknowledged keys are listed once and deleted keys never')
export const listsOfOthers = listsTest('a quorum of incomplete replicas lists each live key once, in order')
export const scenario = (file: string) => ({
  file: 'test/scenarios/scenarios.test.ts',
  name: `Scenario ${file}: goes as its transcript says`,
})
export const bucketsTest = (name: string) => ({
  file: 'test/sim/cluster/topology/buckets-sim.test.ts',
  name: `Buckets: ${name}`,
})
export const movedAway = {
  file: 'test/sim/cluster/topology/moved-data.test.ts',
  name: 'Moves: a node that was down during a move hands over its unique data, then deletes it',
}
export const ownReads = (name: string) => ({
  file: 'test/sim/cluster/requests/own-reads.test.ts',
  name: `Own reads: ${name}`,
})
export const ownReadsOfLosses = ownReads('a node that lost data serves nothing locally until it is repaired')
export const treesTest = (name: string) => ({
  file: 'test/engine/storage/partitions/partition-trees.test.ts',
  name: `PartitionTrees: ${name}`,
})
export const whatTheDataGives = treesTest('trees match the data during and after writes, flushes and removals')
