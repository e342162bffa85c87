/**
 * Famous bugs of clusters that change, each with the steps that showed it elsewhere. They concern
 * ownership, agreement, and writes during changes. README.md lists which bug is tested where.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { stageOfMoves } from '../../../../src/cluster/topology/moves.ts'
import type { ChangeOutcome } from '../../../../src/cluster/topology/proposals.ts'
import { forcedEpochJump } from '../../../../src/cluster/topology/topology-log.ts'
import { topologyLogCodec } from '../../../../src/cluster/topology/topology-log-messages.ts'
import { forceRemove, type MemberChange } from '../../../../src/cluster/topology/transitions.ts'
import { DotLedger } from '../checkers/dot-ledger.ts'
import { idOf } from '../cluster-sim.ts'
import { cutsOf, partitionShapes } from '../faults/partition-shapes.ts'
import { Channel, EpochWatch, tap } from '../message-tap.ts'
import { requestChange } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'
import {
  type Begun,
  begin,
  bucketChange,
  changeOf,
  keysOf,
  movesMs,
  neverMs,
  observe,
  simCluster,
} from './topology-stories.ts'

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
