/** A call that waits in a queue (call-queue.ts), and the order of those that write the same key. */

import { LinkedList } from '../../../base/collections/linked-list.ts'
import type { SunwiseError } from '../../../base/errors.ts'
import { partitionOfKey } from '../../../model/slots.ts'
import type { CallOptions, Key } from '../store.ts'
import { deadlineOf, nowFor, type RequestLimits } from './time-limit.ts'

/** The key of a request, or its operations. Undefined for a list. */
export type Subject = Key | readonly { readonly key: Key }[] | undefined

/** When the store last served a request that a call waits behind, in awake time, and why it has failed one since. */
export type Progress = { advancedAtMs: number; failure: SunwiseError | undefined }

export class WaitingCall {
  previous: WaitingCall | undefined = undefined
  next: WaitingCall | undefined = undefined
  readonly calledAtMs: number
  readonly timeoutMs: number | undefined
  readonly signal: AbortSignal | undefined
  readonly subject: Subject
  readonly bytes: number
  readonly start: (limit: RequestLimits) => Promise<unknown>
  /** That of its queue, or of the requests for which the queue has held it back. */
  progress: Progress
  /** Defined while the call is held back. Returns it to the front of its queue. */
  resume: (() => void) | undefined = undefined
  /** Its place among the writes of each of its keys, once `KeyOrder` needs that. */
  places: Place[] | undefined = undefined
  resolve!: (result: unknown) => void
  reject!: (error: unknown) => void
  onAbort: (() => void) | undefined = undefined

  constructor(limits: CallOptions, subject: Subject, bytes: number, start: WaitingCall['start'], progress: Progress) {
    this.calledAtMs = nowFor(limits.timeoutMs)
    this.timeoutMs = limits.timeoutMs
    this.signal = limits.signal
    this.subject = subject
    this.bytes = bytes
    this.start = start
    this.progress = progress
  }

  /** Returns the time that the call has left. With `isUrgent`, its default limit never starts again. */
  leftMs(nowMs: number, isUrgent: boolean): number {
    const { calledAtMs, timeoutMs, progress } = this
    return deadlineOf(calledAtMs, timeoutMs, isUrgent ? 0 : progress.advancedAtMs) - nowFor(timeoutMs, nowMs)
  }
}

/** Returns the bytes of each key. The transport refuses an invalid key, so any bytes will do for that. */
function keysOf(subject: Subject): Buffer[] {
  if (subject === undefined) return []
  const keys = Array.isArray(subject) ? subject.map(({ key }) => key) : [subject]
  return keys.map((key) => Buffer.from(typeof key === 'string' || key instanceof Uint8Array ? key : ''))
}

const idsOf = (subject: Subject): string[] => keysOf(subject).map((key) => key.toString('latin1'))

/** Returns the partition of a request, or undefined unless it has exactly one. */
export function partitionOf(subject: Subject): number | undefined {
  const [first, ...others] = keysOf(subject).map((key) => partitionOfKey(key))
  return others.every((other) => other === first) ? first : undefined
}

type Place = { previous: Place | undefined; next: Place | undefined; readonly call: WaitingCall; readonly key: string }

/**
 * Keeps the waiting writes of each key in the order of their calls, over all queues of a bucket.
 *
 * Usually all writes wait in one list, which keeps that order by itself. So a write is indexed
 * by its keys only when another one might pass it. Under a lasting overload, an index of all
 * waiting writes would cost the client more than its requests do.
 */
export class KeyOrder implements Progress {
  /** The latest progress of any of these queues. */
  advancedAtMs = 0
  failure: SunwiseError | undefined = undefined
  /** The number of waiting writes. */
  size = 0
  /** The list that ends with the writes that are not indexed. They are newer than all indexed ones. */
  #latest: LinkedList<WaitingCall> | undefined = undefined
  readonly #byKey = new Map<string, LinkedList<Place>>()

  /** Call this before a write is added to `list`. */
  add(list: LinkedList<WaitingCall>): void {
    this.size++
    if (list !== this.#latest) this.indexAll()
    this.#latest = list
  }

  /** Call this before a write passes others of its list. */
  indexAll(): void {
    const calls: WaitingCall[] = []
    for (let call = this.#latest?.last; call !== undefined && call.places === undefined; call = call.previous)
      calls.push(call)
    for (const call of calls.reverse()) this.index(call)
  }

  /** Whether no earlier write of its keys waits. Ask only for the first of a list, or after `indexAll`. */
  isFirst({ places, subject }: WaitingCall): boolean {
    if (places !== undefined) return places.every(({ previous }) => previous === undefined)
    return this.#byKey.size === 0 || !idsOf(subject).some((key) => this.#byKey.has(key))
  }

  /** Removes a write that has left or failed, and resumes those that waited only for it. */
  remove({ places }: WaitingCall): void {
    for (const place of places ?? []) {
      const writes = this.#byKey.get(place.key)!
      const wasFirst = place.previous === undefined
      writes.remove(place)
      if (writes.first === undefined) this.#byKey.delete(place.key)
      else if (wasFirst && this.isFirst(writes.first.call)) writes.first.call.resume?.()
    }
    this.size--
  }

  /** Call this before the first write of a list is held back. */
  index(call: WaitingCall): void {
    call.places ??= [...new Set(idsOf(call.subject))].map((key) => {
      const place = { previous: undefined, next: undefined, call, key }
      if (!this.#byKey.has(key)) this.#byKey.set(key, new LinkedList())
      this.#byKey.get(key)!.push(place)
      return place
    })
  }
}
