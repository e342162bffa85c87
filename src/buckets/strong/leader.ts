/**
 * Orders the requests to strong buckets in the partitions that this node leads (terms.ts). There is
 * no log: each key is a register that Paxos changes in place, as in CASPaxos (Rystsov, 2018), and
 * all keys of a partition share one promise.
 *
 * Requests are served by proposals (leader-proposal.ts). **Each key has one proposal at a time.**
 * Proposals of different keys overlap, so they share packets and syncs whatever their partitions.
 * Requests that find their key busy share its next proposal, so a hot key needs one record for all
 * of them. A request with several keys waits until its bucket has no proposal in the partition, and
 * then has the partition to itself. So does the proposal that begins a term.
 *
 * **Large records of small requests.** A `touch` of a few bytes may send a megabyte to each
 * replica. So each bucket has a **window**, which limits the bytes of such records in flight.
 * Otherwise they could fill the connections that all buckets share.
 */
import { assert } from '../../base/assert.ts'
import { keyText } from '../../base/bytes.ts'
import { IntMap } from '../../base/collections/int-map.ts'
import { SunwiseError } from '../../base/errors.ts'
import type { CoordinatorParts } from '../../cluster/coordinator-parts.ts'
import type { LocalShards } from '../../cluster/replica/local-shards.ts'
import { bucketNotKnownYet, tooLate } from '../../cluster/request-errors.ts'
import { BucketLimits, Limits, versionSetBytesMax } from '../../config.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import { nobody, Operation, OperationPool } from '../../engine/frames/operation.ts'
import type { Handler, RequestFrame, Service } from '../../engine/frames/request-frame.ts'
import type { ResponseFrame } from '../../engine/frames/response-frame.ts'
import { isReservedKey } from '../../engine/shard/reserved-keys.ts'
import { partitionOfKey, shardOfPartition } from '../../model/slots.ts'
import { decodeRequest, isSingleRequest, keysOfRequest } from '../../model/versions/strong/request-codec.ts'
import { SlotLocks, slotLockKeyOf } from '../../model/versions/strong/slot-locks.ts'
import { LeaderProposal, type LedRequest, mayGrow, type ProposalParts, type Queue } from './leader-proposal.ts'
import { Leadership, type LeadershipOptions } from './leadership.ts'
import { notLeader } from './promised-terms.ts'
import { type Term, Terms } from './terms.ts'

export type LeaderOptions = LeadershipOptions & {
  readonly localShards: Pick<LocalShards, 'submit' | 'isResyncing' | 'hashOf' | 'readerOf'>
}

type WaitingQueue = Queue & {
  waiting: Request[]
  /** The number of proposals, and whether the only one has the partition to itself. */
  proposals: number
  isExclusive: boolean
  isStarting: boolean
}

/** A proposal takes further requests up to these limits. */
const proposalKeysMax = Limits.transactionOperationsMax
const proposalRequestsMax = 1024
const proposalBytesMax = 1024 * 1024

const malformed = (): SunwiseError => new SunwiseError('UNPROCESSABLE', 'The request is malformed')

class Request extends Operation implements LedRequest {
  readonly #leader: Leader
  /** A list of only this request, so that a proposal for it need not allocate one. */
  readonly alone: readonly Request[] = [this]
  queue!: WaitingQueue
  token = 0
  keys: readonly Uint8Array[] | undefined = undefined
  hash = 0

  constructor(leader: Leader) {
    super()
    this.#leader = leader
  }

  protected begin(): void {
    this.count()
    this.token = this.tokenFor(0)
    this.#leader.admit(this)
  }

  protected override clear(): void {
    this.keys = undefined
  }

  protected receive(result: ResponseFrame | SunwiseError): void {
    this.#leader.busy[this.frame.partition]!--
    this.finish(result)
  }
}

export class Leader implements Service {
  readonly leadership: Leadership
  /** The number of requests and proposals, by partition. */
  readonly busy = new Int32Array(Limits.partitions)
  readonly #parts: CoordinatorParts & LeaderOptions
  readonly #terms: Terms
  readonly #requests: OperationPool<Request>
  readonly #proposals: OperationPool<LeaderProposal>
  /** By bucket and partition. */
  readonly #queues = new Map<number, WaitingQueue>()
  /** The proposals for single keys, by the hash of the key. */
  readonly #byHash = new IntMap<LeaderProposal>()
  readonly #slotLocks = new SlotLocks<Request>()
  /** The proposals with large records, oldest first. `send` is undefined once they are in flight. */
  #window: { readonly proposal: LeaderProposal; readonly bytes: number; send: (() => void) | undefined }[] = []

  #latestBucketId = 0

  constructor(
    parts: CoordinatorParts & LeaderOptions,
    prepares: ProposalParts['prepares'],
    replications: ProposalParts['replications'],
  ) {
    this.#parts = parts
    this.#terms = new Terms(parts)
    this.leadership = new Leadership(parts, this.#terms, {
      isBusy: (partition) => this.busy[partition]! > 0,
      beginTerm: (partition) => this.#beginTerm(partition),
    })
    const proposalParts: ProposalParts = {
      ...parts,
      prepares,
      replications,
      terms: this.#terms,
      rounds: { averageMs: 0 },
      enterWindow: (proposal, bytes, send) => {
        this.#window.push({ proposal, bytes, send })
        this.#fillWindow(proposal.queue.bucketId)
      },
      leaveWindow: (proposal) => this.#window.length > 0 && this.#leaveWindow(proposal),
      ended: (proposal, failure) => this.#onEnded(proposal, failure),
    }
    this.#requests = new OperationPool(() => new Request(this), parts.budget)
    this.#proposals = new OperationPool(() => new LeaderProposal(proposalParts), parts.budget)
  }

  /** Runs an `apply` request as the leader of its partition, or a `takeOver` request. */
  submit(frame: RequestFrame, handler: Handler, token: number): void {
    if (frame.kind === FrameKind.takeOver) return this.leadership.takeOver(frame, handler, token)
    const { bucketOf, refusal, promisedTerms } = this.#parts
    const { partition, bucketId } = frame
    const bucket = bucketOf(bucketId)
    // The sender may have learned of a new bucket before this node, so it should retry.
    if (bucket?.consistency !== 'strong')
      return handler.onResult(bucket ? malformed() : bucketNotKnownYet(bucketId), token)
    const problem = this.leadership.isTransferring(partition)
      ? notLeader(partition, promisedTerms.of(partition))
      : (refusal(frame.bytes) ?? this.#terms.take(partition, frame.term, frame.silent))
    if (problem !== undefined) handler.onResult(problem, token)
    else this.#requests.submit(frame, handler, token)
  }

  /** Ends the terms of a shard that has stopped, because it has lost their counts of ETags (etags.ts). */
  shardDown(shard: number, shards: number): void {
    this.#terms.end((partition) => shardOfPartition(partition, shards) === shard)
  }

  /** For `Request` only. */
  admit(request: Request): void {
    const { frame } = request
    this.busy[frame.partition]!++
    this.#latestBucketId = frame.bucketId
    request.queue = this.#queueOf(frame.bucketId, frame.partition)
    request.hash = this.#parts.localShards.hashOf(frame)
    // Decode a request only if it may have several keys or a reserved one, or if a slot is locked.
    // A slot lock makes the other requests for a hash slot wait while a Redis script runs.
    const isPlain =
      isSingleRequest(frame.u8, frame.bodyStart, frame.bodyBytes) && !isReservedKey(frame.u8, frame.keyStart)
    if (isPlain && this.#slotLocks.isEmpty) this.#enqueue(request)
    else this.#admitDecoded(request, isPlain)
  }

  #admitDecoded(request: Request, isPlain: boolean): void {
    const { frame } = request
    const decoded = isPlain ? undefined : decodeRequest(frame.key, frame.body)
    const keys = decoded && keysOfRequest(decoded)
    // This node leads only this partition for the request, so all its keys must be in it.
    if (!isPlain && keys?.every((key) => partitionOfKey(key) === frame.partition) !== true) {
      return request.onResult(malformed(), request.token)
    }
    if (keys !== undefined && (keys.length > 1 || isReservedKey(keys[0]!))) request.keys = keys
    const slotLock = decoded?.slotLock
    const lockKey = slotLockKeyOf(frame.bucketId, frame.slot)
    const nowMs = this.#parts.clock.monotonicMs()
    if (!this.#slotLocks.admits(lockKey, slotLock, nowMs))
      return this.#slotLocks.wait(lockKey, slotLock, frame.deadlineMs(nowMs), request)
    request.queue.waiting.push(request)
    if (slotLock?.ends === true) this.#resumeUnlocked(nowMs)
    this.#proposeNext(request.queue)
  }

  /** Queues the requests that waited for a slot lock and may run now. Requests of the same key share a proposal. */
  #resumeUnlocked(nowMs: number): void {
    const queues = new Set<WaitingQueue>()
    for (let request = this.#slotLocks.next(nowMs); request !== undefined; request = this.#slotLocks.next(nowMs)) {
      request.queue.waiting.push(request)
      queues.add(request.queue)
    }
    for (const queue of queues) this.#proposeNext(queue)
  }

  tick(nowMs: number): void {
    if (!this.#slotLocks.isEmpty) {
      this.#slotLocks.expire(nowMs)
      this.#resumeUnlocked(nowMs)
    }
    this.#proposals.tick(nowMs)
    this.leadership.tick(nowMs)
  }

  /**
   * Begins a term in the bucket that was used last. That makes the other replicas store their
   * promises, which are most of the cost, and which hold for all buckets.
   */
  #beginTerm(partition: number): void {
    const term = this.#terms.current(partition)
    if (term === undefined || this.#parts.bucketOf(this.#latestBucketId)?.consistency !== 'strong') return
    const queue = this.#queueOf(this.#latestBucketId, partition)
    if (queue.openIn !== term && queue.proposals === 0) this.#start(queue, term, [], 'wholePartition')
  }

  /** Forgets the queues of deleted buckets. */
  retain(isLive: (bucketId: number) => boolean): void {
    for (const [id, { bucketId }] of this.#queues) if (!isLive(bucketId)) this.#queues.delete(id)
  }

  #queueOf(bucketId: number, partition: number): WaitingQueue {
    const id = bucketId * Limits.partitions + partition
    let queue = this.#queues.get(id)
    if (queue === undefined) {
      queue = {
        bucketId,
        partition,
        openIn: undefined,
        separatesUntilMs: 0,
        waiting: [],
        proposals: 0,
        isExclusive: false,
        isStarting: false,
      }
      this.#queues.set(id, queue)
    }
    return queue
  }

  #enqueue(request: Request): void {
    const { queue, hash } = request
    const term = this.#terms.current(queue.partition)
    const isFree = queue.waiting.length === 0 && !queue.isExclusive && term !== undefined && queue.openIn === term
    // Fast path. A request may skip the queue only if it overtakes no waiting request.
    if (isFree && !this.#byHash.has(hash)) return this.#start(queue, term, request.alone, 'oneKey')
    queue.waiting.push(request)
    this.#proposeNext(queue)
  }

  /** Starts proposals for the waiting requests of a queue, in their order, until one has to wait. */
  #proposeNext(queue: WaitingQueue): void {
    // A proposal may end synchronously, and its end calls this method again. The loop that is
    // already running will start the next one.
    if (queue.isStarting) return
    queue.isStarting = true
    try {
      while (queue.waiting.length > 0 && !queue.isExclusive && this.#startFirst(queue));
    } finally {
      queue.isStarting = false
    }
  }

  /**
   * Starts, attaches or refuses the first requests of a queue. Returns false if they have to wait
   * for the proposals of other keys.
   */
  #startFirst(queue: WaitingQueue): boolean {
    const { clock, promisedTerms } = this.#parts
    const { partition, waiting } = queue
    const term = this.#terms.current(partition)
    if (term === undefined) {
      refuse(waiting.splice(0), notLeader(partition, promisedTerms.of(partition)))
      return true
    }
    const first = waiting[0]!
    const proposal = queue.openIn === term && first.keys === undefined ? this.#byHash.get(first.hash) : undefined
    // The key is busy. The request waits with that proposal, so that it does not block the requests
    // for other keys behind it. It returns to the front of the queue when the proposal ends.
    if (proposal?.queue === queue) {
      proposal.followers ??= []
      proposal.followers.push(waiting.shift()!)
      return true
    }
    // A `proposal` that remains here is for another queue's key with the same hash. `#byHash` has
    // space for only one of them, so this request runs exclusively.
    const isExclusive = queue.openIn !== term || first.keys !== undefined || proposal !== undefined
    if (isExclusive && queue.proposals > 0) return false
    // A term begins with a proposal without requests, which completes or defeats any transaction
    // that an earlier leader has left half done.
    if (queue.openIn !== term) {
      this.#start(queue, term, [], 'wholePartition')
      return true
    }
    const nowMs = clock.monotonicMs()
    const taken = takeRequests(waiting, isExclusive, nowMs < queue.separatesUntilMs)
    // A request past its deadline must not run, because its client may have written the key again.
    const late = taken.filter(({ frame }) => frame.deadlineMs(nowMs) <= nowMs)
    const inTime = taken.filter((request) => !late.includes(request))
    if (inTime.length > 0) this.#start(queue, term, inTime, isExclusive ? 'wholePartition' : 'oneKey')
    if (late.length > 0) refuse(late, tooLate())
    return true
  }

  #start(queue: WaitingQueue, term: Term, requests: readonly Request[], takes: 'oneKey' | 'wholePartition'): void {
    const isExclusive = takes === 'wholePartition'
    const proposal = this.#proposals.take()
    proposal.queue = queue
    proposal.term = term
    proposal.requests = requests
    proposal.bytesMax = versionSetBytesMax(this.#parts.bucketOf(queue.bucketId)?.valueBytesMax ?? 0)
    assert(
      !queue.isExclusive && !(isExclusive && queue.proposals > 0),
      'A transaction must have the partition to itself',
    )
    queue.proposals++
    queue.isExclusive = isExclusive
    this.busy[queue.partition]!++
    if (!isExclusive) {
      proposal.hash = requests[0]!.hash
      assert(!this.#byHash.has(proposal.hash), 'A key must have one proposal at a time')
      this.#byHash.set(proposal.hash, proposal)
    }
    proposal.start(nobody, 0)
  }

  #onEnded(proposal: LeaderProposal, failure: SunwiseError | undefined): void {
    const queue = proposal.queue as WaitingQueue
    if (!queue.isExclusive) this.#byHash.delete(proposal.hash)
    queue.proposals--
    queue.isExclusive = false
    this.busy[queue.partition]!--
    if (proposal.followers !== undefined) queue.waiting = [...(proposal.followers as Request[]), ...queue.waiting]
    if (failure !== undefined) refuse(queue.waiting.splice(0), failure)
    if (queue.waiting.length > 0) this.#proposeNext(queue)
  }

  /** Sends the records that wait for the window of a bucket, as far as they fit. */
  #fillWindow(bucketId: number): void {
    for (;;) {
      const own = this.#window.filter(({ proposal }) => proposal.queue.bucketId === bucketId)
      const first = own.find(({ send }) => send !== undefined)
      const sentBytes = own.reduce((sum, { bytes, send }) => sum + (send === undefined ? bytes : 0), 0)
      if (first === undefined || sentBytes >= BucketLimits.windowBytesMax) return
      const send = first.send!
      first.send = undefined
      send()
    }
  }

  #leaveWindow(proposal: LeaderProposal): void {
    if (!this.#window.some((each) => each.proposal === proposal)) return
    this.#window = this.#window.filter((each) => each.proposal !== proposal)
    this.#fillWindow(proposal.queue.bucketId)
  }
}

function refuse(requests: readonly Request[], error: SunwiseError): void {
  for (const request of requests) request.onResult(error, request.token)
}

/**
 * Removes and returns the first requests, as many as one proposal takes. Only an exclusive proposal
 * takes several keys.
 */
function takeRequests(waiting: Request[], isExclusive: boolean, separates: boolean): readonly Request[] {
  const first = waiting[0]!
  const keys = new Set<string>()
  let bytes = 0
  let count = 0
  for (const request of waiting) {
    if (!isExclusive && (request.keys !== undefined || request.hash !== first.hash)) break
    // Replicas were full a moment ago. Reads and deletes must not fail with a write that needs
    // space.
    if (separates && mayGrow(request) !== mayGrow(first)) break
    if (isExclusive) for (const key of request.keys ?? [request.frame.key]) keys.add(keyText(key))
    bytes += request.frame.bodyBytes
    // The first request is exempt from the limits, or a large one would block the queue for ever.
    if (count > 0 && (keys.size > proposalKeysMax || bytes > proposalBytesMax || count === proposalRequestsMax)) break
    count++
  }
  return waiting.splice(0, count)
}
