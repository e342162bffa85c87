/**
 * What a node stores about itself in its catalog. The rows are JSON: there are few, they are small,
 * and people may have to read them.
 *
 *   version       { active, prepared }: cluster/cluster-version.ts
 *   identity      { nodeId, clusterId, clusterKey (base64) }
 *                 written at the first start, and again when the node joins a cluster
 *   log           { generation, shards, segmentBytes, secret: { low, high },
 *                 retired: [generation ...], positionOffset }
 *   actor         { low, high, device, inode, catalogInode, catalogBornMs }
 *                 the id under which this node assigns dots
 *   unsynced      { since }
 *                 present while acknowledged writes may not be on stable storage
 *   ends          { generation, ends: [{ sequence, bytes } ...] }
 *                 the end of each shard's log, from a clean stop or a checkpoint to the next start
 *   synced        how far each shard's log is synced: engine/storage/log/synced-ends.ts
 *   file/PATH     a file of the log: log-files.ts
 *   row/, table/, flushed/
 *                 tables: table-manifest.ts, table-stats.ts and table-catalog.ts in engine/storage/tables/
 *   buckets/NAME  { id, consistency, r, w, ... }
 *                 on a cluster member a copy of the topology's buckets
 *   bucketId      { next }
 *   settings      { redisBucket, etagBase }
 *                 from cluster version 2 on. On a cluster member a copy, like the buckets
 *   users         { users: [{ name, role, ... }], tokens: [{ id, user, ... }] }
 *                 on a cluster member a copy, like the buckets. It has hashes, but no secrets
 *   founder       the node that this one has let found a cluster: member/lifecycle/founder-vote.ts
 *   foundedEmpty  { expectedBy: { clusterId, address } }: member/lifecycle/empty-founding.ts
 *   joining       {}   present once the node was configured to join a cluster
 *   member        {}   present once the node was a member of its cluster
 *   lost          partitions that may lack data: cluster/repair/resync-list.ts
 *   runs          this node's latest runs: cluster/repair/run-history.ts
 *   progress      what it has seen of other members: cluster/repair/peer-progress.ts
 *   time          the store time and its offset: cluster/time/time-agreement.ts
 *   topology/     the topology log of a member: cluster/topology/topology-log-store.ts
 */

import { badRow } from '../../base/errors.ts'
import { ClusterVersion, unsupportedDirectory, versionRowKey } from '../../cluster/cluster-version.ts'
import { timeRowKey } from '../../cluster/time/time-agreement.ts'
import type { Metadata } from '../../cluster/topology/topology.ts'
import { impliedInVersion1 } from '../../cluster/topology/topology-shapes.ts'
import { noUsers, type UserSet } from '../../cluster/topology/users.ts'
import { Limits } from '../../config.ts'
import type { LogPosition, LogSecret } from '../../engine/storage/log/log-group.ts'
import { recordedEnds } from '../../engine/storage/log/synced-ends.ts'
import type { Catalog, CatalogEdit } from '../../env.ts'
import type { EmptyFounding } from '../../member/lifecycle/empty-founding.ts'
import type { TopologyBucket } from '../../model/bucket-shape.ts'
import { redisBucketName } from '../../model/names.ts'
import { settled } from '../../os/settled.ts'

export type Identity = {
  readonly nodeId: string
  readonly clusterId: string
  readonly clusterKey: string
}

export type LogRow = {
  readonly generation: number
  readonly shards: number
  readonly segmentBytes: number
  /** Seals the log groups of all generations: see engine/storage/log/log-group.ts. */
  readonly secret: LogSecret
  /** Generations that a newer one replaced. Their files may still exist. */
  readonly retired: readonly number[]
  /**
   * Added to the sum of the shards' log positions, so that it continues from earlier generations.
   * Absent in the first generation.
   */
  readonly positionOffset?: number
}

export type ActorRow = {
  readonly low: number
  readonly high: number
  /** Device and inode of the data directory. Other numbers mean a copy or a restore. */
  readonly device: number
  readonly inode: number
  /** Inode and birth time of the catalog file. Other values mean a restore. */
  readonly catalogInode: number
  readonly catalogBornMs: number
}

const topologyRowKey = 'topology/topology'
const settingsRowKey = 'settings'
const emptyFoundingRowKey = 'foundedEmpty'

/** Forgets the clean stop, so that the next start can tell whether this process run had one. */
export const startEdit: CatalogEdit = { op: 'delete', key: 'ends' }

function put(key: string, row: unknown): CatalogEdit {
  return { op: 'put', key, value: new TextEncoder().encode(JSON.stringify(row)) }
}

type Settings = { readonly redisBucket: string; readonly etagBase?: number | undefined }

export function settingsEdit(settings: Settings): CatalogEdit {
  return put(settingsRowKey, settings)
}

/** Reads and writes the rows. A write is durable when its promise resolves. */
export class NodeRecord {
  readonly #catalog: Catalog
  /** Rows must have the formats of its active version. */
  readonly version: ClusterVersion

  /** @throws CATALOG_CORRUPT */
  constructor(catalog: Catalog) {
    this.#catalog = catalog
    this.version = new ClusterVersion(catalog)
  }

  /**
   * Call this before anything else reads or changes the directory.
   * @throws DIRECTORY_UNUSABLE if this build does not support its cluster version
   */
  static open(catalog: Catalog, directory: string): NodeRecord {
    const record = new NodeRecord(catalog)
    const isNew = record.version.active === 0 && catalog.get('identity') === undefined
    const refusal = isNew ? undefined : unsupportedDirectory(directory, record.version)
    if (refusal !== undefined) throw refusal
    return record
  }

  get identity(): Identity | undefined {
    return this.#read<Identity>('identity')
  }

  get log(): LogRow | undefined {
    return this.#read<LogRow>('log')
  }

  get actor(): ActorRow | undefined {
    return this.#read<ActorRow>('actor')
  }

  get isUnsynced(): boolean {
    return this.#catalog.get('unsynced') !== undefined
  }

  /**
   * Returns where each shard's log of this generation ended at the last clean stop. Returns
   * undefined if the last stop was not clean.
   */
  cleanEnds(generation: number): readonly LogPosition[] | undefined {
    const row = this.#read<{ generation: number; ends: LogPosition[] }>('ends')
    return row?.generation === generation ? row.ends : undefined
  }

  /** Returns up to where each shard's log of this generation is known to be on stable storage. */
  syncedEnds(generation: number): readonly LogPosition[] | undefined {
    // Read this row also after a clean stop, so that its damage is reported like that of any other.
    const recorded = recordedEnds(this.#catalog, generation)
    return this.cleanEnds(generation) ?? recorded
  }

  metadata(): Metadata {
    const buckets = this.#catalog.scan('buckets/').map(([, bytes]) => this.#parse<TopologyBucket>('buckets', bytes))
    return {
      // A member takes the factor from its topology.
      replicationFactor: Limits.replicationFactorDefault,
      buckets: buckets.sort((a, b) => a.id - b.id),
      // Ids are assigned in order and never reused.
      nextBucketId: this.#read<{ next: number }>('bucketId')?.next ?? 1,
      ...(this.#read<Pick<Metadata, 'redisBucket' | 'etagBase'>>(settingsRowKey) ?? {
        redisBucket: impliedInVersion1.redisBucket,
      }),
      ...(this.#read<UserSet>('users') ?? noUsers),
    }
  }

  putIdentity(identity: Identity): Promise<void> {
    return this.#commit([put('identity', identity)])
  }

  /** Stores the identity of a node that begins a new store, and the settings of that store. */
  putNewStore(identity: Identity): Promise<void> {
    return this.#commit([put('identity', identity), settingsEdit({ redisBucket: redisBucketName })])
  }

  /** Whether the node has a cluster topology. */
  get isMember(): boolean {
    return this.#catalog.get(topologyRowKey) !== undefined
  }

  get isJoining(): boolean {
    return this.#catalog.get('joining') !== undefined
  }

  /** Whether the node was ever a member in its topology. */
  get wasMember(): boolean {
    return this.#catalog.get('member') !== undefined
  }

  putMember(): Promise<void> {
    return this.#commit([put('member', {})])
  }

  get emptyFounding(): EmptyFounding | undefined {
    return this.#read<EmptyFounding>(emptyFoundingRowKey)
  }

  putEmptyFounding(founding: EmptyFounding): Promise<void> {
    return this.#commit([put(emptyFoundingRowKey, founding)])
  }

  deleteEmptyFounding(): Promise<void> {
    return this.#commit([{ op: 'delete', key: emptyFoundingRowKey }])
  }

  /** Stores the identity of a node that was configured to join a cluster. */
  putJoining(identity: Identity): Promise<void> {
    return this.#commit([put('identity', identity), put('joining', {})])
  }

  /** Stores the difference between two states of the metadata. */
  replaceMetadata(
    before: Metadata,
    { buckets, nextBucketId: next, redisBucket, etagBase, users, tokens }: Metadata,
  ): Promise<void> {
    const names = new Set(buckets.map(({ name }) => name))
    const gone = before.buckets.filter(({ name }) => !names.has(name))
    const unchanged = new Set(before.buckets)
    const changed = buckets.filter((bucket) => !unchanged.has(bucket))
    const hasSameSettings = redisBucket === before.redisBucket && etagBase === before.etagBase
    const hasSameUsers = users === before.users && tokens === before.tokens
    return this.#commit([
      ...gone.map(({ name }) => ({ op: 'delete' as const, key: `buckets/${name}` })),
      ...changed.map((bucket) => put(`buckets/${bucket.name}`, bucket)),
      put('bucketId', { next }),
      ...(hasSameSettings ? [] : [settingsEdit({ redisBucket, etagBase })]),
      ...(hasSameUsers ? [] : [put('users', { users, tokens })]),
    ])
  }

  /** Writes the log row and other edits in one commit. */
  putLog(log: LogRow, edits: readonly CatalogEdit[] = []): Promise<void> {
    return this.#commit([...edits, put('log', log)])
  }

  /** Writes the actor row and other edits in one commit. */
  putActor(actor: ActorRow, edits: readonly CatalogEdit[] = []): Promise<void> {
    return this.#commit([...edits, put('actor', actor)])
  }

  recordUnsynced(sinceMs: number): Promise<void> {
    return this.#commit([put('unsynced', { since: sinceMs })])
  }

  /** Records a clean stop: all data is on stable storage, and the logs end at `ends`. */
  recordCleanStop(generation: number, ends: readonly LogPosition[]): Promise<void> {
    return this.#commit([{ op: 'delete', key: 'unsynced' }, put('ends', { generation, ends })])
  }

  /**
   * Fills the catalog of a checkpoint in one commit. Without `ends`, recovery would take damage at
   * the end of a log for an interrupted write, and drop it silently.
   */
  putCheckpoint(
    identity: Identity,
    log: LogRow,
    ends: readonly LogPosition[],
    edits: readonly CatalogEdit[],
  ): Promise<void> {
    return this.putLog(log, [...edits, put('identity', identity), put('ends', { generation: log.generation, ends })])
  }

  #read<Row>(key: string): Row | undefined {
    const bytes = this.#catalog.get(key)
    return bytes === undefined ? undefined : this.#parse<Row>(key, bytes)
  }

  #parse<Row>(key: string, bytes: Uint8Array): Row {
    try {
      return JSON.parse(new TextDecoder().decode(bytes)) as Row
    } catch (cause) {
      throw badRow(key, cause)
    }
  }

  #commit(edits: readonly CatalogEdit[]): Promise<void> {
    return settled((done) => this.#catalog.commit(edits, done))
  }
}

/** Whether a checkpoint copies this row unchanged. */
export function isCopiedRow(key: string): boolean {
  return [versionRowKey, 'bucketId', settingsRowKey, 'users', timeRowKey].includes(key) || key.startsWith('buckets/')
}
