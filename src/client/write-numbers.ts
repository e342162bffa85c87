/**
 * Numbers the writes of one client, so that a retried write is applied only once. A key in a strong
 * bucket keeps the response to each numbered write in its reply cache. Each write also carries the
 * lowest number that the client still waits for, and the key drops the responses below it. So a hot
 * key stores only the responses that are still needed.
 *
 * A key in a merging bucket forgets those writes, too. It could then not recognize a duplicate that
 * another replica has made. So after a write that may have one, its slot goes on with a new id.
 */
import { slotOfKey } from '../cluster/slots.ts'
import { LinkedList } from './linked-list.ts'

/** The identity of one write, the same in all its attempts. */
export class WriteNumber {
  previous: WriteNumber | undefined = undefined
  next: WriteNumber | undefined = undefined
  readonly writeId: number
  readonly sequence: number
  /** The lowest open sequence of the slot when the write began. */
  readonly openFrom: number
  readonly issuedAtMs = Date.now()
  readonly slot: number
  /** The write may have been applied more than once, or may still be applied. */
  mayHaveDuplicate = false

  constructor(writeId: number, sequence: number, openFrom: number, slot: number) {
    this.writeId = writeId
    this.sequence = sequence
    this.openFrom = openFrom
    this.slot = slot
  }

  /** The query parameters, each with a leading `&`. */
  get parameters(): string {
    return `&writeId=${this.writeId}&sequence=${this.sequence}&openFrom=${this.openFrom}&issuedAtMs=${this.issuedAtMs}`
  }
}

const randomWriteId = (): number => 1 + Math.floor(Math.random() * (Number.MAX_SAFE_INTEGER - 1))

class OpenWrites extends LinkedList<WriteNumber> {
  writeId = 0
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
    if (open === undefined) {
      open = new OpenWrites()
      open.writeId = this.#firstWriteId
      this.#open.set(slot, open)
    }
    const sequence = ++this.#sequence
    const number = new WriteNumber(open.writeId, sequence, open.first?.sequence ?? sequence, slot)
    open.push(number)
    return number
  }

  /**
   * Marks a write as finished. An empty list is kept, which is cheaper than creating it again.
   * There are at most 16,384 lists.
   */
  close(number: WriteNumber): void {
    const open = this.#open.get(number.slot)!
    open.remove(number)
    if (number.mayHaveDuplicate && number.writeId === open.writeId) open.writeId = this.#newWriteId()
  }
}
