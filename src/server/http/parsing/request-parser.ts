/**
 * The parser of the fast path. It accepts a strict subset of HTTP/1.1 (RFC 9112):
 *
 *     GET|PUT|POST|DELETE|PATCH SP /v1/kv/... SP HTTP/1.1 CRLF
 *       or POST SP /v1/batch/... or /v1/transaction/... SP HTTP/1.1 CRLF
 *     name: value CRLF        any number, in visible ASCII
 *     CRLF
 *     body                    with exactly one Content-Length; GET, DELETE and a POST to a key have none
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
/** How the accepted requests begin. */
const starts = (
  [
    ['GET', 'kv', false],
    ['PUT', 'kv', true],
    ['POST', 'kv', false],
    ['DELETE', 'kv', false],
    ['PATCH', 'kv', true],
    ['POST', 'batch', true],
    ['POST', 'transaction', true],
  ] as const
).map(([method, resource, hasBody]) => ({ method, resource, hasBody, text: `${method} /v1/${resource}/` }))
const lineEnd = ' HTTP/1.1\r\n'
/** A byte that no accepted head has, or a line break that is not CRLF. */
const foreignByte = /[^\x20-\x7e\r\n]|\r[^\n]|[^\r]\n/
const headEnd = Buffer.from('\r\n\r\n')
const { latin1Slice } = Buffer.prototype

export type RequestHead = {
  method: (typeof starts)[number]['method']
  /** The segment of the path after `/v1/`. */
  resource: (typeof starts)[number]['resource']
  target: string
  /** May be shared with other requests of the connection. */
  fields: RequestFields
  /** Size of the request line, the fields and the empty line. */
  headBytes: number
  bodyBytes: number
}

/** The fields of a request, and the size of their text up to the end of the head. */
type FieldBlock = {
  /** That text before and after the value of Content-Length. Without that field, `after` is empty. */
  readonly before: string
  readonly after: string
  readonly bytes: number
  readonly fields: RequestFields
  readonly bodyBytes: number
}

export const noFields = new RequestFields([])

/**
 * Each connection has its own parser, which caches the latest header fields. Most clients send the
 * same fields with every request, except for the length of the body, so they are parsed only once.
 */
export class RequestParser {
  readonly #head: RequestHead = {
    method: 'GET',
    resource: 'kv',
    target: '',
    fields: noFields,
    headBytes: 0,
    bodyBytes: 0,
  }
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
    while (!hasTextAt(bytes, start, starts[index]!.text)) if (++index === starts.length) return false
    const { method, resource, hasBody, text } = starts[index]!
    const pathAt = start + text.length
    let end = pathAt
    while (end < bytes.length && bytes[end]! > 0x20 && bytes[end]! < 0x7f) end++
    if (end === pathAt || !hasTextAt(bytes, end, lineEnd)) return false
    const fieldsAt = end + lineEnd.length
    const block = this.#blockAt(bytes, fieldsAt, hasBody)
    if (block === undefined) return false
    const head = this.#head
    head.method = method
    head.resource = resource
    head.target = latin1Slice.call(bytes, start + method.length + 1, end)
    head.fields = block.fields
    head.headBytes = fieldsAt + block.bytes - start
    head.bodyBytes = block.bodyBytes
    return head.headBytes - headEnd.length <= headBytesMax
  }

  #blockAt(bytes: Buffer, start: number, hasBody: boolean): FieldBlock | undefined {
    const latest = hasBody ? this.#latestWithBody : this.#latestWithoutBody
    const block = (latest && repeatedBlock(latest, bytes, start, hasBody)) ?? newBlock(bytes, start, hasBody)
    if (hasBody) this.#latestWithBody = block
    else this.#latestWithoutBody = block
    return block
  }
}

/** Returns the block at `start`, if it differs from `latest` at most in its Content-Length. */
function repeatedBlock(latest: FieldBlock, bytes: Buffer, start: number, hasBody: boolean): FieldBlock | undefined {
  const { before, after } = latest
  if (!hasTextAt(bytes, start, before)) return undefined
  if (after === '') return latest
  let end = start + before.length
  let bodyBytes = 0
  for (; end < bytes.length && bytes[end]! >= 0x30 && bytes[end]! <= 0x39; end++)
    bodyBytes = 10 * bodyBytes + bytes[end]! - 0x30
  if (!hasTextAt(bytes, end, after)) return undefined
  const blockBytes = end + after.length - start
  if (bodyBytes === latest.bodyBytes && blockBytes === latest.bytes) return latest
  const contentLength = String(bodyBytes)
  // The digits may be missing, or have leading zeros.
  if (before.length + contentLength.length + after.length !== blockBytes || !isFastLength(contentLength, hasBody))
    return undefined
  return { before, after, bytes: blockBytes, fields: latest.fields.withLength(contentLength), bodyBytes }
}

function newBlock(bytes: Buffer, start: number, hasBody: boolean): FieldBlock | undefined {
  // Search from the CRLF of the request line, which is half of `headEnd` if there are no fields.
  const end = bytes.indexOf(headEnd, start - 2)
  if (end === -1 || end - start > headBytesMax) return undefined
  return parseFields(bytes.toString('latin1', start, end + headEnd.length), hasBody)
}

function isFastLength(contentLength: string, hasBody: boolean): boolean {
  return lengthValue.test(contentLength) && Number(contentLength) <= (hasBody ? fastBodyBytesMax : 0)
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
  return starts.some((known) => text.startsWith(known.text) || known.text.startsWith(text)) && !foreignByte.test(text)
}

/** Returns undefined if a field is malformed, or needs Node's parser. */
function parseFields(text: string, hasBody: boolean): FieldBlock | undefined {
  const raw: string[] = []
  let lengthAt = text.length
  for (fieldLine.lastIndex = 0; fieldLine.lastIndex < text.length - 2; ) {
    const line = fieldLine.exec(text)
    if (line === null || raw.length === 2 * fieldsMax) return undefined
    const name = line[1]!
    const value = line[2]!.trimEnd()
    // `Connection: keep-alive` is allowed, because it only repeats the default of HTTP/1.1.
    if (framingField.test(name) && `${name} ${value}`.toLowerCase() !== 'connection keep-alive') return undefined
    if (name.toLowerCase() === 'content-length') lengthAt = fieldLine.lastIndex - 2 - line[2]!.length
    raw.push(name, value)
  }
  const fields = new RequestFields(raw)
  // A PUT without a Content-Length gets '', which fails the test below, so that it is handed over
  // and not stored as an empty value.
  const { contentLength = hasBody ? '' : '0', repeated } = fields
  if (repeated !== undefined || !isFastLength(contentLength, hasBody)) return undefined
  const [before, after] = [text.slice(0, lengthAt), text.slice(lengthAt + contentLength.length)]
  return { before, after, bytes: text.length, fields, bodyBytes: Number(contentLength) }
}
