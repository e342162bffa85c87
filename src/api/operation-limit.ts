/** Bounds the operations in progress, including those that wait for their key. */
import { SunwiseError } from '../base/errors.ts'

export class OperationLimit {
  readonly #operationsMax: number
  #operations = 0

  constructor(operationsMax: number) {
    this.#operationsMax = operationsMax
  }

  /** @throws OVERLOADED if `count` more operations would exceed the limit */
  check(count: number): void {
    if (this.#operations === 0 || this.#operations + count <= this.#operationsMax) return
    const message = `This client already has ${this.#operations} pending operations; send fewer at a time`
    throw new SunwiseError('OVERLOADED', message)
  }

  /** Counts `work` as `count` operations until it settles. */
  track<Result>(count: number, work: Promise<Result>): Promise<Result> {
    this.#operations += count
    // `finally` would create two more promises.
    return work.then(
      (result) => {
        this.#operations -= count
        return result
      },
      (error: unknown) => {
        this.#operations -= count
        throw error
      },
    )
  }
}
