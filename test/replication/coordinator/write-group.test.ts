import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { SunwiseError } from '../../../src/base/errors.ts'
import { partitionOfKey } from '../../../src/cluster/slots.ts'
import { WriteAcks } from '../../../src/replication/coordinator/write-acks.ts'
import type { AckCheck, WriteTarget } from '../../../src/replication/coordinator/write-group.ts'
import { retryDelayMs } from '../../../src/replication/quorum.ts'
import { type MergeResponse, mergeEntriesMax } from '../../../src/replication/replica/replica.ts'
import { failure, WriteFixture } from './write-fixture.ts'

const ack = { isDurable: true }
const hasCausalContext: AckCheck = ({ causalContext }) => causalContext !== undefined

/** Writes whose dots replica a has assigned. They are sent by `flush`. */
class Groups extends WriteFixture {
  #deferred: (() => void)[] = []
  readonly defer = (run: () => void): void => void this.#deferred.push(run)
  readonly acks = new WriteAcks(this)
  readonly #target = this.target()
  /** By key: the replicas in its receipt, or its error. */
  readonly results: Record<string, string> = {}

  add(key: string, changes: Partial<WriteTarget> = {}, own: MergeResponse = ack, setBytes = 10): this {
    const target = { ...this.#target, key: Buffer.from(key), ...changes }
    this.acks.collect(target, new Uint8Array(setBytes), 'a', own, hasCausalContext, (error, acked) => {
      assert.ok(!(key in this.results), 'A write gets one response')
      const { nodes = [], durable } = acked?.receipt ?? {}
      const notes = `${durable ? '' : ' unsynced'}${acked?.conflicts.length ? ' in conflict' : ''}`
      this.results[key] = error?.code ?? nodes.map(({ node }) => node).join('') + notes
    })
    return this
  }

  flush(): this {
    for (const run of this.#deferred.splice(0)) run()
    return this
  }

  /** Lets a replica respond to the next keys that it was sent. */
  respond(node: string, ...responses: readonly (MergeResponse | SunwiseError)[]): void {
    for (const response of responses) this.merges.respond(node, response)
  }
}

const three = (): Groups => new Groups().add('x').add('y').add('z').flush()

test('Write groups: writes that get their dots together share one call to each replica', () => {
  const groups = three()
  assert.deepEqual(groups.groupSizes, [3, 3])
  groups.respond('c', ack, ack, ack)
  assert.deepEqual([groups.results, groups.budget.requests], [{ x: 'ac', y: 'ac', z: 'ac' }, 3])
  groups.respond('b', ack, ack, ack)
  assert.deepEqual(groups.hinted, [])
  groups.assertReleased()
})

test('Write groups: a write joins only a group with its settings, its replicas and its first ack', () => {
  const sizesWith = (add: (groups: Groups) => unknown): number[] => {
    const groups = new Groups().add('x')
    add(groups)
    return groups.flush().groupSizes
  }
  const placed = (writers: string[][]) => (groups: Groups) => {
    groups.writersByPartition.set(partitionOfKey(Buffer.from('y')), writers)
    groups.add('y')
  }
  assert.deepEqual(sizesWith(placed([['c', 'a', 'b']])), [2, 2])
  const differences: Record<string, (groups: Groups) => unknown> = {
    level: (groups) => groups.add('y', { level: 'all' }),
    durability: (groups) => groups.add('y', { durability: 'os' }),
    sloppy: (groups) => groups.add('y', { sloppy: true }),
    bucket: (groups) => groups.add('y', { bucket: groups.target().bucket }),
    deadline: (groups) => groups.add('y', { deadlineMs: groups.target().deadlineMs - 100 }),
    size: (groups) => groups.add('y', {}, ack, 200_000),
    unsynced: (groups) => groups.add('y', {}, { isDurable: false }),
    resyncing: (groups) => groups.add('y', {}, { ...ack, isResyncing: true }),
    epoch: (groups) => Object.assign(groups, { epoch: 2 }).add('y'),
    replicas: placed([['a', 'b', 'd']]),
    moving: placed([
      ['a', 'b', 'c'],
      ['a', 'b'],
    ]),
  }
  for (const [name, add] of Object.entries(differences)) assert.deepEqual(sizesWith(add), [1, 1, 1, 1], name)
  const many = (groups: Groups): unknown => Array.from({ length: mergeEntriesMax }, (_, at) => groups.add(`${at}`))
  assert.deepEqual(sizesWith(many), [mergeEntriesMax, mergeEntriesMax, 1, 1])
})

test('Write groups: an ack counts only for the keys that the replica has stored', () => {
  const groups = three()
  groups.respond('b', ack, failure('DISK_FULL'), ack)
  assert.deepEqual(groups.results, { x: 'ab', z: 'ab' })
  groups.respond('c', failure('DISK_FULL'), failure('DISK_FULL'), ack)
  assert.deepEqual(groups.results, { x: 'ab', y: 'QUORUM_NOT_MET', z: 'ab' })
  assert.deepEqual(groups.hinted.sort(), ['key for b', 'key for c', 'key for c'])
  groups.assertReleased()
})

test('Write groups: each write keeps its own conflict, durability and resync', () => {
  const groups = new Groups().add('w').add('x').add('y').add('z').flush()
  groups.respond(
    'b',
    { ...ack, causalContext: new Uint8Array(0) },
    ack,
    { isDurable: false },
    { ...ack, isResyncing: true },
  )
  assert.deepEqual(groups.results, { w: 'ab in conflict', x: 'ab', y: 'ab unsynced' })
  groups.respond('c', ack, ack, ack, ack)
  assert.partialDeepStrictEqual(groups.results, { z: 'abc' })
  groups.assertReleased()
})

test('Write groups: only the refused write is sent again', () => {
  const groups = new Groups()
  for (const key of ['x', 'y']) groups.add(key, { level: 'all' })
  groups.flush().respond('b', ack, failure('WRONG_EPOCH'))
  groups.respond('c', ack, ack)
  assert.deepEqual(groups.results, { x: 'abc' })
  groups.pass(retryDelayMs + 10, groups.acks)
  assert.deepEqual(groups.groupSizes, [2, 2, 1])
  groups.respond('b', ack)
  assert.deepEqual(groups.results, { x: 'abc', y: 'acb' })
  groups.assertReleased()
})

test('Write groups: after a change of the topology, each write needs the replicas of its own key', () => {
  const groups = three()
  groups.epoch++
  groups.writersByPartition.set(partitionOfKey(Buffer.from('y')), [['a', 'c', 'd']])
  groups.respond('b', ack, ack, ack)
  assert.deepEqual(groups.results, { x: 'ab', z: 'ab' })
  groups.respond('d', ack)
  assert.deepEqual(groups.results, { x: 'ab', y: 'ad', z: 'ab' })
  groups.respond('c', ack, ack, ack)
  groups.assertReleased()
})

test('Write groups: a silent replica gets a hint for every write', () => {
  const groups = three()
  groups.respond('b', ack, ack, ack)
  groups.pass(5000, groups.acks)
  assert.deepEqual(groups.hinted, ['key for c', 'key for c', 'key for c'])
  groups.assertReleased()
})
