/** Damaged tables in a cluster: other replicas restore the lost data, and missing data never counts as deleted. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { CompareVerb } from '../../../../src/engine/shard/command.ts'
import { encodeSet } from '../../../../src/engine/storage/portable-record.ts'
import { partitionOfSlot, slotOfKey } from '../../../../src/model/slots.ts'
import { emptyVersionSet } from '../../../../src/model/versions/version-set.ts'
import { treeFromScratch } from '../../../engine/storage/partitions/partition-scan.ts'
import { ClusterSim, type ClusterSimOptions } from '../cluster-sim.ts'
import { tapData } from '../message-tap.ts'
import { SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

const keys = Array.from({ length: 400 }, (_, index) => `{tag${index % 4}}key${index}`)
const contentOf = (key: string, round = 0): string => `${key} ${round}`.padEnd(100)

/** Starts a cluster whose nodes have their data in tables. */
function simCluster(seed: string, options: Partial<ClusterSimOptions> = {}): SimClient {
  const sim = new ClusterSim({ seed, nodes: 3, operations: 0, faults: [], keys, ...options })
  return new SimClient(sim).start()
}

/** Starts a cluster and writes all keys to all replicas. `bad` is the node to damage. */
function filled(
  seed: string,
  options: Partial<ClusterSimOptions> = {},
): { client: SimClient; sim: ClusterSim; first: SimNode; second: SimNode; bad: SimNode } {
  const client = simCluster(seed, options)
  const { sim } = client
  const [first, second] = sim.nodes
  for (const key of keys) client.put(first!, key, contentOf(key), { w: 'all' })
  sim.pass(10_000)
  return { client, sim, first: first!, second: second!, bad: sim.nodes.at(-1)! }
}

/**
 * Flips one bit every `every` bytes in the tables of a node. A `share` below 1 spares the end of
 * each file, so that only blocks are damaged.
 */
function damage({ disk }: SimNode, every: number, from = 100, share = 1): void {
  const tables = disk.paths().filter((path) => path.endsWith('.sst'))
  assert.ok(tables.length > 0, 'The shard has tables')
  for (const path of tables) {
    const { length } = disk.contentsOf(path)
    for (let offset = from; offset < length * share; offset += every) disk.flipBit(path, offset, offset % 8)
  }
}

/** Stores a version of a new key on one replica, of which the others learn only by an exchange. */
function writeOnlyTo(node: SimNode, key: string): void {
  const dot = { actor: 0, counter: 1 }
  const flags = { tombstone: false, expiresAtMs: 0, stamp: undefined, isBlind: false }
  const version = { ...dot, ...flags, contentType: 'text/plain', value: Buffer.from('value') }
  const set = encodeSet(
    { ...emptyVersionSet, versions: [version], vector: [dot] },
    { lowOf: () => 1, highOf: () => 77 },
  )
  const merge = { bucketId: 1, key: Buffer.from(key), set, durability: 'sync' } as const
  node.act(({ replicas }) => replicas.own.merge(merge, { purpose: 'repair', timeoutMs: 1000 }, assert.ifError))
}

const forClient = { purpose: 'client', timeoutMs: 1000 } as const

/** Reads a key from a node's own replica. Returns the encoded versions or the error code. */
function said({ sim }: SimClient, at: SimNode, key: string): string {
  let response: string | undefined
  at.act(({ replicas }) =>
    replicas.own.read({ bucketId: 1, key: Buffer.from(key) }, forClient, (error, held) => {
      response = error?.code ?? Buffer.from(held!.set).toString('latin1')
    }),
  )
  assert.ok(sim.passUntil(() => response !== undefined, 5000))
  return response!
}

/** Whether a node refuses the key, because data of its partition was lost. */
function refuses(client: SimClient, at: SimNode, key: string): boolean {
  return ['TABLE_CORRUPT', 'RESYNCING'].includes(said(client, at, key))
}

function partitionOf(key: string): number {
  const bytes = Buffer.from(key)
  return partitionOfSlot(slotOfKey(bytes, 0, bytes.length))
}

const tagOf = (key: string): string => key.slice(0, key.indexOf('}') + 1)

/** Lists all partitions of the keys from a node's own replica. Returns an error code if one failed. */
function listedBy({ sim }: SimClient, at: SimNode): string {
  let worst = ''
  for (const partition of new Set(keys.map(partitionOf))) {
    let isOver = false
    at.act(({ localShards }) => {
      const range = { partitions: [partition], bucketId: 1, prefix: new Uint8Array(0), after: undefined, limit: 1000 }
      localShards.list({ ...range, bytesMax: 1 << 20, withValues: false }, 1000, (error) => {
        if (error !== undefined) worst = error.code
        isOver = true
      })
    })
    assert.ok(sim.passUntil(() => isOver, 5000))
  }
  return worst
}

/** Returns the size of the dot set with which a node attests its data of a key's partition. */
function attestedBytes({ sim }: SimClient, at: SimNode, key: string): number {
  const partition = partitionOf(key)
  let dotSetBytes: number | undefined
  at.act(({ localShards }) =>
    localShards.compare(CompareVerb.attest, partition, new Uint8Array(0), 1000, (_error, response) => {
      dotSetBytes = response!.length
    }),
  )
  assert.ok(sim.passUntil(() => dotSetBytes !== undefined, 5000))
  return dotSetBytes!
}

/** Waits until a node serves reads of all keys again. */
function passUntilWhole(client: SimClient, node: SimNode): void {
  const isComplete = (): boolean => keys.every((key) => !refuses(client, node, key))
  for (let tries = 0; tries < 30 && !isComplete(); tries++) client.sim.pass(5000)
  assert.ok(isComplete(), `${node.name} responses for all keys again`)
}

test('Regression: damaged tables are repaired from other replicas, and no data is deleted (slow)', () => {
  const { client, sim, first, second, bad } = filled('damage while it runs')
  damage(bad, 2000)
  // After a restart, reads go to the disk instead of the caches.
  bad.kill()
  bad.start()
  const refused = keys.filter((key) => refuses(client, bad, key)).length
  assert.ok(refused > 0, 'A read hits the damage')
  sim.passUntilNoticed()
  passUntilWhole(client, bad)
  for (const key of keys) {
    for (const node of [first, second, bad]) assert.equal(client.held(node, key), contentOf(key), node.name)
  }
  client.put(bad, keys[0]!, contentOf(keys[0]!, 1), { w: 'all' })
  assert.ok(
    client.values(first, keys[0]!, 'all').includes(contentOf(keys[0]!, 1)),
    'The next write of the node reaches all replicas',
  )
})

test('Regression: damaged data that is still cached is repaired and counted once (slow)', () => {
  const { client, sim, bad } = filled('damage beside a cache')
  const { store } = bad.shard
  const readAll = (): void => {
    for (const key of keys) said(client, bad, key)
  }
  store.tables.growCaches(1 << 20)
  for (let times = 0; times < 3; times++) readAll()
  damage(bad, 2000)
  bad.scrub()
  assert.ok(
    sim.passUntil(() => store.tables.health.damagedTables > 0, 120_000),
    'The damage is found',
  )
  sim.passUntilNoticed()
  passUntilWhole(client, bad)
  assert.ok(
    bad.shard.store === store && store.tables.health.damagedTables === 0,
    'The table is repaired without a restart',
  )
  for (const key of keys) assert.equal(client.held(bad, key), contentOf(key))
  readAll()
  const { trees } = store.partitions
  const partitions = [...new Set(keys.map(partitionOf))]
  assert.ok(
    sim.passUntil(() => partitions.every((partition) => trees.treeOf(partition) !== undefined), 300_000),
    'The hash trees were rebuilt',
  )
  for (const partition of partitions) {
    assert.ok(trees.treeOf(partition)!.equals(treeFromScratch(store, store.options.hashSeed, partition)))
  }
})

/** Damages `share` of each table of a node, and then starts the other two nodes one by one. */
function damageWhileAlone(share: number): void {
  const { client, sim, first, second, bad } = filled('damage alone')
  first.kill()
  second.kill()
  bad.kill()
  damage(bad, 2000, 100, share)
  bad.start()
  for (const key of keys) said(client, bad, key)
  sim.pass(20_000)
  // The node has noted the damage by now. It refuses all keys of these partitions, even intact
  // ones.
  const refused = keys.filter((key) => refuses(client, bad, key))
  assert.ok(refused.length > 0)
  for (const tag of new Set(refused.map(tagOf))) {
    for (const key of keys) if (tagOf(key) === tag) assert.ok(refused.includes(key), `${key} is refused, too`)
    assert.equal(attestedBytes(client, bad, tag), 0, 'A damaged replica attests nothing')
  }
  assert.ok(
    bad.shard.store.tables.health.damagedTables > 0,
    'The damaged table stays while no other replica is reachable',
  )
  first.start()
  sim.passUntilNoticed()
  sim.pass(60_000)
  // One of the two others is not enough. The second may have the only other copy of an acknowledged
  // write.
  assert.ok(
    keys.some((key) => refuses(client, bad, key)),
    'The replica still waits for the second peer',
  )
  second.start()
  sim.passUntilNoticed()
  passUntilWhole(client, bad)
}

test('Regression: damaged partitions serve no reads until both other replicas are reachable (slow)', () => {
  damageWhileAlone(0.6)
})

test('Regression: tables that cannot be opened stay until both other replicas are reachable (slow)', () => {
  damageWhileAlone(1)
})

test('Regression: damaged tables do not prevent a node from leaving, and no data is lost (slow)', () => {
  const { client, sim, bad } = filled('damage and leave', { nodes: 4, members: 4 })
  bad.kill()
  damage(bad, 2000)
  bad.start()
  sim.passUntilNoticed()
  sim.leave(bad.name)
  assert.ok(
    sim.passUntil(() => !sim.memberNames.includes(bad.name), 900_000),
    sim.explain(),
  )
  client.settle()
  for (const key of keys) {
    for (const node of sim.replicasOf(key)) assert.equal(client.held(node, key), contentOf(key), node.name)
  }
})

test('Regression: damage after an earlier repair does not delete keys on other replicas (slow)', () => {
  const { client, sim, first, second, bad } = filled('damage upon damage')
  bad.kill()
  damage(bad, 8000, 100, 0.6)
  bad.start()
  bad.scrub()
  sim.passUntilNoticed()
  passUntilWhole(client, bad)
  damage(bad, 2000, 1100, 0.6)
  bad.scrub()
  // Stable deletes change what hash trees omit.
  for (let tag = 0; tag < 4; tag++) client.put(first, `{tag${tag}}passing`, 'a value', { w: 'all' })
  for (let tag = 0; tag < 4; tag++) client.delete(first, `{tag${tag}}passing`, { w: 'all' })
  sim.pass(60_000)
  for (const key of keys) {
    for (const node of [first, second, bad]) assert.equal(client.held(node, key), contentOf(key), node.name)
  }
})

for (const [when, isBeforeJoin] of [
  ['between its dot set and its tree', false],
  ['between the comparison and the dot set that it joins', true],
] as const) {
  test(`Regression: damage during an exchange, ${when}. The lost keys are not deleted on other replicas (slow)`, () => {
    const { client, sim, first, second, bad } = filled('damage in the middle')
    const hit = partitionOf(keys[0]!)
    let resume: (() => void) | undefined
    const { localShards } = bad.node
    const compare = localShards.compare.bind(localShards)
    localShards.compare = (requested, partition, ...rest) => {
      const isDue = requested === (isBeforeJoin ? CompareVerb.joinDotSet : CompareVerb.children)
      if (partition === hit && isDue && resume === undefined) resume = () => compare(requested, partition, ...rest)
      else compare(requested, partition, ...rest)
    }
    // Only replicas that differ search. Either the other nodes begin that exchange, or this one does.
    const stopTap = tapData(sim, ({ type, from }) => type !== 'summarize' || (from === bad.name) === isBeforeJoin)
    writeOnlyTo(first, `${keys[0]!}-extra`)
    assert.ok(sim.passUntil(() => resume !== undefined, 120_000))
    stopTap()
    // The command waits until a damaged block is found and removed, but not until it times out.
    const { partitions } = bad.shard.store
    assert.ok(damageValue(bad, keys[0]!) && refuses(client, bad, keys[0]!))
    assert.ok(sim.passUntil(() => localShards.isDamaged(hit), 1000))
    const isRemoved = (): boolean => {
      partitions.salvage(hit)
      return !localShards.isDamaged(hit)
    }
    assert.ok(sim.passUntil(isRemoved, 1000))
    bad.act(resume!)
    sim.pass(120_000)
    for (const key of keys) {
      for (const node of [first, second]) assert.equal(client.held(node, key), contentOf(key), node.name)
    }
  })
}

test('Regression: damage is remembered across restarts until it is repaired (slow)', () => {
  const { client, sim, second, bad } = filled('damage and one more start')
  second.kill()
  bad.kill()
  damage(bad, 2000, 100, 0.6)
  bad.start()
  bad.scrub()
  sim.passUntilNoticed()
  for (let start = 0; start < 2; start++) {
    sim.pass(60_000)
    const refused = keys.filter((key) => refuses(client, bad, key))
    assert.ok(refused.length > 0, `The replica still refuses reads after ${start} more starts`)
    assert.ok(refused.every((key) => bad.resyncList.includes(partitionOf(key))))
    bad.kill()
    bad.start()
    sim.passUntilNoticed()
  }
})

/** Waits until a node has recovered what it lost, without any reads. */
function passUntilResynced({ sim }: SimClient, node: SimNode): void {
  const { partitions } = node.shard.store
  const isComplete = (): boolean => keys.every((key) => partitions.resyncGeneration(partitionOf(key)) === 0)
  sim.pass(2000)
  assert.ok(sim.passUntil(isComplete, 60_000), `${node.name} has finished its resync`)
}

test('Regression: damage is repaired although the node restarts during the resync (slow)', () => {
  const { client, sim, first, second, bad } = filled('damage and restart')
  second.kill()
  bad.kill()
  damage(bad, 2000, 100, 0.6)
  bad.start()
  bad.scrub()
  sim.passUntilNoticed()
  sim.pass(20_000)
  assert.ok(
    bad.resyncList.length > 0 && keys.some((key) => refuses(client, bad, key)),
    'The replica waits for the second peer',
  )
  bad.kill()
  second.start()
  bad.start()
  passUntilResynced(client, bad)
  for (const key of keys) {
    for (const node of [first, second, bad]) assert.equal(client.held(node, key), contentOf(key), node.name)
  }
})

test('Regression: damage of two replicas at once is repaired without a deadlock (slow)', () => {
  const { client, sim, first, second, bad } = filled('damage of two')
  const others = [second, bad]
  for (const node of others) {
    node.kill()
    damage(node, 2000, node === bad ? 100 : 1100, 0.6)
    node.start()
    node.scrub()
  }
  sim.passUntilNoticed()
  for (const node of others) passUntilWhole(client, node)
  for (const key of keys) {
    for (const node of [first, ...others]) assert.equal(client.held(node, key), contentOf(key), node.name)
  }
})

test('Regression: damage is repaired in tables that also span partitions of other nodes (slow)', () => {
  const { client, sim, bad } = filled('damage of others', { nodes: 4, members: 4 })
  bad.kill()
  damage(bad, 2000)
  bad.start()
  sim.passUntilNoticed()
  sim.pass(10_000)
  const { tables } = bad.shard.store
  const isMended = (): boolean => bad.damageRecorded === 0 && tables!.health.damagedTables === 0
  assert.ok(sim.passUntil(isMended, 300_000), `${tables!.rewrites.damagedPartitions().length} partitions stay damaged`)
  for (const key of keys) {
    for (const node of sim.replicasOf(key)) assert.equal(client.held(node, key), contentOf(key), node.name)
  }
})

test('Regression: damaged tables are replaced by clean ones, and the node works as before (slow)', () => {
  const { client, sim, first, second, bad } = filled('damage mended')
  const deleted = new Set(keys.filter((_, index) => index % 10 === 3))
  for (const key of deleted) client.delete(first, key, { w: 'all' })
  sim.pass(60_000)
  bad.kill()
  damage(bad, 2000, 100, 0.7)
  const rewritten = keys.filter((_, index) => index % 10 === 6)
  for (const key of rewritten) client.put(first, key, contentOf(key, 1))
  bad.start()
  sim.passUntilNoticed()
  const isMended = (): boolean => bad.damageRecorded === 0 && bad.shard.store.tables.health.damagedTables === 0
  sim.pass(10_000)
  assert.ok(sim.passUntil(isMended, 300_000), 'The catalog knows of no damage any more')
  client.settle()
  const holds = (): void => {
    for (const key of keys) {
      const response = said(client, bad, key)
      assert.ok(!refuses(client, bad, key), key)
      const isThere = response.includes(contentOf(key)) || response.includes(contentOf(key, 1))
      assert.equal(isThere, !deleted.has(key), key)
      if (rewritten.includes(key) && !deleted.has(key)) assert.ok(response.includes(contentOf(key, 1)), key)
    }
    const listed = listedBy(client, bad)
    assert.equal(listed, '')
  }
  holds()
  first.kill()
  second.kill()
  bad.kill()
  bad.start()
  sim.pass(20_000)
  holds()
  assert.equal(bad.shard.store.tables.health.damagedTables, 0)
})

for (const met of ['by the compaction', 'by reads']) {
  test(`Regression: new damage during a salvage is repaired too, if it is found ${met} (slow)`, () => {
    const { client, sim, first, second, bad } = filled('damage while mended')
    bad.kill()
    damage(bad, 8000, 100, 0.6)
    bad.start()
    bad.scrub()
    const { salvageable } = bad.shard.store.partitions
    assert.ok(
      sim.passUntil(() => salvageable.size > 0, 300_000),
      'The compaction may begin',
    )
    assert.ok(bad.damageRecorded > 0, 'The damage is still recorded')
    damage(bad, 2000, 1100, 0.6)
    bad.act(({ replicas }) => {
      if (met === 'by reads')
        for (const key of keys) replicas.own.read({ bucketId: 1, key: Buffer.from(key) }, forClient, () => {})
    })
    sim.pass(60_000)
    const isMended = (): boolean => bad.damageRecorded === 0 && bad.shard.store.tables.health.damagedTables === 0
    assert.ok(sim.passUntil(isMended, 600_000), 'All damage is repaired')
    for (const key of keys) {
      for (const node of [first, second, bad]) assert.equal(client.held(node, key), contentOf(key), node.name)
    }
  })
}

/** Flips a bit in a key's value in the tables of a node. False: no table has the value. */
function damageValue({ disk }: SimNode, key: string): boolean {
  let isHit = false
  for (const path of disk.paths().filter((each) => each.endsWith('.sst'))) {
    const offset = Buffer.from(disk.contentsOf(path)).indexOf(contentOf(key))
    if (offset < 0) continue
    disk.flipBit(path, offset, 0)
    isHit = true
  }
  return isHit
}

function assertAllHeld(client: SimClient): void {
  const { nodes } = client.sim
  for (const node of nodes) passUntilWhole(client, node)
  for (const key of keys) for (const node of nodes) assert.equal(client.held(node, key), contentOf(key), node.name)
}

test('Regression: damage of all replicas of a partition in different blocks loses nothing (slow)', () => {
  const { client, sim } = filled('damage of all')
  for (const [index, node] of sim.nodes.entries()) {
    node.kill()
    // Each node keeps the only copy of one block.
    for (const at of [0, 40, 200].toSpliced(index, 1)) assert.ok(damageValue(node, keys[at]!))
    node.start()
  }
  sim.passUntilNoticed()
  assertAllHeld(client)
})

test('Regression: damage that is removed right before a power cut does not delete keys on other replicas (slow)', () => {
  const { client, sim, bad } = filled('damage and power cut')
  bad.kill()
  assert.ok(damageValue(bad, keys[0]!))
  bad.start()
  bad.scrub()
  assert.ok(sim.passUntil(() => bad.damageRecorded > 0, 60_000))
  assert.ok(sim.passUntil(() => bad.damageRecorded === 0, 60_000))
  bad.cutPower()
  bad.start()
  assert.equal(said(client, bad, keys[0]!), 'RESYNCING')
  assertAllHeld(client)
})

test('Regression: damage in a partition that is not resyncing is not skipped by a salvage (slow)', () => {
  const { client, sim, bad } = filled('damage between damage')
  const [low, between, , high] = keys.slice(0, 4).sort((a, b) => partitionOf(a) - partitionOf(b))
  bad.kill()
  assert.ok(damageValue(bad, low!) && damageValue(bad, high!))
  bad.start()
  bad.scrub()
  assert.ok(sim.passUntil(() => bad.shard.store.partitions.salvageable.size === 2, 60_000))
  assert.ok(damageValue(bad, between!))
  sim.pass(30_000)
  assertAllHeld(client)
})

test('Regression: damage to a write during a resync is not mistaken for a delete (slow)', (t) => {
  const { client, sim, first, bad } = filled('damage after the fence')
  bad.kill()
  assert.ok(damageValue(bad, keys[0]!))
  bad.start()
  bad.scrub()
  const { mock } = t.mock.method(bad.shard.store.partitions, 'salvage', () => {})
  assert.ok(sim.passUntil(() => mock.callCount() > 0, 60_000))
  const late = `${tagOf(keys[0]!)}late`
  client.put(first, late, contentOf(late), { w: 'all' })
  for (let count = 0; !damageValue(bad, late); count++) {
    assert.ok(count < 1000, 'The write reaches a table')
    client.put(first, `{filler}${count}`, 'x'.repeat(2000))
  }
  mock.restore()
  assertAllHeld(client)
  for (const node of sim.nodes) assert.equal(client.held(node, late), contentOf(late), node.name)
})

const tablesOf = ({ disk }: SimNode): string[] => disk.paths().filter((path) => path.endsWith('.sst'))

test('Regression: tables that fail to open at one start are kept while a replica is down (slow)', () => {
  const client = simCluster('tables fail to open')
  const { sim } = client
  const [away, ...holders] = sim.nodes
  away!.kill()
  sim.passUntilNoticed()
  for (const key of keys) client.put(holders[0]!, key, contentOf(key))
  sim.pass(5000)
  for (const node of holders) {
    node.kill()
    for (const path of tablesOf(node)) node.disk.fail({ kind: 'open', error: 'EIO', path, times: 2 })
    node.start()
  }
  sim.pass(20_000)
  for (const node of holders) node.kill()
  for (const node of sim.nodes) node.start()
  sim.passUntilNoticed()
  assertAllHeld(client)
})

test('Regression: table files that disappear under a running node are replaced without a restart (slow)', () => {
  const { client, sim, bad } = filled('tables disappear')
  assert.ok(damageValue(bad, keys[0]!))
  for (const path of tablesOf(bad)) bad.disk.removeNow(path)
  assert.ok(refuses(client, bad, keys[0]!), 'A read makes the node check the table')
  assert.ok(sim.passUntil(() => bad.damageRecorded > 0, 120_000))
  assert.ok(sim.passUntil(() => bad.damageRecorded === 0, 120_000))
  assertAllHeld(client)
})

/** Returns the table and the offset at which a node stores a key's value. */
function locationOf(node: SimNode, key: string): [path: string, offset: number] {
  const locations = tablesOf(node).map((path): [string, number] => [
    path,
    Buffer.from(node.disk.contentsOf(path)).indexOf(contentOf(key)),
  ])
  return locations.find(([, offset]) => offset >= 0)!
}

const readErrors: Readonly<Record<string, (node: SimNode) => void>> = {
  'one sector': (node) => node.disk.breakSector(...locationOf(node, keys[0]!)),
  'a whole file (slow)': (node) =>
    node.disk.fail({
      kind: 'read',
      error: 'EIO',
      path: locationOf(node, keys[0]!)[0],
      times: Number.POSITIVE_INFINITY,
    }),
  'a block and the index (slow)': (node) => {
    const [path, offset] = locationOf(node, keys[0]!)
    node.disk.breakSector(path, offset)
    node.disk.breakSector(path, node.disk.contentsOf(path).length - 1)
  },
}

for (const [where, breakDisk] of Object.entries(readErrors)) {
  test(`Regression: a table is replaced after lasting read errors in ${where} (slow)`, () => {
    const { client, sim, bad } = filled('read errors')
    const [path] = locationOf(bad, keys[0]!)
    breakDisk(bad)
    assert.equal(said(client, bad, keys[0]!), 'DISK_FAILED')
    assert.ok(
      sim.passUntil(() => !tablesOf(bad).includes(path), 60_000),
      'The table is removed',
    )
    assertAllHeld(client)
  })
}

test('Regression: an unreadable block stays while a replica is down, and may come back (slow)', () => {
  const client = simCluster('read errors that end')
  const { sim } = client
  const [away, ...holders] = sim.nodes
  away!.kill()
  sim.passUntilNoticed()
  for (const key of keys) client.put(holders[0]!, key, contentOf(key))
  sim.pass(5000)
  for (const node of holders) {
    readErrors['a whole file (slow)']!(node)
    said(client, node, keys[0]!)
  }
  sim.pass(60_000)
  for (const node of holders) assert.ok(node.damageRecorded > 0)
  for (const node of holders) node.disk.heal()
  away!.start()
  sim.passUntilNoticed()
  assertAllHeld(client)
})

test('Regression: nothing is discarded while the disks of all replicas fail every read (nightly)', () => {
  const { client, sim } = filled('disks away')
  for (const node of sim.nodes) {
    node.disk.fail({ kind: 'read', error: 'EIO', times: Number.POSITIVE_INFINITY })
    for (const key of keys) said(client, node, key)
  }
  sim.pass(90_000)
  for (const node of sim.nodes) assert.ok(node.damageRecorded > 0)
  for (const node of sim.nodes) node.disk.heal()
  assertAllHeld(client)
})
