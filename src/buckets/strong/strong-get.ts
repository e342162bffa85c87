/**
 * Reads a key of a strong bucket, on the thread that serves the client. A record is not **settled**
 * if it belongs to a transaction or its value has expired (model/versions/strong/step.ts:
 * isSettled). Such a record cannot be returned as it is. The read then becomes an `apply` request,
 * which is ordered with the key's writes. A single node knows when a transaction is complete, and
 * needs no such request for its keys then.
 */

import { noBytes } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { quorumLevel } from '../../cluster/quorum.ts'
import { isSoleHolder } from '../../cluster/replica/shared-replica-map.ts'
import { noMemoryForValue } from '../../cluster/request-errors.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import { digestWithTermBytes, RequestFlag, type RequestFrame } from '../../engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../engine/frames/response-frame.ts'
import { isBetweenPublishes } from '../../engine/storage/shard-memory.ts'
import { bareMutation } from '../../model/versions/mutation.ts'
import { requestBytes, writeRequest } from '../../model/versions/strong/request-codec.ts'
import type { RouterParts } from '../router/client-request.ts'
import { KeyRead, KeyReads } from '../router/key-reads.ts'
import { linearizableFormat, strongReadResponse } from './responses.ts'
import { resultsIn, type SentRequest } from './results.ts'

const request = { writer: undefined, operations: [{ key: noBytes, mutation: bareMutation('get') }] }
const sentGet: SentRequest = { isRepeat: false, isSingle: true, conditions: undefined }

/** Changes a `read` request that owns its buffer into an `apply` request. */
export function toStrongGet(frame: RequestFrame): RequestFrame {
  frame.resizeBody(requestBytes(request))
  writeRequest(frame.u8, frame.bodyStart, request)
  frame.kind = FrameKind.apply
  frame.flags = frame.level = frame.term = frame.allowance = 0
  return frame
}

export class StrongGet extends KeyRead {
  protected override begin(): void {
    const { frame } = this
    // `inTerm` marks a linearizable read, which needs a majority whatever its `r`. The coordinator
    // gets only the digest of this node's record, but needs the record's term too, to check that no
    // later leader can have replaced it (strong-read.ts).
    if (frame.has(RequestFlag.inTerm)) {
      frame.level = quorumLevel
      frame.digestTerm = frame.has(RequestFlag.hasDigest) ? this.reads.record.term : 0
    }
    // The read must keep its place among the writes of its client's batch. If it found a record
    // that is not settled, it would be sent again, and would then see later writes. So it is an
    // `apply` request from the start.
    if (frame.has(RequestFlag.afterWrites)) toStrongGet(frame)
    super.begin()
  }

  override onResult(result: ResponseFrame | SunwiseError): void {
    // The flag `response` means that the read ran as an `apply` request. Otherwise the body is a
    // record.
    if (!(result instanceof ResponseFrame && result.has(ResponseFlag.response))) return super.onResult(result)
    const { responses } = this.parts
    const results = resultsIn(result, sentGet)
    if (results instanceof SunwiseError) return this.deliver(results, undefined)
    if (results.length !== 1)
      return this.deliver(new SunwiseError('INTERNAL', 'The leader has responded to another request'), undefined)
    if (this.options.reserve?.(results[0]!.returned?.value.length ?? 0) === false)
      return this.deliver(noMemoryForValue, undefined)
    const confirmation = responses.confirmationOf(result, this.mapWord)
    this.deliver(undefined, strongReadResponse(responses, results[0]!, confirmation, this.options))
  }

  protected override onRecord(result: ResponseFrame): void {
    const { service, clock } = this.parts
    // A read at r=one accepts any record. A response with a receipt, which lists the replicas that
    // were read, comes from the coordinator, which has checked the record.
    const isChecked = !this.frame.has(RequestFlag.inTerm) || result.receiptBytes > 0
    if (isChecked || this.reads.record.isSettled(clock)) return super.onRecord(result)
    service.submit(toStrongGet(this.frame), this, 0)
  }
}

export class LinearizableGets extends KeyReads {
  /** The term of this node's record follows its digest. */
  override readonly bodyBytes = digestWithTermBytes

  constructor(parts: RouterParts) {
    super(parts, linearizableFormat, StrongGet)
  }

  /**
   * This node's replica is enough only if no other node holds the partition. Another holder may be
   * taking it over, even if it serves no reads yet.
   */
  override isEnough(mapWord: number): boolean {
    return isSoleHolder(mapWord)
  }

  /** Dots do not say which record is chosen, so each replica of the majority reads its own. */
  override flagsOf(): number {
    return RequestFlag.inTerm
  }

  override mayUseRecord(partition: number): boolean {
    const { clock, member, localShards } = this.parts
    if (this.record.isSettled(clock)) return true
    // A single node publishes all keys of a transaction together, so the others are visible by now.
    const isWhole = member === undefined && isBetweenPublishes(localShards.readerOf(partition).publishVersion)
    return isWhole && !this.record.hasExpired(clock)
  }

  /** A strong record is always synced before it can be seen. */
  protected override isDurable(): boolean {
    return true
  }
}
