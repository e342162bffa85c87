/**
 * Reads a key from a quorum for an edit (edits.ts), and responds with the join of the records. The
 * response may have the flag `degraded`. The read repairs nothing, because the edit replicates the
 * merged state anyway.
 */
import { QuorumRead, type ReadOwner } from '../../cluster/coordinator/quorum-read.ts'
import type { CoordinatorParts } from '../../cluster/coordinator-parts.ts'
import { ResponseFlag, type ResponseFrame } from '../../engine/frames/response-frame.ts'

export class ReadBeforeEdit implements ReadOwner {
  readonly read: QuorumRead

  constructor(parts: CoordinatorParts) {
    this.read = new QuorumRead<ReadOwner>(this, parts, { isRequest: false })
  }

  onAgreement(acks: number): void {
    this.#respond(this.read.comparison.agreedBy(acks)!)
  }

  onDifference(): void {
    this.reconcile()
  }

  reconcile(): void {
    if (this.read.merge() !== undefined) this.#respond(this.read.result)
  }

  #respond(record: ResponseFrame): void {
    const { read } = this
    record.flags = read.quorum.isDegraded(read.acks) ? ResponseFlag.degraded : 0
    read.complete(record)
  }
}
