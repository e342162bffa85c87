import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Postponed } from '../../../src/replication/coordinator/postponed.ts'
import type { QuorumReads } from '../../../src/replication/coordinator/quorum-read.ts'
import { type QuorumWrite, QuorumWrites } from '../../../src/replication/coordinator/quorum-write.ts'
import { retryDelayMs } from '../../../src/replication/quorum.ts'
import { encodeSet } from '../../../src/storage/portable-record.ts'
import { ActorRegistry } from '../../../src/versions/actor-registry.ts'
import { apply } from '../../../src/versions/mutation.ts'
import { decodeMutation, encodeMutation } from '../../../src/versions/mutation-codec.ts'
import { emptyVersionSet } from '../../../src/versions/version-set.ts'
import { failure, WriteFixture } from './write-fixture.ts'

/** The coordinator of one blind put of a new key. */
class Fixture extends WriteFixture {
  readonly actors = new ActorRegistry()
  readonly priorReads: Parameters<QuorumReads['read']>[] = []
  readonly reads: Pick<QuorumReads, 'read'> = { read: (...call) => void this.priorReads.push(call) }
  readonly postponed: Postponed = new Postponed(this)
  readonly coordinator: QuorumWrites = new QuorumWrites(this)
  readonly signal = { aborted: false }
  readonly results: string[] = []

  put(changes: Partial<QuorumWrite> = {}): void {
    const stamp = { timeUs: 1000 * this.clock.epochMs(), id: 7 }
    const value = { kind: 'put', operand: Uint8Array.of(1), contentType: '', expiresAtMs: 0 } as const
    const blind = { stamp, isBlind: true, context: undefined, condition: undefined, needsDedupId: false }
    const mutation = encodeMutation({ ...value, ...blind })
    this.router.write({ ...this.target(), mutation, isRepeat: false, signal: this.signal, ...changes }, (error) =>
      this.results.push(error === undefined ? 'ok' : `${error.code} ${error.outcome}`),
    )
  }

  /** Responds like a replica that has nothing of the key. Returns the time of the write's stamp. */
  assignDot(node: string, closedMs = 0, reportedMs = closedMs): number {
    const { request, done } = this.writes.take(node)
    const mutation = decodeMutation(request.mutation)!
    const dot = { actor: this.actors.indexOf(1, 2), counter: mutation.context === undefined ? 1 : 2 }
    const { timeUs } = mutation.stamp!
    const set = timeUs < 1000 * closedMs ? emptyVersionSet : apply(emptyVersionSet, mutation, dot, this.actors)
    assert.ok(typeof set !== 'string')
    done(undefined, { set: encodeSet(set, this.actors), isDurable: true, isResyncing: false, closedMs: reportedMs })
    return timeUs
  }

  /** Both other replicas respond that they know more of the key. */
  conflict(): void {
    const causalContext = encodeSet(emptyVersionSet, this.actors)
    for (const node of ['b', 'c']) this.merges.respond(node, { isDurable: true, causalContext })
  }

  refuseAll(): void {
    while (this.writes.nodes.length > 0) this.writes.respond(this.writes.nodes[0]!, failure('DISK_FULL'))
  }
}

test('QuorumWrites: a failure has the outcome none only if no replica can have the write', () => {
  const resultOf = (run: (fixture: Fixture) => void): string => {
    const fixture = new Fixture()
    run(fixture)
    fixture.assertReleased()
    return fixture.results.join()
  }
  const withoutQuorum = resultOf((fixture) => {
    fixture.down.add('b').add('c')
    fixture.put()
  })
  assert.equal(withoutQuorum, 'QUORUM_NOT_MET none')
  const abandoned = resultOf((fixture) => {
    fixture.signal.aborted = true
    fixture.put()
  })
  assert.equal(abandoned, 'ABORTED none')
  const refused = resultOf((fixture) => {
    fixture.put()
    fixture.refuseAll()
  })
  assert.equal(refused, 'DISK_FULL none')
  const refusedAfterSilence = resultOf((fixture) => {
    fixture.put()
    fixture.writes.respond('a', failure('TIMEOUT', 'unknown'))
    fixture.refuseAll()
  })
  assert.equal(refusedAfterSilence, 'DISK_FULL unknown')
  const secondPassRefused = resultOf((fixture) => {
    fixture.put()
    fixture.assignDot('a')
    fixture.conflict()
    fixture.refuseAll()
  })
  assert.equal(secondPassRefused, 'DISK_FULL partial')
  const abandonedAfterFirstPass = resultOf((fixture) => {
    fixture.put()
    fixture.assignDot('a')
    fixture.signal.aborted = true
    fixture.conflict()
  })
  assert.equal(abandonedAfterFirstPass, 'ABORTED partial')
})

test('QuorumWrites keeps the stamp when it retries after the replicas were in another epoch', () => {
  const fixture = new Fixture()
  const stampedUs = 1000 * fixture.clock.epochMs()
  fixture.put()
  for (const node of ['a', 'b', 'c']) fixture.writes.respond(node, failure('WRONG_EPOCH'))
  fixture.pass(retryDelayMs, fixture.router, fixture.postponed)
  assert.equal(fixture.assignDot('a'), stampedUs)
  assert.deepEqual(fixture.priorReads, [], 'A first attempt reads nothing')
  for (const node of ['b', 'c']) fixture.merges.respond(node, { isDurable: true })
  assert.deepEqual(fixture.results, ['ok'])
  fixture.assertReleased()
})

test('QuorumWrites stamps a write again above the closed time of its replica', () => {
  const fixture = new Fixture()
  const closedMs = fixture.clock.epochMs() + 3_600_000
  fixture.put()
  fixture.assignDot('a', closedMs)
  assert.deepEqual(fixture.merges.nodes, [])
  assert.ok(fixture.assignDot('a', closedMs) > 1000 * closedMs)
  for (const node of ['b', 'c']) fixture.merges.respond(node, { isDurable: true, closedMs })
  assert.deepEqual(fixture.results, ['ok'])
})

test('QuorumWrites: after a stall, a second pass waits until the signal of its client is current', () => {
  for (const hasGone of [false, true]) {
    const fixture = new Fixture()
    fixture.put()
    fixture.assignDot('a')
    fixture.clock.advance(400)
    fixture.conflict()
    fixture.pass(390, fixture.router, fixture.postponed)
    assert.deepEqual(fixture.writes.nodes, [])
    fixture.signal.aborted = hasGone
    fixture.pass(retryDelayMs, fixture.router, fixture.postponed)
    assert.deepEqual([fixture.writes.nodes, fixture.results], hasGone ? [[], ['ABORTED partial']] : [['a'], []])
  }
})

test('QuorumWrites acknowledges no write that a replica skipped, even if its clock then stepped back', () => {
  const fixture = new Fixture()
  fixture.put()
  fixture.assignDot('a')
  fixture.conflict()
  fixture.assignDot('a', fixture.clock.epochMs() + 3_600_000, 0)
  assert.deepEqual([fixture.writes.nodes, fixture.merges.nodes], [['a'], []])
  fixture.assignDot('a')
  for (const node of ['b', 'c']) fixture.merges.respond(node, { isDurable: true })
  assert.deepEqual(fixture.results, ['ok'])
})

test('QuorumWrites heeds the conflict of a replica that has just lost the key in a move', () => {
  const fixture = new Fixture()
  fixture.groups = [
    ['a', 'b', 'c'],
    ['a', 'b', 'd'],
  ]
  fixture.put()
  fixture.assignDot('a')
  // The new replica responds before it has received the partition.
  fixture.merges.respond('d', { isDurable: true })
  fixture.groups = [['a', 'b', 'd']]
  fixture.epoch++
  fixture.merges.respond('c', { isDurable: true, causalContext: encodeSet(emptyVersionSet, fixture.actors) })
  assert.deepEqual([fixture.results, fixture.writes.nodes], [[], ['a']], 'A second pass follows')
})

test('QuorumWrites: a repeat that needs no majority does not wait long for one', () => {
  for (const changes of [{ level: 'one' }, { sloppy: true }, {}] as const) {
    const fixture = new Fixture()
    fixture.put({ ...changes, isRepeat: true })
    const [, , level, deadlineMs, done] = fixture.priorReads.shift()!
    const waitMs = deadlineMs - fixture.clock.monotonicMs()
    done(failure('TIMEOUT'), undefined)
    const seen = [level, waitMs, fixture.priorReads[0]?.[2], fixture.results]
    if (Object.keys(changes).length > 0) assert.deepEqual(seen, ['quorum', 1000, 'one', []])
    else assert.deepEqual(seen, ['quorum', 5000, undefined, ['TIMEOUT none']])
  }
})

test('QuorumWrites charges the budget for a write while it reads', () => {
  const fixture = new Fixture()
  fixture.put({ isRepeat: true })
  assert.ok(fixture.budget.bytes > 0)
  fixture.priorReads[0]![4](failure('TIMEOUT'), undefined)
  fixture.assertReleased()
})
