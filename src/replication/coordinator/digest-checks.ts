/**
 * Has other replicas confirm what this node's own replica showed for a group of reads
 * (read-groups.ts). Each replica gets one message for the group. If one is slower than usual, or
 * fails, the next is asked.
 *
 * A check only finds agreement within one epoch. For all else it confirms nothing, and leaves the
 * keys to full reads, which know how to wait, merge and repair.
 */
import type { ByteBudget } from '../../base/byte-budget.ts'
import { SunwiseError } from '../../base/errors.ts'
import { LatencyEstimate } from '../../base/latency-estimate.ts'
import { partitionOfKey } from '../../cluster/slots.ts'
import { Limits } from '../../config.ts'
import type { Clock } from '../../env.ts'
import { stalledLast } from '../quorum.ts'
import { decodeDigestList } from '../replica/digest-list.ts'
import { type ConfirmResponse, clientCall } from '../replica/replica.ts'
import type { Replicas } from '../replica/replicas.ts'
import type { Routing } from '../replica/routing.ts'
import type { Callback, Confirmed, DigestCheck, ReceiptNode, ResolvedBucket } from '../requests.ts'
import type { Promises } from '../strong/promises.ts'

export type DigestChecksOptions = {
  /** This node. */
  readonly self: string
  readonly clock: Clock
  readonly replicas: Pick<Replicas, 'remote'>
  readonly routing: () => Routing
  /** Undefined outside of a cluster, where no read needs a check. */
  readonly promises?: Pick<Promises, 'isLatest'>
  readonly budget: ByteBudget
  /** Returns why a request of this size is refused, or undefined if it is accepted. */
  readonly refusal: (bytes: number) => SunwiseError | undefined
}

type Check = {
  readonly bucket: ResolvedBucket
  readonly request: DigestCheck
  readonly deadlineMs: number
  /** The replicas of the keys, preferred first. */
  readonly readers: readonly string[]
  readonly asked: string[]
  waitingCount: number
  hedgeAtMs: number
  /** The replicas that have responded. */
  readonly nodes: ReceiptNode[]
  /** What all of them have confirmed. */
  areSame: Uint8Array | undefined
  readonly done: Callback<Confirmed>
}

const nothingConfirmed: Confirmed = { areSame: new Uint8Array(0) }

export class DigestChecks {
  readonly #options: DigestChecksOptions
  readonly #checks = new Set<Check>()
  readonly #latency = new LatencyEstimate()

  constructor(options: DigestChecksOptions) {
    this.#options = options
  }

  /** Calls `done` once. Fails only with OVERLOADED or TIMEOUT. */
  check(bucket: ResolvedBucket, request: DigestCheck, done: Callback<Confirmed>): void {
    const { self, clock, routing, refusal, budget } = this.#options
    const { digests, needed, isDurable, options } = request
    const problem = refusal(digests.length)
    if (problem !== undefined) return done(problem, undefined)
    if (request.epoch !== routing().epoch) return done(undefined, nothingConfirmed)
    const nowMs = clock.monotonicMs()
    const check: Check = {
      bucket,
      request,
      deadlineMs: nowMs + (options.timeoutMs ?? Limits.timeoutMsDefault),
      readers: routing().readersOf(partitionOfKey(decodeDigestList(digests, 1)![0]!.key)),
      asked: [self],
      waitingCount: 0,
      hedgeAtMs: nowMs + this.#latency.hedgeMs,
      nodes: [{ node: self, isFallback: false, isDurable }],
      areSame: undefined,
      done,
    }
    this.#checks.add(check)
    budget.enter(digests.length)
    for (let count = 1; count < needed; count++) this.#askNext(check)
    this.#endIfShort(check)
  }

  /** Handles deadlines and hedges. */
  tick(): void {
    if (this.#checks.size === 0) return
    const nowMs = this.#options.clock.monotonicMs()
    for (const check of this.#checks) {
      if (check.deadlineMs <= nowMs) this.#expire(check)
      else if (check.request.epoch !== this.#options.routing().epoch) this.#end(check, undefined, nothingConfirmed)
      else if (check.hedgeAtMs <= nowMs) {
        check.hedgeAtMs = nowMs + this.#latency.hedgeMs
        this.#askNext(check)
      }
    }
  }

  #askNext(check: Check): void {
    const { clock, replicas, routing } = this.#options
    const { bucket, request, readers, asked, deadlineMs } = check
    const node = stalledLast(readers, routing()).find((each) => !asked.includes(each) && routing().isAlive(each))
    if (node === undefined || !this.#checks.has(check)) return
    asked.push(node)
    check.waitingCount++
    const sentMs = clock.monotonicMs()
    const confirm = { epoch: request.epoch, bucketId: bucket.id, digests: request.digests }
    replicas.remote(node).confirm(confirm, clientCall(clock, deadlineMs), (_error, response) => {
      check.waitingCount--
      if (!this.#checks.has(check)) return
      if (response !== undefined) {
        this.#latency.record(clock.monotonicMs() - sentMs)
        return this.#take(check, node, response)
      }
      this.#askNext(check)
      this.#endIfShort(check)
    })
  }

  #endIfShort(check: Check): void {
    if (check.nodes.length + check.waitingCount < check.request.needed) this.#end(check, undefined, nothingConfirmed)
  }

  #take(check: Check, node: string, response: ConfirmResponse): void {
    const { bucket, request, readers, nodes } = check
    nodes.push({ node, isFallback: false, isDurable: response.isDurable })
    const areSame = check.areSame?.map((isSame, at) => isSame & (response.areSame[at] ?? 0)) ?? response.areSame.slice()
    check.areSame = areSame
    if (nodes.length < request.needed) return
    const { epoch } = request
    if (epoch !== this.#options.routing().epoch) return this.#end(check, undefined, nothingConfirmed)
    // The serving thread cannot see the promises of this node's own replica.
    if (bucket.consistency === 'strong') {
      for (const [at, { key, term }] of decodeDigestList(request.digests)!.entries())
        if (!this.#options.promises!.isLatest(partitionOfKey(key), term)) areSame[at] = 0
    }
    const durable = nodes.every(({ isDurable }) => isDurable)
    const receipt = { acks: nodes.length, replicas: readers.length, sloppy: false, durable, epoch, nodes }
    this.#end(check, undefined, { areSame, receipt })
  }

  #expire(check: Check): void {
    const message = `${check.nodes.length} of the ${check.request.needed} required replicas responded before the deadline`
    this.#end(check, new SunwiseError('TIMEOUT', message, { outcome: 'none' }), undefined)
  }

  #end(check: Check, error: SunwiseError | undefined, confirmed: Confirmed | undefined): void {
    if (!this.#checks.delete(check)) return
    this.#options.budget.leave(check.request.digests.length)
    check.done(error, confirmed)
  }
}
