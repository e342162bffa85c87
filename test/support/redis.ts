/** A small Redis client that shows replies as they are, and a node that serves it. */
import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { type RunningServer, type ServerOptions, startServer } from '../../src/node/server.ts'
import { testLog } from './event-log.ts'
import { temporaryPath } from './temporary-directory.ts'
import { patient } from './wait.ts'

/** All text is latin1. A status is its text, and an error is an object. */
export type Resp =
  | null
  | number
  | bigint
  | boolean
  | string
  | { readonly error: string }
  | { readonly push: readonly Resp[] }
  | readonly Resp[]
  | Set<Resp>
  | Map<Resp, Resp>

export function commandText(args: readonly (string | number)[]): string {
  return `*${args.length}\r\n${args.map((arg) => `$${String(arg).length}\r\n${arg}\r\n`).join('')}`
}

/** Returns the reply at `start` and its end, or undefined if it is incomplete. */
export function parseReply(text: string, start = 0): { readonly reply: Resp; readonly end: number } | undefined {
  const lineEnd = text.indexOf('\r\n', start)
  if (lineEnd < 0) return undefined
  const mark = text[start]!
  const line = text.slice(start + 1, lineEnd)
  const count = Number(line)
  let end = lineEnd + 2
  if (mark === '_' || (count === -1 && (mark === '$' || mark === '*'))) return { reply: null, end }
  if (mark === '+') return { reply: line, end }
  if (mark === '-') return { reply: { error: line }, end }
  if (mark === '#') return { reply: line === 't', end }
  if (mark === ',') return { reply: count, end }
  if (mark === ':' || mark === '(') return { reply: Number.isSafeInteger(count) ? count : BigInt(line), end }
  if (mark === '$' || mark === '=') {
    const reply = text.slice(mark === '=' ? end + 4 : end, end + count)
    return end + count + 2 > text.length ? undefined : { reply, end: end + count + 2 }
  }
  if (!'*%~>'.includes(mark)) throw new Error(`Not a reply: ${JSON.stringify(text.slice(start, start + 80))}`)
  const items: Resp[] = []
  while (items.length < (mark === '%' ? 2 * count : count)) {
    const item = parseReply(text, end)
    if (item === undefined) return undefined
    items.push(item.reply)
    end = item.end
  }
  if (mark !== '%') return { reply: mark === '*' ? items : mark === '~' ? new Set(items) : { push: items }, end }
  return { reply: new Map(Array.from({ length: count }, (_, at) => [items[2 * at]!, items[2 * at + 1]!])), end }
}

export class RespClient implements Disposable {
  readonly socket: Socket
  readonly closed: Promise<void>
  #input = ''
  readonly #replies: Resp[] = []
  readonly #waiting: PromiseWithResolvers<Resp>[] = []

  static async connect(port: number, host = '127.0.0.1'): Promise<RespClient> {
    const socket = connect({ port, host, noDelay: true })
    await once(socket, 'connect')
    return new RespClient(socket)
  }

  constructor(socket: Socket) {
    this.socket = socket
    socket.on('data', (chunk: Buffer) => this.#receive(chunk.toString('latin1')))
    socket.on('error', () => {})
    this.closed = new Promise((resolve) => socket.on('close', () => resolve()))
    void this.closed.then(() => {
      for (const { reject } of this.#waiting.splice(0)) reject(new Error('The connection was closed'))
    })
  }

  #receive(text: string): void {
    this.#input += text
    let at = 0
    for (let parsed = parseReply(this.#input); parsed !== undefined; parsed = parseReply(this.#input, at)) {
      at = parsed.end
      const waiting = this.#waiting.shift()
      if (waiting === undefined) this.#replies.push(parsed.reply)
      else waiting.resolve(parsed.reply)
    }
    this.#input = this.#input.slice(at)
  }

  /** Sends a command. Calls without `await` between them form a pipeline. */
  call(...args: readonly (string | number)[]): Promise<Resp> {
    this.write(commandText(args))
    return this.next()
  }

  /**
   * Gives a command the `patient` time limit. The protocol has no option for that, so this sends
   * the command again if it timed out without any effect.
   */
  async callPatiently(...args: readonly (string | number)[]): Promise<Resp> {
    const endMs = performance.now() + patient.timeoutMs
    for (;;) {
      const reply = await this.call(...args)
      if (!/^{"error":"TRYAGAIN .*\bTIMEOUT\b/.test(JSON.stringify(reply)) || performance.now() > endMs) return reply
    }
  }

  write(text: string): void {
    this.socket.write(text, 'latin1')
  }

  /** Returns the next reply or message. Rejects if the connection closes first. */
  async next(): Promise<Resp> {
    if (this.#replies.length > 0) return this.#replies.shift()!
    if (this.socket.closed) throw new Error('The connection was closed')
    const waiting = Promise.withResolvers<Resp>()
    this.#waiting.push(waiting)
    return waiting.promise
  }

  close(): void {
    this.socket.destroy()
  }

  [Symbol.dispose](): void {
    this.close()
  }
}

/** Starts a single node in this process. `port` is its Redis port. The caller closes it. */
export async function startRedisServer(
  options: Partial<ServerOptions> = {},
): Promise<RunningServer & { readonly port: number }> {
  const server = await startServer({
    directory: temporaryPath(),
    http: { host: '127.0.0.1', port: 0 },
    redis: { host: '127.0.0.1', port: 0 },
    shards: 1,
    memoryBytes: 256 * 1024 * 1024,
    durability: 'os',
    syncIntervalMs: 100,
    valueBytesMax: 1024 * 1024,
    insecure: false,
    logger: testLog(),
    onFatal: (error) => {
      throw error
    },
    ...options,
  })
  return Object.assign(server, { port: server.redisAddress!.port })
}
