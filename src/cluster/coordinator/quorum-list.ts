/**
 * Lists the keys of a bucket from a quorum of its replicas. A page is built in rounds. Each round
 * reads some adjacent partitions. R replicas of each partition return their next keys, and the
 * responses are merged by key.
 *
 * Each node gets one request for all its partitions in the round. It returns them in order until
 * its response is full. The round ends where the shortest response ends, and the next round begins
 * there. A list with a prefix starts with all partitions, so few matches need one round. Partitions
 * with the same replicas are queried together, so they share one **read** (`ReplicaSetRead`).
 *
 * Only the first replica of a partition sends values. The others send their versions without them,
 * which shows whether they agree. All replicas skip their **dead** (deleted or expired) keys.
 * page-filler.ts decides which keys the page shows, and when the replicas must send more.
 *
 * A count is a list that keeps no keys. Where it can, it asks the replicas for tallies of their keys
 * instead, and lists only the partitions whose tallies differ (agreed-counts.ts).
 *
 * If nodes are slower than usual, one more replica of each pending partition is queried, as for
 * reads (quorum-call.ts). Slow nodes are queried last for the rest of the list. An error concerns
 * only the first partition of a request. The others are read from other replicas, or in the next
 * round. ../quorum.ts: decideQuorum decides whether the list waits for replicas, degrades or fails.
 *
 * Lists repair nothing. So a list shows the merged state of R replicas, like a read. But
 * after a write that reached too few replicas, a later list may lack a key that an earlier one
 * showed. That includes a write that is on only one side of a move.
 *
 * The cursor holds a partition and a key, but no nodes or epochs. So any member can continue the
 * list, even after moves and restarts. A replica that has another view of the topology refuses the
 * request, and the round is repeated a moment later with this node's latest topology. If a
 * partition cannot be read, the page fails.
 *
 * Memory: requests that are sent together share `requestBytesMax`, plus one key per node. Hedges
 * and retries get that much again. A page ends at `Limits.listResponseBytesMax`, and this node may
 * respond with a whole page if it is the only replica.
 *
 * Has no thread of its own: the caller starts lists with a callback, and drives them with `tick`.
 */

import { copyOf, noBytes } from '../../base/bytes.ts'
import { WaitQueue } from '../../base/collections/wait-queue.ts'
import { SunwiseError } from '../../base/errors.ts'
import { SipHash } from '../../base/hashing/siphash.ts'
import { LatencyEstimate } from '../../base/latency-estimate.ts'
import { Limits } from '../../config.ts'
import { endOfPrefix, greaterKey, type ListBounds, lesserKey, successorOf } from '../../engine/shard/key-range.ts'
import type { Clock } from '../../env.ts'
import type { Callback, ListRequestOptions, ResolvedBucket } from '../../model/requests.ts'
import { partitionOfSlot, slotOfTag } from '../../model/slots.ts'
import { badCursor, isRangeList } from '../checks.ts'
import { CursorCodec } from '../cursor.ts'
import type { FoundPage } from '../found.ts'
import { bitOf, maskOf } from '../masks.ts'
import {
  acksOfGroups,
  countedGroups,
  decideQuorum,
  levelCodeOf,
  meetsLevel,
  preferQuorumLevel,
  type QuorumDecision,
  quorumLevel,
  retryDelayMs,
} from '../quorum.ts'
import type { StoredPage } from '../replica/local-lists.ts'
import { healthOf, type ReplicaMap, type ScopeKind } from '../replica/replica-map.ts'
import { type PageRange, type ReplicaPage, readPages } from '../replica/replica-pages.ts'
import { scopeOfLevelCode } from '../replica/replica-plan.ts'
import type { Replicas } from '../replica/replicas.ts'
import type { ReplicaWaits } from '../replica-waits.ts'
import { isStarting, isTransientForRead, waitedTooLong, wrongEpoch } from '../request-errors.ts'
import { AgreedCounts, readTallyPages } from './agreed-counts.ts'
import { ofPartition, quorumNotMet, roundTimedOut, unreadable } from './list-errors.ts'
import {
  assignReplicas,
  endBefore,
  isEnough,
  isInRound,
  type NodeQuery,
  noRead,
  type ReplicaSetRead,
  readsOf,
} from './list-replicas.ts'
import {
  isPageFull,
  keysPerRequest,
  needsValues,
  type OpenPage,
  PageFiller,
  takeAllCounted,
  takeTallies,
  type ValuesOfRecord,
} from './page-filler.ts'

export type QuorumListOptions = {
  /** This node. */
  readonly self: string
  readonly clock: Clock
  readonly replicas: Pick<Replicas, 'of'>
  readonly replicaMap: () => ReplicaMap
  readonly clusterKey: Uint8Array
  /** Undefined outside a cluster. */
  readonly replicaWaits?: ReplicaWaits
  /** Maximum number of pages being built. Further ones wait. Default: `Limits.listsPendingMax`. */
  readonly listsMax?: number
  /** Whether all replicas can send tallies. Default: yes. */
  readonly hasTallies?: () => boolean
  /** Whether all replicas can send the outlines of a merging bucket. Default: yes. */
  readonly hasOutlines?: () => boolean
}

/** Options with which a kind of bucket adapts the list. */
export type ListRules = {
  /** The replicas that count. Default: those of the level. */
  readonly scope?: ScopeKind
  /** For records whose versions do not show whether the key exists. */
  readonly valuesOf?: ValuesOfRecord
  /** The bucket has internal records, which a count leaves out. */
  readonly hasReservedKeys?: boolean
}

/** A request to one node. */
type PageQuery = {
  readonly list: List
  readonly node: string
  readonly reads: readonly ReplicaSetRead[]
  readonly range: PageRange
  readonly sentMs: number
}

/** A page, and the rounds that fill it. The current round begins where the page continues. */
type List = OpenPage & {
  readonly bucket: ResolvedBucket
  readonly borrows: boolean
  /** See quorum.ts: levelCodeOf. */
  readonly level: number
  readonly replicaScope: ScopeKind
  /** The latest partition for which replicas returned RESYNCING, and those replicas. */
  resyncing: { readonly partition: number; readonly nodes: readonly string[] } | undefined
  readonly beganMs: number
  readonly deadlineMs: number
  /**
   * After this time, the page ends with the keys that it has. It is half of the timeout, so that a
   * slow list returns a cursor, instead of starting a round that would miss the deadline and lose
   * the whole page.
   */
  readonly softDeadlineMs: number
  /** The list ends before this partition. */
  readonly endPartition: number
  /** Maximum number of partitions in a round. */
  window: number
  /**
   * The read of each partition from `partition` on. If a node's response ends early, the last
   * partitions are left to the next round.
   */
  round: ReplicaSetRead[]
  /** Whether the round asks for tallies instead of keys. */
  isTallying: boolean
  /** When to query one more replica. */
  hedgeAtMs: number
  /** When to repeat the round, because too few replicas could respond. Otherwise infinite. */
  againAtMs: number
  /** Pending requests of the round. */
  readonly queries: Set<PageQuery>
  /** Nodes that were slow, and whose response did not arrive within its round. */
  readonly slow: Set<string>
  /** Number of dead keys that replicas have skipped, as the mean of those that were queried. */
  skipped: number
  isEnded: boolean
  readonly done: Callback<FoundPage>
}

/**
 * Number of partitions in the first round. If they do not fill the page, the bucket has few keys,
 * and one more round may read all others. Only the first page of a prefix or a count reads all at
 * once: few keys match most prefixes, and a later page shows that many do.
 */
const firstWindow = 64
/** Maximum size of the responses to requests that are sent together. */
const requestBytesMax = 1024 * 1024
/**
 * Maximum number of dead keys that a page merges, and that its replicas skip. Then it ends,
 * possibly without a key, and its cursor continues the list.
 */
const deadKeysMax = 4096
const skippedKeysMax = 65_536

export class QuorumList {
  readonly #options: QuorumListOptions
  readonly #filler: PageFiller
  readonly #cursors: CursorCodec
  /** Not a Set, whose outgrown tables would keep ended lists and their pages until a full garbage collection. */
  readonly #lists: List[] = []
  /** Needs no bound, because each connection or call of the library requests one page at a time. */
  readonly #waiting: WaitQueue
  /** Response times of other nodes. Tallies take longer, because they cover many more keys. */
  readonly #latencies = { ofKeys: new LatencyEstimate(), ofTallies: new LatencyEstimate() }
  #tickedMs = 0

  constructor(options: QuorumListOptions) {
    this.#options = options
    this.#filler = new PageFiller(options.self, options.clock)
    this.#waiting = new WaitQueue(options.clock)
    this.#cursors = new CursorCodec(new SipHash(options.clusterKey))
  }

  /** Number of pages that are being built, or wait for that. */
  get pendingCount(): number {
    return this.#lists.length + this.#waiting.size
  }

  /** Returns whether a majority of a partition's replicas in a scope can be reached. */
  hasMajority(partition: number, scope: ScopeKind): boolean {
    const replicaMap = this.#options.replicaMap()
    const readers = replicaMap.readersOf(partition, scope)
    return meetsLevel([maskOf(readers, readers)], quorumLevel, healthOf(replicaMap, readers).up)
  }

  list(bucket: ResolvedBucket, options: ListRequestOptions, done: Callback<FoundPage>, rules: ListRules = {}): void {
    const { limit, timeoutMs = Limits.timeoutMsDefault } = options
    const prefix = copyOf(options.prefix ?? noBytes)
    const level = levelCodeOf(options.r ?? bucket.r)
    const scope = { bucketId: bucket.id, prefix, bounds: boundsOf(prefix, options), values: options.values }
    let partition = options.start?.partition ?? 0
    let after = options.start?.after && copyOf(options.start.after)
    if (options.cursor !== undefined) {
      const position = this.#cursors.decode(scope, options.cursor)
      if (position === undefined) return done(badCursor(), undefined)
      partition = position.partition
      after = position.after
    }
    // All keys with the same hash tag are in one partition.
    const tagSlot = slotOfTag(prefix, 0, prefix.length)
    const endPartition = options.endPartition ?? (tagSlot >= 0 ? partitionOfSlot(tagSlot) + 1 : Limits.partitions)
    if (tagSlot >= 0 && partition < endPartition - 1) {
      partition = endPartition - 1
      after = undefined
    }
    const isFirstPage = options.cursor === undefined && (options.start?.partition ?? 0) === 0
    const counts = options.counts === true
    const nowMs = this.#options.clock.monotonicMs()
    const list: List = {
      bucket,
      borrows: options.borrows === true,
      scope,
      limit,
      valuesOf: rules.valuesOf,
      wantsAllValues: false,
      hasOutlines: this.#options.hasOutlines?.() !== false,
      wantsStates: false,
      hasOneReplicaSet: false,
      wholePartitions: options.wholePartitions === true,
      withDeleted: options.withDeleted === true,
      counts,
      agreed: counts && this.#options.hasTallies?.() !== false ? new AgreedCounts() : undefined,
      hasReservedKeys: rules.hasReservedKeys === true,
      level,
      replicaScope: rules.scope ?? scopeOfLevelCode(level),
      resyncing: undefined,
      beganMs: nowMs,
      deadlineMs: nowMs + timeoutMs,
      softDeadlineMs: nowMs + timeoutMs / 2,
      endPartition,
      partition,
      after,
      window: (prefix.length > 0 || counts) && isFirstPage ? Limits.partitions : firstWindow,
      round: [],
      isTallying: false,
      hedgeAtMs: 0,
      againAtMs: Number.POSITIVE_INFINITY,
      queries: new Set(),
      slow: new Set(),
      count: 0,
      keys: [],
      found: [],
      bytes: 0,
      dead: 0,
      deadWanted: 0,
      skipped: 0,
      receipt: undefined,
      isEnded: false,
      done,
    }
    this.#waiting.add(list.deadlineMs, {
      mayStart: () => this.#lists.length < (this.#options.listsMax ?? Limits.listsPendingMax),
      start: () => {
        this.#lists.push(list)
        this.#beginRound(list)
      },
      expire: () => done(waitedTooLong('other lists'), undefined),
    })
  }

  /** Handles deadlines, hedges and repeated rounds. */
  tick(): void {
    const nowMs = this.#options.clock.monotonicMs()
    for (const list of this.#lists.slice()) {
      if (list.isEnded) continue
      const request = { bucketId: list.bucket.id, partition: list.partition }
      for (const { node, sentMs } of list.queries)
        if (sentMs <= this.#tickedMs) this.#options.replicaWaits?.record(request, node, this.#tickedMs, nowMs)
      if (list.deadlineMs <= nowMs) this.#fail(list, roundTimedOut(list.round))
      else if (list.againAtMs <= nowMs) this.#beginRound(list)
      else if (list.hedgeAtMs <= nowMs) this.#hedge(list, nowMs)
    }
    this.#tickedMs = nowMs
    this.#waiting.tick()
  }

  // Rounds.

  #beginRound(list: List): void {
    const { partition, window, agreed } = list
    if (partition >= list.endPartition) return this.#respond(list)
    const lastToList = agreed?.lastToList(list)
    const endPartition = lastToList === undefined ? list.endPartition : lastToList + 1
    list.isTallying = agreed !== undefined && lastToList === undefined
    list.round = []
    list.againAtMs = Number.POSITIVE_INFINITY
    list.hedgeAtMs = this.#options.clock.monotonicMs() + this.#latencyOf(list).hedgeMs
    const replicaMap = this.#options.replicaMap()
    const byReaders = new Map<readonly string[], ReplicaSetRead>()
    for (let next = partition; next < Math.min(partition + window, endPartition); next++) {
      if (agreed?.has(next) === true) {
        list.round.push(noRead)
        continue
      }
      const readers = replicaMap.readersOf(next, list.replicaScope)
      // A replica resyncs single partitions. If this one shared its read, the list could leave that
      // replica out, and degrade, for the other partitions too.
      const mayShare = next !== list.resyncing?.partition
      let read = mayShare ? byReaders.get(readers) : undefined
      if (read === undefined) {
        read = this.#readOf(list, next, readers)
        const decision = this.#decide(list, read)
        if (decision === 'wait' || decision === 'fail') {
          // The partitions before this one can be read, and may fill the page.
          if (next > partition) break
          list.round = [read]
          return decision === 'wait'
            ? this.#repeatRound(list)
            : this.#fail(list, this.#notMet(list, read, read.health.up))
        }
        if (mayShare) byReaders.set(readers, read)
      }
      list.round.push(read)
    }
    const reads = readsOf(list)
    list.hasOneReplicaSet = reads.length === 1
    this.#query(list, reads)
  }

  #latencyOf({ isTallying }: List): LatencyEstimate {
    return isTallying ? this.#latencies.ofTallies : this.#latencies.ofKeys
  }

  #decide({ beganMs, deadlineMs }: List, { wanted, level, health }: ReplicaSetRead): QuorumDecision {
    const nowMs = this.#options.clock.monotonicMs()
    return decideQuorum(wanted, level, health, nowMs - beganMs, deadlineMs - nowMs)
  }

  #notMet({ replicaScope }: List, read: ReplicaSetRead, able: number): SunwiseError {
    const { replicaMap, self } = this.#options
    return quorumNotMet(read, able, { replicaMap: replicaMap(), self, isStrong: replicaScope === 'strong' })
  }

  #repeatRound(list: List): void {
    list.queries.clear()
    list.hedgeAtMs = Number.POSITIVE_INFINITY
    list.againAtMs = this.#options.clock.monotonicMs() + retryDelayMs
  }

  #readOf({ level, replicaScope, resyncing }: List, partition: number, nodes: readonly string[]): ReplicaSetRead {
    const replicaMap = this.#options.replicaMap()
    const sites =
      replicaScope === 'everySite' ? Map.groupBy(nodes, (node) => replicaMap.siteOf(node)).values() : [nodes]
    const wanted = [...sites].map((group) => maskOf(nodes, group))
    const health = healthOf(replicaMap, nodes)
    if (resyncing?.partition === partition) health.resyncing = maskOf(nodes, resyncing.nodes)
    const groups = countedGroups(wanted, level, health)
    const { epoch } = replicaMap
    return { partition, nodes, epoch, wanted, groups, level, health, asked: 0, waiting: 0, acks: 0, responses: [] }
  }

  /** Queries one more replica for each response that a read still needs, and at least one. */
  #query(list: List, reads: readonly ReplicaSetRead[]): void {
    const { round } = list
    const shares = assignReplicas(list, reads, this.#options.self)
    const bytesMax = Math.max(1, Math.floor(requestBytesMax / shares.size))
    // A node that fails synchronously may end the round. The remaining requests are then obsolete.
    for (const [node, share] of shares) if (list.round === round) this.#queryNode(list, node, share, bytesMax)
  }

  #queryNode(list: List, node: string, { reads, partitions, sendsValues }: NodeQuery, bytesMax: number): void {
    const { clock, replicas } = this.#options
    const after = partitions[0] === list.partition ? list.after : undefined
    const isValueNeeded = needsValues(list) && !list.isTallying
    const withValues = isValueNeeded && (sendsValues || list.wantsAllValues)
    const isValueless = isValueNeeded && !withValues
    const { prefix, bounds } = list.scope
    const range = { partitions, prefix, after, bounds, isValueless }
    const sentMs = clock.monotonicMs()
    const query = { list, node, reads, range, sentMs }
    list.queries.add(query)
    // The request would carry the current epoch, and hide that an outdated one has chosen the node.
    const replicaMap = this.#options.replicaMap()
    const { epoch } = reads[0]!
    if (epoch !== replicaMap.epoch && partitions.some((partition) => epoch < replicaMap.epochsAt(partition).minEpoch))
      return this.#take(query, wrongEpoch())
    const timeoutMs = Math.max(1, Math.ceil(list.deadlineMs - sentMs))
    // If this node is the only replica, nothing is merged. So its shard can fill the whole page in
    // one response (`sole`).
    const isAlone = node === this.#options.self && reads.every(({ nodes }) => nodes.length === 1)
    const wanted = Math.min(list.isTallying ? list.limit : list.limit - list.count, Limits.listLimitMax)
    // Raise the limit by the dead keys seen so far, because more are likely to follow. With a small
    // limit, every few dead keys would cost a round.
    const limit = isAlone || list.isTallying ? wanted : Math.min(keysPerRequest, wanted + list.dead)
    const withDead = !isAlone && !list.isTallying && (list.withDeleted || list.dead < list.deadWanted)
    const liveAtMs = withDead ? undefined : clock.epochMs()
    const tallies = list.hasReservedKeys ? 'withoutReserved' : 'all'
    const request = {
      partitions,
      bucketId: list.bucket.id,
      prefix,
      after,
      bounds,
      limit,
      bytesMax: isAlone ? Limits.listResponseBytesMax : bytesMax,
      withValues,
      isValueless,
      liveAtMs,
      sole: isAlone ? { wholePartitions: list.wholePartitions } : undefined,
      tallies: list.isTallying ? tallies : undefined,
    } as const
    replicas
      .of(node)
      .page(request, { purpose: 'client', timeoutMs }, (error, page) => this.#take(query, page ?? error!))
  }

  /** Handles the response of a node. Ignores it if its round has ended. */
  #take(query: PageQuery, response: StoredPage | SunwiseError): void {
    if (!query.list.queries.delete(query)) return
    const { list, node, reads, range, sentMs } = query
    for (const read of reads) read.waiting &= ~bitOf(read.nodes.indexOf(node))
    const pagesIn = list.isTallying ? readTallyPages : readPages
    const pages = response instanceof SunwiseError ? response : (pagesIn(range, response) ?? unreadable(node))
    if (pages instanceof SunwiseError) {
      // An error concerns only the first partition of the request.
      if (pages.code === 'RESYNCING') recordResyncing(list, reads[0]!.partition, node)
      return this.#queryOthers(list, reads, pages)
    }
    const { self, clock, replicaMap } = this.#options
    if (node !== self && replicaMap().speedOf(node) === 'normal')
      this.#latencyOf(list).record(clock.monotonicMs() - sentMs)
    // A node that responds is no longer slow. Otherwise a node that was late once would rank as low
    // as a node that never responds.
    list.slow.delete(node)
    list.skipped += ((response as StoredPage).skipped ?? 0) / acksOfGroups(reads[0]!.groups, list.level)
    const { partitions } = range
    const first = list.partition
    const inRound = new Array<ReplicaPage>(partitions[pages.length - 1]! + 1 - first)
    for (let index = 0; index < pages.length; index++) inRound[partitions[index]! - first] = pages[index]!
    for (const read of reads) {
      read.acks |= bitOf(read.nodes.indexOf(node))
      read.responses.push({ node, first, pages: inRound })
    }
    // The round can include only what this response covers. If that ends within a partition, the
    // round still has that partition, but none after it.
    const isCut = pages.at(-1)!.end !== undefined
    endBefore(list, isCut ? partitions[pages.length - 1]! + 1 : partitions[pages.length])
    this.#endRoundIfComplete(list)
  }

  /** Queries other replicas, because a node failed. */
  #queryOthers(list: List, reads: readonly ReplicaSetRead[], failure: SunwiseError): void {
    const lacking = reads.filter((read) => isInRound(list, read) && !isEnough(read, read.waiting))
    const stuck = lacking.find((read) => !isEnough(read, read.waiting | (read.health.up & ~read.asked)))
    // Only the first partition can fail the round. Before a later one, the round just ends, because
    // the earlier partitions may fill the page.
    if (stuck !== undefined && stuck.partition === list.partition) return this.#failRound(list, stuck, failure)
    endBefore(list, stuck?.partition)
    this.#query(
      list,
      lacking.filter((read) => isInRound(list, read)),
    )
    this.#endRoundIfComplete(list)
  }

  /**
   * Handles a round in which too few replicas of the first partition respond. Repeats the round
   * later if the cause is temporary, and otherwise fails the list.
   */
  #failRound(list: List, read: ReplicaSetRead, failure: SunwiseError): void {
    // A node that timed out may still be alive, so ask it again over a new connection.
    const isTemporary = isTransientForRead(failure) || isStarting(list.level, failure) || failure.code === 'TIMEOUT'
    healthOf(this.#options.replicaMap(), read.nodes, read.health).refused = read.asked & ~(read.waiting | read.acks)
    if (isTemporary || this.#decide(list, read) !== 'fail') return this.#repeatRound(list)
    const isNotMet = failure.code === 'QUORUM_NOT_MET'
    this.#fail(list, isNotMet ? this.#notMet(list, read, read.acks) : ofPartition(read.partition, failure))
  }

  #hedge(list: List, nowMs: number): void {
    list.hedgeAtMs = nowMs + this.#latencyOf(list).hedgeMs
    for (const query of list.queries) list.slow.add(query.node)
    const lacking = readsOf(list).filter((read) => !isEnough(read))
    for (const { nodes, health } of lacking) healthOf(this.#options.replicaMap(), nodes, health)
    // A request to a node that is gone may be lost, so it must be sent again if the node returns.
    // At `prefer-quorum`, a new round also decides again whether to degrade.
    const isStuck = ({ groups, level, health, waiting }: ReplicaSetRead): boolean =>
      !meetsLevel(groups, level, health.up) || (waiting & health.gone) !== 0
    if (list.level === preferQuorumLevel && lacking.some(isStuck)) this.#repeatRound(list)
    else this.#query(list, lacking)
  }

  /** Once all partitions of the round have enough responses, moves their keys to the page. */
  #endRoundIfComplete(list: List): void {
    if (list.isEnded || !readsOf(list).every((read) => isEnough(read))) return
    list.queries.clear()
    const { count: keysBefore, partition, after } = list
    if (list.isTallying) {
      takeTallies(list, list.round)
      // A page must not end before it has advanced, as below.
      if (list.partition === partition && list.after === after) return this.#beginRound(list)
    }
    for (const read of list.isTallying ? [] : list.round) {
      const taken = this.#filler.takePartition(list, read)
      if (taken === 'unreadable') return this.#fail(list, ofPartition(list.partition, unreadable('a replica')))
      // Read the key again now. If the page ended here without a key, the next page would again ask
      // for too little and stop at the same key, forever.
      if (taken === 'undecided' && list.count === 0) return this.#beginRound(list)
      if (taken !== 'all' || isPageFull(list)) break
    }
    takeAllCounted(list)
    const isLate = list.softDeadlineMs <= this.#options.clock.monotonicMs()
    const hasManyDead = list.dead >= deadKeysMax || list.skipped >= skippedKeysMax
    if (isPageFull(list) || isLate || hasManyDead) return this.#respond(list)
    list.window = nextWindow(list, list.count - keysBefore)
    this.#beginRound(list)
  }

  // Ending a page.

  #respond(list: List): void {
    const { keys, found, partition, after, scope, receipt, borrows } = list
    const isListDone = partition >= list.endPartition
    const cursor = isListDone ? undefined : this.#cursors.encode(scope, { partition, after })
    this.#end(list)
    const skippedKeys = list.dead + Math.round(list.skipped)
    const count = list.counts ? list.count : undefined
    list.done(undefined, { keys, found, count, cursor, receipt, skippedKeys, borrows })
  }

  #fail(list: List, error: SunwiseError): void {
    if (list.isEnded) return
    this.#end(list)
    list.done(error, undefined)
  }

  #end(list: List): void {
    if (!list.isEnded) this.#lists.splice(this.#lists.indexOf(list), 1)
    list.isEnded = true
    list.round = []
    list.queries.clear()
    this.#waiting.advance()
  }
}

/**
 * Returns the bounds of a range list. Such a list has a tag in its `prefix`, so the prefix always
 * has an upper bound.
 */
export function boundsOf(prefix: Uint8Array, options: Partial<ListRequestOptions>): ListBounds | undefined {
  if (!isRangeList(options)) return undefined
  const { gt, gte, lt, lte, reverse } = options
  return {
    from: copyOf(greaterKey(greaterKey(prefix, gte), gt && successorOf(gt))),
    to: copyOf(lesserKey(lesserKey(endOfPrefix(prefix)!, lt), lte && successorOf(lte))),
    isReverse: reverse === true,
  }
}

/** Returns the number of partitions for the next round, after a round that added `added` keys. */
function nextWindow({ round, window, count, limit }: List, added: number): number {
  // If the round was cut short, as by a full response, a much larger one would be cut short too.
  const most = round.length < window ? 2 * round.length : Limits.partitions
  // Keys are spread evenly, so the last round predicts how many partitions will fill the page.
  // The factor is a margin. If the round added no key, the prediction is infinite.
  const enough = Math.ceil((1.25 * round.length * (limit - count)) / added)
  return Math.max(firstWindow, Math.min(most, enough))
}

function recordResyncing(list: List, partition: number, node: string): void {
  const earlier = list.resyncing?.partition === partition ? list.resyncing.nodes : []
  list.resyncing = { partition, nodes: [...new Set([...earlier, node])] }
}
