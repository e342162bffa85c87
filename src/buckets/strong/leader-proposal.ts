/**
 * Runs Paxos for a leader (leader.ts). A replica that **promises** a term accepts no record of an
 * earlier one. A **proposal** serves some of the leader's requests, or begins its term. It takes
 * one or more **steps**, each with two parts:
 *
 * 1. The shard runs the requests on its records, and assigns dots and ballots to the new ones
 *    (buckets/strong/apply.ts). If a key has no record of this term, the shard runs nothing. Then a
 *    majority first promises the term and returns its records, and the step starts again with them.
 * 2. A majority accepts the new records. If nothing was written, the majority only confirms the
 *    term.
 *
 *     promising ──▶ stepping ──────▶ accepting ──▶ the next step, or the end
 *                    │    ▲  │          ▲
 *                    ▼    │  ▼          │
 *                 preparing  windowed ──┘
 *
 * While a partition moves, "a majority" means one of the old replicas and one of the new.
 *
 * **Requests fail alone.** If a record misses its majority, only the requests of its proposal fail,
 * and the term continues. The key is then **unconfirmed**, and its next step writes it again. So a
 * request gets a response only when a majority has accepted, in this term, the records that it
 * wrote or saw. The term does end if the shard fails, or if a transaction fails halfway.
 *
 * **Full replicas.** A step writes a record of an earlier term again, which takes space even for a
 * read. So if a replica is full, the leader asks all replicas for their promises and records. If
 * they are **unanimous**, the record counts as confirmed without a write. That is safe because a
 * leader stores a record before it sends it: if no replica has a later record, none exists, and
 * each future record is based on this one. No earlier intent can replace it either, because this
 * term has already completed or defeated those.
 *
 * **Transactions.** A majority may accept some keys of a step and not others. So a step with a
 * transaction writes one record, the **intent**, which holds all its keys. The next steps write the
 * keys and delete the intent. The requests get their responses only once the keys are written.
 * Readers leave such keys to the leader (model/versions/strong/step.ts: isSettled). A term begins
 * by completing the intent that a majority returns. If there is none, the leader writes a
 * tombstone, which defeats any intent that only a minority has.
 */
import { assert } from '../../base/assert.ts'
import { keyText, noBytes } from '../../base/bytes.ts'
import { SunwiseError, withOutcome } from '../../base/errors.ts'
import type { Replications } from '../../cluster/coordinator/replications.ts'
import type { CoordinatorParts } from '../../cluster/coordinator-parts.ts'
import { countOf } from '../../cluster/masks.ts'
import { decideQuorum, quorumLevel, suspectWaitMs } from '../../cluster/quorum.ts'
import { healthOf } from '../../cluster/replica/replica-map.ts'
import { lacksCapacity } from '../../cluster/request-errors.ts'
import { BucketLimits, DurabilityNumber, Limits } from '../../config.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import { Operation } from '../../engine/frames/operation.ts'
import { FrameReader, FrameWriter } from '../../engine/frames/packet.ts'
import { type Handler, RequestFlag, RequestFrame, type Service } from '../../engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../engine/frames/response-frame.ts'
import { intentKeyOf } from '../../engine/shard/reserved-keys.ts'
import { ByteRange } from '../../engine/storage/byte-range.ts'
import { emptyRecord } from '../../engine/storage/portable-record.ts'
import type { Prepares } from './prepare.ts'
import { notLeader } from './promised-terms.ts'
import { StepKind } from './step-frame.ts'
import type { Term, Terms } from './terms.ts'

/** A request that this node serves as the leader. It gets its response or its failure through `onResult`. */
export type LedRequest = Handler & {
  readonly frame: RequestFrame
  readonly token: number
  /** Its keys, if it has several or its key is reserved. It then needs the partition to itself. */
  readonly keys: readonly Uint8Array[] | undefined
}

/** The requests of one bucket in one partition. */
export type Queue = {
  readonly bucketId: number
  readonly partition: number
  /** The term in which this queue has claimed the intent. Requests run only in that term. */
  openIn: Term | undefined
  /**
   * Until this time, requests that need space share no proposal with those that do not. Otherwise
   * full replicas would make reads and deletes fail together with a put.
   */
  separatesUntilMs: number
}

export type ProposalParts = CoordinatorParts & {
  readonly localShards: Service
  readonly prepares: Pick<Prepares, 'prepare'>
  readonly replications: Pick<Replications, 'replicate'>
  readonly terms: Terms
  /** A moving average of the time that majorities take. */
  readonly rounds: { averageMs: number }
  /** Calls `send` once the bucket's window has space for the records of a proposal. */
  readonly enterWindow: (proposal: LeaderProposal, bytes: number, send: () => void) => void
  readonly leaveWindow: (proposal: LeaderProposal) => void
  /** Called when a proposal has ended. With a `failure`, the waiting requests of its queue must fail too. */
  readonly ended: (proposal: LeaderProposal, failure: SunwiseError | undefined) => void
}

/**
 * If a proposal waits longer than this for the leader's disk, it fails, so that another replica can
 * lead. This applies only if the other replicas can form a majority.
 */
const diskMsMax = 2000
/**
 * Calls to replicas are repeated after this time, or later under load, because a lost message would
 * otherwise block the proposal until its deadline.
 */
const resendMsMin = 300

/**
 * What a proposal waits for: this node's own promise, the shard, the records of a majority, space
 * in its bucket's window (leader.ts), or the acks of a majority.
 */
type Phase = 'new' | 'promising' | 'stepping' | 'preparing' | 'windowed' | 'accepting'

const phasesAfter: Readonly<Record<Phase, readonly Phase[]>> = {
  new: ['promising', 'stepping'],
  promising: ['stepping'],
  stepping: ['accepting', 'preparing', 'windowed', 'stepping'],
  preparing: ['stepping'],
  windowed: ['accepting'],
  accepting: ['stepping'],
}

const noFlags = 0
const noBody = 0
const noRequests: readonly LedRequest[] = []
const done = new ResponseFrame().createWith(0, noBytes)
const range = new ByteRange()
const nameOf = (bucketId: number, key: Uint8Array): string => `${bucketId} ${keyText(key)}`

export class LeaderProposal extends Operation {
  readonly #parts: ProposalParts
  queue!: Queue
  term!: Term
  /** The requests that have no response yet. None if the proposal begins the term. */
  requests = noRequests
  /** The requests that the proposal leaves to a later one. */
  followers: LedRequest[] | undefined = undefined
  bytesMax = 0
  /** The hash of its key, unless it has the partition to itself. */
  hash = 0

  #kind: number = StepKind.run
  #phase: Phase = 'new'
  #deadlineMs = 0
  /** The shard may have written records for this proposal, so a failure has an unknown outcome. */
  #mayHaveWritten = false
  /**
   * Since when the proposal waits for this node's disk. The clock excludes pauses of the process,
   * so that a pause is not mistaken for a hanging disk.
   */
  #diskSinceMs = 0
  /** The shard's response to the step that ran the requests, and to the latest step for an intent. */
  readonly #ran = new ResponseFrame()
  readonly #other = new ResponseFrame()
  readonly #receipt = new ResponseFrame()
  /**
   * While preparing: the keys (undefined for a single request with one key), the groups of
   * replicas, and the newer records that other replicas have returned.
   */
  #keys: readonly Uint8Array[] | undefined = undefined
  #groups: readonly number[] = []
  readonly #known = new FrameWriter()
  /** For each call of the current round: whether it has its majority. */
  readonly #hasResponded: boolean[] = []
  #callCount = 0
  #callsLeft = 0
  #roundBeganMs = 0
  #resendAtMs = 0
  readonly #frames = new FrameReader()
  readonly #response = new ResponseFrame()

  constructor(parts: ProposalParts) {
    super()
    this.#parts = parts
  }

  protected begin(): void {
    const nowMs = this.#parts.clock.monotonicMs()
    const first = this.requests[0]
    // A proposal gets at least the default timeout, because its failure may fail other requests or
    // end the term. One client's short deadline must not cause that.
    this.#deadlineMs = Math.max(
      nowMs + Limits.timeoutMsDefault,
      first === undefined ? 0 : first.frame.deadlineMs(nowMs),
    )
    this.#phase = 'new'
    this.#mayHaveWritten = false
    this.#diskSinceMs = this.#parts.pauses.awakeMs
    if (first !== undefined) this.#step(StepKind.run, 'unprepared')
    else this.#promise()
  }

  protected override clear(): void {
    this.requests = noRequests
    this.followers = this.#keys = undefined
    this.#ran.release()
    this.#other.release()
    this.#receipt.release()
    this.#response.release()
    // Point the reader elsewhere, or it would keep a released buffer from being collected.
    this.#framesOf(done)
    if (this.#known.length > 0) this.#known.clear()
  }

  /** Stores this node's own promise first. Otherwise it could take the same term again after a restart. */
  #promise(): void {
    const token = this.tokenFor(0)
    this.#kind = StepKind.claimIntent
    this.#enter('promising')
    this.#parts.promisedTerms.promise(this.queue.partition, this.term.number, (error) =>
      this.onResult(error ?? done, token),
    )
  }

  #enter(phase: Phase): void {
    assert(phasesAfter[this.#phase].includes(phase), 'A proposal must take its phases in order')
    this.#phase = phase
  }

  protected receive(response: ResponseFrame | SunwiseError, index: number): void {
    switch (this.#phase) {
      case 'promising':
        return this.#succeeded(response) ? this.#step(StepKind.claimIntent, 'unprepared') : undefined
      case 'stepping':
        return this.#onStepped(response)
      case 'preparing':
        return this.#onPrepared(response, index)
      case 'windowed':
        return this.#succeeded(response) ? this.#beginRound('accepting', this.#callCount) : undefined
      case 'accepting':
        return this.#onAccepted(response, index)
      case 'new':
        assert(false, 'A proposal must make no call before its first phase')
    }
  }

  /** Fails the proposal after an error, or if this node's own replica has promised a later term. */
  #succeeded(response: ResponseFrame | SunwiseError): response is ResponseFrame {
    return this.#continues(response instanceof ResponseFrame ? undefined : response)
  }

  /** Whether the step writes the keys of an intent, or deletes it. An earlier step has then stored that intent. */
  get #followsIntent(): boolean {
    return this.#kind === StepKind.installIntent || this.#kind === StepKind.deleteIntent
  }

  /** The request that is the whole step. Undefined if there are several, or it has several keys. */
  get #single(): RequestFrame | undefined {
    const [first] = this.requests
    return this.#kind === StepKind.run && this.requests.length === 1 && first!.keys === undefined
      ? first!.frame
      : undefined
  }

  /** Returns the keys of the step, each once. */
  #keysOfStep(): readonly Uint8Array[] {
    if (this.#kind !== StepKind.run) return [intentKeyOf(this.queue.partition)]
    const keys = this.requests.flatMap(({ keys, frame }) => keys ?? [frame.key])
    return [...new Map(keys.map((key) => [keyText(key), key])).values()]
  }

  /** Sends a step to the shard. Its keys are `prepared` if they need not be read from a majority first. */
  #step(kind: number, keys: 'prepared' | 'unprepared'): void {
    const { queue, term } = this
    const { replicaPlans, localShards } = this.#parts
    assert(kind === StepKind.claimIntent || queue.openIn === term, 'A term must begin by claiming the intent')
    this.nextAttempt()
    this.#kind = kind
    // A lone request goes to the shard as it is, which allows the shard's fast path. Records of
    // other replicas and the marks of unconfirmed keys can travel only in a `step` frame.
    const single = this.#known.length === 0 && term.unconfirmed.size === 0 ? this.#single : undefined
    const frame = single ?? this.#stepRequest()
    // Skip the prepare if this node is the only replica. The keys of an intent need none either,
    // because nothing else is written to them until the intent is deleted.
    const isPrepared = keys === 'prepared' || this.#followsIntent
    if (isPrepared || countOf(replicaPlans.of(queue.partition, 'strong').writers) === 1)
      frame.flags |= RequestFlag.prepared
    frame.bytesMax = this.bytesMax
    this.#enter('stepping')
    this.#mayHaveWritten = true
    this.#diskSinceMs = this.#parts.pauses.awakeMs
    this.call(localShards, this.#inTerm(frame))
  }

  #inTerm(frame: RequestFrame): RequestFrame {
    frame.term = this.term.number
    frame.level = quorumLevel
    frame.durability = DurabilityNumber.sync
    frame.deadline = this.#deadlineMs
    return frame
  }

  #stepRequest(): RequestFrame {
    const { bucketId, partition } = this.queue
    const parts = this.#known
    const requests = this.#kind === StepKind.run ? this.requests : noRequests
    for (const { frame } of requests) frame.copyTo(parts.append(frame.bytes))
    for (const key of requests.length > 0 && this.term.unconfirmed.size > 0 ? this.#keysOfStep() : []) {
      // Within a step, a `read` frame tells the shard to write that key again.
      if (this.term.unconfirmed.has(nameOf(bucketId, key)))
        this.frame.create(FrameKind.read, bucketId, key, 0).copyTo(parts.append(this.frame.bytes))
    }
    const frame = this.frame.create(FrameKind.step, bucketId, intentKeyOf(partition), parts.length)
    frame.u8.set(parts.written, frame.bodyStart)
    frame.stepKind = this.#kind
    frame.user = requests[0]?.frame.user ?? 0
    parts.clear()
    return frame
  }

  /** The shard's response to the current step. */
  get #stepped(): ResponseFrame {
    return this.#kind === StepKind.run ? this.#ran : this.#other
  }

  /** Returns a reader of the responses and the records of a step. */
  #framesOf(result: ResponseFrame): FrameReader {
    return this.#frames.open(result, result.bodyStart, result.bodyEnd)
  }

  #onStepped(result: ResponseFrame | SunwiseError): void {
    const hasWrittenNothing =
      result instanceof ResponseFrame ? result.has(ResponseFlag.needsPrepare) : result.outcome === 'none'
    // Once the intent is stored, the transaction may still complete although this step has failed.
    if (hasWrittenNothing && !this.#followsIntent) this.#mayHaveWritten = false
    if (this.#isTooLargeTogether(result)) {
      this.#keepRequests(Math.ceil(this.requests.length / 2))
      return this.#continues(undefined) ? this.#step(StepKind.run, 'unprepared') : undefined
    }
    if (!this.#succeeded(result)) return
    if (result.has(ResponseFlag.needsPrepare)) {
      assert(!this.#followsIntent, 'The keys of an intent must need no prepare')
      this.#keys = this.#single === undefined ? this.#keysOfStep() : undefined
      this.#groups = this.#parts.replicaPlans.of(this.queue.partition, 'strong').groups
      return this.#beginRound('preparing', (this.#keys?.length ?? 1) * this.#groups.length)
    }
    this.hold(this.#stepped.copy(result).capacity)
    let responses = 0
    let records = 0
    let excessBytes = 0
    const frames = this.#framesOf(this.#stepped)
    for (let frame = frames.next(); frame !== undefined; frame = frames.next()) {
      if (frame instanceof ResponseFrame) excessBytes -= 2 * this.requests[responses++]!.frame.bodyBytes
      else {
        records++
        excessBytes += frame.bodyBytes
      }
    }
    // The shard may end a step before it has run all requests.
    if (this.#kind === StepKind.run && responses < this.requests.length) this.#keepRequests(responses)
    // A step without records still needs one call, in which a majority confirms the term. Otherwise
    // a deposed leader could respond with an old value.
    this.#callCount = Math.max(1, records)
    if (excessBytes <= BucketLimits.smallRecordsBytesMax) this.#beginRound('accepting', this.#callCount)
    else this.#enterWindow()
  }

  /** Whether the shard has run nothing, because the values of several requests do not fit into its memory at once. */
  #isTooLargeTogether(result: ResponseFrame | SunwiseError): boolean {
    const isTooLarge = !(result instanceof ResponseFrame) && result.code === 'REQUEST_TOO_LARGE'
    return isTooLarge && this.#kind === StepKind.run && this.requests.length > 1
  }

  /** Keeps the first `count` requests. The rest go to the next proposal. */
  #keepRequests(count: number): void {
    this.followers = [...this.requests.slice(count), ...(this.followers ?? [])]
    this.requests = this.requests.slice(0, count)
  }

  #enterWindow(): void {
    const token = this.tokenFor(0)
    this.#enter('windowed')
    this.#parts.enterWindow(this, this.#stepped.bodyBytes, () => this.onResult(done, token))
  }

  #beginRound(phase: 'preparing' | 'accepting', calls: number): void {
    const nowMs = this.#parts.clock.monotonicMs()
    this.nextAttempt()
    this.#enter(phase)
    this.#callCount = this.#callsLeft = calls
    for (let index = 0; index < calls; index++) this.#hasResponded[index] = false
    this.#roundBeganMs = nowMs
    this.#resendAtMs = nowMs + this.#resendMs
    this.#sendRound()
  }

  get #resendMs(): number {
    return Math.max(resendMsMin, 4 * this.#parts.rounds.averageMs)
  }

  /**
   * Makes the calls of the round that have no response yet. A synchronous response may end the
   * round, so the loops stop when the attempt changes.
   */
  #sendRound(): void {
    const { self, prepares, replications } = this.#parts
    const { attempt } = this
    if (this.#phase === 'preparing') {
      for (let index = 0; index < this.#callCount && this.attempt === attempt; index++) {
        const group = this.#groups[index % this.#groups.length]!
        if (!this.#hasResponded[index]) prepares.prepare(this.#prepareRequest(index), group, this, this.tokenFor(index))
      }
      return
    }
    const frames = this.#framesOf(this.#stepped)
    for (let index = 0; index < this.#callCount && this.attempt === attempt; index++) {
      let record = frames.next()
      while (record instanceof ResponseFrame) record = frames.next()
      if (this.#hasResponded[index]) continue
      record = this.#inTerm(record ?? this.#noRecord())
      replications.replicate(record, record.bodyIn(range), self, ResponseFlag.durable, 0, this, this.tokenFor(index))
    }
  }

  /** Returns a request that makes a replica check the term, and store nothing. */
  #noRecord(): RequestFrame {
    const { bucketId, partition } = this.queue
    const frame = this.frame.create(FrameKind.replicate, bucketId, intentKeyOf(partition), emptyRecord.length)
    frame.u8.set(emptyRecord, frame.bodyStart)
    return frame
  }

  #prepareRequest(index: number): RequestFrame {
    const groups = this.#groups
    const frame =
      this.#keys === undefined
        ? this.frame.derive(this.#single!, FrameKind.prepare, noFlags, noBody)
        : this.frame.create(
            FrameKind.prepare,
            this.queue.bucketId,
            this.#keys[Math.floor(index / groups.length)]!,
            noBody,
          )
    return this.#inTerm(frame)
  }

  #onPrepared(result: ResponseFrame | SunwiseError, index: number): void {
    // A call that was repeated may get two responses, and only the first counts.
    if (this.#hasResponded[index] || !this.#succeeded(result)) return
    // `same`: this node already has the latest record, so the shard needs nothing. Otherwise the
    // next step carries that record in a `replicate` frame. If the replicas are unanimous, it
    // carries their digest in a `prepare` frame, so that the shard need not write the key again.
    if (result.has(ResponseFlag.unanimous) || !result.has(ResponseFlag.same)) {
      const known = this.#prepareRequest(index).resizeBody(result.bodyBytes)
      if (!result.has(ResponseFlag.unanimous)) known.kind = FrameKind.replicate
      known.fillBody(result.bodyIn(range))
      known.copyTo(this.#known.append(known.bytes))
      this.hold(known.bytes)
    }
    if (this.#endsRound(index)) this.#step(this.#kind, 'prepared')
  }

  #onAccepted(result: ResponseFrame | SunwiseError, index: number): void {
    if (this.#hasResponded[index] || !this.#succeeded(result)) return
    // All responses of the step report the acks of its first record as their receipt.
    if (this.#kind === StepKind.run && index === 0) this.#receipt.copy(result)
    if (this.#endsRound(index)) this.#endStep()
  }

  /** Records that a call has its majority. Returns whether it was the last one of the round. */
  #endsRound(index: number): boolean {
    const { rounds, clock } = this.#parts
    assert(index < this.#callCount && this.#callsLeft > 0, 'Only a call of the round can end it')
    this.#hasResponded[index] = true
    if (--this.#callsLeft > 0) return false
    rounds.averageMs += (clock.monotonicMs() - this.#roundBeganMs - rounds.averageMs) / 16
    return true
  }

  #endStep(): void {
    const { queue, term } = this
    const kind = this.#kind
    this.#parts.leaveWindow(this)
    if (term.unconfirmed.size > 0) for (const name of this.#namesOfRecords()) this.#parts.terms.confirm(term, name)
    if (kind === StepKind.claimIntent) queue.openIn = term
    if (this.#stepped.has(ResponseFlag.hasIntent)) return this.#step(StepKind.installIntent, 'prepared')
    if (this.requests.length > 0) this.#respond()
    if (kind === StepKind.installIntent) return this.#step(StepKind.deleteIntent, 'prepared')
    this.end()
    this.#parts.ended(this, undefined)
  }

  #namesOfRecords(): string[] {
    const names: string[] = []
    const frames = this.#framesOf(this.#stepped)
    for (let frame = frames.next(); frame !== undefined; frame = frames.next()) {
      if (frame instanceof RequestFrame) names.push(nameOf(frame.bucketId, frame.key))
    }
    return names
  }

  #respond(): void {
    const { requests } = this
    const frames = this.#framesOf(this.#ran)
    assert(this.#phase === 'accepting' && this.#callsLeft === 0, 'A response must wait for a majority')
    this.requests = noRequests
    for (let index = 0; index < requests.length; index++) {
      const response = this.#response.copy(frames.next() as ResponseFrame).setReceipt(this.#receipt.receiptIn(range))
      requests[index]!.onResult(response, requests[index]!.token)
    }
  }

  /**
   * Repeats calls whose responses are late. Fails the proposal if it cannot succeed, so that its
   * requests can go to another replica.
   */
  protected override tick(nowMs: number): void {
    const phase = this.#phase
    if (phase !== 'promising' && phase !== 'stepping') this.#diskSinceMs = this.#parts.pauses.awakeMs
    if (!this.#continues(this.#abortReason(nowMs))) return
    if ((phase !== 'preparing' && phase !== 'accepting') || nowMs < this.#resendAtMs) return
    // The longer a round lasts, the less often it is repeated, so as not to add to an overload.
    this.#resendAtMs = nowMs + Math.max(this.#resendMs, (nowMs - this.#roundBeganMs) / 2)
    this.#sendRound()
  }

  #abortReason(nowMs: number): SunwiseError | undefined {
    if (this.#deadlineMs <= nowMs)
      return new SunwiseError('TIMEOUT', 'The replicas did not respond before the deadline')
    const { replicaPlans, replicaMap, pauses } = this.#parts
    const { nodes, groups, candidates } = replicaPlans.of(this.queue.partition, 'strong')
    // `skipsDiskTimeout`: this node's previous term already ended this way. A disk that is always
    // slow would otherwise end every term.
    if (pauses.awakeMs - this.#diskSinceMs > diskMsMax && !this.term.skipsDiskTimeout && countOf(candidates) > 2) {
      this.term.hasHung = true
      return new SunwiseError('SHARD_UNAVAILABLE', 'The disk or the shard of the leader hangs')
    }
    // A proposal does not wait for suspect replicas to return, so it passes that wait as already
    // spent. The coordinators of its requests do wait, and may try another leader meanwhile.
    const health = healthOf(replicaMap(), nodes)
    if (decideQuorum(groups, quorumLevel, health, suspectWaitMs, this.#deadlineMs - nowMs) === 'proceed')
      return undefined
    return replicaPlans.notMet(nodes, groups, quorumLevel, health.up, 'none')
  }

  /** Returns whether the proposal may continue. Fails it after an error, or if its term is over. */
  #continues(error: SunwiseError | undefined): boolean {
    const { terms, promisedTerms } = this.#parts
    const { partition } = this.queue
    // The shard has found a later term, for example in a record that repair has copied here. Learn
    // that term. Otherwise this node would still regard itself as the leader, and its next term
    // would depose the later leader.
    if (error?.code === 'NOT_LEADER' && this.#phase === 'stepping')
      promisedTerms.learn(partition, Number(error.extra?.['term'] ?? 0))
    const failure = terms.current(partition) === this.term ? error : notLeader(partition, promisedTerms.of(partition))
    if (failure !== undefined) this.#fail(failure)
    return failure === undefined
  }

  #fail(error: SunwiseError): void {
    const { queue, term } = this
    // The step may have run no request, and only written the stale keys of the first one again.
    // That request must fail now. Otherwise it would return to the queue, and start the same
    // failing proposal again.
    const hasOnlyConfirmed = this.#kind === StepKind.run && this.requests.length === 0
    const requests = hasOnlyConfirmed ? this.followers!.splice(0, 1) : this.requests
    const { terms, clock, leaveWindow, ended } = this.#parts
    // The term can continue only if the leader knows which records may lack a majority, and no
    // intent is involved. Otherwise it ends, and the next term reads each key from a majority.
    const hasRecords = this.#phase === 'accepting' || this.#phase === 'windowed'
    const failsAlone = hasRecords && this.#kind === StepKind.run && !this.#ran.has(ResponseFlag.hasIntent)
    if (error.code === 'NOT_LEADER' || (this.#mayHaveWritten && !failsAlone)) term.hasEnded = true
    else if (failsAlone) for (const name of this.#namesOfRecords()) terms.markUnconfirmed(term, name)
    const outcome = this.#mayHaveWritten && !hasOnlyConfirmed ? 'unknown' : 'none'
    // If replicas are full, a read or a delete must not fail only because it shared its proposal
    // with a write that needs space. It gets NOT_READY, so that its coordinator retries it, and the
    // queue keeps the two kinds apart for a while. `refusals` lists other replicas that are full.
    const isShared = (lacksCapacity(error.code) || error.extra?.['refusals'] !== undefined) && requests.some(mayGrow)
    if (isShared) queue.separatesUntilMs = clock.monotonicMs() + separatesMs
    this.end()
    leaveWindow(this)
    for (const request of requests) {
      const isInnocent = isShared && !mayGrow(request)
      const own = isInnocent
        ? new SunwiseError('NOT_READY', 'Another request found the replicas full; try again')
        : error
      request.onResult(withOutcome(own, outcome), request.token)
    }
    // Without a term, the waiting requests cannot run either.
    ended(this, queue.openIn === term && !term.hasEnded ? undefined : withOutcome(error, 'none'))
  }
}

const separatesMs = 10_000

export const mayGrow = ({ frame }: LedRequest): boolean => frame.has(RequestFlag.mayGrow)
