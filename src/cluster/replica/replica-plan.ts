/**
 * Computes and caches the **replica plan** of each partition: its replicas, which of them a read or
 * a write needs, and in which order to ask them.
 *
 * Each replica has a position, so that any set of replicas is a bit mask (../masks.ts). Every node
 * and every scope use the same positions for the replicas that may lead, because a term names its
 * leader by position (buckets/strong/term.ts).
 */
import type { Outcome, SunwiseError } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import type { ByteRange } from '../../engine/storage/byte-range.ts'
import { countOf, hasPosition, maskOf, nodesIn } from '../masks.ts'
import { acksOfLevel, eachLevel, meetsLevel, nodesOf } from '../quorum.ts'
import { encodeReceipt, receiptNodes } from '../receipts.ts'
import { quorumNotMet, type ReplicaRefusal, withSiteAdvice } from '../request-errors.ts'
import { type ReplicaMap, type ScopeKind, speedRanks, targetOfSite } from './replica-map.ts'

/** `relay`: the record is from another site, and goes to this node and the other replicas of its site. */
export type PlanScope = ScopeKind | 'relay'

/** Returns the scope of a request's level in an available bucket. */
export function scopeOfLevelCode(level: number): ScopeKind {
  // The codes from `eachLevel` on are `each` and `all`.
  return level >= eachLevel ? 'everySite' : 'site'
}

/** The replicas of a partition in another site. */
export type SiteReplicas = {
  /** The site as the target of a hint. */
  readonly target: string
  /**
   * In the order in which this node uses them as relays. The other replicas of this site begin with
   * different ones, which spreads the load.
   */
  readonly nodes: readonly string[]
}

/** The replicas of a partition, as `ReplicaMap` returns them. */
type Placed = {
  /** Those of all sites, in the order of their positions. */
  readonly nodes: readonly string[]
  readonly writers: readonly (readonly string[])[]
  readonly readers: readonly string[]
}

function placedIn(replicaMap: ReplicaMap, self: string, partition: number, scope: PlanScope): Placed {
  const everyGroup = replicaMap.writersOf(partition, 'everySite')
  // A term has few bits for the position of its leader, so the candidates, which are the replicas
  // that may lead, come first.
  const deciders = replicaMap.readersOf(partition, 'strong')
  const candidates = nodesOf(replicaMap.writersOf(partition, 'strong')).filter((node) => deciders.includes(node))
  const nodes = [...new Set([...candidates, ...nodesOf(everyGroup), ...replicaMap.readersOf(partition, 'everySite')])]
  if (scope !== 'relay')
    return { nodes, writers: replicaMap.writersOf(partition, scope), readers: replicaMap.readersOf(partition, scope) }
  const groups = everyGroup.filter(([node]) => replicaMap.siteOf(node!) === replicaMap.siteOf(self))
  // A relay is also a group by itself, so that it acknowledges only a record that its own replica
  // has stored.
  return { nodes, writers: nodes.includes(self) ? [...groups, [self]] : groups, readers: [] }
}

/** The replicas that the requests of a scope use. Partitions with the same replicas share a replica plan. */
export class ReplicaPlan {
  readonly epoch: number
  readonly nodes: readonly string[]
  /**
   * A write must reach its level in each group. While a partition moves, the old replicas are one
   * group and the new ones another.
   */
  readonly groups: readonly number[]
  /** The replicas that a write goes to: all in the sites of the groups. */
  readonly writers: number
  /** Like `groups` and `writers`, for reads. A replica that is still being filled serves none. */
  readonly readGroups: readonly number[]
  readonly readers: number
  /** This node's bit, or 0, and the replicas in its site. */
  readonly self: number
  readonly near: number
  /** The other sites, and those of them that get a write in the background (../site-links.ts). */
  readonly otherSites: readonly SiteReplicas[]
  readonly relayed: readonly SiteReplicas[]
  /** All positions in the order in which to ask them: this node, then the readers, the nearest first. */
  readonly order: readonly number[]
  readonly #receipts = new Map<number, ByteRange>()

  constructor(replicaMap: ReplicaMap, self: string, scope: PlanScope, { nodes, writers, readers }: Placed) {
    const siteOf = (node: string): string => replicaMap.siteOf(node)
    const bySite = Map.groupBy(nodes, siteOf)
    const near = bySite.get(siteOf(self)) ?? []
    const asked = new Set(nodesOf(writers).map(siteOf))
    this.epoch = replicaMap.epoch
    this.nodes = nodes
    this.groups = writers.map((group) => maskOf(nodes, group))
    this.writers = maskOf(
      nodes,
      nodes.filter((node) => asked.has(siteOf(node))),
    )
    this.readers = maskOf(nodes, readers)
    this.readGroups =
      scope === 'everySite'
        ? [...Map.groupBy(readers, siteOf).values()].map((group) => maskOf(nodes, group))
        : [this.readers]
    this.self = nodes.includes(self) ? maskOf(nodes, [self]) : 0
    this.near = maskOf(nodes, near)
    this.order = [...new Set([...nodesIn(nodes, this.self), ...readers, ...nodes])].map((node) => nodes.indexOf(node))
    bySite.delete(siteOf(self))
    // This node's place among the replicas of its site decides which relay it tries first.
    const rank = near.filter((node) => node < self).length
    this.otherSites = [...bySite].map(([site, replicas]) => {
      const sorted = replicas.toSorted()
      return { target: targetOfSite(site), nodes: sorted.map((_, at) => sorted[(at + rank) % sorted.length]!) }
    })
    // A record that came from another site must not be sent back, or on to a third one.
    this.relayed = scope === 'relay' ? [] : this.otherSites.filter(({ nodes: [node] }) => !asked.has(siteOf(node!)))
  }

  /** In the scope `strong`: the replicas that may lead. The lowest position is the preferred one. */
  get candidates(): number {
    return this.readers & this.writers
  }

  /**
   * Returns the first position of a mask to ask, or -1. Nodes of `stalled` come last. Those of
   * `straggling` come last in this site, but still before other sites.
   */
  firstOf(mask: number, stalled: number, straggling = 0): number {
    let wanted = mask & ~stalled || mask
    if ((wanted & straggling) !== 0) wanted = (wanted & this.near || wanted) & ~straggling || wanted
    for (let at = 0; at < this.order.length; at++) if (hasPosition(wanted, this.order[at]!)) return this.order[at]!
    return -1
  }

  /** Returns the receipt for the acks of replicas, out of the replicas in `of`. */
  receiptOf(of: number, acks: number, durable: number, isDegraded: boolean, repaired = 0): ByteRange {
    // The cache key packs all arguments into one number. It is a small integer, which needs no
    // allocation, if all acks are durable. It has 20 bits for `acks`, so a receipt with higher
    // positions is not cached.
    const key = ((acks & ~durable) * 2 ** 20 + acks) * 1024 + 32 * countOf(of) + 2 * repaired + Number(isDegraded)
    const known = acks < 2 ** 20 ? this.#receipts.get(key) : undefined
    if (known !== undefined) return known
    const acked = receiptNodes(this.nodes, this.order, acks, durable)
    const receipt = encodeReceipt(this.epoch, countOf(of), repaired, isDegraded, acked)
    if (this.#receipts.size < receiptsMax && acks < 2 ** 20) this.#receipts.set(key, receipt)
    return receipt
  }
}

/** Maximum number of receipts that a replica plan keeps. */
const receiptsMax = 16

const scopeCount = 4

/** Returns a number below `scopeCount` that no other scope has. */
function indexOfScope(scope: PlanScope): number {
  if (scope === 'site') return 0
  if (scope === 'strong') return 1
  return scope === 'relay' ? 2 : 3
}

export class ReplicaPlans {
  readonly #self: string
  readonly #replicaMap: () => ReplicaMap
  #epoch = -1
  /** By scope and partition. */
  #known: (ReplicaPlan | undefined)[] = []
  readonly #byNodes = new Map<string, ReplicaPlan>()
  /** By `ReplicaMap.placementOf`. Unlike replica plans, these outlast an epoch. */
  readonly #placed = new WeakMap<object, Partial<Record<PlanScope, { placed: Placed; name: string }>>>()
  readonly #minEpochs = new Uint32Array(Limits.partitions)
  readonly #isHeld = new Uint8Array(Limits.partitions)
  readonly #refusingRelays = new Set<string>()

  constructor(self: string, replicaMap: () => ReplicaMap) {
    this.#self = self
    this.#replicaMap = replicaMap
  }

  /** Returns the replica plan of a partition in the current epoch. */
  of(partition: number, scope: PlanScope): ReplicaPlan {
    const replicaMap = this.#replicaMap()
    if (replicaMap.epoch !== this.#epoch) {
      this.#epoch = replicaMap.epoch
      this.#known = new Array(scopeCount * Limits.partitions).fill(undefined)
      this.#byNodes.clear()
      this.#refusingRelays.clear()
    }
    const at = indexOfScope(scope) * Limits.partitions + partition
    this.#known[at] ??= this.#add(replicaMap, partition, scope)
    return this.#known[at]
  }

  #add(replicaMap: ReplicaMap, partition: number, scope: PlanScope): ReplicaPlan {
    const key = replicaMap.placementOf?.(partition) ?? {}
    const byScope = this.#placed.get(key) ?? {}
    if (byScope[scope] === undefined) {
      const placed = placedIn(replicaMap, this.#self, partition, scope)
      byScope[scope] = { placed, name: scope + JSON.stringify(placed) }
      this.#placed.set(key, byScope)
    }
    const { placed, name } = byScope[scope]
    const plan = this.#byNodes.get(name) ?? new ReplicaPlan(replicaMap, this.#self, scope, placed)
    this.#byNodes.set(name, plan)
    this.#minEpochs[partition] = replicaMap.epochsAt(partition).minEpoch
    this.#isHeld[partition] = replicaMap.holds(partition) ? 1 : 0
    return plan
  }

  /**
   * Like `ReplicaMap.epochsAt(partition).minEpoch`, without allocating. Here and in `holds`, `of`
   * is called only to fill the cache for the current epoch.
   */
  minEpochOf(partition: number): number {
    this.of(partition, 'site')
    return this.#minEpochs[partition]!
  }

  changedAt(partition: number): number {
    return this.#replicaMap().changedAt(partition)
  }

  holds(partition: number): boolean {
    this.of(partition, 'site')
    return this.#isHeld[partition] === 1
  }

  /**
   * Returns the replica of another site that gets a write for all of them. Each `attempt` starts
   * the search at another replica. The fastest one is taken, and a refusing one counts as stalled.
   */
  relayOf({ nodes }: SiteReplicas, attempt = 0): string | undefined {
    const replicaMap = this.#replicaMap()
    let best: string | undefined
    let bestRank = Number.POSITIVE_INFINITY
    for (let at = 0; at < nodes.length && bestRank > 0; at++) {
      const node = nodes[(at + attempt) % nodes.length]!
      if (!replicaMap.isAlive(node)) continue
      const rank = speedRanks[this.#refusingRelays.has(node) ? 'stalled' : replicaMap.speedOf(node)]
      if (rank >= bestRank) continue
      best = node
      bestRank = rank
    }
    return best
  }

  /** Avoids a relay that refused a record, until all others have refused too. Returns whether another is left. */
  avoidRelay({ nodes }: SiteReplicas, relay: string): boolean {
    this.#refusingRelays.add(relay)
    if (nodes.some((node) => this.#replicaMap().isAlive(node) && !this.#refusingRelays.has(node))) return true
    for (const node of nodes) this.#refusingRelays.delete(node)
    return false
  }

  /** Returns the error for the first group in which `acks` do not meet a level. */
  notMet(
    nodes: readonly string[],
    groups: readonly number[],
    level: number,
    acks: number,
    outcome: Outcome,
    refusals?: readonly ReplicaRefusal[],
  ): SunwiseError {
    const replicaMap = this.#replicaMap()
    const group = groups.find((each) => !meetsLevel([each], level, acks)) ?? groups[0]!
    const [site, ...others] = new Set(nodesIn(nodes, group).map((node) => replicaMap.siteOf(node)))
    const where = others.length === 0 && site !== replicaMap.siteOf(this.#self) ? site : undefined
    const needed = acksOfLevel(level, countOf(group))
    const error = quorumNotMet(needed, countOf(group & acks), countOf(group), outcome, refusals, where)
    // At the other levels, only a strong bucket needs another site.
    return withSiteAdvice(error, replicaMap, nodesIn(nodes, group), level < eachLevel)
  }
}
