/**
 * Sends records to the other sites, in the background. A record crosses each link once: it goes to
 * one replica there, the **relay**, which replicates it within its site and keeps the hints for the
 * other replicas there (coordinator/relays.ts).
 *
 * No client waits for these records, and they have their own memory budget. So they can wait for
 * the next tick, and the other site then needs only one message and one sync for all of them.
 * During a network partition, or if the link is too slow for the writes in flight, the record is
 * stored as one hint for the whole site (repair/hint-store.ts).
 */

import type { SunwiseError } from '../base/errors.ts'
import { ByteBudget } from '../base/memory/byte-budget.ts'
import { RepairLimits } from '../config.ts'
import { handlerOf, nobody, Operation, OperationPool } from '../engine/frames/operation.ts'
import { RequestFlag, type RequestFrame, type Service } from '../engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../engine/frames/response-frame.ts'
import type { Clock } from '../env.ts'
import { preferQuorumLevel } from './quorum.ts'
import { CallError } from './replica/peer-calls.ts'
import { type HintSink, hintRequestOf } from './replica/replica.ts'
import type { ReplicaMap } from './replica/replica-map.ts'
import type { ReplicaPlans, SiteReplicas } from './replica/replica-plan.ts'

export type SiteLinksOptions = {
  readonly self: string
  readonly clock: Clock
  readonly replicaMap: () => Pick<ReplicaMap, 'isAlive'>
  readonly replicaPlans: Pick<ReplicaPlans, 'relayOf' | 'avoidRelay'>
  readonly replicas: { of(node: string): Service }
  readonly hints: Pick<HintSink, 'missed' | 'keep'>
}

const responseTimeoutMs = 5000

/** One record on its way to one site. */
class CrossSiteWrite extends Operation {
  readonly #options: SiteLinksOptions
  site!: SiteReplicas
  relay = ''
  holder: string | undefined = undefined
  beganMs = 0
  #isSent = false

  constructor(options: SiteLinksOptions) {
    super()
    this.#options = options
  }

  protected begin(): void {
    const { frame } = this
    this.beganMs = this.#options.clock.monotonicMs()
    frame.flags = RequestFlag.relay
    frame.level = preferQuorumLevel
    // The replicas of the other site are not part of a strong bucket's majority. Without a term,
    // they merge its records like repairs, and do not compare the term with the one that they have
    // promised to a leader.
    frame.term = 0
    frame.deadline = this.beganMs + responseTimeoutMs
    this.#isSent = false
  }

  protected receive(result: ResponseFrame | SunwiseError): void {
    // After a degraded response, less than a majority of that site has the record, so it still
    // needs a hint.
    if (result instanceof ResponseFrame && !result.has(ResponseFlag.degraded)) return this.end()
    // A relay that responds but refuses, for example because it is full, still counts as alive. So
    // it would be chosen for the next record again.
    if (result instanceof CallError && result.reason === 'refused')
      this.#options.replicaPlans.avoidRelay(this.site, this.relay)
    this.#giveUp()
  }

  protected override tick(): void {
    if (!this.#options.replicaMap().isAlive(this.relay)) return this.#giveUp()
    if (this.#isSent) return
    this.#isSent = true
    this.call(this.#options.replicas.of(this.relay), this.frame)
  }

  #giveUp(): void {
    this.end()
    storeHint(this.#options, this.frame, this.site.target, this.holder)
  }
}

/**
 * Stores a hint for a site, preferably on `holder`, a replica that has the record. If a replica has
 * no space for hints, it can still repair the site with an exchange. A node that is not a replica
 * cannot, so it keeps the record only if no holder is known or the holder fails.
 */
function storeHint(options: SiteLinksOptions, frame: RequestFrame, target: string, holder: string | undefined): void {
  const { self, clock, hints, replicas } = options
  const { bucketId } = frame
  if (holder === self) return hints.missed(target, bucketId, frame.key)
  const [key, record] = [frame.key.slice(), frame.body.slice()]
  // No client waits for this hint, so it needs no sync.
  const keepHere = (): void => hints.keep(target, bucketId, key, record, 'os', () => {})
  if (holder === undefined) return keepHere()
  const hint = hintRequestOf(frame, target)
  hint.deadline = clock.monotonicMs() + responseTimeoutMs
  replicas.of(holder).submit(
    hint,
    handlerOf((result) => (result instanceof ResponseFrame ? undefined : keepHere())),
    0,
  )
  hint.release()
}

export class SiteLinks {
  readonly #options: SiteLinksOptions
  /** The records in flight, by the target that names their site. */
  readonly #links = new Map<string, OperationPool<CrossSiteWrite>>()

  constructor(options: SiteLinksOptions) {
    this.#options = options
  }

  /** Number of records in flight. */
  get pendingCount(): number {
    let count = 0
    for (const { running } of this.#links.values()) count += running.length
    return count
  }

  /** Sends a `replicate` request to a site. `holder` is a replica that has its record, if one is known. */
  send(frame: RequestFrame, site: SiteReplicas, holder: string | undefined): void {
    const { target } = site
    const link = this.#links.get(target) ?? this.#open(target)
    const hasCapacity = link.running.length < RepairLimits.siteWritesPendingMax && link.budget!.admits(frame.bytes)
    const relay = hasCapacity ? this.#options.replicaPlans.relayOf(site) : undefined
    if (relay === undefined) return storeHint(this.#options, frame, target, holder)
    const write = link.take()
    write.site = site
    write.relay = relay
    write.holder = holder
    write.frame.copy(frame)
    write.start(nobody, 0)
  }

  #open(target: string): OperationPool<CrossSiteWrite> {
    const link = new OperationPool(
      () => new CrossSiteWrite(this.#options),
      new ByteBudget(RepairLimits.siteBytesPendingMax),
    )
    this.#links.set(target, link)
    return link
  }

  /** Returns the monotonic time of the oldest record in flight to a site. Infinite if there is none. */
  oldestMsOf(target: string): number {
    const running = this.#links.get(target)?.running ?? []
    return running.reduce((oldestMs, { beganMs }) => Math.min(oldestMs, beganMs), Number.POSITIVE_INFINITY)
  }

  tick(nowMs: number): void {
    for (const link of this.#links.values()) link.tick(nowMs)
  }
}
