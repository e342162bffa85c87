/**
 * Serves the calls of other nodes (remote-replica.ts) from this node's own replica. A request fails
 * with WRONG_EPOCH, before anything is done, if the nodes disagree on who holds the partition.
 */
import { ByteReader } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { partitionOfKey } from '../../cluster/slots.ts'
import { Limits } from '../../config.ts'
import type { Clock, Crc32 } from '../../env.ts'
import { CompareVerb } from '../../shard/command.ts'
import { recordHasMetadata, withoutValues } from '../../storage/record.ts'
import { ActorRegistry } from '../../versions/actor-registry.ts'
import { isSameDigest, readDigest } from '../../versions/version-set.ts'
import { bucketNotHere, decodedSet, isTransient, nodesOf, type ReplicaRefusal, tooLate, wrongEpoch } from '../quorum.ts'
import type { Callback, ResolvedBucket } from '../requests.ts'
import type { Acceptor } from './acceptor.ts'
import type { Congestion } from './congestion.ts'
import { decodeDigestList } from './digest-list.ts'
import type { HintCredit } from './hint-credit.ts'
import { type LocalShards, needsBlock, upTo } from './local-shards.ts'
import type { PartitionRequest, PeerFailure } from './partition-messages.ts'
import {
  type ConfirmMessage,
  encodePeerMessage,
  type ForwardMessage,
  failedResponse,
  type MergeEntry,
  type MergeMessage,
  type ReadMessage,
  type RequestMessage,
  type ResponseMessage,
  type WriteMessage,
} from './peer-message.ts'
import {
  type LeaderResponse,
  type LeadRequest,
  type MergeResponse,
  type MergeResult,
  mergeEach,
  type ReplicaCall,
} from './replica.ts'
import type { Replicas } from './replicas.ts'
import type { Routing } from './routing.ts'

export type ReplicaServerOptions = {
  /** This node. */
  readonly self: string
  readonly clock: Clock
  readonly crc32: Crc32
  /** Runs a request to a strong bucket as its leader (../strong/leader.ts). */
  readonly lead: (
    bucket: ResolvedBucket,
    request: LeadRequest,
    timeoutMs: number,
    done: Callback<LeaderResponse>,
  ) => void
  readonly promises: Pick<Acceptor, 'highestOf' | 'isLatest'>
  readonly bucketOf: (id: number) => ResolvedBucket | undefined
  /** Returns a random number that changes with each start of the node. */
  readonly bootId: () => number
  readonly replicas: Pick<Replicas, 'own'>
  readonly localShards: Pick<LocalShards, 'compare' | 'readNow' | 'readerOf'>
  /** Limits the hints that this node accepts from others. */
  readonly credit: HintCredit
  readonly congestion: Congestion
  /** Called if another node needs a partition that lost data here. It is then compared at once. */
  readonly repairFirst: (partition: number) => void
  /** Learns of partitions with a key that is too large for this node. */
  readonly oversized?: { record(partition: number): void }
  /** Returns how many times this node dropped a partition in this run. */
  readonly dropsOf: (partition: number) => number
  /**
   * Returns whether a deleted bucket had this id. A bucket that this node has not learned of yet is
   * served like any other.
   */
  readonly isRetiredBucket: (id: number) => boolean
  readonly routing: () => Routing
  readonly send: (node: string, bytes: Uint8Array) => boolean
}

/** The requests that change nothing, by the type of their response. */
const readTypes: Partial<Record<ResponseMessage['type'], RequestMessage['type']>> = {
  readResponse: 'read',
  confirmResponse: 'confirm',
  listResponse: 'list',
  compareResponse: 'compare',
  attestResponse: 'attest',
}
const nothing = new Uint8Array(0)

export class ReplicaServer {
  readonly #options: ReplicaServerOptions
  readonly #actors = new ActorRegistry()

  constructor(options: ReplicaServerOptions) {
    this.#options = options
  }

  receive(from: string, message: RequestMessage): void {
    if (message.type === 'forward') return this.#lead(from, message)
    if (message.type === 'confirm') return this.#confirm(from, message)
    const call = { purpose: message.purpose ?? 'client', timeoutMs: message.timeoutMs } as const
    if (message.type === 'merge') this.#merge(from, message, call)
    else if (message.type === 'write') this.#write(from, message, call)
    else if (message.type === 'read') this.#read(from, message, call)
    else if (message.type === 'list') this.#page(from, message, call)
    else if (message.type === 'attest') this.#attest(from, message, call)
    else this.#compare(from, message, call)
  }

  /** Returns why this node does not serve a request for a partition, or undefined if it does. */
  #refusal(message: RequestMessage, partition: number): SunwiseError | undefined {
    const routing = this.#options.routing()
    const isHint = message.type === 'merge' && message.hintFor !== undefined
    if (!routing.accepts(message, partition) || !(isHint || routing.holds(partition))) return wrongEpoch()
    if (!('bucketId' in message) || !this.#options.isRetiredBucket(message.bucketId)) return undefined
    return bucketNotHere(message.bucketId, true)
  }

  #write(from: string, message: WriteMessage, call: ReplicaCall): void {
    const { replicas, routing } = this.#options
    const { requestId, bucketId, key, mutation, versionSetBytesMax, durability } = message
    const partition = partitionOfKey(key)
    const refusal = this.#refusal(message, partition)
    if (refusal !== undefined) return this.#fail(from, message, refusal)
    const request = { partition, bucketId, key, mutation, versionSetBytesMax, durability }
    replicas.own.write(request, call, (error, written) => {
      if (written === undefined) return this.#fail(from, message, error!)
      const { set, isDurable, isResyncing, closedMs, hadValue } = written
      this.#respond(from, {
        type: 'writeResponse',
        requestId,
        epoch: routing().epoch,
        minEpoch: 0,
        timeoutMs: 0,
        failure: undefined,
        isDurable,
        isResyncing,
        hadValue,
        closedMs,
        set,
      })
    })
  }

  #merge(from: string, message: MergeMessage, call: ReplicaCall): void {
    const ended = call.purpose === 'handoff' ? this.#options.credit.begin(from) : undefined
    mergeEach(
      message.entries,
      (entry, done) => this.#mergeEntry(from, message, entry, call, done),
      (results) => {
        const errors = results.filter((result) => result instanceof SunwiseError)
        if (errors.length > 0) this.#onOversized(message, results)
        this.#respond(from, {
          type: 'mergeResponse',
          requestId: message.requestId,
          epoch: this.#options.routing().epoch,
          minEpoch: 0,
          timeoutMs: 0,
          failure: undefined,
          // A hint that was misrouted or came too early is not a sign of overload.
          credit: ended?.(errors.every(isTransient)) ?? 0,
          results: results.map((result) => (result instanceof SunwiseError ? failureOf(result) : result)),
        })
      },
    )
  }

  #mergeEntry(
    from: string,
    message: MergeMessage,
    entry: MergeEntry,
    call: ReplicaCall,
    done: Callback<MergeResponse>,
  ): void {
    const { replicas, routing } = this.#options
    const { bucketId, isChecked, durability, hintFor } = message
    const { key, set, term } = entry
    const partition = partitionOfKey(key)
    const refusal = this.#refusal(message, partition)
    if (refusal !== undefined) return done(refusal, undefined)
    // The key of a late hint may have been deleted long ago. A resyncing replica cannot tell, so it
    // refuses the hint.
    if (call.purpose === 'handoff' && replicas.own.isResyncing(partition)) {
      this.#options.repairFirst(partition)
      return done(notCompared(partition), undefined)
    }
    // Ignore strong records from a former replica. The move has copied every record that a majority
    // accepted. Any other record may be older than a tombstone that was purged since.
    if (term === undefined && recordHasMetadata(set, 0) && !nodesOf(routing().writersOf(partition)).includes(from)) {
      return done(undefined, { isDurable: true })
    }
    replicas.own.merge({ partition, bucketId, key, set, isChecked, durability, hintFor, term }, call, done)
  }

  #onOversized({ entries }: MergeMessage, results: readonly MergeResult[]): void {
    for (const [at, result] of results.entries()) {
      if (result instanceof SunwiseError && result.code === 'VERSION_SET_TOO_LARGE')
        this.#options.oversized?.record(partitionOfKey(entries[at]!.key))
    }
  }

  #read(from: string, message: ReadMessage, call: ReplicaCall): void {
    const { replicas, routing } = this.#options
    const { requestId, bucketId, key, wantsSet, term } = message
    const partition = partitionOfKey(key)
    const refusal = this.#refusal(message, partition)
    if (refusal !== undefined) return this.#fail(from, message, refusal)
    replicas.own.read({ partition, bucketId, key, wantsSet, term }, call, (error, held) => {
      if (held === undefined) return this.#fail(from, message, error!)
      const set = decodedSet(held.set, this.#actors)
      if (set instanceof SunwiseError) {
        return this.#fail(from, message, new SunwiseError(set.code, set.message, { outcome: 'none' }))
      }
      const respond: Callback<number> = (failed, bootId) => {
        if (bootId === undefined) return this.#fail(from, message, failed!)
        this.#respond(from, {
          type: 'readResponse',
          requestId,
          epoch: routing().epoch,
          minEpoch: 0,
          timeoutMs: 0,
          failure: undefined,
          bootId,
          isDurable: held.isDurable,
          digest: readDigest(set, this.#actors, term !== undefined),
          set: wantsSet ? held.set : undefined,
          promised: held.promised,
        })
      }
      if (call.purpose === 'repair') this.#bootIdOf(partition, call.timeoutMs, respond)
      else respond(undefined, this.#options.bootId())
    })
  }

  /**
   * Compares digests with this replica's. Never waits for the shard or for a slow disk: keys that
   * would need that are left to full reads.
   */
  #confirm(from: string, { requestId, epoch, bucketId, digests }: ConfirmMessage): void {
    const { self, localShards, promises } = this.#options
    const routing = this.#options.routing()
    if (epoch !== routing.epoch) return this.#fail(from, { type: 'confirm', requestId }, wrongEpoch())
    const list = decodeDigestList(digests) ?? []
    const areSame = new Uint8Array(list.length)
    let isDurable = true
    for (const [at, { key, digest: expected, term }] of list.entries()) {
      const partition = partitionOfKey(key)
      if (!routing.readersOf(partition).includes(self)) continue
      const set = localShards.readNow(partition, bucketId, key, withoutValues)
      const reader = localShards.readerOf(partition)
      if (set === undefined || set === needsBlock) continue
      if (!isSameDigest(readDigest(set, reader.actors, term !== 0), expected)) continue
      if (term === 0 || promises.isLatest(partition, term)) areSame[at] = 1
      if (reader.mayHoldUnsynced) isDurable = false
    }
    const type = 'confirmResponse'
    this.#respond(from, { type, requestId, epoch, minEpoch: 0, timeoutMs: 0, failure: undefined, isDurable, areSame })
  }

  #lead(from: string, message: ForwardMessage): void {
    const { bucketOf, lead, routing, clock } = this.#options
    const { requestId, bucketId, partition, untilMs, timeoutMs } = message
    const bucket = bucketOf(bucketId)
    // The message may have waited during a pause, and its client may have written the key again.
    const isLate = clock.epochMs() > untilMs + 2 * Limits.clockOffsetMsMax
    const refusal = this.#refusal(message, partition) ?? (isLate ? tooLate() : undefined)
    if (refusal !== undefined || bucket === undefined)
      return this.#fail(from, message, refusal ?? bucketNotHere(bucketId, false))
    lead(bucket, message, timeoutMs, (error, leaderResponse) => {
      if (leaderResponse === undefined) return this.#fail(from, message, error!)
      const { response, receipt } = leaderResponse
      this.#respond(from, {
        type: 'forwardResponse',
        requestId,
        epoch: routing().epoch,
        minEpoch: 0,
        timeoutMs: 0,
        failure: undefined,
        replicas: receipt.replicas,
        acks: receipt.nodes?.map(({ node }) => node) ?? [],
        response,
      })
    })
  }

  #page(from: string, message: PartitionRequest<'list'>, call: ReplicaCall): void {
    const refusal = this.#refusal(message, message.partitions[0]!)
    if (refusal !== undefined) return this.#fail(from, message, refusal)
    const partitions = upTo(message.partitions, (partition) => this.#refusal(message, partition) !== undefined)
    this.#options.replicas.own.page({ ...message, partitions }, call, (error, page) => {
      if (page === undefined) return this.#fail(from, message, error!)
      const { crc32, congestion, clock } = this.#options
      const ofChunk = call.purpose === 'repair' && {
        checksum: crc32(page.entries, 0, page.entries.length),
        isCongested: congestion.recordChunk(clock.monotonicMs()),
      }
      this.#respond(from, { ...this.#headOf(message), type: 'listResponse', ...page, ...ofChunk })
    })
  }

  #attest(from: string, message: PartitionRequest<'attest'>, call: ReplicaCall): void {
    this.#options.replicas.own.attest(message.partitions, call, (error, all) => {
      if (all === undefined) return this.#fail(from, message, error!)
      const attested = message.partitions.map((each, index) => (this.#refusal(message, each) ? nothing : all[index]!))
      this.#respond(from, { ...this.#headOf(message), type: 'attestResponse', attested })
    })
  }

  /**
   * Fails if data was lost between reading the dot set and the tree, because the peer would treat
   * the missing keys as deleted. If data is lost later, the next response has another `bootId`.
   */
  #compare(from: string, message: PartitionRequest<'compare'>, call: ReplicaCall): void {
    const { partition, wantsDotSet, timeoutMs } = message
    const { own } = this.#options.replicas
    const refusal = this.#refusal(message, partition)
    if (refusal !== undefined) return this.#fail(from, message, refusal)
    if (own.isResyncing(partition)) this.#options.repairFirst(partition)
    // The shard responds in order. If this call fails, `before` differs from every boot id.
    let before: number | undefined
    if (wantsDotSet) {
      this.#bootIdOf(partition, timeoutMs, (_error, bootId) => {
        before = bootId
      })
    }
    own.compare(message, call, (error, tree) => {
      if (tree === undefined) return this.#fail(from, message, error!)
      this.#bootIdOf(partition, timeoutMs, (failed, bootId) => {
        if (bootId === undefined) this.#fail(from, message, failed!)
        else if (wantsDotSet && bootId !== before) this.#fail(from, message, notCompared(partition))
        else {
          const promised = this.#options.promises.highestOf(partition)
          this.#respond(from, { ...this.#headOf(message), type: 'compareResponse', ...tree, bootId, promised })
        }
      })
    })
  }

  /**
   * Computes `bootId` from three inputs: the current run of this node and its shards, the data loss
   * that the partition is recovering from, and how often it was dropped. Each of these may have
   * removed data. Fails with NOT_READY if one changes during the query, because the shard's next
   * responses may predate the change.
   */
  #bootIdOf(partition: number, timeoutMs: number, done: Callback<number>): void {
    const { localShards, dropsOf } = this.#options
    const bootId = this.#options.bootId()
    const drops = dropsOf(partition)
    localShards.compare(CompareVerb.resync, partition, nothing, timeoutMs, (error, bytes) => {
      if (bytes === undefined) done(error, undefined)
      else if (this.#options.bootId() !== bootId || dropsOf(partition) !== drops)
        done(notCompared(partition), undefined)
      else done(undefined, (bootId + Math.imul(drops, 0x9e37_79b1) + new ByteReader(bytes).u32()) >>> 0)
    })
  }

  /** Returns the head of a response. */
  #headOf({ requestId }: PartitionRequest) {
    return { requestId, epoch: this.#options.routing().epoch }
  }

  #fail(to: string, request: Pick<RequestMessage, 'type' | 'requestId'>, error: SunwiseError): void {
    this.#respond(to, failedResponse(request, this.#options.routing().epoch, failureOf(error)))
  }

  /** Sends a response. If the send queue is too full for its data, a short failure may still fit. */
  #respond(to: string, message: ResponseMessage): void {
    const { send } = this.#options
    if (send(to, encodePeerMessage(message)) || ('failure' in message && message.failure !== undefined)) return
    const type = readTypes[message.type]
    if (type === undefined) return
    const request = { type, requestId: message.requestId }
    send(to, encodePeerMessage(failedResponse(request, message.epoch, { code: 'OVERLOADED', outcome: 'none' })))
  }
}

function notCompared(partition: number): SunwiseError {
  const message = `Partition ${partition} may have lost data and must be repaired first`
  return new SunwiseError('NOT_READY', message, { outcome: 'none' })
}

/** Converts an error for a message to another node. */
function failureOf({ code, outcome, extra }: SunwiseError): PeerFailure {
  const { needed, acks, replicas, refusals, term } = extra ?? {}
  if (typeof term === 'number') return { code, outcome, term }
  const isOfQuorum = typeof needed === 'number' && typeof acks === 'number' && typeof replicas === 'number'
  if (!isOfQuorum) return { code, outcome }
  const refused = refusals === undefined ? {} : { refusals: refusals as readonly ReplicaRefusal[] }
  return { code, outcome, quorum: { needed, acks, replicas, ...refused } }
}
