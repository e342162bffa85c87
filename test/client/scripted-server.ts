/**
 * A server on raw sockets for tests of pipelining. It responds to `/readyz` itself. Each other
 * request waits until the test or `onRequest` responds, and responses leave in order.
 */

import { createServer, type Server, type Socket } from 'node:net'
import { createServer as createTlsServer } from 'node:tls'
import type { ErrorCode } from '../../src/base/errors.ts'
import type { PemPair } from '../../src/cli/node/certificate-authority.ts'
import { listen } from '../support/listen.ts'
import { FakeServer } from './fake-server.ts'

export type ScriptedRequest = {
  readonly method: string
  /** The last segment of the path. */
  readonly key: string
  readonly head: string
  readonly body: string
  readonly socket: Socket
  /** Responds with the key as the value. `lines` are further headers. */
  respond(lines?: string): void
  /** Responds with the problem document of an error. */
  refuse(code: ErrorCode, extra?: Record<string, unknown>): void
}

export class ScriptedServer implements AsyncDisposable {
  readonly requests: ScriptedRequest[] = []
  /** Number of requests in each piece of data that had any. */
  readonly requestsPerRead: number[] = []
  onRequest: (request: ScriptedRequest) => void = (request) => request.respond()
  /** The headers of the response to `/readyz`. */
  readyLines = 'Connection: keep-alive\r\nKeep-Alive: pipeline=256\r\n'
  probes = 0
  origin = ''
  readonly #sockets: Socket[] = []
  readonly #server: Server

  private constructor(tls: PemPair | undefined) {
    const serve = (socket: Socket): void => this.#serve(socket)
    this.#server = tls ? createTlsServer({ cert: tls.certificate, key: tls.key }, serve) : createServer(serve)
    this.#server.on('connection', (socket) => this.#sockets.push(socket))
  }

  static async start(tls?: PemPair): Promise<ScriptedServer> {
    const server = new ScriptedServer(tls)
    server.origin = `${tls ? 'https' : 'http'}://127.0.0.1:${await listen(server.#server)}`
    return server
  }

  /** Number of connections that have carried the recorded requests. */
  get socketsUsed(): number {
    return new Set(this.requests.map(({ socket }) => socket)).size
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const socket of this.#sockets) socket.destroy()
    await new Promise((resolve) => this.#server.close(resolve))
  }

  #serve(socket: Socket): void {
    const responses: { text?: string }[] = []
    const send = (): void => {
      while (responses[0]?.text !== undefined && socket.writable) {
        const text = responses.shift()!.text!
        if (text.includes('Connection: close')) socket.end(text)
        else socket.write(text)
      }
    }
    let unread = ''
    socket.setNoDelay().setEncoding('latin1')
    socket.on('error', () => {})
    socket.on('data', (data: string) => {
      unread += data
      const before = this.requests.length
      for (let end = unread.indexOf('\r\n\r\n'); end !== -1 && socket.writable; end = unread.indexOf('\r\n\r\n')) {
        const head = unread.slice(0, end)
        const bodyEnd = end + 4 + Number(/content-length: (\d+)/.exec(head)?.[1] ?? 0)
        if (unread.length < bodyEnd) break
        const body = unread.slice(end + 4, bodyEnd)
        unread = unread.slice(bodyEnd)
        const [, method = '', key = ''] = /^(\w+) [^ ?]*\/([^ ?]*)/.exec(head)!
        const response: { text?: string } = {}
        responses.push(response)
        const respond = (lines = ''): void => {
          response.text = `HTTP/1.1 200 OK\r\n${lines}Content-Length: ${key.length}\r\n\r\n${key}`
          send()
        }
        const refuse = (code: ErrorCode, extra?: Record<string, unknown>): void => {
          const problem = FakeServer.problemOf(code, extra)
          const text = JSON.stringify(problem)
          const headers = `Content-Type: application/problem+json\r\nContent-Length: ${text.length}\r\n`
          response.text = `HTTP/1.1 ${problem['status']} Refused\r\n${headers}\r\n${text}`
          send()
        }
        if (key === 'readyz' || key === 'cluster') {
          if (key === 'readyz') this.probes++
          respond(this.readyLines)
          continue
        }
        this.requests.push({ method, key, head, body, socket, respond, refuse })
        this.onRequest(this.requests.at(-1)!)
      }
      if (this.requests.length > before) this.requestsPerRead.push(this.requests.length - before)
    })
  }
}
