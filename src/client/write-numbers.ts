/**
 * Numbers the writes of one client, so that a repeat counts once. A key in a strong bucket stores
 * the response to each numbered write. Each write also tells from which number on the client still
 * waits, and the key forgets the responses before it. A hot key thus stores only the open ones.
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
  /** The open writes by slot, oldest first. A slow write so holds back no key of another slot. */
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

  /** The empty list stays, which costs less than making it again. There are 16,384 slots. */
  close(number: WriteNumber): void {
    this.#open.get(number.slot)!.remove(number)
  }
}
