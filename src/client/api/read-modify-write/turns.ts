/**
 * Lets the calls of one store take turns on the keys that they compete for.
 *
 * A key has at most one holder, and a queue. A call gets all its keys at once, when they are free
 * and it is first in their queues. A holder that needs the key of another holder releases its own,
 * and joins all queues at their ends. So any two calls have the same order in every queue, and
 * there is no deadlock.
 *
 * A key that a function has read only with a separate call has a second queue, for which no other
 * call waits. That read may belong to another caller, and the function may need a pool of the
 * application that an `update` occupies. So that update must not wait for the function.
 *
 * Turns only save repeats. The conditions of a write keep it correct, also against other processes.
 */
import { Limits } from '../../../config.ts'
import { partitionOfKey } from '../../../model/slots.ts'
import { awakeNow } from '../back-pressure/time-limit.ts'
import type { OwnKey } from '../to-bytes.ts'

const beyondAscii = /[\u0080-\uffff]/

/** Returns a text that is equal for equal keys of one bucket. It has one character for each byte of the key. */
export const idOfKey = (bucketName: string, key: OwnKey): string =>
  `${bucketName}/${typeof key === 'string' && !beyondAscii.test(key) ? key : Buffer.from(key).toString('latin1')}`

/** Most keys never have a waiting turn, so `waiting` is created for the first one. */
type KeyQueue = { readonly id: string; holder: KeyTurn | undefined; waiting: Set<KeyTurn> | undefined }

const firstIn = ({ waiting }: KeyQueue): KeyTurn | undefined => waiting?.values().next().value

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
  #claimed: KeyQueue[] = []
  /** The key of `claimOnGuess`, until `claim` confirms it. */
  #guessedId: string | undefined
  #partition: number | undefined
  #wait: PromiseWithResolvers<void> | undefined
  /** The turns that wait in `yieldTo` for this one. */
  #yielding: KeyTurn[] | undefined

  constructor(queues: TurnQueues, bucketName: string) {
    this.#queues = queues
    this.#bucketName = bucketName
  }

  get hasKeys(): boolean {
    return this.#claimed.length > 0
  }

  /** Defined while the turn waits for another one. Resolves when it may continue, or has left. */
  get wait(): Promise<void> | undefined {
    return this.#wait?.promise
  }

  /** Whether other turns wait for this one. */
  get isAwaited(): boolean {
    return this.#yielding !== undefined || this.#claimed.some((queue) => firstIn(queue) !== undefined)
  }

  /** When the turns that this one waits for have last advanced. */
  get advancedAtMs(): number {
    return this.#queues.advancedAtMs[this.#partition ?? 0]!
  }

  recordProgress(): void {
    if (this.hasKeys) this.#queues.advancedAtMs[this.#partition!] = awakeNow()
  }

  /** Adds keys to the turn. Returns whether it holds all its keys now. Otherwise it must `wait`. */
  claim(keys: readonly OwnKey[], separatelyRead?: readonly OwnKey[]): boolean {
    const { byKey } = this.#queues
    const ids = this.#idsOf(keys)
    // No name of a bucket begins with a slash.
    if (separatelyRead !== undefined) for (const id of this.#idsOf(separatelyRead)) ids.push(`/${id}`)
    // A holder passes the calls that only wait for a key, because they often wait for the holder too.
    const isHolder = this.hasKeys && this.#wait === undefined
    let mustWait = false
    for (const id of ids) {
      if (id === this.#guessedId) this.#guessedId = undefined
      const queue = byKey.get(id)
      if (this.#isIn(queue)) continue
      mustWait ||= this.#wait !== undefined || (isHolder ? queue?.holder : queue) !== undefined
    }
    if (mustWait) {
      ids.push(...this.#claimed.map(({ id }) => id))
      this.#releaseAll()
      this.#wait ??= Promise.withResolvers()
    }
    for (const id of ids) this.#join(id)
    if (mustWait) this.#takeIfFirst()
    return this.#wait === undefined
  }

  /**
   * Claims a key that the call has read and might write. Suppose that a setting changes, and 50
   * calls that have read it must run again. If the first of them leaves without having claimed the
   * key for a write, the others stop waiting for it.
   */
  claimOnGuess(key: OwnKey): void {
    const id = idOfKey(this.#bucketName, key)
    if (this.#isIn(this.#queues.byKey.get(id))) return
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
    holder.#yielding ??= []
    holder.#yielding.push(this)
    this.#wait = Promise.withResolvers()
  }

  /** Releases all keys, or ends the wait for them. */
  leave(): void {
    if (this.#guessedId !== undefined && this.#wait === undefined) this.#dismissGuesses(this.#guessedId)
    this.#guessedId = undefined
    this.#releaseAll()
    this.#endWait()
  }

  #idsOf(keys: readonly OwnKey[]): string[] {
    if (keys.length > 0) this.#partition ??= partitionOfKey(Buffer.from(keys[0]!))
    return keys.map((key) => idOfKey(this.#bucketName, key))
  }

  #isIn(queue: KeyQueue | undefined): boolean {
    return queue !== undefined && (queue.holder === this || queue.waiting?.has(this) === true)
  }

  /** Takes a key, or joins its queue if the turn waits. */
  #join(id: string): void {
    const { byKey } = this.#queues
    const known = byKey.get(id)
    if (this.#isIn(known)) return
    const queue = known ?? { id, holder: undefined, waiting: undefined }
    if (known === undefined) byKey.set(id, queue)
    this.#claimed.push(queue)
    if (this.#wait === undefined) queue.holder = this
    else queue.waiting = (queue.waiting ?? new Set<KeyTurn>()).add(this)
  }

  /** Removes a key from the turns that wait for it, unless one of them is known to write it. */
  #dismissGuesses(id: string): void {
    const queue = this.#queues.byKey.get(id)!
    if (queue.waiting?.values().every((other) => other.#guessedId === id) !== true) return
    for (const other of queue.waiting) {
      other.#guessedId = undefined
      other.#claimed = other.#claimed.filter((claimed) => claimed !== queue)
      other.#release(queue)
      other.#takeIfFirst()
    }
  }

  /** Releases all keys, and wakes the turns that yield to this one. */
  #releaseAll(): void {
    for (const queue of this.#claimed) this.#release(queue)
    this.#claimed = []
    if (this.#yielding !== undefined) for (const other of this.#yielding) other.#endWait()
    this.#yielding = undefined
  }

  #release(queue: KeyQueue): void {
    queue.waiting?.delete(this)
    if (queue.holder === this) queue.holder = undefined
    if (queue.holder !== undefined) return
    const next = firstIn(queue)
    if (next === undefined) this.#queues.byKey.delete(queue.id)
    else next.#takeIfFirst()
  }

  /** Ends the wait of this turn if all its keys are free, and it is first in their queues. */
  #takeIfFirst(): void {
    if (!this.#claimed.every((queue) => queue.holder === undefined && firstIn(queue) === this)) return
    for (const queue of this.#claimed) {
      queue.waiting!.delete(this)
      queue.holder = this
    }
    this.#endWait()
  }

  #endWait(): void {
    this.#wait?.resolve()
    this.#wait = undefined
  }
}
