/**
 * Parses the commands of a Redis client, as they arrive in pieces of binary text:
 *
 *     *2 CRLF $3 CRLF GET CRLF $1 CRLF k CRLF     an array of bulk strings
 *     GET "k" CRLF                                inline, as people type it
 *
 * Memory grows with the bytes received, never with a length that the client announces. No byte is
 * parsed twice, except in a line that is not complete.
 */
import { Limits } from '../config.ts'
import type { Args } from './command.ts'
import { Refusal } from './reply.ts'

/** Overhead that each argument adds to a command's size, because each is an object on the heap. */
const argumentBytes = 32
const inlineBytesMax = 64 * 1024
const lengthDigitsMax = 10
const incomplete = -1
const invalid = -2

const protocolError = (what: string): Refusal => new Refusal(`ERR Protocol error: ${what}`)

export class RespRequestParser {
  /** Size of the command that `next` has returned last, or of the parsed part of an incomplete one. */
  commandBytes = 0
  #input = ''
  #at = 0
  /** The parsed arguments of an incomplete array. `#left` is the number of missing arguments. */
  #args: string[] | undefined
  #left = 0
  /** The parser cannot continue until this many unread bytes are available. */
  #neededBytes = 1
  /** Empty lines and empty arrays since the latest command. */
  #emptyCommands = 0

  /** Bytes that have arrived, and that `next` has not returned yet. */
  get pendingBytes(): number {
    return this.#input.length - this.#at + (this.#args === undefined ? 0 : this.commandBytes)
  }

  push(text: string): void {
    this.#input = this.#at === 0 ? this.#input + text : this.#input.slice(this.#at) + text
    this.#at = 0
  }

  /** Drops all input. */
  clear(): void {
    this.#input = ''
    this.#at = 0
    this.#args = undefined
  }

  /**
   * Returns the next command, or undefined if it is not complete. After a Refusal the connection
   * must close. A command of more than `bytesMax` gets a Refusal.
   */
  next(bytesMax: number): Args | Refusal | undefined {
    while (this.#input.length - this.#at >= this.#neededBytes) {
      this.#neededBytes = 1
      const isArray = this.#args !== undefined || this.#input.charCodeAt(this.#at) === 0x2a
      const args = isArray ? this.#array(bytesMax) : this.#inline(Math.min(bytesMax, inlineBytesMax))
      if (args === undefined || args instanceof Refusal) return args
      if (args.length > 0) {
        this.#emptyCommands = 0
        return args
      }
      if (++this.#emptyCommands > Limits.emptyLinesMax) return protocolError('too many empty lines')
    }
    if (this.#at === this.#input.length) {
      this.#input = ''
      this.#at = 0
    }
    return undefined
  }

  #array(bytesMax: number): Args | Refusal | undefined {
    const input = this.#input
    if (this.#args === undefined) {
      const count = this.#length()
      if (count === incomplete) return undefined
      if (count === invalid || count * argumentBytes > bytesMax) return protocolError('invalid multibulk length')
      this.#args = []
      this.#left = count
      this.commandBytes = 0
    }
    const args = this.#args
    for (; this.#left > 0; this.#left--) {
      const start = this.#at
      if (start === input.length) return undefined
      if (input.charCodeAt(start) !== 0x24) return protocolError(`expected '$', got '${input[start]}'`)
      const bytes = this.#length()
      if (bytes === incomplete) return undefined
      if (bytes === invalid) return protocolError('invalid bulk length')
      if (this.commandBytes + argumentBytes + bytes > bytesMax) {
        return protocolError(`invalid bulk length: a command may have at most ${bytesMax} bytes`)
      }
      const end = this.#at + bytes
      if (end + 2 > input.length) {
        this.#at = start
        this.#neededBytes = end + 2 - start
        return undefined
      }
      if (input.charCodeAt(end) !== 0x0d || input.charCodeAt(end + 1) !== 0x0a) {
        return protocolError('a bulk string does not end where its length says')
      }
      args.push(input.slice(this.#at, end))
      this.commandBytes += argumentBytes + bytes
      this.#at = end + 2
    }
    this.#args = undefined
    return args
  }

  /** Parses a length line such as `*2` or `$3`, and moves past the line if it is valid. */
  #length(): number {
    const input = this.#input
    const first = this.#at + 1
    let length = 0
    for (let at = first; at + 1 < input.length; at++) {
      const code = input.charCodeAt(at)
      if (code === 0x0d && at > first && input.charCodeAt(at + 1) === 0x0a) {
        this.#at = at + 2
        return length
      }
      if (code < 0x30 || code > 0x39 || at - first === lengthDigitsMax) return invalid
      length = 10 * length + code - 0x30
    }
    return incomplete
  }

  #inline(bytesMax: number): Args | Refusal | undefined {
    const end = this.#input.indexOf('\n', this.#at)
    if ((end < 0 ? this.#input.length : end) - this.#at > bytesMax) return protocolError('too big inline request')
    if (end < 0) return undefined
    const line = this.#input.slice(this.#at, end)
    this.#at = end + 1
    // A web page can make a browser send a request here, with commands in its body.
    if (/ HTTP\/\d\.\d\r?$|^(POST|Host:) /i.test(line)) return protocolError('this port speaks Redis, not HTTP')
    const args = wordsOf(line)
    this.commandBytes = line.length + argumentBytes * (args?.length ?? 0)
    return args ?? protocolError('unbalanced quotes in request')
  }
}

const word = /[ \t\r]*(?:"((?:[^"\\]|\\.)*)"|'((?:[^'\\]|\\.)*)'|([^ \t\r"']+))(?![^ \t\r])/sy
const escapes: Readonly<Record<string, string>> = { n: '\n', r: '\r', t: '\t', b: '\b', a: '\x07' }

/**
 * Splits an inline command. Returns undefined if a quote is not closed, or text directly follows a
 * closing quote.
 */
function wordsOf(line: string): string[] | undefined {
  const words: string[] = []
  let end = 0
  word.lastIndex = 0
  for (let match = word.exec(line); match !== null; match = word.exec(line)) {
    const [, doubleQuoted, singleQuoted, plain] = match
    words.push(plain ?? singleQuoted?.replaceAll("\\'", "'") ?? unescaped(doubleQuoted!))
    end = word.lastIndex
  }
  return /^[ \t\r]*$/.test(line.slice(end)) ? words : undefined
}

function unescaped(text: string): string {
  return text.replace(/\\(?:x([0-9a-fA-F]{2})|(.))/gs, (_all, hex: string | undefined, other: string) =>
    hex === undefined ? (escapes[other] ?? other) : String.fromCharCode(Number.parseInt(hex, 16)),
  )
}
