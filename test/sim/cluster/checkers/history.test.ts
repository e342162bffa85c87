/** The checker of simulated clusters: it finds each broken guarantee, and accepts all that may happen. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Clocks, type Context, History, type Observation, type Space, type WriteRecord } from './history.ts'

const siblings: Space = { prefix: '', replicationFactor: 3, lastWriteWins: false, deletionMs: Infinity }
const lastWins: Space = { ...siblings, prefix: '2/', lastWriteWins: true }

type Written = Partial<Omit<WriteRecord, 'id'>>

/** Returns the context of a quorum read. */
function seenAt(beganMs: number, ...shown: readonly number[]): { readonly context: Context } {
  return { context: { shown, beganMs, acks: 2 } }
}

const unknown = { outcome: 'maybe', endedMs: Infinity, acks: 0, witnesses: 0 } as const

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
    const fresh = { space: this.#space, key: this.#key, kind: 'put', context: undefined, ttlMs: undefined } as const
    const write = this.#history.begin({ ...fresh, beganMs: fromMs, ...more })
    Object.assign(write, {
      outcome: 'acked',
      endedMs: toMs,
      stampedMs: toMs,
      acks: 2,
      witnesses: 2,
      ...more,
      context: write.context,
    })
    return write.id
  }

  delete(fromMs: number, toMs: number, more: Written = {}): number {
    return this.put(fromMs, toMs, { kind: 'delete', ...more })
  }

  /** Repeats a write whose outcome was unknown. The repeat is acknowledged. */
  repeat(id: number, toMs: number): void {
    const write = this.#history.writes[id - 1]!
    this.#history.repeat(write)
    Object.assign(write, { outcome: 'acked', endedMs: toMs, acks: 2, witnesses: 2 })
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
  ends(
    shown: readonly number[],
    { isStrict = true, clocksApartMs = 0, leaps = [] as Clocks['leaps'] & {} } = {},
  ): string | undefined {
    const final = [this.#observe(1_000_000, 1_000_000, shown, { acks: Infinity, isRead: false })]
    return this.#problemOf(() => this.#history.check(final, isStrict, { apartMs: clocksApartMs, leaps }))
  }

  /** The same for values that a quorum read before the replicas were compared. */
  showsEarly(shown: readonly number[], isAfterHints: boolean): string | undefined {
    const early = [this.#observe(1_000_000, 1_000_000, shown, { isAfterHints })]
    return this.#problemOf(() => this.#history.check([], true, { apartMs: 0 }, early))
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
  lost.put(20, 30, seenAt(15, one))
  assert.equal(lost.ends([2]), undefined)
  assert.equal(lost.ends([one, 2]), 'resurrection')
  const before = new Story()
  before.put(0, 10)
  before.put(20, 30)
  assert.equal(before.ends([]), 'lost write')
  assert.equal(before.ends([2]), undefined)
  const both = new Story()
  both.put(0, 10)
  both.put(5, 15)
  for (const shown of [[1], [2]]) assert.equal(both.ends(shown), undefined)
  assert.equal(both.ends([]), 'lost write', 'One of two concurrent writes must survive')
})

test('History: a blind quorum write replaces acknowledged writes, whatever the clocks say', () => {
  const clocksApartMs = 5000
  for (const first of [{}, seenAt(0)]) {
    const story = new Story()
    story.put(0, 10, first)
    story.put(20, 30)
    assert.equal(story.ends([2], { clocksApartMs }), undefined)
    assert.equal(story.ends([1], { clocksApartMs }), 'resurrection')
    story.delete(40, 50)
    assert.equal(story.ends([], { clocksApartMs }), undefined)
    assert.equal(story.ends([2], { clocksApartMs }), 'resurrection')
  }
  const deleted = new Story()
  deleted.delete(0, 10)
  deleted.put(20, 30)
  assert.equal(deleted.ends([], { clocksApartMs }), 'lost write')
})

test('History: a blind write may show and then lose to an earlier one, but only while it runs', () => {
  const endOf = (readMs: number): string | undefined => {
    const story = new Story()
    const earlier = story.put(0, 10, { acks: 1, witnesses: 1 })
    const later = story.put(20, 100, { acks: 3, witnesses: 3 })
    story.read(30, 40, [later]).read(readMs, readMs + 10, [earlier])
    return story.ends([later], { clocksApartMs: 200 })
  }
  assert.equal(endOf(50), undefined)
  assert.equal(endOf(110), 'resurrection')
})

test('History: below a majority, clocks order blind writes', () => {
  const verdictOf = (clocksApartMs: number): string | undefined => {
    const story = new Story()
    story.put(0, 10, { acks: 1, witnesses: 1 })
    story.put(20, 30, { acks: 1, witnesses: 1 })
    return story.ends([1], { clocksApartMs })
  }
  assert.equal(verdictOf(50), undefined)
  assert.equal(verdictOf(0), 'resurrection')
})

test('History: a blind quorum write replaces what a quorum read had shown', () => {
  const verdictOf = (isRead: boolean): string | undefined => {
    const story = new Story()
    story.put(0, 1, { ...seenAt(0), acks: 1, hasOneVersion: true })
    story.read(10, 11, [1], { isRead }).put(20, 30)
    return story.ends([1, 2])
  }
  assert.equal(verdictOf(true), 'resurrection')
  assert.equal(verdictOf(false), undefined)
})

test('History: blind writes leave no siblings, and no value is shown twice', () => {
  const story = new Story()
  story.put(0, 10)
  story.put(5, 15)
  assert.equal(story.ends([1, 2]), 'siblings')
  assert.equal(story.ends([1, 1]), 'twice')
  assert.equal(story.read(6, 7, [1, 2]).ends([1]), 'siblings', 'Not even while they run')
})

test('History: no clock removes a write with a context, and two creators keep both values', () => {
  const story = new Story()
  story.put(0, 10, unknown)
  story.put(20, 30, seenAt(15))
  assert.equal(story.ends([1, 2], { clocksApartMs: 5000 }), undefined)
  assert.equal(story.ends([1], { clocksApartMs: 5000 }), 'lost write')
  const creators = new Story()
  creators.put(5, 10, seenAt(0))
  creators.put(5, 10, seenAt(0))
  assert.equal(creators.ends([1, 2]), undefined)
  assert.equal(creators.ends([2]), 'lost write')
})

test('History: an abandoned write wins over a later one only within the clock offset', () => {
  const story = new Story()
  story.put(0, 100, unknown)
  story.delete(200, 300)
  assert.equal(story.ends([]), undefined)
  assert.equal(story.ends([1]), 'resurrection')
  assert.equal(story.ends([1], { clocksApartMs: 100 }), undefined)
  assert.equal(story.ends([1], { clocksApartMs: 100, leaps: [{ atMs: 150, byMs: 60_000 }] }), 'resurrection')
  const deleted = new Story()
  deleted.delete(0, 100, unknown)
  deleted.put(200, 300)
  assert.equal(deleted.ends([]), 'lost write')
  assert.equal(deleted.ends([], { clocksApartMs: 100 }), undefined)
})

test('History: a repeat may apply a write again, unless its first attempt counted', () => {
  const verdictOf = (isRepeated: boolean, shown: readonly number[]): string | undefined => {
    const story = new Story()
    story.put(0, 10, isRepeated ? unknown : {})
    story.put(20, 30)
    if (isRepeated) story.repeat(1, 50)
    return story.ends(shown)
  }
  for (const shown of [[1], [2]]) assert.equal(verdictOf(true, shown), undefined)
  assert.equal(verdictOf(false, [1]), 'resurrection')
})

test('History: a context replaces a value for good only if it saw all versions of it', () => {
  const verdictOf = (readMs: number, hasOneVersion: boolean): string | undefined => {
    const story = new Story()
    story.put(0, 10, { ...seenAt(0), hasOneVersion })
    story.put(20, 30, seenAt(readMs, 1))
    story.delete(40, 50, seenAt(35, 2))
    return story.ends([1])
  }
  assert.equal(verdictOf(15, false), 'resurrection')
  assert.equal(verdictOf(5, true), 'resurrection')
  assert.equal(verdictOf(5, false), undefined)
})

test('History: a value does not return after a read has shown that it was replaced', () => {
  const verdictOf = (isRead: boolean): string | undefined => {
    const story = new Story()
    story.put(0, 10, seenAt(0))
    story.delete(5, 15, unknown)
    return story.read(20, 30, [], { isRead }).ends([1])
  }
  assert.equal(verdictOf(true), 'resurrection')
  assert.equal(verdictOf(false), undefined)
})

test("History: the context of a write's response does not cover a value that outlived the write", () => {
  const verdictOf = (hasOutlived: boolean): string | undefined => {
    const story = new Story()
    story.put(0, 10)
    story.put(0, 10)
    if (hasOutlived) story.read(11, 11, [1], { isRead: false })
    story.put(20, 30, seenAt(15, 2))
    return story.ends([3])
  }
  assert.equal(verdictOf(true), 'lost write')
  assert.equal(verdictOf(false), undefined)
})

test('History: a write with fallbacks must be readable once all hints are delivered', () => {
  const degraded = new Story()
  degraded.put(0, 10, { acks: 0, acksAfterHints: 2 })
  assert.equal(degraded.showsEarly([1], true), undefined)
  assert.equal(degraded.showsEarly([], false), undefined)
  assert.equal(degraded.showsEarly([], true), 'stale read')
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
  story.put(0, 10)
  story.put(20, 30, seenAt(0))
  story.put(20, 30, seenAt(0))
  for (const shown of [[2], [3]]) assert.equal(story.ends(shown), undefined, 'Contexts are ignored')
  assert.equal(story.ends([1]), 'resurrection')
  assert.equal(story.ends([]), 'lost write')
  assert.equal(story.read(25, 26, [2, 3]).ends([2]), 'siblings')
})

test('History: after a delete request, a bucket may lose data but must not show foreign data', () => {
  const story = new Story({ ...siblings, deletionMs: 25 })
  story.put(0, 10)
  assert.equal(story.read(20, 24, []).ends([]), 'stale read')
  const later = new Story({ ...siblings, deletionMs: 25 })
  later.put(0, 10)
  assert.equal(later.read(20, 30, []).ends([]), undefined)
  assert.equal(later.read(20, 30, [9]).ends([]), 'invented')
  assert.equal(new Story({ ...siblings, deletionMs: 25 }).read(20, 30, 'present').ends([]), 'invented')
})

test('History: a value that a read saw must not vanish, even if its write failed', () => {
  const story = new Story()
  const id = story.put(0, Infinity, { outcome: 'maybe', acks: 0, ...seenAt(0) })
  assert.equal(story.read(10, 11, [id]).read(20, 21, []).ends([]), 'stale read')
})
