/** Counts the HTTP/1.1 responses of one connection. It does not support chunked bodies. */

const headerEnd = Buffer.from('\r\n\r\n')
const headerBytesMax = 64 * 1024

export class ResponseCounter {
  /** Responses with a status other than 2xx. */
  failures = 0
  #bodyBytesLeft = 0
  #partialHeader: Buffer | undefined

  /** Returns the number of responses that end in `chunk`. */
  push(chunk: Buffer): number {
    const bytes = this.#partialHeader === undefined ? chunk : Buffer.concat([this.#partialHeader, chunk])
    this.#partialHeader = undefined
    let responses = 0
    for (let offset = 0; offset < bytes.length; ) {
      if (this.#bodyBytesLeft === 0) {
        const end = bytes.indexOf(headerEnd, offset)
        if (end < 0) {
          if (bytes.length - offset > headerBytesMax) throw new Error('The header of a response is too long')
          this.#partialHeader = bytes.subarray(offset)
          break
        }
        this.#bodyBytesLeft = this.#parseHeader(bytes.toString('latin1', offset, end))
        offset = end + headerEnd.length
      } else {
        const skipped = Math.min(this.#bodyBytesLeft, bytes.length - offset)
        this.#bodyBytesLeft -= skipped
        offset += skipped
      }
      if (this.#bodyBytesLeft === 0) responses++
    }
    return responses
  }

  /** Returns the length of the body. */
  #parseHeader(header: string): number {
    const status = /^HTTP\/1\.1 (\d{3})/.exec(header)?.[1]
    if (status === undefined) throw new Error(`This is not an HTTP/1.1 response: ${header.slice(0, 40)}`)
    if (!status.startsWith('2')) this.failures++
    if (status === '204' || status === '304') return 0
    const length = /\r\ncontent-length: *(\d+)/i.exec(header)?.[1]
    if (length === undefined) throw new Error('A response has no Content-Length')
    return Number(length)
  }
}
