/**
 * The first step of exchanges (exchange.ts): compares the roots of many partitions with one peer,
 * in one message. For equal replicas that is the whole exchange.
 *
 *   this node                                 peer
 *     summarizes its partitions
 *     what is stable in each               ->   merges that, and summarizes
 *     merges what the peer knows to be     <-   root, dot set and what is stable, of each
 *     stable, and summarizes again
 *
 * The trees leave out deletes that are **stable**, which means known to be on all replicas
 * (model/versions/stability.ts). So two replicas with the same data can have different roots until
 * they agree on what is stable. The last step runs only for the partitions whose summaries differ.
 */
import { isSameBytes, noBytes } from '../../base/bytes.ts'
import type { Summary, SummaryRequest } from '../replica/partition-messages.ts'
import type { Replica, ReplicaCall } from '../replica/replica.ts'
import type { ReplicaExchange } from './exchange.ts'

type Summarizer = Pick<Replica, 'summarize'>
type Summaries = ReadonlyMap<number, Summary>

/**
 * A summary usually has tens of bytes, but grows with the number of actors. Summaries beyond this
 * size go into a further message.
 */
const messageBytesWanted = 1024 * 1024

/**
 * Calls `onRoots` of each exchange, or aborts it with `cut` if a replica returns no summary. No two
 * exchanges may have the same partition.
 */
export function compareRoots(
  exchanges: readonly ReplicaExchange[],
  own: Summarizer,
  peer: Summarizer,
  call: ReplicaCall,
): void {
  const summarize = (
    replica: Summarizer,
    requests: readonly SummaryRequest[],
    done: (all: Summaries) => void,
  ): void => {
    if (requests.length === 0) return done(new Map())
    replica.summarize(requests, call, (_error, summaries = []) =>
      done(new Map(summaries.map((summary) => [summary.partition, summary]))),
    )
  }
  const byPartition = new Map(exchanges.map((exchange) => [exchange.partition, exchange]))

  const compareWithPeer = (before: readonly Summary[]): void =>
    summarize(peer, before.map(requestOf), (theirs) => {
      const unsettled = before.flatMap((mine) => {
        const other = theirs.get(mine.partition)
        return other === undefined || (hasSameRoot(mine, other) && isSameBytes(mine.stable, other.stable)) ? [] : other
      })
      summarize(own, unsettled.map(requestOf), (after) => {
        for (const mine of before) {
          const exchange = byPartition.get(mine.partition)!
          const other = theirs.get(mine.partition)
          if (other === undefined) {
            exchange.cut()
            continue
          }
          // If the first roots were equal, the second summary served only to merge what is stable.
          // Its root may include a newer write, and would start a needless search.
          const latest = hasSameRoot(mine, other) ? mine : (after.get(mine.partition) ?? mine)
          exchange.onRoots(latest, other, hasSameRoot(latest, other))
        }
      })
    })

  // Only a peer reads `isResyncing`. It gets the true value from this node's summary, in
  // `requestOf`.
  const requests = exchanges.map(({ partition }) => ({ partition, stable: noBytes, isResyncing: false }))
  summarize(own, requests, (mine) => {
    for (const exchange of exchanges) {
      const summary = mine.get(exchange.partition)
      if (summary === undefined) exchange.cut()
      else exchange.onOwnSummary(summary)
    }
    for (const part of partsOf(mine.values())) compareWithPeer(part)
  })
}

/**
 * A tree that is not built yet has an empty root. Two empty roots must not count as equal, or the
 * exchange would report replicas as equal without having compared any data.
 */
function hasSameRoot(a: Summary, b: Summary): boolean {
  return a.root.length > 0 && isSameBytes(a.root, b.root)
}

function requestOf({ partition, stable, isResyncing }: Summary): SummaryRequest {
  return { partition, stable, isResyncing }
}

/** Splits summaries into groups for one message each. Those of the peer will be about as large. */
function partsOf(summaries: Iterable<Summary>): Summary[][] {
  const parts: Summary[][] = []
  let bytes = messageBytesWanted
  for (const summary of summaries) {
    if (bytes >= messageBytesWanted) {
      parts.push([])
      bytes = 0
    }
    parts.at(-1)!.push(summary)
    bytes += summary.stable.length + summary.dotSet.length
  }
  return parts
}
