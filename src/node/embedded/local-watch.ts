/** The events of a watcher on this thread, as an asynchronous iterator. */

import { copyOf } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { lastExpiryOf } from '../../base/key-state.ts'
import type { StreamEvent, WatchRequest } from '../../client/api/transport.ts'
import type { WatchConsumer, WatcherEvent } from '../../cluster/watch/watcher.ts'
import type { Watch } from '../../cluster/watch/watchers.ts'
import { toBytes } from '../../model/redis/binary-text.ts'

/** The watcher pauses when this many events, or values of this size, wait for the application. */
const queuedMax = { events: 64, bytes: 256 * 1024 }

export class LocalWatch implements WatchConsumer, AsyncIterableIterator<StreamEvent> {
  readonly #request: WatchRequest
  readonly #watch: Watch
  readonly #queue: StreamEvent[] = []
  #bytes = 0
  #error: SunwiseError | undefined = undefined
  #waiting: PromiseWithResolvers<IteratorResult<StreamEvent>> | undefined = undefined

  constructor(request: WatchRequest, start: (consumer: WatchConsumer) => Watch) {
    this.#request = request
    this.#watch = start(this)
    request.signal?.addEventListener('abort', this)
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  take(event: WatcherEvent): boolean {
    const value = event.type === 'change' ? this.#changeOf(event) : event
    if (this.#waiting === undefined) this.#queue.push(value)
    this.#waiting?.resolve({ value })
    this.#waiting = undefined
    return this.#queue.length === 0 || (this.#queue.length < queuedMax.events && this.#bytes < queuedMax.bytes)
  }

  fail(error: SunwiseError): void {
    this.#end()
    this.#error = error
    this.#waiting?.reject(error)
  }

  /** Handles the abort of the signal. */
  handleEvent(): void {
    this.fail(new SunwiseError('ABORTED', 'The caller aborted the watch', { outcome: 'none' }))
  }

  next(): Promise<IteratorResult<StreamEvent>> {
    if (this.#error !== undefined) return Promise.reject(this.#error)
    if (this.#queue.length > 0) return Promise.resolve({ value: this.#queue.shift()! })
    const waiting = Promise.withResolvers<IteratorResult<StreamEvent>>()
    this.#waiting = waiting
    this.#bytes = 0
    this.#watch.resume()
    return waiting.promise
  }

  return(): Promise<IteratorResult<StreamEvent>> {
    this.#end()
    return Promise.resolve({ done: true, value: undefined })
  }

  #end(): void {
    this.#watch.close()
    this.#request.signal?.removeEventListener('abort', this)
  }

  #changeOf({ key, response }: Extract<WatcherEvent, { type: 'change' }>): StreamEvent {
    const { etag, values, receipt } = response
    // Other watchers get the same response, and an application may change the bytes of its entry.
    const copies = this.#request.values ? values.map((each) => ({ ...each, value: copyOf(each.value) })) : []
    const found = copies.length > 0 ? { values: copies, etag, context: response.context, receipt } : undefined
    for (const { value } of copies) this.#bytes += value.length
    return {
      type: 'change',
      key: toBytes(key).slice(),
      etag,
      siblings: values.length,
      isDegraded: receipt.degraded,
      found,
      expiresAtMs: lastExpiryOf(values),
    }
  }
}
