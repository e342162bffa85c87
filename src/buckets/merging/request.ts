/** Writes a key of a merging bucket for a client. */
import { messageOf, SunwiseError } from '../../base/errors.ts'
import { EntryFlag } from '../../batch/entry.ts'
import { FrameKind } from '../../batch/frame.ts'
import { OperationPool } from '../../batch/operation.ts'
import { Result, ResultFlag } from '../../batch/result.ts'
import { DurabilityNumber, Limits } from '../../config.ts'
import { checkLevel, levelCodeOf } from '../../replication/quorum.ts'
import { ReceiptUse } from '../../replication/receipts.ts'
import type {
  Callback,
  ResolvedBucket,
  WriteOperation,
  WriteRequestOptions,
  WriteResponse,
} from '../../replication/requests.ts'
import { ClientEntry, type RouterParts } from '../../replication/router/client-entry.ts'
import { encodeCounter } from '../../versions/counter.ts'
import type { Edit, EditRefusal } from '../../versions/merging/edit.ts'
import { decodeOutcome, encodeEdit } from '../../versions/merging/edit-codec.ts'
import { bareMutation } from '../../versions/mutation.ts'
import { mutationBytes, writeMutation } from '../../versions/mutation-codec.ts'
import { digestText } from '../../versions/version-set.ts'
import { editOf, totalsJsonOf } from './values.ts'

const refusalTexts: Readonly<Partial<Record<EditRefusal, string>>> = {
  WRONG_TYPE:
    'The key has another type. A set takes add and remove, a map takes set, increment and remove, and other ' +
    'values, such as plain JSON, take no edit. Use another key, or delete this one',
  INTEGER_OVERFLOW:
    'The total would exceed 2^59, the limit in a merging bucket, or would not fit into a JavaScript number',
  TOO_MANY_WRITERS:
    'The key remembers too many numbered writes to take another one. Send the write without a writeId, and do not ' +
    'repeat it. Or keep one writeId, and confirm earlier writes with sequence and openFrom',
  TIMEOUT:
    'The write began more than a minute ago by the clock of its replica, which no longer knows whether it has ' +
    'applied it. Check the clocks',
}

const fieldIsNoInteger = 'A field that the edit increments is not an integer; set it to one, or remove it'

const recordTooLarge =
  'The key is too large with the removed counters and expired values that it keeps until all replicas know of ' +
  'them. Bring back the replicas that are away, replace or delete its value, or use another key'
const unevenHedge =
  'Two replicas got the write, and may disagree on it because one has refused other writes of the key. Read the key'

/** Names the limit that the editor has applied (versions/merging/editor.ts). */
function tooLarge(isPut: boolean, { name, valueBytesMax }: ResolvedBucket): { message: string; limit: number } {
  const ofMerging = isPut ? Limits.mergingPutBytesMax : Limits.mergingValueBytesMax
  const limit = Math.min(ofMerging, valueBytesMax)
  const merging = isPut ? 'for a put in a merging bucket' : 'to which edits may grow a value of a merging bucket'
  const message =
    `The value would exceed ${limit} bytes, the limit ${limit < ofMerging ? `of the bucket "${name}"` : merging}. ` +
    'Each member or field counts 16 bytes more than its text. Remove some, or spread them over several keys'
  return { message, limit }
}

class KeyEdit extends ClientEntry<WriteResponse> {
  /** The names of the fields that are incremented. Undefined if the key is no hash. */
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
    const { member, durability, mutations } = this.parts
    const write = mutations.attemptOf(edit, options)
    const mutation = bareMutation('edit', encodeEdit(write, bucket.valueBytesMax))
    const entry = this.entry.create(FrameKind.write, bucket.id, key, mutationBytes(mutation))
    writeMutation(entry.u8, entry.bodyStart, mutation)
    entry.level = levelCodeOf(options.w ?? bucket.w)
    entry.durability = DurabilityNumber[options.durability ?? bucket.durability ?? durability]
    if (member !== undefined) entry.flags = EntryFlag.replicated
    this.#isRepeat = write.isRepeat
    this.#isPut = edit.clears
    this.#counters =
      edit.type === 'hash'
        ? [...edit.fields].flatMap(([name, { amount }]) => (amount === undefined ? [] : name))
        : undefined
    this.run(bucket, options, done)
  }

  protected receive(result: Result | SunwiseError): void {
    if (!(result instanceof Result)) {
      const { code, outcome } = result
      const error = code === 'VERSION_SET_TOO_LARGE' ? new SunwiseError(code, recordTooLarge, { outcome }) : result
      return this.deliver(error, undefined)
    }
    const { responses, sharedRouting, onDegraded } = this.parts
    const isHedged = result.has(ResultFlag.hedged)
    const outcome = decodeOutcome(result.u8, result.bodyStart, result.bodyStart + result.bodyBytes)
    if (typeof outcome !== 'object') return this.deliver(this.#errorOf(outcome, isHedged), undefined)
    if (outcome.isPartial && isHedged) return this.deliver(new SunwiseError('TIMEOUT', unevenHedge), undefined)
    const { existed, exists, digest, totals } = outcome
    const siblings = exists ? 1 : 0
    const confirmation = responses.confirmationOf(result, sharedRouting.at(this.entry.partition))
    const ofWrite = confirmation.receiptFor(ReceiptUse.write, siblings)
    const receipt = result.has(ResultFlag.degraded) ? { ...ofWrite, degraded: true } : ofWrite
    if (receipt.degraded) onDegraded?.('write')
    const counters = this.#counters
    this.deliver(undefined, {
      etag: digestText(digest),
      context: undefined,
      siblings,
      existed,
      modifiedAtMs: exists ? responses.wallMs(outcome.modifiedAtMs) : undefined,
      value: totals.length === 0 ? undefined : counters ? totalsJsonOf(counters, totals) : encodeCounter(totals[0]!),
      expiresAtMs: responses.wallMs(outcome.expiresAtMs),
      receipt,
      totals,
      isHedged,
    })
  }

  /** `refusal` is undefined if the result is malformed. */
  #errorOf(refusal: EditRefusal | undefined, isHedged: boolean): SunwiseError {
    if (refusal === undefined) return new SunwiseError('INTERNAL', messageOf('INTERNAL'))
    // Another replica may have had another value, and accepted the write.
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

export class KeyEdits {
  readonly #parts: RouterParts
  readonly #edits: OperationPool<KeyEdit>

  constructor(parts: RouterParts) {
    this.#parts = parts
    this.#edits = new OperationPool(() => new KeyEdit(parts))
  }

  /** Runs a write that is checked. */
  mutate(
    bucket: ResolvedBucket,
    write: WriteOperation,
    options: WriteRequestOptions,
    done: Callback<WriteResponse>,
  ): void {
    const { member, mutations } = this.#parts
    const problem =
      member === undefined ? checkLevel(options.w ?? bucket.w, bucket.replicationFactor, 1, 'w') : undefined
    const mutation = mutations.of(bucket, write)
    const hasExpiry = (options.ttlMs ?? options.expiresAtMs) !== undefined
    const edit =
      problem ?? (write.edit ? { ...write.edit, expiresAtMs: mutation.expiresAtMs } : editOf(mutation, hasExpiry))
    if (edit instanceof SunwiseError) done(edit, undefined)
    else this.#edits.take().edit(bucket, write.key, edit, options, done)
  }
}
