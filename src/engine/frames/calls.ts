/**
 * Matches responses to the requests and commands that this thread has sent. The table allocates
 * nothing per call. Ids count up, and are reused only after 2^30 calls. So a response that arrives
 * after its call has timed out is not mistaken for the response to another call.
 */
import type { SunwiseError } from '../../base/errors.ts'
import type { Handler } from './request-frame.ts'
import type { ResponseFrame } from './response-frame.ts'

const idMask = 0x3fff_ffff
const slotsMin = 64
/** Positions of a call's numbers. */
const Field = { id: 0, token: 1, deadline: 2, isWrite: 3, target: 4, count: 5 } as const

/**
 * Returns the error with which a call must fail, or undefined if it may keep waiting. `isWrite`:
 * the call may have changed data.
 */
export type WhyEnded = (target: number, isWrite: boolean) => SunwiseError | undefined

export class Calls {
  #handlers: (Handler | undefined)[] = new Array(slotsMin).fill(undefined)
  #fields = new Int32Array(Field.count * slotsMin)
  #lastId: number
  count = 0

  /**
   * Pass a random `lastId` for calls to other nodes. Otherwise, after a restart, a late response to
   * the previous process could match a new call with the same id.
   */
  constructor(lastId = 0) {
    this.#lastId = lastId & idMask
  }

  /** Adds a call and returns its id. `deadline` has the low bits of a time in whole milliseconds. */
  start(handler: Handler, token: number, target: number, deadline: number, isWrite: boolean): number {
    if (2 * this.count >= this.#handlers.length) this.#grow()
    const mask = this.#handlers.length - 1
    let id = (this.#lastId + 1) & idMask
    while (this.#handlers[id & mask] !== undefined) id = (id + 1) & idMask
    this.#lastId = id
    this.#handlers[id & mask] = handler
    const at = Field.count * (id & mask)
    const fields = this.#fields
    fields[at + Field.id] = id
    fields[at + Field.token] = token
    fields[at + Field.deadline] = deadline
    fields[at + Field.isWrite] = isWrite ? 1 : 0
    fields[at + Field.target] = target
    this.count++
    return id
  }

  #grow(): void {
    const [handlers, fields] = [this.#handlers, this.#fields]
    this.#handlers = new Array(2 * handlers.length).fill(undefined)
    this.#fields = new Int32Array(2 * fields.length)
    for (const [slot, handler] of handlers.entries()) {
      if (handler === undefined) continue
      const call = fields.subarray(Field.count * slot, Field.count * (slot + 1))
      const to = call[Field.id]! & (this.#handlers.length - 1)
      this.#handlers[to] = handler
      this.#fields.set(call, Field.count * to)
    }
  }

  /** Returns the target of a call, or undefined if the call has ended. */
  targetOf(id: number): number | undefined {
    const slot = id & (this.#handlers.length - 1)
    const isThere = this.#handlers[slot] !== undefined && this.#fields[Field.count * slot + Field.id] === id
    return isThere ? this.#fields[Field.count * slot + Field.target] : undefined
  }

  /** Passes a response to the handler of its call, unless the call has ended. */
  end(id: number, result: ResponseFrame | SunwiseError): void {
    if (this.targetOf(id) === undefined) return
    const slot = id & (this.#handlers.length - 1)
    const handler = this.#handlers[slot]!
    this.#handlers[slot] = undefined
    this.count--
    handler.onResult(result, this.#fields[Field.count * slot + Field.token]!)
  }

  /** Whether the client of a call has stopped waiting. The call must not have ended. */
  isAborted(id: number): boolean {
    const slot = id & (this.#handlers.length - 1)
    return this.#handlers[slot]!.isAborted?.(this.#fields[Field.count * slot + Field.token]!) === true
  }

  /** Returns the ids of all calls, or of those whose deadline has passed at `nowMs`. The oldest is first. */
  ids(nowMs?: number): number[] {
    const ids: number[] = []
    const lastId = this.#lastId
    const mask = this.#handlers.length - 1
    for (let slot = lastId & mask, left = this.count; left > 0; slot = (slot - 1) & mask) {
      if (this.#handlers[slot] === undefined) continue
      left--
      const at = Field.count * slot
      if (nowMs === undefined || ((this.#fields[at + Field.deadline]! - Math.floor(nowMs)) | 0) <= 0) {
        ids.push(this.#fields[at + Field.id]!)
      }
    }
    return ids.sort((a, b) => ((lastId - b) & idMask) - ((lastId - a) & idMask))
  }

  /** Fails the calls of `ids` for which `why` returns an error. */
  fail(ids: readonly number[], why: WhyEnded): void {
    for (const id of ids) {
      const target = this.targetOf(id)
      if (target === undefined) continue
      const error = why(target, this.#fields[Field.count * (id & (this.#handlers.length - 1)) + Field.isWrite] === 1)
      if (error !== undefined) this.end(id, error)
    }
  }
}
