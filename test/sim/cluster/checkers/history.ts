/**
 * Records what clients did and saw, and checks it against the guarantees of the store. The checker
 * is independent of the product. It knows values, times, receipts, and how far clocks differ. It
 * knows no vectors, dots, stamps or merges.
 *
 * Every put has a unique value. Two relations between writes decide everything:
 *
 * - A write *may cover* another. With a context, it may cover what that context's response showed.
 *   A blind write may cover any write that began before its last stamp. By a wrong clock it may
 *   also win over a blind write that began within the clock offset after that.
 * - A write *replaces* another for good. With a context, it replaces what the response showed. A
 *   blind write replaces the writes that one of its witnesses had. It also replaces blind writes
 *   that are older by more than the clock offset.
 *
 *   lost write     an acknowledged value is gone, although it has not expired and no write may have
 *                  covered it
 *   stale read     the same in a read, or a read misses what an earlier read showed, although the
 *                  two had a replica in common
 *   resurrection   a value is there although it was replaced, or a read had shown it to be gone
 *   invented       a value that was never written to this key of this bucket, or whose write was
 *                  reported to have done nothing, or began only after the observation
 *   expired        a value is there although it has expired on all clocks
 *   siblings       values of two blind writes, or two values with `lww`
 *   twice          one value is shown twice
 *
 * The number of replicas of a write or read comes from its receipt, so receipts are checked, too.
 * With several sites, the numbers are per site, and two requests have a replica in common only
 * within one.
 *
 * One write can have several versions: two passes, duplicates from two replicas, or two attempts.
 * A client that saw only one of them does not replace the others. So a value counts as replaced
 * only if its write was complete, or surely has one version.
 */

/** The guarantees of a bucket. */
export type Space = {
  /** Prefix of its keys in the history. Empty for the default bucket. */
  readonly prefix: string
  readonly replicationFactor: number
  /** Contexts are ignored, and responses show one value. */
  readonly lastWriteWins: boolean
  /**
   * When its deletion was requested, or Infinity. From then on its data may be missing, but must
   * not appear in other buckets.
   */
  deletionMs: number
}

/** Where the replicas of a request are. */
type Located = {
  /** Undefined: it had as many in every site. */
  site?: string | undefined
}

/** What decides which writes a request must reflect. */
type Viewpoint = Located & {
  readonly beganMs: number
  /** Number of replicas that responded and had no other values. */
  readonly acks: number
  /** All hints had been delivered when it began. */
  readonly isAfterHints?: boolean
  /** Writes that precede it although their times overlap, such as earlier ones of its batch. */
  readonly after?: ReadonlySet<number> | undefined
}

/** The response that a context came with. The response to a write shows only that write. */
export type Context = Viewpoint & {
  readonly shown: readonly number[]
  /**
   * The response left out siblings. A write with this context may need a read to replace what was
   * shown. If that read fails, the value stays as a sibling.
   */
  readonly isPartial?: boolean
}

export type WriteRecord = Located & {
  readonly id: number
  readonly space: Space
  /** With the prefix of its bucket. */
  readonly key: string
  readonly kind: 'put' | 'delete'
  /** Undefined: the write is blind. */
  readonly context: Context | undefined
  /** Time to live in milliseconds. Undefined: for ever. */
  readonly ttlMs: number | undefined
  /** When its first attempt began. */
  readonly beganMs: number
  /** When it was acknowledged, or Infinity. */
  endedMs: number
  outcome: 'acked' | 'none' | 'maybe'
  /** The latest attempt gets no stamp after this time. It may become visible much later. */
  stampedMs: number
  /** The same for earlier attempts that may have been applied. Undefined: there are none. */
  strayMs?: number
  /** Number of replicas that surely have it when it is acknowledged. */
  acks: number
  /** Number of replicas that surely have it once all hints are delivered. */
  acksAfterHints: number
  /** Number of replicas whose values it replaces, if it is blind and acknowledged. */
  witnesses: number
  /** It had a context, and ended too quickly for its node to ask a second replica. */
  hasOneVersion?: boolean
  /** Acknowledged writes that precede it in its batch. */
  after?: ReadonlySet<number> | undefined
}

/** One observation of a key: its values, or only that it has some. */
export type Observation = Viewpoint & {
  readonly space: Space
  readonly key: string
  readonly shown: readonly number[] | 'present'
  readonly endedMs: number
  /** Whether it repaired the replicas, as reads do and lists do not. Later observations must then agree with it. */
  readonly isRead: boolean
  /** The replicas that were inspected, if no client made this observation. */
  readonly replicas?: string
}

/** A count of some keys. Each must be counted if it surely has a value, and must not if it surely has none. */
export type Count = Omit<Observation, 'key' | 'shown'> & { readonly keys: readonly string[]; readonly count: number }

export class HistoryViolation extends Error {
  override name = 'HistoryViolation'
}

export type Clocks = {
  /** Maximum difference between two clocks, or between two states of one clock. */
  readonly apartMs: number
  /** Times at which all clocks were set forward together. */
  readonly leaps?: readonly { readonly atMs: number; readonly byMs: number }[]
}

/** Rounding error of a clock, in milliseconds. */
export const roundingMs = 2

export class History {
  /** Ordered by id, from 1. */
  readonly writes: WriteRecord[] = []
  readonly observations: Observation[] = []
  readonly counts: Count[] = []

  /** Adds a write with an unknown outcome. Its id is its value. */
  begin(write: Pick<WriteRecord, 'space' | 'key' | 'kind' | 'context' | 'ttlMs' | 'beganMs'>): WriteRecord {
    const context = write.space.lastWriteWins ? undefined : write.context
    const record: WriteRecord = { ...write, context, id: this.writes.length + 1, ...unknownOutcome }
    this.writes.push(record)
    return record
  }

  /** Begins another attempt of a write, which may apply it again. */
  repeat(write: WriteRecord): void {
    if (write.outcome !== 'none') write.strayMs = lastStampOf(write)
    Object.assign(write, unknownOutcome)
  }

  /** Records that the latest attempt of a write did nothing. */
  refuse(write: WriteRecord): void {
    if (write.strayMs === undefined) write.outcome = 'none'
    else write.stampedMs = write.strayMs
  }

  /**
   * Checks what all replicas hold at the end, what quorums read before the replicas were compared
   * (`early`), and all observations during the run. Without `isStrict`, quorums during the run may
   * miss acknowledged writes, because a node lost them and has not recovered them yet.
   */
  check(final: readonly Observation[], isStrict: boolean, clocks: Clocks, early: readonly Observation[] = []): void {
    const byKey = <Item extends { readonly key: string }>(items: readonly Item[]) =>
      Map.groupBy(items, ({ key }) => key)
    const [writes, during, before, after] = [byKey(this.writes), byKey(this.observations), byKey(early), byKey(final)]
    for (const key of new Set([...during.keys(), ...before.keys(), ...after.keys()])) {
      const observations = during.get(key) ?? []
      const checker = new KeyChecker(writes.get(key) ?? [], observations, isStrict, clocks)
      for (const observation of observations) checker.verify(observation, 'during')
      for (const observation of before.get(key) ?? []) checker.verify(observation, 'early')
      for (const observation of after.get(key) ?? []) checker.verify(observation, 'final')
    }
    for (const { keys, count, ...viewpoint } of this.counts) {
      const mayShow = (key: string, shown: Observation['shown']): boolean =>
        new KeyChecker(writes.get(key) ?? [], during.get(key) ?? [], isStrict, clocks).allows({
          ...viewpoint,
          key,
          shown,
        })
      const least = keys.filter((key) => !mayShow(key, [])).length
      const most = keys.filter((key) => mayShow(key, 'present')).length
      if (count < least || count > most)
        throw new HistoryViolation(
          `count: ${count} at ${ms(viewpoint.beganMs)}, but ${least} to ${most} keys had a value`,
        )
    }
  }
}

const unknownOutcome = {
  outcome: 'maybe',
  endedMs: Infinity,
  stampedMs: Infinity,
  acks: 0,
  acksAfterHints: 0,
  witnesses: 0,
  hasOneVersion: false,
} as const

type Phase = 'during' | 'early' | 'final'
type ValueObservation = Observation & Context

/** A write that replaces a value. `isByContext`: any replica with the write lacks the value. */
type Replacement = { readonly by: WriteRecord; readonly isByContext: boolean }

/** Checks the observations of one key against the writes to it. */
class KeyChecker {
  readonly #writes: readonly WriteRecord[]
  readonly #byId: ReadonlyMap<number, WriteRecord>
  readonly #isStrict: boolean
  readonly #apartMs: number
  readonly #leaps: NonNullable<Clocks['leaps']>
  /** Observations that repaired replicas. */
  readonly #reads: readonly ValueObservation[]
  /** By value, the observations that showed it. */
  readonly #sightings = new Map<number, ValueObservation[]>()
  /** By value, the writes whose context showed it. */
  readonly #successors = new Map<number, WriteRecord[]>()
  /** By value, the observations of a majority that showed it after its write had ended. */
  readonly #lateSightings = new Map<number, ValueObservation[]>()
  readonly #replacements = new Map<WriteRecord, readonly Replacement[]>()
  readonly #absences = new Map<WriteRecord, readonly ValueObservation[]>()

  constructor(writes: readonly WriteRecord[], observations: readonly Observation[], isStrict: boolean, clocks: Clocks) {
    this.#writes = writes.filter(({ outcome }) => outcome !== 'none')
    this.#byId = new Map(writes.map((write) => [write.id, write]))
    this.#isStrict = isStrict
    this.#apartMs = clocks.apartMs + roundingMs
    this.#leaps = clocks.leaps ?? []
    for (const write of this.#writes) for (const id of write.context?.shown ?? []) append(this.#successors, id, write)
    const valued = observations.filter(
      (each): each is ValueObservation => isStrict && each.shown !== 'present' && each.endedMs < each.space.deletionMs,
    )
    this.#reads = valued.filter(({ isRead }) => isRead)
    for (const observation of valued) {
      const { shown, beganMs, acks, space } = observation
      for (const id of shown) {
        append(this.#sightings, id, observation)
        if (2 * acks <= space.replicationFactor || beganMs <= (this.#byId.get(id)?.endedMs ?? Infinity)) continue
        append(this.#lateSightings, id, observation)
      }
    }
  }

  verify(observation: Observation, phase: Phase): void {
    const { key, shown, space, beganMs, endedMs, replicas } = observation
    const fail = (kind: string, problem: string): never => {
      const when = { during: `at ${ms(beganMs)}`, early: 'before replicas were compared', final: 'in the end' }[phase]
      const where = replicas === undefined ? '' : ` on ${replicas}`
      throw new HistoryViolation(`${kind}: ${key} showed [${shown}] ${when}${where}: ${problem}`)
    }
    const isStrict = (this.#isStrict || phase !== 'during') && endedMs < space.deletionMs
    if (shown === 'present') {
      if (!this.#mayBePresent(observation, isStrict)) fail('invented', 'it has no value')
      return
    }
    const values = shown.map((id) => this.#originOf(id, observation, fail))
    if (new Set(shown).size < shown.length) fail('twice', 'one write has two values')
    if (space.lastWriteWins && shown.length > 1) fail('siblings', 'the last write wins')
    if (values.filter(isBlind).length > 1) fail('siblings', 'two of them are from blind writes')
    if (!isStrict) return
    // A replica that only hints have repaired may lack what reads showed.
    const followsReads = phase !== 'early'
    for (const value of values) {
      const by = this.#replacerOf(value, observation)
      if (by !== undefined) fail('resurrection', `${describe(value)} was replaced by ${describe(by)}`)
      const read = followsReads ? this.#absencesOf(value).find((each) => repairsFor(each, observation)) : undefined
      if (read !== undefined) fail('resurrection', `${describe(value)} was gone in a read at ${ms(read.beganMs)}`)
    }
    for (const write of this.#unaccountedIn(observation, shown)) {
      const kind = phase === 'final' ? 'lost write' : 'stale read'
      if (isOnAReplicaOf(write, observation)) fail(kind, `${describe(write)} is missing`)
      const sightings = followsReads ? this.#sightings.get(write.id) : undefined
      const read = sightings?.find((each) => repairsFor(each, observation))
      if (read !== undefined) fail(kind, `${describe(write)} is missing, which a read showed at ${ms(read.beganMs)}`)
    }
  }

  /** Whether a client could have made an observation during the run. */
  allows(observation: Observation): boolean {
    try {
      this.verify(observation, 'during')
      return true
    } catch (error) {
      if (error instanceof HistoryViolation) return false
      throw error
    }
  }

  /** Returns the write of a shown value. */
  #originOf(id: number, observation: Observation, fail: (kind: string, problem: string) => never): WriteRecord {
    const write = this.#byId.get(id)
    if (write?.kind !== 'put' || write.beganMs > observation.endedMs) return fail('invented', `no client wrote ${id}`)
    if (write.outcome === 'none') fail('invented', `${describe(write)} failed with outcome none`)
    if (this.#isSurelyOver(write, observation)) fail('expired', `${describe(write)} was written for ${write.ttlMs} ms`)
    return write
  }

  #mayBePresent(observation: Observation, isStrict: boolean): boolean {
    return this.#writes.some((write) => {
      if (write.kind !== 'put' || write.beganMs > observation.endedMs) return false
      if (this.#isSurelyOver(write, observation)) return false
      return !isStrict || this.#replacerOf(write, observation) === undefined
    })
  }

  // What must be gone.

  /** Returns a write that an observation must reflect, and that has replaced a value. */
  #replacerOf(value: WriteRecord, observation: Observation): WriteRecord | undefined {
    const { shown } = observation
    // Without the complete write, a replica cannot tell that a late duplicate was replaced.
    const knowsValue = value.hasOneVersion === true || isOnAReplicaOf(value, observation)
    return this.#replacementsOf(value).find(({ by, isByContext }) => {
      if (isByContext && !knowsValue) return false
      if (isOnAReplicaOf(by, observation)) return true
      return isByContext && shown !== 'present' && shown.includes(by.id)
    })?.by
  }

  #replacementsOf(value: WriteRecord): readonly Replacement[] {
    let replacements = this.#replacements.get(value)
    if (replacements !== undefined) return replacements
    const successors = (this.#successors.get(value.id) ?? []).filter(
      ({ context }) => value.hasOneVersion || (isComplete(value) && this.#isStrict && isOnAReplicaOf(value, context!)),
    )
    const isWhole = ({ context }: WriteRecord): boolean => context!.isPartial !== true
    const byContext = new Set(successors.filter(isWhole))
    // A context also covers all that the writers of its values had seen.
    for (const { id } of byContext)
      for (const next of this.#successors.get(id)?.filter(isWhole) ?? []) byContext.add(next)
    const undisturbed = successors.filter(
      (by) => !isWhole(by) && by.hasOneVersion && 2 * by.witnesses > by.space.replicationFactor && shareSite(by, value),
    )
    const blind = this.#writes.filter(
      (by) => by.outcome === 'acked' && isBlind(by) && (this.#follows(by, value) || this.#replacesUnseen(by, value)),
    )
    replacements = [
      ...[...byContext].map((by) => ({ by, isByContext: true })),
      ...[...undisturbed, ...blind].map((by) => ({ by, isByContext: false })),
    ]
    this.#replacements.set(value, replacements)
    return replacements
  }

  /** Whether a blind write is ordered after a complete write, whatever the clocks say. */
  #follows(later: WriteRecord, earlier: WriteRecord): boolean {
    if (!isComplete(earlier) || !precedes(earlier, later)) return false
    return (
      this.#isStrict && shareSite(earlier, later) && earlier.acks + later.witnesses > earlier.space.replicationFactor
    )
  }

  /** Whether a blind write replaces a value that need not have been acknowledged to a quorum. */
  #replacesUnseen(by: WriteRecord, value: WriteRecord): boolean {
    if (isBlind(value)) return !this.#mayOutrank(value, by)
    const viewpoint = { beganMs: by.beganMs, acks: by.witnesses, site: by.site }
    const sightings = value.hasOneVersion === true ? this.#sightings.get(value.id) : undefined
    return sightings?.some((read) => repairsFor(read, viewpoint)) === true
  }

  /** Returns the reads that showed the value of a complete write to be replaced. */
  #absencesOf(value: WriteRecord): readonly ValueObservation[] {
    let absences = this.#absences.get(value)
    if (absences !== undefined) return absences
    const isAbsent = (read: ValueObservation): boolean =>
      isOnAReplicaOf(value, read) && !read.shown.includes(value.id) && !this.#mayBeOver(value, read)
    absences = isComplete(value) ? this.#reads.filter(isAbsent) : []
    this.#absences.set(value, absences)
    return absences
  }

  // What may be gone.

  /**
   * Returns the writes that an observation does not account for. It accounts for those that it
   * shows, deletes, values that may have expired, and all that these may have covered, directly or
   * indirectly. It also accounts for blind writes whose first pass may have lost, unless it must
   * reflect the complete write.
   */
  #unaccountedIn(observation: Observation, shown: readonly number[]): readonly WriteRecord[] {
    const stack: WriteRecord[] = []
    let open: WriteRecord[] = []
    for (const write of this.#writes) {
      if (write.beganMs > observation.endedMs) continue
      const isRoot = write.kind === 'delete' || shown.includes(write.id) || this.#mayBeOver(write, observation)
      if (isRoot) stack.push(write)
      else open.push(write)
    }
    const blind: WriteRecord[] = []
    // The latest writes cover the most, so they come first.
    for (let by = stack.pop(); by !== undefined && open.length > 0; by = stack.pop()) {
      if (isBlind(by)) blind.push(by)
      const left: WriteRecord[] = []
      for (const write of open) (this.#mayCover(by, write, observation) ? stack : left).push(write)
      open = left
    }
    const mayHaveLost = (write: WriteRecord): boolean =>
      isBlind(write) && !isOnAReplicaOf(write, observation) && blind.some((by) => this.#mayOutrank(by, write))
    return open.filter((write) => !mayHaveLost(write))
  }

  #mayCover(by: WriteRecord, write: WriteRecord, observation: Observation): boolean {
    if (by.context !== undefined) return by.context.shown.includes(write.id)
    const isInReach = write.beganMs <= lastStampOf(by) || (write.context === undefined && this.#mayOutrank(by, write))
    if (!isInReach || (isBlind(write) && isBlind(by) && this.#follows(write, by))) return false
    return !this.#hasOutlived(write, by, observation)
  }

  /** Whether a write may have a higher stamp than another, judging by times and clocks alone. */
  #mayOutrank(write: WriteRecord, other: WriteRecord): boolean {
    return this.#wallOf(lastStampOf(write)) + this.#apartMs >= this.#wallOf(other.beganMs)
  }

  /** Whether a majority showed a value after a blind write had ended, which thus did not cover it. */
  #hasOutlived(value: WriteRecord, blind: WriteRecord, observation: Observation): boolean {
    const isAfter = (sighting: Viewpoint): boolean => blind.endedMs < sighting.beganMs && shareSite(blind, sighting)
    if (2 * blind.acks <= blind.space.replicationFactor || !this.#lateSightings.get(value.id)?.some(isAfter))
      return false
    // If one duplicate of a write was replaced, the others go only when replicas learn that.
    if (!isBlind(value) && value.hasOneVersion !== true) return false
    return [value, blind].every((write) => isComplete(write) && isOnAReplicaOf(write, observation))
  }

  #mayBeOver({ ttlMs, beganMs }: WriteRecord, { endedMs }: Observation): boolean {
    return ttlMs !== undefined && this.#wallOf(endedMs) + this.#apartMs >= this.#wallOf(beganMs) + ttlMs
  }

  #isSurelyOver(write: WriteRecord, { beganMs }: Observation): boolean {
    const { ttlMs } = write
    return ttlMs !== undefined && this.#wallOf(beganMs) > this.#wallOf(lastStampOf(write)) + ttlMs + this.#apartMs
  }

  /** Converts a time of the history to the time of a clock without an offset. */
  #wallOf(timeMs: number): number {
    let wallMs = timeMs
    for (const { atMs, byMs } of this.#leaps) if (atMs <= timeMs) wallMs += byMs
    return wallMs
  }
}

function isBlind({ context }: WriteRecord): boolean {
  return context === undefined
}

/** Returns the time after which no attempt of a write gets a stamp. */
export function lastStampOf({ stampedMs, endedMs, strayMs = -Infinity }: WriteRecord): number {
  return Math.max(Math.min(stampedMs, endedMs), strayMs)
}

/**
 * Whether the acknowledged version of a write stands for all its versions. An earlier attempt of a
 * blind write may have a higher stamp.
 */
function isComplete({ outcome, context, strayMs }: WriteRecord): boolean {
  return outcome === 'acked' && (context !== undefined || strayMs === undefined)
}

function precedes({ id, outcome, endedMs }: WriteRecord, later: Pick<Viewpoint, 'beganMs' | 'after'>): boolean {
  return outcome === 'acked' && (endedMs < later.beganMs || later.after?.has(id) === true)
}

/** Whether a write was acknowledged before a request, and by a replica that the request queried. */
function isOnAReplicaOf(write: WriteRecord, viewpoint: Viewpoint): boolean {
  const holders = viewpoint.isAfterHints === true ? write.acksAfterHints : write.acks
  return (
    precedes(write, viewpoint) &&
    shareSite(write, viewpoint) &&
    holders + viewpoint.acks > write.space.replicationFactor
  )
}

/** Whether a read left its result on a replica that a later request queried. */
function repairsFor(read: Observation, later: Viewpoint): boolean {
  const { isRead, endedMs, acks, space } = read
  return isRead && endedMs < later.beganMs && shareSite(read, later) && acks + later.acks > space.replicationFactor
}

function shareSite(a: Located, b: Located): boolean {
  return a.site === undefined || b.site === undefined || a.site === b.site
}

function append<Item>(lists: Map<number, Item[]>, id: number, item: Item): void {
  const list = lists.get(id)
  if (list === undefined) lists.set(id, [item])
  else list.push(item)
}

function describe({ id, kind, context, beganMs, endedMs }: WriteRecord): string {
  const manner = context === undefined ? 'blind' : 'context'
  return `${manner} ${kind} ${id} (${ms(beganMs)} to ${endedMs === Infinity ? 'unknown' : ms(endedMs)})`
}

function ms(timeMs: number): string {
  return `${timeMs.toFixed(1)} ms`
}
