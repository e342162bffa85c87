/**
 * The calls that every replica serves. Coordinators, hints, exchanges and transfers get a replica
 * from `replicas.of(node)` and need not know where it is:
 *
 *   this node      own-replica.ts -> shards
 *   another node   remote-replica.ts -> peer-calls.ts -> replica-server.ts -> own-replica.ts
 *
 * Each call runs its callback exactly once, possibly before it returns. Version sets are encoded
 * (storage/portable-record.ts).
 */
import type { SunwiseError } from '../../base/errors.ts'
import type { Durability } from '../../config.ts'
import type { Clock } from '../../env.ts'
import type { ReplicaListRequest } from '../../shard/command-codec.ts'
import type { Digest } from '../../versions/version-set.ts'
import type { Callback, Receipt } from '../requests.ts'
import type { Merged, StoredPage, WrittenSet } from './local-shards.ts'
import type { CompareRequest, CompareResponse, Purpose } from './partition-messages.ts'

/** Maximum number of version sets in one merge request. */
export const mergeEntriesMax = 128

export type Replica = {
  /**
   * Applies a client's mutation, assigns it a dot of this replica, and returns the key's versions.
   * The caller sends them to the other replicas.
   */
  write(request: ReplicaWriteRequest, call: ReplicaCall, done: Callback<ReplicaWriteResponse>): void
  /** Reads a key. Fails with RESYNCING if the partition lost data, unless the purpose is repair. */
  read(request: ReplicaReadRequest, call: ReplicaCall, done: Callback<ReplicaReadResponse>): void
  /** Merges versions of a key. Merging the same versions twice is harmless. */
  merge(request: MergeRequest, call: ReplicaCall, done: Callback<MergeResponse>): void
  /** Like `merge`, for several keys in one call. Each key has its own result. */
  mergeGroup(request: MergeGroupRequest, call: ReplicaCall, done: Callback<readonly MergeResult[]>): void
  /** Returns the next keys of partitions, including deleted keys. */
  page(request: ReplicaListRequest, call: ReplicaCall, done: Callback<StoredPage>): void
  /** Returns a part of a partition's hash tree. */
  compare(request: CompareRequest, call: ReplicaCall, done: Callback<CompareResponse>): void
  /**
   * Returns for each partition which writes are on stable storage (`encodeAttested`), or no bytes if
   * the replica cannot say that now. There is at least one partition, and they are in ascending order.
   */
  attest(partitions: readonly number[], call: ReplicaCall, done: Callback<readonly Uint8Array[]>): void
}

export type ReplicaCall = {
  readonly purpose: Purpose
  /** The timeout, in whole milliseconds after the request is sent. */
  readonly timeoutMs: number
  readonly throttle?: Throttle
}

/** Limits the traffic to other nodes (repair/repair-budget.ts). */
export type Throttle = {
  /** Calls `send` once a request of this size may be sent. */
  admit(bytes: number, send: () => void): void
  /** Counts the size of a response. */
  charge(bytes: number): void
}

/** Returns a call for a client's request that ends at `deadlineMs` on the monotonic clock. */
export function clientCall(clock: Clock, deadlineMs: number): ReplicaCall {
  return { purpose: 'client', timeoutMs: Math.max(1, Math.ceil(deadlineMs - clock.monotonicMs())) }
}

type ReplicaKey = { readonly partition: number; readonly bucketId: number; readonly key: Uint8Array }

export type ReplicaWriteRequest = ReplicaKey & {
  /** The encoded mutation (versions/mutation-codec.ts). */
  readonly mutation: Uint8Array
  /** Maximum combined size of the key's versions, in bytes. */
  readonly versionSetBytesMax: number
  readonly durability: Durability
}

export type ReplicaWriteResponse = WrittenSet & {
  /** The replica lost data, so it may lack writes that it acknowledged. */
  readonly isResyncing: boolean
}

export type ReplicaReadRequest = ReplicaKey & {
  /** If false, the replica may return only the digest. */
  readonly wantsSet: boolean
  /**
   * Set only in a strong bucket (term.ts). The replica first promises the term, or fails with
   * NOT_LEADER. A term without a leader only asks what the replica has promised.
   */
  readonly term?: number | undefined
}

export type ReplicaReadResponse = {
  readonly set: Uint8Array | undefined
  /** Always present if `set` is not. */
  readonly digest?: Digest
  readonly isDurable: boolean
  /** If the request had a term: the replica's promise after the read. */
  readonly promised?: number | undefined
  /** Set by other nodes. Changes when the node may have lost data (partition-messages.ts). */
  readonly bootId?: number
}

export type ConfirmRequest = {
  /** A replica at another epoch fails with WRONG_EPOCH. */
  readonly epoch: number
  readonly bucketId: number
  /** The encoded keys and digests (digest-list.ts). */
  readonly digests: Uint8Array
}

export type ConfirmResponse = {
  /**
   * One byte for each key: 1 if the replica serves reads of the key, and found the same digest
   * without waiting.
   */
  readonly areSame: Uint8Array
  readonly isDurable: boolean
}

export type MergeRequest = ReplicaKey & {
  readonly set: Uint8Array
  readonly durability: Durability
  /** The response must say whether the replica knows more of the key than `set`. */
  readonly isChecked?: boolean | undefined
  /** If set, the node is a fallback: it stores the versions as a hint for this replica. */
  readonly hintFor?: string | undefined
  /**
   * Set by a leader. The merge fails with NOT_LEADER if the replica has promised a later term
   * before the merge ends.
   */
  readonly term?: number | undefined
}

export type MergeResponse = Merged & {
  /** After a checked merge: see `ReplicaWriteResponse`. */
  readonly isResyncing?: boolean | undefined
  /** After a handoff to another node: the number of hints it accepts at a time (hint-credit.ts). */
  readonly credit?: number
}

export type MergeGroupRequest = Pick<MergeRequest, 'bucketId' | 'durability' | 'isChecked' | 'hintFor'> & {
  /** The keys to merge: at least 1, at most `mergeEntriesMax`. */
  readonly entries: readonly Pick<MergeRequest, 'partition' | 'key' | 'set' | 'term'>[]
}

export type MergeResult = MergeResponse | SunwiseError

/** Starts `merge` for each entry, and calls `done` when all have ended. */
export function mergeEach<Entry>(
  entries: readonly Entry[],
  merge: (entry: Entry, done: Callback<MergeResponse>) => void,
  done: (results: readonly MergeResult[]) => void,
): void {
  const results = new Array<MergeResult>(entries.length)
  let left = entries.length
  for (let at = 0; at < entries.length; at++) {
    merge(entries[at]!, (error, merged) => {
      results[at] = error ?? merged!
      if (--left === 0) done(results)
    })
  }
}

/** A request for the leader of a partition in a strong bucket (../strong/). */
export type LeadRequest = {
  readonly partition: number
  readonly bucketId: number
  /** The encoded request (versions/strong/step-codec.ts). */
  readonly request: Uint8Array
  /** The highest term that the sender knows. It may have reached no other live replica. */
  readonly term: number
  /** Replicas that do not respond to the sender. A new term may displace them. */
  readonly silent: readonly string[]
  /** When the sender stops waiting, in milliseconds since 1970. */
  readonly untilMs: number
}

/** The encoded response of a leader, and the replicas that confirmed it. */
export type LeaderResponse = { readonly response: Uint8Array; readonly receipt: Receipt }

/** Keeps hints for an unreachable replica and delivers them when it responds again. */
export type HintSink = {
  /**
   * For a key that this node also replicates: delivery sends the key's state at that time. Never
   * fails. If there is no space for the hint, an exchange repairs the replica.
   */
  missed(target: string, bucketId: number, key: Uint8Array): void
  /**
   * For a write that this node's own shard missed, and for which that shard could not store a hint
   * either: an exchange with `holder` repairs the key soon.
   */
  missedHere(holder: string, key: Uint8Array): void
  /**
   * For a key that this node does not replicate: stores the versions themselves. `done` without an
   * error means that they are stored with the requested durability.
   */
  keep(
    target: string,
    bucketId: number,
    key: Uint8Array,
    set: Uint8Array,
    durability: Durability,
    done: (error: SunwiseError | undefined, isDurable: boolean) => void,
  ): void
}
