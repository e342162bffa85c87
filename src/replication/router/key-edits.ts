/** Writes a key of a merging bucket for a client. */
import { messageOf, SunwiseError } from '../../base/errors.ts'
import { EntryFlag } from '../../batch/entry.ts'
import { FrameKind } from '../../batch/frame.ts'
import { OperationPool } from '../../batch/operation.ts'
import { Result, ResultFlag } from '../../batch/result.ts'
import { DurabilityNumber, Limits } from '../../config.ts'
import { encodeCounter } from '../../versions/counter.ts'
import type { Edit, EditRefusal } from '../../versions/merging/edit.ts'
import { decodeOutcome, encodeEdit } from '../../versions/merging/edit-codec.ts'
import { bareMutation } from '../../versions/mutation.ts'
import { mutationBytes, writeMutation } from '../../versions/mutation-codec.ts'
import { digestText } from '../../versions/version-set.ts'
import { editOf, totalsJsonOf } from '../merging-values.ts'
import { checkLevel, levelCodeOf } from '../quorum.ts'
import { ReceiptUse } from '../receipts.ts'
import type { Callback, ResolvedBucket, WriteOperation, WriteRequestOptions, WriteResponse } from '../requests.ts'
import { ClientEntry, type RouterParts } from './client-entry.ts'

const refusalTexts: Readonly<Partial<Record<EditRefusal, string>>> = {
  WRONG_TYPE:
    'The key has another type. A set takes add and remove, a map takes set, increment and remove, and other ' +
    'values, such as plain JSON, take no edit. Use another key, or delete this one',
  INTEGER_OVERFLOW:
    'The total would exceed 2^59, the limit in a merging bucket, or would not fit into a JavaScript number',
  VALUE_TOO_LARGE:
    `The value would exceed the limit of its bucket, the ${Limits.mergingPutBytesMax} bytes of a put, or the ` +
    `${Limits.mergingValueBytesMax} bytes to which edits may grow it. ` +
    'Remove a part of it, or spread it over several keys',
  TIMEOUT:
    'The write began more than a minute ago by the clock of its replica, which no longer knows whether it has ' +
    'applied it. Check the clocks',
}

const fieldIsNoInteger = 'A field that the edit increments is not an integer; set it to one, or remove it'

class KeyEdit extends ClientEntry<WriteResponse> {
  /** The names of the fields that are incremented. Undefined if the key is no hash. */
  #counters: string[] | undefined = undefined
  #isRepeat = false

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
    this.#counters =
      edit.type === 'hash'
        ? [...edit.fields].flatMap(([name, { amount }]) => (amount === undefined ? [] : name))
        : undefined
    this.run(bucket, options, done)
  }

  protected receive(result: Result | SunwiseError): void {
    if (!(result instanceof Result)) return this.deliver(result, undefined)
    const { responses, sharedRouting, onDegraded } = this.parts
    const isHedged = result.has(ResultFlag.hedged)
    const outcome = decodeOutcome(result.u8, result.bodyStart, result.bodyStart + result.bodyBytes)
    if (typeof outcome !== 'object') {
      const code = outcome ?? 'INTERNAL'
      // Another replica may have had another value, and accepted the write.
      const mayHaveApplied = outcome === undefined || isHedged || this.#isRepeat
      const isOfField = outcome === 'NOT_AN_INTEGER' && this.#counters !== undefined
      const message = isOfField ? fieldIsNoInteger : ((outcome && refusalTexts[outcome]) ?? messageOf(code))
      return this.deliver(new SunwiseError(code, message, { outcome: mayHaveApplied ? 'unknown' : 'none' }), undefined)
    }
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
