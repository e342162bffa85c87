/** Turns client requests to a merging bucket into request frames, and response frames into responses for the client. */

import { messageOf, SunwiseError } from '../../base/errors.ts'
import type { QuorumList } from '../../cluster/coordinator/quorum-list.ts'
import type { FoundPage } from '../../cluster/found.ts'
import { ReceiptUse } from '../../cluster/receipts.ts'
import { clientGone } from '../../cluster/request-errors.ts'
import { BucketLimits } from '../../config.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import { ResponseFlag, ResponseFrame } from '../../engine/frames/response-frame.ts'
import { emptyRecord } from '../../engine/storage/portable-record.ts'
import type { Clock } from '../../env.ts'
import type {
  Callback,
  ListPage,
  ListRequestOptions,
  ResolvedBucket,
  WriteOperation,
  WriteRequestOptions,
  WriteResponse,
} from '../../model/requests.ts'
import { encodeCounter } from '../../model/versions/counter.ts'
import { digestText } from '../../model/versions/digest.ts'
import { addsFields, type Edit, type EditRefusal, type EditWrite } from '../../model/versions/merging/edit.ts'
import { decodeEdits, decodeOutcome, encodeEdit } from '../../model/versions/merging/edit-codec.ts'
import { bareMutation, type Mutation } from '../../model/versions/mutation.ts'
import { modifiedAtMsOf } from '../../model/versions/version-set.ts'
import type { BucketRequests } from '../kind.ts'
import { ClientRequestPool, checkWriteLevel, type RouterParts } from '../router/client-request.ts'
import { KeyReads } from '../router/key-reads.ts'
import { isWrittenAfter, LastingWrite, RecordReads } from '../router/late-writes.ts'
import { noWriteOptions } from '../router/mutations.ts'
import { digestETagOf } from '../router/record-view.ts'
import type { RecordFormat } from '../router/response-builder.ts'
import { PageScan, type ScanPage, type ScanParts, type ScanRequest } from '../router/scan.ts'
import { checkUnordered } from '../wrong-kind.ts'
import { editCombiner } from './combiner.ts'
import { editOf, mergedVersions, totalsJsonOf } from './values.ts'

const refusalTexts: Readonly<Partial<Record<EditRefusal, string>>> = {
  WRONG_TYPE:
    'The key has another type. A set takes add and remove, a map takes set, increment and remove, and other ' +
    'values, such as plain JSON, take no edit. Use another key, or delete this one',
  INTEGER_OVERFLOW:
    'The total would exceed 2^59, the limit in a merging bucket, or would not fit into a JavaScript number',
  TOO_MANY_WRITERS:
    'The key remembers too many numbered writes to take another one. Send the write without a writeId, and do not ' +
    'repeat it. Or keep one writeId, and confirm earlier writes with sequence and openFrom',
  PRECONDITION_FAILED: 'The key exists on the replica that has responded',
  CONFLICT: 'Another client is renaming the key, or has renamed it',
  TIMEOUT: 'The write reached its replica too late to be applied safely. If this happens often, check the clocks',
}

const fieldIsNoInteger = 'A field that the edit increments is not an integer; set it to one, or remove it'

const recordTooLarge =
  'The key is too large with the removed counters and expired values that it keeps until all replicas know of ' +
  'them. Bring back the replicas that are away, replace or delete its value, or use another key'
const unevenHedge =
  'Two replicas got the write, and may disagree on it because one has refused other writes of the key. Read the key'

/** Names the limit that the editor has applied (model/versions/merging/refusals.ts). */
function tooLarge(isPut: boolean, { name, valueBytesMax }: ResolvedBucket): { message: string; limit: number } {
  const ofMerging = isPut ? BucketLimits.mergingPutBytesMax : BucketLimits.mergingValueBytesMax
  const limit = Math.min(ofMerging, valueBytesMax)
  const merging = isPut ? 'for a put in a merging bucket' : 'to which edits may grow a value of a merging bucket'
  const message =
    `The value would exceed ${limit} bytes, the limit ${limit < ofMerging ? `of the bucket "${name}"` : merging}. ` +
    'Make it smaller, or spread it over several keys. Each member or field counts 16 bytes more than its text'
  return { message, limit }
}

class KeyEdit extends LastingWrite {
  /** The names of the fields that are incremented. Undefined if the key is not a hash. */
  #counters: string[] | undefined = undefined
  #isRepeat = false
  #isPut = false

  edit(
    bucket: ResolvedBucket,
    key: Uint8Array,
    edit: Edit,
    options: WriteRequestOptions,
    done: Callback<WriteResponse>,
  ): void {
    const write = attemptOf(this.parts, edit, options)
    const mutation = bareMutation('edit', encodeEdit(write, bucket.valueBytesMax))
    this.createWrite(FrameKind.edit, bucket, key, mutation, options)
    this.#isRepeat = write.isRepeat
    // A put clears the old value first. It has another size limit than an edit, which errors name.
    this.#isPut = edit.clears
    this.#counters =
      edit.type === 'hash'
        ? [...edit.fields].flatMap(([name, { amount }]) => (amount === undefined ? [] : name))
        : undefined
    this.runWrite(bucket, key, options, write.timeUs, done)
  }

  protected submit(): void {
    this.parts.writeQueues.submit(this.frame, this, editCombiner)
  }

  /**
   * The replica stamps an edit above the record that comes with it (apply.ts). So if the key has a
   * later write, the edit claims to have read nothing. It then keeps its stamp, and removes only
   * what is older.
   */
  protected submitLate({ operand }: Mutation, stampUs: number): void {
    const write = { ...decodeEdits(operand)!.writes[0]!, timeUs: stampUs }
    this.readRecord(({ set, portable }) => {
      const isOvertaken = isWrittenAfter(set, stampUs)
      const undoesDelete = addsFields(write.edit) && mergedVersions(set, this.parts.clock.epochMs())?.length === 0
      // A RENAME would move the later write away.
      if (isOvertaken && (undoesDelete || write.edit.claim?.step === 'take'))
        return this.deliver(clientGone(), undefined)
      const record = isOvertaken ? emptyRecord : portable
      this.submitInstead(bareMutation('edit', encodeEdit(write, this.bucket.valueBytesMax, record)))
    })
  }

  protected onWritten(result: ResponseFrame | SunwiseError): void {
    if (!(result instanceof ResponseFrame)) {
      const { code, outcome } = result
      const error = code === 'VERSION_SET_TOO_LARGE' ? new SunwiseError(code, recordTooLarge, { outcome }) : result
      return this.deliver(error, undefined)
    }
    const { responses, sharedReplicaMap, onDegraded } = this.parts
    const isHedged = result.has(ResponseFlag.hedged)
    const outcome = decodeOutcome(result.u8, result.bodyStart, result.bodyEnd)
    if (typeof outcome !== 'object') return this.deliver(this.#errorOf(outcome, isHedged), undefined)
    // `isPartial`: the replica has refused other edits that the coordinator sent together with this
    // one. If a second replica got them too, its duplicate may be the one that counts, and it may
    // lack this edit. So the outcome is unknown.
    if (outcome.isPartial && isHedged) return this.deliver(new SunwiseError('TIMEOUT', unevenHedge), undefined)
    const { existed, exists, digest, totals, state } = outcome
    if (this.needsStamp) this.noteStamp(outcome.modifiedAtMs)
    const siblings = exists ? 1 : 0
    const confirmation = responses.confirmationOf(result, sharedReplicaMap.at(this.frame.partition))
    const receipt = confirmation.receiptFor(ReceiptUse.write, siblings)
    if (receipt.degraded) onDegraded?.('write')
    this.deliver(undefined, {
      etag: digestText(digest),
      context: undefined,
      siblings,
      existed,
      modifiedAtMs: exists ? responses.wallMs(outcome.modifiedAtMs) : undefined,
      value: state === undefined ? this.#valueOf(totals) : responses.copyOf(state),
      expiresAtMs: responses.wallMs(outcome.expiresAtMs),
      receipt,
      totals,
      isHedged,
    })
  }

  /** Returns what an increment responds with: a JSON object of totals for a hash, or else the one total. */
  #valueOf(totals: readonly bigint[]): Uint8Array | undefined {
    if (totals.length === 0) return undefined
    return this.#counters === undefined ? encodeCounter(totals[0]!) : totalsJsonOf(this.#counters, totals)
  }

  /** `refusal` is undefined if the response is malformed. */
  #errorOf(refusal: EditRefusal | undefined, isHedged: boolean): SunwiseError {
    if (refusal === undefined) return new SunwiseError('INTERNAL', messageOf('INTERNAL'))
    // After a hedge or a retry, another replica may have had a different state, and accepted the
    // write that this one has refused.
    const outcome = isHedged || this.#isRepeat ? 'unknown' : 'none'
    if (refusal === 'VALUE_TOO_LARGE') {
      const { message, limit } = tooLarge(this.#isPut, this.bucket)
      return new SunwiseError(refusal, message, { outcome, extra: { limit } })
    }
    const isOfField = refusal === 'NOT_AN_INTEGER' && this.#counters !== undefined
    const message = isOfField ? fieldIsNoInteger : (refusalTexts[refusal] ?? messageOf(refusal))
    return new SunwiseError(refusal, message, { outcome })
  }
}

/** Returns one attempt of a client's write. */
function attemptOf(
  { clock, mutations }: RouterParts,
  edit: Edit,
  { identity, user = '' }: WriteRequestOptions,
): EditWrite {
  const nowMs = Math.floor(clock.epochMs())
  return {
    edit,
    // 0: the client has not numbered the write. In a cluster, the coordinator then does (edits.ts).
    writer: identity === undefined ? 0 : mutations.scopedId(identity.id, user),
    sequence: identity?.sequence ?? 0,
    openFrom: identity?.openFrom ?? 0,
    timeUs: mutations.nextUs(),
    // The key remembers the write until the horizon passes this time. So cap it, or a client whose
    // clock is far ahead could make the key remember the write almost for ever.
    firstMs:
      identity === undefined
        ? nowMs
        : Math.min(mutations.timeMsOf(identity, nowMs), nowMs + BucketLimits.stampAgeMsMax),
    isRepeat: identity?.isRepeat === true,
  }
}

/** A client sees the join of all siblings as one value. */
function formatOf(clock: Clock): RecordFormat {
  const valuesOf: RecordFormat['valuesOf'] = (responses, record, { isStoredForm }) => {
    return mergedVersions(record, clock.epochMs(), isStoredForm)?.map((version) => {
      const { value, contentType, expiresAtMs } = version
      return responses.responseValueOf(responses.copyOf(value), contentType, expiresAtMs, modifiedAtMsOf(version), {})
    })
  }
  return { use: ReceiptUse.read, hasContext: false, valuesOf, etagOf: digestETagOf }
}

function needsNoContext({ name }: ResolvedBucket): SunwiseError {
  const message = `Cannot use a context in the merging bucket "${name}": its values merge by themselves`
  return new SunwiseError('BAD_CONTEXT', message)
}

export class MergingRequests extends KeyReads implements BucketRequests {
  readonly #edits: ClientRequestPool<KeyEdit>

  constructor(parts: RouterParts) {
    super(parts, formatOf(parts.clock))
    const reads = new RecordReads(parts, this.format)
    this.#edits = new ClientRequestPool(() => new KeyEdit(parts, reads))
  }

  queueOf(): string {
    return 'edit'
  }

  mutate(bucket: ResolvedBucket, write: WriteOperation, done: Callback<WriteResponse>): void {
    const { options = noWriteOptions } = write
    if (options.context !== undefined) return done(needsNoContext(bucket), undefined)
    const problem = checkUnordered(bucket, options) ?? checkWriteLevel(this.parts, bucket, options)
    const mutation = this.parts.mutations.of(bucket, write)
    const hasExpiry = (options.ttlMs ?? options.expiresAtMs) !== undefined
    const edit =
      problem ?? (write.edit ? { ...write.edit, expiresAtMs: mutation.expiresAtMs } : editOf(mutation, hasExpiry))
    if (edit instanceof SunwiseError) done(edit, undefined)
    else this.#edits.take().edit(bucket, write.key, edit, options, done)
  }

  scan(bucket: ResolvedBucket, request: ScanRequest, done: Callback<ScanPage>, parts: ScanParts): void {
    new PageScan(parts, { format: this.format }, bucket, request, done).run()
  }

  list(bucket: ResolvedBucket, options: ListRequestOptions, done: Callback<ListPage>, lists: QuorumList): void {
    const listed: Callback<FoundPage> = (error, page) =>
      done(error, page && this.parts.responses.ofPage(bucket, page, this.format))
    // Only the values tell whether a key exists, because its siblings may remove each other.
    lists.list(bucket, options, listed, { valuesOf: mergedVersions })
  }
}
