/** The figures of a node, on its node thread: as Prometheus text, as they are now, and over time. */
import type { NodeFigures, StatusSample } from '../../../cluster/status.ts'
import type { Config } from '../../../config.ts'
import { residentBytes } from '../../../os/resident-memory.ts'
import {
  ClientTotals,
  type CounterMemory,
  createCounterMemory,
  degradedCountOf,
  embeddedProtocol,
} from '../../../server/client-counters.ts'
import { protocols } from '../../../server/protocols.ts'
import { healingFiguresOf } from './healing-figures.ts'
import { History } from './history.ts'
import { renderMetrics } from './metric.ts'
import { allMetrics, type MetricSources, sumOverShards } from './metric-table.ts'

type NodeSources = Pick<
  MetricSources,
  'controls' | 'disk' | 'isDiskStalled' | 'memoryBytesMax' | 'crashes' | 'droppedBroadcasts'
> & {
  readonly impacts: () => MetricSources['impacts']
  readonly problems: () => MetricSources['problems']
  readonly buckets: () => MetricSources['buckets']
  readonly bucketShares: () => MetricSources['bucketShares']
  readonly refusals: () => MetricSources['refusals']
}

export type MemberMetricSources = Pick<MetricSources, 'member' | 'peers'>

export type NodeMetricsOptions = {
  readonly config: Pick<Config, 'shards' | 'slowRequestMs'>
  readonly node: () => NodeSources
  readonly member: () => MemberMetricSources
  /** Returns undefined unless the node serves clients with TLS. */
  readonly clientCertificateExpiryMs: () => number | undefined
}

export class NodeMetrics {
  /** The threads that serve clients count in this memory (client-counters.ts). */
  readonly counterMemory: CounterMemory
  readonly #options: NodeMetricsOptions
  readonly #history = new History(performance.now())

  constructor(options: NodeMetricsOptions) {
    const { shards, slowRequestMs } = options.config
    // Each shard thread may listen. The last block is for the socket in the data directory.
    this.counterMemory = createCounterMemory([...Object.keys(protocols), embeddedProtocol], shards + 1, slowRequestMs)
    this.#options = options
  }

  /** Returns all metrics as Prometheus text. */
  render(): string {
    const { member, peers } = this.#options.member()
    const node = this.#options.node()
    return renderMetrics(allMetrics, {
      ...node,
      impacts: node.impacts(),
      problems: node.problems(),
      buckets: node.buckets(),
      bucketShares: node.bucketShares(),
      refusals: node.refusals(),
      degradedCount: (operation) => degradedCountOf(this.counterMemory, operation),
      clients: ClientTotals.ofServed(this.counterMemory),
      certificateExpiryMs: this.certificateExpiryMs(),
      member: member?.topology === undefined ? undefined : member,
      healing: member?.topology && healingFiguresOf(member),
      peers,
    })
  }

  /** Returns when the certificates in use expire. */
  certificateExpiryMs(): MetricSources['certificateExpiryMs'] {
    return {
      clients: this.#options.clientCertificateExpiryMs(),
      peers: this.#options.member().peers?.certificateExpiryMs,
    }
  }

  figures(): Omit<NodeFigures, 'startedMs' | 'dataBytes' | 'ledPartitions'> {
    const { controls, disk, memoryBytesMax } = this.#options.node()
    return {
      keys: sumOverShards('sunwise_shard_keys', controls),
      diskBytes: sumOverShards('sunwise_shard_disk_bytes', controls),
      diskFreeBytes: Number.isFinite(disk.freeBytes) ? disk.freeBytes : 0,
      memoryBytes: residentBytes(),
      memoryBytesMax,
      degradedReads: degradedCountOf(this.counterMemory, 'read'),
      degradedWrites: degradedCountOf(this.counterMemory, 'write'),
    }
  }

  /** See `History.recentFailure`. */
  recentFailure(): string | undefined {
    return this.#history.recentFailure(ClientTotals.ofServed(this.counterMemory))
  }

  /** Returns the samples of the last ten minutes that are later than `sinceMs`, oldest first. */
  samples(sinceMs: number): StatusSample[] {
    return this.#history.since(sinceMs)
  }

  /** Must be called several times per `sampleIntervalMs`, with the monotonic time. */
  tick(nowMs: number): void {
    if (!this.#history.isDue(nowMs)) return
    const { diskBytes, memoryBytes } = this.figures()
    this.#history.add(nowMs, ClientTotals.ofServed(this.counterMemory), { atMs: Date.now(), diskBytes, memoryBytes })
  }
}
