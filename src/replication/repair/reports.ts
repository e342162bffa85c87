/**
 * Collects the work reports of the members (node-report.ts), so that any node can respond for the
 * whole cluster.
 *
 * Concurrent callers with the same intent and the same nodes share one round of messages. Nodes
 * that do not respond in time are missing from the result.
 */
import type { PeerCalls, SideCalls } from '../replica/peer-calls.ts'
import { type NodeReport, type ReportIntent, reportCodec, shortened } from './node-report.ts'

export type ReportsOptions = {
  readonly self: string
  readonly calls: Pick<PeerCalls, 'side'>
  /** Returns the report of this node. */
  readonly report: () => NodeReport
  /** Starts a comparison of everything that this node holds with the other replicas. */
  readonly repair: () => void
  readonly send: (nodeId: string, bytes: Uint8Array) => void
}

/** Reports by node. Nodes that did not respond are missing. */
export type GatheredReports = ReadonlyMap<string, NodeReport>

const responseTimeoutMs = 1000

export class Reports {
  readonly #options: ReportsOptions
  readonly #calls: SideCalls<NodeReport>
  /** The callers that wait for each round, by intent and nodes. */
  readonly #rounds = new Map<string, ((reports: GatheredReports) => void)[]>()

  constructor(options: ReportsOptions) {
    this.#options = options
    this.#calls = options.calls.side()
  }

  /**
   * Collects the reports of these nodes, which may include this one. `done` is called once, after
   * about a second at the latest.
   */
  gather(nodes: readonly string[], intent: ReportIntent, done: (reports: GatheredReports) => void): void {
    const name = `${intent} ${nodes.join()}`
    const present = this.#rounds.get(name)
    if (present !== undefined) {
      present.push(done)
      return
    }
    const { self, repair, report, send } = this.#options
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
    if (intent === 'repair') repair()
    if (nodes.includes(self)) reports.set(self, report())
    for (const nodeId of others) {
      const sendRequest = (requestId: number): void =>
        send(nodeId, reportCodec.encode({ type: 'request', requestId, intent }))
      this.#calls.request(nodeId, responseTimeoutMs, sendRequest, (_error, response) => {
        if (response !== undefined) reports.set(nodeId, response)
        settle()
      })
    }
    settle()
  }

  receive(from: string, bytes: Uint8Array): void {
    const message = reportCodec.decode(bytes)
    if (message === undefined) return
    const { requestId } = message
    if (message.type !== 'request') return this.#calls.receive(from, requestId, message.report)
    const { repair, report, send } = this.#options
    if (message.intent === 'repair') repair()
    send(from, reportCodec.encode({ type: 'response', requestId, report: shortened(report()) }))
  }
}
