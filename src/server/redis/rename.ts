/**
 * Runs a RENAME that cannot be atomic, because its keys have different slots or its bucket merges.
 * The bucket must have `nonAtomicMulti`. For example, `RENAME old new` takes three requests:
 *
 * 1. Read `old`.
 * 2. Put its value and expiry into `new`, which replaces whatever that key has.
 * 3. Delete `old`.
 *
 * Other clients can see both keys after step 2. If step 3 fails, both stay, and the reply is UNKNOWN.
 * The copy is never rolled back, because another client may have deleted the source meanwhile.
 *
 * In a strong bucket, step 1 locks the source's slot until step 3, as a script does
 * (model/versions/strong/slot-locks.ts). So a concurrent write of `old` waits, and then finds no
 * key. The lock can expire, and therefore the delete also requires the ETag that was read. A merging
 * bucket has neither locks nor conditions, so step 3 can remove a write that step 1 did not see.
 */
import { SunwiseError } from '../../base/errors.ts'
import { editOf } from '../../buckets/merging/values.ts'
import { levelCodeOf } from '../../cluster/quorum.ts'
import { toBytes } from '../../model/redis/binary-text.ts'
import type { Args } from '../../model/redis/command.ts'
import { noSuchKey } from '../../model/redis/commands/keys.ts'
import { ok, Refusal, type Reply } from '../../model/redis/reply.ts'
import type {
  ReadResponse,
  ResolvedBucket,
  ResponseValue,
  TransactionResponse,
  TransactOperation,
  TransactRequestOptions,
  WriteOperation,
} from '../../model/requests.ts'
import { bareMutation } from '../../model/versions/mutation.ts'
import { countDropped } from '../../os/free-memory.ts'
import { settled } from '../../os/settled.ts'
import { checkStillAllowed } from './calls.ts'
import type { RedisClient } from './client.ts'
import { checkAllowsNonAtomic, findBucket } from './databases.ts'
import { crossSlot, notWritten, refusalOf } from './errors.ts'
import { expiryOptionsOf, readOptionsOf, writeOptionsOf } from './store-options.ts'

/**
 * A larger value is dropped, and read again as heavy work (heavy-work.ts). No budget counts the
 * value, so a user could otherwise fill the memory with many short commands.
 */
export const lightValueBytesMax = 64 * 1024

const sourceChanged = new Refusal(
  'UNKNOWN RENAME copied the key, but did not delete it, because another client changed it meanwhile. Read both keys',
)

/** Rejects with a Refusal or a SunwiseError. */
export async function renameByCopy(client: RedisClient, [, from, to]: Args): Promise<Reply> {
  const problem =
    findBucket(client)?.conflict === 'merge'
      ? 'ERR RENAME cannot be atomic, because its bucket merges. Use a strong bucket'
      : `${crossSlot.text}, so RENAME cannot be atomic. Give its keys one {tag}`
  const bucket = checkAllowsNonAtomic(client, `${problem}. To rename by copy and delete`)
  const attempt = (valueBytesMax: number): Promise<Reply | undefined> => {
    const Kind = bucket.consistency === 'strong' ? StrongRename : MergingRename
    return new Kind(client, bucket, from!, to!).run(valueBytesMax)
  }
  const reply = await attempt(lightValueBytesMax)
  return reply ?? (await client.server.heavyWork.run(client, () => attempt(Number.POSITIVE_INFINITY)))!
}

/** One attempt of a RENAME. Each kind of bucket has a subclass. */
abstract class Rename {
  protected readonly client: RedisClient
  protected readonly bucket: ResolvedBucket
  protected readonly source: Uint8Array
  readonly #destination: Uint8Array
  readonly #isSameKey: boolean

  constructor(client: RedisClient, bucket: ResolvedBucket, from: string, to: string) {
    this.client = client
    this.bucket = bucket
    this.source = toBytes(from)
    this.#destination = toBytes(to)
    this.#isSameKey = from === to
  }

  protected abstract readSource(): Promise<ReadResponse>
  /** Returns the write that replaces a key's value by this one. */
  protected abstract replacementOf(stored: ResponseValue): Omit<WriteOperation, 'key'>
  protected abstract deleteSource(read: ReadResponse): Promise<unknown>

  /** Returns undefined, and changes nothing, if the value is larger than `valueBytesMax`. */
  async run(valueBytesMax: number): Promise<Reply | undefined> {
    checkStillAllowed(this.client, 'write')
    const read = await this.readSource().catch((error: SunwiseError) => Promise.reject(notWritten(error)))
    const [stored] = read.values
    if (stored === undefined) return noSuchKey
    if (this.#isSameKey) return ok
    if (stored.value.length > valueBytesMax) {
      countDropped(stored.value.length)
      return undefined
    }
    checkStillAllowed(this.client, 'write')
    await this.#copy(stored)
    try {
      checkStillAllowed(this.client, 'write')
      await this.deleteSource(read)
      return ok
    } catch (thrown) {
      return this.#replyAfterCopy(stored, thrown)
    }
  }

  #copy(stored: ResponseValue): Promise<unknown> {
    const { client, bucket } = this
    const options = {
      ...writeOptionsOf(client),
      ...expiryOptionsOf(stored.expiresAtMs),
      contentType: stored.contentType,
      // The keys may be in different logs, and a power cut must not keep the delete but lose the copy.
      durability: 'sync',
    } as const
    const write = { ...this.replacementOf(stored), key: this.#destination, options }
    return settled((done) => client.server.services.router.mutate(bucket, write, done))
  }

  /** Returns the reply if the delete has failed. It is never TRYAGAIN, because the destination has changed. */
  #replyAfterCopy({ expiresAtMs = Number.POSITIVE_INFINITY }: ResponseValue, thrown: unknown): Reply {
    if (thrown instanceof SunwiseError && thrown.code === 'PRECONDITION_FAILED') {
      // A source that has only expired needs no delete, and its copy has expired too.
      const isGone = thrown.extra?.['etag'] === undefined
      return isGone && expiresAtMs <= this.client.server.services.clock.epochMs() ? ok : sourceChanged
    }
    return new Refusal(`UNKNOWN RENAME copied the key, but may not have deleted it: ${refusalOf(thrown).text}`)
  }
}

class StrongRename extends Rename {
  readonly #lockId = Math.floor(Math.random() * Number.MAX_SAFE_INTEGER)
  #mayHoldLock = false

  override async run(valueBytesMax: number): Promise<Reply | undefined> {
    try {
      return await super.run(valueBytesMax)
    } finally {
      if (this.#mayHoldLock) this.#releaseLock()
    }
  }

  protected async readSource(): Promise<ReadResponse> {
    this.#mayHoldLock = true
    const { results } = await this.#transact({ op: 'get', key: this.source }, readOptionsOf(this.client), 'acquire')
    return (results[0] as { readonly response: ReadResponse }).response
  }

  protected replacementOf({ value }: ResponseValue): Omit<WriteOperation, 'key'> {
    return { op: 'put', value }
  }

  protected async deleteSource({ etag }: ReadResponse): Promise<void> {
    const operation = { op: 'delete', key: this.source, options: { ifMatch: [etag!] } } as const
    await this.#transact(operation, writeOptionsOf(this.client), 'release')
    this.#mayHoldLock = false
  }

  /** Also runs for a client that has disconnected. If the request fails, the lock expires. */
  #releaseLock(): void {
    const operation = { op: 'check', key: this.source, options: {} } as const
    this.#transact(operation, { user: this.client.caller?.name }, 'release').catch(() => {})
  }

  #transact(
    operation: TransactOperation,
    own: TransactRequestOptions,
    lock: 'acquire' | 'release',
  ): Promise<TransactionResponse> {
    const options = { ...own, slotLock: { id: this.#lockId, ends: lock === 'release' } }
    return settled((done) => this.client.server.services.router.transact(this.bucket, [operation], options, done))
  }
}

class MergingRename extends Rename {
  protected readSource(): Promise<ReadResponse> {
    const { client, bucket } = this
    // One replica may lack acknowledged writes, which the delete would then remove.
    const r = levelCodeOf(bucket.r) === 1 ? 'prefer-quorum' : bucket.r
    // The stored form would turn the JSON values of a map into strings.
    const options = { ...readOptionsOf(client), isStoredForm: false, r } as const
    return settled((done) => client.server.services.router.get(bucket, this.source, options, done))
  }

  /** Sends an edit, because the size limit of a put counts the escapes of binary fields in the JSON. */
  protected replacementOf({ value, contentType }: ResponseValue): Omit<WriteOperation, 'key'> {
    const hasExpiry = true
    const edit = editOf({ ...bareMutation('put', value), contentType }, hasExpiry)
    if (edit instanceof SunwiseError) throw edit
    return { op: 'edit', edit }
  }

  protected deleteSource(): Promise<unknown> {
    const write = { op: 'delete', key: this.source, options: writeOptionsOf(this.client) } as const
    return settled((done) => this.client.server.services.router.mutate(this.bucket, write, done))
  }
}
