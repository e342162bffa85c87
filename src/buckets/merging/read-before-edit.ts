/**
 * Reads what a quorum has of a key, so that an edit sees it. The read repairs nothing, because the edit
 * replicates all that it has read. The result may be `degraded`.
 */
import { type Result, ResultFlag } from '../../batch/result.ts'
import { QuorumRead } from '../../replication/coordinator/quorum-read.ts'

export class ReadBeforeEdit extends QuorumRead {
  protected onAgreement(acks: number): void {
    this.#respond(this.agreedBy(acks)!)
  }

  protected reconcile(): void {
    if (this.merge() !== undefined) this.#respond(this.result)
  }

  #respond(record: Result): void {
    record.flags = this.isDegraded(this.acks) ? ResultFlag.degraded : 0
    this.finish(record)
  }
}
