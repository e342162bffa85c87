/**
 * Conditional writes that another node coordinates for this one. Each write is sent once.
 * If it is refused, the caller decides what to do.
 *
 * After the outcome `unknown`, a client may write the key again, so the first write must not start
 * after that. The other node starts no write after its deadline, even if the message was delayed
 * (node.ts: receive). So a write without a response fails at its deadline. It fails earlier only if
 * the other node's process has ended, because a node that is paused or cut off may still start it.
 */

import type { ByteBudget } from '../../base/byte-budget.ts'
import { SunwiseError } from '../../base/errors.ts'
import type { Clock } from '../../env.ts'
import type { ActorRegistry } from '../../versions/actor-registry.ts'
import { emptyVersionSet } from '../../versions/version-set.ts'
import { decodedSet, tooLate } from '../quorum.ts'
import { CallError } from '../replica/peer-calls.ts'
import type { ForwardResponseMessage } from '../replica/peer-message.ts'
import type { ForwardRequest } from '../replica/remote-replica.ts'
import type { Replicas } from '../replica/replicas.ts'
import type { Callback } from '../requests.ts'
import type { Found } from './quorum-read.ts'

export type ForwardsOptions = {
  readonly clock: Clock
  readonly actors: ActorRegistry
  readonly replicas: Pick<Replicas, 'remote'>
  readonly budget: ByteBudget
  /**
   * Returns why a request that holds this many bytes is refused, or undefined if it is accepted.
   */
  readonly refusal: (bytes: number) => SunwiseError | undefined
}

export class Forwards {
  readonly #options: ForwardsOptions

  constructor(options: ForwardsOptions) {
    this.#options = options
  }

  /**
   * Sends a write to its coordinator. Calls `done` once, unless it returns false: then the node is
   * unreachable and nothing was sent.
   */
  send(to: string, request: ForwardRequest, deadlineMs: number, done: Callback<Found>): boolean {
    const { clock, replicas, budget, refusal } = this.#options
    const heldBytes = request.key.length + request.mutation.length
    const full = refusal(heldBytes)
    if (full !== undefined) {
      done(full, undefined)
      return true
    }
    const timeoutMs = Math.floor(deadlineMs - clock.monotonicMs())
    if (timeoutMs < 1) {
      done(tooLate(), undefined)
      return true
    }
    let isSent = true
    budget.enter(heldBytes)
    replicas.remote(to).forward(request, { purpose: 'client', timeoutMs }, (error, response) => {
      budget.leave(heldBytes)
      if (response !== undefined) this.#decode(response, done)
      else if (error instanceof CallError && error.reason === 'unreachable') isSent = false
      else done(error, undefined)
    })
    return isSent
  }

  #decode(response: ForwardResponseMessage, done: Callback<Found>): void {
    const { set, acks, replicas, sloppy, isDurable, epoch, repaired } = response
    const decoded = set === undefined ? emptyVersionSet : decodedSet(set, this.#options.actors)
    if (decoded instanceof SunwiseError) {
      return done(new SunwiseError(decoded.code, decoded.message, { outcome: 'unknown' }), undefined)
    }
    const primaries = acks.filter(({ isFallback }) => !isFallback).length
    const receipt = { acks: primaries, replicas, sloppy, durable: isDurable, epoch, nodes: acks, repaired }
    done(undefined, { set: decoded, receipt })
  }
}
