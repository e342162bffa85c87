/**
 * Receives records from other sites (../site-links.ts), and replicates them within this site. This
 * node's own replica must store them.
 */

import { SunwiseError } from '../../base/errors.ts'
import { ByteBudget } from '../../base/memory/byte-budget.ts'
import { RepairLimits } from '../../config.ts'
import type { OperationPool } from '../../engine/frames/operation.ts'
import { type Handler, RequestFlag, type RequestFrame, type Service } from '../../engine/frames/request-frame.ts'
import type { CoordinatorParts } from '../coordinator-parts.ts'
import { preferQuorumLevel } from '../quorum.ts'
import { Replication } from './replications.ts'

/** Memory for the records that this node relays: as much as four senders may have in flight. */
const relayBytesMax = 4 * RepairLimits.siteBytesPendingMax

export class Relays implements Service {
  readonly #relays: OperationPool<Replication>

  constructor(parts: CoordinatorParts) {
    // They have their own budget, so that a site that catches up cannot crowd out clients.
    this.#relays = parts.poolOf(() => new Replication(parts, 'relay'), new ByteBudget(relayBytesMax))
  }

  submit(frame: RequestFrame, handler: Handler, token: number): void {
    const { running, budget } = this.#relays
    if (running.length >= RepairLimits.siteWritesPendingMax || !budget!.admits(frame.bytes)) {
      const message = 'Cannot relay the write: too many writes of other sites are in progress'
      return handler.onResult(new SunwiseError('OVERLOADED', message, { outcome: 'none' }), token)
    }
    const replication = this.#relays.take()
    const own = replication.frame.copy(frame)
    // Keep only the purpose. With the flag `relay`, each replica would relay the record again. The
    // term is cleared because a relayed record is not part of a strong bucket's majority.
    own.flags &= RequestFlag.repair | RequestFlag.handoff
    own.level = preferQuorumLevel
    own.term = 0
    replication.start(handler, token)
  }
}
