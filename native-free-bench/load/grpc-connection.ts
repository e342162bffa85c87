/**
 * The client side of one gRPC connection, for the load generator. Many calls share it, as they do
 * in etcd's own client.
 *
 * A gRPC library for Node would spend more processor time on a call than the HTTP generator does.
 * On a small machine the server would lose that time. So this class writes the HTTP/2 frames
 * (RFC 9113) itself, and never decodes a header. It supports unary calls with messages
 * that fit into one frame.
 */
const preface = Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n')
const frameHeaderBytes = 9
const Frame = { data: 0, headers: 1, reset: 3, settings: 4, ping: 6, goAway: 7, windowUpdate: 8 } as const
const Flag = { endStream: 1, ack: 1, endHeaders: 4 } as const
const windowBytesInitial = 65_535
/** Received bytes are acknowledged in steps of this size. */
const windowStepBytes = 1 << 20

/** `:method: POST` and `:scheme: http`, from the static table of HPACK (RFC 7541). */
const staticHeaders = [0x83, 0x86]
/** The headers of later calls refer to the four entries that the first call has added. */
const indexedHeaders = Buffer.from([...staticHeaders, 0xc1, 0xc0, 0xbf, 0xbe])

const literal = (text: string): number[] => [text.length, ...Buffer.from(text)]

/** Returns the path of the method that a message is for. */
export type MethodOf = (message: Uint8Array) => string

/** Returns a message with the prefix that gRPC puts before it: not compressed, and its length. */
export function grpcMessage(message: Uint8Array): Uint8Array {
  const prefix = Buffer.alloc(5)
  prefix.writeUInt32BE(message.length, 1)
  return Buffer.concat([prefix, message])
}

type Call = { readonly slot: number; hasMessage: boolean }

export class GrpcConnection {
  /** Calls that ended without a message. A gRPC server reports an error with headers alone. */
  failures = 0
  readonly #write: (bytes: Buffer) => void
  readonly #onResponse: (slot: number) => void
  readonly #calls = new Map<number, Call>()
  /** Calls that wait until the server's flow control admits them. */
  readonly #waiting: { readonly slot: number; readonly message: Uint8Array }[] = []
  readonly #methodOf: MethodOf
  #firstMethod: string | undefined
  #nextStream = 1
  #sendWindow = windowBytesInitial
  #receivedBytes = 0
  #partialFrame: Buffer | undefined

  /** `onResponse` receives each finished call. */
  constructor(methodOf: MethodOf, write: (bytes: Buffer) => void, onResponse: (slot: number) => void) {
    this.#write = write
    this.#onResponse = onResponse
    this.#methodOf = methodOf
    write(Buffer.concat([preface, frame(Frame.settings, 0, 0, Buffer.alloc(0)), windowUpdate(4 * windowStepBytes)]))
  }

  /** Starts a call with the result of `grpcMessage`. `slot` identifies it to the caller. */
  call(slot: number, message: Uint8Array): void {
    if (message.length > this.#sendWindow) {
      this.#waiting.push({ slot, message })
      return
    }
    this.#sendWindow -= message.length
    const stream = this.#nextStream
    this.#nextStream += 2
    this.#calls.set(stream, { slot, hasMessage: false })
    const headers = frame(Frame.headers, Flag.endHeaders, stream, this.#headersFor(this.#methodOf(message)))
    this.#write(Buffer.concat([headers, frame(Frame.data, Flag.endStream, stream, message)]))
  }

  /** Processes bytes from the server. Throws if the server ends the connection. */
  receive(chunk: Buffer): void {
    const bytes = this.#partialFrame === undefined ? chunk : Buffer.concat([this.#partialFrame, chunk])
    let at = 0
    while (at + frameHeaderBytes <= bytes.length) {
      const end = at + frameHeaderBytes + bytes.readUIntBE(at, 3)
      if (end > bytes.length) break
      const payload = bytes.subarray(at + frameHeaderBytes, end)
      this.#handle(bytes[at + 3]!, bytes[at + 4]!, bytes.readUInt32BE(at + 5), payload)
      at = end
    }
    this.#partialFrame = at < bytes.length ? bytes.subarray(at) : undefined
  }

  #headersFor(method: string): Buffer {
    if (method === this.#firstMethod) return indexedHeaders
    // Another path is not added to the table, because that would shift the four entries.
    if (this.#firstMethod !== undefined)
      return Buffer.from([...staticHeaders, 0x04, ...literal(method), 0xc0, 0xbf, 0xbe])
    this.#firstMethod = method
    return Buffer.from([
      ...staticHeaders,
      ...[0x44, ...literal(method)], // :path
      ...[0x41, ...literal('127.0.0.1')], // :authority
      ...[0x5f, ...literal('application/grpc')], // content-type
      ...[0x40, ...literal('te'), ...literal('trailers')],
    ])
  }

  #handle(type: number, flags: number, stream: number, payload: Buffer): void {
    if (type === Frame.data) this.#onData(stream, payload)
    else if (type === Frame.reset || (type === Frame.headers && flags & Flag.endStream)) this.#end(stream)
    else if (type === Frame.windowUpdate && stream === 0) {
      this.#sendWindow += payload.readUInt32BE(0)
      for (const { slot, message } of this.#waiting.splice(0)) this.call(slot, message)
    } else if ((type === Frame.settings || type === Frame.ping) && !(flags & Flag.ack)) {
      this.#write(frame(type, Flag.ack, 0, type === Frame.ping ? payload : Buffer.alloc(0)))
    } else if (type === Frame.goAway) {
      throw new Error(`The gRPC server ended the connection with HTTP/2 error ${payload.readUInt32BE(4)}`)
    }
  }

  #onData(stream: number, payload: Buffer): void {
    const call = this.#calls.get(stream)
    if (call !== undefined && payload.length > 0) call.hasMessage = true
    this.#receivedBytes += payload.length
    if (this.#receivedBytes < windowStepBytes) return
    this.#write(windowUpdate(this.#receivedBytes))
    this.#receivedBytes = 0
  }

  #end(stream: number): void {
    const call = this.#calls.get(stream)
    if (call === undefined) return
    this.#calls.delete(stream)
    if (!call.hasMessage) this.failures++
    this.#onResponse(call.slot)
  }
}

function frame(type: number, flags: number, stream: number, payload: Uint8Array): Buffer {
  const bytes = Buffer.allocUnsafe(frameHeaderBytes + payload.length)
  bytes.writeUIntBE(payload.length, 0, 3)
  bytes[3] = type
  bytes[4] = flags
  bytes.writeUInt32BE(stream, 5)
  bytes.set(payload, frameHeaderBytes)
  return bytes
}

function windowUpdate(bytes: number): Buffer {
  const payload = Buffer.alloc(4)
  payload.writeUInt32BE(bytes)
  return frame(Frame.windowUpdate, 0, 0, payload)
}
