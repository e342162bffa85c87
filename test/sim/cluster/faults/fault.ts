/**
 * What a fault is, and what it needs of a cluster. For example, `busy` makes a node refuse frames
 * when it strikes, and lets all nodes accept them when it ends. A fault that needs only a
 * `FaultTarget` belongs in shared-faults.ts, and then works in both simulated clusters.
 */
import type { SeededRandom } from '../../../../src/base/seeded-random.ts'
import type { EventQueue } from '../event-queue.ts'
import type { SimNetwork } from '../sim-network.ts'
import type { SimNode } from '../sim-node.ts'
import type { ClusterSimOptions } from '../sim-options.ts'

export type Link = readonly [from: SimNode, to: SimNode]

export type FaultTarget = {
  readonly options: Pick<ClusterSimOptions, 'absenceMsMax' | 'offsetMsMax' | 'lagOneIn'>
  readonly random: SeededRandom
  readonly events: EventQueue
  readonly network: SimNetwork
  readonly nodes: readonly SimNode[]
  /** Faults and load are over. */
  readonly isHealed: boolean
  /** The times at which all clocks were set forward. */
  readonly leaps: { readonly atMs: number; readonly byMs: number }[]
  addressOf(node: SimNode): string
  /** Stops a running node with `stop`, and starts it again, by default some seconds later. */
  stop(node: SimNode, stop: () => void, downMs?: number): void
  /** Cuts links in one direction each. Returns the function that mends them. */
  cut(links: readonly Link[]): () => void
}

export type Fault<Target = FaultTarget> = {
  /** It strikes the same node throughout a run. Otherwise the node is drawn each time. */
  readonly isForVictim?: true
  readonly strike: (sim: Target, node: SimNode) => void
  /** Undoes what would not end by itself. It may be called at any time, also without a strike. */
  readonly end?: (sim: Target) => void
}

/** Draws the length of a pause or a cut. */
export function drawAbsenceMs({ options: { absenceMsMax }, random }: FaultTarget, usualMax: number): number {
  const share = random.fraction()
  return absenceMsMax === undefined ? share * usualMax : 1000 * (absenceMsMax / 1000) ** share
}
