/** The settings of a simulated node. */
import type { SeededRandom } from '../../../src/base/seeded-random.ts'
import type { NodeDescription } from '../../../src/cluster/reports.ts'
import type { Topology } from '../../../src/cluster/topology/topology.ts'
import type { Durability } from '../../../src/config.ts'
import type {
  LifecycleNetwork,
  LifecycleOptions,
  MemberSettings,
} from '../../../src/member/lifecycle/lifecycle-options.ts'
import type { EventQueue } from './event-queue.ts'
import type { SimNode } from './sim-node.ts'

/** What a node needs to found or join a cluster by itself (lifecycle/lifecycle-cluster.ts). */
export type SimHost = Pick<LifecycleOptions, 'findDuplicateAt' | 'failed'> &
  Omit<LifecycleNetwork, 'send'> & {
    readonly wanted: MemberSettings
    /** Returns what the node adds to its reports. */
    readonly describe: () => Partial<NodeDescription>
    /** Called when a commit to the catalog begins, and when it is durable. */
    readonly commits: (key: string, isDurable: boolean) => void
  }

export type SimNodeOptions = {
  readonly nodeId: string
  /** The name in tests and transcripts, and the address for other nodes. */
  readonly name: string
  readonly events: EventQueue
  readonly random: SeededRandom
  readonly durability: Durability
  readonly sliceBytesMin: number | undefined
  /** See `ClusterSimOptions.hasFalsePositives`. */
  readonly hasFalsePositives?: boolean | undefined
  /** See `ClusterSimOptions.hasMoreMemory`. */
  readonly hasMoreMemory: boolean
  /**
   * The cluster that the node belongs to from its first start. If undefined, or after a lost disk,
   * the node learns of a cluster from its seeds.
   */
  readonly founds: Topology | undefined
  /** The id under which the node votes until it loses data. `founds` contains it. */
  readonly acceptor: string
  readonly seeds: readonly string[]
  /**
   * Without it, the node takes a shortcut. Its lifecycle begins at `opening`, in the cluster of
   * `founds` or `seeds`, and it waits to be added like a former member.
   */
  readonly host?: SimHost
  readonly send: (to: string, bytes: Uint8Array) => boolean
  readonly repairBytesPerSecond: number
  readonly hintBytesMax: number
  readonly leadershipWaitMs: number | undefined
  readonly syncIntervalMs: number
  /** Threads start each iteration after the full delay of `iterationMsMax`. Otherwise, the delay is random. */
  readonly isSteady: boolean
  readonly hasFaults: boolean
  /** See `ClusterSimOptions.usesStoreTime`. */
  readonly usesStoreTime: boolean
  /** Maximum time that the node's commits to its catalog take. Undefined: they end at once. */
  readonly commitMsMax?: number | undefined
  /** Called when the process exits by itself, for example after a disk error. */
  readonly died: (node: SimNode) => void
}
