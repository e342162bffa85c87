/** Finds the problems of a member and of its cluster, and collects the reports for the status. */

import { SunwiseError } from '../../base/errors.ts'
import type { RedisAddress } from '../../cluster/admin-requests.ts'
import type { LoadScope } from '../../cluster/load-report.ts'
import type { DatedSlowness } from '../../cluster/membership/member-state.ts'
import type { Peer } from '../../cluster/replica/peer-network.ts'
import type { GatheredReports, NodeReport, RepairBacklog, ReportRequest } from '../../cluster/reports.ts'
import { replicaBytesOf } from '../../cluster/space-risks.ts'
import { receiversOf, unsettledOf } from '../../cluster/topology/moves.ts'
import { quorumsMissing } from '../../cluster/topology/replica-sets.ts'
import { forceFlagsOf } from '../../cluster/topology/silent-voters.ts'
import { nodeLabel, type Topology, type TopologyMember } from '../../cluster/topology/topology.ts'
import { awaitingReplacement } from '../../cluster/topology/unreplaced-nodes.ts'
import { ClusterLimits } from '../../config.ts'
import type { Clock } from '../../env.ts'
import type { MemberSettings } from '../../member/lifecycle/lifecycle-options.ts'
import type { MemberLifecycle } from '../../member/lifecycle/member-lifecycle.ts'
import type { ClusterMember } from '../../member/member.ts'
import { compareNames, defaultSiteName } from '../../model/names.ts'
import type { MemberLoad } from '../monitoring/load/load-monitor.ts'
import type { SizesInput, UsageReport } from '../monitoring/status/bucket-sizes.ts'
import { type ImpactInput, isImpaired, type NodeCondition, unimpaired } from '../monitoring/status/impact.ts'
import { type DatedFinding, dated, type Finding, listOf } from '../monitoring/status/problems.ts'
import { isLasting, slownessDetail } from '../monitoring/status/slowness.ts'
import type { NodeView } from '../monitoring/status/status-document.ts'
import type { MemberView, NodesView } from '../monitoring/status/status-monitor.ts'
import { partitionCountsOf } from './cluster-report.ts'
import { DownTimes } from './down-times.ts'
import { departureOf, healingOf } from './member-healing.ts'
import { waitingNotes } from './waiting-notes.ts'

export type MemberObserverOptions = {
  readonly wanted: Pick<MemberSettings, 'name' | 'site' | 'zone'>
  readonly nodeId: string
  readonly clock: Clock
  readonly address: () => string | undefined
  readonly refusals: () => readonly string[]
  /** Returns undefined until the node may show its cluster to clients. */
  readonly member: () => ClusterMember | undefined
  readonly lifecycle: Pick<
    MemberLifecycle,
    'state' | 'status' | 'waitsFor' | 'refusal' | 'isForked' | 'member' | 'standing'
  >
}

/**
 * How often, and from how many members at a time, reports are collected. The metrics use them, and
 * they are the last known state of a member that goes down.
 */
const refresh = { intervalMs: 10_000, impairedIntervalMs: 2_000, members: 4 }
/** If a node misses two status requests within this time, it counts as down since the first. */
const continuityMs = 5_000

export class MemberObserver implements MemberView, MemberLoad {
  readonly #options: MemberObserverOptions
  readonly clock: Clock
  /** The latest report of each member, oldest first. */
  readonly #lastReports = new Map<string, NodeReport>()
  /** The members that were down since their latest report. They may have restarted with other addresses. */
  readonly #outdated = new Set<string>()
  readonly #downTimes = new DownTimes()
  #added: { readonly topology: Topology; readonly nodes: ReadonlySet<string> } | undefined
  #nextRefreshMs = 0
  #shown: { readonly atMs: number; readonly findings: readonly DatedFinding[] } = { atMs: 0, findings: [] }

  constructor(options: MemberObserverOptions) {
    this.#options = options
    this.clock = options.clock
  }

  get #own(): TopologyMember | undefined {
    return this.#options.member()?.topology?.members.find(({ nodeId }) => nodeId === this.#options.nodeId)
  }

  /** Differs from the names of the other members, because findings identify their node by it. */
  get name(): string {
    const { member, wanted, nodeId, lifecycle } = this.#options
    const members = member()?.topology?.members ?? []
    const own = this.#own
    if (own?.name !== undefined) return nodeLabel(members, own)
    const name = wanted.name ?? nodeId
    if (!members.some((other) => other.name === name)) return name
    return `${name} (${lifecycle.status === 'removed' ? 'old' : 'new'})`
  }

  get site(): string {
    return this.#own?.site ?? this.#options.wanted.site ?? defaultSiteName
  }

  get address(): string | undefined {
    return this.#options.address()
  }

  get isStarting(): boolean {
    const own = this.#own
    const isRegistered = own?.acceptor !== undefined && own.name === (this.#options.wanted.name ?? own.name)
    return own !== undefined && (!isRegistered || this.#options.lifecycle.status !== 'member')
  }

  get refusedJoin(): MemberView['refusedJoin'] {
    const { refusal } = this.#options.lifecycle
    return refusal && { name: this.name, site: this.site, zone: this.#options.wanted.zone, ...refusal }
  }

  get figures(): MemberView['figures'] {
    return this.#downTimes.figures
  }

  get backlogs(): readonly RepairBacklog[] {
    return this.#options.member()?.repair.backlogs.latest ?? []
  }

  get ledPartitions(): number {
    return this.#options.member()?.coordinator.kinds.strong.leader.leadership.ledCount ?? 0
  }

  get resyncing(): readonly number[] {
    const held = this.#options.member()?.repair.replicaManager.held ?? []
    return held.filter(({ isResyncing }) => isResyncing).map(({ partition }) => partition)
  }

  lastKnown(own: NodeCondition): Omit<ImpactInput, 'buckets'> | undefined {
    const member = this.#options.member()
    if (member === undefined) return undefined
    const { members, partitions } = member.topology!
    const nodes = members.map(({ nodeId, site }) => {
      if (nodeId === this.#options.nodeId) return { nodeId, site, report: own }
      return {
        nodeId,
        site,
        report: member.isAlive(nodeId) ? (this.#currentReportOf(nodeId) ?? unimpaired) : undefined,
      }
    })
    return { partitions, nodes }
  }

  lastUsage(own: UsageReport): Omit<SizesInput, 'buckets'> | undefined {
    const topology = this.#options.member()?.topology
    if (topology === undefined) return undefined
    if (this.#added?.topology !== topology) this.#added = { topology, nodes: addedNodesOf(topology) }
    const reportOf = (nodeId: string) => (nodeId === this.#options.nodeId ? own : this.#currentReportOf(nodeId))
    const nodes = topology.members.map(({ nodeId }) => ({ nodeId, report: reportOf(nodeId) }))
    return { partitions: topology.partitions, nodes, receivers: this.#added.nodes }
  }

  findings(): readonly Finding[] {
    const member = this.#options.member()
    const memberStatus = this.#options.lifecycle.status
    const { name } = this
    // A node that has just joined again keeps this status until it serves.
    if (memberStatus === 'removed' && this.#own === undefined) return [this.#departure()]
    if (member === undefined || this.#own === undefined)
      return [
        { kind: 'waiting', node: name, detail: `it is ${this.#options.lifecycle.waitsFor}` },
        ...this.#unreadable(),
        ...this.#refusals(),
      ]
    const { clockSync } = member.peers
    const slowness = this.#slownessOf(member, this.#options.nodeId)
    const own: readonly (Finding | false)[] = [
      this.#noHeadroom(member),
      this.#options.lifecycle.isForked && { kind: 'forked', node: name },
      member.repair.oversized.countPartitions() > 0 && { kind: 'keyTooLarge', node: name },
      slowness !== undefined &&
        isLasting(slowness, this.clock.epochMs()) && {
          kind: 'slow',
          node: name,
          detail: slownessDetail(slowness),
          sinceMs: slowness.sinceMs,
        },
      clockSync.isSkewed && { kind: 'clock', node: name, detail: offsetText(clockSync.offsetMs) },
    ]
    // A node that has just started has not heard from the others yet.
    const ofCluster = memberStatus === 'member' ? this.#clusterFindings(member, (nodeId) => member.isAlive(nodeId)) : []
    return [...own.filter((finding) => finding !== false), ...this.#unreadable(), ...this.#refusals(), ...ofCluster]
  }

  /** Returns the declaration of a slow member, with its start on the clock of the status. */
  #slownessOf(member: ClusterMember, nodeId: string): DatedSlowness | undefined {
    const slowness = member.peers.slowNodes.slownessOf(nodeId)
    if (slowness === undefined) return undefined
    return { ...slowness, sinceMs: Math.round(this.clock.epochMs() - this.clock.monotonicMs() + slowness.sinceMs) }
  }

  #noHeadroom({ repair: { space }, topology }: ClusterMember): Finding | false {
    const { lacking } = space
    if (lacking === undefined) return false
    const awaited = unsettledOf(topology!).filter((each) => receiversOf(each).includes(this.#options.nodeId)).length
    if (awaited === 0) return false
    if (lacking === 'memory') return { kind: 'noHeadroom', node: this.name, detail: lacking }
    // The log names a problem only once, so a new node waits for the first reports, which give the amount.
    const replicaBytes = replicaBytesOf(topology!, this.#lastReports)
    if (replicaBytes === undefined) return false
    return { kind: 'noHeadroom', node: this.name, detail: space.toFree(awaited * replicaBytes) }
  }

  /** The latest report of each member, which may be several seconds old. */
  get lastReports(): GatheredReports {
    return this.#lastReports
  }

  #departure(): Finding {
    const { lifecycle, nodeId } = this.#options
    const kind = departureOf(lifecycle)
    if (kind === 'forgotten') return { kind, node: this.name, detail: nodeId }
    return { kind, node: this.name, detail: lifecycle.state === 'removed' ? 'handedOver' : '' }
  }

  /** Also works while the node waits for its cluster, because unreadable messages may be the reason. */
  #unreadable(): Finding[] {
    const { member } = this.#options.lifecycle
    const senders = [...(member?.peers.unreadable.recent() ?? [])].map(([sender, channel]) => {
      const name = member?.topologyLog.topology?.members.find(({ nodeId }) => nodeId === sender)?.name
      return `${name ?? sender} (channel ${channel})`
    })
    return senders.length === 0
      ? []
      : [{ kind: 'unreadable', node: this.name, detail: listOf(senders.sort(compareNames)) }]
  }

  /** A refused node cannot report, so each node that has met it reports it. */
  #refusals(): Finding[] {
    const refusals = this.#options.refusals()
    return refusals.length === 0
      ? []
      : [{ kind: 'handshakeRefused', node: this.name, detail: refusals.join('; and with ') }]
  }

  tick(): void {
    const member = this.#options.member()
    if (member === undefined) return
    this.#downTimes.observe(member.topology!.members, member.peers.reachability, this.clock.epochMs())
    const members = new Set(member.topology!.members.map(({ nodeId }) => nodeId))
    for (const nodeId of this.#lastReports.keys()) if (!members.has(nodeId)) this.#lastReports.delete(nodeId)
    for (const nodeId of this.#outdated) if (!members.has(nodeId)) this.#outdated.delete(nodeId)
    for (const nodeId of members) if (!member.isAlive(nodeId)) this.#outdated.add(nodeId)
    const unknown = [...members].filter(
      (nodeId) => this.#currentReportOf(nodeId) === undefined && member.isAlive(nodeId),
    )
    if (unknown.length === 0 && this.clock.monotonicMs() < this.#nextRefreshMs) return
    const isAnyImpaired = [...members].some((nodeId) => isImpaired(this.#currentReportOf(nodeId)))
    this.#nextRefreshMs = this.clock.monotonicMs() + (isAnyImpaired ? refresh.impairedIntervalMs : refresh.intervalMs)
    const oldest = [...unknown, ...this.#lastReports.keys()].filter((nodeId) => member.isAlive(nodeId))
    member.reports.gather(oldest.slice(0, refresh.members), {}, (reports) => this.#remember(member, reports))
  }

  async gather(
    sinceMs: number | undefined,
    known: readonly DatedFinding[],
    alone: () => NodesView,
    mayRepeat = true,
  ): Promise<NodesView> {
    const member = this.#options.member()
    if (member === undefined) return alone()
    // Use the members from before the request. A node that joins meanwhile was not asked, and must
    // not count as down.
    const topology = member.topology!
    const { members, partitions, epoch } = topology
    const nonMembers = nonMembersOf(member)
    const reports = await gatherAt(member, { sinceMs }, nonMembers)
    // Reports from after a join or an eviction do not say what happens to the members from before it.
    const idsIn = (some: Topology): string => some.members.map(({ nodeId, state }) => nodeId + state).join()
    if (mayRepeat && idsIn(member.topology!) !== idsIn(topology)) return this.gather(sinceMs, known, alone, false)
    const starting = nonMembers.filter(({ nodeId }) => reports.get(nodeId)?.refusedJoin === undefined)
    const refused = nonMembers.flatMap((peer) => refusedViewOf(peer, reports.get(peer.nodeId)) ?? [])
    const toReplace = refused
      .map(({ report }) => report!.refusedJoin!)
      .flatMap(({ replaces, dueInMs }) => (dueInMs === undefined ? (replaces ?? []) : []))
    this.#remember(member, reports)
    const atMs = this.clock.epochMs()
    const earlier = atMs - this.#shown.atMs < continuityMs ? [...known, ...this.#shown.findings] : known
    const unreadable = member.peers.unreadable.recent()
    const isUnreadable = (nodeId: string): boolean => unreadable.has(nodeId) && member.isAlive(nodeId)
    const isUp = (nodeId: string): boolean => reports.has(nodeId) || isUnreadable(nodeId)
    const returning = returnFindings(topology, (nodeId) => member.isAlive(nodeId), refused)
    const findings = dated([...this.#clusterFindings(member, isUp, topology, toReplace), ...returning], earlier, atMs)
    this.#shown = { atMs, findings }
    const held = partitionCountsOf(topology)
    const nodes = members.map((node) => {
      const { nodeId, state, address, site, zone } = node
      const name = nodeLabel(members, node)
      const [report, lastReport] = [reports.get(nodeId), this.#lastReports.get(nodeId)]
      const facts = { name, nodeId, state, address, site, zone, partitions: held.get(nodeId) ?? 0 }
      const healing = isUp(nodeId) ? undefined : healingOf(topology, node, reports, member.peers.reachability, starting)
      return { ...facts, healing, report, lastReport, isUnreadable: isUnreadable(nodeId) }
    })
    return {
      node: this.name,
      epoch,
      clusterVersion: topology.clusterVersion,
      replicationFactor: topology.replicationFactor,
      home: topology.home,
      partitions,
      nodes: members.some(({ nodeId }) => nodeId === this.#options.nodeId) ? nodes : [...nodes, ...alone().nodes],
      refused: refused.filter(({ nodeId }) => nodeId !== this.#options.nodeId),
      findings: [...findings, ...refused.map((node) => refusalFindingOf(node, nodes, atMs))],
      receivers: addedNodesOf(topology),
      topology,
      waitingNotes: waitingNotes(topology, (nodeId) => member.isAlive(nodeId)),
    }
  }

  get replicaWaits(): MemberLoad['replicaWaits'] {
    return this.#options.member()?.coordinator.parts.replicaWaits
  }

  get members(): MemberLoad['members'] {
    const members = this.#options.member()?.topology?.members ?? []
    return members.map((node) => ({ nodeId: node.nodeId, name: nodeLabel(members, node), site: node.site }))
  }

  async gatherLoad(load: LoadScope): Promise<MemberLoad['members']> {
    const member = this.#options.member()
    if (member === undefined) return []
    const { members } = this
    const reports = await gatherAt(member, { load })
    return members.map((node) => {
      const report = reports.get(node.nodeId)
      return {
        ...node,
        report: report?.load,
        refusals: report?.refusals,
        lags: report?.lags,
        slowness: this.#slownessOf(member, node.nodeId),
      }
    })
  }

  /** Returns where Redis clients reach another member, if that is known. */
  redisAddressOf(nodeId: string): RedisAddress | undefined {
    return this.#currentReportOf(nodeId)?.redis
  }

  /** Returns how far the other sites were behind a site, in the last reports of its nodes. */
  lastLagBehind(site: string): number | undefined {
    const members = this.#options.member()?.topology?.members.filter((member) => member.site === site) ?? []
    const lags = members.flatMap(({ nodeId }) => this.#lastReports.get(nodeId)?.lags ?? [])
    return lags.length === 0 ? undefined : Math.max(...lags.map(({ lagMs }) => lagMs))
  }

  #currentReportOf(nodeId: string): NodeReport | undefined {
    return this.#outdated.has(nodeId) ? undefined : this.#lastReports.get(nodeId)
  }

  #remember({ topology, peers: { reachability } }: ClusterMember, reports: GatheredReports): void {
    this.#downTimes.learn(reports, reachability, this.clock.epochMs())
    this.#downTimes.observe(topology!.members, reachability, this.clock.epochMs())
    for (const [nodeId, report] of reports) {
      this.#outdated.delete(nodeId)
      this.#lastReports.delete(nodeId)
      this.#lastReports.set(nodeId, { ...report, samples: undefined, events: undefined })
    }
  }

  #clusterFindings(
    member: ClusterMember,
    isUp: (nodeId: string) => boolean,
    topology: Topology = member.topology!,
    toReplace: readonly string[] = [],
  ): Finding[] {
    const down = downFindings(topology, isUp, toReplace, this.#downTimes)
    const missing = down.length === 0 ? 0 : quorumsMissing(topology, isUp, this.site).length
    const unreached = topology.members.filter(({ nodeId, site }) => site === this.site && !isUp(nodeId))
    const names = unreached.map((node) => nodeLabel(topology.members, node))
    const keys =
      missing === topology.partitions.length ? 'all keys' : `${missing} of ${topology.partitions.length} partitions`
    const barred = member.barredVoters
    const findings: readonly (Finding | false)[] = [
      missing > 0 && {
        kind: 'noQuorum',
        detail: `${this.name} cannot reach ${listOf(names.sort(compareNames))}, so a quorum is missing for ${keys}`,
        ...this.#downTimes.timeOf(unreached),
      },
      barred !== undefined && { kind: 'barred', detail: barred.why },
      ...down,
      ...unreplacedFindings(topology, (nodeId) => member.isAlive(nodeId)),
    ]
    return findings.filter((finding) => finding !== false)
  }
}

/**
 * Returns a finding for each member that is down. A site whose members are all down gets one
 * finding instead. `toReplace` are the members whose replacement is refused.
 */
export function downFindings(
  topology: Topology,
  isUp: (nodeId: string) => boolean,
  toReplace: readonly string[] = [],
  times: DownTimes = new DownTimes(),
): Finding[] {
  const { members } = topology
  const sites = Map.groupBy(members, ({ site }) => site)
  return [...sites].flatMap(([site, inSite]): Finding[] => {
    const down = inSite.filter(({ nodeId }) => !isUp(nodeId))
    if (sites.size > 1 && down.length === inSite.length)
      return [
        {
          kind: 'siteDown',
          site,
          detail: forceFlagsOf(topology, isUp),
          ...times.timeOf(down),
        },
      ]
    return down.map((node) => ({
      kind: 'down',
      node: nodeLabel(members, node),
      detail: node.state !== 'leaving' && toReplace.includes(node.nodeId) ? 'replacementRefused' : '',
      ...times.timeOf([node]),
    }))
  })
}

/** Returns a finding for each evicted node that is running again, unless it is among the `refused` nodes. */
function returnFindings(
  { members, evicted }: Topology,
  isAlive: (nodeId: string) => boolean,
  refused: readonly NodeView[],
): Finding[] {
  return evicted
    .filter(({ nodeId }) => isAlive(nodeId) && !refused.some((node) => node.nodeId === nodeId))
    .map(({ nodeId, name = nodeId }) => ({
      kind: 'evicted',
      node: members.some((other) => other.name === name) ? `${name} (old)` : name,
    }))
}

/** Returns a finding for each evicted node that was not replaced, and is not back. */
export function unreplacedFindings(topology: Topology, isAlive: (nodeId: string) => boolean): Finding[] {
  const { members, waiting, evicted, unreplaced } = topology
  return awaitingReplacement(topology).flatMap(({ nodeId, name = nodeId }) => {
    // `cluster remove` refuses a name that several nodes have had.
    const isShared = [members, waiting, evicted, unreplaced].some((nodes) =>
      nodes.some((other) => other.name === name && other.nodeId !== nodeId),
    )
    const isBack = isAlive(nodeId) && evicted.some((node) => node.nodeId === nodeId)
    return isBack ? [] : { kind: 'unreplaced', node: isShared ? nodeId : name }
  })
}

/**
 * Returns the running nodes that only gossip knows. The topology cannot list a node that is
 * refused, because the cause may be that the voters can decide nothing.
 */
function nonMembersOf({ peers, topology }: ClusterMember): Peer[] {
  const listed = new Set([...topology!.members, ...topology!.waiting].map(({ nodeId }) => nodeId))
  const others = peers.membership.members.filter(({ nodeId, state }) => state === 'alive' && !listed.has(nodeId))
  return others.slice(0, ClusterLimits.waitingNodesMax)
}

/** Returns undefined unless the node reports that it cannot join. */
function refusedViewOf({ nodeId, address }: Peer, report: NodeReport | undefined): NodeView | undefined {
  if (report?.refusedJoin === undefined) return undefined
  const { name, site, zone } = report.refusedJoin
  return { name, nodeId, state: 'waiting', address, site, zone, partitions: 0, report }
}

function refusalFindingOf({ name, report }: NodeView, members: readonly NodeView[], atMs: number): DatedFinding {
  const sinceMs = report!.figures['startedMs'] ?? atMs
  const { reason, replaces, dueInMs } = report!.refusedJoin!
  const replaced = members.find(({ nodeId }) => nodeId === replaces)
  if (dueInMs === undefined || replaced?.healing === undefined || replaced.healing.state === 'waits')
    return { kind: 'joinRefused', node: name, detail: reason, sinceMs }
  return { kind: 'replacing', node: name, detail: replaced.name, healing: replaced.healing, sinceMs }
}

/** Rejects if the node stops meanwhile, because its requests then never time out. */
function gatherAt(
  member: ClusterMember,
  request: ReportRequest,
  nonMembers?: readonly Peer[],
): Promise<GatheredReports> {
  const { promise, resolve, reject } = Promise.withResolvers<GatheredReports>()
  const stopped = (): void => reject(new SunwiseError('NOT_READY', 'Cannot gather the status: the node is stopping'))
  const timer = setTimeout(stopped, continuityMs).unref()
  member.gather(request, resolve, nonMembers)
  return promise.finally(() => clearTimeout(timer))
}

/** `offsetMs`: how far the clocks of the other nodes are ahead. */
function offsetText(offsetMs: number): string {
  const seconds = Math.abs(offsetMs) / 1000
  return `${seconds < 10 ? seconds.toFixed(1) : Math.round(seconds)} s ${offsetMs < 0 ? 'ahead of' : 'behind'}`
}

/** Returns the nodes that a move adds to some partition, in any of its stages. */
function addedNodesOf({ partitions }: Topology): Set<string> {
  const moving = partitions.filter(({ old, new: added }) => added !== old)
  return new Set(moving.flatMap(({ old, new: added }) => added.filter((nodeId) => !old.includes(nodeId))))
}
