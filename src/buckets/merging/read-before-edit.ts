/**
 * Reads what a quorum has of a key, so that an edit sees it. The read repairs nothing, because the edit
 * replicates all that it has read. The result may be `degraded`.
 */
import { ResponseFlag, type ResponseFrame } from '../../batch/response-frame.ts'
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
