/**
 * Collects the reports in which nodes describe their state, so that any member can serve the status
 * of the whole cluster. Also declares the format of a report. Times are milliseconds since 1970.
 *
 * Concurrent callers with the same request and the same nodes share one round of messages.
 */
import * as v from 'valibot'
import { Codec, type Decoded } from '../base/codec.ts'
import { flag, hex64, type Infer, maybe, u32, uint, versionNumber } from '../base/shape.ts'
import { RepairLimits } from '../config.ts'
import type { ClusterVersion } from './cluster-version.ts'
import { healingReportShape } from './healing/healing-report.ts'
import { loadReportShape, loadScopeShape } from './load-report.ts'
import type { PeerCalls, SideCalls } from './replica/peer-calls.ts'
import { backlogKinds } from './status.ts'

/** A node, or a site (./replica/replica-map.ts). */
const target = v.pipe(v.string(), v.maxLength(RepairLimits.hintTargetBytesMax))

const backlogShape = v.object({
  /** Decodes with any kind, because a later release may add one. `receive` then drops the backlog. */
  kind: v.custom<(typeof backlogKinds)[number]>((kind) => typeof kind === 'string'),
  /** The node or the site that the work is about. Undefined: the whole cluster. */
  target: maybe(target),
  total: uint,
  left: uint,
  /** How much of what is left needs a node that is down. */
  blocked: uint,
  waitsFor: v.array(hex64),
  sinceMs: uint,
  /** When the work last made progress. */
  progressMs: uint,
  etaMs: maybe(uint),
})
export type RepairBacklog = Infer<typeof backlogShape>

const figures = v.record(v.string(), v.number())
const amount = v.pipe(v.number(), v.finite())
const text = v.string()

/** The recent refusals of one kind (refusals.ts). It takes any reason, because a later release may add one. */
const refusalsShape = v.object({
  reason: text,
  command: text,
  feature: maybe(text),
  user: text,
  bucket: text,
  count: uint,
  /** The time since the last one. */
  agoMs: uint,
})
export type ReportedRefusals = Infer<typeof refusalsShape>

/** What the monitor adds to a report (node/monitoring/status/status-monitor.ts). */
const descriptionShape = v.object({
  version: text,
  /** The range that the build supports, and the state of the directory (cluster/cluster-version.ts). */
  clusterVersions: v.object({
    oldest: versionNumber,
    newest: versionNumber,
    active: versionNumber,
    prepared: versionNumber,
  }),
  url: maybe(text),
  redis: maybe(v.object({ host: text, port: u32 })),
  figures,
  /** The topology still lacks the node's name or its vote. */
  isStarting: flag,
  /** Set by a node that tries to join in vain (member/lifecycle/registration.ts). No topology describes it. */
  refusedJoin: v.optional(
    v.object({ name: text, site: text, zone: text, reason: text, replaces: maybe(hex64), dueInMs: maybe(uint) }),
  ),
  findings: v.array(v.object({ kind: text, detail: text, tag: maybe(text), sinceMs: uint })),
  /** The partitions whose shard is down, refuses to grow, or may lack data. */
  impaired: v.object({ offline: v.array(u32), full: v.array(u32), resyncing: v.array(u32) }),
  /** See engine/storage/bucket-usage.ts. */
  usage: v.array(v.object({ bucketId: u32, keys: amount, bytes: amount, expiring: amount, ttlSumMs: amount })),
  refusals: v.array(refusalsShape),
  samples: maybe(v.array(figures)),
  events: maybe(v.array(v.object({ atMs: uint, level: text, event: text, node: text, message: text }))),
  load: v.optional(loadReportShape),
})
export type NodeDescription = Infer<typeof descriptionShape>

/** See repair/site-lags.ts. */
const lagShape = v.object({ site: text, lagMs: uint })
export type SiteLag = Infer<typeof lagShape>

const reportShape = v.object({
  ...descriptionShape.entries,
  epoch: u32,
  backlogs: v.array(backlogShape),
  lags: v.array(lagShape),
  /** See engine/storage/space/headroom.ts. This and the next field are absent outside a cluster. */
  spare: v.optional(
    v.object({
      bytes: v.number(),
      of: v.picklist(['disk', 'memory']),
      disk: v.optional(v.object({ surplusBytes: v.number(), growthBytesMax: v.number(), directory: text })),
    }),
  ),
  healing: v.optional(healingReportShape),
})
export type NodeReport = Infer<typeof reportShape>

const requestShape = v.object({
  /** Also starts to compare everything that the node holds with the other replicas. */
  startsRepair: v.optional(flag),
  /** Asks for the samples and events after this time. */
  sinceMs: v.optional(uint),
  /** First prepares this cluster version (./cluster-upgrade.ts). The report shows whether that worked. */
  prepareVersion: v.optional(versionNumber),
  /** Asks who has caused the load. */
  load: v.optional(loadScopeShape),
})
export type ReportRequest = Infer<typeof requestShape>

export const reportCodec = new Codec(
  14,
  v.variant('type', [
    v.object({ type: v.literal('request'), requestId: u32, request: requestShape }),
    v.object({ type: v.literal('response'), requestId: u32, report: reportShape }),
  ]),
)

export type ReportsOptions = {
  readonly self: string
  readonly calls: Pick<PeerCalls, 'side'>
  readonly version: Pick<ClusterVersion, 'prepare'>
  /** Carries out a request on this node. */
  readonly report: (request: ReportRequest) => NodeReport
  readonly send: (nodeId: string, bytes: Uint8Array) => void
}

/** Reports by node. Nodes that did not respond are missing. */
export type GatheredReports = ReadonlyMap<string, NodeReport>

const responseTimeoutMs = 1000

export class Reports {
  readonly #options: ReportsOptions
  readonly #calls: SideCalls<NodeReport>
  /** The callers that wait for each round, by request and nodes. */
  readonly #rounds = new Map<string, ((reports: GatheredReports) => void)[]>()

  constructor(options: ReportsOptions) {
    this.#options = options
    this.#calls = options.calls.side()
  }

  /**
   * Collects the reports of these nodes, which may include this one. `done` is called once, after
   * about a second at the latest, unless this node's own catalog is slow to prepare a version.
   */
  gather(nodes: readonly string[], request: ReportRequest, done: (reports: GatheredReports) => void): void {
    const name = `${JSON.stringify(request)} ${nodes.join()}`
    const present = this.#rounds.get(name)
    if (present !== undefined) {
      present.push(done)
      return
    }
    const { self, send } = this.#options
    const waiting = [done]
    this.#rounds.set(name, waiting)
    const reports = new Map<string, NodeReport>()
    const others = nodes.filter((nodeId) => nodeId !== self)
    let left = others.length + 1
    const settle = (): void => {
      if (--left > 0) return
      this.#rounds.delete(name)
      for (const each of waiting) each(reports)
    }
    for (const nodeId of others) {
      const sendRequest = (requestId: number): void =>
        send(nodeId, reportCodec.encode({ type: 'request', requestId, request }))
      this.#calls.request(nodeId, responseTimeoutMs, sendRequest, (_error, response) => {
        if (response !== undefined) reports.set(nodeId, response)
        settle()
      })
    }
    if (!nodes.includes(self)) return settle()
    this.#serve(request, (report) => {
      reports.set(self, report)
      settle()
    })
  }

  #serve(request: ReportRequest, respond: (report: NodeReport) => void): void {
    const { version, report } = this.#options
    if (request.prepareVersion === undefined) respond(report(request))
    else version.prepare(request.prepareVersion, () => respond(report(request)))
  }

  /** Handles a message of another node. Returns false if it is unreadable. */
  receive(from: string, bytes: Uint8Array): boolean {
    const message = reportCodec.decode(bytes)
    if (message !== undefined) this.#onMessage(from, message)
    return message !== undefined
  }

  #onMessage(from: string, message: Decoded<typeof reportCodec>): void {
    const { requestId } = message
    if (message.type !== 'request') {
      const backlogs = message.report.backlogs.filter(({ kind }) => backlogKinds.includes(kind))
      return this.#calls.receive(from, requestId, { ...message.report, backlogs })
    }
    this.#serve(message.request, (report) =>
      this.#options.send(from, reportCodec.encode({ type: 'response', requestId, report })),
    )
  }
}
