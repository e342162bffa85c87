/**
 * This node's vote on the epoch after its current one. A response is sent only after the state that
 * it reports is durable.
 *
 * The node votes on one epoch at a time. Before it moves on, it has stored the epoch that was
 * decided. So it may forget its vote, and responds to later requests about that epoch with the
 * decision.
 */

import { assert } from '../../base/assert.ts'
import { comparePaxosBallots, newVoter, type VoterState, vote } from './paxos.ts'
import type { TopologyLogRequest, TopologyLogResponse } from './topology-log-messages.ts'
import { type StoredVote, type TopologyLogStore, voteCodec } from './topology-log-store.ts'

/** Maximum number of votes that are being stored. Further requests are dropped; the proposer repeats them. */
const savesMax = 64

export class TopologyLogVoter {
  readonly #store: TopologyLogStore
  #epoch: number
  #state: VoterState<Uint8Array> = newVoter()
  /** The state that is known to be stored. */
  #durable: VoterState<Uint8Array> | undefined
  #saves = 0

  /** Votes on `epoch`. A stored vote on an earlier epoch is ignored. */
  constructor(store: TopologyLogStore, epoch: number, stored: StoredVote | undefined) {
    this.#store = store
    this.#epoch = epoch
    if (stored?.epoch !== epoch) return
    this.#state = stored.state
    this.#durable = stored.state
  }

  get epoch(): number {
    return this.#epoch
  }

  /** Starts to vote on `epoch`. The epoch before it is decided and stored. */
  moveTo(epoch: number): void {
    assert(epoch > this.#epoch, 'A voter may forget its vote only for a later epoch')
    this.#epoch = epoch
    this.#state = newVoter()
    this.#durable = undefined
  }

  /** Handles a request about the current epoch. Does not respond if the vote cannot be stored. */
  request(request: TopologyLogRequest, respond: (response: TopologyLogResponse) => void): void {
    const { state, response } = vote(this.#state, request)
    if (response.type === 'refused' || state === this.#durable) return respond(response)
    // A repeat gets its response from the save that is running. Another would only queue at the disk.
    if (this.#saves >= (state === this.#state ? 1 : savesMax)) return
    const { promised } = this.#state
    assert(
      promised === undefined || comparePaxosBallots(state.promised!, promised) >= 0,
      'A promise must never decrease',
    )
    this.#state = state
    this.#saves++
    this.#store.save({ vote: voteCodec.encode({ epoch: this.#epoch, state }) }, (error) => {
      this.#saves--
      if (error !== undefined) return
      if (state === this.#state) this.#durable = state
      respond(response)
    })
  }
}
