/** Runs data commands on a copy of their keys, and collects what they change. */
import { noBytes } from '../../base/bytes.ts'
import { SeededRandom } from '../../base/seeded-random.ts'
import { RedisLimits } from '../../config.ts'
import { hashContentType, setContentType, withoutIndex } from '../versions/collection-format.ts'
import { DefaultType } from '../versions/content-types.ts'
import type { Content } from '../versions/mutation.ts'
import { Collection, type CollectionEdit } from './collection.ts'
import type { CollectionType } from './collection-json.ts'
import { Refusal, type Reply, replyBytes } from './reply.ts'
import { typeOf, wrongType } from './values.ts'
import { WorkCost, WorkMeter } from './work.ts'

/** Runs a command whose arity has been checked. If it throws a Refusal, the command changes nothing. */
export type CommandHandler = (keyspace: Keyspace, args: readonly string[]) => Reply

export type KeyspaceOptions = {
  /** The current time in milliseconds since 1970. All commands of the keyspace see the same time. */
  readonly nowMs: number
  /** How far `nowMs` and the expiries of keys are ahead of the times in commands. Default: 0. */
  readonly storeTimeOffsetMs?: number
  readonly valueBytesMax: number
  /** The default time to live of the bucket, if it has one. */
  readonly ttlMs?: number | undefined
  /** Decides which members commands like SPOP choose. */
  readonly seed: number
  /** Returns the live value that a key has before the first command. @throws Refusal */
  readonly contentOf: (key: string) => Content | undefined
  /** Limit on the work of all commands together. The default is `RedisLimits.workUnitsMax`. */
  readonly unitsMax?: number
}

/** What a key holds besides its value. */
export type Head = Pick<Content, 'contentType' | 'expiresAtMs'>

export const replyTooLarge = new Refusal(
  `ERR the command would read or return more than ${RedisLimits.replyBytesMax} bytes; ask for less at a time`,
  'too_large',
)

/** Stands for the value of an edited collection until its bytes are needed. */
const notEncoded = new Uint8Array(0)

/**
 * The next value of a key that was absent, and that commands have created and deleted again. It has
 * expired, so the store keeps no value. But it counts as a change, which a client may be watching for.
 */
export const vanished: Content = { expiresAtMs: 1e11, contentType: DefaultType.bytes, value: noBytes }

export class Keyspace {
  readonly nowMs: number
  readonly storeTimeOffsetMs: number
  readonly valueBytesMax: number
  /** The expiry of a key that a command creates or replaces without giving one. 0 means never. */
  readonly defaultExpiryMs: number
  /** All commands share one work meter, because nothing else runs on the thread between them. */
  readonly work: WorkMeter
  readonly #options: KeyspaceOptions
  /**
   * The changes of finished commands, and in `#pending` those of the running command. Both maps are
   * created on demand.
   */
  #changes: Map<string, Content | undefined> | undefined
  #pending: Map<string, Content | undefined> | undefined
  /** Functions that apply the running command's edits to collections, once the command succeeds. */
  #pendingEdits: (() => void)[] | undefined
  /** The hashes and sets that commands have used, by key. */
  #collections: Map<string, Collection> | undefined
  /** The keys that a command has deleted after an earlier one had written them. */
  #undone: Set<string> | undefined
  #random: SeededRandom | undefined

  constructor(options: KeyspaceOptions) {
    this.#options = options
    this.nowMs = options.nowMs
    this.storeTimeOffsetMs = options.storeTimeOffsetMs ?? 0
    this.valueBytesMax = options.valueBytesMax
    this.defaultExpiryMs = options.ttlMs === undefined ? 0 : Math.floor(options.nowMs) + options.ttlMs
    this.work = new WorkMeter(options.unitsMax)
  }

  /** The new value of each changed key. Undefined: it was deleted. */
  get changes(): ReadonlyMap<string, Content | undefined> {
    for (const key of this.#collections?.keys() ?? noKeys) this.#encode(key)
    return this.#changes ?? noChanges
  }

  /** Like `changes`, for a strong bucket, where an absent key can have `vanished`. */
  get strongChanges(): ReadonlyMap<string, Content | undefined> {
    if (this.#undone === undefined) return this.changes
    const changes = new Map(this.changes)
    for (const key of this.#undone)
      if (changes.get(key) === undefined && this.#options.contentOf(key) === undefined) changes.set(key, vanished)
    return changes
  }

  /**
   * Runs a command whose arity has been checked. The command changes nothing if its reply is an
   * error. If `work` is exhausted afterwards, the caller must drop the changes of a transaction or
   * script.
   */
  run(
    command: { readonly run: CommandHandler },
    args: readonly string[],
    replyBytesMax: number = RedisLimits.replyBytesMax,
  ): Reply {
    this.#pending = undefined
    this.#pendingEdits = undefined
    try {
      const reply = command.run(this, args)
      if (replyBytes(reply) > replyBytesMax) return replyTooLarge
      this.#commit()
      return reply
    } catch (thrown) {
      if (thrown instanceof Refusal) return thrown
      throw thrown
    }
  }

  #commit(): void {
    if (this.#pending === undefined) return
    if (this.#pendingEdits !== undefined) for (const apply of this.#pendingEdits) apply()
    if (this.#collections !== undefined) for (const [key, content] of this.#pending) this.#forgetReplaced(key, content)
    if (this.#changes === undefined) this.#changes = this.#pending
    else for (const [key, content] of this.#pending) this.#change(this.#changes, key, content)
  }

  #change(changes: Map<string, Content | undefined>, key: string, content: Content | undefined): void {
    if (content === undefined && changes.get(key) !== undefined) {
      this.#undone ??= new Set()
      this.#undone.add(key)
    }
    changes.set(key, content)
  }

  /**
   * Drops a key's collection if `next` replaces the value. An edit of the collection or a
   * new expiry keeps it valid.
   */
  #forgetReplaced(key: string, next: Content | undefined): void {
    if (!this.#collections!.has(key) || next?.value === notEncoded) return
    if (next?.value !== this.#committed(key)?.value) this.#collections!.delete(key)
  }

  #committed(key: string): Content | undefined {
    return this.#changes?.has(key) ? this.#changes.get(key) : this.#options.contentOf(key)
  }

  #encode(key: string): void {
    const content = this.#changes?.get(key)
    if (content?.value !== notEncoded) return
    this.#changes!.set(key, { ...content, value: this.#collections!.get(key)!.encode() })
    // A later edit starts from these bytes, so that no change is encoded twice.
    this.#collections!.delete(key)
  }

  // Methods for command handlers. A handler charges `work` for the value bytes that it reads.

  /** Returns the type and the expiry of a key. Unlike `get`, it never encodes a collection. */
  headOf(key: string): Head | undefined {
    return this.find(key)
  }

  has(key: string): boolean {
    return this.find(key) !== undefined
  }

  get(key: string): Content | undefined {
    this.#encode(key)
    return this.find(key)
  }

  /** @throws Refusal if the key has another type. */
  getString(key: string): Content | undefined {
    const content = this.find(key)
    if (content !== undefined && typeOf(content) !== 'string') throw wrongType
    return content
  }

  /** Sets the content of a key. Content that is undefined or has expired deletes the key. */
  set(key: string, content: Content | undefined): void {
    if (content !== undefined) this.checkSize(withoutIndex(content.contentType, content.value).length)
    const isExpired = content !== undefined && content.expiresAtMs !== 0 && content.expiresAtMs <= this.nowMs
    this.#pending ??= new Map()
    this.#pending.set(key, isExpired ? undefined : content)
  }

  /**
   * Like `set`, for a value that comes from the store instead of the request. Charges the work
   * meter for writing the value, unless an earlier command already writes the same value.
   */
  rewrite(key: string, content: Content): void {
    if (this.#changes?.get(key)?.value !== content.value) this.work.spend(WorkCost.byte * content.value.length)
    this.set(key, content)
  }

  /** Changes the expiry of a key that exists. 0 means never. */
  setExpiry(key: string, expiresAtMs: number): void {
    const { contentType, value } = this.find(key)!
    this.rewrite(key, { expiresAtMs, contentType, value })
  }

  /** Returns a hash or a set, which is empty if the key has no value. @throws Refusal if it has another type. */
  getCollection(key: string, type: CollectionType): Collection {
    const content = this.find(key)
    if (content !== undefined && typeOf(content) !== type) throw wrongType
    const known = this.#collections?.get(key)
    if (known?.type === type) return known
    const collection = new Collection(type, content?.value, this.work)
    this.#collections ??= new Map()
    this.#collections.set(key, collection)
    return collection
  }

  /** Edits a collection when the running command has succeeded. If no fields remain, the key is deleted. */
  edit(key: string, type: CollectionType, edit: CollectionEdit): void {
    const collection = this.getCollection(key, type)
    const { size, bytes, apply } = collection.plan(edit)
    if (size === 0) return this.set(key, undefined)
    this.checkSize(bytes)
    const current = this.find(key)
    if (current?.value !== notEncoded) collection.payForEncoding(bytes)
    const expiresAtMs = current?.expiresAtMs ?? this.defaultExpiryMs
    this.set(key, { expiresAtMs, contentType: contentTypeOf(type), value: notEncoded })
    this.#pendingEdits ??= []
    this.#pendingEdits.push(apply)
  }

  /** Replaces whatever a key holds by a new collection with the default expiry. */
  replace(key: string, type: CollectionType, fields: CollectionEdit): void {
    const collection = new Collection(type, undefined, this.work)
    const { size, bytes, apply } = collection.plan(fields)
    if (size === 0) return this.set(key, undefined)
    this.checkSize(bytes)
    collection.payForEncoding(bytes)
    apply()
    this.set(key, { expiresAtMs: this.defaultExpiryMs, contentType: contentTypeOf(type), value: collection.encode() })
  }

  /** Refuses a value of this size. Call it before building one that may be huge. */
  checkSize(bytes: number): void {
    if (bytes <= this.valueBytesMax) return
    throw new Refusal(
      `ERR the value would have ${bytes} bytes, and the limit is ${this.valueBytesMax} (--value-max)`,
      'too_large',
    )
  }

  get random(): SeededRandom {
    this.#random ??= new SeededRandom(this.#options.seed)
    return this.#random
  }

  /** Returns the current content of a key. Every read goes through this method. The value may be `notEncoded`. */
  protected find(key: string): Content | undefined {
    return this.#pending?.has(key) ? this.#pending.get(key) : this.#committed(key)
  }
}

const contentTypeOf = (type: CollectionType): string => (type === 'hash' ? hashContentType : setContentType)
const noChanges: ReadonlyMap<string, Content | undefined> = new Map()
const noKeys: readonly string[] = []
