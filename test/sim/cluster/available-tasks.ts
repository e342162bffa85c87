/**
 * What the clients of available buckets do. They read, put and delete keys, mostly with the context
 * of their last response. Two drivers send these operations and record their outcomes: the
 * simulator (workload.ts) and the torture run (test/torture/torture-clients.ts).
 */
import type { SeededRandom } from '../../../src/base/seeded-random.ts'
import type { QuorumLevel, WriteRequestOptions } from '../../../src/model/requests.ts'
import type { Context, History, Space, WriteRecord } from './checkers/history.ts'

/** The last response that a client received for a key. */
type Seen = {
  readonly context: Uint8Array | undefined
  /** The response as the history knows it. */
  readonly response: Context
  /** The response belongs to a write, and counted other values. */
  readonly hasUnseenSiblings?: boolean
}

/** What a client remembers between its operations. */
export type ClientMemory = {
  /** By key, as named in the history. */
  readonly seen: Map<string, Seen>
  /** The last key that the client used. */
  key: string
}

export type ReadTask = { readonly key: string; readonly r: QuorumLevel | undefined; readonly write?: undefined }

export type WriteTask = {
  readonly key: string
  readonly write: WriteRecord
  readonly options: WriteRequestOptions
  /** Whether the client repeats the write if it fails. */
  readonly isRepeated: boolean
}

/** workload.ts describes these features. */
type TaskFeature = 'streaks' | 'blindWrites' | 'weakReads' | 'retries' | 'levels'

export type AvailableTaskContext = {
  readonly random: SeededRandom
  readonly history: History
  readonly nowMs: () => number
  readonly client: ClientMemory
  readonly space: Space
  readonly bucketTtlMs?: number | undefined
  readonly keys: readonly string[]
  /** The keys that all clients prefer with the feature `blindWrites`. */
  readonly hotKeys: readonly string[]
  readonly hasFeature: (feature: TaskFeature) => boolean
  /** These return undefined for the default of the bucket. */
  readonly drawLevel: () => QuorumLevel | undefined
  readonly drawTtl: () => number | undefined
  readonly mix: {
    readonly hasOnlyContexts?: boolean | undefined
    readonly hasNoContexts?: boolean | undefined
    readonly readsOneIn?: number | undefined
    readonly deletePercent?: number | undefined
  }
}

/** Returns the next operation of a client. A write begins in the history at once. */
export function drawTask(context: AvailableTaskContext): ReadTask | WriteTask {
  const { random, client, space, hasFeature } = context
  const { hasOnlyContexts = false, hasNoContexts = false, readsOneIn = 1, deletePercent = 25 } = context.mix
  const last = client.seen.get(space.prefix + client.key)
  // The context of such a response may name a write that the next replica has not received yet.
  if (hasFeature('streaks') && last?.hasUnseenSiblings === true && random.chance(3, 4))
    return drawWriteTask(context, client.key, 'put', last)
  const isMostlyBlind = hasFeature('blindWrites')
  const keys = isMostlyBlind && random.chance(1, 2) ? context.hotKeys : context.keys
  // Often use the same key again at another node, which may lack the last write.
  const key = context.keys.includes(client.key) && random.chance(1, 2) ? client.key : random.pick(keys)
  client.key = key
  const known = client.seen.get(space.prefix + key)
  const isBlind = hasNoContexts || (!hasOnlyContexts && random.chance(isMostlyBlind ? 6 : 2, 10))
  const mustRead = hasOnlyContexts && known === undefined
  if (mustRead || random.chance(known === undefined && !isBlind ? 8 : 4, 10 * readsOneIn))
    return { key, r: hasFeature('weakReads') ? 'one' : context.drawLevel() }
  const kind = random.chance(deletePercent, 100) ? 'delete' : 'put'
  return drawWriteTask(context, key, kind, isBlind ? undefined : known)
}

/** Begins a write in the history. Without `known`, the write is blind. */
export function drawWriteTask(
  context: AvailableTaskContext,
  key: string,
  kind: 'put' | 'delete',
  known?: Seen,
): WriteTask {
  const { random, history, client, space, hasFeature } = context
  const ttlMs = kind === 'put' ? context.drawTtl() : undefined
  const lifetimeMs = kind === 'put' ? (ttlMs ?? context.bucketTtlMs) : undefined
  const write = history.begin({
    space,
    key: space.prefix + key,
    kind,
    context: known?.response,
    ttlMs: lifetimeMs === Infinity ? undefined : lifetimeMs,
    beganMs: context.nowMs(),
  })
  client.seen.delete(write.key)
  const hasId = hasFeature('retries') && random.chance(3, 4)
  const options: WriteRequestOptions = {
    w: context.drawLevel(),
    context: known?.context,
    ttlMs,
    ...(hasId ? { identity: { id: write.id }, user: random.chance(1, 2) ? 'ada' : undefined } : {}),
    ...(hasFeature('levels') && random.chance(1, 8) ? { w: 'prefer-quorum' } : {}),
  }
  return { key, write, options, isRepeated: hasId && random.chance(3, 4) }
}
