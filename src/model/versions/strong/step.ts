/**
 * A step runs requests on keys of one partition in a strong bucket, one after another, and says
 * which keys to write. It is pure: a shard loads the keys and stores the result
 * (buckets/strong/apply.ts).
 *
 * In a cluster, a record of an earlier term may have reached only a minority, and could still lose
 * to another. So a step writes every such record that it reads again, in its own term. A request
 * with several keys waits for a later step until that is done. An idempotency record counts as one
 * of the request's keys.
 */
import { keyText } from '../../../base/bytes.ts'
import { KeyMap } from '../../../base/collections/key-map.ts'
import type { ErrorCode } from '../../../base/errors.ts'
import { BucketLimits, RedisLimits } from '../../../config.ts'
import { type Ballot, compareBallots, termOfStamp } from '../ballot.ts'
import { type Condition, type Content, type Mutation, MutationKinds } from '../mutation.ts'
import type { VersionSet } from '../version-set.ts'
import {
  decodeKeyMetadata,
  decodeKeyMetadataHead,
  emptyKeyMetadata,
  type KeyMetadata,
  metadataBytes,
} from './key-metadata.ts'
import {
  encodeResponse,
  type Failure,
  isWrite,
  joinResponses,
  type KeyState,
  keysOfRequest,
  type StepRequest,
  type StrongOperationResult,
} from './request-codec.ts'
import {
  earlierResponse,
  refusal,
  saysForgotten,
  withoutExcessResponses,
  withoutOldResponses,
  withResponse,
} from './responses.ts'

export type StepInput = {
  /** The leader's term. Undefined on a single node, which needs none. */
  readonly term: number | undefined
  /** Returns an ETag above all earlier ones. */
  readonly nextETag: () => Ballot
  /** The time that decides which values have expired, in milliseconds since 1970. */
  readonly nowMs: number
  /** Records with the responses to requests up to this time may have been purged. Undefined on a single node. */
  readonly closedMs: number | undefined
  /** Maximum size of several written records together. */
  readonly bytesMax: number
  /** Returns what a key of the requests holds before the step. */
  readonly setOf: (key: Uint8Array) => VersionSet
  /** The keys whose records may lack a majority, although they are of this term. As `keyText`. */
  readonly unconfirmed?: ReadonlySet<string>
  /** Returns whether all replicas have a key's record. It is then confirmed, whatever its term. */
  readonly isUnanimous?: (key: Uint8Array) => boolean
  /**
   * Runs an encoded Redis command sequence. Keys are in the form of `keyText`. Returns undefined if
   * the operand is malformed.
   */
  readonly commandSequence?: (
    operand: Uint8Array,
    nowMs: number,
    contentOf: (key: string) => Content | undefined,
  ) => CommandSequenceOutput | undefined
  /** Returns the ETag of a key without a value (absences.ts). With `watches`, it takes one if there is none. */
  readonly absenceOf?: (key: Uint8Array, lastChange: Ballot, watches: boolean) => Ballot | undefined
  /** Responds to a mutation of the kind `undo`. */
  readonly undo?: (operand: Uint8Array) => Uint8Array | undefined
}

export type CommandSequenceOutput = {
  /** The next values of keys. Undefined deletes the key. */
  readonly changes: ReadonlyMap<string, Content | undefined>
  readonly output: Uint8Array
  /** The work that the commands took (model/redis/work.ts). */
  readonly workUnits: number
}

export type StepOutput = {
  /** The encoded responses, in the order of the requests. Requests beyond the last response were not run. */
  readonly responses: readonly Uint8Array[]
  readonly writes: readonly KeyState[]
  /** The writes must apply together or not at all. */
  readonly isAtomic: boolean
}

/** A key during a step. */
type Entry = {
  state: KeyState
  /** The key's record was written in an earlier term, or may lack a majority. */
  readonly isStale: boolean
  /** A request with only this key writes the record to clear `isInTransaction`. */
  readonly clearsFlag: boolean
  /** The key's record must be written, even if no request changes it. */
  readonly mustWrite: boolean
  /** Size of the key's record without the key, the value and the key metadata. */
  readonly overheadBytes: number
}

/** The next states of some keys. */
type Changes = Map<Entry, KeyState>

/** Covers the headers, stamp and padding of a record, or of a key in an intent. */
const recordOverheadBytes = 96

export function runStep(input: StepInput, requests: readonly StepRequest[]): StepOutput {
  const step = new Step(input)
  const responses: Uint8Array[] = []
  let responseBytes = 0
  for (const request of requests) {
    // Keep the step short: the shard serves no other request meanwhile, and a leader whose step
    // takes too long ends its term.
    if (responseBytes > BucketLimits.transactionResponseBytesMax || step.workUnits > RedisLimits.lightWorkUnitsMax)
      break
    const response = step.run(request, responses.length === 0)
    if (response === undefined) break
    responses.push(response)
    responseBytes += response.length
  }
  return { responses, writes: step.writes, isAtomic: step.isAtomic }
}

/**
 * Whether a reader may respond from a record without a step. Only a step decides that a value has
 * expired, so that no clock can bring it back.
 */
export function isSettled({ versions, metadata }: VersionSet, nowMs: number): boolean {
  if (metadata !== undefined && decodeKeyMetadataHead(metadata).isInTransaction) return false
  return !versions.some((version) => hasExpired(version, nowMs))
}

/**
 * Returns the term of a record. An absent record counts as having the highest term, because no
 * later leader can find an older state of the key.
 */
export function termOfRecord({ versions, lastBlindStamp }: VersionSet): number {
  return versions.length === 0 ? Number.MAX_SAFE_INTEGER : termOfStamp(lastBlindStamp)
}

/** Returns the value of a strong record, even if it has expired. */
export function contentOf({ versions }: VersionSet): Content | undefined {
  return versions[0]?.tombstone === false ? versions[0] : undefined
}

class Step {
  isAtomic = false
  /** Total work of the Redis command sequences in this step. */
  workUnits = 0
  readonly #input: StepInput
  readonly #entries = new KeyMap<Entry>()
  /** The entries to write, with the sizes of their records. */
  readonly #written = new Map<Entry, number>()
  /** The ids of the writers whose requests this step has run. */
  readonly #writers = new Set<number>()
  #bytes = 0

  constructor(input: StepInput) {
    this.#input = input
  }

  get writes(): readonly KeyState[] {
    return [...this.#written.keys()].map(({ state }) => {
      const metadata = withoutExcessResponses(state.metadata, this.#writers)
      return metadata === state.metadata ? state : { ...state, metadata }
    })
  }

  /** Returns the response to a request, or undefined if it must wait for the next step. */
  run(request: StepRequest, isFirst: boolean): Uint8Array | undefined {
    if (request.parts !== undefined) return this.#runCombined(request.parts, isFirst)
    const { writer, operations } = request
    const { kind, operand } = operations[0]!.mutation
    if (kind === 'undo') return encodeResponse([resultWith(this.#input.undo?.(operand))])
    const entries = keysOfRequest(request).map((key) => this.#entryOf(key))
    const hasSeveralKeys = entries.some((entry) => entry !== entries[0])
    if (hasSeveralKeys && this.#writesStale(entries)) return undefined
    // The response is cached in the idempotency record if there is one. Otherwise it is cached in
    // the first key that the request may change.
    const home = entries[operations.length] ?? entries[operations.findIndex(isWrite)]
    if (hasSeveralKeys && home === undefined && this.#wouldOrderWrites(entries)) return undefined
    const changes: Changes = new Map()
    for (const entry of entries) if (entry.mustWrite) changes.set(entry, entry.state)
    // Rewrite the record to clear `isInTransaction`, so that the next reader need not ask the
    // leader.
    if (!hasSeveralKeys && entries[0]!.clearsFlag && entries[0]!.state.metadata.isInTransaction) {
      changes.set(entries[0]!, entries[0]!.state)
    }
    const earlier = home && writer && earlierResponse(home.state.metadata, writer, this.#input.closedMs)
    const response = earlier ?? this.#apply(request, entries, home, changes)
    if (!this.#commit(changes)) return isFirst ? refusal('REQUEST_TOO_LARGE') : undefined
    if (hasSeveralKeys && home !== undefined && changes.size > 0) this.isAtomic = true
    if (writer !== undefined) this.#writers.add(writer.id)
    return response
  }

  /** Like `run`, for the parts of a combined write. They all have the same key. */
  #runCombined(parts: readonly StepRequest[], isFirst: boolean): Uint8Array | undefined {
    const entries = [this.#entryOf(parts[0]!.operations[0]!.key)] as const
    const [entry] = entries
    const before = entry.state
    const changes: Changes = new Map()
    const responses: Uint8Array[] = []
    let refused: Uint8Array | undefined
    for (const part of parts) {
      const { writer } = part
      const earlier = writer && earlierResponse(entry.state.metadata, writer, this.#input.closedMs)
      // The coordinator sends such a part again with a later time. No other part may apply before it.
      if (earlier !== undefined && !writer!.isRepeat && saysForgotten(earlier)) refused = earlier
      responses.push(earlier ?? this.#apply(part, entries, entry, changes))
      entry.state = changes.get(entry) ?? before
    }
    entry.state = before
    if (refused !== undefined) changes.clear()
    if (entry.mustWrite && changes.size === 0) changes.set(entry, before)
    if (!this.#commit(changes)) return isFirst ? refusal('REQUEST_TOO_LARGE') : undefined
    for (const { writer } of parts) if (writer !== undefined) this.#writers.add(writer.id)
    return refused ?? joinResponses(responses)
  }

  #entryOf(key: Uint8Array): Entry {
    const known = this.#entries.get(key)
    const { term, nowMs, setOf, unconfirmed } = this.#input
    if (known !== undefined) return known
    const set = setOf(key)
    const current = contentOf(set)
    const isExpired = current !== undefined && hasExpired(current, nowMs)
    const metadata =
      set.metadata === undefined ? emptyKeyMetadata : withoutOldResponses(decodeKeyMetadata(set.metadata), nowMs)
    const isConfirmed = termOfStamp(set.lastBlindStamp) === term && unconfirmed?.has(keyText(key)) !== true
    const isUnanimous = this.#input.isUnanimous?.(key) === true
    const isStale = term !== undefined && set.lastBlindStamp !== undefined && !isConfirmed && !isUnanimous
    const entry = {
      state: { key, content: isExpired ? undefined : current, metadata },
      isStale,
      clearsFlag: term !== undefined && !isUnanimous,
      mustWrite: isStale || isExpired,
      overheadBytes: recordOverheadBytes + 8 * set.vector.length,
    }
    this.#entries.add(key, entry)
    return entry
  }

  /**
   * Rewrites the records of earlier terms in this term, as many as fit into the step. Returns
   * whether there were any such records.
   */
  #writesStale(entries: readonly Entry[]): boolean {
    const stale = entries.filter((entry) => entry.isStale && !this.#written.has(entry))
    for (const entry of stale) this.#commit(new Map([[entry, entry.state]]))
    return stale.length > 0
  }

  /**
   * Whether a read of these keys would show some writes of this step before the others. Replicas
   * may receive the writes in another order, and other readers would then see a contradicting
   * order.
   */
  #wouldOrderWrites(entries: readonly Entry[]): boolean {
    return this.#input.term !== undefined && !this.isAtomic && entries.some((entry) => this.#written.has(entry))
  }

  /** Runs the operations of a request, adds what they change to `changes`, and returns the response. */
  #apply(request: StepRequest, entries: readonly Entry[], home: Entry | undefined, changes: Changes): Uint8Array {
    const applied: Changes = new Map()
    const results = this.#resultsOf(request, entries, applied)
    if ('code' in results) applied.clear()
    const response = encodeResponse(results)
    if (home !== undefined && request.writer !== undefined) {
      // A failure is cached too. Otherwise an attempt on a deposed leader could take effect after
      // the client saw the failure.
      const state = applied.get(home) ?? home.state
      const metadata = withResponse(state.metadata, request.writer, response)
      if (typeof metadata === 'string') return refusal(metadata)
      applied.set(home, { key: state.key, content: state.content, metadata })
    }
    for (const [entry, state] of applied) changes.set(entry, state)
    return response
  }

  #resultsOf(
    { operations, allowance = Number.POSITIVE_INFINITY }: StepRequest,
    entries: readonly Entry[],
    applied: Changes,
  ): StrongOperationResult[] | Failure {
    const results: StrongOperationResult[] = []
    let returnedBytes = 0
    for (let index = 0; index < operations.length; index++) {
      const { mutation } = operations[index]!
      const entry = entries[index]!
      const { content: current, metadata: before } = applied.get(entry) ?? entry.state
      const kind = MutationKinds[mutation.kind]
      const absence = this.#absenceFor(mutation, applied.get(entry) ?? entry.state)
      const content = matches(mutation.condition, current && before.etag, absence)
        ? kind.next(current, mutation)
        : 'PRECONDITION_FAILED'
      if (typeof content === 'string') return failure(content, index, entry.state)
      if (mutation.kind === 'commandSequence') {
        const output = this.#runCommandSequence(mutation.operand, entries, applied)
        if (output === undefined) return failure('UNPROCESSABLE', index, entry.state)
        results.push(resultWith(output))
        continue
      }
      const metadata = this.#set(entry, content, applied)
      const returned = kind.returnsValue && content
      // The first value is exempt from the limit, so that any single value can be read.
      if (
        returned &&
        returnedBytes > 0 &&
        returnedBytes + returned.value.length > BucketLimits.transactionResponseBytesMax
      ) {
        return failure('RESPONSE_LIMIT', index, entry.state)
      }
      returnedBytes += returned?.value.length ?? 0
      if (returnedBytes > allowance) return failure('RESPONSE_LIMIT', index, entry.state)
      results.push({
        existed: current !== undefined,
        etag: (content ?? current) === undefined ? absence : metadata.etag,
        modifiedAtMs: content && metadata.modifiedAtMs,
        expiresAtMs: content?.expiresAtMs ?? 0,
        returned,
      })
    }
    return results
  }

  /** Returns the ETag of a key's absence, if it has one and the mutation needs it. */
  #absenceFor({ kind, condition }: Mutation, { key, content, metadata }: KeyState): Ballot | undefined {
    if (content !== undefined || (kind !== 'watch' && typeof condition?.ifMatch !== 'object')) return undefined
    return this.#input.absenceOf?.(key, metadata.etag, kind === 'watch')
  }

  /**
   * Returns the output of a Redis command sequence. Undefined if it is malformed, or uses other
   * keys than `entries`.
   */
  #runCommandSequence(operand: Uint8Array, entries: readonly Entry[], applied: Changes): Uint8Array | undefined {
    let hasOtherKeys = false
    const byText = new Map<string, Entry>()
    for (const entry of entries) byText.set(keyText(entry.state.key), entry)
    const entryOf = (key: string): Entry => {
      const entry = byText.get(key)
      hasOtherKeys ||= entry === undefined
      return entry ?? entries[0]!
    }
    const result = this.#input.commandSequence?.(operand, this.#input.nowMs, (key) => {
      const entry = entryOf(key)
      return (applied.get(entry) ?? entry.state).content
    })
    if (result !== undefined) for (const [key, content] of result.changes) this.#set(entryOf(key), content, applied)
    this.workUnits += result?.workUnits ?? 0
    return hasOtherKeys ? undefined : result?.output
  }

  /** Adds a key's next value to `applied`, unless the value is unchanged. Returns the key's metadata. */
  #set(entry: Entry, content: Content | undefined, applied: Changes): KeyMetadata {
    const { nextETag, nowMs } = this.#input
    const { key, content: current, metadata: before } = applied.get(entry) ?? entry.state
    if (content === current) return before
    const { forgottenMs, isInTransaction, replyCache } = before
    const modifiedAtMs = content?.value === current?.value ? before.modifiedAtMs : nowMs
    const metadata = { etag: nextETag(), modifiedAtMs, forgottenMs, isInTransaction, replyCache }
    // The value of a delayed write may already have expired. The key is then deleted.
    applied.set(entry, { key, content: content && hasExpired(content, nowMs) ? undefined : content, metadata })
    return metadata
  }

  /** Applies all changes, or none if their records do not fit into this step. */
  #commit(changes: Changes): boolean {
    let bytes = this.#bytes
    for (const [entry, state] of changes) bytes += sizeOfState(entry, state) - (this.#written.get(entry) ?? 0)
    // A single record is exempt from the limit, because it may have been written when its bucket
    // had a higher one.
    if (bytes > this.#input.bytesMax && this.#written.size + changes.size > 1) return false
    this.#bytes = bytes
    for (const [entry, state] of changes) {
      entry.state = state
      this.#written.set(entry, sizeOfState(entry, state))
    }
    return true
  }
}

/** Returns a result that only carries `value`, without the ETag or times of a key. */
function resultWith(value: Uint8Array | undefined): StrongOperationResult {
  const returned = value && { contentType: '', value }
  return { existed: false, etag: undefined, modifiedAtMs: undefined, expiresAtMs: 0, returned }
}

function hasExpired({ expiresAtMs }: Content, nowMs: number): boolean {
  return expiresAtMs !== 0 && expiresAtMs <= nowMs
}

/** Whether a key matches a precondition. `etag` is undefined if the key has no value, and it may then have an `absence`. */
export function matches(condition: Condition | undefined, etag: Ballot | undefined, absence?: Ballot): boolean {
  if (condition === undefined) return true
  const { ifMatch, ifNoneMatch } = condition
  if (ifNoneMatch && etag !== undefined) return false
  if (typeof ifMatch !== 'object') return ifMatch === undefined || etag !== undefined
  const own = etag ?? absence
  return own !== undefined && ifMatch.some((each) => compareBallots(each, own) === 0)
}

function failure(code: ErrorCode, operation: number, { content, metadata }: KeyState): Failure {
  return { code, isFinal: true, operation, etag: content && metadata.etag, closedMs: 0 }
}

function sizeOfState({ overheadBytes }: Entry, { key, content, metadata }: KeyState): number {
  const contentBytes = content === undefined ? 0 : content.value.length + content.contentType.length
  return overheadBytes + key.length + contentBytes + metadataBytes(metadata)
}
