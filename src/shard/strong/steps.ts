/**
 * Applies the step commands of strong buckets: loads the keys, runs the step
 * (versions/strong/step.ts), and stages all its records at once. So they are in one group of the
 * log, and a crash keeps all of them or none.
 *
 * That makes a transaction atomic on a single node. In a cluster, repair copies records one by one,
 * so a transaction writes only its intent at first (replication/strong/leader.ts).
 */
import { keyText, u16At } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { KeyHash } from '../../base/key-hash.ts'
import { slotOfKey } from '../../cluster/slots.ts'
import { leadMsOf } from '../../cluster/time/store-clock.ts'
import type { FoundRecord } from '../../storage/found-record.ts'
import { slabWordMask, wordsPerSlabBits } from '../../storage/memory/arena.ts'
import { decodeSet, encodeSet } from '../../storage/portable-record.ts'
import { asViews, encodeRecord, recordBytesOf } from '../../storage/record.ts'
import type { ShardStore } from '../../storage/store.ts'
import type { LoadedBlock } from '../../storage/tables/loaded-blocks.ts'
import { Seek } from '../../storage/tables/table-finder.ts'
import { type Ballot, sequenceOfStamp, stampOfBallot, termOfStamp } from '../../versions/ballot.ts'
import { ContentTypes } from '../../versions/content-types.ts'
import { type Content, versionOf } from '../../versions/mutation.ts'
import { compareStamps, laterStamp, type Stamp } from '../../versions/stamp.ts'
import { decodeKeyMetadata, emptyKeyMetadata, encodeKeyMetadata } from '../../versions/strong/key-metadata.ts'
import {
  type CommandSequenceOutput,
  contentOf,
  runStep,
  type StepInput,
  type StepOutput,
} from '../../versions/strong/step.ts'
import {
  decodeIntent,
  decodeRequest,
  encodeIntent,
  type KeyState,
  keysOfRequest,
  type StepRequest,
} from '../../versions/strong/step-codec.ts'
import { covers, join, joinVectors, joinWithDotSet, noDedupIds, type VersionSet } from '../../versions/version-set.ts'
import { CommandAt, CommandWord, writeCommandBytes } from '../command.ts'
import { noOrdinal, type ShardClock, type ShardResponses } from '../shard-responses.ts'
import { needsMoreSpace } from './growth.ts'
import { intentKeyOf, isReservedKey } from './reserved-keys.ts'
import { decodeStepCommand, encodeStepResult, type StepCommand, StepKind } from './step-command.ts'
import { UndoLogs } from './undo-logs.ts'

/**
 * Why a step was not applied: it needs a block of a table, or space (see `ShardStore.refusal`), or
 * a new actor, or it has failed.
 */
export type Obstacle = 'block' | 'space' | 'actor' | SunwiseError

/**
 * Runs the operand of a mutation of the kind `commandSequence`, as redis/command-sequence.ts does.
 * `leadMs` is how far store time is ahead of the clients' time. Returns undefined if the operand is
 * malformed.
 */
export type RunCommandSequence = (
  operand: Uint8Array,
  nowMs: number,
  contentOf: (key: string) => Content | undefined,
  leadMs: number,
) => CommandSequenceOutput | undefined

/** A key of a step, with what it holds before. */
type Loaded = { readonly key: Uint8Array; readonly hash: number; readonly old: FoundRecord; set: VersionSet }

/** A step in progress. */
type Step = StepCommand & {
  readonly partition: number
  readonly bucketId: number
  readonly blocks: readonly LoadedBlock[]
  readonly keys: Map<string, Loaded>
}

/** Leaves space for the record of an intent, and for the actors that its keys gain until they are written. */
const spareBytes = 4096
const noBytes = new Uint8Array(0)

export class Steps {
  readonly #store: ShardStore
  readonly #clock: ShardClock
  readonly #responses: ShardResponses
  readonly #runCommandSequence: RunCommandSequence
  readonly #commandFailed: (thrown: unknown) => void
  readonly #hash: KeyHash
  readonly #undoLogs = new UndoLogs()
  /** The last sequence of a single node. Undefined until the first step of this run. */
  #sequence: number | undefined

  constructor(
    store: ShardStore,
    clock: ShardClock,
    responses: ShardResponses,
    runCommandSequence: RunCommandSequence,
    commandFailed: (thrown: unknown) => void,
  ) {
    this.#runCommandSequence = runCommandSequence
    this.#commandFailed = commandFailed
    this.#store = store
    this.#clock = clock
    this.#responses = responses
    this.#hash = new KeyHash(store.options.hashSeed)
  }

  /** Applies a command and responds to it, or else returns why not. `blocks` were read for it. */
  receive(
    thread: number,
    u8: Uint8Array,
    i32: Int32Array,
    start: number,
    blocks: readonly LoadedBlock[],
  ): Obstacle | undefined {
    const word = start >>> 2
    const at = start + writeCommandBytes
    const { kind, term, firstSequence, known, items } = decodeStepCommand(
      u8,
      at,
      at + i32[word + CommandWord.payloadBytes]!,
    )
    const partition = this.#store.options.partitionOfSlot(u16At(u8, start + CommandAt.slot))
    const bucketId = i32[word + CommandWord.bucketId]! >>> 0
    const step: Step = { kind, term, firstSequence, known, items, partition, bucketId, blocks, keys: new Map() }
    if (term > 0 && this.#store.partitions.resyncGeneration(partition) !== 0) {
      return new SunwiseError('RESYNCING', `Partition ${partition} may lack data on this node`)
    }
    if (this.#store.staged.isNearlyFull) return new SunwiseError('OVERLOADED', 'Too many writes wait for the disk')
    const requests = kind === StepKind.run ? items.map(decodeRequest) : []
    const installed = decodeIntent((kind === StepKind.installIntent ? items[0] : undefined) ?? noBytes)
    if (installed === undefined || !requests.every((request) => request !== undefined)) return malformed()
    const obstacle = this.#load(step, keysOf(step, requests, installed))
    if (obstacle !== undefined) return obstacle
    const first = this.#firstStamp(step)
    if (first instanceof SunwiseError) return first
    const ballotTerm = termOfStamp(first)
    let sequence = sequenceOfStamp(first)
    const nextETag = (): Ballot => ({ term: ballotTerm, sequence: sequence++ })
    const bytesMax = Math.min(
      i32[word + CommandWord.versionSetBytesMax]! >>> 0,
      this.#store.recordBytesMax - spareBytes,
    )
    const output = kind === StepKind.run ? this.#run(step, requests, nextETag, bytesMax) : ofIntent(step, installed)
    const stamp = stampOfBallot(ballotTerm, sequence)
    return this.#write(thread, i32[word + CommandWord.requestId]! >>> 0, step, output, stamp)
  }

  tick(): void {
    this.#undoLogs.tick(this.#clock.monotonicMs())
  }

  /** Loads the keys, and merges what other replicas hold of them. */
  #load(step: Step, keys: readonly Uint8Array[]): Obstacle | undefined {
    const store = this.#store
    const { partition, bucketId, blocks } = step
    let copiedBytes = 0
    for (const key of keys) {
      const text = keyText(key)
      if (step.keys.has(text)) continue
      this.#hash.update(bucketId, key, 0, key.length)
      const hash = this.#hash.low
      try {
        if (store.lookup(partition, hash, bucketId, key, 0, key.length, blocks) === Seek.waits) return 'block'
      } catch (error) {
        if (!(error instanceof SunwiseError)) throw error
        return error
      }
      // A small request may name hundreds of large values. Only those from tables are copied.
      if (store.found.isInTable) copiedBytes += store.found.bytes
      if (copiedBytes > store.options.budgetBytes / 2) {
        return new SunwiseError('REQUEST_TOO_LARGE', 'The values of the keys do not fit into memory; name fewer keys')
      }
      const old = store.found.keep()
      step.keys.set(text, { key, hash, old, set: store.setOf(old, asViews) })
    }
    const dotSet = store.dotSetOf(partition)
    for (const { key, set } of step.known) {
      const known = decodeSet(set, 0, set.length, (low, high) => store.actors.indexOf(low, high))
      if (known === 'actor') return new SunwiseError('OVERLOADED', 'Cannot register the actors of the versions now')
      const loaded = step.keys.get(keyText(key))
      if (typeof known === 'string' || loaded === undefined) return malformed()
      loaded.set = dotSet === undefined ? join(loaded.set, known) : joinWithDotSet(loaded.set, known, dotSet)
    }
    return undefined
  }

  /** Returns the first stamp of a step, which must be later than the records that it replaces. */
  #firstStamp({ term, firstSequence, keys }: Step): Stamp | SunwiseError {
    let latest: Stamp | undefined
    for (const { set } of keys.values()) latest = laterStamp(latest, set.lastBlindStamp)
    if (term > 0) {
      const first = stampOfBallot(term, firstSequence)
      return compareStamps(first, latest) > 0 ? first : new SunwiseError('NOT_LEADER', 'A later leader wrote the key')
    }
    // The record may be purged, so the clock and the log keep the ETags growing.
    this.#sequence ??= 1000 * this.#store.times.current.etagsUntilMs
    const sequence = Math.max(this.#sequence + 1, 1000 * Math.floor(this.#clock.epochMs()), sequenceOfStamp(latest) + 1)
    return stampOfBallot(termOfStamp(latest), sequence)
  }

  #run(step: Step, requests: readonly StepRequest[], nextETag: () => Ballot, bytesMax: number): StepOutput {
    const { horizonMs } = this.#store.times.current
    const input = {
      term: step.term === 0 ? undefined : step.term,
      nextETag,
      // Values that expired before the horizon may be gone on other replicas.
      nowMs: Math.max(Math.floor(this.#clock.epochMs()), horizonMs),
      closedMs: step.term === 0 ? undefined : horizonMs,
      bytesMax,
      setOf: (key: Uint8Array) => step.keys.get(keyText(key))!.set,
      commandSequence: this.#tryCommandSequence,
      undo: (operand: Uint8Array) => this.#undoLogs.respond(step, operand, this.#clock.monotonicMs()),
    }
    const output = runStep(input, requests)
    const before = (): KeyState[] =>
      output.writes.flatMap(({ key }) => (isReservedKey(key) ? [] : stateOf(key, input.setOf(key))))
    if (output.isAtomic) this.#undoLogs.record(step, before)
    if (!output.isAtomic || step.term === 0) return output
    const intent = { expiresAtMs: 0, contentType: ContentTypes[0]!, value: encodeIntent(output.writes) }
    return { responses: output.responses, writes: [intentState(step, intent)], isAtomic: false }
  }

  /** A command sequence works on a copy of its keys. So the shard can go on after a bug in it. */
  readonly #tryCommandSequence: NonNullable<StepInput['commandSequence']> = (operand, nowMs, contentOf) => {
    try {
      return this.#runCommandSequence(operand, nowMs, contentOf, leadMsOf(this.#clock))
    } catch (thrown) {
      this.#commandFailed(thrown)
      return undefined
    }
  }

  /** Stages the records of a step, all with `stamp`, and responds when they are on stable storage. */
  #write(thread: number, requestId: number, step: Step, output: StepOutput, stamp: Stamp): Obstacle | undefined {
    const store = this.#store
    const { partition, bucketId, term } = step
    const { responses, writes, isAtomic } = output
    // A request may ask for one value many times.
    for (const response of responses) store.workBytes += response.length
    if (writes.length === 0) {
      if (store.failure !== undefined) return store.failure
      this.#responses.bytesWhenPublished(thread, requestId, noOrdinal, encodeStepResult({ responses, written: [] }))
      return undefined
    }
    const counter = store.nextCounter(partition)
    const loaded = writes.map(({ key }) => step.keys.get(keyText(key))!)
    if (loaded.some(({ set }) => covers(set.vector, store.actor, counter))) return 'actor'
    const sets = writes.map(({ content, metadata }, index): VersionSet => {
      const dot = { actor: store.actor, counter: counter + index }
      return {
        versions: [versionOf(content, dot, stamp, true)],
        vector: joinVectors(loaded[index]!.set.vector, [dot]),
        lastBlindStamp: stamp,
        dedupIds: noDedupIds,
        metadata: encodeKeyMetadata(
          metadata.isInTransaction === isAtomic ? metadata : { ...metadata, isInTransaction: isAtomic },
        ),
      }
    })
    const bytes = sets.reduce((sum, set, index) => sum + recordBytesOf(set, loaded[index]!.key.length), 0)
    if (bytes > store.recordBytesMax)
      return new SunwiseError('VERSION_SET_TOO_LARGE', 'The step does not fit a segment')
    if (term === 0) {
      this.#sequence = sequenceOfStamp(stamp)
      store.times.recordETag(this.#sequence / 1000)
    }
    // A full store must go on with reads and deletes, although they write key metadata.
    const grows =
      step.kind === StepKind.run && writes.some(({ key, content }, at) => needsMoreSpace(key, loaded[at]!.set, content))
    const growthBytes = bytes - loaded.reduce((sum, { old }) => sum + (old.isInTable ? 0 : old.bytes), 0)
    const isNew = loaded.some(
      ({ key, old }, at) =>
        old.bytes === 0 || (old.isInTable && writes[at]!.content !== undefined && !isReservedKey(key)),
    )
    let address = store.allocate(bytes, grows ? growthBytes : 0, grows || isNew ? 'grow' : 'delete')
    if (address === 0) return 'space'
    let ordinal = noOrdinal
    for (const [index, { key, hash, old }] of loaded.entries()) {
      const { u8, i32 } = store.arena
      const slab = address >>> wordsPerSlabBits
      const slot = slotOfKey(key, 0, key.length)
      const size = encodeRecord(
        u8[slab]!,
        i32[slab]!,
        (address & slabWordMask) << 2,
        slot,
        bucketId,
        key,
        0,
        key.length,
        sets[index]!,
      )
      store.useCounter(partition, counter + index)
      ordinal = store.stage(address, hash, true, old)
      address += size >>> 2
    }
    const written =
      term === 0 ? [] : sets.map((set, at) => ({ key: loaded[at]!.key, set: encodeSet(set, store.actors) }))
    this.#responses.bytesWhenPublished(thread, requestId, ordinal, encodeStepResult({ responses, written }))
    return undefined
  }
}

/** Returns the keys that a step may read or write. */
function keysOf(step: Step, requests: readonly StepRequest[], installed: readonly KeyState[]): readonly Uint8Array[] {
  const keys = installed.map(({ key }) => key)
  for (const request of requests) keys.push(...keysOfRequest(request))
  // Only a request with several keys needs an intent.
  const usesIntent = step.kind !== StepKind.run || keys.length > requests.length
  if (step.term > 0 && usesIntent) keys.push(intentKeyOf(step.partition))
  return keys
}

function ofIntent(step: Step, installed: readonly KeyState[]): StepOutput {
  if (step.kind === StepKind.installIntent) return { responses: [], writes: installed, isAtomic: true }
  const intent = step.kind === StepKind.claimIntent ? contentOf(intentSetOf(step)) : undefined
  return { responses: [], writes: [intentState(step, intent)], isAtomic: false }
}

function intentSetOf({ keys, partition }: Step): VersionSet {
  return keys.get(keyText(intentKeyOf(partition)))!.set
}

function intentState({ partition }: Step, content: Content | undefined): KeyState {
  return { key: intentKeyOf(partition), content, metadata: emptyKeyMetadata }
}

function stateOf(key: Uint8Array, set: VersionSet): KeyState {
  return {
    key,
    content: contentOf(set),
    metadata: set.metadata === undefined ? emptyKeyMetadata : decodeKeyMetadata(set.metadata),
  }
}

function malformed(): SunwiseError {
  return new SunwiseError('UNPROCESSABLE', 'The step is malformed')
}
