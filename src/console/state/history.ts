/** Collects the samples and events of the nodes, so that each poll asks only for new ones. */
import type { ClusterStatus, StatusEvent, StatusSample } from '../../cluster/status.ts'

export const chartSpanMs = 600_000
const eventsPerNodeMax = 500

type NodeHistory = {
  readonly samples: readonly StatusSample[]
  readonly events: readonly StatusEvent[]
  /** The history is complete up to this time, on the clock of the node. */
  readonly completeMs: number
}

/** By node id. A node keeps its history here while it is down, and after it restarts. */
export type ClusterHistory = ReadonlyMap<string, NodeHistory>

const empty: NodeHistory = { samples: [], events: [], completeMs: 0 }

/** Returns the `since` of the next poll: early enough for a node that is new, or that was down. */
export function sinceMsOf(history: ClusterHistory, status: ClusterStatus | undefined): number {
  const up = status?.nodes.filter(({ liveness }) => liveness === 'up') ?? []
  return up.length === 0 ? 0 : Math.min(...up.map(({ nodeId }) => history.get(nodeId)?.completeMs ?? 0))
}

/** Adds the response to a poll with `since=sinceMs`. */
export function extendHistory(history: ClusterHistory, status: ClusterStatus, sinceMs: number): ClusterHistory {
  return new Map(
    status.nodes.map(({ nodeId, liveness, samples = [], events = [], startedMs = 0 }) => {
      const known = history.get(nodeId) ?? empty
      // Skip a response that starts after the end of the known history, because it would leave a
      // gap. The next poll asks for an earlier start.
      if (liveness === 'down' || sinceMs > known.completeMs) return [nodeId, known]
      const join = <Item extends { atMs: number }>(old: readonly Item[], received: readonly Item[]): Item[] => [
        ...old.filter(({ atMs }) => atMs <= known.completeMs || atMs < startedMs),
        ...received.filter(({ atMs }) => atMs > known.completeMs),
      ]
      const extended = {
        samples: join(known.samples, samples).filter(({ atMs }) => atMs > status.atMs - chartSpanMs),
        events: join(known.events, events).slice(-eventsPerNodeMax),
        completeMs: Math.max(known.completeMs, samples.at(-1)?.atMs ?? 0),
      }
      return [nodeId, extended]
    }),
  )
}
