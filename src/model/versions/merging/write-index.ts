/**
 * Finds, confirms and adds the recent writes of a state (recent-writes.ts) during one bundle of
 * edits. A hot key remembers thousands, so an edit must not visit them all.
 */
import { BucketLimits } from '../../../config.ts'
import type { EditIdentity } from './edit.ts'
import { recentWriteBytes } from './recent-writes.ts'
import type { MergingState, RecentWrite } from './state.ts'

/** Bounds for the sequences of one writer. `lowest` ignores the writes that have duplicates. */
type Range = { lowest: number; highest: number }

const confirms = ({ writer, openFrom }: EditIdentity, write: RecentWrite): boolean =>
  write.writer === writer && write.sequence < openFrom && write.duplicates.length === 1

export class WriteIndex {
  readonly #state: MergingState
  readonly #ranges = new Map<number, Range>()
  #bytes = 0
  /** The list of the state, if this class has made it and so may append to it. */
  #own: RecentWrite[] | undefined = undefined

  constructor(state: MergingState) {
    this.#state = state
    for (const write of state.recentWrites) this.#count(write)
  }

  find({ writer, sequence }: EditIdentity): RecentWrite | undefined {
    if (sequence > (this.#ranges.get(writer)?.highest ?? -1)) return undefined
    return this.#state.recentWrites.find((each) => each.writer === writer && each.sequence === sequence)
  }

  /** Whether the key can remember a client's write, once it has forgotten those that the write confirms. */
  hasSpaceFor(identity: EditIdentity): boolean {
    if (!this.#ranges.has(identity.writer) && this.#ranges.size >= BucketLimits.mergingWritersMax) return false
    return this.#bytes - this.#bytesConfirmedBy(identity) < BucketLimits.recentWritesBytesMax
  }

  /** Adds a write, and forgets those that it confirms. */
  add(identity: EditIdentity, write: RecentWrite): void {
    const state = this.#state
    const confirmedBytes = this.#bytesConfirmedBy(identity)
    if (confirmedBytes > 0 || this.#own !== state.recentWrites)
      this.#own = state.recentWrites.filter((each) => !confirms(identity, each))
    const range = this.#ranges.get(identity.writer)
    if (range !== undefined) range.lowest = Math.max(range.lowest, identity.openFrom)
    this.#bytes -= confirmedBytes
    this.#count(write)
    this.#own.push(write)
    state.recentWrites = this.#own
  }

  #bytesConfirmedBy(identity: EditIdentity): number {
    const range = this.#ranges.get(identity.writer)
    if (range === undefined || identity.openFrom <= range.lowest) return 0
    let bytes = 0
    for (const write of this.#state.recentWrites) if (confirms(identity, write)) bytes += recentWriteBytes(write)
    return bytes
  }

  #count(write: RecentWrite): void {
    const { writer, sequence, duplicates } = write
    let range = this.#ranges.get(writer)
    if (range === undefined) {
      range = { lowest: Number.POSITIVE_INFINITY, highest: sequence }
      this.#ranges.set(writer, range)
    }
    if (duplicates.length === 1) range.lowest = Math.min(range.lowest, sequence)
    range.highest = Math.max(range.highest, sequence)
    this.#bytes += recentWriteBytes(write)
  }
}
