/**
 * Famous bugs of clusters that change, each with the steps that showed it elsewhere. They concern
 * ownership, agreement, failure detection, and writes during changes. README.md lists which
 * bug is tested where.
 */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ByteBudget } from '../../../../src/base/memory/byte-budget.ts'
import { stageOfMoves } from '../../../../src/cluster/topology/moves.ts'
import type { ChangeOutcome, TopologyChange } from '../../../../src/cluster/topology/proposals.ts'
import { encodeTopology } from '../../../../src/cluster/topology/topology-codec.ts'
import { forcedEpochJump } from '../../../../src/cluster/topology/topology-log.ts'
import { topologyLogCodec } from '../../../../src/cluster/topology/topology-log-messages.ts'
import { changeMembers, forceRemove, type MemberChange } from '../../../../src/cluster/topology/transitions.ts'
import type { WriteRequestOptions } from '../../../../src/model/requests.ts'
import { encodeFrame, FrameDecoder, FrameType } from '../../../../src/node/transport/frame.ts'
import { putBucket } from '../../../cluster/topology/bucket-changes.ts'
import { DotLedger } from '../checkers/dot-ledger.ts'
import { ClusterSim, type ClusterSimOptions, idOf } from '../cluster-sim.ts'
import { cutsOf, partitionShapes } from '../faults/partition-shapes.ts'
import { Channel, EpochWatch, tap } from '../message-tap.ts'
import { requestChange, SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

/** Disables exchanges between replicas for the duration of a test. */
const neverMs = 1e9
const movesMs = 600_000

function simCluster(seed: string, options: Partial<ClusterSimOptions> = {}): SimClient {
  const sim = new ClusterSim({ seed, nodes: 3, operations: 0, faults: [], ...options })
  return new SimClient(sim).start()
}

function keysOf(name: string, count: number, tags = 8): string[] {
  return Array.from({ length: count }, (_, index) => `{${name}${index % tags}}key${index}`)
}

function changeOf(changes: readonly MemberChange[]): TopologyChange {
  return (topology) => changeMembers(topology, changes)
}

/** Creates a bucket: a change that moves no data. */
function bucketChange(name: string): TopologyChange {
  return (topology) => putBucket(topology, name, {})
}

/** Starts a write. `outcome` becomes `acked` or the outcome of the error. */
function begin(client: SimClient, at: SimNode, key: string, value: string, options: WriteRequestOptions = {}): Begun {
  const begun: Begun = { key, value, outcome: undefined, code: undefined }
  at.act(({ router }) =>
    router.mutate(
      client.sim.bucket,
      { op: 'put', key: Buffer.from(key), value: Buffer.from(value), options: { timeoutMs: 1000, ...options } },
      (error) => {
        begun.outcome = error === undefined ? 'acked' : error.outcome
        begun.code = error?.code
      },
    ),
  )
  return begun
}

type Begun = { readonly key: string; readonly value: string; outcome: string | undefined; code: string | undefined }

/** Reads a key. Returns the values or the error code. */
function observe(client: SimClient, at: SimNode, key: string, r: number | 'one' | 'quorum' = 'quorum'): string {
  let said: string | undefined
  at.act(({ router }) =>
    router.get(client.sim.bucket, Buffer.from(key), { r, timeoutMs: 1000 }, (error, response) => {
      said =
        error?.code ??
        response!.values
          .map(({ value }) => Buffer.from(value).toString())
          .sort()
          .join(' ')
    }),
  )
  assert.ok(client.sim.passUntil(() => said !== undefined, 10_000))
  return said!
}

test('Regression: kv679 uid. A node with rolled-back files takes a new actor and reuses no dots (slow)', () => {
  const keys = keysOf('uid', 12, 3)
  const client = simCluster('uid', { keys })
  const { sim } = client
  const [first] = sim.nodes
  const dots = new DotLedger()
  const note = (): void => {
    for (const key of keys)
      for (const node of sim.nodes)
        assert.equal(dots.note(key, sim.held(node, key)), undefined, `${key} on ${node.name}`)
  }
  for (const key of keys) client.put(first!, key, 'before', { w: 'all' })
  first!.takeSnapshot()
  for (const key of keys) {
    const { context } = client.get(first!, key)
    client.put(first!, key, 'forgotten', { context, w: 'all' })
  }
  note()
  first!.restoreSnapshot(true)
  first!.start()
  sim.passUntilNoticed()
  client.settle()
  for (const key of keys) {
    const { context } = client.get(first!, key)
    client.put(first!, key, 'after', { context, w: 'all' })
  }
  note()
  client.settle()
  for (const key of keys) assert.deepEqual(client.values(sim.nodes[1]!, key, 'all'), ['after'])
})

test('Regression: range movement. Three nodes join past a stale replica without losing data (slow)', () => {
  const [quiet, busy] = [keysOf('quiet', 240, 240), keysOf('busy', 30, 30)]
  const client = simCluster('range movement', { nodes: 6, members: 3, exchangePauseMs: neverMs, hintBytesMax: 1 })
  const { sim } = client
  const [first, second, stale] = sim.nodes
  for (const key of [...quiet, ...busy]) client.put(first!, key, 'early', { w: 'all' })
  // The stale node must not catch up. There was no space for hints, and the nodes that know what it
  // missed restart and forget it.
  stale!.kill()
  sim.passUntilNoticed()
  // One hint always finds space.
  client.put(first!, '{other}key', 'hinted')
  for (const key of [...quiet, ...busy]) client.put(first!, key, 'late', { context: client.get(first!, key).context })
  for (const node of [first!, second!]) {
    node.kill()
    node.start()
    sim.passUntilNoticed()
  }
  stale!.start()
  sim.passUntilNoticed()
  assert.ok(quiet.every((key) => client.held(stale!, key) === 'early'))
  const joiners = ['n3', 'n4', 'n5'].map((name): MemberChange => ({ type: 'join', nodeId: idOf(name), address: name }))
  requestChange(first!, changeOf(joiners))
  const acked = new Map<string, string>()
  let observed = 0
  let caughtUp = 0
  // Checks all waves of moves, because each could lose data.
  const { epoch } = sim.topology
  for (let round = 0; sim.topology.epoch === epoch || !sim.isAtRest; round++) {
    assert.ok(round < 3000, sim.explain())
    const at = sim.random.pick(sim.nodes.filter(({ name }) => sim.memberNames.includes(name)))
    const key = busy[(7 * round) % busy.length]!
    if (round % 3 > 0) assert.equal(observe(client, at, key), acked.get(key) ?? 'late', `${key} at ${at.name}`)
    else {
      client.put(at, key, `${round}`, { context: client.get(at, key).context })
      acked.set(key, `${round}`)
    }
    sim.pass(100)
    if (stageOfMoves(sim.topology) !== 'writeBothReadNew' || sim.topology.epoch === observed) continue
    observed = sim.topology.epoch
    for (const moving of quiet) {
      const { stage, old, new: added } = sim.assignmentOf(moving)
      if (stage !== 'writeBothReadNew') continue
      for (const node of sim.nodes.filter(({ nodeId }) => added.includes(nodeId) && !old.includes(nodeId))) {
        assert.equal(
          client.held(node, moving),
          'late',
          `${node.name} serves reads, but lacks a write that a majority had`,
        )
        caughtUp++
      }
    }
  }
  assert.ok(caughtUp > 40, `${caughtUp} keys on newcomers`)
  for (const key of quiet) assert.deepEqual(client.values(sim.nodes[5]!, key), ['late'])
  for (const key of busy) assert.deepEqual(client.values(sim.nodes[4]!, key), [acked.get(key) ?? 'late'])
})

/**
 * Starts a cluster in which two of three members are replaced at once. `stopAt` halts the moves
 * when the key's partition reaches a stage. The last node serves requests, but is not a member. It
 * learns of no later epoch until `report` is called.
 */
function replacedBehind(seed: string) {
  const client = simCluster(seed, { nodes: 6, members: 3, exchangePauseMs: neverMs })
  const { sim } = client
  // The two replaced nodes are the preferred replicas. An unaware coordinator would take them for a
  // quorum.
  const key = keysOf('cached', 40, 40).find((each) => {
    const replicaNames = sim.replicasOf(each).map(({ name }) => name)
    return replicaNames[0] === 'n1' && replicaNames[1] === 'n2'
  })!
  const unaware = sim.nodes[5]!
  client.put(unaware, key, 'early', { w: 'all' })
  let isHeld = true
  let isStopped = false
  tap(sim, ({ channel, to }) => {
    if (channel === Channel.topologyLog && to === unaware.name) return !isHeld
    return !(channel === Channel.moves && isStopped)
  })
  const replaced = ([leaver, joiner]: readonly [string, string]): MemberChange => ({
    type: 'replace',
    leaver: idOf(leaver),
    joiner: { nodeId: idOf(joiner), address: joiner },
  })
  const requested = requestChange(
    sim.nodes[0]!,
    changeOf(
      (
        [
          ['n1', 'n3'],
          ['n2', 'n4'],
        ] as const
      ).map(replaced),
    ),
  )
  assert.ok(sim.passUntil(() => requested.outcome !== undefined, 30_000))
  return {
    client,
    key,
    unaware,
    stopAt: (stage: string): void => {
      assert.ok(
        sim.passUntil(() => sim.assignmentOf(key).stage === stage, movesMs),
        sim.explain(),
      )
      isStopped = true
      sim.pass(2000)
      assert.equal(sim.assignmentOf(key).stage, stage)
    },
    goOn: (): void => {
      isStopped = false
    },
    report: (): void => {
      isHeld = false
    },
  }
}

test('Regression: cached ownership. A coordinator with an old epoch is refused until it updates (slow)', () => {
  const { client, key, unaware, stopAt, goOn, report } = replacedBehind('cached ownership')
  const { sim } = client
  stopAt('cleanUp')
  client.put(sim.nodes[0]!, key, 'late', { context: client.get(sim.nodes[0]!, key).context, w: 'all' })
  assert.equal(unaware.node.topology!.epoch, 1)
  for (let round = 0; round < 12; round++) {
    assert.equal(observe(client, unaware, key), 'WRONG_EPOCH', 'A node with an old epoch returns no stale value')
    const begun = begin(client, unaware, key, `lost ${round}`)
    assert.ok(sim.passUntil(() => begun.outcome !== undefined, 5000))
    assert.deepEqual([begun.code, begun.outcome], ['WRONG_EPOCH', 'none'])
    sim.pass(5000)
  }
  let said: readonly string[] | undefined
  unaware.act(({ router }) =>
    router.get(sim.bucket, Buffer.from(key), { timeoutMs: 5000 }, (error, response) => {
      said = error === undefined ? response!.values.map(({ value }) => Buffer.from(value).toString()) : [error.code]
    }),
  )
  sim.pass(500)
  assert.equal(said, undefined, 'A refused read is retried')
  report()
  assert.ok(sim.passUntil(() => said !== undefined, 5000))
  assert.deepEqual(said, ['late'], 'The retry goes to the new replicas')
  sim.pass(5000)
  assert.equal(unaware.node.topology!.epoch, sim.topology.epoch)
  assert.deepEqual(client.values(unaware, key), ['late'], 'The refused write was applied nowhere')
  client.put(unaware, key, 'last', { context: client.get(unaware, key).context })
  goOn()
  assert.deepEqual(client.values(sim.nodes[4]!, key), ['last'])
})

test('Regression: reconfiguration in a partition. In every shape, nodes agree and writes survive (slow)', () => {
  for (const shape of partitionShapes.filter((each) => each !== 'mend')) {
    const keys = keysOf(shape, 24)
    const client = simCluster(`reconfigure ${shape}`, { nodes: 5, keys })
    const { sim } = client
    const watch = new EpochWatch(sim)
    for (const key of keys) client.put(sim.nodes[0]!, key, 'early', { w: 'all' })
    const names = sim.random.shuffle(sim.nodes.map(({ name }) => name))
    // Each node requests another change before it notices the partition.
    for (const [from, to] of cutsOf(shape, names)) sim.network.cut(from, to)
    const requested = sim.nodes.map((node) =>
      requestChange(node, changeOf([{ type: 'adjust', nodeId: node.nodeId, weight: 0.99, address: node.name }])),
    )
    const begun: Begun[] = []
    for (let step = 0; step < 120; step++) {
      if (step < 100)
        begun.push(begin(client, sim.random.pick(sim.nodes), `{${shape}${step % 8}}write${step}`, `${step}`))
      if (step === 100) sim.network.mend()
      sim.pass(400)
      assert.equal(watch.problem(), undefined, shape)
    }
    // No epoch is ever forced automatically.
    assert.ok(
      sim.passUntil(() => sim.isAtRest && requested.every(({ outcome }) => outcome !== undefined), movesMs),
      sim.explain(),
    )
    assert.equal(watch.problem(), undefined, shape)
    assert.ok(sim.topology.epoch < forcedEpochJump)
    for (const [index, { outcome }] of requested.entries()) {
      const weight = sim.topology.members.find(({ nodeId }) => nodeId === sim.nodes[index]!.nodeId)!.weight
      if (outcome!.type === 'decided')
        assert.equal(weight, 0.99, `${shape}: n${index} got a success, so the change is applied`)
      else if (outcome!.type !== 'failed' || outcome!.error.outcome === 'none')
        assert.equal(weight, 1, `${shape}: n${index} got a refusal, so the change is not applied`)
    }
    sim.passUntilNoticed()
    for (const { key, value, outcome } of begun) {
      const values = client.values(sim.nodes[2]!, key, 'all')
      if (outcome === 'acked') assert.deepEqual(values, [value], `${shape}: ${key} was acknowledged`)
      if (outcome === 'none') assert.deepEqual(values, [], `${shape}: ${key} was refused`)
    }
    for (const key of keys) assert.deepEqual(client.values(sim.nodes[2]!, key), ['early'])
    assert.ok(begun.some(({ outcome }) => outcome === 'acked'))
    sim.dispose()
  }
})

test('Regression: reconfiguration in a partition. Where a majority is gone, changes must be forced (slow)', () => {
  const client = simCluster('majority gone', { replicationFactor: 2 })
  const { sim } = client
  const [last, second, third] = sim.nodes
  const key = '{gone}key'
  client.put(last!, key, 'kept', { w: 'all' })
  second!.kill()
  third!.kill()
  sim.passUntilNoticed()
  const leave = (node: SimNode): MemberChange => ({ type: 'leave', nodeId: node.nodeId, isDown: true })
  const requested = requestChange(last!, changeOf([leave(second!)]))
  sim.pass(60_000)
  assert.equal(requested.outcome?.type, 'refused', 'The node may have the only copy of some data')
  const reweighed = requestChange(last!, changeOf([{ type: 'adjust', nodeId: last!.nodeId, weight: 2 }]))
  sim.pass(120_000)
  assert.equal(reweighed.outcome?.type, 'failed')
  assert.equal(sim.topology.epoch, 1)
  for (const gone of [second!, third!]) {
    let forced: ChangeOutcome | undefined
    last!.act(({ topologyLog }) =>
      topologyLog.force(
        (topology) => forceRemove(topology, gone.nodeId),
        (outcome) => {
          forced = outcome
        },
      ),
    )
    assert.equal(forced?.type, 'decided')
  }
  assert.ok(
    sim.passUntil(() => sim.isAtRest, movesMs),
    sim.explain(),
  )
  assert.deepEqual(sim.memberNames, ['n0'])
  client.put(last!, key, 'more', { context: client.get(last!, key).context })
  assert.deepEqual(client.values(last!, key), ['more'])
})

test('Regression: split brain with both sides writing. Acknowledged writes become siblings (slow)', () => {
  const keys = keysOf('halves', 40)
  // Three replicas on four nodes: each side has a replica of each key, and a fallback if it has
  // only one.
  const client = simCluster('halves', { nodes: 4, keys, degrades: true })
  const { sim } = client
  const [left, right] = [sim.nodes.slice(0, 2), sim.nodes.slice(2)]
  for (const key of keys) client.put(left[0]!, key, 'common', { w: 'all' })
  const contexts = new Map(keys.map((key) => [key, client.get(left[0]!, key).context]))
  for (const [from, to] of cutsOf(
    'halves',
    sim.nodes.map(({ name }) => name),
  ))
    sim.network.cut(from, to)
  const isSplit = (): boolean =>
    left.every(({ node }) => right.every(({ nodeId }) => node.peers.membership.stateOf(nodeId) !== 'alive')) &&
    right.every(({ node }) => left.every(({ nodeId }) => node.peers.membership.stateOf(nodeId) !== 'alive'))
  assert.ok(sim.passUntil(isSplit, 300_000))
  // Each side replaces the common value, and then its own.
  for (const [side, nodes] of [
    ['left', left],
    ['right', right],
  ] as const) {
    for (const key of keys) {
      client.put(sim.random.pick(nodes), key, `${side} early`, { context: contexts.get(key) })
      const at = sim.random.pick(nodes)
      const { context } = client.get(at, key, { r: 1 })
      client.put(at, key, `${side} late`, { context })
    }
  }
  sim.network.mend()
  client.settle()
  for (const key of keys) {
    const values = client.values(sim.nodes[0]!, key, 'all')
    for (const side of ['left', 'right']) assert.ok(values.includes(`${side} late`), `${key}: ${values}`)
    assert.ok(!values.includes('common'), 'The value that both sides replaced is gone')
    for (const node of sim.replicasOf(key)) assert.equal(client.held(node, key), values.join(' '))
  }
})

test('Regression: a node that pauses and whose clock goes back loses no acknowledged write (slow)', () => {
  const keys = keysOf('stopped', 30)
  const client = simCluster('stopped', { keys })
  const { sim } = client
  const [first, second] = sim.nodes
  for (const key of keys) client.put(second!, key, 'early', { w: 'all' })
  const begun: Begun[] = []
  const write = (at: SimNode, count: number): void => {
    for (let index = 0; index < count; index++) {
      const number = begun.length
      begun.push(begin(client, at, `{stopped${number % 8}}write${number}`, `${number}`))
    }
  }
  // Requests are in progress when the node is paused, and more arrive meanwhile.
  write(first!, 20)
  sim.pass(0.4)
  first!.pause(60_000)
  first!.clock.jumpEpoch(-3_600_000)
  write(first!, 20)
  for (let step = 0; step < 40; step++) {
    write(second!, 2)
    sim.pass(500)
  }
  const late = new Map<string, string>()
  for (const [index, key] of keys.entries()) {
    client.put(second!, key, `late ${index}`, { context: client.get(second!, key).context })
    late.set(key, `late ${index}`)
  }
  assert.ok(sim.passUntil(() => !first!.isPaused, 120_000))
  // The node has just resumed, and replaces what it reads.
  for (const key of keys.slice(0, 10)) {
    const said = client.get(first!, key)
    assert.deepEqual(
      said.values.map(({ value }) => Buffer.from(value).toString()),
      [late.get(key)],
    )
    client.put(first!, key, 'last', { context: said.context })
    late.set(key, 'last')
  }
  write(first!, 20)
  sim.passUntilNoticed()
  client.settle()
  for (const key of keys) assert.deepEqual(client.values(second!, key, 'all'), [late.get(key)])
  for (const { key, value, outcome } of begun) {
    const values = client.values(second!, key, 'all')
    if (outcome === 'acked') assert.deepEqual(values, [value], `${key} was acknowledged`)
    if (outcome === 'none') assert.deepEqual(values, [], `${key} was refused`)
  }
  assert.ok(begun.every(({ outcome }) => outcome !== undefined))
  assert.ok(begun.filter(({ outcome }) => outcome === 'acked').length > 80)
})

test('Regression: nodes that restarted during a network partition find each other afterwards (slow)', () => {
  const sim = new ClusterSim({ seed: 'halves anew', nodes: 4, operations: 0, faults: [] })
  sim.start()
  sim.pass(5000)
  const sideOf = (node: SimNode): boolean => sim.nodes.indexOf(node) < 2
  for (const from of sim.nodes) {
    for (const to of sim.nodes) if (sideOf(from) !== sideOf(to)) sim.network.cut(from.name, to.name)
  }
  for (const node of sim.nodes) node.kill()
  for (const node of sim.nodes) node.start()
  sim.pass(60_000)
  for (const node of sim.nodes) {
    const seen = sim.nodes.filter(
      (other) => other !== node && node.node.peers.membership.stateOf(other.nodeId) === 'alive',
    )
    assert.deepEqual(seen.map(sideOf), [sideOf(node)], `${node.name} knows its own side`)
  }
  sim.network.mend()
  sim.passUntilNoticed()
  sim.dispose()
})

test('Regression: gossip with a flipped bit. Every single-bit error is detected (slow)', () => {
  const client = simCluster('flipped gossip', { nodes: 4, members: 3 })
  const { sim } = client
  /** One message of each channel and type. */
  const heard = new Map<string, Uint8Array>()
  const end = tap(sim, ({ channel, body }) => {
    if (body.length < 1000) heard.set(`${channel} ${body[1]}`, Uint8Array.of(channel, ...body))
    return true
  })
  sim.join('n3')
  client.put(sim.nodes[0]!, 'key', 'value')
  sim.pass(10_000)
  sim.nodes[2]!.kill()
  sim.passUntilNoticed()
  end()
  assert.ok(heard.size > 10, `${[...heard.keys()]}`)
  let flips = 0
  for (const message of heard.values()) {
    const frame = encodeFrame(1, FrameType.messages, message)
    for (let bit = 0; bit < frame.length * 8; bit++) {
      frame[bit >>> 3]! ^= 1 << (bit & 7)
      const decoder = new FrameDecoder(2 ** 20, new ByteBudget(2 ** 22))
      decoder.version = 1
      // With a wrong length, the decoder may wait for more bytes. It must never deliver the frame.
      decoder.push(frame.slice(), () => assert.fail(`bit ${bit} of a frame`))
      frame[bit >>> 3]! ^= 1 << (bit & 7)
      flips++
    }
  }
  assert.ok(flips > 10_000, `${flips} bits`)
  // Flipped messages that pass all checksums must not stop a node, or keep a node marked as dead.
  for (const [index, message] of [...heard.values()].filter((each) => each[0] === Channel.membership).entries()) {
    for (let bit = 8; bit < message.length * 8; bit++) {
      const flipped = message.slice()
      flipped[bit >>> 3]! ^= 1 << (bit & 7)
      sim.nodes[index % 2]!.receive({ nodeId: idOf('n1'), address: 'n1' }, flipped)
    }
  }
  sim.nodes[2]!.start()
  sim.passUntilNoticed()
  client.put(sim.nodes[2]!, 'key', 'again')
})

/**
 * Nodes that missed many epochs hear of them all at once. Returns the number of whole topologies
 * that each received on average, and the bytes, as multiples of one topology.
 */
function fetchRing(seed: string): { readonly wholes: number; readonly topologies: number } {
  const client = simCluster(seed, { nodes: 12 })
  const { sim } = client
  const [left, right] = [sim.nodes.slice(0, 5), sim.nodes.slice(5)]
  const isLeft = (name: string): boolean => left.some((node) => node.name === name)
  let isHeld = true
  let bytes = 0
  let wholes = 0
  const askedAtMs = new Map<string, number[]>(right.map(({ name }) => [name, []]))
  // Only messages about epochs are withheld from the other side. Requests pass, and each reveals
  // that there is a newer epoch.
  const end = tap(sim, ({ channel, body, from, to }) => {
    if (channel !== Channel.topologyLog) return true
    const { type } = topologyLogCodec.decode(body)!
    if (type === 'have') askedAtMs.get(from)?.push(sim.events.nowMs)
    if (isHeld) return isLeft(from) === isLeft(to)
    bytes += body.length
    if (type === 'whole') wholes++
    return true
  })
  for (let count = 0; count < 120; count++) {
    const requested = requestChange(left[count % 5]!, bucketChange(`bucket${count}`))
    assert.ok(sim.passUntil(() => requested.outcome !== undefined, 30_000))
    assert.equal(requested.outcome?.type, 'decided')
  }
  const isThere = (nodes: readonly SimNode[]): boolean =>
    nodes.every(({ node }) => node.topology!.epoch === sim.topology.epoch)
  assert.ok(sim.passUntil(() => isThere(left), 10_000))
  assert.ok(right.every(({ node }) => node.topology!.epoch === 1))
  let isOver = false
  const load = (): void => {
    if (isOver) return
    for (const at of sim.nodes) begin(client, at, `{load${sim.random.below(50)}}key`, 'value')
    sim.events.after(10, load)
  }
  load()
  sim.pass(3000)
  // With high latency, nodes send many messages before the first response arrives.
  sim.network.faults.delayMsMax = 1000
  isHeld = false
  const healedMs = sim.events.nowMs
  assert.ok(
    sim.passUntil(() => isThere(sim.nodes), 10_000),
    'All have the last epoch',
  )
  assert.ok(sim.events.nowMs - healedMs < 10_000)
  sim.pass(2000)
  isOver = true
  end()
  for (const [name, times] of askedAtMs) {
    const inAnySecond = Math.max(...times.map((at) => times.filter((other) => other >= at && other < at + 1000).length))
    assert.ok(inAnySecond <= 30, `${name} queried ${inAnySecond} times in a second`)
  }
  const { length } = encodeTopology(sim.topology)
  return { wholes: wholes / right.length, topologies: bytes / right.length / length }
}

test('Regression: all fetch the ring at once. Nodes catch up within 10 s with few messages (slow)', () => {
  // The numbers depend on the delays, so take the average of several runs.
  const runs = ['ring fetch', 'ring fetch 2', 'ring fetch 3', 'ring fetch 4'].map(fetchRing)
  const meanOf = (of: (run: (typeof runs)[number]) => number): number =>
    runs.reduce((sum, run) => sum + of(run), 0) / runs.length
  assert.ok(meanOf(({ wholes }) => wholes) <= 3, JSON.stringify(runs))
  assert.ok(meanOf(({ topologies }) => topologies) < 3, JSON.stringify(runs))
})

test('Regression: split brain without a fault. Only one of many concurrent changes succeeds (slow)', () => {
  const client = simCluster('compare and set', { nodes: 5 })
  const { sim } = client
  const watch = new EpochWatch(sim)
  const rounds = 12
  for (let round = 0; round < rounds; round++) {
    const requested = sim.nodes.flatMap((node) => [0, 1].map(() => requestChange(node, bucketChange(`lock${round}`))))
    while (requested.some(({ outcome }) => outcome === undefined)) {
      sim.pass(20)
      assert.equal(watch.problem(), undefined)
    }
    const types = requested.map(({ outcome }) => outcome!.type)
    assert.equal(types.filter((type) => type === 'decided').length, 1, `${types}`)
    assert.equal(types.filter((type) => type === 'refused').length, requested.length - 1, `${types}`)
  }
  assert.equal(sim.topology.epoch, 1 + rounds)
  // Now nodes are cut off while they request a change. A change that was reported as not made must
  // never appear.
  for (let round = 0; round < 6; round++) {
    const lonely = sim.nodes[round % 5]!
    const requested = requestChange(lonely, bucketChange(`late${round}`))
    sim.pass(sim.random.fraction())
    for (const other of sim.nodes) {
      sim.network.cut(lonely.name, other.name)
      sim.network.cut(other.name, lonely.name)
    }
    assert.ok(sim.passUntil(() => requested.outcome !== undefined, 60_000))
    sim.network.mend()
    const other = requestChange(sim.nodes[(round + 1) % 5]!, bucketChange(`other${round}`))
    sim.pass(20_000)
    assert.equal(other.outcome?.type, 'decided')
    assert.equal(watch.problem(), undefined)
    const isThere = sim.topology.buckets.some(({ name }) => name === `late${round}`)
    const { outcome } = requested
    if (outcome!.type === 'decided') assert.ok(isThere, `late${round} was reported as created`)
    else if (outcome!.type === 'refused' || outcome!.error.outcome === 'none')
      assert.ok(!isThere, `late${round} was reported as not created`)
  }
})

/**
 * Starts five voters. The first proposes a change that only `hearers` are asked to accept, and is
 * then killed. Until then, no node tells others of a new epoch.
 */
function halfDecided(seed: string, hearers: readonly string[], hearsResponses: boolean) {
  const client = simCluster(seed, { nodes: 5 })
  const { sim } = client
  const [first, ...others] = sim.nodes
  const watch = new EpochWatch(sim)
  const end = tap(sim, ({ channel, body, from, to }) => {
    if (channel !== Channel.topologyLog) return true
    const message = topologyLogCodec.decode(body)!
    if (message.type === 'request' && message.request.type === 'accept') return hearers.includes(to)
    if (message.type === 'response' && message.response.type === 'accepted') return hearsResponses
    return message.type !== 'whole' && message.type !== 'delta' && !(message.type === 'have' && from === first!.name)
  })
  requestChange(first!, bucketChange('early'))
  // Not at a tick, so that no message of the node is in flight when it stops.
  sim.pass(1550)
  const shown = first!.node.topology!.epoch
  first!.kill()
  end()
  return { client, sim, first: first!, others, watch, shown }
}

const hasBucket = (node: SimNode, bucket: string): boolean =>
  node.node.topology!.buckets.some(({ name }) => name === bucket)

test('Regression: reads of what is being decided. A change is visible only once it is decided (slow)', () => {
  // Only one other voter accepted the change. That is not a majority, so no node shows it. A
  // proposer that learns of it must complete it before its own change.
  for (const isHeard of [true, false]) {
    const { sim, first, others, watch, shown } = halfDecided(`minority ${isHeard}`, ['n1'], true)
    assert.equal(shown, 1, 'Two of five decide nothing')
    sim.pass(3000)
    for (const node of others) assert.ok(!hasBucket(node, 'early') && node.node.topology!.epoch === 1)
    const [hearer, proposer, , last] = others
    // Three of the remaining four decide, either with the voter that accepted or without it.
    const lonely = isHeard ? last! : hearer!
    lonely.kill()
    const requested = requestChange(proposer!, bucketChange('late'))
    assert.ok(sim.passUntil(() => requested.outcome !== undefined, 30_000))
    assert.equal(requested.outcome?.type, 'decided')
    assert.equal(watch.problem(), undefined)
    assert.equal(hasBucket(proposer!, 'early'), isHeard)
    assert.equal(proposer!.node.topology!.epoch, isHeard ? 3 : 2)
    first.start()
    lonely.start()
    for (let step = 0; step < 50; step++) {
      sim.pass(200)
      assert.equal(watch.problem(), undefined)
    }
    for (const node of sim.nodes) {
      assert.ok(hasBucket(node, 'late'))
      assert.equal(hasBucket(node, 'early'), isHeard, 'The outcome of the change is final')
    }
  }
  // A majority accepted the change. Only the proposer knows that, and shows it before it stops.
  const { sim, first, others, watch, shown } = halfDecided('majority', ['n1', 'n2'], true)
  assert.equal(shown, 2)
  for (const node of others) assert.equal(node.node.topology!.epoch, 1)
  const requested = requestChange(others[2]!, bucketChange('late'))
  assert.ok(sim.passUntil(() => requested.outcome !== undefined, 30_000))
  first.start()
  sim.pass(10_000)
  for (const node of sim.nodes) assert.ok(hasBucket(node, 'early') && hasBucket(node, 'late'), node.name)
  assert.equal(watch.problem(), undefined)
  assert.equal(sim.topology.epoch, 3)
})

test('Regression: slow member. A node that stalls for 5 s does not make others look dead (slow)', () => {
  const client = simCluster('slow member', { nodes: 5 })
  const { sim } = client
  const slow = sim.nodes[2]!
  const others = sim.nodes.filter((node) => node !== slow)
  sim.passUntilNoticed()
  // Membership messages that arrive during a stall are dropped.
  const end = tap(sim, ({ channel, to }) => channel !== Channel.membership || to !== slow.name || !slow.isPaused)
  const begun: Begun[] = []
  for (let round = 0; round < 12; round++) {
    slow.pause(5000)
    for (let step = 0; step < 70; step++) {
      sim.pass(100)
      // Some writes start just when the node resumes.
      if (step % 10 === 0) begun.push(begin(client, sim.random.pick(others), `{slow${step}}${round}`, 'value'))
      for (const { name, node } of sim.nodes) {
        for (const other of others) {
          if (other.name !== name)
            assert.ok(node.peers.membership.stateOf(other.nodeId) === 'alive', `${name} considers ${other.name} down`)
        }
      }
    }
  }
  end()
  sim.pass(3000)
  // Writes that the slow node should coordinate wait for it, and may time out.
  assert.ok(begun.every(({ outcome }) => outcome !== undefined))
  const acked = begun.filter(({ outcome }) => outcome === 'acked')
  assert.ok(acked.length >= 0.75 * begun.length, `${acked.length} of ${begun.length} writes`)
  sim.passUntilNoticed()
})
