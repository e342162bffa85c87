/**
 * The header fields that the server uses, collected in one pass over Node's raw list. Node's own
 * `headers` object silently keeps the first of two `Host` fields. Here a repeated field is an error
 * if only one is allowed, and repeated lists are joined as RFC 9110 section 5.3 requires.
 */
import { SunwiseError } from '../../../base/errors.ts'
import { plainETag } from '../../../base/etag.ts'
import { quote } from '../../../base/suggestion.ts'
import { Limits } from '../../../config.ts'
import type { ETag, MetadataCondition } from '../../../model/requests.ts'
import { decodeBase64Url } from './base64.ts'

const sunwiseName = /^(?:x-)?sunwise[-_]/i
const conditionName = /^if(?:-|$)/i

const joined = (list: string | undefined, item: string): string => (list === undefined ? item : `${list}, ${item}`)

/** The header fields of one request. Missing ones are undefined. */
export class RequestFields {
  host: string | undefined = undefined
  origin: string | undefined = undefined
  fetchSite: string | undefined = undefined
  authorization: string | undefined = undefined
  accept: string | undefined = undefined
  prefer: string | undefined = undefined
  expect: string | undefined = undefined
  ifMatch: string | undefined = undefined
  ifNoneMatch: string | undefined = undefined
  contentType: string | undefined = undefined
  contentLength: string | undefined = undefined
  contentEncoding: string | undefined = undefined
  contentRange: string | undefined = undefined
  transferEncoding: string | undefined = undefined
  context: string | undefined = undefined
  idempotencyKey: string | undefined = undefined
  quorum: string | undefined = undefined
  store: string | undefined = undefined
  /** Name of a field that was repeated but must not be. */
  repeated: string | undefined = undefined
  /**
   * Name of a field that is meant for Sunwise, but is not one of the above. Such a request is
   * refused (field-checks.ts), because its client expects an effect that it would not get.
   */
  unknownName: string | undefined = undefined
  /** Name of a conditional field other than `If-Match` and `If-None-Match`. */
  otherCondition: string | undefined = undefined

  /** `raw` is Node's `rawHeaders`, in which names and values alternate. */
  constructor(raw: readonly string[]) {
    for (let index = 0; index + 1 < raw.length; index += 2) {
      const name = raw[index]!
      // Compares lengths first: this code is hot, and clients send many fields that are not used
      // here. The cases are the lengths of the names in `#take`.
      switch (name.length) {
        case 4:
        case 6:
        case 8:
        case 12:
        case 13:
        case 14:
        case 15:
        case 16:
        case 17:
          if (this.#take(name.toLowerCase(), raw[index + 1]!)) continue
      }
      if (sunwiseName.test(name)) this.unknownName = name
      else if (conditionName.test(name)) this.otherCondition = name
    }
  }

  /** Returns a copy with another Content-Length. */
  withLength(contentLength: string): RequestFields {
    const copy = Object.assign(new RequestFields([]), this)
    copy.contentLength = contentLength
    return copy
  }

  /** Returns false if the server does not use the field. */
  #take(name: string, value: string): boolean {
    switch (name) {
      case 'host':
        this.host = this.#single(name, this.host, value)
        break
      case 'origin':
        this.origin = this.#single(name, this.origin, value)
        break
      case 'sec-fetch-site':
        this.fetchSite = this.#single(name, this.fetchSite, value)
        break
      case 'authorization':
        this.authorization = this.#single(name, this.authorization, value)
        break
      case 'accept':
        this.accept = joined(this.accept, value)
        break
      case 'prefer':
        this.prefer = joined(this.prefer, value)
        break
      case 'expect':
        this.expect = value
        break
      case 'if-match':
        this.ifMatch = joined(this.ifMatch, value)
        break
      case 'if-none-match':
        this.ifNoneMatch = joined(this.ifNoneMatch, value)
        break
      case 'content-type':
        this.contentType = this.#single(name, this.contentType, value)
        break
      case 'content-range':
        this.contentRange = value
        break
      case 'content-length':
        this.contentLength = this.#single(name, this.contentLength, value)
        break
      case 'content-encoding':
        this.contentEncoding = joined(this.contentEncoding, value)
        break
      case 'transfer-encoding':
        this.transferEncoding = this.#single(name, this.transferEncoding, value)
        break
      case 'sunwise-context':
        this.context = this.#single(name, this.context, value)
        break
      case 'sunwise-quorum':
        this.quorum = this.#single(name, this.quorum, value)
        break
      case 'sunwise-store':
        this.store = this.#single(name, this.store, value)
        break
      case 'idempotency-key':
        this.idempotencyKey = this.#single(name, this.idempotencyKey, value)
        break
      default:
        return false
    }
    return true
  }

  /** Returns the value of a field that may occur only once, and records a repetition. */
  #single(name: string, earlier: string | undefined, value: string): string {
    if (earlier !== undefined) this.repeated = name
    return value
  }
}

/** Returns whether a text is valid in a header field: only visible ASCII and spaces. */
export function isHeaderText(text: string): boolean {
  for (let index = 0; index < text.length; index++) {
    const code = text.charCodeAt(index)
    if (code < 0x20 || code > 0x7e) return false
  }
  return true
}

/**
 * Checks a content type that is to be stored. Returns undefined for an empty one.
 * @throws SunwiseError `BAD_REQUEST`
 */
export function checkContentType(text: string): string | undefined {
  if (text.length === 0) return undefined
  if (text.length <= Limits.contentTypeBytesMax && isHeaderText(text) && text.trim() === text) return text
  const message = `The content type ${quote(text)} must be at most ${Limits.contentTypeBytesMax} visible ASCII characters`
  throw new SunwiseError('BAD_REQUEST', message)
}

/** Returns the media type of a content type, in lower case and without parameters. */
export function mediaTypeOf(contentType: string | undefined): string {
  if (contentType === undefined) return ''
  const semicolon = contentType.indexOf(';')
  return (semicolon === -1 ? contentType : contentType.slice(0, semicolon)).trim().toLowerCase()
}

/** Returns whether an `Accept` field names JSON lines. Wildcards do not count. */
export function acceptsLines(accept: string | undefined): boolean {
  if (accept === undefined) return false
  return accept.split(',').some((range) => {
    // `q=0` means that the client does not accept this type.
    const quality = /;\s*q=0(\.0*)?\s*(;|$)/i.test(range)
    return mediaTypeOf(range) === 'application/x-ndjson' && !quality
  })
}

/**
 * Decodes the causal context of a header field or a JSON member.
 * @throws SunwiseError `BAD_CONTEXT`
 */
export function parseContext(text: string): Uint8Array {
  const charactersMax = Math.ceil((Limits.contextBytesMax * 4) / 3)
  const context = text.length === 0 || text.length > charactersMax ? undefined : decodeBase64Url(text)
  if (context !== undefined) return context
  throw new SunwiseError('BAD_CONTEXT', 'The context is not valid base64url; read the key again')
}

/** @throws SunwiseError `BAD_REQUEST` unless the field is missing or `*` */
export function ifNoneMatchOfWrite(fields: RequestFields): '*' | undefined {
  const text = fields.ifNoneMatch?.trim()
  if (text === undefined || text === '*') return text
  throw new SunwiseError(
    'BAD_REQUEST',
    'A write supports only If-None-Match: *, which requires that nothing is there yet',
  )
}

/** Returns the condition of a change of a bucket or a user, if it has one. @throws SunwiseError `BAD_REQUEST` */
export function metadataConditionOf(fields: RequestFields): MetadataCondition | undefined {
  if ((fields.ifMatch ?? fields.ifNoneMatch) === undefined) return undefined
  const ifMatch = fields.ifMatch === undefined ? undefined : parseEntityTags('If-Match', fields.ifMatch)
  return { ifMatch, ifNoneMatch: ifNoneMatchOfWrite(fields) }
}

/**
 * Parses the entity tags of `If-Match` or `If-None-Match` (RFC 9110 section 8.8.3), or `*`.
 * Unlike in the RFC, a weak tag also matches in `If-Match`. A proxy that compresses a response
 * makes its ETag weak, but the tag still names the same version of the key.
 * @throws SunwiseError `BAD_REQUEST`
 */
export function parseEntityTags(field: string, text: string): readonly ETag[] | '*' {
  if (text.trim() === '*') return '*'
  const refuse = (): never => {
    throw new SunwiseError('BAD_REQUEST', `${field} ${quote(text)} is neither * nor a list of quoted entity tags`)
  }
  const tags: ETag[] = []
  let at = 0
  const skip = (): void => {
    while (text[at] === ' ' || text[at] === '\t') at++
  }
  for (;;) {
    skip()
    if (text.startsWith('W/', at)) at += 2
    if (text[at] !== '"') return refuse()
    const close = text.indexOf('"', at + 1)
    if (close === -1) return refuse()
    tags.push(plainETag(text.slice(at + 1, close)))
    at = close + 1
    skip()
    if (at === text.length) return tags
    if (text[at] !== ',') return refuse()
    at++
  }
}
