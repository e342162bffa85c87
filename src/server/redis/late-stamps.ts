/**
 * Gives stamps to the writes that a connection starts after its client has closed it
 * (buckets/router/late-writes.ts).
 *
 * Such a write takes the time at which the connection's last input arrived, because that precedes
 * the close. Input that has waited through a pause of the thread counts as having arrived at the
 * pause's start.
 *
 * But in `SET k 1`, `SET k 2`, the first write may have taken a later stamp while the connection was
 * open, and the second must still replace it. So the connection remembers the stamps of its own
 * writes since that input.
 */
import { Limits } from '../../config.ts'
import type { Clock } from '../../env.ts'
import type { LateStamps } from '../../model/requests.ts'
import type { PausedArrival } from '../pause-detector.ts'

/** New input always counts as new once the connection remembers this many writes. */
const ownWritesMax = 32 * 1024
/** Approximate memory of one remembered write. */
const ownWriteBytes = 16
/** The microseconds that order the input of one pause. They must stay within its first millisecond. */
const placeMax = 400

export class ConnectionStamps implements LateStamps {
  isClosed = false
  readonly #clock: Clock
  /** When the last input arrived, in microseconds since 1970. */
  #inputUs = 0
  #latestOwnUs = 0
  /** The hash of the key and the stamp of each write. An open connection only appends, which is cheaper than a map. */
  #ownWrites: number[] = []
  #ownUsByKey: Map<number, number> | undefined = undefined

  constructor(clock: Clock) {
    this.#clock = clock
  }

  get bytes(): number {
    return ownWriteBytes * (this.#ownUsByKey?.size ?? this.#ownWrites.length / 2)
  }

  /**
   * Call this for each chunk of input. If the connection `isBehind`, the chunk has waited in the
   * socket, and the client may have closed meanwhile. It then keeps the time of the earlier input.
   */
  onInput(isBehind: boolean, paused?: PausedArrival): void {
    // The clock has whole milliseconds. The middle of one is above the stamps that were taken in it.
    const nowUs =
      1000 * Math.floor(paused?.epochMs ?? this.#clock.epochMs()) + 500 + Math.min(paused?.place ?? 0, placeMax)
    const count = this.#ownWrites.length / 2
    if (isBehind && count < ownWritesMax && nowUs - this.#inputUs < 1000 * Limits.timeoutMsDefault) return
    this.#inputUs = Math.max(nowUs, this.#latestOwnUs)
    if (count > 0) this.#ownWrites = []
  }

  close(): void {
    this.isClosed = true
  }

  stampUsOf(keyHash: number): number {
    if (this.#ownUsByKey === undefined) {
      const writes = this.#ownWrites
      this.#ownUsByKey = new Map()
      this.#ownWrites = []
      for (let at = 0; at < writes.length; at += 2) this.add(writes[at]!, writes[at + 1]!)
    }
    return Math.max(this.#inputUs, this.#ownUsByKey.get(keyHash) ?? 0) + 1
  }

  add(keyHash: number, stampUs: number): void {
    const byKey = this.#ownUsByKey
    this.#latestOwnUs = Math.max(this.#latestOwnUs, stampUs)
    if (byKey === undefined) this.#ownWrites.push(keyHash, stampUs)
    else byKey.set(keyHash, Math.max(stampUs, byKey.get(keyHash) ?? 0))
  }
}
