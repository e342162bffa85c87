/**
 * Decides whether a history is linearizable: whether one order of its calls respects real time and
 * explains every response by the rules of model.ts.
 *
 * This is the search of Wing and Gong, with Lowe's memory of visited positions. It goes depth
 * first, but leaves an expensive position for later instead of exhausting it. Keys
 * that no transaction connects are checked separately. These rules keep the search short, and none
 * changes its verdict:
 *
 *   - Calls that saw ETags of one key are tried in the order of these ETags.
 *   - Otherwise the call that ends first is tried first, so a slow call is placed only when needed.
 *   - A value or ETag that cannot return is not replaced while a call that saw it is still to come.
 *   - A read that fits the present state is placed at once, without alternatives.
 *   - A call with an unknown outcome has succeeded if a value that only it writes was read.
 *   - Any other call with an unknown outcome is placed only directly before a call it can affect.
 *     Unknown calls on unrelated keys are not tried for it.
 *   - Short chains of unknown calls are tried first, so that they do not take the place of a slow
 *     call.
 *   - Of equal calls with unknown outcomes, the one that started first is placed first. Values that
 *     nobody read count as equal.
 */
import { apply, type Call, isWrite, type Operation, type State } from './model.ts'

export type Verdict =
  | { readonly kind: 'linearizable'; readonly steps: number }
  /** `undecided`: the search reached its limit. That is not a pass. */
  | { readonly kind: 'violation' | 'undecided'; readonly keys: readonly string[]; readonly report: string }

export type CheckOptions = {
  /** How often each run of the search may apply a call, for each group of keys. Default: 1,000,000 + 100 per call. */
  readonly stepsMax?: number
}

/** Every key is absent at the start. The order of `history` does not matter. */
export function checkLinearizable(history: readonly Call[], options: CheckOptions = {}): Verdict {
  let steps = 0
  let undecided: Verdict | undefined
  for (const calls of independentGroups(history.filter(matters))) {
    const keys = [...new Set(calls.flatMap(keysOf))]
    const report = findFallingETag(calls)
    if (report !== undefined) return { kind: 'violation', keys, report }
    const search = new Search(withEqualUnreadValues(calls), keys, options.stepsMax ?? 1_000_000 + 100 * calls.length)
    let kind: Verdict['kind'] = 'undecided'
    for (const backtrack of backtracksPerDoubling) if (kind === 'undecided') kind = search.run(backtrack)
    if (kind === 'violation') return { kind, keys, report: search.report('No order explains these calls') }
    if (kind === 'undecided') undecided ??= { kind, keys, report: search.report('The search gave up at these calls') }
    steps += search.steps
  }
  return undecided ?? { kind: 'linearizable', steps }
}

export function describeCall({ label, startedAt, endedAt, operations, outcome }: Call): string {
  const times = `${startedAt.toFixed(3)}..${endedAt.toFixed(3)}`
  return `${label ?? 'call'} ${times} ${JSON.stringify(operations)} -> ${JSON.stringify(outcome)}`.replaceAll('"', '')
}

const keysOf = (call: Call): string[] => call.operations.map(({ key }) => key)

function matters({ outcome, operations }: Call): boolean {
  return outcome.kind === 'unknown' ? operations.some(isWrite) : outcome.kind !== 'failed'
}

/** Linearizability is local: a history has it if each group has it. Groups are sorted by start. */
function independentGroups(calls: readonly Call[]): Call[][] {
  const parents = new Map<string, string>()
  const root = (key: string): string => {
    let found = key
    while (parents.has(found)) found = parents.get(found)!
    if (found !== key) parents.set(key, found)
    return found
  }
  for (const call of calls) {
    const [first, ...others] = new Set(keysOf(call).map(root))
    for (const other of others) parents.set(other, first!)
  }
  const sorted = calls.toSorted((a, b) => a.startedAt - b.startedAt)
  return [...Map.groupBy(sorted, (call) => root(call.operations[0]?.key ?? '')).values()]
}

/** The first ETag that a call reports for each key, as text that sorts a write before its reads. */
function ranksOf({ operations, outcome }: Call): Map<string, string> {
  const ranks = new Map<string, string>()
  if (outcome.kind === 'ok') {
    operations.forEach((operation, index) => {
      const etag = outcome.results[index]?.etag
      if (etag === undefined || ranks.has(operation.key)) return
      ranks.set(operation.key, `${etag} ${isWrite(operation) ? 'created' : 'seen'}`)
    })
  } else if (outcome.kind === 'refused' && typeof outcome.etag === 'string') {
    const { key } = operations[outcome.operation]!
    const isOwn = operations.slice(0, outcome.operation).some((earlier) => earlier.key === key && isWrite(earlier))
    if (!isOwn) ranks.set(key, `${outcome.etag} seen`)
  }
  return ranks
}

/** The search would find this too, but only after trying everything, and with a vaguer report. */
function findFallingETag(calls: readonly Call[]): string | undefined {
  const ended = calls.toSorted((a, b) => a.endedAt - b.endedAt)
  const highest = new Map<string, { rank: string; call: Call }>()
  let next = 0
  for (const call of calls) {
    for (; next < ended.length && ended[next]!.endedAt < call.startedAt; next++) {
      for (const [key, rank] of ranksOf(ended[next]!)) {
        if (rank > (highest.get(key)?.rank ?? '')) highest.set(key, { rank, call: ended[next]! })
      }
    }
    for (const [key, rank] of ranksOf(call)) {
      const earlier = highest.get(key)
      if (earlier === undefined || rank >= earlier.rank) continue
      return `The ETag of ${key} did not grow:\n  ${describeCall(earlier.call)}\n  ${describeCall(call)}`
    }
  }
  return undefined
}

type Entry = {
  readonly id: number
  readonly call: Call
  readonly keys: readonly string[]
  readonly ranks: ReadonlyMap<string, string>
  /** Equal for unknown calls that can take each other's place. */
  readonly signature: string
  /** Equal for unknown calls that have the same effect if their keys have values. */
  readonly signatureIfPresent: string
}

/** A prefix of a linearization. */
type Position = {
  readonly state: State
  /** Entries before this index are placed, open or optional. */
  readonly started: number
  /** Calls with a response that may come next. */
  readonly open: readonly Entry[]
  /** Calls with an unknown outcome that have started and are not placed. */
  readonly optional: readonly Entry[]
  /** The earliest end of an open call. The next call takes effect no later. */
  readonly until: number
  readonly placed: number
  readonly last: { readonly entry: Entry; readonly before: Position['last'] } | undefined
}

const valueName = (key: string, value: string | null | undefined): string => JSON.stringify([key, value])

const countersOf = (calls: readonly Call[]): Set<string> =>
  new Set(calls.flatMap(({ operations }) => operations.filter(({ op }) => op === 'increment').map(({ key }) => key)))

const unreadValue = '(unread)'

/** Makes all values equal that no call has read, since no response tells them apart. */
function withEqualUnreadValues(calls: readonly Call[]): readonly Call[] {
  const counters = countersOf(calls)
  const read = new Set(
    calls.flatMap(({ outcome }) => (outcome.kind === 'ok' ? outcome.results.map(({ value }) => value) : [])),
  )
  if (read.has(unreadValue)) return calls
  return calls.map((call) => ({
    ...call,
    operations: call.operations.map((each) =>
      each.op === 'put' && !counters.has(each.key) && !read.has(each.value) ? { ...each, value: unreadValue } : each,
    ),
  }))
}

/**
 * Knows which calls saw each version of a key. A version is an ETag, or a value that only one
 * operation can write. Neither returns once it is replaced.
 */
class Readers {
  readonly #calls: readonly Call[]
  /** Ascending indexes of calls. */
  readonly #byVersion = new Map<string, number[]>()

  constructor(calls: readonly Call[]) {
    this.#calls = calls
    const all = calls.flatMap(({ operations }) => operations)
    const counters = countersOf(calls)
    const puts = Map.groupBy(all, (each) => (each.op === 'put' ? valueName(each.key, each.value) : ''))
    for (const [id, call] of calls.entries()) {
      for (const [key, rank] of ranksOf(call)) this.#add(`${rank} ${key}`, id)
      if (call.outcome.kind !== 'ok') continue
      for (const [index, { key }] of call.operations.entries()) {
        const version = valueName(key, call.outcome.results[index]?.value)
        if (!counters.has(key) && puts.get(version)?.length === 1) this.#add(version, id)
      }
    }
  }

  #add(version: string, id: number): void {
    if (!this.#byVersion.has(version)) this.#byVersion.set(version, [])
    this.#byVersion.get(version)!.push(id)
  }

  /** Turns an unknown call whose value was read into a success that ends with the first such read. */
  confirmed(call: Call): Call {
    if (call.outcome.kind !== 'unknown') return call
    const readAt = call.operations
      .flatMap((each) => (each.op === 'put' && this.#byVersion.get(valueName(each.key, each.value))) || [])
      .reduce((earliest, id) => Math.min(earliest, this.#calls[id]!.endedAt), Infinity)
    if (readAt === Infinity) return call
    const label = `${call.label ?? 'call'} (unknown, but read)`
    return { ...call, label, endedAt: Math.max(call.startedAt, readAt), outcome: { kind: 'ok', results: [] } }
  }

  /** Whether `entry` cannot be the next open call, whichever unknown calls precede it. */
  isBlocked(from: Position, entry: Entry): boolean {
    const { operations, outcome } = entry.call
    if (outcome.kind !== 'ok') return false
    return operations.some(({ op, key }, index) => {
      const present = from.state[key]?.value
      if (op === 'put' || op === 'delete') return this.#isNeeded(valueName(key, present), from, entry)
      const seen = outcome.results[index]?.value
      return seen !== present && entry.keys.indexOf(key) === index && this.#byVersion.has(valueName(key, seen))
    })
  }

  /** Whether `entry`, by leaving `state`, replaces a version that another call still has to see. */
  losesVersion(from: Position, entry: Entry, state: State): boolean {
    return entry.keys.some((key) => {
      const [old, next] = [from.state[key], state[key]!]
      if (old === undefined || old === next) return false
      if (old.value !== next.value && this.#isNeeded(valueName(key, old.value), from, entry)) return true
      return old.isSeen && this.#isNeeded(`${old.etag} seen ${key}`, from, entry)
    })
  }

  #isNeeded(version: string, { started, open }: Position, except: Entry): boolean {
    const ids = this.#byVersion.get(version)
    if (ids === undefined) return false
    return ids.at(-1)! >= started || open.some((other) => other !== except && ids.includes(other.id))
  }
}

/** A position after a chain of calls with unknown outcomes. */
type Detour = { readonly position: Position; readonly chain: readonly Entry[] }

/** Remembers positions. One covers another that differs only by having fewer optional calls left. */
class Visited {
  readonly #optional = new Map<string, (readonly Entry[])[]>()

  /** Returns false if a known position covers this one. */
  add(name: string, optional: readonly Entry[]): boolean {
    const known = this.#optional.get(name) ?? []
    if (known.some((other) => isSubsequence(optional, other))) return false
    this.#optional.set(name, [...known, optional])
    return true
  }
}

function isSubsequence(part: readonly Entry[], whole: readonly Entry[]): boolean {
  let found = 0
  for (const entry of whole) if (entry === part[found]) found += 1
  return found === part.length
}

/** A position whose successors are being tried. `steps` were spent on it so far. */
type Branch = {
  readonly position: Position
  readonly successors: Iterator<Position | undefined, undefined>
  steps: number
  priority: number
}

/**
 * Number of earlier positions to revisit whenever the work on one position doubles, for each run of
 * the search. A high one soon leaves a dead end. If that run gives up, a low one stays with a position
 * that needs a long chain of unknown calls, while such calls multiply the positions before it.
 */
const backtracksPerDoubling = [4, 0.5]

type Attempt = { readonly select: (calls: readonly Entry[]) => readonly Entry[]; readonly ignoresExpiry: boolean }

/**
 * The unknown calls to build chains from, in turn. The last attempt tries all chains. Most unknown
 * calls take effect soon or never, so the latest ones come first. A gap in a counter mostly needs
 * increments alone, but their chains can be too many to exhaust. Those of an existing value have the
 * same effect whatever their expiry, so one choice among them is tried before all their subsets.
 */
const attempts: readonly Attempt[] = [
  { select: (calls) => calls.slice(-2), ignoresExpiry: false },
  { select: (calls) => calls.slice(-5), ignoresExpiry: false },
  { select: (calls) => calls.filter(onlyIncrements), ignoresExpiry: true },
  { select: (calls) => calls, ignoresExpiry: true },
  { select: (calls) => calls, ignoresExpiry: false },
]

class Search {
  steps = 0
  readonly #entries: readonly Entry[]
  readonly #keys: readonly string[]
  readonly #readers: Readers
  readonly #lastWithLowerETag: readonly number[]
  readonly #stepsMax: number
  readonly #start: Position
  #deepest: Position
  #stepsEnd = 0

  constructor(calls: readonly Call[], keys: readonly string[], stepsMax: number) {
    this.#readers = new Readers(calls)
    const confirmed = calls.map((call) => this.#readers.confirmed(call))
    this.#entries = confirmed.map((call, id) => ({
      id,
      call,
      keys: keysOf(call),
      ranks: ranksOf(call),
      signature: call.outcome.kind === 'unknown' ? JSON.stringify(call.operations) : '',
      signatureIfPresent: call.outcome.kind === 'unknown' ? JSON.stringify(call.operations.map(ifPresent)) : '',
    }))
    this.#lastWithLowerETag = lastWithLowerETag(this.#entries, keys)
    this.#keys = keys
    this.#stepsMax = stepsMax
    this.#start = this.#admit({ state: {}, started: 0, open: [], optional: [], until: 0, placed: 0, last: undefined })
    this.#deepest = this.#start
  }

  run(backtrackPerDoubling: number): Verdict['kind'] {
    if (this.#start.open.length === 0) return 'linearizable'
    this.#stepsEnd = this.steps + this.#stepsMax
    const visited = new Visited()
    /** Sorted by priority, highest last. */
    const frontier: Branch[] = []
    const enqueue = (branch: Branch): void => {
      branch.priority = branch.position.placed - backtrackPerDoubling * Math.log2(1 + branch.steps)
      frontier.splice(frontier.findLastIndex(({ priority }) => priority <= branch.priority) + 1, 0, branch)
    }
    const visit = (position: Position): void => {
      if (!visited.add(this.#name(position), position.optional)) return
      if (position.placed > this.#deepest.placed) this.#deepest = position
      enqueue({ position, successors: this.#successors(position), steps: 0, priority: 0 })
    }
    visit(this.#start)
    for (let branch = frontier.pop(); branch !== undefined; branch = frontier.pop()) {
      const before = this.steps
      const { value: next, done } = branch.successors.next()
      if (next?.open.length === 0) return 'linearizable'
      if (this.steps > this.#stepsEnd) return 'undecided'
      // Successors cost too. Otherwise a position with many of them would starve deeper ones.
      branch.steps += this.steps - before
      if (!done) enqueue(branch)
      if (next !== undefined) visit(next)
    }
    return 'violation'
  }

  /** Describes the longest order that was found, and the calls that could not follow it. */
  report(headline: string): string {
    const { open, optional, state, last } = this.#deepest
    const before: Entry[] = []
    for (let link = last; link !== undefined && before.length < 6; link = link.before) before.unshift(link.entry)
    const list = (entries: readonly Entry[]) => entries.map(({ call }) => `  ${describeCall(call)}`)
    return [
      `${headline}:`,
      ...list(open.slice(0, 10)),
      'The longest order ends with:',
      ...list(before),
      `It leaves ${JSON.stringify(state).replaceAll('"', '')}, and ${optional.length} unknown calls, last:`,
      ...list(optional.slice(-6)),
    ].join('\n')
  }

  #name({ started, open, state }: Position): string {
    return `${started} ${open.map(({ id }) => id).join()} ${this.#stateName(state)}`
  }

  #stateName(state: State): string {
    return JSON.stringify(this.#keys.map((key) => state[key]))
  }

  #apply(from: Position, entry: Entry): State[] {
    this.steps += 1
    return apply(from.state, entry.call, from.until).filter((state) => !this.#readers.losesVersion(from, entry, state))
  }

  /** Adds the calls that start before any open call ends. */
  #admit(position: Position): Position {
    const open = [...position.open]
    let { started, optional } = position
    let until = open.reduce((earliest, { call }) => Math.min(earliest, call.endedAt), Infinity)
    for (; started < this.#entries.length && this.#entries[started]!.call.startedAt <= until; started++) {
      const entry = this.#entries[started]!
      if (entry.call.outcome.kind === 'unknown') {
        optional = [...optional, entry]
      } else {
        open.push(entry)
        until = Math.min(until, entry.call.endedAt)
      }
    }
    return { ...position, started, open, optional, until }
  }

  #place(from: Position, entry: Entry, state: State): Position {
    const open = from.open.filter((other) => other !== entry)
    return this.#admit({ ...from, state, open, placed: from.placed + 1, last: { entry, before: from.last } })
  }

  /** Also yields undefined now and then, so that the search can turn to other positions. */
  *#successors(from: Position): Generator<Position | undefined, undefined> {
    const candidates = withLowestETags(from.open)
      .filter((entry) => this.#lastWithLowerETag[entry.id]! < from.started && !this.#readers.isBlocked(from, entry))
      .sort((a, b) => a.call.endedAt - b.call.endedAt)
    if (candidates.length === 0) return
    const moves: [Entry, State][] = []
    for (const entry of candidates) {
      const states = this.#apply(from, entry)
      if (states.includes(from.state) && neverWrites(entry.call)) {
        yield this.#place(from, entry, from.state)
        return
      }
      for (const state of states) moves.push([entry, state])
    }
    for (const [entry, state] of moves) yield this.#place(from, entry, state)

    let groups = candidates.map((entry) => ({ entry, related: relatedCalls(from.optional, entry) }))
    for (const { select, ignoresExpiry } of attempts) {
      yield* inTurns(groups.map(({ entry, related }) => this.#placeAfter(from, select(related), entry, ignoresExpiry)))
      if (!ignoresExpiry) groups = groups.filter(({ related }) => select(related).length < related.length)
    }
  }

  /** Places `entry` after each chain of the `usable` calls, and yields undefined between two chains. */
  *#placeAfter(from: Position, usable: readonly Entry[], entry: Entry, ignoresExpiry: boolean) {
    for (const { position, chain } of this.#afterUnknownCalls(from, usable, ignoresExpiry)) {
      if (canAffect(chain, entry))
        for (const state of this.#apply(position, entry)) yield this.#place(position, entry, state)
      yield undefined
    }
  }

  /** Yields the positions that chains of the `usable` calls lead to, shortest first. */
  *#afterUnknownCalls(from: Position, usable: readonly Entry[], ignoresExpiry: boolean): Generator<Detour> {
    const visited = new Visited()
    visited.add(this.#stateName(from.state), from.optional)
    const queue: Detour[] = [{ position: from, chain: [] }]
    for (const { position, chain } of queue) {
      /** By signature, the call that started first. */
      const firsts = new Map<string, Entry>()
      for (const entry of usable.toReversed()) {
        if (chain.includes(entry)) continue
        const isAlike = ignoresExpiry && entry.keys.every((key) => hasValue(position, key))
        firsts.set(isAlike ? entry.signatureIfPresent : entry.signature, entry)
      }
      for (const entry of firsts.values()) {
        if (this.steps > this.#stepsEnd) return
        for (const state of this.#apply(position, entry)) {
          const optional = position.optional.filter((other) => other !== entry)
          if (!visited.add(this.#stateName(state), optional)) continue
          const last = { entry, before: position.last }
          queue.push({ position: { ...position, state, optional, last }, chain: [...chain, entry] })
          yield queue.at(-1)!
        }
      }
    }
  }
}

/** Yields one value of each iterator in turn, until all have ended. */
function* inTurns<T>(iterators: readonly Iterator<T>[]): Generator<T> {
  const left = new Set(iterators)
  while (left.size > 0) {
    for (const iterator of left) {
      const next = iterator.next()
      if (next.done) left.delete(iterator)
      else yield next.value
    }
  }
}

function neverWrites({ operations, outcome }: Call): boolean {
  if (outcome.kind !== 'ok') return true
  return operations.every(
    (operation, index) =>
      !isWrite(operation) ||
      ((operation.op === 'delete' || operation.op === 'touch') && outcome.results[index]?.existed === false),
  )
}

/** Drops each call that must wait for another, because that one saw a lower ETag. */
function withLowestETags(open: readonly Entry[]): readonly Entry[] {
  if (open.length === 1) return open
  const lowest = new Map<string, string>()
  for (const { ranks } of open) {
    for (const [key, rank] of ranks) if (rank <= (lowest.get(key) ?? rank)) lowest.set(key, rank)
  }
  return open.filter(({ ranks }) => ranks.entries().every(([key, rank]) => rank === lowest.get(key)))
}

/** Returns for each entry the highest id of those that saw a lower ETag, or -1. They must all come before it. */
function lastWithLowerETag(entries: readonly Entry[], keys: readonly string[]): number[] {
  const lastIds = entries.map(() => -1)
  for (const key of keys) {
    const byRank = Map.groupBy(
      entries.filter(({ ranks }) => ranks.has(key)),
      ({ ranks }) => ranks.get(key)!,
    )
    let lastId = -1
    for (const rank of [...byRank.keys()].sort()) {
      const equals = byRank.get(rank)!
      for (const { id } of equals) lastIds[id] = Math.max(lastIds[id]!, lastId)
      lastId = Math.max(lastId, equals.at(-1)!.id)
    }
  }
  return lastIds
}

/** An increment uses its expiry only if it creates the key. */
const ifPresent = (operation: Operation): Operation =>
  operation.op === 'increment' ? { ...operation, expiry: undefined } : operation

const onlyIncrements = ({ call }: Entry): boolean => call.operations.every(({ op }) => op === 'increment')

const hasValue = ({ state }: Position, key: string): boolean => (state[key]?.value ?? null) !== null

/** Returns the unknown calls that share a key with `entry`, directly or through each other. */
function relatedCalls(optional: readonly Entry[], entry: Entry): readonly Entry[] {
  const keys = new Set(entry.keys)
  for (;;) {
    const { size } = keys
    const related = optional.filter((other) => other.keys.some((key) => keys.has(key)))
    for (const key of related.flatMap((other) => other.keys)) keys.add(key)
    if (keys.size === size) return related
  }
}

/** Returns false if a call of the chain could as well come after `entry`. */
function canAffect(chain: readonly Entry[], entry: Entry): boolean {
  const keys = new Set(entry.keys)
  for (const link of chain.toReversed()) {
    if (!link.keys.some((key) => keys.has(key))) return false
    for (const key of link.keys) keys.add(key)
  }
  return true
}
