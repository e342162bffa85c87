/**
 * Connects a member to epoch-sync.ts. It lets changes of the topology wait for the other members,
 * and holds back requests while this member catches up with changes that it may have missed.
 */

import { SunwiseError } from '../../base/errors.ts'
import type { PauseMonitor } from '../../base/pause-monitor.ts'
import { settingsHashOf } from '../../buckets/router/client-request.ts'
import { Channel, framed } from '../../cluster/replica/peer-network.ts'
import { bucketsChanged, tooLate } from '../../cluster/request-errors.ts'
import { catchUpMs, EpochSync, fetchMsMax } from '../../cluster/topology/epoch-sync.ts'
import type { ChangeOutcome, TopologyChange } from '../../cluster/topology/proposals.ts'
import { memberLabel } from '../../cluster/topology/topology.ts'
import { Limits, ThreadLimits } from '../../config.ts'
import { type Handler, RequestFrame } from '../../engine/frames/request-frame.ts'
import type { Clock } from '../../env.ts'
import type { Callback, ListRequestOptions } from '../../model/requests.ts'
import type { ClusterMember } from '../member.ts'

export type EpochGateOptions = {
  readonly nodeId: string
  /** Must have a topology. */
  readonly member: ClusterMember
  readonly clock: Clock
  readonly pauses: PauseMonitor
  /** Returns the latest epoch that all threads of this node use. */
  readonly appliedEpoch: () => number
  /** Returns the version of the users against which all threads check requests. */
  readonly usersVersion: () => number
  readonly send: (address: string, bytes: Uint8Array) => void
}

/** `unconfirmed`: names of the members that may not apply the change yet. */
export type SpreadChange = { readonly outcome: ChangeOutcome; readonly unconfirmed: readonly string[] }

type Deferred = { readonly untilMs: number; readonly release: () => void }

/** The time in which all threads follow a node that has caught up. */
const applyMsMax = 2000

export class EpochGate {
  readonly sync: EpochSync
  readonly #options: EpochGateOptions
  #deferred: Deferred[] = []
  #heldBytes = 0
  /** Until then, the threads may have had outdated buckets. */
  #outdatedUntilMs: number

  constructor(options: EpochGateOptions) {
    this.#options = options
    this.#outdatedUntilMs = options.clock.monotonicMs() + applyMsMax
    const { member } = options
    const addressOf = (nodeId: string): string =>
      member.peers.membership.addressOf(nodeId) ??
      member.topology!.members.find((each) => each.nodeId === nodeId)!.address
    this.sync = new EpochSync({
      ...options,
      topology: () => member.topology!,
      isAlive: (nodeId) => member.isAlive(nodeId),
      isSuspect: (nodeId) => member.peers.reachability.isSuspect(nodeId),
      send: (nodeId, bytes) => options.send(addressOf(nodeId), framed(Channel.epochs, bytes)),
      recordEpoch: (epoch, nodeId) => member.topologyLog.recordEpoch(epoch, addressOf(nodeId)),
    })
  }

  get isCatchingUp(): boolean {
    return this.sync.isCatchingUp(this.#options.clock.monotonicMs())
  }

  /** Number of requests and changes that are held back. */
  get deferredCount(): number {
    return this.#deferred.length
  }

  /**
   * Changes the topology. Calls `done` when every reachable member applies the change. A change
   * that was made before waits too, because its first caller may still be waiting.
   */
  change(apply: TopologyChange, done: (change: SpreadChange) => void): void {
    const request = (): void => this.#options.member.requestChange(apply, (outcome) => this.#spread(outcome, done))
    // A refusal would otherwise be based on an outdated topology.
    if (this.isCatchingUp) this.#hold(catchUpMs + fetchMsMax, request)
    else request()
  }

  #spread(outcome: ChangeOutcome, done: (change: SpreadChange) => void): void {
    const { member, clock } = this.#options
    const isMade = outcome.type === 'decided' || (outcome.type === 'refused' && outcome.refusal.refused === 'NO_CHANGE')
    if (!isMade) return done({ outcome, unconfirmed: [] })
    this.sync.waitForMembers(member.topology!.epoch, clock.monotonicMs(), (others) =>
      done({ outcome, unconfirmed: others.map((nodeId) => memberLabel(member.topology!.members, nodeId)) }),
    )
  }

  /** Passes a client's request to the coordinator. */
  submit(frame: RequestFrame, handler: Handler, token: number): void {
    const nowMs = this.#options.clock.monotonicMs()
    if (this.sync.isCatchingUp(nowMs)) this.#submitLater(new RequestFrame().copy(frame), handler, token, nowMs)
    else if (frame.beganMs(nowMs) <= this.#outdatedUntilMs) this.#submitIfCurrent(frame, handler, token)
    else this.#options.member.coordinator.submit(frame, handler, token)
  }

  #submitLater(frame: RequestFrame, handler: Handler, token: number, nowMs: number): void {
    this.#runLater(frame.bucketId, frame.capacity, frame.deadlineMs(nowMs) - nowMs, (error) => {
      if (error === undefined) this.#submitIfCurrent(frame, handler, token)
      else handler.onResult(error, token)
    })
  }

  /** Refuses a request that its thread made with settings of the bucket that no longer hold. */
  #submitIfCurrent(frame: RequestFrame, handler: Handler, token: number): void {
    const { member } = this.#options
    const bucket = member.bucket(frame.bucketId)
    if (bucket !== undefined && settingsHashOf(bucket) !== frame.settingsHash) handler.onResult(bucketsChanged(), token)
    else member.coordinator.submit(frame, handler, token)
  }

  /** Runs a list with the current settings of its bucket. */
  list(bucketId: number, borrowed: ListRequestOptions, done: Callback<unknown>): void {
    const { member, clock } = this.#options
    const run = (options: ListRequestOptions): void => {
      // The sender's copy of the bucket may be older or newer than the topology.
      const bucket = member.bucket(bucketId)
      if (bucket === undefined) done(new SunwiseError('BUCKET_NOT_FOUND', 'The bucket was deleted'), undefined)
      else member.router.list(bucket, options, done)
    }
    if (!this.isCatchingUp) return run(borrowed)
    // The caller may reuse the memory of the request.
    const options = copyOf(borrowed)
    const { timeoutMs = Limits.timeoutMsDefault } = options
    const deadlineMs = clock.monotonicMs() + timeoutMs
    this.#runLater(bucketId, bytesIn(options), timeoutMs, (error) => {
      if (error !== undefined) done(error, undefined)
      else run({ ...options, timeoutMs: Math.ceil(deadlineMs - clock.monotonicMs()) })
    })
  }

  /** Holds back a request of `bytes`. Calls `run` when it may go on, or with the reason why it must not. */
  #runLater(bucketId: number, bytes: number, timeoutMs: number, run: (error: SunwiseError | undefined) => void): void {
    const { member, clock, usersVersion } = this.#options
    if (
      this.#deferred.length >= ThreadLimits.pendingRequestsMax ||
      this.#heldBytes + bytes > ThreadLimits.pendingBytesMax
    ) {
      const message = 'Too many requests are waiting while this node catches up with its cluster; try again'
      return run(new SunwiseError('OVERLOADED', message, { outcome: 'none' }))
    }
    this.#heldBytes += bytes
    const checkedWith = usersVersion()
    const deadlineMs = clock.monotonicMs() + timeoutMs
    // Leave half of the time for the request itself.
    this.#hold(timeoutMs / 2, () => {
      this.#heldBytes -= bytes
      if (deadlineMs - clock.monotonicMs() < 1) run(tooLate())
      else if (usersVersion() !== checkedWith) run(usersChanged())
      else run(member.bucket(bucketId) === undefined ? bucketReplaced() : undefined)
    })
  }

  #hold(limitMs: number, release: () => void): void {
    this.#deferred.push({ untilMs: this.#options.clock.monotonicMs() + limitMs, release })
  }

  /**
   * Call this with each new epoch. After a network partition, one can arrive before this node
   * notices that it must catch up. The change has not waited for this node's threads then.
   */
  learn(): void {
    const nowMs = this.#options.clock.monotonicMs()
    if (this.sync.currentUntilMs < nowMs) this.#outdatedUntilMs = nowMs + applyMsMax
  }

  /** Called every 20 to 100 ms. */
  tick(nowMs: number): void {
    if (this.isCatchingUp) this.#outdatedUntilMs = nowMs + applyMsMax
    this.sync.tick(nowMs)
    if (this.#deferred.length === 0) return
    const untilMs = this.isCatchingUp ? nowMs : Number.POSITIVE_INFINITY
    const due = this.#deferred.filter((deferred) => deferred.untilMs <= untilMs)
    this.#deferred = this.#deferred.filter((deferred) => deferred.untilMs > untilMs)
    for (const { release } of due) release()
  }
}

/** Returns a deep copy of options, which are objects, bytes and primitives. */
function copyOf<Value>(value: Value): Value {
  if (value instanceof Uint8Array) return new Uint8Array(value) as Value
  if (typeof value !== 'object' || value === null) return value
  return Object.fromEntries(Object.entries(value).map(([name, each]) => [name, copyOf(each)])) as Value
}

function bytesIn(options: object): number {
  return Object.values(options).reduce((sum, value) => sum + (value instanceof Uint8Array ? value.length : 0), 0)
}

/**
 * Returns the error for a request whose bucket was deleted. A new bucket of the same name may
 * exist, which a retry finds.
 */
function bucketReplaced(): SunwiseError {
  return new SunwiseError('NOT_READY', 'The bucket was deleted or replaced while this node was away; try again')
}

/** The credentials of a request that was held back may have been revoked. A retry checks them. */
function usersChanged(): SunwiseError {
  return new SunwiseError('NOT_READY', 'The users have changed while this node was away; try again')
}
