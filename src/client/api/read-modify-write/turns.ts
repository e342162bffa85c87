/**
 * Lets the calls of one store take turns on the keys that they compete for.
 *
 * Each key that a call has claimed has a queue, and a call has its turn when it is first in the
 * queues of all its keys. A call that needs a further key which is taken leaves its places, and
 * joins all queues at their ends. So any two calls have the same order in every queue, and there is
 * no deadlock.
 *
 * Turns only save repeats. The conditions of a write keep it correct, also against other processes.
 */
import { Limits } from '../../../config.ts'
import { partitionOfKey } from '../../../model/slots.ts'
import { awakeNow } from '../back-pressure/time-limit.ts'
import type { OwnKey } from '../to-bytes.ts'

/** Returns a text that is equal for equal keys of one bucket. */
export const idOfKey = (bucketName: string, key: OwnKey): string =>
  `${bucketName}/${Buffer.from(key).toString('latin1')}`

/** What all turns of one store share. */
export class TurnQueues {
  /** By `idOfKey`, oldest turn first. No queue is empty. */
  readonly byKey = new Map<string, Set<KeyTurn>>()
  /**
   * When the store last served a call that had a turn, in awake time, by partition. A time for each
   * key would not do, because the first call of a key may itself wait for another key of its tag.
   */
  readonly advancedAtMs = new Float64Array(Limits.partitions)
}

/** The places of one retry loop in the queues of keys. */
export class KeyTurn {
  readonly #queues: TurnQueues
  readonly #bucketName: string
  readonly #ids = new Set<string>()
  #partition = 0
  #wait: PromiseWithResolvers<void> | undefined

  constructor(queues: TurnQueues, bucketName: string) {
    this.#queues = queues
    this.#bucketName = bucketName
  }

  get hasKeys(): boolean {
    return this.#ids.size > 0
  }

  /** Defined while an earlier turn has one of the keys. Resolves when this turn has come, or has left. */
  get wait(): Promise<void> | undefined {
    return this.#wait?.promise
  }

  /** When the turns that this one waits for have last advanced. */
  get advancedAtMs(): number {
    return this.#queues.advancedAtMs[this.#partition]!
  }

  recordProgress(): void {
    if (this.hasKeys) this.#queues.advancedAtMs[this.#partition] = awakeNow()
  }

  /** Adds keys of one tag to the turn. Returns whether it has all its keys now. Otherwise it must `wait`. */
  claim(keys: readonly OwnKey[]): boolean {
    const { byKey } = this.#queues
    const added = keys.map((key) => idOfKey(this.#bucketName, key)).filter((id) => !this.#ids.has(id))
    if (added.length > 0) this.#partition = partitionOfKey(Buffer.from(keys[0]!))
    if (added.some((id) => byKey.has(id))) {
      added.push(...this.#ids)
      this.leave()
      this.#wait = Promise.withResolvers()
    }
    for (const id of added) {
      this.#ids.add(id)
      byKey.set(id, (byKey.get(id) ?? new Set<KeyTurn>()).add(this))
    }
    return this.#wait === undefined
  }

  /** Releases all keys, or ends the wait for them. */
  leave(): void {
    const { byKey } = this.#queues
    for (const id of this.#ids) {
      byKey.get(id)!.delete(this)
      const next = this.#firstOf(id)
      if (next === undefined) byKey.delete(id)
      else if (next.#ids.values().every((other) => this.#firstOf(other) === next)) next.#endWait()
    }
    this.#ids.clear()
    this.#endWait()
  }

  #firstOf(id: string): KeyTurn | undefined {
    return this.#queues.byKey.get(id)!.values().next().value
  }

  #endWait(): void {
    this.#wait?.resolve()
    this.#wait = undefined
  }
}
