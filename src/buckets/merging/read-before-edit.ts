/**
 * Reads a key from a quorum before an edit, so that the edit sees all acknowledged writes. The read
 * repairs nothing, because the edit replicates the merged state anyway. The response may have the
 * flag `degraded`.
 */
import { ResponseFlag, type ResponseFrame } from '../../frames/response-frame.ts'
import { QuorumRead } from '../../replication/coordinator/quorum-read.ts'

export class ReadBeforeEdit extends QuorumRead {
  protected onAgreement(acks: number): void {
    this.#respond(this.agreedBy(acks)!)
  }

  protected reconcile(): void {
    if (this.merge() !== undefined) this.#respond(this.result)
  }

  #respond(record: ResponseFrame): void {
    record.flags = this.isDegraded(this.acks) ? ResponseFlag.degraded : 0
    this.finish(record)
  }
}
