/**
 * Turns client requests to an available bucket into request frames, and response frames into
 * responses for the client.
 */

import { noBytes } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import type { QuorumList } from '../../cluster/coordinator/quorum-list.ts'
import { ReceiptUse } from '../../cluster/receipts.ts'
import { BucketLimits } from '../../config.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import { RequestFlag } from '../../engine/frames/request-frame.ts'
import { ResponseFrame } from '../../engine/frames/response-frame.ts'
import { summaryModifiedAtMs } from '../../engine/frames/write-summary.ts'
import type {
  Callback,
  ListPage,
  ListRequestOptions,
  ResolvedBucket,
  WriteOperation,
  WriteRequestOptions,
  WriteResponse,
} from '../../model/requests.ts'
import { partitionOfKey } from '../../model/slots.ts'
import { decodeContext } from '../../model/versions/context.ts'
import { bareMutation, contextOf, type Mutation } from '../../model/versions/mutation.ts'
import type { BucketRequests } from '../kind.ts'
import { ClientRequestPool, checkWriteLevel, type RouterParts } from '../router/client-request.ts'
import { KeyReads } from '../router/key-reads.ts'
import { isWrittenAfter, LastingWrite, RecordReads } from '../router/late-writes.ts'
import { noWriteOptions, type Writable } from '../router/mutations.ts'
import { digestETagOf } from '../router/record-view.ts'
import type { RecordFormat } from '../router/response-builder.ts'
import { PageScan, type ScanPage, type ScanParts, type ScanRequest } from '../router/scan.ts'
import { checkPutOrDelete, checkUnordered } from '../wrong-kind.ts'
import { blindWriteCombiner } from './combiner.ts'
import { SummaryResponse } from './summary-response.ts'

export const availableFormat: RecordFormat = {
  use: ReceiptUse.read,
  hasContext: true,
  valuesOf: (responses, record, form, { conflict }) =>
    responses.versionsOf(record, form, 'dropExpired', conflict === 'lww'),
  etagOf: digestETagOf,
}

class KeyWrite extends LastingWrite {
  #partition = 0
  #keyBytes = 0
  #isDelete = false
  #needsResponse = true
  #borrows = false
  #isBlind = false

  write(
    bucket: ResolvedBucket,
    key: Uint8Array,
    mutation: Mutation,
    options: WriteRequestOptions,
    done: Callback<WriteResponse>,
  ): void {
    const frame = this.createWrite(FrameKind.write, bucket, key, mutation, options)
    // In a cluster, `repeat` makes the coordinator look for the client's earlier attempt on a
    // quorum first (writes.ts). A single node finds that attempt in its own record.
    if (frame.has(RequestFlag.replicated) && options.identity?.isRepeat === true) frame.flags |= RequestFlag.repeat
    this.#partition = frame.partition
    this.#keyBytes = key.length
    this.#isDelete = mutation.kind === 'delete'
    this.#isBlind = mutation.isBlind
    this.#needsResponse = options.needsResponse !== false
    this.#borrows = options.borrows === true
    this.runWrite(bucket, key, options, mutation.stamp?.timeUs ?? 0, done)
  }

  protected submit(): void {
    // Only a cluster has blind writes. The shard of a single node keeps their order, and stores each cheaply.
    if (this.#isBlind) this.parts.writeQueues.submit(this.frame, this, blindWriteCombiner)
    else this.parts.service.submit(this.frame, this, 0)
    // The service has copied the frame. Release its buffer now, so that the next request reuses it
    // while it is still in the processor's cache.
    if (!this.mayRestart) this.frame.release()
  }

  protected submitLate(mutation: Mutation, stampUs: number): void {
    const { clock, member, mutations } = this.parts
    const { id } = mutations.stampOf(noWriteOptions, undefined)
    // The shard of a single node compares the stamp by itself (apply.ts).
    if (member === undefined) return this.submitInstead({ ...mutation, stamp: { timeUs: stampUs, id } })
    this.readRecord(({ set, actors }) => {
      // The later write would have replaced this one, so nothing is left to do.
      if (isWrittenAfter(set, stampUs)) return this.deliverNothing()
      // The replicas refuse a stamp before their closed timestamp.
      const timeUs = Math.max(stampUs, 1000 * Math.floor(clock.epochMs() - BucketLimits.stampAgeMsMax / 2))
      // This is the form of a second pass (writes.ts), for which the coordinator takes no new stamp.
      const context = contextOf(set, actors)
      this.submitInstead({ ...mutation, stamp: { timeUs, id }, context }, timeUs)
    })
  }

  /** A put or a delete has the same effect if it is applied twice. */
  protected override mayRepeat(): boolean {
    return true
  }

  protected onWritten(result: ResponseFrame | SunwiseError): void {
    if (!(result instanceof ResponseFrame)) return this.deliver(result, undefined)
    const { clock, responses, sharedReplicaMap, onDegraded } = this.parts
    // The summary of a delete has no time.
    if (this.needsStamp) this.noteStamp((!this.#isDelete && summaryModifiedAtMs(result.body)) || clock.epochMs())
    const { id } = this.bucket
    // Even if the caller needs no response, a receipt must be read to count degraded writes. The
    // receipt lists the replicas that have acknowledged, and a single node sends none.
    if (result.receiptBytes === 0 && !this.#needsResponse) return this.deliverNothing()
    const confirmation = responses.confirmationOf(result, sharedReplicaMap.at(this.#partition))
    if (confirmation.isDegraded) onDegraded?.('write')
    if (!this.#needsResponse) return this.deliverNothing()
    const response = new SummaryResponse(
      responses,
      id,
      this.#keyBytes,
      result,
      confirmation,
      this.#isDelete,
      this.#borrows,
    )
    this.deliver(undefined, response)
  }
}

export class AvailableRequests extends KeyReads implements BucketRequests {
  /** Reused for each write, until the write is encoded as a request frame. */
  readonly #mutation: Writable<Mutation> = bareMutation('put')
  readonly #writes: ClientRequestPool<KeyWrite>

  constructor(parts: RouterParts) {
    super(parts, availableFormat)
    const reads = new RecordReads(parts, availableFormat)
    this.#writes = new ClientRequestPool(() => new KeyWrite(parts, reads))
  }

  queueOf(_op: WriteOperation['op'], { context }: WriteRequestOptions): string | undefined {
    return context === undefined ? 'blind' : undefined
  }

  mutate(bucket: ResolvedBucket, write: WriteOperation, done: Callback<WriteResponse>): void {
    const { options = noWriteOptions } = write
    const { parts } = this
    const mutation =
      checkPutOrDelete(bucket, write.op) ??
      checkUnordered(bucket, options) ??
      checkWriteLevel(parts, bucket, options) ??
      stampedMutation(parts, bucket, write, this.#mutation)
    if (mutation instanceof SunwiseError) done(mutation, undefined)
    else this.#writes.take().write(bucket, write.key, mutation, options, done)
    this.#mutation.operand = noBytes
  }

  scan(bucket: ResolvedBucket, request: ScanRequest, done: Callback<ScanPage>, parts: ScanParts): void {
    const rules = { format: this.format, checksSiblings: parts.member !== undefined }
    new PageScan(parts, rules, bucket, request, done).run()
  }

  list(bucket: ResolvedBucket, options: ListRequestOptions, done: Callback<ListPage>, lists: QuorumList): void {
    const { responses } = this.parts
    lists.list(bucket, options, (error, page) => done(error, page && responses.ofPage(bucket, page, this.format)))
  }
}

type Stamping = Pick<RouterParts, 'mutations' | 'responses' | 'member'>

/**
 * Fills `into` with the mutation for a write, or returns BAD_CONTEXT. The operand still refers to
 * the caller's memory.
 *
 * A single node needs no stamp to order writes, so its mutation gets one only if it has a context.
 * A retry then finds the write by the stamp's id, and a read knows that the value had a context
 * (model/versions/version-set.ts: returnedVersions).
 */
export function stampedMutation(
  { mutations, responses, member }: Stamping,
  bucket: ResolvedBucket,
  write: WriteOperation,
  into: Writable<Mutation>,
): Mutation | SunwiseError {
  const { op, key, options = noWriteOptions } = write
  const token = options.context
  const given = token && decodeContext(responses.mac, token, bucket.id, key, partitionOfKey(key))
  if (typeof given === 'string') {
    const message = `Cannot use the context (${given}): send the context from the last read of this key, unchanged`
    return new SunwiseError('BAD_CONTEXT', message)
  }
  // With `lww` (last write wins), a write replaces all versions whatever its client has read. So a
  // valid context is ignored.
  const context = bucket.conflict === 'lww' ? undefined : given
  const isReplicated = member !== undefined
  const needsStamp = isReplicated || (context !== undefined && (op === 'put' || options.identity !== undefined))
  mutations.of(bucket, write, into)
  into.stamp = needsStamp ? mutations.stampOf(options, context && token) : undefined
  into.isBlind = isReplicated && context === undefined
  into.context = context
  // The first attempt of a retried write may still arrive, so the key needs a dedup id. A blind
  // write needs none, because the earlier stamp of its first attempt loses anyway.
  into.needsDedupId = isReplicated && options.identity?.isRepeat === true && context !== undefined
  return into
}
