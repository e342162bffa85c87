/**
 * Records what each replica of a call has said, like the vote tracker of etcd's Raft. A replica is
 * in exactly one state, and any transition that is not drawn here fails an assertion:
 *
 *     unasked ──ask──▶ waiting ──ack─────▶ acks ─────forget──▶ unasked
 *        │                ├──────defer───▶ toRetry ──forget──▶ unasked
 *        │                ├──────refuse──▶ refused
 *        │                └──────abandon─▶ unasked
 *        └──ackUnasked──▶ acks
 *
 * Sets of replicas are masks (../masks.ts), so no method allocates.
 */
import { assert } from '../../base/assert.ts'
import { ResponseFlag } from '../../engine/frames/response-frame.ts'
import { bitOf, hasPosition } from '../masks.ts'

export class Votes {
  #waiting = 0
  #acks = 0
  #toRetry = 0
  #refused = 0
  #durable = 0
  #resyncing = 0

  get waiting(): number {
    return this.#waiting
  }

  get acks(): number {
    return this.#acks
  }

  get toRetry(): number {
    return this.#toRetry
  }

  get refused(): number {
    return this.#refused
  }

  /** The replicas in any of the four states above. */
  get asked(): number {
    return this.#waiting | this.#acks | this.#toRetry | this.#refused
  }

  /** The acks whose record is on stable storage. */
  get durable(): number {
    return this.#durable & this.#acks
  }

  /** The replicas that have said that they lost data, unless a later ack says otherwise. */
  get resyncing(): number {
    return this.#resyncing
  }

  /** Forgets all votes. The replicas of `excluded` count as having refused. */
  reset(excluded: number): void {
    assert(this.#waiting === 0, 'Votes must not be reset while a replica can respond')
    this.#acks = this.#toRetry = this.#resyncing = 0
    this.#refused = excluded
  }

  ask(mask: number): void {
    assert((mask & this.asked) === 0, 'A replica must have one call at a time')
    this.#waiting |= mask
  }

  /** Records an ack. `flags` are those of the replica's response. */
  ack(position: number, flags: number): void {
    const bit = this.#responded(position)
    this.#acks |= bit
    this.#durable = flags & ResponseFlag.durable ? this.#durable | bit : this.#durable & ~bit
    this.#resyncing = flags & ResponseFlag.resyncing ? this.#resyncing | bit : this.#resyncing & ~bit
  }

  /** Records the ack that a replica has given to an earlier step of the request. */
  ackUnasked(position: number, flags: number): void {
    this.ask(bitOf(position))
    this.ack(position, flags)
  }

  /** Records a failure that will probably have passed in a moment. */
  defer(position: number): void {
    this.#toRetry |= this.#responded(position)
  }

  refuse(position: number): void {
    this.#refused |= this.#responded(position)
  }

  /** Stops waiting for replicas. The caller must ignore their responses. */
  abandon(mask: number): void {
    assert((mask & ~this.#waiting) === 0, 'Only a call in flight can be abandoned')
    this.#waiting &= ~mask
  }

  /** Discards acks or deferred failures, so that these replicas can be asked again. */
  forget(mask: number): void {
    assert((mask & ~(this.#acks | this.#toRetry)) === 0, 'Only an ack or a deferred failure can be forgotten')
    this.#acks &= ~mask
    this.#toRetry &= ~mask
  }

  markResyncing(position: number): void {
    this.#resyncing |= bitOf(position)
  }

  #responded(position: number): number {
    assert(hasPosition(this.#waiting, position), 'Only a replica that was asked can respond')
    this.#waiting &= ~bitOf(position)
    return bitOf(position)
  }
}
