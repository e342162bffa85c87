/**
 * Decides which password is checked next, and how long a refusal is delayed. A node checks only one
 * password at a time, so with a FIFO queue a flood of guesses would delay every real login.
 *
 * The next attempt is from the source (the client's address) with the fewest recent failures and
 * waiting attempts. Within a source, such as a proxy, the same rule applies to user names. A full
 * queue drops the attempt that would be last. Failures never block a source or a name, because an
 * attacker could then lock a user out by sending wrong passwords.
 */

import { isIPv6 } from 'node:net'
import { backoffDelay } from '../../base/backoff.ts'
import { ConnectionLimits } from '../../config.ts'

/**
 * Maximum number of tallies that one thread keeps, each of less than 300 bytes. Beyond it, the
 * least recently used tally is evicted.
 */
export const loginSourcesMax = 4096

/** Recent failures and waiting attempts of a source, or of one user name at a source. */
type Tally = { failures: number; waiting: number; failedAtMs: number; lastFailedId: string }

export type QueuedLogin = {
  /** Equal for attempts with the same source and credentials. It does not reveal them. */
  readonly id: string
  readonly source: string
  /** Equal for attempts with the same user name. */
  readonly nameId: string
}

type Entry<T> = { readonly login: T; readonly source: Tally; readonly name: Tally; readonly sinceMs: number }

/**
 * Returns the source under which an address is counted. For IPv6 that is its /64 network, because
 * one host often has a whole /64 and could send each guess from a new address. Passing a source
 * returns it unchanged.
 */
export function sourceOf(remoteAddress: string | undefined): string {
  // Drop an IPv6 zone such as `%eth0`. An IPv4 client of an IPv6 socket appears as
  // `::ffff:10.0.0.1`. It counts as `10.0.0.1`, or all such clients would share one /64.
  const address = remoteAddress?.split('%')[0] ?? ''
  if (address.includes('.')) return address.slice(address.lastIndexOf(':') + 1)
  if (!isIPv6(address)) return address
  const [head = [], tail = []] = address.split('::').map((part) => (part === '' ? [] : part.split(':')))
  const groups = [...head, ...Array<string>(8 - head.length - tail.length).fill('0'), ...tail]
  return `${groups.slice(0, 4).join(':')}::/64`
}

export class LoginQueue<T extends QueuedLogin> {
  readonly #nowMs: () => number
  /** The tallies, least recently used first. */
  readonly #tallies = new Map<string, Tally>()
  readonly #entries: Entry<T>[] = []

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs
  }

  get length(): number {
    return this.#entries.length
  }

  /** Adds an attempt. If the queue is full, returns the attempt that it dropped, possibly this one. */
  add(login: T): T | undefined {
    const source = this.#tallyOf(login.source)
    const name = this.#tallyOf(`${login.source} ${login.nameId}`)
    source.waiting++
    name.waiting++
    this.#entries.push({ login, source, name, sinceMs: this.#nowMs() })
    return this.#entries.length > ConnectionLimits.loginsWaitingMax ? this.#takeLast() : undefined
  }

  takeFirst(): T | undefined {
    return this.#take((entry, best) => compare(entry, best) < 0)
  }

  #takeLast(): T | undefined {
    // Among equals, `>=` chooses the newest attempt, so that older ones keep their place.
    return this.#take((entry, worst) => compare(entry, worst) >= 0)
  }

  /** Removes and returns an attempt that has waited too long. */
  takeExpired(): T | undefined {
    const oldest = this.#entries[0]
    if (oldest === undefined || this.#nowMs() - oldest.sinceMs < ConnectionLimits.loginWaitMsMax) return undefined
    // No entry replaces the first one, which is the oldest.
    return this.#take(() => false)
  }

  /** Returns whether the latest failure of the source had the same credentials. */
  isRepeatedFailure(login: QueuedLogin): boolean {
    return this.#tallies.get(login.source)?.lastFailedId === login.id
  }

  /**
   * Records a failure and returns the delay of its response. A client that repeats an outdated
   * secret is not guessing, so it gets the shortest delay.
   */
  fail(login: QueuedLogin): number {
    if (this.isRepeatedFailure(login)) return ConnectionLimits.loginDelayMsMin
    const delayMs = this.delayMsOf(login.source)
    for (const key of [`${login.source} ${login.nameId}`, login.source]) {
      const tally = this.#tallyOf(key)
      tally.failures++
      tally.failedAtMs = this.#nowMs()
      tally.lastFailedId = login.id
    }
    return delayMs
  }

  delayMsOf(source: string): number {
    return backoffDelay(
      { first: ConnectionLimits.loginDelayMsMin, max: ConnectionLimits.loginDelayMsMax },
      this.#tallyOf(source).failures,
    )
  }

  #take(replaces: (entry: Entry<T>, chosen: Entry<T>) => boolean): T | undefined {
    let chosen = this.#entries[0]
    if (chosen === undefined) return undefined
    for (const entry of this.#entries) if (replaces(entry, chosen)) chosen = entry
    this.#entries.splice(this.#entries.indexOf(chosen), 1)
    chosen.source.waiting--
    chosen.name.waiting--
    return chosen.login
  }

  #tallyOf(key: string): Tally {
    const tallies = this.#tallies
    const tally = tallies.get(key) ?? { failures: 0, waiting: 0, failedAtMs: 0, lastFailedId: '' }
    if (this.#nowMs() - tally.failedAtMs > ConnectionLimits.loginFailuresKeptMs) tally.failures = 0
    tallies.delete(key)
    tallies.set(key, tally)
    if (tallies.size > loginSourcesMax) tallies.delete(tallies.keys().next().value!)
    return tally
  }
}

function compare<T>(one: Entry<T>, other: Entry<T>): number {
  const load = (tally: Tally): number => tally.failures + tally.waiting
  return load(one.source) - load(other.source) || load(one.name) - load(other.name)
}
