/** The fuzzer's reference: the requests that a plain node:http server finds in some bytes. */
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { Duplex } from 'node:stream'
import { setImmediate as nextTurn } from 'node:timers/promises'

export type FoundRequest = {
  readonly method: string
  readonly target: string
  readonly version: string
  /** Names and values in turns. */
  readonly fields: readonly string[]
  body: string
  /** False if the bytes end in the body, or the body is malformed. */
  isComplete: boolean
}

export type Found = { readonly requests: FoundRequest[]; error?: string | undefined }

/** A socket without a network. It keeps what the server writes. */
export class MemorySocket extends Duplex {
  readonly remoteAddress = '127.0.0.1'
  written = ''

  override _read(): void {}

  override _write(chunk: Buffer, _encoding: string, done: () => void): void {
    this.written += chunk.toString('latin1')
    done()
  }

  setTimeout(): this {
    return this
  }

  setNoDelay(): this {
    return this
  }

  destroySoon(): void {
    this.end(() => this.destroy())
  }
}

const results = new WeakMap<Duplex, Found & { readonly messages: IncomingMessage[] }>()

/** Never responds, so that the server has no reason to close the connection or stop reading. */
function record(message: IncomingMessage, _response?: ServerResponse): void {
  const { method = '', url = '', httpVersion, rawHeaders } = message
  const request = { method, target: url, version: httpVersion, fields: rawHeaders, body: '', isComplete: false }
  const result = results.get(message.socket)!
  result.requests.push(request)
  result.messages.push(message)
  message.on('error', () => {})
  message.on('data', (chunk: Buffer) => {
    request.body += chunk.toString('latin1')
  })
}

const server = createServer({ requireHostHeader: false }, record)
  .on('checkContinue', record)
  .on('checkExpectation', record)
  .on('connect', (_message, socket) => {
    results.get(socket)!.error ??= 'CONNECT'
  })
  .on('clientError', (error: NodeJS.ErrnoException, socket) => {
    results.get(socket)!.error ??= error.code
  })
server.maxHeadersCount = 0

/** Returns what Node's parser finds in the pieces of one connection. */
export async function parseWithNode(pieces: readonly Buffer[]): Promise<Found> {
  const socket = new MemorySocket()
  const result: Found & { messages: IncomingMessage[] } = { requests: [], messages: [] }
  results.set(socket, result)
  server.emit('connection', socket)
  for (const piece of pieces) socket.push(piece)
  await nextTurn()
  const { requests, messages, error } = result
  for (const [index, request] of requests.entries()) request.isComplete = messages[index]!.complete
  socket.destroy()
  return { requests, error }
}
