/**
 * The parser of the fast path. It accepts a strict subset of HTTP/1.1 (RFC 9112):
 *
 *     GET|PUT|POST|DELETE|PATCH SP /v1/kv/... SP HTTP/1.1 CRLF
 *     name: value CRLF        any number, in visible ASCII
 *     CRLF
 *     body                    only for PUT and PATCH, with exactly one Content-Length
 *
 * This parser refuses nothing. Whatever it does not accept goes to Node's parser, from the first
 * byte of the request on. So each request has one parser, and no two parsers can disagree on where
 * it ends. Node's parser also gets all requests with fields that change the framing or the life of
 * the connection.
 */
import { hasTextAt } from '../../../base/bytes.ts'
import { ConnectionLimits } from '../../../config.ts'
import { RequestFields } from './request-fields.ts'

/** Larger bodies are read piece by piece, within a memory budget (request-body.ts). */
const fastBodyBytesMax = 64 * 1024
/**
 * Larger heads go to Node's parser. This is well below Node's limit, so the fast path never accepts
 * a head that Node would refuse, although the two count its bytes differently.
 */
const headBytesMax = ConnectionLimits.headerBytesMax / 2
/** A head with more fields goes to Node's parser. */
const fieldsMax = 100

const fieldLine = /([!#$%&'*+\-.^_`|~0-9A-Za-z]+): *((?:[\x21-\x7e][\x20-\x7e]*)?)\r\n/y
const framingField = /^(?:transfer-encoding|expect|upgrade|connection|proxy-connection)$/i
const lengthValue = /^(?:0|[1-9]\d{0,5})$/
const methods = ['GET', 'PUT', 'POST', 'DELETE', 'PATCH'] as const
const starts = methods.map((method) => `${method} /v1/kv/`)
const lineEnd = ' HTTP/1.1\r\n'
/** A byte that no accepted head has, or a line break that is not CRLF. */
const foreignByte = /[^\x20-\x7e\r\n]|\r[^\n]|[^\r]\n/
const headEnd = Buffer.from('\r\n\r\n')
const { latin1Slice } = Buffer.prototype

export type RequestHead = {
  method: (typeof methods)[number]
  target: string
  /** May be shared with other requests of the connection. */
  fields: RequestFields
  /** Size of the request line, the fields and the empty line. */
  headBytes: number
  bodyBytes: number
}

/** The fields of a request, and their text up to the end of the head. */
type FieldBlock = { readonly text: string; readonly fields: RequestFields; readonly bodyBytes: number }

export const noFields = new RequestFields([])

/**
 * Each connection has its own parser, which caches the latest header fields. Most clients send the
 * same fields with every request, so they are parsed only once.
 */
export class RequestParser {
  readonly #head: RequestHead = { method: 'GET', target: '', fields: noFields, headBytes: 0, bodyBytes: 0 }
  #latestWithBody: FieldBlock | undefined
  #latestWithoutBody: FieldBlock | undefined

  /**
   * Parses the head of the request that begins at `start`. Returns `incomplete` if more bytes could
   * make it acceptable, and `other` if it is a request for Node's parser. The next call overwrites
   * the result.
   */
  parse(bytes: Buffer, start: number): Readonly<RequestHead> | 'incomplete' | 'other' {
    if (this.#parseHead(bytes, start)) return this.#head
    return bytes.indexOf(headEnd, start) === -1 && couldBecomeHead(bytes, start) ? 'incomplete' : 'other'
  }

  #parseHead(bytes: Buffer, start: number): boolean {
    let index = 0
    while (!hasTextAt(bytes, start, starts[index]!)) if (++index === methods.length) return false
    const method = methods[index]!
    const pathAt = start + starts[index]!.length
    let end = pathAt
    while (end < bytes.length && bytes[end]! > 0x20 && bytes[end]! < 0x7f) end++
    if (end === pathAt || !hasTextAt(bytes, end, lineEnd)) return false
    const fieldsAt = end + lineEnd.length
    const block = this.#blockAt(bytes, fieldsAt, method === 'PUT' || method === 'PATCH')
    if (block === undefined) return false
    const head = this.#head
    head.method = method
    head.target = latin1Slice.call(bytes, start + method.length + 1, end)
    head.fields = block.fields
    head.headBytes = fieldsAt + block.text.length - start
    head.bodyBytes = block.bodyBytes
    return head.headBytes - headEnd.length <= headBytesMax
  }

  #blockAt(bytes: Buffer, start: number, hasBody: boolean): FieldBlock | undefined {
    const latest = hasBody ? this.#latestWithBody : this.#latestWithoutBody
    if (latest !== undefined && hasTextAt(bytes, start, latest.text)) return latest
    // Search from the CRLF of the request line, which is half of `headEnd` if there are no fields.
    const end = bytes.indexOf(headEnd, start - 2)
    if (end === -1 || end - start > headBytesMax) return undefined
    const block = parseFields(bytes.toString('latin1', start, end + headEnd.length), hasBody)
    if (hasBody) this.#latestWithBody = block
    else this.#latestWithoutBody = block
    return block
  }
}

/**
 * Returns whether a request can begin with this byte, if there is one. If the byte after a body
 * cannot, the Content-Length was too short, and the truncated value must not be stored.
 */
export function canBeginRequest(byte: number | undefined): boolean {
  return byte === undefined || (byte >= 0x41 && byte <= 0x5a) || byte === 0x0d || byte === 0x0a
}

function couldBecomeHead(bytes: Buffer, start: number): boolean {
  if (bytes.length - start > headBytesMax) return false
  const text = bytes.toString('latin1', start)
  return starts.some((known) => text.startsWith(known) || known.startsWith(text)) && !foreignByte.test(text)
}

/** Returns undefined if a field is malformed, or needs Node's parser. */
function parseFields(text: string, hasBody: boolean): FieldBlock | undefined {
  const raw: string[] = []
  for (fieldLine.lastIndex = 0; fieldLine.lastIndex < text.length - 2; ) {
    const line = fieldLine.exec(text)
    if (line === null || raw.length === 2 * fieldsMax) return undefined
    const name = line[1]!
    const value = line[2]!.trimEnd()
    // `Connection: keep-alive` is allowed, because it only repeats the default of HTTP/1.1.
    if (framingField.test(name) && `${name} ${value}`.toLowerCase() !== 'connection keep-alive') return undefined
    raw.push(name, value)
  }
  const fields = new RequestFields(raw)
  // A PUT without a Content-Length gets '', which fails the test below, so that it is handed over
  // and not stored as an empty value.
  const { contentLength = hasBody ? '' : '0', repeated } = fields
  if (repeated !== undefined || !lengthValue.test(contentLength)) return undefined
  const bodyBytes = Number(contentLength)
  if (bodyBytes > (hasBody ? fastBodyBytesMax : 0)) return undefined
  return { text, fields, bodyBytes }
}
