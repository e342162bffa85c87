/**
 * Decides whether a history is linearizable: whether one order of its calls respects real time and
 * explains every response by the rules of model.ts.
 *
 * This is the depth-first search of Wing and Gong, with Lowe's memory of failed positions. Keys
 * that no transaction connects are checked separately. Three rules keep the search short, and none
 * changes its verdict:
 *
 *   - Calls that saw ETags of one key are tried in the order of these ETags.
 *   - A read that fits the present state is placed at once, without alternatives.
 *   - A call with an unknown outcome is placed only directly before a call that it can affect.
 */
import { apply, type Call, isWrite, type State } from './model.ts'

export type Verdict =
  | { readonly kind: 'linearizable'; readonly steps: number }
  /** `undecided`: the search reached its limit. That is not a pass. */
  | { readonly kind: 'violation' | 'undecided'; readonly keys: readonly string[]; readonly report: string }

export type CheckOptions = {
  /** How often the search may apply a call, for each group of keys. Default: 1,000,000 + 100 per call. */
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
    const search = new Search(calls, keys, options.stepsMax ?? 1_000_000 + 100 * calls.length)
    const kind = search.run()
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

/** Remembers positions. One covers another that differs only by having fewer optional calls left. */
class Visited {
  readonly #optional = new Map<string, ReadonlySet<Entry>[]>()

  get isEmpty(): boolean {
    return this.#optional.size === 0
  }

  covers(name: string, optional: readonly Entry[]): boolean {
    return this.#optional.get(name)?.some((known) => optional.every((entry) => known.has(entry))) ?? false
  }

  add(name: string, optional: readonly Entry[]): void {
    this.#optional.set(name, [...(this.#optional.get(name) ?? []), new Set(optional)])
  }
}

class Search {
  steps = 0
  readonly #entries: readonly Entry[]
  readonly #keys: readonly string[]
  readonly #stepsMax: number
  #deepest: Position

  constructor(calls: readonly Call[], keys: readonly string[], stepsMax: number) {
    const isTimed = calls.some((call) => call.operations.some((each) => 'expiry' in each && each.expiry !== undefined))
    this.#entries = calls.map((call, id) => ({
      id,
      call,
      keys: keysOf(call),
      ranks: ranksOf(call),
      signature: call.outcome.kind === 'unknown' ? JSON.stringify([call.operations, isTimed && call.startedAt]) : '',
    }))
    this.#keys = keys
    this.#stepsMax = stepsMax
    this.#deepest = this.#admit({ state: {}, started: 0, open: [], optional: [], until: 0, placed: 0, last: undefined })
  }

  run(): Verdict['kind'] {
    if (this.#deepest.open.length === 0) return 'linearizable'
    const failed = new Visited()
    const stack = [{ position: this.#deepest, successors: this.#successors(this.#deepest) }]
    for (let top = stack.at(-1); top !== undefined; top = stack.at(-1)) {
      const { value: next } = top.successors.next()
      if (next?.open.length === 0) return 'linearizable'
      if (this.steps > this.#stepsMax) return 'undecided'
      if (next === undefined) {
        failed.add(this.#name(top.position), top.position.optional)
        stack.pop()
      } else if (failed.isEmpty || !failed.covers(this.#name(next), next.optional)) {
        if (next.placed > this.#deepest.placed) this.#deepest = next
        stack.push({ position: next, successors: this.#successors(next) })
      }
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

  #apply(state: State, entry: Entry, until: number): State[] {
    this.steps += 1
    return apply(state, entry.call, until)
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

  *#successors(from: Position): Generator<Position, undefined> {
    const candidates = withLowestETags(from.open)
    const moves: [Entry, State][] = []
    for (const entry of candidates) {
      const states = this.#apply(from.state, entry, from.until)
      if (states.includes(from.state) && neverWrites(entry.call)) {
        yield this.#place(from, entry, from.state)
        return
      }
      for (const state of states) moves.push([entry, state])
    }
    for (const [entry, state] of moves) yield this.#place(from, entry, state)

    for (const { position, chain } of this.#afterUnknownCalls(from)) {
      for (const entry of candidates) {
        if (!canAffect(chain, entry)) continue
        for (const state of this.#apply(position.state, entry, from.until)) yield this.#place(position, entry, state)
      }
    }
  }

  /** Yields the positions that chains of optional calls lead to, shortest first. */
  *#afterUnknownCalls(from: Position): Generator<{ position: Position; chain: readonly Entry[] }> {
    if (from.optional.length === 0) return
    const visited = new Visited()
    visited.add(this.#stateName(from.state), from.optional)
    const queue = [{ position: from, chain: [] as readonly Entry[] }]
    for (const { position, chain } of queue) {
      const tried = new Set<string>()
      for (const entry of position.optional) {
        if (this.steps > this.#stepsMax) return
        if (tried.has(entry.signature)) continue
        tried.add(entry.signature)
        for (const state of this.#apply(position.state, entry, from.until)) {
          const optional = position.optional.filter((other) => other !== entry)
          const name = this.#stateName(state)
          if (visited.covers(name, optional)) continue
          visited.add(name, optional)
          const last = { entry, before: position.last }
          queue.push({ position: { ...position, state, optional, last }, chain: [...chain, entry] })
          yield queue.at(-1)!
        }
      }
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

/** Returns false if a call of the chain could as well come after `entry`. */
function canAffect(chain: readonly Entry[], entry: Entry): boolean {
  const keys = new Set(entry.keys)
  for (const link of chain.toReversed()) {
    if (!link.keys.some((key) => keys.has(key))) return false
    for (const key of link.keys) keys.add(key)
  }
  return true
}
