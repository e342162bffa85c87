/**
 * Records what clients did and saw, and checks it against the guarantees of the store. The checker
 * is independent of the product. It knows values, when they were written, and which values a writer
 * had seen. It knows no vectors, dots or merges.
 *
 * Every put has a unique value. A write with the context of a read *covers* what that read showed,
 * and what those writes covered. A write without a context replaces what its coordinator sees. It
 * *may* cover anything that began before it ended. Where the last write wins, the write with the
 * highest timestamp replaces all others.
 *
 *   lost write     an acknowledged value is gone, although it has not expired and no write may have
 *                  covered it
 *   resurrection   a value is there although an acknowledged write covered it, or came later where
 *                  the last write wins
 *   invented       a value that was never written to this key of this bucket, or whose write was
 *                  reported to have done nothing, or began only after the observation
 *   stale read     a read misses what was acknowledged before it began, or shown by an earlier
 *                  read, although the two had a replica in common
 *   expired        a value is there although it has expired on all clocks
 *   siblings       two values where the last write wins
 *   session        a client session was shown less than it had written or seen of a key, or a value
 *                  that it had replaced or seen replaced
 *
 * The number of replicas of a write or read comes from its receipt, so receipts are checked, too.
 *
 * If a client abandons a write, its outcome is unknown. The write may take effect until
 * `abandonedMs`. If it is applied later, it may remain as a sibling. But it must not replace a
 * write that began later, nor undo a later delete.
 */

/** The guarantees of a bucket. */
export type Space = {
  /** Prefix of its keys in the history. Empty for the default bucket. */
  readonly prefix: string
  readonly copies: number
  readonly lastWriteWins: boolean
  /**
   * When its deletion was requested, or Infinity. From then on its data may be missing, but must
   * not appear in other buckets.
   */
  deletionMs: number
}

export type WriteRecord = {
  readonly id: number
  readonly space: Space
  /** With the prefix of its bucket. */
  readonly key: string
  readonly kind: 'put' | 'delete'
  /** Writes that its context surely covers. Undefined: it had no context. */
  seen: ReadonlySet<number> | undefined
  /** The client's previous write, if the context came with the response to it. */
  readonly previous?: WriteRecord | undefined
  /** Time to live in milliseconds. Undefined: for ever. */
  readonly ttlMs: number | undefined
  readonly beganMs: number
  /** Infinity: it may take effect at any time. */
  endedMs: number
  outcome: 'acked' | 'none' | 'maybe'
  /** Unless it was acknowledged, this write must not replace writes that begin after this time. */
  abandonedMs: number
  /** A create that failed after it was applied. Its coordinator deletes the value again. */
  isWithdrawn?: boolean
  /** When a replica first applied it as a client's write. Undefined: none did. */
  appliedMs: number | undefined
  /** Number of replicas that surely have it when it is acknowledged. */
  acks: number
  /** Ids of the replicas that had the write when it was acknowledged. */
  holders?: readonly string[] | undefined
  /** Number of replicas that surely have it once all hints are delivered. */
  acksAfterHints: number
  /** Its timestamp where the last write wins, if known. */
  timeMs: number | undefined
  /** The client session that received the acknowledgement. */
  session?: number
}

/** One observation of a key: its values, or only that it has some. */
export type Observation = {
  readonly space: Space
  readonly key: string
  readonly shown: readonly number[] | 'present'
  readonly beganMs: number
  readonly endedMs: number
  /** Number of replicas that responded and had no other values. */
  readonly acks: number
  /** All hints had been delivered when it began. */
  readonly isAfterHints?: boolean
  /**
   * Whether it repaired the replicas, as reads do and lists do not. Later observations must then
   * show its values, too.
   */
  readonly isRead: boolean
  /**
   * Earlier writes of the same batch. They precede this observation, although their times overlap.
   */
  readonly after?: ReadonlySet<number>
  /** The write whose precondition saw this. */
  readonly by?: number
  /** The client session that saw it. */
  readonly session?: number | undefined
}

export class HistoryViolation extends Error {
  override name = 'HistoryViolation'
}

/**
 * Clock readings at simulated time 0: of the clock that was ever furthest behind, and of the one
 * that was ever furthest ahead.
 */
export type Clocks = { readonly earliestMs: number; readonly latestMs: number }

/** Rounding error of a clock, in milliseconds. */
const roundingMs = 2
/**
 * How long after its deadline a write may be applied. Nodes do not know exactly how long a message
 * took.
 */
export const lateMsMax = 500

export class History {
  /** Ordered by id, from 1. */
  readonly writes: WriteRecord[] = []
  readonly observations: Observation[] = []

  /** Adds a write. Its id is its value. Its client waits for at most `timeoutMs`. */
  begin(
    write: Pick<WriteRecord, 'space' | 'key' | 'kind' | 'seen' | 'previous' | 'ttlMs' | 'beganMs'>,
    timeoutMs = Infinity,
  ): WriteRecord {
    const record: WriteRecord = {
      ...write,
      id: this.writes.length + 1,
      endedMs: Infinity,
      outcome: 'maybe',
      abandonedMs: write.beganMs + timeoutMs + lateMsMax,
      appliedMs: undefined,
      acks: 0,
      acksAfterHints: 0,
      timeMs: undefined,
    }
    this.writes.push(record)
    return record
  }

  /** The client was told that the outcome is unknown. From now on it may write the key again. */
  abandon(write: WriteRecord, nowMs: number): void {
    write.abandonedMs = Math.min(write.abandonedMs, nowMs + lateMsMax)
  }

  /** A coordinator applies the write to its own replica. */
  applied(id: number, nowMs: number, nodeId: string): void {
    const write = this.writes[id - 1]
    if (write === undefined) return
    write.appliedMs ??= nowMs
    let { previous } = write
    if (previous === undefined || write.space.lastWriteWins || previous.holders?.includes(nodeId) === true) return
    // This replica may lack the client's previous write, and may have failed to read it from
    // others. Then both remain as siblings. Only values that the client read are surely replaced.
    while (previous.previous !== undefined) previous = previous.previous
    write.seen = previous.seen ?? new Set()
  }

  /**
   * Returns what a context covers that came with these values: the values, and all that their
   * writers had seen.
   */
  coveredBy(values: readonly number[]): ReadonlySet<number> {
    const covered = new Set<number>()
    const queue = [...values]
    for (;;) {
      const id = queue.pop()
      if (id === undefined) return covered
      if (covered.has(id)) continue
      covered.add(id)
      queue.push(...(this.writes[id - 1]?.seen ?? []))
    }
  }

  /**
   * Checks what all replicas hold at the end, what quorums read before the replicas were compared
   * (`early`), and all observations during the run. Without `isStrict`, observations during the run
   * may miss acknowledged writes, because a node lost them and has not recovered them yet.
   */
  check(final: readonly Observation[], isStrict: boolean, clocks: Clocks, early: readonly Observation[] = []): void {
    const writes = Map.groupBy(this.writes, ({ key }) => key)
    const checkerOf = (key: string): KeyChecker => new KeyChecker(this.writes, writes.get(key) ?? [], clocks)
    for (const observation of early)
      checkerOf(observation.key).verify(observation, true, 'before replicas were compared')
    for (const observation of final) checkerOf(observation.key).verify(observation, true, 'in the end')
    for (const [key, observations] of Map.groupBy(this.observations, (observation) => observation.key)) {
      const checker = checkerOf(key)
      for (const observation of observations)
        checker.verify(observation, isStrict, `at ${observation.beganMs.toFixed(1)} ms`)
      if (!isStrict) continue
      checker.checkOrder(observations)
      for (const [session, ofSession] of Map.groupBy(observations, (observation) => observation.session)) {
        if (session !== undefined) checker.checkSession(session, ofSession, (values) => this.coveredBy(values))
      }
    }
  }
}

/** Checks the looks at one key against the writes to it. */
class KeyChecker {
  readonly #all: readonly WriteRecord[]
  readonly #writes: readonly WriteRecord[]
  readonly #earliestMs: number
  /** Maximum difference between two clocks, or between two states of one clock. */
  readonly #apartMs: number

  constructor(all: readonly WriteRecord[], writes: readonly WriteRecord[], { earliestMs, latestMs }: Clocks) {
    this.#all = all
    this.#writes = writes
    this.#earliestMs = earliestMs - roundingMs
    this.#apartMs = latestMs - earliestMs + roundingMs
  }

  verify(observation: Observation, isStrict: boolean, when: string): void {
    const { key, shown, space } = observation
    if (shown === 'present') return this.#checkPresence(observation, isStrict, when)
    for (const id of shown) this.#checkOrigin(observation, id, when)
    if (space.lastWriteWins && shown.length > 1)
      throw new HistoryViolation(`siblings: ${key} showed ${shown.join(', ')} ${when}, where the last write wins`)
    if (!isStrict || observation.endedMs >= space.deletionMs) return
    for (const id of shown) {
      const by = this.#writes.find((write) => this.#isKnownTo(write, observation) && this.#hasReplaced(write, id))
      if (by !== undefined) {
        throw new HistoryViolation(
          `resurrection: ${key} showed ${id} ${when}, which ${by.kind} ${by.id} had replaced at ${by.endedMs.toFixed(1)} ms`,
        )
      }
    }
    const settled = this.#settledIn(observation, shown)
    for (const write of this.#writes) {
      if (settled.has(write) || !this.#isKnownTo(write, observation)) continue
      const what = when === 'in the end' ? 'lost write' : 'stale read'
      throw new HistoryViolation(
        `${what}: ${key} ${when} without ${write.id}, acknowledged at ${write.endedMs.toFixed(1)} ms`,
      )
    }
  }

  /**
   * Checks that later observations show what a read showed, unless something replaced it. After a
   * read, all replicas that it queried have its values.
   */
  checkOrder(observations: readonly Observation[]): void {
    for (const observation of observations) {
      const { key, shown, space } = observation
      if (shown === 'present' || observation.endedMs >= space.deletionMs) continue
      const settled = this.#settledIn(observation, shown)
      for (const earlier of observations) {
        if (!earlier.isRead || earlier.shown === 'present' || earlier.endedMs >= observation.beganMs) continue
        if (earlier.acks + observation.acks <= space.copies) continue
        for (const id of earlier.shown) {
          if (settled.has(this.#all[id - 1]!)) continue
          throw new HistoryViolation(
            `stale read: ${key} at ${observation.beganMs.toFixed(1)} ms without ${id}, which a read had shown at ${earlier.endedMs.toFixed(1)} ms`,
          )
        }
      }
    }
  }

  /**
   * Checks what a session was shown, whatever replicas it queried. It must see what it has written
   * and seen, unless that was replaced. It must not see what it has replaced or seen replaced.
   */
  checkSession(
    session: number,
    observations: readonly Observation[],
    coveredBy: (values: readonly number[]) => ReadonlySet<number>,
  ): void {
    const own = this.#writes.filter((write) => write.session === session)
    for (const observation of observations) {
      const { key, shown, space, beganMs, endedMs, after } = observation
      if (shown === 'present' || endedMs >= space.deletionMs) continue
      const due = new Set<number>()
      const gone = new Set<number>()
      for (const write of own) {
        if (write.endedMs >= beganMs && after?.has(write.id) !== true) continue
        if (write.kind === 'put') due.add(write.id)
        for (const id of write.seen ?? []) gone.add(id)
      }
      for (const earlier of observations) {
        if (earlier.shown === 'present' || earlier.endedMs >= beganMs) continue
        for (const id of coveredBy(earlier.shown)) (earlier.shown.includes(id) ? due : gone).add(id)
      }
      const when = `to client ${session} at ${beganMs.toFixed(1)} ms`
      const back = shown.find((id) => gone.has(id))
      if (back !== undefined) {
        throw new HistoryViolation(`session: ${key} showed ${back} ${when}, which it knew to be replaced`)
      }
      const settled = this.#settledIn(observation, shown)
      const missing = [...due].find((id) => !settled.has(this.#all[id - 1]!))
      if (missing !== undefined) {
        throw new HistoryViolation(`session: ${key} showed ${shown} ${when} without ${missing}, which it had seen`)
      }
    }
  }

  #checkOrigin(observation: Observation, id: number, when: string): void {
    const { key } = observation
    const write = this.#all[id - 1]
    if (write === undefined || write.key !== key || write.kind !== 'put' || write.beganMs > observation.endedMs)
      throw new HistoryViolation(`invented: ${key} showed ${id} ${when}`)
    if (write.outcome === 'none')
      throw new HistoryViolation(`invented: ${key} showed ${id} ${when}, whose write had failed with outcome none`)
    // A precondition names earlier values, and holds as long as one of them lives.
    if (observation.by === undefined && this.#isSurelyOver(write, observation))
      throw new HistoryViolation(
        `expired: ${key} showed ${id} ${when}, written for ${write.ttlMs} ms at ${write.endedMs}`,
      )
  }

  #checkPresence(observation: Observation, isStrict: boolean, when: string): void {
    const mayBeThere = this.#writes.some(({ id, kind, outcome, beganMs }, index) => {
      if (kind !== 'put' || outcome === 'none' || id === observation.by || beganMs > observation.endedMs) return false
      if (this.#isSurelyOver(this.#writes[index]!, observation)) return false
      return !isStrict || !this.#writes.some((by) => this.#isKnownTo(by, observation) && this.#hasReplaced(by, id))
    })
    if (!mayBeThere && observation.endedMs < observation.space.deletionMs)
      throw new HistoryViolation(`invented: ${observation.key} was there ${when}, and has no value`)
  }

  /**
   * Whether a write was acknowledged before an observation, and by a replica that the observation
   * queried.
   */
  #isKnownTo({ id, outcome, endedMs, acks, acksAfterHints, space }: WriteRecord, observation: Observation): boolean {
    const holders = observation.isAfterHints === true ? acksAfterHints : acks
    const isBefore = endedMs < observation.beganMs || observation.after?.has(id) === true
    return outcome === 'acked' && isBefore && id !== observation.by && holders + observation.acks > space.copies
  }

  /** Whether an acknowledged write has replaced a value for good. */
  #hasReplaced(write: WriteRecord, id: number): boolean {
    if (write.id === id) return false
    if (write.seen?.has(id) === true) return true
    const replaced = this.#all[id - 1]!
    if (isTooLateFor(write, replaced)) return write.space.lastWriteWins || write.kind === 'delete'
    return write.space.lastWriteWins && replaced.endedMs < write.beganMs && this.#isEarlier(replaced, write)
  }

  /**
   * Returns the writes that an observation accounts for: those that it shows, deletes, values that
   * may have expired, and all that these may have covered, directly or indirectly. Withdrawn
   * creates are accounted for, too, but cover nothing.
   */
  #settledIn(observation: Observation, shown: readonly number[]): ReadonlySet<WriteRecord> {
    const possible = this.#writes.filter(
      ({ outcome, beganMs, id }) => outcome !== 'none' && beganMs <= observation.endedMs && id !== observation.by,
    )
    const queue = possible.filter(
      (write) => write.kind === 'delete' || shown.includes(write.id) || this.#mayBeOver(write, observation),
    )
    const settled = new Set(queue)
    for (let by = queue.pop(); by !== undefined; by = queue.pop()) {
      for (const write of possible) {
        if (settled.has(write) || !this.#mayCover(by, write)) continue
        settled.add(write)
        queue.push(write)
      }
    }
    for (const write of possible) if (write.isWithdrawn === true) settled.add(write)
    return settled
  }

  #mayCover(by: WriteRecord, write: WriteRecord): boolean {
    if (by.seen?.has(write.id) === true || by.previous === write) return true
    if (write.space.lastWriteWins) return !this.#isEarlier(by, write) && !isTooLateFor(write, by)
    return by.seen === undefined && Math.min(by.endedMs, by.abandonedMs) >= write.beganMs
  }

  #mayBeOver({ ttlMs, beganMs }: WriteRecord, observation: Observation): boolean {
    return ttlMs !== undefined && observation.endedMs + this.#apartMs >= beganMs + ttlMs
  }

  #isSurelyOver({ ttlMs, endedMs }: WriteRecord, observation: Observation): boolean {
    return ttlMs !== undefined && observation.beganMs > endedMs + ttlMs + this.#apartMs
  }

  /** Whether one write surely has a lower timestamp than another. */
  #isEarlier({ timeMs }: WriteRecord, than: WriteRecord): boolean {
    return timeMs !== undefined && timeMs < (than.timeMs ?? this.#earliestMs + than.beganMs)
  }
}

/** Whether an abandoned write was first applied after a later write had been acknowledged. */
function isTooLateFor(later: WriteRecord, { abandonedMs, appliedMs = 0 }: WriteRecord): boolean {
  return later.outcome === 'acked' && later.beganMs > abandonedMs && appliedMs > later.endedMs
}
