/** Sends the results of a batch or a transaction, as a JSON array or as JSON lines. */

import type { ErrorCode } from '../../../base/errors.ts'
import { Limits } from '../../../config.ts'
import type {
  DataOperationResult,
  ReadResponse,
  Receipt,
  WriteOperation,
  WriteResponse,
} from '../../../model/requests.ts'
import { writeKinds } from '../../../model/write-kinds.ts'
import { discardValues } from '../../../os/response-buffers.ts'
import type { HttpRequest } from '../requests/http-request.ts'
import { ResponseStream } from '../response-stream.ts'
import type { JsonBytes } from './json-bytes.ts'
import { problemOf, problemOfError } from './problem.ts'
import { appendRead, appendReceipt, appendWrite, valueBytesOf } from './stored-value.ts'

export type SentResult = DataOperationResult | { readonly op: 'check' }

export const lineType = 'application/x-ndjson'

function problemMember(code: ErrorCode, detail: string): Buffer {
  return Buffer.from(`,"problem":${JSON.stringify(problemOf({ code, detail }))}`)
}

const notFound = problemMember('NOT_FOUND', 'There is no value under this key')
const responseLimit = problemMember(
  'RESPONSE_LIMIT',
  `The response reached its limit of ${Limits.responseBytesMax} bytes; request this key again`,
)
const statusOpening = Buffer.from('{"status":')

/** Encodes results and counts the bytes of their values. */
class ResultWriter {
  readonly #json: JsonBytes
  readonly #withReceipts: boolean
  #valueBytes = 0

  constructor(json: JsonBytes, withReceipts: boolean) {
    this.#json = json
    this.#withReceipts = withReceipts
  }

  append(result: SentResult): void {
    if (result.op === 'check') this.#open(204)
    else if ('error' in result) {
      this.#open(result.error.status)
      this.#json.text(`,"problem":${JSON.stringify(problemOfError(result.error))}`)
    } else if (result.op === 'get') this.#appendRead(result.response)
    else this.#appendWrite(result.op, result.response)
    this.#json.text('}')
  }

  #open(status: number, receipt?: Receipt): void {
    this.#json.bytes(statusOpening)
    this.#json.number(status)
    if (receipt !== undefined) appendReceipt(this.#json, receipt, this.#withReceipts)
  }

  #appendRead(response: ReadResponse): void {
    const { values, receipt } = response
    const bytes = valueBytesOf(response)
    if (values.length === 0) {
      this.#open(404, receipt)
      appendRead(this.#json, response)
      this.#json.bytes(notFound)
    } else if (this.#valueBytes === 0 || this.#valueBytes + bytes <= Limits.responseBytesMax) {
      // The first value is exempt, or a batch could never return a key that is above the limit.
      this.#valueBytes += bytes
      this.#open(values.length > 1 ? 300 : 200, receipt)
      appendRead(this.#json, response)
    } else {
      this.#open(413)
      this.#json.bytes(responseLimit)
    }
    discardValues(values)
  }

  #appendWrite(op: WriteOperation['op'], response: WriteResponse): void {
    const { existed, value, receipt } = response
    // A touch of a key without a value has changed nothing. `hedged` says that several replicas of
    // a merging bucket may have run the write, so the client must take a new `writeId`.
    if (existed === false && writeKinds[op].needsValue) {
      this.#open(404, receipt)
      if (response.isHedged === true) this.#json.text(',"hedged":true')
      return this.#json.bytes(notFound)
    }
    const usualStatus = value === undefined ? 204 : 200
    this.#open(receipt.degraded ? 202 : usualStatus, receipt)
    appendWrite(this.#json, response)
  }
}

export const isDegraded = (result: SentResult): boolean => 'response' in result && result.response.receipt.degraded

export function writeResults(
  request: HttpRequest,
  form: 'array' | 'lines',
  withReceipts: boolean,
  results: readonly SentResult[],
): void {
  const lines = form === 'lines'
  const headers = ['Content-Type', lines ? lineType : 'application/json']
  if (results.some(isDegraded)) headers.push('Sunwise-Degraded', '1')
  const stream = new ResponseStream(request, 200, headers)
  const writer = new ResultWriter(stream.pending, withReceipts)
  /** Appends a result, and returns the separator that follows it. */
  const append = (result: SentResult, index: number): string => {
    writer.append(result)
    if (lines) return '\n'
    return index + 1 < results.length ? ',' : ''
  }
  if (!lines) stream.write('[')
  stream.writeEach(results, append, () => {
    if (!lines) stream.write(']')
    stream.end()
  })
}
