/**
 * The replies of the Redis protocol as plain values, and their encoding in RESP2 and RESP3
 * (https://redis.io/docs/latest/develop/reference/protocol-spec/). All strings are binary text.
 */
import type { ByteWriter } from '../../base/bytes.ts'
import type { ErrorReason } from '../../base/errors.ts'

type ReplyWriter = Pick<ByteWriter, 'u8' | 'u16' | 'rawText'> & { raw(bytes: Uint8Array): void }

export type RespVersion = 2 | 3

/** A number or a bigint is an integer. A string or bytes are a bulk string. */
export type Reply = null | number | bigint | string | Uint8Array | readonly Reply[] | TypedReply

export type ErrorReply = { readonly type: 'error'; readonly text: string }

export type TypedReply =
  | ErrorReply
  /** In RESP2, `double` and `verbatim` are bulk strings. */
  | { readonly type: 'status' | 'double' | 'verbatim'; readonly text: string }
  /**
   * In RESP2 all are one flat array. The items of `map` and `pairs` alternate between name and
   * value. In RESP3, `pairs` is an array of arrays of two.
   */
  | { readonly type: 'map' | 'pairs' | 'set' | 'push'; readonly items: readonly Reply[] }
  /** Several replies to one command, one after another. */
  | { readonly type: 'several'; readonly items: readonly Reply[] }
  | { readonly type: 'nullArray' }
  /** A reply that is already encoded in the RESP version of its connection. */
  | { readonly type: 'encoded'; readonly bytes: Uint8Array }

export const status = (text: string): TypedReply => ({ type: 'status', text })
export const mapOf = (items: readonly Reply[]): TypedReply => ({ type: 'map', items })
export const setOf = (items: readonly Reply[]): TypedReply => ({ type: 'set', items })
export const ok = status('OK')
export const nullArray: TypedReply = { type: 'nullArray' }

/** A command's refusal. Handlers throw it. It does not extend `Error`, because a stack trace is expensive. */
export class Refusal implements ErrorReply {
  readonly type = 'error'
  readonly text: string
  /**
   * Why the operator must learn of it. Undefined if a single Redis gives this error too, or if the
   * failure is transient.
   */
  readonly reason: ErrorReason | undefined
  /** Completes "Sunwise has no", if the reason is `unsupported`. It never quotes the client. */
  readonly feature: string | undefined

  /** `text` begins with a code, as in "ERR syntax error". */
  constructor(text: string, reason?: ErrorReason, feature?: string) {
    this.text = text
    this.reason = reason
    this.feature = feature
  }

  /** Returns a refusal with the same reason and another text. */
  withText(text: string): Refusal {
    return new Refusal(text, this.reason, this.feature)
  }
}

export function isError(reply: Reply): reply is ErrorReply {
  return (reply as TypedReply | null)?.type === 'error'
}

/** Maximum bytes that the encoding of a reply adds to its content. */
const headBytes = 24

/** Returns an upper bound of the size of an encoded reply. */
export function replyBytes(reply: Reply): number {
  if (typeof reply === 'string' || reply instanceof Uint8Array) return headBytes + reply.length
  if (reply === null || typeof reply !== 'object') return headBytes
  if ('text' in reply) return headBytes + reply.text.length
  if ('bytes' in reply) return reply.bytes.length
  if ('type' in reply && !('items' in reply)) return headBytes
  let bytes = headBytes
  for (const item of 'items' in reply ? reply.items : reply) bytes += replyBytes(item)
  return bytes
}

const Mark = {
  status: 0x2b,
  error: 0x2d,
  integer: 0x3a,
  bulk: 0x24,
  array: 0x2a,
  double: 0x2c,
  verbatim: 0x3d,
} as const
const aggregateMarks = { map: 0x25, set: 0x7e, push: 0x3e } as const
const lineEnd = 0x0a0d

export function writeReply(writer: ReplyWriter, reply: Reply, version: RespVersion): void {
  if (reply instanceof Uint8Array) {
    writeLine(writer, Mark.bulk, String(reply.length))
    writer.raw(reply)
    writer.u16(lineEnd)
  } else if (typeof reply === 'string') writeText(writer, Mark.bulk, reply)
  else if (reply === null) writer.rawText(version === 2 ? '$-1\r\n' : '_\r\n')
  else if (typeof reply !== 'object') writeLine(writer, Mark.integer, String(reply))
  else if ('type' in reply) writeTyped(writer, reply, version)
  else writeItems(writer, Mark.array, reply.length, reply, version)
}

function writeTyped(writer: ReplyWriter, reply: TypedReply, version: RespVersion): void {
  switch (reply.type) {
    case 'encoded':
      return writer.raw(reply.bytes)
    case 'status':
    case 'error':
      // Replace line breaks: the text may quote a client's input, which must not end the line.
      return writeLine(writer, Mark[reply.type], reply === ok ? 'OK' : reply.text.replace(/[\r\n]/g, ' '))
    case 'nullArray':
      return writer.rawText(version === 2 ? '*-1\r\n' : '_\r\n')
    case 'double':
      return version === 2 ? writeText(writer, Mark.bulk, reply.text) : writeLine(writer, Mark.double, reply.text)
    case 'verbatim':
      return version === 2
        ? writeText(writer, Mark.bulk, reply.text)
        : writeText(writer, Mark.verbatim, `txt:${reply.text}`)
    case 'several':
      for (const item of reply.items) writeReply(writer, item, version)
      return
    default:
      return writeAggregate(writer, reply.type, reply.items, version)
  }
}

function writeAggregate(
  writer: ReplyWriter,
  type: 'map' | 'pairs' | 'set' | 'push',
  items: readonly Reply[],
  version: RespVersion,
): void {
  if (version === 2) return writeItems(writer, Mark.array, items.length, items, version)
  if (type !== 'pairs') {
    return writeItems(writer, aggregateMarks[type], type === 'map' ? items.length / 2 : items.length, items, version)
  }
  writeLine(writer, Mark.array, String(items.length / 2))
  for (let at = 0; at < items.length; at += 2) writeReply(writer, items.slice(at, at + 2), version)
}

function writeItems(
  writer: ReplyWriter,
  mark: number,
  count: number,
  items: readonly Reply[],
  version: RespVersion,
): void {
  writeLine(writer, mark, String(count))
  for (const item of items) writeReply(writer, item, version)
}

function writeText(writer: ReplyWriter, mark: number, text: string): void {
  writeLine(writer, mark, String(text.length))
  writer.rawText(text)
  writer.u16(lineEnd)
}

function writeLine(writer: ReplyWriter, mark: number, text: string): void {
  writer.u8(mark)
  writer.rawText(text)
  writer.u16(lineEnd)
}
