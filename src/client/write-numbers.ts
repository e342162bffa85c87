/**
 * Numbers the writes of one client, so that a retried write is applied only once. A key in a strong
 * bucket keeps the response to each numbered write in its reply cache. Each write also carries the
 * lowest number that the client still waits for, and the key drops the responses below it. So a hot
 * key stores only the responses that are still needed.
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

export class WriteNumbers {
  readonly #writeId = 1 + Math.floor(Math.random() * (Number.MAX_SAFE_INTEGER - 1))
  #sequence = 0
  /**
   * The open writes of each slot, oldest first. With one list per slot, a slow write does not keep
   * the keys of other slots from dropping their cached responses.
   */
  readonly #open = new Map<number, LinkedList<WriteNumber>>()

  /** Numbers a write of `key`. The caller must close it when it sends no further attempt. */
  open(key: Uint8Array): WriteNumber {
    const slot = slotOfKey(key, 0, key.length)
    let open = this.#open.get(slot)
    if (open === undefined) {
      open = new LinkedList()
      this.#open.set(slot, open)
    }
    const sequence = ++this.#sequence
    const number = new WriteNumber(this.#writeId, sequence, open.first?.sequence ?? sequence, slot)
    open.push(number)
    return number
  }

  /**
   * Marks a write as finished. An empty list is kept, which is cheaper than creating it again.
   * There are at most 16,384 lists.
   */
  close(number: WriteNumber): void {
    this.#open.get(number.slot)!.remove(number)
  }
}
