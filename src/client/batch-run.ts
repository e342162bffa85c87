/**
 * The operations of one batch and their results, over all attempts. If a node responds but fails
 * some operations for lack of replicas, only those are sent again.
 */

import { SunwiseError } from '../base/errors.ts'
import { decodeIncrement } from '../model/versions/counter.ts'
import type { WriteNumbers } from '../model/write-numbers.ts'
import { keyMember, valueMember } from './api/key-bytes.ts'
import { keyToBytes } from './api/to-bytes.ts'
import type { Committed, OperationOrCheck, OperationResult, StoreOperation } from './api/transport.ts'
import { type HttpCall, needsNoNumber, type Remainder, unsure } from './call.ts'
import { entryIn, errorOfProblem, errorOfStatus, isObject, parseJson } from './http-response.ts'
import { NumberedWrite } from './numbered-write.ts'
import { withOptions } from './option-formats.ts'
import type { HttpResponse } from './response-parser.ts'

type Part = {
  readonly operation: StoreOperation
  /** Undefined for a read, and once the key has refused to remember the write. */
  number: NumberedWrite | undefined
  result: OperationResult | undefined
}

/** The parts of the call that do not depend on its operations. */
type Common = Pick<HttpCall, 'path' | 'headers' | 'options'>

/** One batch over all its attempts. Call `close` after the last one, to close its write numbers. */
export class BatchRun {
  readonly #common: Common
  readonly #all: readonly Part[]
  /** The operations of the latest call. */
  #open: readonly Part[]

  constructor(operations: readonly StoreOperation[], common: Common, numbers: WriteNumbers) {
    this.#common = common
    // Check all keys first, so that an invalid key throws before any write number is opened.
    const keys = operations.map(({ op, key }) => (op === 'get' ? undefined : keyToBytes(key)))
    this.#all = operations.map((operation, index) => {
      const key = keys[index]
      return { operation, number: key && new NumberedWrite(numbers, key), result: undefined }
    })
    this.#open = this.#all
  }

  close(): void {
    for (const { number, result } of this.#all) {
      if (number === undefined) continue
      number.mayHaveDuplicate ||= result === undefined || mayHaveDuplicate(result)
      number.close()
    }
  }

  /** One result for each operation. Valid after the call has succeeded, or after `fail`. */
  get results(): OperationResult[] {
    return this.#all.map(({ result }) => result!)
  }

  /** Returns the call for the open operations. It goes to a server that holds the first key. */
  call(): HttpCall {
    const open = this.#open
    return {
      ...this.#common,
      method: 'POST',
      body: Buffer.from(JSON.stringify(open.map(numberedRowOf))),
      isRead: !open.some(isWrite),
      isRepeatable: open.every(isRepeatable),
      key: open[0] && keyToBytes(open[0].operation.key),
      latencyClass: 'batch',
      accepted: [200],
      sendsTimeout: true,
      remainder: (response, isUnsure) => this.#take(response, isUnsure),
    }
  }

  /**
   * Ends the batch after its call has failed. The open operations keep their latest errors.
   * @throws `error` if they have none, or if the caller has ended the batch
   */
  fail(error: SunwiseError): void {
    for (const { number } of this.#open) if (number !== undefined) number.mayHaveDuplicate ||= error.outcome !== 'none'
    if (this.#open[0]?.result === undefined) throw error
    if (error.code === 'ABORTED' || error.code === 'CLOSED') throw this.#all.some(isWrite) ? unsure(error) : error
    if (error.outcome === 'none') return
    for (const part of this.#open.filter(isWrite)) part.result = { error: unsure(errorOf(part)!) }
  }

  #take(response: HttpResponse, isUnsure: boolean): Remainder | undefined {
    const open = this.#open
    const content = parseJson(response.body)
    const rows = isObject(content) ? content['results'] : content
    if (!Array.isArray(rows) || rows.length !== open.length) {
      const outcome = open.some(isWrite) ? 'unknown' : 'none'
      throw new SunwiseError('INTERNAL', 'The server returned an unreadable batch', { outcome })
    }
    for (const [index, part] of open.entries()) {
      part.result = resultOf(part.operation.op, rows[index], isUnsure)
      if (part.number !== undefined) part.number.mayHaveDuplicate ||= isUnsure || mayHaveDuplicate(part.result)
    }
    const again = partsToRepeat(open)
    if (again.length === 0) return undefined
    this.#open = again
    const errors = again.flatMap((part) => errorOf(part) ?? [])
    if (errors.every(({ outcome }) => outcome === 'none')) for (const part of again) this.#dropRefusedNumber(part)
    return { call: this.call(), error: errors.find(({ outcome }) => outcome !== 'none') ?? errors[0]! }
  }

  #dropRefusedNumber(part: Part): void {
    if (!isRefusedNumber(part)) return
    part.number!.close()
    part.number = undefined
  }
}

const isWrite = ({ operation }: Part): boolean => operation.op !== 'get'

const errorOf = ({ result }: Part): SunwiseError | undefined => (result && 'error' in result ? result.error : undefined)

const mayHaveDuplicate = (result: OperationResult): boolean =>
  'error' in result ? result.error.outcome !== 'none' : result.op !== 'get' && result.response.isHedged === true

const isRepeatable = (part: Part): boolean => !isWrite(part) || part.number !== undefined

function isRefusedNumber(part: Part): boolean {
  const error = errorOf(part)
  return error !== undefined && needsNoNumber(error) && part.number !== undefined
}

function mayRepeat(part: Part): boolean {
  const error = errorOf(part)
  if (error === undefined || (error.outcome !== 'none' && !isRepeatable(part))) return false
  return isRefusedNumber(part) || ((error.status === 503 || error.status === 504) && error.code !== 'OVERLOADED')
}

/** Whether an operation does nothing but add to counters, so that its order among such ones does not matter. */
function onlyIncrements({ operation: { op, value } }: Part): boolean {
  return op === 'increment' || (op === 'edit' && Object.keys(parseJson(value!) as object).join() === 'increment')
}

/**
 * Returns the operations to send again. An operation is not repeated once a later operation on its
 * key has ended, because that would reorder the two. But a write that is sent again without its
 * number takes the later reads of its key along, and such an increment may follow later increments.
 */
function partsToRepeat(parts: readonly Part[]): Part[] {
  if (!parts.some(mayRepeat)) return []
  const nameOf = ({ operation }: Part): string => Buffer.from(keyToBytes(operation.key)).toString('latin1')
  const refused = new Set<string>()
  const wanted = new Set<Part>()
  for (const part of parts) {
    if (isRefusedNumber(part)) refused.add(nameOf(part))
    if (mayRepeat(part) || (!isWrite(part) && refused.has(nameOf(part)))) wanted.add(part)
  }
  /** By key on which a later operation has ended: whether all of those were increments. */
  const ended = new Map<string, boolean>()
  const isRepeated = (part: Part): boolean => {
    const name = nameOf(part)
    if (wanted.has(part)) return !ended.has(name) || (ended.get(name)! && isRefusedNumber(part) && onlyIncrements(part))
    ended.set(name, ended.get(name) !== false && onlyIncrements(part))
    return false
  }
  const again = parts.toReversed().filter(isRepeated).reverse()
  return again.some(mayRepeat) ? again : []
}

function numberedRowOf({ operation, number }: Part): object {
  const row = rowOf(operation)
  if (number === undefined) return row
  const { writeId, sequence, openFrom, issuedAtMs } = number
  return Object.assign(row, { writeId, sequence, openFrom, issuedAtMs })
}

/** Returns the JSON form of an operation. */
export function rowOf({ op, key, value, write }: OperationOrCheck): object {
  const row = {
    op,
    ...keyMember(typeof key === 'string' && key.isWellFormed() ? key : keyToBytes(key)),
    ...(value && membersOfOperand(op, value)),
  }
  return withOptions(row, write)
}

function membersOfOperand(op: OperationOrCheck['op'], operand: Uint8Array): object {
  if (op === 'edit') return parseJson(operand) as object
  return op === 'increment' ? decodeIncrement(operand) : valueMember(operand)
}

/** Reads the response to a transaction. @throws SunwiseError if it is unreadable or incomplete */
export function committedIn(
  response: HttpResponse,
  operations: readonly OperationOrCheck[],
  isRead: boolean,
): Committed {
  const rows = parseJson(response.body)
  if (!Array.isArray(rows) || rows.length !== operations.length) {
    throw new SunwiseError('INTERNAL', 'The server returned an unreadable transaction')
  }
  return operations.map(({ op }, index) => {
    const result = op === 'check' ? { op } : resultOf(op, rows[index])
    if (!('error' in result)) return result
    // The server had no capacity for a value that was read.
    const { code, message } = result.error
    if (isRead) throw result.error
    throw new SunwiseError(code, `The transaction was applied, but its response is incomplete. ${message}`, {
      outcome: 'unknown',
    })
  })
}

function resultOf(op: StoreOperation['op'], row: unknown, isUnsure = false): OperationResult {
  const result = isObject(row) ? row : {}
  const status = typeof result['status'] === 'number' ? result['status'] : 500
  const problem = result['problem']
  const isRead = op === 'get'
  let error: SunwiseError
  if (isObject(problem) && problem['code'] !== 'NOT_FOUND') error = errorOfProblem(problem, status, isRead)
  else if (status >= 400 && status !== 404) error = errorOfStatus(status, `HTTP status ${status}`, isRead)
  else return { op, response: entryIn(result, op === 'get' || op === 'delete' ? undefined : 1) }
  return { error: isUnsure && !isRead ? unsure(error) : error }
}
