/**
 * Finds the listeners of each key that a shard changes (topic.ts). That runs for every write, so it
 * matches a key against all topics in one pass and without allocation: it hashes the key byte by
 * byte, and looks the hash up at each length that any topic has.
 *
 * The limit on watchers bounds the table (`ThreadLimits.watchBytesMax`).
 */
import { hasTextAt, keyText } from '../../base/bytes.ts'
import { Limits } from '../../config.ts'
import type { NotificationListener, NotificationSource, Topic } from './topic.ts'

type Subscription = { readonly topic: Topic; readonly listener: NotificationListener }

/** One step of FNV-1a. */
const mix = (hash: number, byte: number): number => Math.imul(hash ^ byte, 0x01000193)
/** V8 stores numbers of 30 bits without allocation. */
const slotOf = (hash: number): number => hash >>> 2

function slotOfTopic({ bucketId, key }: Topic): number {
  let hash = mix(0x811c9dc5, bucketId)
  for (let index = 0; index < key.length; index++) hash = mix(hash, key.charCodeAt(index))
  return slotOf(hash)
}

export class TopicTable implements NotificationSource {
  readonly #bySlot = new Map<number, Subscription[]>()
  /** The number of subscriptions by the length of their key. */
  readonly #lengths = new Uint32Array(Limits.keyBytesMax + 1)

  get isEmpty(): boolean {
    return this.#bySlot.size === 0
  }

  subscribe(topic: Topic, listener: NotificationListener): void {
    const slot = slotOfTopic(topic)
    this.#bySlot.set(slot, (this.#bySlot.get(slot) ?? []).concat({ topic, listener }))
    this.#lengths[topic.key.length]!++
    listener.reset()
  }

  unsubscribe(topic: Topic, listener: NotificationListener): void {
    const slot = slotOfTopic(topic)
    const others = this.#bySlot.get(slot)!.filter((each) => each.listener !== listener)
    if (others.length === 0) this.#bySlot.delete(slot)
    else this.#bySlot.set(slot, others)
    this.#lengths[topic.key.length]!--
  }

  /** Tells the listeners of the key in `u8[start, start + bytes)` that it has changed. */
  changed(bucketId: number, u8: Uint8Array, start: number, bytes: number): void {
    let hash = mix(0x811c9dc5, bucketId)
    for (let length = 0; length <= Math.min(bytes, Limits.keyBytesMax); length++) {
      if (length > 0) hash = mix(hash, u8[start + length - 1]!)
      const subscriptions = this.#lengths[length] === 0 ? undefined : this.#bySlot.get(slotOf(hash))
      if (subscriptions === undefined) continue
      for (const { topic, listener } of subscriptions) {
        // Different topics can have the same hash, so the topic itself is compared too.
        const fits = topic.bucketId === bucketId && topic.key.length === length && (topic.isPrefix || length === bytes)
        if (fits && hasTextAt(u8, start, topic.key)) listener.changed(keyText(u8.subarray(start, start + bytes)))
      }
    }
  }

  /** Tells all listeners that keys have changed without a notification. */
  reset(): void {
    for (const subscriptions of this.#bySlot.values()) for (const { listener } of subscriptions) listener.reset()
  }
}
