/**
 * Sends requests through a node that has just started, so that V8 compiles the hot paths before
 * clients arrive.
 *
 * The requests store nothing. They read random keys, and write others with `If-Match: *`, which the
 * router refuses. They go to a temporary server on loopback, so the request metrics do not count
 * them. Other local processes can reach that server too, so it accepts only a token that never
 * leaves this file.
 */
import { randomUUID } from 'node:crypto'
import { connect } from 'node:net'
import { Admission } from '../admission.ts'
import { ClientCounters, createCounterMemory } from '../client-counters.ts'
import { HttpServer, type HttpServerOptions } from './server.ts'

const connections = 16
const value = 'x'.repeat(100)

/** Sends requests until `isOver` returns true. `options` are those of the node's real server. */
export async function warmUp(options: HttpServerOptions, isOver: () => boolean): Promise<void> {
  // The temporary server has its own budgets and counters, so that it uses none of the real
  // server's.
  const limits = { ...options.limits, connectionsMax: 2 * connections }
  const admission = new Admission({ ...options.admission.options, limits })
  const { authenticator, token } = options.authenticator.withSoleToken('default')
  const counters = new ClientCounters(createCounterMemory(['http'], 1), 'http')
  const server = new HttpServer({ ...options, authenticator, admission, counters })
  const { host, port } = await server.listen({ host: '127.0.0.1', port: 0 })
  await Promise.all(Array.from({ length: connections }, () => sendRequests(host, port, token, isOver)))
  await server.drain(0)
}

/** Alternates reads and writes over one connection. Resolves when it is closed. */
function sendRequests(host: string, port: number, token: string, isOver: () => boolean): Promise<void> {
  const socket = connect({ host, port, noDelay: true })
  let count = 0
  const sendNext = (): void => {
    const head = `/v1/kv/default/${randomUUID()} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer ${token}\r\n`
    if (isOver()) socket.destroy()
    else if (count++ % 2 === 0) socket.write(`GET ${head}\r\n`)
    else socket.write(`PUT ${head}If-Match: *\r\nContent-Length: ${value.length}\r\n\r\n${value}`)
  }
  // Responses are small enough to arrive whole.
  socket.on('connect', sendNext).on('data', sendNext)
  return new Promise((resolve) => socket.on('error', () => resolve()).on('close', () => resolve()))
}
