/**
 * Carries the refusals of a serving thread to the node thread, with exact counts. An application may
 * cause thousands in a second, so a repeat only adds to the record that already waits in the ring.
 *
 *     memory   i32 per reason: refusals that found the ring full | ring of records
 *     record   i32 count | i32 length | `RefusalKind` as JSON in ASCII
 *
 * The node thread takes a count by exchanging it for a negative number. The writer adds atomically,
 * so it sees whether its refusals were in time for that record, and otherwise begins a new one.
 */
import { assert } from '../../base/assert.ts'
import { type RefusalKind, refusalKindId, refusalReasons } from '../../cluster/refusals.ts'
import { LoadLimits } from '../../config.ts'
import { RecordRing, sizeOfRecordRing } from './record-ring.ts'

export type CountedRefusals = RefusalKind & { readonly count: number }

/** Stands for the commands that a table had no space for. */
export const otherCommands = '(other)'

const ringSize = { slotCount: LoadLimits.refusalsPerTickMax, slotBytes: 512 }
const ringAt = 4 * refusalReasons.length
const textAt = 8
const taken = -(2 ** 31)

export const refusalRingBytes = ringAt + sizeOfRecordRing(ringSize)

export class RefusalRing {
  readonly buffer: SharedArrayBuffer
  readonly #unrecorded: Int32Array
  readonly #ring: RecordRing
  /** The kind that this thread last wrote into each slot, by the slot's start, and the reverse. */
  readonly #ids = new Map<number, string>()
  readonly #starts = new Map<string, number>()

  constructor(buffer: SharedArrayBuffer, offset: number) {
    this.buffer = buffer
    this.#unrecorded = new Int32Array(buffer, offset, refusalReasons.length)
    this.#ring = new RecordRing(buffer, offset + ringAt, ringSize)
  }

  add(kind: RefusalKind, count: number): void {
    const id = refusalKindId(kind)
    const { u8, i32 } = this.#ring
    const known = this.#starts.get(id)
    if (known !== undefined) {
      if (Atomics.add(i32, known >>> 2, count) >= 0) return
      this.#forget(known)
    }
    const start = this.#ring.begin()
    if (start < 0) return void Atomics.add(this.#unrecorded, refusalReasons.indexOf(kind.reason), count)
    const { reason, command, feature, user, bucket } = kind
    const text = JSON.stringify({ reason, command, feature, user, bucket })
    assert(textAt + text.length <= ringSize.slotBytes, 'A refusal must fit into its slot')
    i32[start >>> 2] = count
    i32[(start >>> 2) + 1] = u8.write(text, start + textAt, 'latin1')
    this.#ring.commit()
    this.#forget(start)
    this.#ids.set(start, id)
    this.#starts.set(id, start)
  }

  #forget(start: number): void {
    this.#starts.delete(this.#ids.get(start) ?? '')
    this.#ids.delete(start)
  }

  /** Removes and returns the refusals. Runs on the node thread. */
  read(): CountedRefusals[] {
    const { u8, i32 } = this.#ring
    const recorded = this.#ring.read((start): CountedRefusals => {
      const text = u8.toString('latin1', start + textAt, start + textAt + i32[(start >>> 2) + 1]!)
      return { ...JSON.parse(text), count: Atomics.exchange(i32, start >>> 2, taken) }
    })
    for (const [index, reason] of refusalReasons.entries()) {
      const count = Atomics.exchange(this.#unrecorded, index, 0)
      if (count > 0) recorded.push({ reason, command: otherCommands, user: '', bucket: '', count })
    }
    return recorded
  }
}
