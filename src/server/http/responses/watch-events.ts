/**
 * Encodes the events of watches (watch-route.ts), and accounts for the memory of unsent events.
 *
 * The watchers of a thread share their reads, and so they share the bytes of an event. Those bytes
 * count once in the thread's budget for responses. Large events are refused once half of that
 * budget is used, so that slow watchers leave memory for other responses.
 */
import { lastExpiryOf } from '../../../base/key-state.ts'
import type { WatcherEvent } from '../../../cluster/watch/watcher.ts'
import { toBytes } from '../../../model/redis/binary-text.ts'
import type { ReadResponse } from '../../../model/requests.ts'
import { smallBufferBytes } from '../../admission.ts'
import type { SharedBudget } from '../../shared-budget.ts'
import { keyMember, readMembers, receiptMembers, valueBytesOf } from './stored-value.ts'

/** What the events of a stream contain, as bits. */
export type EventForm = number
const [withValues, withReceipts] = [1, 2]
export const formOf = (values: boolean, receipts: boolean): EventForm =>
  (values ? withValues : 0) | (receipts ? withReceipts : 0)

/**
 * `holders` is the number of streams that have queued the event. Its bytes count against the budget
 * of `user`, who owns the first of those streams.
 */
export type EncodedEvent = { readonly bytes: Buffer; holders: number; user: string }

export const eventText = (name: string, data: string): string => `event: ${name}\ndata: ${data}\n\n`
const encodedOf = (text: string): EncodedEvent => ({ bytes: Buffer.from(text), holders: 0, user: '' })

export const heartbeat = encodedOf(':\n\n')
const reset = encodedOf(eventText('reset', '{}'))
const ready = encodedOf(eventText('ready', '{}'))
const degradedReady = encodedOf(eventText('ready', '{"degraded":true}'))
/** These small events are shared constants, so they do not count against the budget. */
const fixedEvents = new Set([heartbeat, reset, ready, degradedReady])

export class WatchEvents {
  readonly #budget: SharedBudget
  /** The events of a read, by their form. */
  readonly #changes = new WeakMap<ReadResponse, EncodedEvent[]>()

  constructor(budget: SharedBudget) {
    this.#budget = budget
  }

  /** Returns whether an event fits the budget. A small or an already encoded event always does. */
  hasSpaceFor(response: ReadResponse, form: EventForm, user: string): boolean {
    const bytes = form & withValues ? valueBytesOf(response) : 0
    if (bytes <= smallBufferBytes || this.#changes.get(response)?.[form] !== undefined) return true
    const budget = this.#budget
    return budget.used < budget.max / 2 && budget.admits(user, bytes)
  }

  encode(event: WatcherEvent, form: EventForm): EncodedEvent {
    if (event.type === 'reset') return reset
    if (event.type === 'ready') return event.isDegraded ? degradedReady : ready
    const forms = this.#changes.get(event.response) ?? []
    this.#changes.set(event.response, forms)
    forms[form] ??= encodedOf(changeText(event.key, event.response, form))
    return forms[form]
  }

  hold(event: EncodedEvent, user: string): void {
    if (fixedEvents.has(event) || event.holders++ > 0) return
    event.user = user
    this.#budget.reserve(user, event.bytes.length)
  }

  release(event: EncodedEvent): void {
    if (!fixedEvents.has(event) && --event.holders === 0) this.#budget.release(event.user, event.bytes.length)
  }
}

function changeText(key: string, response: ReadResponse, form: EventForm): string {
  const { values, etag, receipt } = response
  let state = ''
  if (values.length > 0 && form & withValues) state = readMembers(response)
  else if (values.length > 0) {
    const expiresAtMs = lastExpiryOf(values)
    state = `,"etag":"${etag}"${values.length > 1 ? `,"siblings":${values.length}` : ''}`
    if (expiresAtMs !== undefined) state += `,"expiresAtMs":${expiresAtMs}`
  }
  const data = `{${keyMember(toBytes(key))}${state}${receiptMembers(receipt, (form & withReceipts) !== 0)}}`
  return eventText(values.length > 0 ? 'put' : 'delete', data)
}
