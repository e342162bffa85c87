/**
 * The requests to an undo log (buckets/strong/undo-logs.ts) and their responses. They are the
 * operand and the value of a mutation of the kind `undo`, so the mutation's format version covers
 * them. "bytes" is a u32 length and the bytes.
 *
 *   open    u8 1 | bytes nonce                                  response: the token of the log
 *   read    u8 2 | bytes token | bytes prefix, after, upTo      response: u8 1: cut | keys, as in an
 *   close   u8 3 | bytes token                                            intent (request-codec.ts)
 *
 * Empty bytes stand for no bound. The response has no value if there is no such log.
 */
import { ByteReader, ByteWriter, copyOf, noBytes } from '../../../base/bytes.ts'
import { decodeIntent, encodeIntent, type KeyState } from './request-codec.ts'

export const UndoKind = { open: 1, read: 2, close: 3 } as const

export type UndoRequest = {
  readonly kind: number
  /** The token of a log. In a request to open a log: random bytes that become part of the new token. */
  readonly token: Uint8Array
  readonly prefix?: Uint8Array | undefined
  /** The list has passed this key, so the log forgets this key and all earlier keys. */
  readonly after?: Uint8Array | undefined
  /**
   * The last key to return. If undefined, all remaining keys are returned, and the log closes
   * unless the response is truncated.
   */
  readonly upTo?: Uint8Array | undefined
}

export type UndoPage = {
  /** What the keys held before transactions changed them, in the order of the keys. */
  readonly states: readonly KeyState[]
  /** The response is truncated: the log has more keys after the last one in `states`. */
  readonly isCut: boolean
}

export function encodeUndoRequest({ kind, token, prefix, after, upTo }: UndoRequest): Uint8Array {
  const writer = new ByteWriter(64)
  writer.u8(kind)
  for (const bytes of kind === UndoKind.read ? [token, prefix, after, upTo] : [token]) writer.bytes(bytes ?? noBytes)
  return writer.written
}

export function decodeUndoRequest(bytes: Uint8Array): UndoRequest | undefined {
  const reader = new ByteReader(bytes)
  const head = { kind: reader.u8(), token: reader.view() }
  const bound = (): Uint8Array | undefined => {
    const key = reader.view()
    return key.length === 0 ? undefined : copyOf(key)
  }
  const request = head.kind === UndoKind.read ? { ...head, prefix: bound(), after: bound(), upTo: bound() } : head
  return reader.failed || reader.remaining > 0 || head.token.length > 64 ? undefined : request
}

export function encodeUndoPage({ states, isCut }: UndoPage): Uint8Array {
  const writer = new ByteWriter(64)
  writer.u8(isCut ? 1 : 0)
  writer.raw(encodeIntent(states))
  return writer.written
}

export function decodeUndoPage(bytes: Uint8Array): UndoPage | undefined {
  const states = decodeIntent(bytes.subarray(1))
  const isCut = bytes[0] === 1
  return states === undefined || (isCut && states.length === 0) ? undefined : { states, isCut }
}
