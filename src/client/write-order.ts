/**
 * Keeps the writes of each key in the order of their calls.
 *
 * A server applies the writes of a key in the order in which one connection carries them. So a
 * write either follows the unsettled writes of its key on their connection, or waits for their
 * results. Increments need no order among each other: of `increment, increment, put`, only the put
 * may wait.
 *
 * The unsettled writes of a key form a list. A write leaves it when it settles, so a key that is
 * written without a pause holds no old requests.
 *
 * A key stores each numbered write until a later one confirms it, and a write confirms only those
 * that had settled when it got its number. So a burst on one key leaves in **rounds**. Each starts,
 * and gets its numbers, when the round before it has settled.
 *
 * Rounds also pace the burst. A server cannot combine all writes, such as those with a context, so
 * the last one of a round may wait for all others. A round therefore has only as many writes as the
 * key has lately served in `roundMs`. The default limit of the others starts again with each round.
 */
import { performance } from '../os/real-time.ts'
import type { HttpCall } from './call.ts'
import type { Endpoint } from './endpoint.ts'
import type { Attempt, HttpConnection } from './http-connection.ts'

/** Size of the hash table. A power of two. */
const slotCount = 1024
/** Bounds of the number of unsettled writes in a round, and that number in the first round. */
const roundSizes = { least: 8, first: 32, most: 128 } as const
/** A round should take no longer than this, which is well within the default limit. */
const roundMs = 1500

/** The latest round of a key. */
type Round = {
  /** Its unsettled writes, and their limit. */
  size: number
  sizeMax: number
  startedAtMs: number
  served: number
}

/** What the order needs of a request. */
type Ordered<Request extends Ordered<Request>> = {
  readonly call: HttpCall
  readonly startedAtMs: number
  readonly storeLine: string
  readonly attempt: (Attempt & { readonly endpoint: Endpoint }) | undefined
  place: Place<Request> | undefined
  restartLimit(nowMs: number): void
}

/** The place of an unsettled write among those of its key. */
export class Place<Request extends Ordered<Request>> {
  readonly request: Request
  readonly hash: number
  round!: Round
  /** False while the write waits for a later round. */
  isInRound = false
  earlier: Place<Request> | undefined = undefined
  later: Place<Request> | undefined = undefined
  /** For the latest write of a key: that of the next key in its slot of the hash table. */
  nextInSlot: Place<Request> | undefined = undefined
  /** Whether this write and all earlier ones commute, so that it may use any connection. */
  isFree = false
  /** Whether the write starts again when the one before it settles. */
  isWaiting = false

  constructor(request: Request, hash: number) {
    this.request = request
    this.hash = hash
  }

  /** Whether the write keeps its place on `connection`. Undefined stands for an idle connection. */
  mayUse(connection: HttpConnection | undefined): boolean {
    if (this.isFree) return true
    for (let place = this.earlier; place !== undefined; place = place.earlier) {
      if (connection === undefined || place.request.attempt?.connection !== connection) return false
      // If the two name different stores, the server may refuse only the earlier one.
      if (place.request.storeLine !== this.request.storeLine) return false
      // That write has checked the ones before it.
      if (!place.isFree) break
    }
    return true
  }

  /** Returns the connection on which writes were sent that must be applied after this one. */
  connectionOfLater(): HttpConnection | undefined {
    let { later } = this
    while (later?.isFree) later = later.later
    const attempt = later?.request.attempt
    return attempt?.isSent ? attempt.connection : undefined
  }
}

export class WriteOrder<Request extends Ordered<Request>> {
  /**
   * The latest write of each key. A `Map` would replace its table all the time, and the old tables
   * would keep settled requests alive until a major collection.
   */
  readonly #slots = new Array<Place<Request> | undefined>(slotCount).fill(undefined)
  readonly #start: (request: Request) => void

  /** Calls `start` for a write that has waited. */
  constructor(start: (request: Request) => void) {
    this.#start = start
  }

  /** Gives a request the last place of its key, if it is a write of one key. Returns whether it may start. */
  add(request: Request): boolean {
    const { call } = request
    if (call.isRead || !call.isPipelined || call.key === undefined) return true
    const place = new Place(request, hashOf(call, call.key))
    request.place = place
    place.earlier = this.#takeLatest(place.hash)
    if (place.earlier !== undefined) place.earlier.later = place
    this.#setLatest(place)
    freeFrom(place)
    const round = place.earlier?.round ?? {
      size: 0,
      sizeMax: roundSizes.first,
      startedAtMs: request.startedAtMs,
      served: 0,
    }
    place.round = round
    place.isInRound = place.earlier?.isInRound !== false && round.size < round.sizeMax
    if (place.isInRound) round.size++
    return place.isInRound
  }

  /** Removes a settled request, and starts the writes that waited for it. */
  remove(request: Request, isServed: boolean): void {
    if (request.place === undefined) return
    const { earlier, later, hash, round, isInRound } = request.place
    if (isInRound) round.size--
    if (isInRound && isServed) round.served++
    // A connection may hold an abandoned request for long, which must not hold the others.
    request.place = request.place.earlier = request.place.later = undefined
    if (earlier !== undefined) earlier.later = later
    if (later === undefined) {
      this.#takeLatest(hash)
      if (earlier !== undefined) this.#setLatest(earlier)
      return
    }
    later.earlier = earlier
    freeFrom(later)
    if (earlier === undefined && !later.isInRound) this.#startRound(later)
    else if (!earlier?.isWaiting) this.#release(later)
  }

  #startRound(first: Place<Request>): void {
    const nowMs = performance.now()
    const { round } = first
    const fitting = Math.floor((round.served * roundMs) / Math.max(1, nowMs - round.startedAtMs))
    round.sizeMax = Math.min(roundSizes.most, Math.max(roundSizes.least, fitting))
    const starting: Request[] = []
    for (let place: Place<Request> | undefined = first; place !== undefined; place = place.later) {
      if (round.served > 0) place.request.restartLimit(nowMs)
      place.isInRound = starting.length < round.sizeMax
      if (place.isInRound) starting.push(place.request)
    }
    Object.assign(round, { size: starting.length, startedAtMs: nowMs, served: 0 })
    for (const request of starting) this.#start(request)
  }

  /** Starts waiting writes: those that are free, or as many as one connection can carry. */
  #release(first: Place<Request>): void {
    let started = 0
    for (let place: Place<Request> | undefined = first; place?.isWaiting; place = place.later) {
      place.isWaiting = false
      this.#start(place.request)
      if (++started >= (place.request.attempt?.endpoint.depth ?? 1) && !place.later?.isFree) return
    }
  }

  #takeLatest(hash: number): Place<Request> | undefined {
    const slot = hash & (slotCount - 1)
    let before: Place<Request> | undefined
    let place = this.#slots[slot]
    for (; place !== undefined && place.hash !== hash; place = place.nextInSlot) before = place
    if (place === undefined) return undefined
    if (before === undefined) this.#slots[slot] = place.nextInSlot
    else before.nextInSlot = place.nextInSlot
    place.nextInSlot = undefined
    return place
  }

  #setLatest(place: Place<Request>): void {
    const slot = place.hash & (slotCount - 1)
    place.nextInSlot = this.#slots[slot]
    this.#slots[slot] = place
  }
}

/** Marks the writes from `first` on that have become free. */
function freeFrom<Request extends Ordered<Request>>(first: Place<Request>): void {
  if (first.isFree || first.earlier?.isFree === false) return
  for (let place: Place<Request> | undefined = first; place?.request.call.commutes; place = place.later)
    place.isFree = true
}

/** FNV-1a of the bucket and the key. If two keys have the same hash, their writes are only ordered without need. */
function hashOf({ bucket = '' }: HttpCall, key: Uint8Array): number {
  let hash = (0x811c9dc5 ^ bucket.length) | 0
  for (let index = 0; index < bucket.length; index++) hash = Math.imul(hash ^ bucket.charCodeAt(index), 0x01000193)
  for (let index = 0; index < key.length; index++) hash = Math.imul(hash ^ key[index]!, 0x01000193)
  return hash
}
