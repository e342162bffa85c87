/**
 * Streams a text response of unknown length, such as a list or the results of a batch. Text is
 * collected into parts of 64 KiB. Each part waits until the previous one was sent (backpressure).
 * Each is also a unit of work for the scheduler, so that a large response cannot block the thread.
 * A response that fits into one part is sent with a Content-Length, like any other.
 *
 * After the first part a failure can no longer change the status. `abort` then closes the
 * connection in the middle of the response, so that the client does not mistake it for a complete
 * one.
 */
import type { Writable } from 'node:stream'
import { freeBuffer } from '../../os/free-memory.ts'
import { trackBuffer } from '../../os/response-buffers.ts'
import type { HttpRequest } from './requests/http-request.ts'
import { JsonBytes } from './responses/json-bytes.ts'

const partBytes = 64 * 1024

/** One streamed response. It writes nothing while the client does not read. */
export class ResponseStream {
  readonly #request: HttpRequest
  readonly #status: number
  readonly #headers: string[]
  /** The text that was not sent yet. A caller may append to it, and must then call `write`. */
  readonly pending = new JsonBytes()
  /** Receives the parts, once the head was sent. */
  #body: Writable | undefined = undefined
  #over = false
  #bytesOut = 0

  /** The stream takes ownership of `headers`. */
  constructor(request: HttpRequest, status: number, headers: string[]) {
    this.#request = request
    this.#status = status
    this.#headers = headers
    // Ends the request when the client disconnects, even if nothing is written any more.
    request.onDisconnect(() => this.#finish())
  }

  /** Whether the client may have received a part of the response. */
  get started(): boolean {
    return this.#body !== undefined
  }

  /** Whether the client disconnected or the response has ended. Nothing more may be written. */
  get over(): boolean {
    return this.#over || this.#request.gone
  }

  addHeaderIfUnsent(name: string, value: string): void {
    if (!this.started) this.#headers.push(name, value)
  }

  /** Adds text. Returns false after sending a part. The caller then continues after `whenReady`. */
  write(text: string): boolean {
    this.pending.text(text)
    // Behind an unfinished request, the text of a transaction must wait as a whole.
    if (this.pending.length < partBytes || this.#request.isEarly) return true
    this.flush()
    return false
  }

  /**
   * Writes the text of each item, and waits for the client after each part. Then calls `done`,
   * unless the client has disconnected during a wait.
   */
  writeEach<Item>(items: readonly Item[], textOf: (item: Item, index: number) => string, done: () => void): void {
    const writeFrom = (first: number): void => {
      for (let index = first; index < items.length; index++) {
        if (!this.write(textOf(items[index]!, index))) return this.whenReady(() => writeFrom(index + 1))
      }
      done()
    }
    writeFrom(0)
  }

  /** Sends the collected text. */
  flush(): void {
    if (this.over || this.pending.length === 0) return
    this.#body ??= this.#request.respondInParts(this.#status, this.#headers)
    if (this.#body === undefined) return
    const part = this.pending.take()
    this.#bytesOut += part.length
    this.#body.write(part, () => freeBuffer(part))
  }

  /** Calls `resume` when the connection can take more data. Never calls it after a disconnect. */
  whenReady(resume: () => void): void {
    const { httpContext, connection } = this.#request
    const guarded = (): void => {
      if (this.over) return
      try {
        resume()
      } catch (thrown) {
        this.#request.crash(thrown)
      }
    }
    const defer = (): void => httpContext.scheduler.defer(connection, guarded)
    if (this.#body?.writableNeedDrain === true) this.#body.once('drain', defer)
    else defer()
  }

  /** Ends a complete response. */
  end(): void {
    if (this.#over) return
    if (!this.started) {
      this.#over = true
      this.#request.respond(this.#status, this.#headers, trackBuffer(this.pending.take()))
      return
    }
    this.flush()
    if (!this.#request.gone) this.#body!.end()
    this.#finish()
  }

  /** Sends `lastText` and closes the connection in the middle of the response. Only allowed after `started`. */
  abort(lastText: string): void {
    if (this.over) return
    this.pending.text(lastText)
    this.flush()
    const body = this.#body!
    // The callback of this last write runs when everything before it was sent.
    body.write('\n', () => body.destroy())
    this.#finish()
  }

  #finish(): void {
    if (this.#over) return
    this.#over = true
    if (this.started) this.#request.settle(this.#status, this.#bytesOut)
    else this.#request.abandon()
  }
}
