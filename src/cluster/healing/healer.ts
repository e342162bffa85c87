/**
 * Heals the cluster: measures how long members are down, and proposes the evictions that
 * decision.ts finds due. Moves then rebuild their replicas (../topology/move-driver.ts).
 *
 * Every node measures, so that any can take over as the driver, but only the driver decides. Time
 * counts on the monotonic clock, and only while this node runs and reaches a majority of the
 * voters. So a restart, a pause or a wrong clock can only delay an eviction. The time of an outage
 * does not count either. Otherwise the last nodes to return from one would be evicted at once.
 *
 * A node that joins can end a wait for space, but only if it takes over the dead member's replicas
 * and not those of the others. So the driver decides again as soon as the members change, before
 * the first partition has moved.
 *
 * The object has no thread, clock or socket of its own: `tick` drives it.
 */
import type { PauseMonitor } from '../../base/pause-monitor.ts'
import type { Clock, Logger } from '../../env.ts'
import type { Reachability } from '../membership/reachability.ts'
import type { GatheredReports } from '../reports.ts'
import { withNames } from '../topology/member-names.ts'
import { isDriver } from '../topology/move-driver.ts'
import type { ChangeDone, TopologyChange } from '../topology/proposals.ts'
import { hasMajority } from '../topology/replica-sets.ts'
import { isRefusal, memberLabel, placedMembers, type Topology } from '../topology/topology.ts'
import { changeMembers, type NewMember } from '../topology/transitions.ts'
import { intendedSizeOf } from '../topology/unreplaced-nodes.ts'
import {
  cachedSiteBlockers,
  decideEvictions,
  decideReplacement,
  type EvictionDecision,
  type Evidence,
  partitionsLackingCopy,
  reportsAgeMsMax,
  type Silence,
} from './decision.ts'
import type { Forgetter } from './forgetter.ts'
import type { HealingReport, Outlook } from './healing-report.ts'

export type HealerOptions = {
  readonly self: string
  readonly clock: Clock
  readonly pauses: Pick<PauseMonitor, 'awakeMs'>
  readonly logger: Logger
  readonly topology: () => Topology
  readonly reachability: Pick<Reachability, 'isAlive' | 'heardAgoMs'>
  readonly forgetter: Forgetter
  /** Collects the reports of the members that this node can reach. */
  readonly gather: (done: (reports: GatheredReports) => void) => void
  readonly change: (apply: TopologyChange, done: ChangeDone) => void
}

const stepMs = 500
/** Interval at which reports are collected while a member is due for eviction. */
const reportsEveryMs = reportsAgeMsMax / 2
/** The log is silent about a member that is down for less than this, as during a restart. */
const quietMs = 5000

export class Healer {
  readonly #options: HealerOptions
  /** `sinceMs` is the awake time at which the member went down. */
  #silences: ReadonlyMap<string, Silence & { readonly sinceMs: number }> = new Map()
  #countedMs: number
  #members: Topology['members'] | undefined
  /** The latest reports, and when they were requested. They are undefined until the first arrive. */
  #gathered: { readonly atMs: number; readonly reports: GatheredReports | undefined } | undefined
  #isChanging = false
  /** By member: what the log has last said about its eviction. */
  #logged = new Map<string, string>()
  /** What will happen to each member that is down. Undefined unless this node decides that. */
  outlooks: readonly Outlook[] | undefined

  constructor(options: HealerOptions) {
    this.#options = options
    this.#countedMs = options.pauses.awakeMs
  }

  readonly #isAlive = (nodeId: string): boolean => this.#options.reachability.isAlive(nodeId)

  get report(): HealingReport {
    const { topology, reachability } = this.#options
    const silent = topology().members.flatMap(({ nodeId }) =>
      this.#isAlive(nodeId)
        ? []
        : { nodeId, heardAgoMs: reachability.heardAgoMs(nodeId), totalMs: Math.round(this.#totalMsOf(nodeId)) },
    )
    return { silent, outlooks: this.outlooks }
  }

  /** Whether a member has been down for `heal-after`, as far as this node knows. */
  isDueForEviction(nodeId: string): boolean {
    const { healAfterMs } = this.#options.topology()
    return healAfterMs > 0 && this.#totalMsOf(nodeId) >= healAfterMs
  }

  #totalMsOf(nodeId: string): number {
    return this.#silences.get(nodeId)?.totalMs ?? 0
  }

  /** Decides whether this node replaces a member that is down. Call it until it does. */
  decideReplacement(topology: Topology, leaver: string, joiner: NewMember): EvictionDecision {
    if (hasMajority(topology.voters, this.#isAlive)) this.#refreshReports()
    return decideReplacement(topology, this.#evidence, leaver, joiner)
  }

  /** Requires a topology. */
  tick(): void {
    const { self, pauses } = this.#options
    const elapsedMs = pauses.awakeMs - this.#countedMs
    const topology = this.#options.topology()
    this.#options.forgetter.observe(topology)
    if (elapsedMs < stepMs && topology.members === this.#members) return
    this.#countedMs = pauses.awakeMs
    this.#members = topology.members
    const reachesVoters = hasMajority(topology.voters, this.#isAlive)
    this.#count(topology, reachesVoters ? elapsedMs : 0)
    this.outlooks = undefined
    if (!reachesVoters) return
    if (!isDriver(topology, self, this.#isAlive)) return this.#forget(topology, false)

    const decide = (before: Topology): EvictionDecision => decideEvictions(before, this.#evidence)
    const { outlooks, changes } = decide(topology)
    // This comes first, because a request for the status may share the round of reports that begins next.
    this.outlooks = outlooks
    if (outlooks.some(dependsOnReports)) this.#refreshReports()
    this.#log(topology, outlooks)
    // The decision is made again when it is proposed, because another change may come first.
    if (changes.length > 0) this.#change((before) => changeMembers(before, decide(before).changes))
    else this.#forget(topology, true)
  }

  #forget(topology: Topology, isDriver: boolean): void {
    const { forgetter, clock } = this.#options
    const apply: TopologyChange = (before) => forgetter.next(before, clock.epochMs(), isDriver)
    if (!isRefusal(apply(topology))) this.#change(apply)
  }

  #count(topology: Topology, elapsedMs: number): void {
    const placed = placedMembers(topology)
    const down = placed.filter(({ nodeId }) => !this.#isAlive(nodeId))
    const ids = new Set(down.map(({ nodeId }) => nodeId))
    const siteBlocker = cachedSiteBlockers(topology, (nodeId) => ids.has(nodeId))
    const silences = down.map((member) => {
      const known = this.#silences.get(member.nodeId)
      if (known === undefined) {
        const siteSize = intendedSizeOf(topology, member.site)
        return [member.nodeId, { downMs: 0, totalMs: 0, siteSize, sinceMs: this.#countedMs }] as const
      }
      const reason = siteBlocker(member)?.reason
      const isOutage = reason === 'outage' || reason === 'fewerZones'
      const downMs = known.downMs + (isOutage ? 0 : elapsedMs)
      return [member.nodeId, { ...known, downMs, totalMs: known.totalMs + elapsedMs }] as const
    })
    this.#silences = new Map(silences)
  }

  get #reportsAgeMs(): number {
    return this.#options.clock.monotonicMs() - (this.#gathered?.atMs ?? Number.NEGATIVE_INFINITY)
  }

  get #evidence(): Evidence {
    const reports = this.#reportsAgeMs < reportsAgeMsMax ? this.#gathered!.reports : undefined
    return { silences: this.#silences, reports, nowMs: this.#options.clock.epochMs() }
  }

  #refreshReports(): void {
    if (this.#reportsAgeMs < reportsEveryMs) return
    const { clock, gather, topology } = this.#options
    const atMs = clock.monotonicMs()
    this.#gathered = { atMs, reports: this.#evidence.reports }
    gather((fresh) => {
      // A few reports may be late in a large cluster. If most are, their silence proves nothing.
      const isEnough = 2 * fresh.size > topology().members.filter(({ nodeId }) => this.#isAlive(nodeId)).length
      this.#gathered = { atMs, reports: isEnough ? fresh : undefined }
    })
  }

  #change(apply: TopologyChange): void {
    if (this.#isChanging) return
    this.#isChanging = true
    this.#options.change(apply, () => {
      this.#isChanging = false
    })
  }

  /** Logs when a member will be evicted, and each new reason to wait. */
  #log(topology: Topology, outlooks: readonly Outlook[]): void {
    const { logger } = this.#options
    const before = this.#logged
    this.#logged = new Map()
    for (const { nodeId, dueInMs, wait } of outlooks) {
      if (this.#countedMs - this.#silences.get(nodeId)!.sinceMs < quietMs) continue
      const subject = wait?.reason ?? 'due'
      this.#logged.set(nodeId, subject)
      if (before.get(nodeId) === subject) continue
      const fields = {
        member: memberLabel(topology.members, nodeId),
        partitions: partitionsLackingCopy(topology, this.#isAlive),
      }
      if (wait === undefined) logger.emit('healing.due', { ...fields, dueInMs })
      else
        logger.emit('healing.waits', {
          ...fields,
          reason: wait.reason,
          why: withNames(`${wait.why}. ${wait.advice}`, topology),
        })
    }
  }
}

/** Whether new reports could lead to this eviction. */
function dependsOnReports({ dueInMs, wait }: Outlook): boolean {
  return dueInMs === 0 && [undefined, 'stillReached', 'diskSpace', 'memory', 'noReport'].includes(wait?.reason)
}
