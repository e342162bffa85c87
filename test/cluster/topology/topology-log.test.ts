/**
 * Tests the topology log under network faults, disk faults and crashes. Nodes agree on one value
 * for each epoch, and each change is made once.
 */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { topologyChangesPendingMax } from '../../../src/cluster/topology/proposals.ts'
import { encodeTopology } from '../../../src/cluster/topology/topology-codec.ts'
import { forcedEpochJump, TopologyLog, topologyHistoryMax } from '../../../src/cluster/topology/topology-log.ts'
import { topologyLogCodec } from '../../../src/cluster/topology/topology-log-messages.ts'
import { changeMembers, forceRemove } from '../../../src/cluster/topology/transitions.ts'
import { expectCoverage } from '../../runner/quotas.ts'
import { scale, seed } from '../../tier.ts'
import { putBucket } from './bucket-changes.ts'
import {
  addressOf,
  afterTransition,
  clusterId,
  clusterOf,
  drawnChange,
  idOf,
  joinOf,
  nextMove,
} from './topology-fixture.ts'
import { noFaults, type SimNode, TopologyLogSim } from './topology-log-sim.ts'
import { isAtRest } from './transition-invariants.ts'

const seconds = 1000

/** Makes planned moves on random running nodes until `isDone`. Calls `request` if no move is left. */
function drive(
  sim: TopologyLogSim,
  isDone: () => boolean,
  request: (node: SimNode) => void,
  limitMs = 120 * seconds,
): boolean {
  const tookMs = sim.runUntil(() => {
    if (isDone()) return true
    const up = sim.nodes.filter(
      ({ isUp, topologyLog }) => isUp && topologyLog.topology !== undefined && topologyLog.changesPending === 0,
    )
    if (up.length === 0) return false
    const node = sim.random.pick(up)
    const move = nextMove(node.topologyLog.topology!)
    if (move !== undefined) sim.change(node, move)
    else request(node)
    return false
  }, limitMs)
  return tookMs !== undefined
}

/** 1 -> 2 -> 3 -> 2 -> 1 members. */
function growAndShrink(sim: TopologyLogSim): void {
  const [first, second, third] = [0, 1, 2].map(idOf) as [string, string, string]
  for (const [members, apply] of [
    [[first, second], joinOf(1)],
    [[first, second, third], joinOf(2)],
    [[second, third], { type: 'leave', nodeId: first }],
    [[third], { type: 'leave', nodeId: second }],
  ] as const) {
    const isThere = (): boolean => {
      const ids = sim.book.latest.members.map(({ nodeId }) => nodeId)
      return isAtRest(sim.book.latest) && ids.join() === members.join()
    }
    const request = (node: SimNode): void => sim.change(node, (before) => changeMembers(before, [apply]))
    assert.ok(drive(sim, isThere, request), `The cluster reaches ${members.length} members`)
  }
  assert.ok(sim.runUntil(() => sim.isConverged, 30 * seconds) !== undefined, 'All nodes have the latest topology')
  sim.checkEnd()
}

test('TopologyLog: a cluster grows and shrinks despite a crash at any message or save (slow)', (t) => {
  const whole = new TopologyLogSim('grow')
  whole.start(3, 2)
  growAndShrink(whole)
  const steps = whole.happenings
  let crashes = 0
  for (let step = 0; step < steps; step++) {
    const sim = new TopologyLogSim('grow')
    sim.start(3, 2)
    try {
      sim.beforeHappening = (node) => {
        if (sim.happenings !== step) return
        crashes++
        sim.crash(node)
        sim.restartLater(node, 300)
      }
      growAndShrink(sim)
    } catch (error) {
      throw new Error(`Crash at step ${step}: ${error instanceof Error ? error.message : error}`, { cause: error })
    }
  }
  t.diagnostic(`${whole.book.latest.epoch} epochs, ${crashes} crashes`)
  assert.ok(crashes > 100)
})

/** Runs with faults and load for a while, then without. */
function run(seed: string): { readonly epochs: number; readonly messages: number; readonly wiped: number } {
  const draw = new SeededRandom(seed)
  // With a short timeout, nodes give up before they learn the outcome of their change.
  const sim = new TopologyLogSim(seed, { changeTimeoutMs: draw.pick([300, 3000, 30_000]) })
  const { random } = sim
  if (draw.chance(1, 2)) sim.start(random.between(1, 7))
  else sim.startAtRest(random.between(3, 6))
  const oneIn = (...choices: number[]): number => random.pick(choices)
  sim.faults = {
    lossOneIn: oneIn(0, 3, 10, 50),
    doubleOneIn: oneIn(0, 2, 10),
    lateOneIn: oneIn(0, 5, 30),
    saveErrorOneIn: oneIn(0, 0, 20),
  }
  const crashOneIn = oneIn(0, 20, 60, 200)
  const cutOneIn = oneIn(0, 10, 40)
  // A separate fork, so that a seed without wipes draws the same numbers as before wipes existed.
  const wipes = sim.random.fork('wipes')
  const wipeOneIn = wipes.pick([0, 5, 15])
  const moveOneIn = wipes.pick([0, 0, 40])
  let sides = 0
  let wiped = 0
  const images = new Map<SimNode, SimNode['durable']>()
  for (let iteration = 0; iteration < 60; iteration++) {
    sim.run(random.between(10, 120))
    const node = random.pick(sim.nodes)
    if (!node.isUp) {
      if (random.chance(1, 3)) sim.restart(node)
      continue
    }
    if (wipeOneIn > 0 && wipes.chance(1, wipeOneIn) && sim.canLose(node)) {
      // Loses the disk, or restores an earlier copy of it.
      const image = images.get(node)
      sim.wipe(node, image !== undefined && wipes.chance(1, 2) ? image : {})
      wiped++
      sim.restartLater(node, wipes.between(1, 500))
      continue
    }
    if (moveOneIn > 0 && wipes.chance(1, moveOneIn)) {
      // Moves the files of any number of nodes to other disks. No node loses anything.
      for (const moved of sim.nodes.filter(({ isUp }) => isUp && wipes.chance(3, 4))) {
        sim.crash(moved)
        sim.wipe(moved, moved.durable)
        sim.restartLater(moved, wipes.between(1, 500))
      }
      continue
    }
    if (wipes.chance(1, 10)) images.set(node, node.durable)
    if (crashOneIn > 0 && random.chance(1, crashOneIn)) {
      // Crashes the node at one of its next events.
      const at = sim.happenings + random.below(6)
      sim.beforeHappening = (other) => {
        if (sim.happenings >= at && other === node && node.isUp) sim.crash(node)
      }
      continue
    }
    sim.beforeHappening = () => {}
    if (cutOneIn > 0 && random.chance(1, cutOneIn)) {
      sides = random.chance(1, 3) ? 0 : random.u32()
      const isOneWay = random.chance(1, 4)
      sim.reaches = (from, to) => ((sides >>> from) & 1) === ((sides >>> to) & 1) || (isOneWay && from < to)
    }
    if (node.topologyLog.topology === undefined) continue
    if (random.chance(1, 3)) sim.proposeNamed(node)
    else sim.change(node, drawnChange(node.topologyLog.topology, random, sim.nodes.length))
  }
  for (const node of sim.nodes) if (!node.isUp) sim.restart(node)
  heal(sim)
  sim.checkEnd()
  return { epochs: sim.book.latest.epoch, messages: sim.happenings, wiped }
}

/** Ends all faults and starts all nodes. Each node then gets a change decided and the whole topology log. */
function heal(sim: TopologyLogSim): void {
  sim.faults = { ...noFaults }
  sim.reaches = () => true
  sim.beforeHappening = () => {}
  for (const node of sim.nodes) if (!node.isUp) sim.restart(node)
  const haveTopologyLog = (): boolean => sim.nodes.every(({ topologyLog }) => topologyLog.topology !== undefined)
  assert.ok(sim.runUntil(haveTopologyLog, 10 * seconds) !== undefined, 'All nodes have a topology')
  const isQuiet = (): boolean => sim.nodes.every(({ topologyLog }) => topologyLog.changesPending === 0)
  assert.ok(sim.runUntil(isQuiet, 40 * seconds) !== undefined, 'No change is pending')
  // The next change completes a change that a majority accepted without any node learning of it.
  const last = sim.nodes.map((node) => sim.proposeNamed(node))
  const areDecided = (): boolean => {
    for (const [index, name] of last.entries()) {
      // Retries changes that timed out.
      if (sim.namedOutcomes.get(name)?.type === 'failed') last[index] = sim.proposeNamed(sim.nodes[index]!)
    }
    return last.every((name) => sim.namedOutcomes.get(name)?.type === 'decided')
  }
  assert.ok(sim.runUntil(areDecided, 10 * seconds) !== undefined, 'Every node can change the cluster again')
  assert.ok(sim.runUntil(() => sim.isConverged, 10 * seconds) !== undefined, 'All nodes learn the new topology')
}

test('TopologyLog: nodes agree on every epoch and apply changes once, despite faults and crashes (slow)', (t) => {
  let epochs = 0
  let messages = 0
  let wiped = 0
  const runs = Math.ceil(100 * scale)
  for (let index = 0; index < runs; index++) {
    try {
      const outcome = run(`chain ${seed} ${index}`)
      epochs += outcome.epochs
      messages += outcome.messages
      wiped += outcome.wiped
    } catch (error) {
      throw new Error(`SUNWISE_TEST_SEED=${seed}, run ${index}: ${error instanceof Error ? error.message : error}`, {
        cause: error,
      })
    }
  }
  t.diagnostic(`${runs} seeds, ${epochs} epochs, ${messages} messages and saves, ${wiped} disks lost`)
  expectCoverage(t, { epochs, wiped }, { epochs: 10 * runs, wiped: runs / 2 })
})

/** Returns three voters. A majority accepted a change of the first, which cannot learn of it. */
function unheard(changeTimeoutMs: number): { readonly sim: TopologyLogSim; readonly name: string } {
  const sim = new TopologyLogSim('unheard', { changeTimeoutMs })
  sim.startAtRest(3)
  const { epoch } = sim.book.latest
  const name = sim.proposeNamed(sim.nodes[0]!)
  while (sim.book.latest.epoch === epoch) sim.run(1)
  sim.reaches = (_, to) => to !== 0
  return { sim, name }
}

test('TopologyLog: a change that times out reports correctly whether it may still be decided', () => {
  const { sim, name } = unheard(2 * seconds)
  const alone = new TopologyLogSim('alone', { changeTimeoutMs: 2 * seconds })
  alone.startAtRest(3)
  alone.reaches = () => false
  const lonely = alone.proposeNamed(alone.nodes[0]!)
  for (const [each, proposal, outcome] of [
    [sim, name, 'unknown'],
    [alone, lonely, 'none'],
  ] as const) {
    each.run(3 * seconds)
    const response = each.namedOutcomes.get(proposal)
    assert.ok(response?.type === 'failed' && response.error.code === 'TIMEOUT' && response.error.outcome === outcome)
    each.reaches = () => true
    heal(each)
    each.checkEnd()
  }
})

test('TopologyLog: a change that a majority accepted is kept, and its proposer learns the outcome', () => {
  const { sim, name } = unheard(60 * seconds)
  sim.proposeNamed(sim.nodes[1]!)
  sim.run(3 * seconds)
  sim.reaches = () => true
  assert.ok(sim.runUntil(() => sim.namedOutcomes.get(name)?.type === 'decided', 5 * seconds) !== undefined)
  heal(sim)
  sim.checkEnd()
})

test('TopologyLog: a node that cannot learn the fate of its change reports unknown and does not retry', () => {
  const { sim, name } = unheard(60 * seconds)
  const forced = sim.force(sim.nodes[1]!, (before) => putBucket(before, 'forced', {}))
  assert.equal(forced?.type, 'decided')
  sim.reaches = () => true
  sim.run(5 * seconds)
  const response = sim.namedOutcomes.get(name)
  assert.ok(response?.type === 'failed' && response.error.outcome === 'unknown')
  heal(sim)
  assert.ok(
    !sim.book.latest.buckets.some((bucket) => bucket.name === name),
    'The forced topology does not contain the discarded change',
  )
})

test('TopologyLog: a forced epoch removes a voter and discards what that voter decided alone', () => {
  const sim = new TopologyLogSim('halves', { changeTimeoutMs: 2 * seconds })
  sim.startAtRest(2)
  const [voter, other] = [sim.nodes[0]!, sim.nodes[1]!]
  sim.reaches = () => false
  const inVain = sim.proposeNamed(other)
  sim.run(3 * seconds)
  assert.equal(sim.namedOutcomes.get(inVain)?.type, 'failed')
  const { epoch } = sim.book.latest
  const outcome = sim.force(other, (before) => forceRemove(before, voter.nodeId))
  assert.equal(outcome?.type, 'decided')
  assert.equal(other.topologyLog.topology!.epoch, epoch + forcedEpochJump)
  assert.deepEqual(other.topologyLog.topology!.voters, [other.nodeId])
  // The removed voter was not dead.
  const lost = sim.proposeNamed(voter)
  sim.run(1 * seconds)
  assert.equal(sim.namedOutcomes.get(lost)?.type, 'decided')
  sim.reaches = () => true
  sim.proposeNamed(other)
  assert.ok(sim.runUntil(() => voter.topologyLog.topology!.epoch > epoch + forcedEpochJump, 10 * seconds) !== undefined)
  assert.equal(voter.topologyLog.digest, other.topologyLog.digest)
  assert.ok(!voter.topologyLog.topology!.members.some(({ nodeId }) => nodeId === voter.nodeId))
})

test('TopologyLog: a lagging node receives a delta or the whole topology, whichever is smaller (slow)', () => {
  const sim = new TopologyLogSim('lag')
  sim.startAtRest(3)
  const lagging = sim.nodes[2]!
  const news: string[] = []
  sim.sent = (_, { type }) => {
    if (type === 'whole' || type === 'delta') news.push(type)
  }
  for (const [count, type] of [
    [1, 'delta'],
    [topologyHistoryMax + 10, 'whole'],
  ] as const) {
    sim.crash(lagging)
    for (let proposal = 0; proposal < count; proposal++) {
      const name = sim.proposeNamed(sim.nodes[0]!)
      assert.ok(sim.runUntil(() => sim.namedOutcomes.get(name) !== undefined, 5 * seconds) !== undefined)
    }
    sim.run(1 * seconds)
    news.length = 0
    sim.restart(lagging)
    assert.ok(sim.runUntil(() => sim.isConverged, 10 * seconds) !== undefined)
    assert.ok(news.length > 0 && news.every((each) => each === type), `${news}`)
  }
  sim.checkEnd()
})

test('TopologyLog: messages of another cluster and malformed messages are ignored', () => {
  const sim = new TopologyLogSim('strange messages')
  sim.startAtRest(3)
  const [node] = sim.nodes as [SimNode]
  const { digest } = node.topologyLog
  const other = encodeTopology({ ...sim.book.latest, clusterId: '00000000000000ff', epoch: 1000 })
  const own = encodeTopology({ ...sim.book.latest, epoch: 1000 })
  const report = (clusterId: string, value: Uint8Array): void => {
    const message = { clusterId, sender: idOf(1), acceptor: idOf(1), type: 'whole', value } as const
    node.topologyLog.receive(addressOf(1), topologyLogCodec.encode(message), sim.nowMs)
  }
  report('00000000000000ff', other)
  report(clusterId, other)
  report('00000000000000ff', own)
  report(clusterId, own.subarray(1))
  node.topologyLog.receive(addressOf(1), new Uint8Array([1, 2, 3]), sim.nowMs)
  sim.run(2 * seconds)
  assert.equal(node.topologyLog.digest, digest)
})

test('TopologyLog: a ballot is not used again after a restart', () => {
  const sim = new TopologyLogSim('ballots')
  sim.startAtRest(3)
  sim.reaches = () => false
  const [node] = sim.nodes as [SimNode]
  const counters: number[] = []
  sim.sent = ({ index }, message) => {
    if (index === 0 && message.type === 'request') counters.push(message.request.ballot.counter)
  }
  let highest = 0
  for (let boot = 0; boot < 5; boot++) {
    sim.proposeNamed(node)
    sim.run(3 * seconds)
    assert.ok(counters.length > 0 && Math.min(...counters) > highest, `${counters} after ${highest}`)
    highest = Math.max(...counters.splice(0))
    sim.crash(node)
    sim.restart(node)
  }
})

/**
 * Tests that a voter that lost its data does not vote. Of three voters, the first and the second
 * accept a change of the first. The change is decided, but no node learns of it. Then the second
 * loses its data, and the third proposes another change to it.
 */
function forgotten(lose: (sim: TopologyLogSim, voter: SimNode) => void): void {
  const { sim, name } = unheard(60 * seconds)
  const [first, second, third] = sim.nodes as [SimNode, SimNode, SimNode]
  lose(sim, second)
  // The first is cut off. Its messages in flight are dropped.
  sim.reaches = (from, to) => from !== 0 && to !== 0
  sim.restart(second)
  const { epoch } = sim.book.latest
  const other = sim.proposeNamed(third)
  sim.run(10 * seconds)
  assert.equal(sim.namedOutcomes.get(other), undefined, 'A voter that lost its state does not count for a majority')
  assert.equal(second.topologyLog.topology!.epoch, epoch - 1, 'The node has the epoch before the one that admits it')
  assert.equal(sim.book.latest.epoch, epoch)
  sim.reaches = () => true
  assert.ok(sim.runUntil(() => sim.namedOutcomes.get(other)?.type === 'decided', 20 * seconds) !== undefined)
  assert.equal(sim.namedOutcomes.get(name)?.type, 'decided')
  // The second votes again, also without the first.
  const isNamed = (): boolean =>
    sim.book.latest.members.some(({ acceptor }) => acceptor === second.topologyLog.acceptor) && sim.isConverged
  assert.ok(sim.runUntil(isNamed, 20 * seconds) !== undefined, 'The node regains its vote')
  assert.ok(sim.book.latest.voters.includes(second.nodeId))
  sim.crash(first)
  const without = sim.proposeNamed(third)
  assert.ok(sim.runUntil(() => sim.namedOutcomes.get(without)?.type === 'decided', 10 * seconds) !== undefined)
  sim.restart(first)
  heal(sim)
  sim.checkEnd()
}

test('TopologyLog: a voter that lost its disk votes again only after an epoch names its new id', () => {
  forgotten((sim, voter) => {
    sim.reaches = () => false
    sim.wipe(voter)
  })
})

test('TopologyLog: a voter restored from an earlier copy does not vote under its old id', () => {
  const before = { topology: encodeTopology(clusterOf(3)), acceptor: new Uint8Array() }
  forgotten((sim, voter) => {
    const { topology, acceptor } = voter.durable
    assert.ok(topology !== undefined && acceptor !== undefined && voter.durable.vote !== undefined)
    sim.wipe(voter, { ...before, topology, acceptor })
  })
})

test('TopologyLog: a node that lost its disk does not reuse its ballots', () => {
  const sim = new TopologyLogSim('lost ballots')
  sim.startAtRest(3)
  const [node, , third] = sim.nodes as [SimNode, SimNode, SimNode]
  const used: string[][] = [[]]
  sim.sent = ({ index }, message) => {
    if (index !== 0 || message.type !== 'request') return
    const { counter, proposer } = message.request.ballot
    used.at(-1)!.push(`${counter} ${proposer}`)
  }
  // At first, no node responds. Then only one does, and it sends the decided epochs.
  sim.reaches = () => false
  sim.proposeNamed(node)
  sim.run(2 * seconds)
  sim.wipe(node)
  sim.reaches = (from, to) => from + to !== 1
  sim.restart(node)
  used.push([])
  sim.run(5 * seconds)
  sim.proposeNamed(node)
  sim.run(5 * seconds)
  const [before, after] = used as [string[], string[]]
  assert.ok(before.length > 0 && after.length > 0)
  assert.deepEqual(
    after.filter((ballot) => before.includes(ballot)),
    [],
  )
  assert.ok(third.topologyLog.topology !== undefined)
  heal(sim)
  sim.checkEnd()
})

/** Returns whether all nodes have the latest epoch, and it names the acceptor ids of all members. */
function areAllNamed({ isConverged, book, nodes }: TopologyLogSim): boolean {
  const used = nodes.map(({ topologyLog }) => topologyLog.acceptor)
  return isConverged && book.latest.members.every(({ acceptor }) => used.includes(acceptor!))
}

test('TopologyLog: voters regain their votes after all disks were restored from different times (slow)', () => {
  for (let index = 0; index < Math.ceil(12 * scale); index++) {
    const name = `restored ${seed} ${index}`
    const sim = new TopologyLogSim(name)
    sim.startAtRest(1 + (index % 6))
    // The snapshots are taken in the middle of changes. One node has a current disk.
    const images = sim.random.shuffle([...sim.nodes]).map((node, position) => {
      sim.proposeNamed(sim.random.pick(sim.nodes))
      sim.run(sim.random.below(150))
      if (position === sim.nodes.length - 1) sim.run(5 * seconds)
      return [node, node.durable] as const
    })
    for (const [node, image] of images) sim.wipe(node, image)
    sim.faults = { ...noFaults, lossOneIn: 20, doubleOneIn: 10 }
    for (const node of sim.nodes) sim.restart(node)
    assert.ok(sim.runUntil(() => areAllNamed(sim), 60 * seconds) !== undefined, name)
    heal(sim)
    sim.checkEnd()
  }
})

/** Returns four members, of which all three voters were restored from before the latest change. */
function restoredVoters(): { readonly sim: TopologyLogSim; readonly witness: SimNode; readonly name: string } {
  const sim = new TopologyLogSim('restored voters', { changeTimeoutMs: 3 * seconds })
  sim.startAtRest(4)
  const images = sim.nodes.map(({ durable }) => durable)
  const name = sim.proposeNamed(sim.nodes[0]!)
  sim.run(2 * seconds)
  const witness = sim.nodes[3]!
  sim.crash(witness)
  for (const node of sim.nodes.slice(0, 3)) sim.wipe(node, images[node.index])
  for (const node of sim.nodes.slice(0, 3)) sim.restart(node)
  return { sim, witness, name }
}

test('TopologyLog: barred voters decide nothing while a member that may know more is down', () => {
  const { sim, witness, name } = restoredVoters()
  const refused = sim.proposeNamed(sim.nodes[0]!)
  sim.run(20 * seconds)
  const response = sim.namedOutcomes.get(refused)
  assert.ok(response?.type === 'failed' && response.error.outcome === 'none')
  for (const { topologyLog } of sim.nodes.slice(0, 3)) assert.deepEqual(topologyLog.barred, [0, 1, 2].map(idOf))
  sim.restart(witness)
  assert.ok(sim.runUntil(() => areAllNamed(sim), 30 * seconds) !== undefined)
  assert.ok(sim.book.latest.buckets.some((bucket) => bucket.name === name))
  for (const { topologyLog } of sim.nodes) assert.deepEqual(topologyLog.barred, [])
  sim.checkEnd()
})

test('TopologyLog: recover() gives barred voters their votes back and keeps all members', () => {
  const { sim, witness } = restoredVoters()
  const lostId = witness.topologyLog.topology!.buckets.at(-1)!.id
  sim.run(5 * seconds)
  assert.equal(sim.force(sim.nodes[1]!, 'recover')?.type, 'decided')
  const name = sim.proposeNamed(sim.nodes[2]!)
  assert.ok(sim.runUntil(() => sim.namedOutcomes.get(name)?.type === 'decided', 3 * seconds) !== undefined)
  sim.restart(witness)
  assert.ok(sim.runUntil(() => areAllNamed(sim), 10 * seconds) !== undefined)
  const { members, voters, buckets } = witness.topologyLog.topology!
  assert.deepEqual([members.length, voters.length], [4, 3])
  assert.ok(!buckets.some(({ id }) => id === lostId), 'The id of a discarded bucket is not used again')
  const { partitions } = witness.topologyLog.topology!
  assert.ok(
    partitions.every(({ since }) => since > forcedEpochJump),
    'New terms of strong buckets are above those of discarded epochs',
  )
})

test('TopologyLog: restored voters wait for a later epoch from a node that they do not know', () => {
  const sim = new TopologyLogSim('grown')
  sim.start(2)
  const [first, second] = sim.nodes as [SimNode, SimNode]
  const image = first.durable
  sim.change(first, (before) => changeMembers(before, [joinOf(1)]))
  sim.run(3 * seconds)
  sim.wipe(first, image)
  sim.reaches = () => false
  sim.restart(first)
  sim.run(1 * seconds)
  sim.reaches = () => true
  assert.ok(sim.runUntil(() => areAllNamed(sim), 30 * seconds) !== undefined)
  assert.equal(first.topologyLog.digest, second.topologyLog.digest)
  sim.checkEnd()
})

test('TopologyLog: a sole member restored from a copy can decide changes without help', () => {
  const sim = new TopologyLogSim('copied')
  sim.startAtRest(1)
  const [node] = sim.nodes as [SimNode]
  sim.wipe(node, node.durable)
  sim.restart(node)
  const name = sim.proposeNamed(node)
  assert.ok(sim.runUntil(() => sim.namedOutcomes.get(name)?.type === 'decided', 10 * seconds) !== undefined)
  sim.checkEnd()
})

test('TopologyLog: a fork is detected, and both sides adopt the later epoch', () => {
  const forks: number[] = []
  const topologyLogs = [0, 1].map((node) => {
    // The users make a delta smaller than the whole topology.
    const users = ['a', 'b', 'c'].map((name) => ({
      name,
      role: 'admin' as const,
      buckets: undefined,
      passwordHash: 'h'.repeat(160),
    }))
    const topology = afterTransition({ ...clusterOf(2), users }, (before) => putBucket(before, `of-${node}`, {}))
    return new TopologyLog({
      nodeId: idOf(node),
      random: new SeededRandom(node),
      nowMs: 0,
      store: { save: (_, done) => done(undefined) },
      stored: { topology: encodeTopology(topology) },
      send: (_, bytes) => topologyLogs[1 - node]!.receive(addressOf(node), bytes, 0),
      forked: (epoch) => forks.push(epoch),
    })
  })
  topologyLogs[0]!.tick(10_000)
  const { epoch } = topologyLogs[0]!.topology!
  assert.deepEqual(forks, [epoch])
  topologyLogs[0]!.force(
    (before) => putBucket(before, 'later', {}),
    () => {},
  )
  assert.notEqual(
    topologyLogs[1]!.digest,
    topologyLogs[0]!.digest,
    'The node gets the whole topology, since a delta does not apply',
  )
  topologyLogs[1]!.tick(10_000)
  assert.equal(topologyLogs[1]!.digest, topologyLogs[0]!.digest)
})

test('TopologyLog: a node that forces an epoch is a voter in it, even if it was joining or leaving', () => {
  const joining = afterTransition(clusterOf(3), (before) => changeMembers(before, [joinOf(3)]))
  const leaving = afterTransition(clusterOf(4), (before) => changeMembers(before, [{ type: 'leave', nodeId: idOf(3) }]))
  for (const topology of [joining, leaving]) {
    const topologyLog = new TopologyLog({
      nodeId: idOf(3),
      random: new SeededRandom('forced'),
      nowMs: 0,
      store: { save: (_, done) => done(undefined) },
      stored: { topology: encodeTopology(topology) },
      send: () => {},
    })
    let outcome: string | undefined
    topologyLog.force(
      (before) => forceRemove(before, idOf(0)),
      ({ type }) => {
        outcome = type
      },
    )
    assert.equal(outcome, 'decided')
    assert.deepEqual(topologyLog.topology!.voters, [idOf(3)])
    assert.equal(topologyLog.topology!.members.find(({ nodeId }) => nodeId === idOf(3))!.acceptor, topologyLog.acceptor)
  }
})

test('TopologyLog: messages go to the current addresses of members that have moved', () => {
  const sent = new Set<string>()
  const topologyLog = new TopologyLog({
    nodeId: idOf(0),
    random: new SeededRandom('moved'),
    nowMs: 0,
    store: { save: (_, done) => done(undefined) },
    stored: { topology: encodeTopology(clusterOf(3)) },
    send: (address) => sent.add(address),
    addressOf: (nodeId) => (nodeId === idOf(1) ? 'moved:7071' : undefined),
  })
  topologyLog.change(
    (before) => putBucket(before, 'new', {}),
    () => {},
  )
  for (let nowMs = 0; nowMs < 10_000; nowMs += 100) topologyLog.tick(nowMs)
  assert.deepEqual([...sent].sort(), ['moved:7071', addressOf(2)])
})

test('TopologyLog: a node without a cluster refuses changes and follows only the given addresses', () => {
  const sim = new TopologyLogSim('stranger')
  sim.start(2)
  const [, second] = sim.nodes as [SimNode, SimNode]
  const name = sim.proposeNamed(second)
  const response = sim.namedOutcomes.get(name)
  assert.ok(response?.type === 'failed' && response.error.code === 'NOT_READY')
  second.topologyLog.follow([])
  sim.run(5 * seconds)
  assert.equal(second.topologyLog.topology, undefined)
  second.topologyLog.follow([sim.nodes[0]!.address])
  sim.run(5 * seconds)
  assert.equal(second.topologyLog.digest, sim.nodes[0]!.topologyLog.digest)
})

test('TopologyLog: at most 64 changes can be pending (slow)', () => {
  const sim = new TopologyLogSim('many')
  sim.startAtRest(3)
  const [node] = sim.nodes as [SimNode]
  const names = Array.from({ length: topologyChangesPendingMax }, () => sim.proposeNamed(node))
  const response = sim.namedOutcomes.get(sim.proposeNamed(node))
  assert.ok(response?.type === 'failed' && response.error.code === 'OVERLOADED')
  const tookMs = sim.runUntil(
    () => names.every((name) => sim.namedOutcomes.get(name)?.type === 'decided'),
    60 * seconds,
  )
  assert.ok(tookMs !== undefined)
  sim.checkEnd()
})

test('TopologyLog: a malformed stored row is CATALOG_CORRUPT', () => {
  const options = { nodeId: idOf(0), random: new SeededRandom(1), nowMs: 0, store: { save: () => {} }, send: () => {} }
  for (const row of ['topology', 'vote', 'ballot', 'acceptor'] as const) {
    for (const bytes of [new Uint8Array(0), new Uint8Array(9).fill(7)]) {
      assert.throws(() => new TopologyLog({ ...options, stored: { [row]: bytes } }), { code: 'CATALOG_CORRUPT' })
    }
  }
})
