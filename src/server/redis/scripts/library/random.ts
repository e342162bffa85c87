/** `math.random` with the generator of Redis, which is POSIX's `lrand48`. So a seed gives the same numbers. */
import type { CReplacement } from './call.ts'
import { asInt, convertArguments } from './integers.ts'

const drawMax = 2 ** 31 - 1

export class Rand48 {
  #state = 0n

  /** Sets all 48 bits of the state. */
  reset(seed: number): void {
    this.#state = BigInt(seed)
  }

  readonly seed: CReplacement = (call, original) => {
    const count = call.run(original)
    this.#state = (BigInt(asInt(call.numberAt(1)!) >>> 0) << 16n) | 0x330en
    return count
  }

  readonly draw: CReplacement = (call, original) => {
    this.#state = BigInt.asUintN(48, this.#state * 0x5_deec_e66dn + 11n)
    const fraction = (Number(this.#state >> 17n) % drawMax) / drawMax
    const { size } = call
    convertArguments(call, asInt, 1, 2)
    // The engine checks the arguments.
    const count = call.run(original)
    const low = size === 2 ? Math.trunc(call.numberAt(1)!) : 1
    // `| 0` overflows like an `int`.
    call.set(
      -1,
      size === 0 ? fraction : Math.floor(fraction * ((Math.trunc(call.numberAt(size)!) - low + 1) | 0)) + low,
    )
    return count
  }
}
