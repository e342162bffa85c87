/**
 * Numbers the writes of one client, so that a retried write is applied only once. A key in a strong
 * bucket keeps the response to each numbered write in its reply cache. Each write also carries the
 * lowest number that the client still waits for, and the key drops the responses below it. So a hot
 * key stores only the responses that are still needed.
 *
 * A key in a merging bucket forgets those writes, too. It could then not recognize a duplicate that
 * another replica has made. So after a write that may have one, its slot goes on with a new id.
 *
 * It does so too when a write stalls. The writes that overtake it cannot be confirmed, and would soon
 * be more than such a key can remember.
 */

import { LinkedList } from '../base/linked-list.ts'
import { slotOfKey } from '../cluster/slots.ts'
import { dateNow } from '../os/real-time.ts'

/** The identity of one write, the same in all its attempts. */
export class WriteNumber {
  previous: WriteNumber | undefined = undefined
  next: WriteNumber | undefined = undefined
  readonly writeId: number
  readonly sequence: number
  /** The lowest open sequence of the slot when the write began. */
  readonly openFrom: number
  readonly issuedAtMs = dateNow()
  readonly list: OpenWrites
  /** How many writes its list had before it. */
  readonly rank: number
  /** The write may have been applied more than once, or may still be applied. */
  mayHaveDuplicate = false

  constructor(list: OpenWrites, sequence: number) {
    this.writeId = list.writeId
    this.sequence = sequence
    this.openFrom = list.first?.sequence ?? sequence
    this.list = list
    this.rank = list.openedCount++
  }

  /** The query parameters, each with a leading `&`. */
  get parameters(): string {
    return `&writeId=${this.writeId}&sequence=${this.sequence}&openFrom=${this.openFrom}&issuedAtMs=${this.issuedAtMs}`
  }
}

const randomWriteId = (): number => 1 + Math.floor(Math.random() * (Number.MAX_SAFE_INTEGER - 1))

/** A write has stalled if this many have overtaken it, and two more for each open one. */
const overtakingMax = 32

class OpenWrites extends LinkedList<WriteNumber> {
  writeId = 0
  openedCount = 0

  get hasStalled(): boolean {
    const { first, size } = this
    return first !== undefined && this.openedCount - first.rank - size >= overtakingMax + 2 * size
  }
}

export class WriteNumbers {
  readonly #newWriteId: () => number
  readonly #firstWriteId: number
  #sequence = 0
  /**
   * The open writes of each slot, oldest first. With one list per slot, a slow write does not keep
   * the keys of other slots from dropping their cached responses.
   */
  readonly #open = new Map<number, OpenWrites>()

  constructor(newWriteId = randomWriteId) {
    this.#newWriteId = newWriteId
    this.#firstWriteId = newWriteId()
  }

  /** Numbers a write of `key`. The caller must close it when it sends no further attempt. */
  open(key: Uint8Array): WriteNumber {
    const slot = slotOfKey(key, 0, key.length)
    let open = this.#open.get(slot)
    if (open === undefined || open.hasStalled) {
      const writeId = open === undefined ? this.#firstWriteId : this.#newWriteId()
      open = new OpenWrites()
      open.writeId = writeId
      this.#open.set(slot, open)
    }
    const number = new WriteNumber(open, ++this.#sequence)
    open.push(number)
    return number
  }

  /**
   * Marks a write as finished. An empty list is kept, which is cheaper than creating it again.
   * There are at most 16,384 lists.
   */
  close(number: WriteNumber): void {
    const open = number.list
    open.remove(number)
    if (number.mayHaveDuplicate && number.writeId === open.writeId) open.writeId = this.#newWriteId()
  }
}
