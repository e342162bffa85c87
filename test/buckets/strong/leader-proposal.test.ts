/** What a leader does about records that may lack a majority, in the simulated cluster. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { keyText } from '../../../src/base/bytes.ts'
import { SunwiseError } from '../../../src/base/errors.ts'
import { StepKind } from '../../../src/buckets/strong/step-frame.ts'
import { positionOf } from '../../../src/buckets/strong/term.ts'
import { nextOf, type PartitionState } from '../../../src/cluster/topology/topology.ts'
import { FrameKind } from '../../../src/engine/frames/frame.ts'
import { isReservedKey } from '../../../src/engine/shard/reserved-keys.ts'
import type { TransactOperation } from '../../../src/model/requests.ts'
import { partitionOfKey } from '../../../src/model/slots.ts'
import { tapData } from '../../sim/cluster/message-tap.ts'
import { diskFull, refuseEntries, requestChange, type SimClient } from '../../sim/cluster/sim-client.ts'
import type { SimNode } from '../../sim/cluster/sim-node.ts'
import {
  key,
  refuseRecords,
  simCluster,
  spread,
  transact,
  withStranded,
} from '../../sim/cluster/strong/strong-cluster.ts'
import { toBytes } from '../../support/bytes.ts'

const [a, b] = ['{key}a', '{key}b']
const termAt = ({ node }: SimNode): number => node.promisedTerms.of(partitionOfKey(toBytes(key)))
const get = (name: string): TransactOperation => ({ op: 'get', key: toBytes(name) })
const put = (name: string, value: string): TransactOperation => ({
  op: 'put',
  key: toBytes(name),
  value: toBytes(value),
})

function restart({ sim }: SimClient, node: SimNode): void {
  node.kill()
  node.start()
  sim.passUntilNoticed()
  sim.pass(2000)
}

test('LeaderProposal: a record that misses its majority fails only its own requests, and the term goes on', () => {
  const { sim, client, leader, second, third } = simCluster('fails alone')
  const term = termAt(leader)
  const accept = refuseRecords(a, second, third)
  const writes = [b, a, key].map((name) => client.begin(leader, name, 'value'))
  sim.pass(500)
  assert.deepEqual(
    writes.map(({ isDone, error }) => isDone && (error?.outcome ?? 'applied')),
    ['applied', 'unknown', 'applied'],
  )
  client.put(second, b, 'later')
  accept()
  client.put(second, a, 'later')
  assert.deepEqual(sim.nodes.map(termAt), [term, term, term])
})

test('LeaderProposal: requests do not fail because their values are too large together', () => {
  const { sim, client, leader } = simCluster('too large together')
  for (const name of [a, b]) client.put(leader, name, 'old')
  // The shard takes only a step with one of these transactions.
  let bytesMax: number | undefined
  let refusals = 0
  refuseEntries(leader, ({ kind, bodyBytes }) => {
    if (kind !== FrameKind.step) return undefined
    bytesMax ??= bodyBytes
    if (bodyBytes <= bytesMax) return undefined
    refusals++
    return new SunwiseError('REQUEST_TOO_LARGE', 'The values of the keys do not fit into memory')
  })
  const attempts = Array.from({ length: 6 }, () => transact(client, leader, get(a), get(b)))
  sim.pass(500)
  for (const { error, read } of attempts) assert.deepEqual([error, read], [undefined, ['old', 'old']])
  assert.ok(refusals > 0)
})

test('LeaderProposal: a read or a repeat responds only once a majority has the record that it saw', () => {
  for (const request of ['read', 'repeat']) {
    const { client, leader, second, third, accept, identity } = withStranded(request, 'old')
    // From now on, only the leader can bring the record to the others.
    accept()
    for (const node of [second, third])
      refuseEntries(node, ({ kind, term }) => (kind === FrameKind.replicate && term === 0 ? diskFull : undefined))
    if (request === 'read') {
      // A plain read would take the majority that agrees, without the leader.
      const attempt = transact(client, leader, get(a))
      client.sim.passUntil(() => 'read' in attempt, 2000)
      assert.deepEqual(attempt.read, ['stranded'])
    } else client.put(leader, a, 'stranded', { identity: { ...identity, isRepeat: true } })
    leader.kill()
    assert.deepEqual(client.values(second, a), ['stranded'], request)
  }
})

test('LeaderProposal: a transaction commits only once a majority has the records that it read', () => {
  const { sim, client, leader, second, third, accept } = withStranded('confirmed first', 'old')
  // The intent would reach a majority. It holds only the key that the transaction changes.
  const term = termAt(leader)
  const attempt = transact(client, leader, get(a), put(b, 'saw stranded'))
  assert.ok(
    sim.passUntil(() => 'error' in attempt, 200),
    'The transaction fails at once',
  )
  assert.deepEqual([attempt.error?.outcome, termAt(leader)], ['none', term])
  leader.kill()
  accept()
  assert.deepEqual([client.values(second, a), client.values(third, b)], [['old'], []])
})

test('LeaderProposal: a write waits for a running transaction, and a transaction for a running write (slow)', () => {
  for (const isWriteFirst of [false, true]) {
    const { sim, client, leader, second, third } = simCluster('no overlap')
    for (const name of [a, b]) client.put(leader, name, 'old')
    // The first request stays unfinished until its records are sent again.
    const release = tapData(sim, ({ entry }) => {
      const isFirst = entry !== undefined && (isWriteFirst ? keyText(entry.key) === a : isReservedKey(entry.key))
      return !isFirst || entry.kind !== FrameKind.replicate
    })
    const write = () => client.begin(leader, a, 'write')
    const early = isWriteFirst ? write() : undefined
    sim.pass(20)
    const attempt = transact(
      client,
      leader,
      get(a),
      ...(isWriteFirst ? [get(b)] : [put(a, 'transaction'), put(b, 'new')]),
    )
    sim.pass(20)
    const written = early ?? write()
    sim.pass(100)
    assert.deepEqual([written.isDone, attempt], [false, {}])
    release()
    sim.pass(1000)
    assert.deepEqual([written.error, attempt.read], [undefined, isWriteFirst ? ['write', 'old'] : ['old']])
    for (const at of [second, third]) assert.deepEqual(client.values(at, a), ['write'])
  }
})

test('LeaderProposal: single reads see no key of a transaction before the others', () => {
  const { sim, client, leader, second, third } = simCluster('half written')
  for (const name of [a, b]) client.put(leader, name, 'old')
  // The followers read each other, and get the new value of `b` late.
  const release = tapData(sim, ({ type, to, entry }) =>
    type === 'replicate' ? keyText(entry!.key) !== b : type !== 'read' || to !== leader.name,
  )
  sim.events.after(800, release)
  transact(client, leader, put(a, 'new'), put(b, 'new'))
  sim.pass(50)
  assert.deepEqual([client.held(third, a), client.held(third, b)], ['new', 'old'])
  assert.deepEqual([client.values(second, a), client.values(second, b)], [['new'], ['new']])
})

test('LeaderProposal: a record that all replicas have is not read while an intent will replace it (slow)', () => {
  const { sim, client, leader, second, third, accept } = withStranded('open intent', undefined)
  // The next leader finds the key absent. Its transaction gets no further than the intent.
  leader.kill()
  sim.passUntilNoticed()
  client.put(second, b, 'old')
  const next = sim.replicasOf(key)[positionOf(termAt(second))]!
  refuseEntries(next, ({ kind, stepKind }) =>
    kind === FrameKind.step && stepKind === StepKind.installIntent ? 'silent' : undefined,
  )
  transact(
    client,
    next,
    { op: 'put', key: toBytes(a), value: toBytes('created'), options: { ifNoneMatch: '*' } },
    put(b, 'new'),
  )
  sim.pass(50)
  accept()
  next.kill()
  for (const node of [leader, next]) node.start()
  sim.passUntilNoticed()
  sim.pass(2000)
  spread(client, a, leader, second, third)
  assert.deepEqual(
    sim.nodes.map((node) => client.held(node, a)),
    ['stranded', 'stranded', 'stranded'],
  )
  assert.deepEqual([client.values(leader, a), client.values(leader, b)], [['created'], ['new']])
})

test('LeaderProposal: with full replicas, a new leader reads keys without writing them again (slow)', () => {
  for (const areAllFull of [false, true]) {
    const { sim, client, leader, second, third } = simCluster('unanimous')
    transact(client, leader, put(a, 'a'), put(b, 'b'))
    sim.pass(100)
    restart(client, leader)
    const records = (): Uint8Array[] => sim.nodes.flatMap((node) => [key, a, b].map((name) => sim.held(node, name)))
    const [before, term] = [records(), termAt(leader)]
    for (const node of areAllFull ? sim.nodes : [second, third]) node.reportFullDisk()
    client.delete(leader, '{key}absent')
    assert.ok(termAt(leader) > term)
    for (const at of sim.nodes) assert.deepEqual([client.values(at, key), client.values(at, a)], [['first'], ['a']])
    const attempt = transact(client, second, get(key), get(b))
    sim.pass(100)
    assert.deepEqual([attempt.read, records()], [['first', 'b'], before])
  }
})

test('LeaderProposal: with full replicas, a record is written again if a replica that may have a later one is silent (slow)', () => {
  for (const isDown of [false, true]) {
    const { sim, client, leader, second, third, accept } = withStranded('not unanimous', 'old')
    if (isDown) leader.kill()
    const release = tapData(sim, ({ from, to }) => from !== leader.name && to !== leader.name)
    if (!isDown) sim.network.cut(third.name, leader.name)
    accept()
    client.put(third, b, 'new term')
    for (const node of [second, third]) node.reportFullDisk()
    const before = sim.held(second, a)
    assert.deepEqual(client.values(second, a), ['old'])
    release()
    assert.notDeepEqual(sim.held(second, a), before)
  }
})

test('LeaderProposal: with full replicas, a record is written again if a former replica may have a later one (slow)', () => {
  const { sim, client, leader, second, third } = simCluster('former replica', { nodes: 4 })
  const other = sim.nodes.find((node) => !sim.replicasOf(key).includes(node))!
  const moved = (state: PartitionState, partition: number): PartitionState =>
    partition === partitionOfKey(toBytes(key))
      ? { ...state, new: [other, second, third].map(({ nodeId }) => nodeId) }
      : state
  requestChange(leader, (before) => nextOf(before, { partitions: before.partitions.map(moved) }))
  assert.ok(sim.passUntil(() => sim.replicasOf(key)[0] === other && sim.assignmentOf(key).stage === 'stable', 60_000))
  sim.pass(1000)
  for (const node of sim.nodes) node.reportFullDisk()
  const before = sim.held(other, key)
  assert.deepEqual(client.values(other, key), ['first'])
  sim.pass(100)
  assert.notDeepEqual(sim.held(other, key), before)
})
