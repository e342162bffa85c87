/** Reads and writes the dots, tallies and fields of a stored state. state-codec.ts draws their form. */
import {
  type EditDot,
  type Field,
  type Item,
  mergingTypes,
  type Subtotal,
  type Tally,
  type Watermark,
} from './state.ts'
import { VarintReader, VarintWriter } from './varint.ts'

/** The latest stamp of a state, and the latest dot of each actor. Fields store their distances from these. */
export type Baseline = { readonly stampUs: number; readonly actors: readonly EditDot[] }

export const noBaseline: Baseline = { stampUs: 0, actors: [] }

export class FieldWriter extends VarintWriter {
  baseline = noBaseline

  dot({ actor, counter }: EditDot): void {
    const { actors } = this.baseline
    const index = actors.findIndex((each) => each.actor === actor)
    this.uint(index)
    this.uint((actors[index]?.counter ?? counter) - counter)
  }

  tally({ count, sum }: Tally): void {
    this.uint(count)
    this.int(sum)
  }

  field(key: string, { items, subtotals }: Field): void {
    this.shortText(key)
    this.uint(items.length)
    for (const item of items) {
      this.dot(item)
      this.uint(this.baseline.stampUs - item.stampUs)
      this.uint(2 * item.expiredAtMs + Number(item.isJson))
      this.shortText(item.contentType)
      this.shortBytes(item.value)
    }
    this.uint(subtotals.length)
    for (const subtotal of subtotals) {
      const { counter, added, removed, expired } = subtotal
      this.dot(subtotal)
      this.tally(added)
      this.#watermark(removed, counter)
      this.u8(Number(expired !== undefined))
      if (expired !== undefined) this.#watermark(expired, counter)
    }
  }

  #watermark(watermark: Watermark, counter: number): void {
    this.uint(counter - watermark.upTo)
    this.tally(watermark)
    this.uint(watermark.atMs)
  }
}

export class FieldReader extends VarintReader {
  baseline = noBaseline
  /** The actor of the dot that was read last. */
  actor = ''

  /** Reads a dot, and returns its counter. */
  dot(): number {
    const known = this.baseline.actors[this.uint()]
    this.actor = known?.actor ?? ''
    return this.#below(known?.counter ?? -1)
  }

  tally(): Tally {
    return { count: this.uint(), sum: this.int() }
  }

  key(): string {
    const key = this.shortText()
    if (!(key >= '0' && key < String(mergingTypes.length))) this.fail()
    return key
  }

  /** Reads what follows the key of a field. */
  field(): Field {
    return { items: this.list(() => this.#item()), subtotals: this.list(() => this.#subtotal()) }
  }

  /** Reads how much lower a number is than `limit`, and returns the number. */
  #below(limit: number): number {
    const number = limit - this.uint()
    if (number < 0) this.fail()
    return number
  }

  #item(): Item {
    const counter = this.dot()
    const stampUs = this.#below(this.baseline.stampUs)
    const marks = this.uint()
    const contentType = this.shortText()
    const value = this.shortBytes()
    const expiredAtMs = Math.floor(marks / 2)
    return { actor: this.actor, counter, stampUs, value, isJson: marks % 2 === 1, contentType, expiredAtMs }
  }

  #watermark(counter: number): Watermark {
    const upTo = this.#below(counter)
    return { count: this.uint(), sum: this.int(), upTo, atMs: this.uint() }
  }

  #subtotal(): Subtotal {
    const counter = this.dot()
    const added = this.tally()
    const removed = this.#watermark(counter)
    const expired = this.u8() === 0 ? undefined : this.#watermark(counter)
    return { actor: this.actor, counter, added, removed, expired }
  }
}
