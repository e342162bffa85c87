/**
 * Watches a node from its node thread. It is the one detector of problems: the status, the warnings
 * of `/readyz` and the log all show what it finds.
 */
import { hostname } from 'node:os'
import { isForAdmins } from '../../../base/events.ts'
import { SharedText } from '../../../base/memory/shared-text.ts'
import type { RedisAddress } from '../../../cluster/admin-requests.ts'
import type { ClusterVersion } from '../../../cluster/cluster-version.ts'
import type { NodeDescription, RepairBacklog } from '../../../cluster/reports.ts'
import type { ClusterStatus, DevLink, Impact, NodeFigures, Problem } from '../../../cluster/status.ts'
import type { TimeAgreement } from '../../../cluster/time/time-agreement.ts'
import type { PartitionState } from '../../../cluster/topology/topology.ts'
import { ConnectionLimits, Limits, ThreadLimits } from '../../../config.ts'
import { readUsage, sumUsage } from '../../../engine/storage/bucket-usage.ts'
import {
  ControlWord,
  isFull,
  type ShardMemory,
  ShardState,
  WriteRefusal,
} from '../../../engine/storage/shard-memory.ts'
import type { Clock } from '../../../env.ts'
import { defaultSiteName } from '../../../model/names.ts'
import type { Requester } from '../../../model/requests.ts'
import { hasRestoreMark } from '../../../model/restore-mark.ts'
import { shardOfPartition } from '../../../model/slots.ts'
import { HostClock } from '../../../os/clock.ts'
import { build } from '../../../os/version.ts'
import { Caller } from '../../../server/auth/caller.ts'
import { formatAddress, parsePeerAddress } from '../../transport/peer-address.ts'
import type { EventLog } from '../event-log.ts'
import { isRefusalShownTo } from '../load/load-document.ts'
import { sumOverShards } from '../metrics/metric-table.ts'
import type { NodeMetrics } from '../metrics/node-metrics.ts'
import { type BucketShare, bucketSharesOf, bucketSizesAt, type SizesInput, type UsageReport } from './bucket-sizes.ts'
import { type BucketLevels, type ImpactInput, impactsOf, type NodeCondition } from './impact.ts'
import {
  type DatedFinding,
  dated,
  type Finding,
  isSameProblem,
  type ProblemKind,
  problemOf,
  timeOf,
  withoutTag,
  worstFirst,
} from './problems.ts'
import { SharedSizes } from './shared-sizes.ts'
import { sizeFindingsOf } from './size-findings.ts'
import { type ClusterView, type NodeView, statusDocument } from './status-document.ts'
import { StuckEvents } from './stuck-events.ts'

/** Cuts or heals the link of `dev --sites`, unless `isCut` is undefined. Resolves to its state. */
export type DevLinkControl = (isCut?: boolean) => Promise<DevLink>

/** What a server (node/server.ts) adds to the status. */
export type ServerView = {
  readonly http: { readonly scheme: string; readonly host: string; readonly port: number }
  /** Undefined unless the node serves the Redis protocol. */
  readonly redis: RedisAddress | undefined
  /** Undefined except on the nodes of `dev --sites`. */
  readonly devLink: DevLinkControl | undefined
  /**
   * Returns whether the server refuses all clients, because it needs users and its cluster has
   * none.
   */
  readonly lacksUsers: () => boolean
}

export type StatusMonitorOptions = {
  readonly nodeId: string
  /** Returns undefined unless the node runs as a cluster member. */
  readonly member: () => MemberView | undefined
  /** Returns undefined unless the node has listeners for clients. */
  readonly server: () => ServerView | undefined
  readonly version: Pick<ClusterVersion, 'active' | 'describe'>
  readonly memories: () => readonly ShardMemory[]
  readonly isDiskStalled: () => boolean
  readonly compaction: (nowMs: number) => ClusterView['compaction']
  readonly buckets: () => readonly BucketLevels[]
  readonly metrics: Pick<NodeMetrics, 'figures' | 'recentFailure' | 'samples' | 'certificateExpiryMs'>
  readonly refusals: () => NodeDescription['refusals']
  readonly time: Pick<TimeAgreement, 'recentJumpMs'>
  readonly logger: Pick<EventLog, 'emit' | 'node' | 'recentEvents'>
}

/** A view of the cluster without buckets. The monitor adds the buckets that the user may see. */
export type NodesView = Omit<ClusterView, 'buckets'>

/** What a cluster member adds to the status (node/member/member-observer.ts). */
export type MemberView = {
  readonly name: string
  readonly address: string | undefined
  readonly site: string
  /**
   * The clock for the times in the status. It is corrected if the clock of this machine is far off,
   * so that all nodes give the same times.
   */
  readonly clock: Clock
  readonly isStarting: boolean
  readonly refusedJoin: NodeDescription['refusedJoin']
  readonly ledPartitions: number
  /** The partitions in which this node may lack data. */
  readonly resyncing: readonly number[]
  /** The long-running work of this node. */
  readonly backlogs: readonly RepairBacklog[]
  /** What the member adds to the figures of its report. */
  readonly figures: Readonly<Record<string, number>>
  /** Returns the problems of this node and of its cluster. */
  findings(): readonly Finding[]
  tick(): void
  /** Returns the cluster as of the latest reports, without a request. Undefined outside a cluster. */
  lastKnown(own: NodeCondition): Omit<ImpactInput, 'buckets'> | undefined
  /** Like `lastKnown`, for the sizes of buckets. */
  lastUsage(own: UsageReport): Omit<SizesInput, 'buckets'> | undefined
  /** `known` are the current problems. `alone` is the view of this node without a cluster. */
  gather(sinceMs: number | undefined, known: readonly DatedFinding[], alone: () => NodesView): Promise<NodesView>
}

/**
 * Problems that are not warnings of `/readyz`: it reports them as reasons for not being ready, or
 * they are not about this node. Other code logs or counts them.
 */
const unwarned: readonly ProblemKind[] = [
  'waiting',
  'noUsers',
  'shardDown',
  'removed',
  'evicted',
  'forgotten',
  'down',
  'unreplaced',
  'restoreUnfinished',
  'handshakeRefused',
  'requestsFail',
]
/** Problems that the monitor does not log, because the code that detects them logs more detail. */
const unlogged: readonly ProblemKind[] = [
  ...unwarned,
  'diskFull',
  'forked',
  'timeChanged',
  'damage',
  'storageFails',
  'certificateExpires',
  'certificateExpired',
]
const allPartitions = Array.from({ length: Limits.partitions }, (_, partition) => partition)
const warningsBytesMax = 4096

const heldBy = (nodeId: string): PartitionState => ({
  stage: 'stable',
  old: [nodeId],
  new: [nodeId],
  since: 0,
  minEpoch: 0,
})

export class StatusMonitor {
  readonly #options: StatusMonitorOptions
  readonly #hostClock = new HostClock()
  readonly #startedMs = this.#hostClock.monotonicMs()
  readonly #hostName = hostname()
  /** A `SharedText` with the warnings of `/readyz`, one per line. */
  readonly warnings = new SharedArrayBuffer(warningsBytesMax)
  readonly #sharedWarnings = new SharedText(this.warnings, 0)
  readonly sizes = new SharedSizes()
  readonly #stuckEvents: StuckEvents
  #findings: readonly DatedFinding[] = []

  constructor(options: StatusMonitorOptions) {
    this.#options = options
    this.#stuckEvents = new StuckEvents({ logger: options.logger, gather: () => this.gather() })
  }

  get name(): string {
    return this.#member?.name ?? this.#options.logger.node ?? this.#hostName
  }

  get #member(): MemberView | undefined {
    return this.#options.member()
  }

  get #nowMs(): number {
    return (this.#member?.clock ?? this.#hostClock).epochMs()
  }

  /** The problems that this node knows of, worst first. */
  get findings(): readonly DatedFinding[] {
    return this.#findings
  }

  /** Must be called regularly. */
  tick(): void {
    this.#detect()
    this.#member?.tick()
    this.sizes.write(bucketSizesAt(this.#options.nodeId, this.#lastUsage()))
    void this.#stuckEvents.tick(this.#member?.backlogs ?? [], this.#nowMs)
  }

  /** Describes this node. With `sinceMs`, adds its samples and events after that time. */
  describe(sinceMs: number | undefined): NodeDescription {
    this.#detect()
    const controls = this.#controls()
    const sizeAt = (word: number): number =>
      1024 * controls.reduce((sum, control) => sum + (Atomics.load(control, word) >>> 0), 0)
    const figures: NodeFigures = {
      ...this.#options.metrics.figures(),
      dataBytes: sizeAt(ControlWord.liveKiB) + sizeAt(ControlWord.tableKiB),
      ledPartitions: this.#member?.ledPartitions ?? Limits.partitions,
      startedMs: 1000 * Math.floor((this.#nowMs - this.#hostClock.monotonicMs() + this.#startedMs) / 1000),
    }
    const own = this.#findings.filter(({ node }) => node === this.name)
    const refusedJoin = this.#member?.refusedJoin
    return {
      version: build,
      clusterVersions: this.#options.version.describe(),
      url: this.#url(),
      redis: this.redisAddress,
      figures: { ...this.#member?.figures, ...figures },
      impaired: this.#impaired(),
      usage: this.#usage(),
      refusals: this.#options.refusals(),
      isStarting: this.#member?.isStarting ?? false,
      ...(refusedJoin && { refusedJoin }),
      findings: own.map(({ kind, detail = '', tag, sinceMs }) => ({ kind, detail, tag, sinceMs })),
      ...(sinceMs === undefined ? { samples: undefined, events: undefined } : this.#historySince(sinceMs)),
    }
  }

  /** Returns the status of the whole cluster, after about a second at the latest, or two if its members change. */
  async gather(sinceMs?: number, requester?: Requester): Promise<ClusterStatus> {
    const alone = (): NodesView => this.#alone(sinceMs)
    const view = (await this.#member?.gather(sinceMs, this.#findings, alone)) ?? alone()
    const buckets = this.#options.buckets().filter(({ name }) => requester?.buckets?.includes(name) ?? true)
    const control = this.#options.server()?.devLink
    const devLink = control && { devLink: await control() }
    const caller = requester && new Caller(requester)
    const shown = (node: NodeView) =>
      caller === undefined || caller.may('admin') ? node : withoutSecrets(node, caller)
    const [nodes, refused] = [view.nodes.map(shown), (view.refused ?? []).map(shown)]
    const findings = [...view.findings, ...this.#findings.filter(({ kind }) => kind === 'restoreUnfinished')]
    const nowMs = this.#nowMs
    const compaction = this.#options.compaction(nowMs)
    return { ...statusDocument({ ...view, nodes, refused, buckets, findings, compaction }, nowMs), ...devLink }
  }

  /** Returns the impacts on the clients of this site, as far as this node knows without asking. */
  impacts(): Impact[] {
    const alone = this.#alone(undefined)
    const { partitions, nodes } = this.#member?.lastKnown(alone.nodes[0]!.report!) ?? alone
    const all = impactsOf({ partitions, nodes, buckets: this.#options.buckets() })
    return all.filter(({ sites }) => sites.includes(alone.nodes[0]!.site))
  }

  /** Returns this node's share of each bucket. */
  bucketShares(): BucketShare[] {
    return bucketSharesOf(this.#options.nodeId, this.#lastUsage())
  }

  #usage(): UsageReport['usage'] {
    return [...sumUsage(this.#options.memories().flatMap(({ usage }) => readUsage(usage))).values()]
  }

  #lastUsage(): SizesInput {
    const { nodeId } = this.#options
    const report = { usage: this.#usage(), impaired: this.#impaired(), backlogs: this.#member?.backlogs ?? [] }
    // A node outside a cluster holds all keys, as if the ring had one partition.
    const partitions = this.#member === undefined ? [heldBy(nodeId)] : []
    const view = this.#member?.lastUsage(report) ?? { partitions, nodes: [{ nodeId, report }], receivers: new Set() }
    return { ...view, buckets: this.#options.buckets() }
  }

  /** Returns the view of this node without a cluster. */
  #alone(sinceMs: number | undefined): NodesView {
    const { nodeId } = this.#options
    const report = { ...this.describe(sinceMs), epoch: 0, backlogs: [], lags: [] }
    const state = this.#member === undefined ? 'standalone' : 'waiting'
    const partitions = new Array<PartitionState>(this.#member === undefined ? Limits.partitions : 0).fill(
      heldBy(nodeId),
    )
    const site = this.#member?.site ?? defaultSiteName
    const self = { name: this.name, nodeId, state, site, zone: '', partitions: partitions.length, report } as const
    return {
      node: this.name,
      epoch: 0,
      clusterVersion: this.#options.version.active,
      replicationFactor: Limits.replicationFactorDefault,
      home: undefined,
      nodes: [self],
      partitions,
      findings: [],
      receivers: new Set(),
    }
  }

  #impaired(): NodeDescription['impaired'] {
    const controls = this.#controls()
    const partitionsWhere = (holds: (control: Int32Array) => boolean): number[] => {
      const shards = controls.map(holds)
      if (!shards.includes(true)) return []
      return allPartitions.filter((partition) => shards[shardOfPartition(partition, shards.length)])
    }
    return {
      offline: partitionsWhere((control) => Atomics.load(control, ControlWord.state) !== ShardState.up),
      full: partitionsWhere(isFull),
      resyncing: this.#member?.resyncing ?? [],
    }
  }

  #historySince(sinceMs: number): Pick<NodeDescription, 'samples' | 'events'> {
    const { metrics, logger } = this.#options
    // Samples and events have the time of this machine, which may be far off. Convert it to the
    // corrected time.
    const offsetMs = 1000 * Math.round((this.#nowMs - Date.now()) / 1000)
    return {
      samples: metrics.samples(sinceMs - offsetMs).map((sample) => ({ ...sample, atMs: sample.atMs + offsetMs })),
      events: logger.recentEvents(sinceMs - offsetMs).map(({ atMs, level, event, node, message }) => {
        return { atMs: atMs + offsetMs, level, event, node, message: message.toWellFormed() }
      }),
    }
  }

  #controls(): readonly Int32Array[] {
    return this.#options.memories().map(({ control }) => new Int32Array(control))
  }

  /** An error that repeats is logged once per period. A full disk is a problem of its own. */
  #hasStorageErrors(): boolean {
    const recent = this.#options.logger.recentEvents(Date.now() - 2 * ThreadLimits.eventPeriodMs)
    return recent.some(({ event, fields }) => event === 'storage.error' && fields['code'] !== 'DISK_FULL')
  }

  #detect(): void {
    const controls = this.#controls()
    const shows = (word: number, value: number): boolean =>
      controls.some((control) => Atomics.load(control, word) === value)
    const damaged = sumOverShards(
      'sunwise_shard_tables_damaged',
      this.#options.memories().map(({ control }) => control),
    )
    const expiryMs = Math.min(...Object.values(this.#options.metrics.certificateExpiryMs()).map((ms) => ms ?? Infinity))
    const failure = this.#options.metrics.recentFailure()
    const { recentJumpMs } = this.#options.time
    const own: readonly (Finding | false)[] = [
      this.#options.server()?.lacksUsers() === true && { kind: 'noUsers' },
      controls.some((control) => Atomics.load(control, ControlWord.state) !== ShardState.up) && { kind: 'shardDown' },
      (shows(ControlWord.diskFull, 1) || shows(ControlWord.writeRefusal, WriteRefusal.disk)) && { kind: 'diskFull' },
      shows(ControlWord.writeRefusal, WriteRefusal.memory) && { kind: 'memoryFull' },
      this.#options.isDiskStalled() && { kind: 'diskStalled' },
      failure !== undefined && { kind: 'requestsFail', detail: failure },
      recentJumpMs !== 0 && {
        kind: 'timeChanged',
        detail: `${recentJumpMs > 0 ? 'forward' : 'back'} by ${Math.round(Math.abs(recentJumpMs) / 1000)} s`,
      },
      damaged > 0 && { kind: 'damage' },
      ...sizeFindingsOf(this.#options.memories()),
      this.#hasStorageErrors() && { kind: 'storageFails' },
      expiryMs - this.#nowMs < ConnectionLimits.certificateWarningMs && {
        kind: expiryMs < this.#nowMs ? 'certificateExpired' : 'certificateExpires',
        detail: new Date(expiryMs).toISOString(),
      },
    ]
    const found = own.flatMap((finding) => (finding === false ? [] : { ...finding, node: this.name }))
    const ofStore: Finding[] = hasRestoreMark(this.#options.buckets()) ? [{ kind: 'restoreUnfinished' }] : []
    const [before, nowMs] = [this.#findings, this.#nowMs]
    this.#findings = worstFirst(dated([...found, ...ofStore, ...(this.#member?.findings() ?? [])], before, nowMs))
    if (before.length + this.#findings.length > 0)
      this.#publish(before.map(withoutTag), this.#findings.map(withoutTag), nowMs)
  }

  /** Logs the problems that began or ended, and updates the warnings. */
  #publish(before: readonly DatedFinding[], now: readonly DatedFinding[], nowMs: number): void {
    const { logger } = this.#options
    const onlyIn = (some: readonly DatedFinding[], others: readonly DatedFinding[]): Problem[] =>
      some
        .filter((each) => !unlogged.includes(each.kind) && !others.some((other) => isSameProblem(each, other)))
        .map((each) => problemOf(each))
    for (const { kind, message, advice, sinceMs } of onlyIn(now, before)) {
      const problem = sinceMs < nowMs ? `since ${timeOf(sinceMs, nowMs)}, ${message}` : message
      logger.emit('problem.began', { kind, problem, advice })
    }
    for (const { kind, message } of onlyIn(before, now)) logger.emit('problem.ended', { kind, problem: message })
    const warnings = now.flatMap((finding) => (unwarned.includes(finding.kind) ? [] : lineOf(finding))).join('\n')
    if (warnings !== this.#sharedWarnings.read()) this.#sharedWarnings.write(warnings)
  }

  /** Where clients reach the listener for the Redis protocol. */
  get redisAddress(): RedisAddress | undefined {
    const redis = this.#options.server()?.redis
    return redis && { host: this.#reachableHost(redis.host), port: redis.port }
  }

  #url(): string | undefined {
    const server = this.#options.server()
    if (server === undefined) return undefined
    const { scheme, host, port } = server.http
    return `${scheme}://${formatAddress({ host: this.#reachableHost(host), port })}`
  }

  /** A listener on all interfaces is reached where other nodes reach this one. */
  #reachableHost(host: string): string {
    if (host !== '0.0.0.0' && host !== '::') return host
    return parsePeerAddress(this.#member?.address ?? '')?.host ?? this.#hostName
  }
}

/** Leaves out what only admins may see: the tags of keys, and the events and refusals of other buckets and users. */
function withoutSecrets(node: NodeView, caller: Caller): NodeView {
  const { report } = node
  if (report === undefined) return node
  const events = report.events?.filter(({ event }) => !isForAdmins(event))
  const refusals = report.refusals.filter((each) => isRefusalShownTo(caller, each))
  return { ...node, report: { ...report, events, refusals, findings: report.findings.map(withoutTag) } }
}

function lineOf(finding: DatedFinding): string {
  const { message, advice } = problemOf(finding)
  return `${message}. ${advice}`
}
