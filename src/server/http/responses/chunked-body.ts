/**
 * Writes the body of a response on the fast path with the chunked transfer coding (RFC 9112 section
 * 7.1). The stream closes when the socket has taken the last chunk, or has closed.
 */
import type { Socket } from 'node:net'
import { Writable } from 'node:stream'

export class ChunkedBody extends Writable {
  readonly #socket: Socket
  readonly #onClose = (): void => void this.destroy()

  constructor(socket: Socket) {
    super()
    this.#socket = socket
    socket.once('close', this.#onClose)
  }

  /** `chunk` must not be empty, because an empty chunk ends the body. */
  override _write(chunk: Buffer, _encoding: string, done: () => void): void {
    const socket = this.#socket
    socket.cork()
    socket.write(`${chunk.length.toString(16)}\r\n`)
    socket.write(chunk)
    // An error of the write closes the socket, and so this stream.
    socket.write('\r\n', () => done())
    socket.uncork()
  }

  override _final(done: () => void): void {
    this.#socket.write('0\r\n\r\n', () => done())
  }

  override _destroy(_error: Error | null, done: () => void): void {
    this.#socket.off('close', this.#onClose)
    // Only a closed connection shows the client that the body is incomplete.
    if (!this.writableFinished) this.#socket.destroy()
    done()
  }
}
