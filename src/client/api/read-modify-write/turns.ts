/**
 * Lets the calls of one store take turns on the keys that they compete for.
 *
 * A key has at most one holder, and a queue. A call gets all its keys at once, when they are free
 * and it is first in their queues. A holder that needs the key of another holder releases its own,
 * and joins all queues at their ends. So any two calls have the same order in every queue, and
 * there is no deadlock.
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

type KeyQueue = { holder: KeyTurn | undefined; readonly waiting: Set<KeyTurn> }

/** What all turns of one store share. */
export class TurnQueues {
  /** By `idOfKey`. Only keys that a turn has claimed are here. */
  readonly byKey = new Map<string, KeyQueue>()
  /**
   * When the store last served a call that had a turn, in awake time, by partition. A time for each
   * key would not do, because the first call of a key may itself wait for another key of its tag.
   */
  readonly advancedAtMs = new Float64Array(Limits.partitions)
}

/** The keys that one retry loop holds or waits for. They all have the same tag. */
export class KeyTurn {
  readonly #queues: TurnQueues
  readonly #bucketName: string
  readonly #ids = new Set<string>()
  /** The key of `claimOnGuess`, until `claim` confirms it. */
  #guessedId: string | undefined
  #partition = 0
  #wait: PromiseWithResolvers<void> | undefined
  /** The turns that wait in `yieldTo` for this one. */
  readonly #yielding: KeyTurn[] = []

  constructor(queues: TurnQueues, bucketName: string) {
    this.#queues = queues
    this.#bucketName = bucketName
  }

  get hasKeys(): boolean {
    return this.#ids.size > 0
  }

  /** Defined while the turn waits for another one. Resolves when it may continue, or has left. */
  get wait(): Promise<void> | undefined {
    return this.#wait?.promise
  }

  /** Whether other turns wait for this one. */
  get isAwaited(): boolean {
    return this.#yielding.length > 0 || this.#ids.values().some((id) => this.#queues.byKey.get(id)!.waiting.size > 0)
  }

  /** When the turns that this one waits for have last advanced. */
  get advancedAtMs(): number {
    return this.#queues.advancedAtMs[this.#partition]!
  }

  recordProgress(): void {
    if (this.hasKeys) this.#queues.advancedAtMs[this.#partition] = awakeNow()
  }

  /** Adds keys to the turn. Returns whether it holds all its keys now. Otherwise it must `wait`. */
  claim(keys: readonly OwnKey[]): boolean {
    const { byKey } = this.#queues
    const ids = this.#idsOf(keys)
    if (ids.includes(this.#guessedId!)) this.#guessedId = undefined
    const added = ids.filter((id) => !this.#ids.has(id))
    // A holder passes the calls that only wait for a key, because they often wait for the holder too.
    const isHolder = this.hasKeys && this.#wait === undefined
    const isTaken = (id: string): boolean => (isHolder ? byKey.get(id)?.holder !== undefined : byKey.has(id))
    if (added.length > 0 && (this.#wait !== undefined || added.some(isTaken))) {
      added.push(...this.#ids)
      for (const id of this.#ids) this.#release(id)
      this.#wakeYielding()
      this.#wait ??= Promise.withResolvers()
    }
    for (const id of added) {
      const queue = byKey.get(id) ?? { holder: undefined, waiting: new Set() }
      byKey.set(id, queue)
      this.#ids.add(id)
      if (this.#wait === undefined) queue.holder = this
      else queue.waiting.add(this)
    }
    if (this.#wait !== undefined && added.length > 0) this.#takeIfFirst()
    return this.#wait === undefined
  }

  /**
   * Claims a key that the call has read and might write. Suppose that a setting changes, and 50
   * calls that have read it must run again. If the first of them leaves without having claimed the
   * key for a write, the others stop waiting for it.
   */
  claimOnGuess(key: OwnKey): void {
    const id = idOfKey(this.#bucketName, key)
    if (this.#ids.has(id)) return
    this.claim([key])
    this.#guessedId = id
  }

  /**
   * Makes a turn `wait` for the present holder of one of `keys`, without claiming them. It does not
   * wait for a holder that yields itself, because that could close a cycle.
   */
  yieldTo(keys: readonly OwnKey[]): void {
    const holders = this.#idsOf(keys).map((id) => this.#queues.byKey.get(id)?.holder)
    const holder = holders.find((other) => other !== undefined && other !== this && other.#wait === undefined)
    if (holder === undefined) return
    holder.#yielding.push(this)
    this.#wait = Promise.withResolvers()
  }

  /** Releases all keys, or ends the wait for them. */
  leave(): void {
    if (this.#guessedId !== undefined && this.#wait === undefined) this.#dismissGuesses(this.#guessedId)
    this.#guessedId = undefined
    for (const id of this.#ids) this.#release(id)
    this.#wakeYielding()
    this.#endWait()
  }

  #idsOf(keys: readonly OwnKey[]): string[] {
    if (keys.length > 0) this.#partition = partitionOfKey(Buffer.from(keys[0]!))
    return keys.map((key) => idOfKey(this.#bucketName, key))
  }

  /** Removes a key from the turns that wait for it, unless one of them is known to write it. */
  #dismissGuesses(id: string): void {
    const { waiting } = this.#queues.byKey.get(id)!
    if (!waiting.values().every((other) => other.#guessedId === id)) return
    for (const other of waiting) {
      other.#guessedId = undefined
      other.#release(id)
      other.#takeIfFirst()
    }
  }

  #release(id: string): void {
    const queue = this.#queues.byKey.get(id)!
    this.#ids.delete(id)
    queue.waiting.delete(this)
    if (queue.holder === this) queue.holder = undefined
    if (queue.holder !== undefined) return
    const [next] = queue.waiting
    if (next === undefined) this.#queues.byKey.delete(id)
    else next.#takeIfFirst()
  }

  /** Ends the wait of this turn if all its keys are free, and it is first in their queues. */
  #takeIfFirst(): void {
    const queues = [...this.#ids].map((id) => this.#queues.byKey.get(id)!)
    if (!queues.every(({ holder, waiting: [first] }) => holder === undefined && first === this)) return
    for (const queue of queues) {
      queue.waiting.delete(this)
      queue.holder = this
    }
    this.#endWait()
  }

  #wakeYielding(): void {
    for (const other of this.#yielding.splice(0)) other.#endWait()
  }

  #endWait(): void {
    this.#wait?.resolve()
    this.#wait = undefined
  }
}
