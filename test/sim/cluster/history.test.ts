/**
 * The checker of simulated clusters: it finds each broken guarantee, and accepts all that may
 * happen.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { History, type Observation, type Space, type WriteRecord } from './history.ts'

const siblings: Space = { prefix: '', copies: 3, lastWriteWins: false, deletionMs: Infinity }
const lastWins: Space = { ...siblings, prefix: '2/', lastWriteWins: true }

type Written = Partial<Omit<WriteRecord, 'id'>>

/** A history of one key, in whole milliseconds. */
class Story {
  readonly #space: Space
  readonly #history = new History()
  readonly #key: string

  constructor(space: Space = siblings) {
    this.#space = space
    this.#key = `${space.prefix}key`
  }

  /** Adds a put that two of three replicas acknowledged. Returns its id. */
  put(fromMs: number, toMs: number, more: Written = {}): number {
    const fresh = { space: this.#space, key: this.#key, kind: 'put', seen: undefined, ttlMs: undefined } as const
    const write = this.#history.begin({ ...fresh, beganMs: fromMs, ...more })
    Object.assign(write, { outcome: 'acked', endedMs: toMs, acks: 2, ...more })
    return write.id
  }

  delete(fromMs: number, toMs: number, more: Written = {}): number {
    return this.put(fromMs, toMs, { kind: 'delete', ...more })
  }

  /** Adds a put with the context of the response to another put. `nodeId` coordinates it. */
  continue(previousId: number, fromMs: number, toMs: number, nodeId: string): number {
    const previous = this.#history.writes[previousId - 1]!
    const id = this.put(fromMs, toMs, { previous, seen: new Set(previous.seen).add(previousId) })
    this.#history.applied(id, fromMs, nodeId)
    return id
  }

  /** Adds a read that two of three replicas responded. */
  read(fromMs: number, toMs: number, shown: Observation['shown'], more: Partial<Observation> = {}): this {
    this.#history.observations.push(this.#observe(fromMs, toMs, shown, more))
    return this
  }

  #observe(
    beganMs: number,
    endedMs: number,
    shown: Observation['shown'],
    more: Partial<Observation> = {},
  ): Observation {
    return { space: this.#space, key: this.#key, shown, beganMs, endedMs, acks: 2, isRead: true, ...more }
  }

  /** Checks the history with these final values. Returns the kind of violation, if any. */
  ends(shown: readonly number[], { isStrict = true, clocksApartMs = 0 } = {}): string | undefined {
    const final = [this.#observe(1_000_000, 1_000_000, shown, { acks: Infinity, isRead: false })]
    return this.#problemOf(() => this.#history.check(final, isStrict, { earliestMs: 0, latestMs: clocksApartMs }))
  }

  /** The same for values that a quorum read before the replicas were compared. */
  showsEarly(shown: readonly number[], isAfterHints: boolean): string | undefined {
    const early = [this.#observe(1_000_000, 1_000_000, shown, { isAfterHints })]
    return this.#problemOf(() => this.#history.check([], true, { earliestMs: 0, latestMs: 0 }, early))
  }

  #problemOf(check: () => void): string | undefined {
    try {
      check()
      return undefined
    } catch (error) {
      return (error as Error).message.split(':')[0]
    }
  }
}

test('History: a missing acknowledged value is a lost write, unless another write may cover it', () => {
  const lost = new Story()
  const one = lost.put(0, 10)
  assert.equal(lost.ends([]), 'lost write')
  assert.equal(lost.ends([one]), undefined)
  lost.put(20, 30, { seen: new Set([one]) })
  assert.equal(lost.ends([2]), undefined)
  assert.equal(lost.ends([one, 2]), 'resurrection')
  const before = new Story()
  before.put(0, 10)
  before.put(20, 30)
  assert.equal(before.ends([1]), 'lost write', 'A blind write does not replace a later write')
  assert.equal(before.ends([2]), undefined)
  const both = new Story()
  both.put(0, 10)
  both.put(5, 15)
  for (const shown of [[1], [2]]) assert.equal(both.ends(shown), undefined)
  assert.equal(both.ends([]), 'lost write', 'One of two concurrent writes must survive')
  const uncertain = new Story()
  uncertain.put(0, 10, { outcome: 'maybe', endedMs: Infinity })
  uncertain.put(20, 30)
  assert.equal(uncertain.ends([1]), undefined, 'A write with an unknown outcome may appear at any time')
})

test('History: an abandoned write applied late may become a sibling, but replaces nothing', () => {
  const late = new Story()
  late.put(0, Infinity, { outcome: 'maybe', abandonedMs: 100, appliedMs: 5000 })
  late.put(200, 300)
  assert.equal(late.ends([2]), undefined)
  assert.equal(late.ends([1, 2]), undefined)
  assert.equal(late.ends([1]), 'lost write')
  late.delete(400, 500)
  assert.equal(late.ends([]), undefined)
  assert.equal(late.ends([1]), 'resurrection')
})

test('History: two writes of one client may be siblings if the coordinator lacked the first', () => {
  for (const [nodeId, expected] of [
    ['a', 'resurrection'],
    ['c', undefined],
  ] as const) {
    const story = new Story()
    const read = story.put(0, 10)
    const previous = story.put(20, 30, { seen: new Set([read]), holders: ['a', 'b'] })
    const next = story.continue(previous, 40, 50, nodeId)
    assert.equal(story.ends([next]), undefined)
    assert.equal(story.ends([previous, next]), expected)
    assert.equal(story.ends([previous]), expected ?? 'lost write')
    assert.equal(story.ends([read, next]), 'resurrection', 'The client had read this one')
  }
})

test('History: a sloppy write must be readable once all hints are delivered', () => {
  const sloppy = new Story()
  sloppy.put(0, 10, { acks: 0, acksAfterHints: 2 })
  assert.equal(sloppy.showsEarly([1], true), undefined)
  assert.equal(sloppy.showsEarly([], false), undefined)
  assert.equal(sloppy.showsEarly([], true), 'stale read')
})

test('History: a value that was never written to the key, or whose write failed, is reported', () => {
  const story = new Story()
  story.put(0, 10, { outcome: 'none' })
  story.put(0, 10, { key: '7/key' })
  for (const id of [1, 2, 3]) assert.equal(story.ends([id]), 'invented')
  assert.equal(new Story().read(5, 6, 'present').ends([]), 'invented')
})

test('History: a read must show acknowledged writes if the two quorums overlap', () => {
  const story = (acks: number, ofRead: number): string | undefined => {
    const each = new Story()
    each.put(0, 10, { acks })
    return each.read(20, 30, [], { acks: ofRead }).ends([1])
  }
  assert.equal(story(2, 2), 'stale read')
  assert.equal(story(3, 1), 'stale read')
  assert.equal(story(1, 3), 'stale read')
  assert.equal(story(1, 2), undefined)
  assert.equal(story(2, 1), undefined)
  const early = new Story()
  early.put(0, 10)
  assert.equal(early.read(5, 30, []).ends([1]), undefined, 'The two overlap')
  assert.equal(early.read(20, 30, [], { after: new Set([1]) }).ends([1], { isStrict: false }), undefined)
})

test('History: a read must show earlier writes of its batch and values of earlier reads', () => {
  const batch = new Story()
  batch.put(0, 10)
  assert.equal(batch.read(0, 10, [], { after: new Set([1]) }).ends([1]), 'stale read')
  const order = new Story()
  order.put(0, 10, { outcome: 'maybe', endedMs: Infinity })
  order.read(20, 30, [1])
  assert.equal(order.read(40, 50, []).ends([1]), 'stale read')
  const list = new Story()
  list.put(0, 10, { outcome: 'maybe', endedMs: Infinity })
  list.read(20, 30, [1], { isRead: false })
  assert.equal(list.read(40, 50, []).ends([1]), undefined, 'A list repairs nothing')
})

test('History: a value must be readable until it expires, and not afterwards', () => {
  const at = (ms: number, shown: readonly number[], clocksApartMs = 0): string | undefined => {
    const story = new Story()
    story.put(0, 10, { ttlMs: 1000 })
    return story.read(ms, ms + 1, shown).ends([], { clocksApartMs })
  }
  assert.equal(at(500, []), 'stale read')
  assert.equal(at(500, [1]), undefined)
  assert.equal(at(1005, []), undefined)
  assert.equal(at(1005, [1]), undefined)
  assert.equal(at(1100, [1]), 'expired')
  assert.equal(at(1100, [1], 200), undefined, 'The allowed clock skew explains the read')
  assert.equal(at(900, [], 200), undefined)
})

test('History: with lww, only the latest write may remain', () => {
  const story = new Story(lastWins)
  story.put(0, 10, { timeMs: 100 })
  story.put(0, 10, { timeMs: 200 })
  story.put(20, 30, { timeMs: 150 })
  assert.equal(story.ends([2]), undefined)
  assert.equal(story.ends([3]), 'lost write')
  assert.equal(story.ends([]), 'lost write')
  assert.equal(story.ends([2, 3]), 'siblings')
  story.delete(40, 50, { timeMs: 300 })
  assert.equal(story.ends([]), undefined)
  assert.equal(story.ends([2]), 'resurrection')
  story.put(60, 70, { outcome: 'maybe', endedMs: Infinity })
  assert.equal(story.ends([5]), undefined)
})

test('History: a precondition is checked like a read that ignores its own write', () => {
  const held = new Story()
  held.put(0, 10)
  held.put(20, 30, { seen: new Set() })
  assert.equal(held.read(20, 30, [], { by: 2, isRead: false }).ends([1, 2]), 'stale read')
  const refused = new Story()
  refused.put(20, 30, { outcome: 'none' })
  assert.equal(refused.read(20, 30, 'present', { by: 1, isRead: false }).ends([]), 'invented')
})

test('History: after a delete request, a bucket may lose data but must not show foreign data', () => {
  const story = new Story({ ...siblings, deletionMs: 25 })
  story.put(0, 10)
  assert.equal(story.read(20, 24, []).ends([]), 'stale read')
  const later = new Story({ ...siblings, deletionMs: 25 })
  later.put(0, 10)
  assert.equal(later.read(20, 30, []).ends([]), undefined)
  assert.equal(later.read(20, 30, [9]).ends([]), 'invented')
})

test('History: a session must see its own writes, and must not see replaced values again', () => {
  const own = { session: 1, acks: 1 }
  const missed = new Story()
  missed.put(0, 10, { acks: 1, session: 1 })
  assert.equal(
    missed.read(20, 30, [], { acks: 1, session: 2 }).ends([1]),
    undefined,
    'Another session need not see the write',
  )
  assert.equal(
    missed.read(5, 30, [], own).ends([1]),
    undefined,
    'A read before the acknowledgement need not see the write',
  )
  assert.equal(missed.read(20, 30, [], own).ends([1]), 'session')
  const back = new Story()
  back.put(0, 10, { acks: 1 })
  back.put(20, 30, { acks: 1, seen: new Set([1]) })
  back.read(40, 50, [1], own)
  assert.equal(back.read(60, 70, [2], own).ends([2]), undefined)
  assert.equal(back.read(80, 90, [1], own).ends([2]), 'session')
  const deleted = new Story()
  deleted.put(0, 10, { acks: 1 })
  deleted.delete(20, 30, { acks: 1, seen: new Set([1]), session: 1 })
  assert.equal(deleted.read(40, 50, [], own).ends([]), undefined)
  assert.equal(deleted.read(60, 70, [1], own).ends([]), 'session')
})

test('History: a value that a read showed may vanish only if its create was withdrawn', () => {
  const verdictOf = (isWithdrawn: boolean): string | undefined => {
    const story = new Story()
    const id = story.put(0, Infinity, { outcome: 'maybe', acks: 0, seen: new Set(), isWithdrawn })
    return story.read(10, 11, [id]).read(20, 21, []).ends([])
  }
  assert.equal(verdictOf(false), 'stale read')
  assert.equal(verdictOf(true), undefined)
})

test('History: a value that a session saw may vanish only if its create was withdrawn', () => {
  const own = { session: 1, acks: 1 }
  const verdictOf = (isWithdrawn: boolean): string | undefined => {
    const story = new Story()
    const id = story.put(0, Infinity, { outcome: 'maybe', acks: 0, seen: new Set(), isWithdrawn })
    return story.read(10, 11, [id], own).read(20, 21, [], own).ends([])
  }
  assert.equal(verdictOf(false), 'session')
  assert.equal(verdictOf(true), undefined)
})
