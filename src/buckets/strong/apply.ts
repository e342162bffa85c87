/**
 * Applies the requests of strong buckets in a shard. It decodes a step (step-frame.ts), loads its
 * keys, runs its requests (model/versions/strong/step.ts), and stages all their records at once.
 * in-place-request.ts is a fast path for the most frequent requests.
 *
 * The records of a step are in one group of the log, so a crash keeps all of them or none. That
 * makes a transaction atomic on a single node. In a cluster, repair copies records one by one, so a
 * transaction writes only its intent at first (leader-proposal.ts).
 *
 * On a single node, frames have no term, and the response frame has the response to the request.
 * With a term, its body has a response frame for each request that was run, and then a `replicate`
 * frame for each new record.
 */
import { keyText } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { KeyHash } from '../../base/hashing/key-hash.ts'
import { storeTimeOffsetMsOf } from '../../cluster/time/store-clock.ts'
import { Limits } from '../../config.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import { FrameWriter } from '../../engine/frames/packet.ts'
import { RequestFlag, RequestFrame } from '../../engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../engine/frames/response-frame.ts'
import type { Applier } from '../../engine/shard/key-writer.ts'
import { type BlockReason, type KeyWriter, malformed, noActorIndex, notInPlace } from '../../engine/shard/key-writer.ts'
import { needsMoreSpace } from '../../engine/shard/record-growth.ts'
import { intentKeyOf, isReservedKey } from '../../engine/shard/reserved-keys.ts'
import type { ShardEvents } from '../../engine/shard/shard.ts'
import { ByteRange } from '../../engine/storage/byte-range.ts'
import { KeptRecords } from '../../engine/storage/found-record.ts'
import { addressAfter, offsetInSlab } from '../../engine/storage/memory/arena.ts'
import { decodeSet, encodeSet } from '../../engine/storage/portable-record.ts'
import { encodeRecord, sizeOfRecord } from '../../engine/storage/record.ts'
import type { ShardStore } from '../../engine/storage/store.ts'
import { Seek } from '../../engine/storage/tables/reads/table-finder.ts'
import { runCommandSequence } from '../../model/redis/command-sequence.ts'
import { partitionOfKey, slotOfKey } from '../../model/slots.ts'
import { type Ballot, sequenceOfStamp, stampOfBallot, termOfStamp } from '../../model/versions/ballot.ts'
import { ContentTypes } from '../../model/versions/content-types.ts'
import { digest, isSameDigest } from '../../model/versions/digest.ts'
import { type Content, versionOf } from '../../model/versions/mutation.ts'
import { laterStamp, type Stamp } from '../../model/versions/stamp.ts'
import { Absences } from '../../model/versions/strong/absences.ts'
import { decodeKeyMetadata, emptyKeyMetadata, encodeKeyMetadata } from '../../model/versions/strong/key-metadata.ts'
import {
  decodeIntent,
  encodeIntent,
  type KeyState,
  keysOfRequest,
  type StepRequest,
} from '../../model/versions/strong/request-codec.ts'
import { contentOf, runStep, type StepInput, type StepOutput } from '../../model/versions/strong/step.ts'
import {
  covers,
  join,
  joinVectors,
  joinWithDotSet,
  noDedupIds,
  type VersionSet,
} from '../../model/versions/version-set.ts'
import { ETags } from './etags.ts'
import { InPlaceRequest } from './in-place-request.ts'
import { judgeTerm, needsNewMemory, valueBytesOf } from './record-rules.ts'
import { type DecodedStep, decodeStep, type LoadedKey, StepKind } from './step-frame.ts'
import { UndoLogs } from './undo-logs.ts'

/** Leaves space for the record of an intent, and for the actors that its keys gain until they are written. */
const spareBytes = 4096
/**
 * Converts the duration of a step to bytes of work for the backlog. Time counts too, because a
 * Redis command may compute for long on few bytes.
 */
const workBytesPerMs = 128 * 1024
/** A strong record is always synced before it is published, whatever durability its client wants. */
const alwaysSync = true
/** The stamp of a strong record is its ballot. Like a blind version, it replaces those with earlier stamps. */
const asBlind = true

export class StrongApplier implements Applier {
  readonly kinds = [FrameKind.apply, FrameKind.step]
  readonly #writer: KeyWriter
  readonly #store: ShardStore
  readonly #events: ShardEvents
  readonly #hash: KeyHash
  readonly #etags: ETags
  /** The ETag of the change on the fast path. */
  readonly #etag = { term: 0, sequence: 0 }
  readonly #undoLogs = new UndoLogs()
  readonly #absences = new Absences()
  readonly #kept = new KeptRecords()
  readonly #inPlace = new InPlaceRequest()
  /** The body of the response to a step with a term, and cursors for the frames in it. */
  readonly #frames = new FrameWriter()
  readonly #response = new ResponseFrame()
  readonly #record = new RequestFrame()
  readonly #range = new ByteRange()
  /** The highest term of a step, by partition. */
  readonly #terms = new Float64Array(Limits.partitions)
  /** The last sequence that this shard has used in a ballot. -1 until its first step after a start. */
  #sequence = -1

  constructor(writer: KeyWriter, events: ShardEvents) {
    this.#writer = writer
    this.#store = writer.store
    this.#events = events
    this.#hash = new KeyHash(writer.store.options.hashSeed)
    this.#etags = new ETags(writer.store)
  }

  tick(): void {
    this.#kept.tick()
    this.#undoLogs.tick(this.#writer.clock.monotonicMs())
  }

  apply(): BlockReason {
    const { frame, clock, time } = this.#writer
    const { partition, term } = frame
    // A replica that lost data may lack acknowledged writes, so it must not run a leader's step.
    if (term > 0 && this.#store.partitions.resyncGeneration(partition) !== 0) {
      return new SunwiseError('RESYNCING', `Partition ${partition} may lack data on this node`)
    }
    // Refuse a late step of an earlier term, which must not write after the steps of a later one.
    if (term > 0 && term < this.#terms[partition]!) return laterLeader(this.#terms[partition]!)
    if (term > this.#terms[partition]!) this.#etags.beginTerm(partition)
    this.#terms[partition] = term
    // This error ends the term, and its leader takes the next one.
    if (term > 0 && this.#etags.isExhausted(partition)) return laterLeader(term)
    if (this.#store.staged.isNearlyFull) return 'needsSync'
    const blockReason = frame.kind === FrameKind.apply ? this.#applyInPlace() : notInPlace
    if (blockReason !== notInPlace) return blockReason
    const beganMs = clock.monotonicMs()
    const decoded = this.#applyDecoded()
    this.#events.copied?.(this.#store.workBytes)
    this.#store.workBytes += Math.floor(workBytesPerMs * (clock.monotonicMs() - beganMs))
    // The shard caches the time between requests, and that time is stale after a long step.
    time.forget()
    return decoded
  }

  #applyInPlace(): BlockReason | typeof notInPlace {
    const writer = this.#writer
    const { store, frame, record } = writer
    const { term, partition } = frame
    if (!writer.lookup()) return 'needsBlock'
    // Reserved keys hold intents and idempotency records, which only the general path handles.
    if (!writer.loadOld() || isReservedKey(frame.u8, frame.keyStart)) return notInPlace
    const exists = record.count > 0
    // Every record that a step writes has key metadata: the ETag and the reply cache.
    if (exists && record.metadata.length === 0) return notInPlace
    const oldTerm = exists ? record.term : 0
    const verdict = judgeTerm(term, oldTerm, frame.has(RequestFlag.prepared))
    if (verdict === 'deposed') return laterLeader(oldTerm)
    if (verdict === 'needsPrepare') return this.#askToPrepare()
    const counter = store.nextCounter(partition)
    // A version whose dot the key already covers would count as replaced, so take a new actor.
    if (record.covers(store.actor, counter)) return 'needsActor'
    // A single node has no term. It keeps that of the record, which may have been written in a
    // cluster, so that the key's ballots still grow.
    const ballotTerm = term > 0 ? term : oldTerm
    const epochMs = Math.floor(writer.time.epochMs())
    const sequence = this.#nextSequence(exists && oldTerm === ballotTerm ? record.sequence : 0, epochMs)
    const oldValueBytes = valueBytesOf(record)
    const { horizonMs } = store.times.current
    // See `#run` for both times.
    const nowMs = Math.max(epochMs, horizonMs)
    const closedMs = term > 0 ? horizonMs : undefined
    const etag = this.#etag
    etag.term = ballotTerm
    etag.sequence = sequence
    this.#etags.assign(etag, partition, term)
    if (!this.#inPlace.run(record, frame, etag.term, etag.sequence, nowMs, closedMs)) return notInPlace
    // The ETag has taken `sequence`. The record's stamp takes the next one, as on the general path.
    record.setBallot(ballotTerm, sequence + 1)
    record.setDot(store.actor, counter, store.actors)
    const bytes = record.bytes(frame.keyBytes)
    if (!record.isValid || bytes > store.recordBytesMax) return notInPlace
    this.#useSequence(sequence + 1)
    if (!this.#stageInPlace(bytes, oldValueBytes)) return 'needsSpace'
    store.useCounter(partition, counter)
    this.#absences.onWrite(frame.keyHash, etag)
    return this.#respondInPlace()
  }

  /** Stages the record in the cursor, or returns false if there is no space. */
  #stageInPlace(bytes: number, oldValueBytes: number): boolean {
    const writer = this.#writer
    const { record, store } = writer
    // A full store must still accept writes that do not enlarge the value, although the key
    // metadata may grow.
    const grows = valueBytesOf(record) > oldValueBytes
    const frees = !grows && !needsNewMemory(store.found, !record.isTombstone)
    return writer.stage(record, bytes, grows ? bytes - writer.oldMemoryBytes : 0, frees, alwaysSync)
  }

  /** Sends the response of the fast path. A leader also gets the new record, to replicate it. */
  #respondInPlace(): undefined {
    const writer = this.#writer
    const { frame, record } = writer
    const { response } = this.#inPlace
    if (frame.term === 0) writer.result.create(ResponseFlag.response, response.length).fillBody(response)
    else {
      const result = this.#response.create(ResponseFlag.response, response.length)
      result.fillBody(response)
      result.copyTo(this.#frames.append(result.bytes))
      const next = this.#record.derive(frame, FrameKind.replicate, 0, record.portableBytes)
      record.storePortable(next.u8, next.i32, next.bodyStart)
      next.copyTo(this.#frames.append(next.bytes))
      this.#moveFramesToResult(0)
    }
    return writer.respondStaged(0, alwaysSync)
  }

  #askToPrepare(): undefined {
    const { parts, thread, frame, result } = this.#writer
    parts.results.send(thread, frame.id, result.create(ResponseFlag.needsPrepare, 0))
    return undefined
  }

  /** Makes `#frames` the body of the response to a step with a term. */
  #moveFramesToResult(flags: number): void {
    const { result } = this.#writer
    const { u8, i32, length } = this.#frames
    this.#range.set(u8, i32, 0, length)
    result.create(flags | ResponseFlag.durable, length).fillBody(this.#range)
    this.#frames.clear()
    this.#response.release()
    this.#record.release()
  }

  /** Returns a sequence above all that this shard has used, and above `latest` of the same term. */
  #nextSequence(latest: number, epochMs: number): number {
    // The key's record may have been purged, so `latest` alone could lead to an ETag that the key
    // has had before. The clock prevents that, and the time in the log does so across restarts.
    if (this.#sequence < 0) this.#sequence = this.#store.times.firstSequence(this.#store.options.actor.low)
    return Math.max(this.#sequence + 1, 1000 * epochMs, latest + 1)
  }

  #useSequence(sequence: number): void {
    this.#sequence = sequence
    // A sequence is about the time in microseconds. The log keeps it in milliseconds.
    this.#store.times.recordETag(sequence / 1000)
  }

  #applyDecoded(): BlockReason {
    const { frame, time } = this.#writer
    const step = decodeStep(frame)
    if (step === undefined) return malformed('request')
    const keys = step.kind === StepKind.run ? keysOfRequests(step.requests) : [intentKeyOf(step.partition)]
    if (keys.some((key) => partitionOfKey(key) !== step.partition)) return malformed('request')
    this.#kept.clear()
    let blockReason = this.#load(step, keys)
    if (blockReason !== undefined) return blockReason
    // Another replica may have a later record of a key that was not written in this term. The
    // leader must then read a majority first.
    const isStale = ({ set }: LoadedKey): boolean => termOfStamp(set.lastBlindStamp) < step.term
    const mayBeStale = step.term > 0 && !frame.has(RequestFlag.prepared)
    if (mayBeStale && step.keys.values.some(isStale)) return this.#askToPrepare()
    const intent = step.kind === StepKind.installIntent ? contentOf(intentSetOf(step)) : undefined
    const installed = intent === undefined ? [] : decodeIntent(intent.value)
    if (installed === undefined) return malformed('intent')
    // Only a request with several keys needs an intent.
    const usesIntent = step.term > 0 && keys.length > step.requests.length
    const further = installed.map(({ key }) => key)
    if (usesIntent) further.push(intentKeyOf(step.partition))
    blockReason = this.#load(step, further) ?? this.#mergeKnown(step)
    if (blockReason !== undefined) return blockReason
    let latest: Stamp | undefined
    for (const { set } of step.keys.values) latest = laterStamp(latest, set.lastBlindStamp)
    // A single node keeps the term of the latest record, so that the ballots of its keys still
    // grow.
    const term = step.term > 0 ? step.term : termOfStamp(latest)
    if (termOfStamp(latest) > term) return laterLeader(termOfStamp(latest))
    let sequence = this.#nextSequence(
      termOfStamp(latest) === term ? sequenceOfStamp(latest) : 0,
      Math.floor(time.epochMs()),
    )
    const nextETag = (): Ballot => {
      const etag = { term, sequence: sequence++ }
      this.#etags.assign(etag, step.partition, step.term)
      return etag
    }
    const bytesMax = Math.min(frame.bytesMax, this.#store.recordBytesMax - spareBytes)
    // A step that only watches writes nothing, but no later step may take the same ETag.
    const absenceETag = (): Ballot => {
      this.#useSequence(sequence)
      return nextETag()
    }
    const output =
      step.kind === StepKind.run ? this.#run(step, nextETag, absenceETag, bytesMax) : ofIntent(step, installed)
    return this.#write(step, output, stampOfBallot(term, sequence))
  }

  #load(step: DecodedStep, keys: readonly Uint8Array[]): BlockReason {
    const store = this.#store
    const { partition, bucketId } = step
    for (const key of keys) {
      if (step.keys.get(key) !== undefined) continue
      this.#hash.update(bucketId, key, 0, key.length)
      const hash = this.#hash.low
      if (store.lookup(partition, hash, bucketId, key, 0, key.length, this.#writer.parts.blocks()) === Seek.waits)
        return 'needsBlock'
      // A small request may name hundreds of large values, and could exhaust the shard's memory.
      // Only values from tables count, because only they are copied.
      if (store.found.isInTable && this.#kept.copiedBytes + store.found.bytes > store.options.budgetBytes / 2) {
        return new SunwiseError('REQUEST_TOO_LARGE', 'The values of the keys do not fit into memory; name fewer keys')
      }
      const old = this.#kept.keep(store.found)
      step.keys.add(key, { key, hash, old, set: store.setOf(old, 'views') })
    }
    return undefined
  }

  /** Merges the records that the leader has read from other replicas. */
  #mergeKnown(step: DecodedStep): BlockReason {
    const store = this.#store
    const dotSet = store.dotSetOf(step.partition)
    for (const { key, record } of step.known) {
      const known = decodeSet(record, 0, record.length, (low, high) => store.actors.indexOf(low, high))
      if (known === 'actor') return noActorIndex()
      const loaded = step.keys.get(key)
      if (typeof known === 'string' || loaded === undefined) return malformed('record')
      loaded.set = dotSet === undefined ? join(loaded.set, known) : joinWithDotSet(loaded.set, known, dotSet)
    }
    return undefined
  }

  #run(step: DecodedStep, nextETag: () => Ballot, absenceETag: () => Ballot, bytesMax: number): StepOutput {
    const { clock, time } = this.#writer
    const { horizonMs } = this.#store.times.current
    const input = {
      term: step.term === 0 ? undefined : step.term,
      nextETag,
      // Other replicas may have purged values that expired before the horizon. So these must count
      // as expired here too, even if this node's clock is behind.
      nowMs: Math.max(Math.floor(time.epochMs()), horizonMs),
      // Cached replies up to the horizon may have been purged with their records, so a request from
      // that time is refused. On a single node, no coordinator repeats requests.
      closedMs: step.term === 0 ? undefined : horizonMs,
      bytesMax,
      setOf: (key: Uint8Array) => step.keys.get(key)!.set,
      unconfirmed: step.unconfirmed,
      isUnanimous: (key: Uint8Array) => {
        const agreed = step.unanimous.size === 0 ? undefined : step.unanimous.get(keyText(key))
        return agreed !== undefined && isSameDigest(agreed, digest(step.keys.get(key)!.set, this.#store.actors))
      },
      absenceOf: (key: Uint8Array, lastChange: Ballot, watches: boolean) => {
        const { hash } = step.keys.get(key)!
        return watches
          ? this.#absences.watch(hash, step.term, lastChange, absenceETag)
          : this.#absences.etagOf(hash, step.term, lastChange)
      },
      commandSequence: this.#tryCommandSequence,
      undo: (operand: Uint8Array) => this.#undoLogs.respond(step, operand, clock.monotonicMs()),
    }
    const output = runStep(input, step.requests)
    const before = (): KeyState[] =>
      output.writes.flatMap(({ key }) => (isReservedKey(key) ? [] : stateOf(key, input.setOf(key))))
    if (output.isAtomic) this.#undoLogs.record(step, before)
    if (!output.isAtomic || step.term === 0) return output
    // In a cluster, a transaction writes only its intent. A later step writes the keys.
    const intent = { expiresAtMs: 0, contentType: ContentTypes[0]!, value: encodeIntent(output.writes) }
    return { responses: output.responses, writes: [intentState(step, intent)], isAtomic: false }
  }

  /**
   * Runs Redis commands, and catches their exceptions. They work on a copy of their keys, so a bug
   * in a command leaves the store intact, and need not stop the shard.
   */
  readonly #tryCommandSequence: NonNullable<StepInput['commandSequence']> = (operand, nowMs, contentOf) => {
    try {
      return runCommandSequence(operand, nowMs, contentOf, storeTimeOffsetMsOf(this.#writer.clock))
    } catch (thrown) {
      this.#events.commandFailed(thrown)
      return undefined
    }
  }

  /** Stages the records of a step, all with `stamp`, and responds when they are on stable storage. */
  #write(step: DecodedStep, output: StepOutput, stamp: Stamp): BlockReason {
    const store = this.#store
    const { partition, bucketId } = step
    const { responses, writes, isAtomic } = output
    // Responses count as work, because a small request may read one large value many times.
    for (const response of responses) store.workBytes += response.length
    // After a log failure, even a step that only reads must fail. The log may have a later write of
    // the key, which is not visible now but appears after a restart.
    if (writes.length === 0) return store.failure ?? this.#respond(step, output, [])
    const counter = store.nextCounter(partition)
    const loaded = writes.map(({ key }) => step.keys.get(key)!)
    // A version whose dot the key already covers would count as replaced, so take a new actor.
    if (loaded.some(({ set }) => covers(set.vector, store.actor, counter))) return 'needsActor'
    const sets = writes.map(({ content, metadata }, index): VersionSet => {
      const dot = { actor: store.actor, counter: counter + index }
      return {
        versions: [versionOf(content, dot, stamp, asBlind)],
        vector: joinVectors(loaded[index]!.set.vector, [dot]),
        lastBlindStamp: stamp,
        dedupIds: noDedupIds,
        metadata: encodeKeyMetadata(
          metadata.isInTransaction === isAtomic ? metadata : { ...metadata, isInTransaction: isAtomic },
        ),
      }
    })
    const bytes = sets.reduce((sum, set, index) => sum + sizeOfRecord(set, loaded[index]!.key.length), 0)
    if (bytes > store.recordBytesMax)
      return new SunwiseError('VERSION_SET_TOO_LARGE', 'The step does not fit a segment')
    this.#useSequence(sequenceOfStamp(stamp))
    // A full store must still serve reads and deletes, although they write key metadata. So only
    // writes that enlarge a value count as growth (engine/shard/record-growth.ts). The steps for an
    // intent never do, because they only finish a transaction that was admitted before.
    const grows =
      step.kind === StepKind.run && writes.some(({ key, content }, at) => needsMoreSpace(key, loaded[at]!.set, content))
    const growthBytes = bytes - loaded.reduce((sum, { old }) => sum + (old.isInTable ? 0 : old.bytes), 0)
    // The value of an intent does not count, because a transaction that only deletes keys needs an
    // intent too.
    const isNew = loaded.some(({ key, old }, at) =>
      needsNewMemory(old, writes[at]!.content !== undefined && !isReservedKey(key)),
    )
    let address = store.allocate(bytes, grows ? growthBytes : 0, grows || isNew ? 'grow' : 'delete')
    if (address === 0) return 'needsSpace'
    for (const [index, { key, hash, old }] of loaded.entries()) {
      const u8 = store.arena.u8Of(address)
      const i32 = store.arena.i32Of(address)
      const at = offsetInSlab(address)
      const slot = slotOfKey(key, 0, key.length)
      const size = encodeRecord(u8, i32, at, slot, bucketId, key, 0, key.length, sets[index]!)
      store.useCounter(partition, counter + index)
      store.stage(address, hash, alwaysSync, old)
      this.#absences.onWrite(hash, writes[index]!.metadata.etag)
      address = addressAfter(address, size)
    }
    return this.#respond(step, output, sets)
  }

  /** Responds to a step. `sets` are the records that it has staged, in the order of `writes`. */
  #respond(step: DecodedStep, output: StepOutput, sets: readonly VersionSet[]): undefined {
    const { parts, thread, frame, result } = this.#writer
    if (step.term === 0) result.createWith(ResponseFlag.response | ResponseFlag.durable, output.responses[0]!)
    else this.#createLeaderResult(step, output, sets)
    parts.results.whenPublished(thread, frame.id, result, sets.length > 0)
    return undefined
  }

  #createLeaderResult({ bucketId }: DecodedStep, { responses, writes }: StepOutput, sets: readonly VersionSet[]): void {
    const { frame } = this.#writer
    for (const response of responses) {
      this.#response.createWith(ResponseFlag.response, response).copyTo(this.#frames.append(this.#response.bytes))
    }
    for (const [index, set] of sets.entries()) {
      const record = encodeSet(set, this.#store.actors)
      const next = this.#record.create(FrameKind.replicate, bucketId, writes[index]!.key, record.length)
      next.user = frame.user
      next.u8.set(record, next.bodyStart)
      next.copyTo(this.#frames.append(next.bytes))
    }
    // Of the reserved keys, only the intent has a value. The flag makes the leader write its keys.
    const hasIntent = writes.length === 1 && isReservedKey(writes[0]!.key) && writes[0]!.content !== undefined
    this.#moveFramesToResult(hasIntent ? ResponseFlag.hasIntent : 0)
  }
}

const laterLeader = (term: number): SunwiseError =>
  new SunwiseError('NOT_LEADER', 'A later leader has written to the partition', { extra: { term } })

/** `flatMap` would take several times as long. */
function keysOfRequests(requests: readonly StepRequest[]): Uint8Array[] {
  const keys: Uint8Array[] = []
  for (const request of requests) keys.push(...keysOfRequest(request))
  return keys
}

function ofIntent(step: DecodedStep, installed: readonly KeyState[]): StepOutput {
  if (step.kind === StepKind.installIntent) return { responses: [], writes: installed, isAtomic: true }
  const intent = step.kind === StepKind.claimIntent ? contentOf(intentSetOf(step)) : undefined
  return { responses: [], writes: [intentState(step, intent)], isAtomic: false }
}

function intentSetOf({ keys, partition }: DecodedStep): VersionSet {
  return keys.get(intentKeyOf(partition))!.set
}

function intentState({ partition }: DecodedStep, content: Content | undefined): KeyState {
  return { key: intentKeyOf(partition), content, metadata: emptyKeyMetadata }
}

function stateOf(key: Uint8Array, set: VersionSet): KeyState {
  return {
    key,
    content: contentOf(set),
    metadata: set.metadata === undefined ? emptyKeyMetadata : decodeKeyMetadata(set.metadata),
  }
}
