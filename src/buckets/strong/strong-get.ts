/**
 * Reads a key of a strong bucket for a client. A record that is not settled, such as one of a running
 * transaction, cannot be returned. The read then becomes a request that is ordered with the key's writes.
 */
import { SunwiseError } from '../../base/errors.ts'
import { digestBytes, EntryFlag, type KeyEntry } from '../../batch/entry.ts'
import { FrameKind } from '../../batch/frame.ts'
import { ResponseFlag, ResponseFrame } from '../../batch/response-frame.ts'
import { quorumLevel } from '../../replication/quorum.ts'
import { isSoleHolder } from '../../replication/replica/shared-routing.ts'
import type { RouterParts } from '../../replication/router/client-entry.ts'
import { KeyRead, KeyReads } from '../../replication/router/key-reads.ts'
import { putTwoWords } from '../../storage/record.ts'
import { bareMutation } from '../../versions/mutation.ts'
import { requestBytes, writeRequest } from '../../versions/strong/request-codec.ts'
import { linearizableFormat, strongReadResponse } from './responses.ts'
import { resultsIn } from './results.ts'

const noBytes = new Uint8Array(0)
const request = { writer: undefined, operations: [{ key: noBytes, mutation: bareMutation('get') }] }

/** Changes a `read` entry that owns its buffer into an `apply` entry. */
export function toStrongGet(entry: KeyEntry): KeyEntry {
  entry.resizeBody(requestBytes(request, noBytes))
  writeRequest(entry.u8, entry.bodyStart, request, noBytes)
  entry.kind = FrameKind.apply
  entry.flags = entry.level = entry.term = 0
  return entry
}

export class StrongGet extends KeyRead {
  protected override begin(): void {
    const { entry } = this
    if (entry.has(EntryFlag.inTerm)) {
      entry.level = quorumLevel
      putTwoWords(
        entry.i32,
        (entry.bodyStart + digestBytes) >>> 2,
        entry.has(EntryFlag.hasDigest) ? this.reads.record.term : 0,
      )
    }
    // A record that is not settled would have to be read again, after later writes.
    if (entry.has(EntryFlag.afterWrites)) toStrongGet(entry)
    super.begin()
  }

  override onResult(result: ResponseFrame | SunwiseError): void {
    if (!(result instanceof ResponseFrame && result.has(ResponseFlag.response))) return super.onResult(result)
    const { responses } = this.parts
    const results = resultsIn(result, false, true)
    if (results instanceof SunwiseError) return this.deliver(results, undefined)
    if (results.length !== 1)
      return this.deliver(new SunwiseError('INTERNAL', 'The leader has responded to another request'), undefined)
    const confirmation = responses.confirmationOf(result, this.routeWord)
    this.deliver(undefined, strongReadResponse(responses, results[0]!, confirmation, this.options))
  }

  protected override onRecord(result: ResponseFrame): void {
    const { service, clock } = this.parts
    // With a receipt, the coordinator has checked the record.
    const isChecked = !this.entry.has(EntryFlag.inTerm) || result.receiptBytes > 0
    if (isChecked || this.reads.record.isSettled(clock)) return super.onRecord(result)
    this.isLocal = false
    service.submit(toStrongGet(this.entry), this, 0)
  }
}

export class LinearizableGets extends KeyReads {
  override readonly entryFlags = EntryFlag.inTerm
  /** The term of this node's record follows its digest. */
  override readonly bodyBytes = digestBytes + 8

  constructor(parts: RouterParts) {
    super(parts, linearizableFormat, StrongGet)
  }

  /** Other holders may be taking over the partition, even if they serve no reads yet. */
  protected override isEnough(routeWord: number): boolean {
    return isSoleHolder(routeWord)
  }

  protected override mayUseRecord(): boolean {
    return this.record.isSettled(this.parts.clock)
  }

  /** A strong record is always synced before it can be seen. */
  protected override isDurable(): boolean {
    return true
  }
}
