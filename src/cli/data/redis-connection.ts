/**
 * The connection of `import` to a Redis server, which it does not trust. A reply must be RESP2,
 * stay within limits, and have the shape of its command. General clients assume an honest server:
 * they print its errors unescaped, and some replies make them throw where no caller can catch it.
 *
 * Protocol: https://redis.io/docs/latest/develop/reference/protocol-spec/
 */

import { once } from 'node:events'
import { connect, isIP, type Socket } from 'node:net'
import { connect as connectTls } from 'node:tls'
import * as v from 'valibot'
import { escapeLine } from '../../base/control-characters.ts'
import { SunwiseError } from '../../base/errors.ts'
import { formatAddress } from '../../node/transport/peer-address.ts'

export type RedisSourceServer = {
  readonly host: string
  readonly port: number
  /** Both are empty without a login. */
  readonly username: string
  readonly password: string
  /**
   * The name that the server's certificate must have, or undefined without TLS. This is the host of
   * the URL, also for the other primaries of its cluster.
   */
  readonly tlsName: string | undefined
}

/** Limits silence instead of a reply's time, because a slow link needs minutes for a pipeline of large values. */
const silenceMsMax = 30_000
/** Limits of one reply. A string of Redis has up to 512 MiB. */
const replyLimits = { bytes: 1024 ** 3, items: 2 ** 20, depth: 8, lineBytes: 64 * 1024 }
const reasonCharactersMax = 300
/** The ACL rules that allow all commands of `replyShapes`. */
const rights = '~* +@read +info +select +cluster|slots +cluster|nodes'

const bytes = v.instance(Buffer)
const text = v.pipe(bytes, v.maxLength(replyLimits.lineBytes), v.transform(String))
const integer = v.number()
/** -1 means no expiry, and -2 that the key or the field does not exist. */
const ttl = v.pipe(integer, v.minValue(-2))
const page = v.tuple([text, v.array(bytes)])
/** A missing or empty host means the host that was asked. */
const address = v.tuple([v.nullable(v.pipe(text, v.regex(/^[\w.:-]{0,253}$/))), integer])

const replyShapes = {
  AUTH: text,
  SELECT: text,
  INFO: text,
  'CLUSTER NODES': v.pipe(bytes, v.transform(String)),
  /** The first slot, the last slot and the primary of each range. */
  'CLUSTER SLOTS': v.array(v.tuple([integer, integer, address])),
  DBSIZE: integer,
  SCAN: page,
  SSCAN: page,
  HSCAN: v.pipe(
    page,
    v.check(([, items]) => items.length % 2 === 0),
  ),
  TYPE: v.pipe(text, v.regex(/^[\w-]{1,32}$/)),
  STRLEN: integer,
  GET: v.nullable(bytes),
  PTTL: ttl,
  HPTTL: v.array(ttl),
}
type Command = keyof typeof replyShapes
type Argument = Buffer | string | number
type ReplyTo<Name extends Command> = v.InferOutput<(typeof replyShapes)[Name]>

/** Sends commands in a pipeline. Every failure is a SunwiseError `SOURCE_FAILED`. */
export class RedisConnection implements Disposable {
  readonly #server: RedisSourceServer
  readonly #socket: Socket
  readonly #replies: ReplyReader
  /** The latest pending reply. Replies are read in order, so once one rejects, all later ones do. */
  #lastReply: Promise<unknown> = Promise.resolve()
  readonly #unknownCommands = new Set<Command>()

  private constructor(server: RedisSourceServer, socket: Socket) {
    this.#server = server
    this.#socket = socket
    this.#replies = new ReplyReader(socket)
    // The reader gets the error at its next read.
    socket.setNoDelay().on('error', () => {})
  }

  /** Connects, logs in, and selects a database. */
  static async open(server: RedisSourceServer, database: number): Promise<RedisConnection> {
    const { host, port, username, password, tlsName } = server
    let socket: Socket | undefined
    try {
      // Hosted servers need the name to choose their certificate.
      const name = tlsName === undefined || isIP(tlsName) !== 0 ? {} : { servername: tlsName }
      socket = tlsName === undefined ? connect({ host, port }) : connectTls({ host, port, ...name })
      const redis = new RedisConnection(server, socket)
      await unlessSilent(socket, once(socket, tlsName === undefined ? 'connect' : 'secureConnect'))
      if (username !== '') await redis.call('AUTH', username, password)
      else if (password !== '') await redis.call('AUTH', password)
      if (database !== 0) await redis.call('SELECT', database)
      return redis
    } catch (error) {
      socket?.destroy()
      throw error instanceof SunwiseError ? error : failureOf(server, error)
    }
  }

  /** Returns the reply to a command. Rejects if that is an error. */
  async call<Name extends Command>(name: Name, ...args: readonly Argument[]): Promise<ReplyTo<Name>> {
    return this.#checked(name, await this.#request(name, args))
  }

  /** Like `call`, but returns undefined if the server has no such command. */
  async callIfKnown<Name extends Command>(name: Name, args: readonly Argument[]): Promise<ReplyTo<Name> | undefined> {
    if (this.#unknownCommands.has(name)) return undefined
    const reply = await this.#request(name, args)
    const isUnknown = reply instanceof Error && /^ERR (unknown command|'\w+' is not supported)/i.test(reply.message)
    if (!isUnknown) return this.#checked(name, reply)
    this.#unknownCommands.add(name)
    return undefined
  }

  #request(name: Command, args: readonly Argument[]): Promise<unknown> {
    this.#send([...name.split(' '), ...args].map((arg) => (Buffer.isBuffer(arg) ? arg : Buffer.from(String(arg)))))
    this.#lastReply = this.#lastReply.then(() => this.#replies.next())
    return this.#lastReply.catch((error) => Promise.reject(failureOf(this.#server, error)))
  }

  #checked<Name extends Command>(name: Name, reply: unknown): ReplyTo<Name> {
    if (reply instanceof Error) throw failureOf(this.#server, reply)
    const { success, output } = v.safeParse(replyShapes[name], reply, { abortEarly: true })
    if (!success) throw failureOf(this.#server, new Error(`its reply to ${name} is malformed`))
    return output as never
  }

  [Symbol.dispose](): void {
    this.#socket.destroy()
  }

  /** Sends a command. The commands of one event loop tick go out in one write. */
  #send(words: readonly Buffer[]): void {
    const socket = this.#socket
    socket.cork()
    socket.write(`*${words.length}\r\n`)
    for (const word of words) for (const part of [`$${word.length}\r\n`, word, '\r\n']) socket.write(part)
    process.nextTick(() => socket.uncork())
  }
}

/** Waits for the next event of a socket. Destroys the socket if that takes too long, which rejects `event`. */
async function unlessSilent<Result>(socket: Socket, event: Promise<Result>): Promise<Result> {
  const timer = setTimeout(() => socket.destroy(new Error(`it sent nothing for ${silenceMsMax} ms`)), silenceMsMax)
  try {
    return await event
  } finally {
    clearTimeout(timer)
  }
}

/** The error has no cause, because a server may repeat the password in its errors. */
function failureOf(server: RedisSourceServer, error: unknown): SunwiseError {
  // An error for several addresses of one name has only a code.
  const { message, code } = error as NodeJS.ErrnoException
  const masked = server.password ? message.replaceAll(server.password, '***') : message
  const reason = escapeLine(masked.slice(0, reasonCharactersMax)) || code
  const advice = message.startsWith('NOPERM') ? `. The user needs these rights: ${rights}` : ''
  return new SunwiseError('SOURCE_FAILED', `Cannot read from Redis at ${formatAddress(server)}: ${reason}${advice}`)
}

/** Returns whether Redis has refused a command because its key has another type. */
export function isWrongType(error: Error): boolean {
  return error.message.includes(': WRONGTYPE ')
}

type Reply = Buffer | number | null | Error | Reply[]

const invalid = (): Error => new Error('its reply is not RESP2, or is too large')

/** Parses RESP2. It takes bytes from the socket only while a caller waits for a reply. */
class ReplyReader {
  readonly #socket: Socket
  readonly #chunks: AsyncIterator<Buffer>
  #unread: Buffer = Buffer.alloc(0)
  #bytesLeft = 0
  #itemsLeft = 0

  constructor(socket: Socket) {
    this.#socket = socket
    this.#chunks = socket[Symbol.asyncIterator]()
  }

  /** Resolves with an Error if that is the reply. Rejects if the connection is of no further use. */
  next(): Promise<Reply> {
    this.#bytesLeft = replyLimits.bytes
    this.#itemsLeft = replyLimits.items
    return this.#item(0)
  }

  async #item(depth: number): Promise<Reply> {
    let lineEnd = this.#unread.indexOf('\r\n')
    for (; lineEnd < 0; lineEnd = this.#unread.indexOf('\r\n')) {
      if (this.#unread.length > replyLimits.lineBytes) throw invalid()
      await this.#fill(this.#unread.length + 1)
    }
    const line = await this.#take(lineEnd)
    const [mark, rest] = [line.toString('latin1', 0, 1), line.subarray(1)]
    if (mark === '+') return rest
    if (mark === '-') return new Error(rest.toString())
    if (!/^[:$*]-?\d{1,19}$/.test(line.toString())) throw invalid()
    const number = Number(rest.toString())
    if (mark === ':') return number
    if (number < 0) return null
    if (mark === '$') return this.#take(number)
    this.#itemsLeft -= number
    if (this.#itemsLeft < 0 || depth === replyLimits.depth) throw invalid()
    const items: Reply[] = []
    while (items.length < number) items.push(await this.#item(depth + 1))
    return items
  }

  /** Returns the next `length` bytes, and skips the line end behind them. */
  async #take(length: number): Promise<Buffer> {
    this.#bytesLeft -= length
    if (this.#bytesLeft < 0) throw invalid()
    if (this.#unread.length < length + 2) await this.#fill(length + 2)
    // A copy, because a view would keep its whole chunk in memory.
    const taken = Buffer.from(this.#unread.subarray(0, length))
    this.#unread = this.#unread.subarray(length + 2)
    return taken
  }

  /** Receives until `length` bytes are unread. */
  async #fill(length: number): Promise<void> {
    const chunks = [this.#unread]
    for (let total = this.#unread.length; total < length; total += chunks.at(-1)!.length) {
      const { done, value } = await unlessSilent(this.#socket, this.#chunks.next())
      if (done) throw new Error('it closed the connection')
      chunks.push(value)
    }
    this.#unread = Buffer.concat(chunks)
  }
}
