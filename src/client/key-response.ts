/**
 * Reads the response to a request for one key. Most callers want only the value, so each header is
 * decoded when it is used.
 */

import { plainBytes } from '../base/bytes.ts'
import { SunwiseError } from '../base/errors.ts'
import type { Receipt } from '../model/requests.ts'
import type { FoundValues, TransportWriteResponse } from './api/results.ts'
import type { WriteKind } from './api/transport.ts'
import { errorOfResponse, etagOf, isObject, numberIn, parseJson, receiptInField, valuesIn } from './http-response.ts'
import type { HttpResponse } from './response-parser.ts'

const noValues: FoundValues['values'] = []

export class KeyResponse implements FoundValues, TransportWriteResponse {
  /** Empty for a write. Has one value if only the winner was requested. */
  readonly values: FoundValues['values']
  readonly #response: HttpResponse
  readonly #siblingsDefault: number
  #receipt: Receipt | undefined

  constructor(response: HttpResponse, siblingsDefault: number, values = noValues) {
    this.values = values
    this.#response = response
    this.#siblingsDefault = siblingsDefault
  }

  /** Number of values that the key has on the server. */
  get siblings(): number {
    return numberIn(this.#response.header('sunwise-siblings')) ?? this.#siblingsDefault
  }

  get existed(): boolean | undefined {
    const text = this.#response.status === 404 ? '0' : this.#response.header('sunwise-existed')
    return text === undefined ? undefined : text === '1'
  }

  get modifiedAtMs(): number | undefined {
    return modifiedOf(this.#response)
  }

  /** The value that a write computed. */
  get value(): Uint8Array | undefined {
    return this.#response.status < 300 && this.#response.body.length > 0 ? plainBytes(this.#response.body) : undefined
  }

  get etag(): string | undefined {
    return etagOf(this.#response.header('etag'))
  }

  get context(): string | undefined {
    return this.#response.header('sunwise-context')
  }

  get expiresAtMs(): number | undefined {
    return expiryOf(this.#response)
  }

  get receipt(): Receipt {
    this.#receipt ??= receiptInField(this.#response.header('sunwise-receipt'))
    return this.#receipt
  }
}

const expiryOf = (response: HttpResponse): number | undefined => numberIn(response.header('sunwise-expires'))
const modifiedOf = (response: HttpResponse): number | undefined => numberIn(response.header('sunwise-modified'))

/** Reads the response to a get. @throws SunwiseError */
export function foundIn(response: HttpResponse): KeyResponse {
  const { status, body } = response
  if (status === 200) {
    const contentType = response.header('content-type') ?? 'application/octet-stream'
    const value = plainBytes(body)
    const stored = { value, contentType, expiresAtMs: expiryOf(response), modifiedAtMs: modifiedOf(response) }
    return new KeyResponse(response, 1, [stored])
  }
  if (status === 404) return absentIn(response)
  const content = parseJson(body)
  const values = valuesIn(isObject(content) ? (content['values'] ?? content['siblings']) : content)
  if (values === undefined) throw new SunwiseError('INTERNAL', 'The server returned an unreadable list of siblings')
  return new KeyResponse(response, values.length, values)
}

/** Reads the response to a write. @throws SunwiseError */
export function writtenIn(response: HttpResponse, op: WriteKind): KeyResponse {
  return response.status === 404 ? absentIn(response) : new KeyResponse(response, op === 'delete' ? 0 : 1)
}

/** @throws SunwiseError if something else than the value was not found */
function absentIn(response: HttpResponse): KeyResponse {
  const isRead = true
  // An absent key is common, and an error with its stack costs more than the rest of the call.
  const error = response.body.includes('"code":"NOT_FOUND"') ? undefined : errorOfResponse(response, isRead)
  if (error !== undefined && error.code !== 'NOT_FOUND') throw error
  return new KeyResponse(response, 0)
}

/** Returns the epoch of the receipt without parsing all of it, or 0 if there is none. */
export function epochOf(response: HttpResponse): number {
  return Number(/"epoch":(\d+)/.exec(response.header('sunwise-receipt') ?? '')?.[1] ?? 0)
}
