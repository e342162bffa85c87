/**
 * Manages the metadata on the node thread: buckets, users and tokens. A change gets a response once
 * the catalog has it and all threads use it. A single node decides changes itself. A cluster
 * decides them in its topology.
 *
 * The threads of a member have no buckets until it knows its cluster. Every request for data needs
 * a bucket, so none can derive anything from the key or the settings that the node had before.
 */
import { SunwiseError } from '../base/errors.ts'
import type { EventOf } from '../base/events.ts'
import { firstVersionWith, needsVersion } from '../cluster/cluster-version.ts'
import { bucketInForce, withBucket, withBuiltInBuckets, withoutBucket } from '../cluster/topology/buckets.ts'
import { checkRequester } from '../cluster/topology/requester.ts'
import {
  errorOfRefusal,
  isRefusal,
  type Metadata,
  type MetadataChange,
  refusal,
  type TopologyRefusal,
} from '../cluster/topology/topology.ts'
import {
  isSameUsers,
  subjectOf,
  type UserChange,
  type UserChangeResult,
  type UserSet,
  usersAfter,
} from '../cluster/topology/users.ts'
import type { Logger } from '../env.ts'
import type { RequestedBucketProperties } from '../model/bucket-shape.ts'
import type { MetadataCondition, Requester, ResolvedBucket } from '../model/requests.ts'
import { etagBaseMax, nextETagBase } from '../model/versions/strong/etag-base.ts'
import { checkBucket, checkUser } from '../server/metadata-conditions.ts'
import type { ThreadMetadata } from '../threads/messages.ts'
import type { NodeRecord } from './data-directory/node-record.ts'
import { logChanges, metadataEvents } from './monitoring/change-events.ts'

/** `unconfirmed`: names of the members that may not apply the change yet. */
export type Decision = { readonly refusal: TopologyRefusal | undefined; readonly unconfirmed: readonly string[] }

export type MetadataRegistryOptions = {
  readonly record: NodeRecord
  readonly isMember: boolean
  readonly valueBytesMax: number
  /** Decides a change, and resolves when the registry has adopted it (node-role.ts). */
  readonly decide: (change: MetadataChange) => Promise<Decision>
  /** Rejects if the store must not get its first user (node-role.ts). */
  readonly checkUsersAllowed: () => Promise<void>
  /** Sends the metadata to all threads, and resolves when all of them use it. */
  readonly changed: (metadata: ThreadMetadata) => Promise<void>
  /** Makes all shards use `etagBase` at once. */
  readonly showETagBase: () => void
  readonly logger: Logger
}

export class MetadataRegistry {
  readonly #options: MetadataRegistryOptions
  /** What the catalog has, and what the threads use. On a member, the latter may be ahead. */
  #stored: Metadata
  #current: Metadata
  #hasLearned = false
  #etagBase: number
  #usersVersion = 0
  /** Resolves when all changes so far have been stored, or have failed. */
  #queue: Promise<unknown> = Promise.resolve()

  constructor(options: MetadataRegistryOptions) {
    this.#options = options
    this.#stored = this.#current = options.record.metadata()
    this.#etagBase = this.#stored.etagBase ?? 0
  }

  /** The base that shards must use, or 0. On a member it may be ahead of the catalog. */
  get etagBase(): number {
    return this.#etagBase
  }

  /** The metadata, with the properties of buckets that were requested. */
  get current(): Metadata {
    return this.#current
  }

  /** Incremented at each change of users or tokens. */
  get usersVersion(): number {
    return this.#usersVersion
  }

  /** The metadata as threads use it. Each bucket has the value size limit currently in force. */
  get inForce(): ThreadMetadata {
    const { buckets, replicationFactor, redisBucket, users, tokens } = this.#current
    return {
      knowsStore: !this.#options.isMember || this.#hasLearned,
      buckets: buckets.map((bucket) => bucketInForce(bucket, this.#options.valueBytesMax, replicationFactor)),
      storedBuckets: { live: new Set(this.#stored.buckets.map(({ id }) => id)), below: this.#stored.nextBucketId },
      redisBucket,
      etagBase: this.#etagBase,
      clusterVersion: this.#options.record.version.active,
      users,
      tokens,
      usersVersion: this.#usersVersion,
    }
  }

  /** Once true, this stays true. */
  get hasUsers(): boolean {
    return this.#current.users.length > 0
  }

  async ensureBuiltInBuckets(): Promise<void> {
    await this.#apply((before) => {
      const after = withBuiltInBuckets(before)
      return after === before ? refusal('NO_CHANGE', 'The built-in buckets exist') : after
    })
  }

  async putBucket(
    name: string,
    properties: RequestedBucketProperties,
    requester?: Requester,
    condition?: MetadataCondition,
  ): Promise<{ bucket: ResolvedBucket; created: boolean }> {
    // Check only a newly requested limit. A stored limit that is now too large is capped instead.
    const { valueBytesMax } = properties
    if ((valueBytesMax ?? 0) > this.#options.valueBytesMax) {
      const problem = `valueBytesMax=${valueBytesMax}: it must be 1 to ${this.#options.valueBytesMax}`
      throw new SunwiseError('BAD_BUCKET', `Invalid bucket ${problem}`)
    }
    const isNamed = (bucket: { readonly name: string }): boolean => bucket.name === name
    let [created, buckets] = [false, this.#current.buckets]
    await this.#change(requester, (before) => {
      const after = checkBucket(before.buckets, name, condition) ?? withBucket(before, name, properties)
      created = !before.buckets.some(isNamed)
      buckets = (isRefusal(after) ? before : after).buckets
      return after
    })
    return {
      bucket: bucketInForce(buckets.find(isNamed)!, this.#options.valueBytesMax, this.#current.replicationFactor),
      created,
    }
  }

  async deleteBucket(name: string, requester?: Requester, condition?: MetadataCondition): Promise<void> {
    await this.#change(
      requester,
      (before) => checkBucket(before.buckets, name, condition) ?? withoutBucket(before, name),
    )
  }

  /** Makes a bucket Redis database 0. @throws CONFLICT if the cluster version is too old */
  async setRedisBucket(redisBucket: string, requester?: Requester): Promise<void> {
    await this.#change(requester, (before) => {
      if (before.redisBucket === redisBucket) return refusal('NO_CHANGE', 'This bucket is Redis database 0 already')
      if (this.#options.record.version.active >= firstVersionWith.redisBucket) return { redisBucket }
      const why = needsVersion(firstVersionWith.redisBucket)
      return refusal('NOT_PREPARED', `Cannot make the bucket "${redisBucket}" Redis database 0: ${why}`)
    })
  }

  /**
   * Makes all later ETags exceed those of the store of a backup, whose base was `backedUp`, and of
   * earlier restores (model/versions/strong/etag-base.ts).
   * @throws CONFLICT if the cluster version is too old
   */
  async raiseETags(backedUp: number, wallMs: number, requester?: Requester): Promise<void> {
    await this.#change(requester, (before) => {
      const cannot = 'Cannot keep fencing tokens growing'
      if (this.#options.record.version.active < firstVersionWith.restoredSettings) {
        const why = needsVersion(firstVersionWith.restoredSettings)
        return refusal('NOT_PREPARED', `${cannot}: ${why}`)
      }
      const etagBase = nextETagBase({ wallMs, own: before.etagBase ?? 0, backedUp })
      if (etagBase <= etagBaseMax) return { etagBase }
      return refusal('NOT_PREPARED', `${cannot}: they have reached their limit. Check the clock of this node`)
    })
  }

  async changeUsers(
    change: UserChange,
    requester?: Requester,
    condition?: MetadataCondition,
  ): Promise<UserChangeResult> {
    if (change.type === 'putUser' || this.hasUsers) await this.#options.checkUsersAllowed()
    let created = false
    const unconfirmed = await this.#change(requester, (before) => {
      const present = this.#usersOf(before)
      created = change.type === 'putUser' && !present.users.some(({ name }) => name === change.name)
      return checkUser(present.users, subjectOf(change), condition) ?? usersAfter(present, change)
    })
    return { created, unconfirmed }
  }

  /** Stores an admin on this node alone, before it serves or reaches a cluster. */
  async putFirstAdmin(name: string, passwordHash: string): Promise<void> {
    const present = this.#stored
    const refused = await this.#apply((before) =>
      usersAfter(before, { type: 'putUser', name, role: 'admin', passwordHash }),
    )
    if (refused !== undefined) throw errorOfRefusal(refused)
    logChanges(this.#options.logger, metadataEvents(present, this.#stored, undefined))
  }

  /** Gives the users of this node to a cluster that has none. */
  async proposeOwnUsers(): Promise<void> {
    await this.#options.checkUsersAllowed()
    await this.#change(undefined, (before) =>
      before.users.length > 0 ? refusal('NO_CHANGE', 'The cluster already has users') : this.#usersOf(before),
    )
  }

  /** Decides a change as a single node does: by storing it, without asking another node. */
  async decideAlone(change: MetadataChange): Promise<Decision> {
    return { refusal: await this.#apply(change, (after) => this.#useETagBase(after)), unconfirmed: [] }
  }

  /** Makes the threads use the latest metadata that the cluster has agreed on, without waiting for the disk. */
  learn(agreed: Metadata): Promise<void> {
    this.#hasLearned = true
    return this.#use(this.#metadataOf(agreed))
  }

  /** Stores a copy of the metadata of a topology that is in the catalog, and switches to its ETag base. */
  async adopt(agreed: Metadata): Promise<void> {
    // New terms of the topology may begin before this method ends.
    this.#useETagBase(agreed)
    await this.#apply(() => this.#metadataOf(agreed))
  }

  #metadataOf(agreed: Metadata): Metadata {
    const { replicationFactor, buckets, nextBucketId, redisBucket, etagBase } = agreed
    // Undefined must replace the base that this node had before it joined.
    const settings = { redisBucket, etagBase: etagBase as number }
    return { replicationFactor, buckets, nextBucketId, ...settings, ...this.#usersOf(agreed) }
  }

  #useETagBase({ etagBase = 0 }: Metadata): void {
    if (etagBase === this.#etagBase) return
    this.#etagBase = etagBase
    this.#options.showETagBase()
  }

  /** Refuses a requester that may not change a state with these users. */
  check(agreed: UserSet, requester: Requester | undefined): TopologyRefusal | undefined {
    return checkRequester(this.#usersOf(agreed), requester)
  }

  /** A node keeps its own users while its cluster has none, because it must never become open. */
  #usersOf(agreed: UserSet): UserSet {
    const { users, tokens } = agreed.users.length > 0 ? agreed : this.#current
    return { users, tokens }
  }

  async #change(requester: Requester | undefined, change: MetadataChange): Promise<Decision['unconfirmed']> {
    // A cluster may apply the change to several states. The last one counts.
    let events: readonly EventOf[] = []
    const { refusal: refused, unconfirmed } = await this.#options
      .decide((before) => {
        const changed = this.check(before, requester) ?? change(before)
        events = isRefusal(changed) ? [] : metadataEvents(before, { ...before, ...changed }, requester)
        return changed
      })
      .catch((error: SunwiseError) => {
        logChanges(this.#options.logger, events, error)
        throw error
      })
    if (refused === undefined) logChanges(this.#options.logger, events)
    if (refused !== undefined && refused.refused !== 'NO_CHANGE') throw errorOfRefusal(refused)
    return unconfirmed
  }

  #apply(
    change: (before: Metadata) => Partial<Metadata> | TopologyRefusal,
    onStored?: (after: Metadata) => void,
  ): Promise<TopologyRefusal | undefined> {
    const result = this.#queue.then(async () => {
      const before = this.#stored
      const changed = change(before)
      if (isRefusal(changed)) return changed
      const after = { ...before, ...changed }
      await this.#options.record.replaceMetadata(before, after)
      this.#stored = after
      onStored?.(after)
      await this.#use(this.#hasLearned ? this.#current : after)
      return undefined
    })
    this.#queue = result.catch(() => undefined)
    return result
  }

  #use(metadata: Metadata): Promise<void> {
    if (!isSameUsers(this.#current, metadata)) this.#usersVersion++
    this.#current = metadata
    return this.#options.changed(this.inForce)
  }
}
