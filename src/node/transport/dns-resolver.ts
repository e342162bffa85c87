/**
 * Resolves the names of nodes. Each connection looks the name up again, because a node may come
 * back with another address. If the lookup fails, the last known addresses are used, so a name
 * service outage does not split the cluster. A probe cannot wait for a slow name service, so it
 * uses the last known addresses at once, and the lookup serves the next connection.
 *
 * One name may stand for many nodes, including this one, like the name of a service. So each lookup
 * returns the addresses in another random order.
 */
import { type LookupAddress, type LookupOptions, lookup } from 'node:dns'
import type { LookupFunction } from 'node:net'
import { PeerLimits } from '../../config.ts'
import type { Random } from '../../env.ts'

type Resolved = (error: NodeJS.ErrnoException | null) => void

export type DnsEvents = {
  /** A name cannot be resolved. */
  failed(name: string, why: string): void
  /** A name has lost one of its addresses. Another node may have that address now. */
  moved(name: string): void
}

export class DnsResolver {
  readonly #random: Random
  readonly #events: DnsEvents
  /** Last known addresses. The least recently resolved name comes first. */
  readonly #found = new Map<string, readonly LookupAddress[]>()
  /** Callbacks of running lookups. Lookups block threads, so each name has at most one. */
  readonly #pending = new Map<string, Resolved[]>()

  constructor(random: Random, events: DnsEvents) {
    this.#random = random
    this.#events = events
  }

  /** Has the signature that `node:net` expects. */
  readonly lookup: LookupFunction = (name, options, done) => {
    this.#resolve(name, options).push((error) => this.#deliver(name, options, error, done))
  }

  /** Like `lookup`, but waits for the name service only if the name was never resolved. */
  readonly lookupCached: LookupFunction = (name, options, done) => {
    if (!this.#found.has(keyOf(name, options))) return this.lookup(name, options, done)
    this.#resolve(name, options)
    process.nextTick(() => this.#deliver(name, options, null, done))
  }

  /** Starts a lookup unless one is running. Returns the list of its callbacks. */
  #resolve(name: string, options: LookupOptions): Resolved[] {
    const key = keyOf(name, options)
    const running = this.#pending.get(key)
    if (running !== undefined) return running
    const callbacks: Resolved[] = []
    this.#pending.set(key, callbacks)
    lookup(name, { ...options, all: true }, (error, addresses) => {
      this.#pending.delete(key)
      if (error === null) this.#keep(name, key, addresses)
      else this.#events.failed(name, error.code ?? error.message)
      for (const callback of callbacks) callback(error)
    })
    return callbacks
  }

  #deliver(name: string, options: LookupOptions, error: Error | null, done: Parameters<LookupFunction>[2]): void {
    const found = this.#found.get(keyOf(name, options))
    if (found === undefined) return done(error, [])
    const order = this.#shuffled(found)
    if (options.all === true) done(null, order)
    else done(null, order[0]!.address, order[0]!.family)
  }

  #keep(name: string, key: string, addresses: readonly LookupAddress[]): void {
    const isKept = (old: LookupAddress): boolean => addresses.some(({ address }) => address === old.address)
    const hasMoved = this.#found.get(key)?.every(isKept) === false
    this.#found.delete(key)
    this.#found.set(key, addresses)
    if (this.#found.size > PeerLimits.addressesMax) this.#found.delete(this.#found.keys().next().value!)
    if (hasMoved) this.#events.moved(name)
  }

  #shuffled(addresses: readonly LookupAddress[]): LookupAddress[] {
    const left = [...addresses]
    return addresses.map(() => left.splice(this.#random.u32() % left.length, 1)[0]!)
  }
}

function keyOf(name: string, { family }: LookupOptions): string {
  return `${name} ${family ?? 0}`
}
