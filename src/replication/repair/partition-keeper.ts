/**
 * Tracks which partitions this node holds under the topology, and how far it is with each change:
 *
 * - tracked: its shards keep clocks for partitions shared with other nodes, before they accept data
 *   of these partitions from them.
 * - settled: all earlier requests to its shards have ended. From then on the node uses the epoch
 *   and reports this.
 * - compared: its partitions are compared with the other replicas, starting with those that a move
 *   waits for. A node without data of a partition leaves this to those that have data.
 * - left over: it hands over the data of partitions that it no longer holds. This also works if the
 *   node was away for the whole move.
 * - dropped: it deletes left-over data once a majority of the new replicas was compared with it,
 *   after all earlier requests here had ended.
 * - lost: a partition that lost data (lost-partitions.ts, storage/tables/damaged-partitions.ts)
 *   answers nothing until it was compared with all other replicas. After a start, this happens at
 *   once for partitions that may have data. The others follow on demand or one by one.
 *
 * The class has no thread: `adopt` and `tick` drive it.
 */

import { plantedBug } from '../../base/planted-bug.ts'
import { type MoveProgress, workOf } from '../../cluster/topology/moves.ts'
import { majorityOf } from '../../cluster/topology/paxos.ts'
import { readSet, replicasOf } from '../../cluster/topology/replica-sets.ts'
import { type PartitionState, replicaCountsOf, type Topology } from '../../cluster/topology/topology.ts'
import { CompareVerb, Trace } from '../../shard/command.ts'
import type { LocalReplica } from '../replica/local-replica.ts'
import type { ComparedPartition, ComparedPartitions, WantedPartition } from './exchanges.ts'
import type { LostPartitions } from './lost-partitions.ts'

export type PartitionKeeperOptions = {
  readonly self: string
  readonly replica: Pick<
    LocalReplica,
    | 'track'
    | 'drop'
    | 'underWay'
    | 'compare'
    | 'neighboursOf'
    | 'isTouched'
    | 'touch'
    | 'isResyncing'
    | 'isUnheldDamage'
  >
  readonly lost: LostPartitions
  /**
   * Returns the epoch in which the last exchange began that gave the peer all data of this node
   * (`isGiven`), or this node all data of the peer. 0: none.
   */
  readonly exchangedIn: (partition: number, peer: string, isGiven: boolean) => number
  /** Called when a partition that lost data should be compared first. */
  readonly bringUp: (partition: number) => void
  /** Whether the partition is being compared with a peer. */
  readonly isCompared: (partition: number) => boolean
  /** Whether the whole partition is being copied to this node. It is compared afterwards. */
  readonly isFilling: (partition: number) => boolean
  /** Called when a partition's data is dropped, so that earlier comparisons no longer count. */
  readonly forget: (partition: number) => void
}

/**
 * What this node has of a partition that its shards start to track: everything ever written,
 * nothing yet, or nothing any more.
 */
type Had = 'all' | 'nothing' | 'lost'

const answerMs = 1000
/** Maximum number of recoveries of lost data that begin per tick. */
const lostPerTick = 2
/** Ticks between two checks of the partitions that are not held. */
const ticksPerLook = 16
/** Ticks after which a node that knows of no other member counts as the only one. */
const ticksAlone = 400
/** Partitions checked per tick, for lost data and for data of earlier runs. */
const looksPerTick = 64
const nothing = new Uint8Array(0)
const noOthers = Uint8Array.of(1)
const notHeld = Uint8Array.of(2)
const notWaitedFor = Uint8Array.of(3)

export class PartitionKeeper implements ComparedPartitions {
  readonly #options: PartitionKeeperOptions
  #topology: Topology | undefined
  #held: readonly ComparedPartition[] = []
  /** The held partitions that a move waits for. */
  #waitedFor: readonly WantedPartition[] = []
  /** Partitions that only this node holds. */
  #alone: readonly number[] = []
  readonly #others = new Map<number, readonly string[]>()
  /** Other nodes that hold any of these partitions. */
  partners: ReadonlySet<string> = new Set()
  readonly #tracked = new Set<number>()
  /** Partitions tracked before a shard restarted, until the shard knows them again. */
  readonly #trackedBefore = new Set<number>()
  #untracked: { readonly partition: number; readonly had: Had }[] = []
  /** The untracked partitions that lost their data. */
  #lostUntracked: ReadonlySet<number> = new Set()
  #isTracking = false
  #before: ReadonlySet<object> = new Set()
  /**
   * Partitions that are no longer held but still have data here. The value is the epoch from which
   * hand-over exchanges count.
   */
  readonly #leftOver = new Map<number, number>()
  /** The left-over partitions that the shards were told to drop. */
  readonly #dropping = new Set<number>()
  #isDropping = false
  /** How often each partition was dropped in this run. */
  readonly #drops = new Map<number, number>()
  /** The next partition to check for data after a start. */
  #nextLook = 0
  #isLooking = false
  /** Number of pending `isWhole` requests to shards. */
  #asking = 0
  #ticks = 0
  /** Position in `#held` for finding lost data. */
  #nextLost = 0
  #epoch = 0

  constructor(options: PartitionKeeperOptions) {
    this.#options = options
  }

  /** Switches to another epoch. Everything after this call belongs to it. */
  adopt(topology: Topology, before: Topology | undefined): void {
    const { self, replica } = this.#options
    this.#topology = topology
    this.#untracked = []
    const held: ComparedPartition[] = []
    const waitedFor: WantedPartition[] = []
    const alone: number[] = []
    const counts = replicaCountsOf(topology)
    for (const [partition, state] of topology.partitions.entries()) {
      const holders = replicasOf(state, 'stability')
      const isHolder = holders.includes(self)
      if (!isHolder) {
        const was = before?.partitions[partition]
        const isKnown = this.#tracked.has(partition) || this.#trackedBefore.delete(partition)
        if (was !== undefined && replicasOf(was, 'stability').includes(self) && isKnown) {
          // In the clean-up stage, some of the data may already have been handed over.
          this.#leftOver.set(partition, was.stage === 'cleanUp' ? was.since : topology.epoch)
        }
        continue
      }
      this.#leftOver.delete(partition)
      this.#dropping.delete(partition)
      const others = holders.filter((other) => other !== self)
      if (others.length === 0) {
        alone.push(partition)
        continue
      }
      if (!this.#tracked.has(partition)) {
        const had = this.#hadOf(partition, state)
        this.#untracked.push({ partition, had })
        if (had === 'all') replica.touch(partition)
      }
      const work = workOf(state, self, counts)
      held.push({ partition, others })
      if (work !== undefined)
        waitedFor.push({ partition, work, since: state.since, isHandingOver: state.stage === 'cleanUp' })
    }
    this.#held = held
    this.#alone = alone
    this.#waitedFor = waitedFor
    this.#others.clear()
    for (const { partition, others } of held) this.#others.set(partition, others)
    this.partners = new Set(held.flatMap(({ others }) => others))
    this.#lostUntracked = new Set(this.#untracked.flatMap(({ partition, had }) => (had === 'lost' ? [partition] : [])))
    this.#before = replica.underWay()
    this.#track()
  }

  #hadOf(partition: number, state: PartitionState): Had {
    const { self, lost } = this.#options
    // A node outside the read set is filled before it is read from. A sole reader has no replica to
    // restore data from.
    const readers = readSet(state)
    BUG: if (plantedBug === 'trusts an old copy of a former sole node' && state.old.join() === self) return 'all'
    if (lost.has(partition) && readers.length > 1 && readers.includes(self)) return 'lost'
    // The only replica has everything ever written to the partition.
    return state.old.length === 1 && state.old[0] === self ? 'all' : 'nothing'
  }

  /** Whether a partition lost its data here and its shard does not know this yet. */
  isLost(partition: number): boolean {
    return this.#lostUntracked.has(partition) && !this.#tracked.has(partition)
  }

  /**
   * Tells the shards again which partitions have replicas elsewhere. Call this after a shard
   * restarted.
   */
  trackAnew(): void {
    const topology = this.#topology
    if (topology === undefined) return
    for (const partition of this.#tracked) this.#trackedBefore.add(partition)
    this.#tracked.clear()
    this.adopt(topology, topology)
  }

  get held(): readonly ComparedPartition[] {
    return this.#held
  }

  /**
   * Some of these have no clock, because no other node ever held them. Their shards do not answer
   * exchanges, and they forget deletes without agreement.
   */
  get alone(): readonly number[] {
    return this.#alone.filter((partition) => this.isTouched(partition))
  }

  isTouched(partition: number): boolean {
    return this.#options.replica.isTouched(partition)
  }

  /**
   * True if every majority with the lost node, for each replica count of a bucket, also has a node
   * accepted by `others`.
   */
  canSpare(partition: number, lost: string, others: (node: string) => boolean): boolean {
    const topology = this.#topology!
    const state = topology.partitions[partition]!
    const isGoing = topology.members.some(
      ({ nodeId, state, replaces }) => replaces === lost || (nodeId === lost && state === 'leaving'),
    )
    if (!isGoing) return false
    return replicaCountsOf(topology).every((count) =>
      [state.old, state.new]
        .map((group) => group.slice(0, count))
        .every(
          (group) => !group.includes(lost) || group.filter(others).length > group.length - majorityOf(group.length),
        ),
    )
  }

  /** Whether all partitions were checked for data since the start. */
  get hasLooked(): boolean {
    return !this.#isLooking && this.#nextLook >= (this.#topology?.partitions.length ?? Number.POSITIVE_INFINITY)
  }

  isFilling(partition: number): boolean {
    return this.#options.isFilling(partition)
  }

  othersOf(partition: number): readonly string[] {
    return this.#others.get(partition) ?? []
  }

  /** Partitions that a move waits for, and those to hand over. */
  get wanted(): readonly WantedPartition[] {
    const waitedFor = this.#waitedFor.filter(({ partition }) => !this.isFilling(partition))
    if (this.#leftOver.size === 0) return waitedFor
    const leftOver = [...this.#leftOver].flatMap(([partition, since]) => {
      if (this.#dropping.has(partition)) return []
      const others = replicasOf(this.#topology!.partitions[partition]!, 'write')
      return [{ partition, work: [{ others, needed: majorityOf(others.length) }], since, isHandingOver: true }]
    })
    return [...waitedFor, ...leftOver]
  }

  /** Partitions with data that is not yet handed over. */
  get leftOver(): readonly number[] {
    return [...this.#leftOver.keys()]
  }

  /**
   * Number of held partitions that lost data and have not recovered it from other replicas yet.
   * Until then this data has too few replicas.
   */
  get resyncing(): number {
    return this.#held.filter(({ partition }) => this.#options.replica.isResyncing(partition)).length
  }

  /**
   * Changes whenever a partition is dropped. Earlier statements of this node about it are then
   * void.
   */
  dropsOf(partition: number): number {
    return this.#drops.get(partition) ?? 0
  }

  /** The latest epoch in which this node has settled: all earlier requests have ended. 0: none. */
  get epoch(): number {
    return this.#epoch
  }

  get progress(): MoveProgress {
    return { epoch: this.#epoch, isDone: this.#epoch === this.#topology?.epoch && this.#isDone() }
  }

  /** Call this every 20 to 100 ms. */
  tick(): void {
    const topology = this.#topology
    if (topology === undefined) return
    this.#track()
    if (this.#before.size > 0) {
      const now = this.#options.replica.underWay()
      this.#before = new Set([...this.#before].filter((request) => now.has(request)))
    }
    if (this.#untracked.length === 0 && this.#before.size === 0) this.#epoch = topology.epoch
    this.#look(topology)
    this.#bringUpNext()
    if (++this.#ticks % ticksPerLook === 0) this.#giveUpUnheld(topology)
    this.#forgetLost()
    BUG: if (plantedBug === 'never hands over partitions that moved away') this.#leftOver.clear()
    this.#endHandingOver(topology)
  }

  #isDone(): boolean {
    return this.#waitedFor.every(({ partition, work, since, isHandingOver }) =>
      work.every(({ others, needed }) => this.#exchanged(partition, others, since, isHandingOver) >= needed),
    )
  }

  /** Returns the number of these nodes with an exchange that began in epoch `since` or later. */
  #exchanged(partition: number, others: readonly string[], since: number, isGiven: boolean): number {
    return others.filter((other) => this.#options.exchangedIn(partition, other, isGiven) >= since).length
  }

  /** Makes the shards keep clocks for new partitions. Retries later if the log has no room. */
  #track(): void {
    if (this.#isTracking || this.#untracked.length === 0) return
    const { had } = this.#untracked[0]!
    const group = this.#untracked.filter((each) => each.had === had)
    this.#isTracking = true
    this.#options.replica.track(
      group.map(({ partition }) => partition),
      had !== 'all',
      answerMs,
      (error) => {
        this.#isTracking = false
        if (error !== undefined) return
        const topology = this.#topology!
        for (const { partition } of group) {
          this.#tracked.add(partition)
          this.#trackedBefore.delete(partition)
          const holders = replicasOf(topology.partitions[partition]!, 'stability')
          // The partition was taken away meanwhile, and data may have arrived.
          if (!holders.includes(this.#options.self)) this.#leftOver.set(partition, topology.epoch)
        }
        this.#untracked = this.#untracked.filter(({ partition }) => !this.#tracked.has(partition))
      },
      had === 'lost',
    )
  }

  /**
   * Starts to compare held partitions that lost data, in turn, even if no request needs them. This
   * must be soon. If another node is lost first, nobody knows whether it had data that exists
   * nowhere else.
   */
  #bringUpNext(): void {
    const { replica, bringUp } = this.#options
    let begun = 0
    const looks = Math.min(looksPerTick, this.#held.length)
    for (let passed = 0; passed < looks && begun < lostPerTick; passed++) {
      const { partition } = this.#held[this.#nextLost++ % this.#held.length]!
      if (!replica.isResyncing(partition)) continue
      bringUp(partition)
      begun++
    }
  }

  /**
   * Gives up lost data of partitions that this node does not hold. It has at most hints for them.
   * No other replica restores that data, and its damage must not keep merges from writing clean
   * tables.
   */
  #giveUpUnheld({ partitions }: Topology): void {
    const { replica, self } = this.#options
    if (this.#untracked.length > 0 || this.#asking > 0) return
    const isLooked = this.hasLooked
    for (const [partition, state] of partitions.entries()) {
      const isGivenUp = replica.isUnheldDamage(partition)
      const isLeft = isLooked && !this.#leftOver.has(partition) && replica.isResyncing(partition)
      if (!(isGivenUp || isLeft) || replicasOf(state, 'stability').includes(self)) continue
      this.#ask(partition, isGivenUp ? notHeld : notWaitedFor, false)
    }
  }

  /**
   * Removes partitions from the lost ones when their data is back, when a move fills them, or when
   * no other node can restore them.
   */
  #forgetLost(): void {
    const { lost, replica } = this.#options
    if (this.#untracked.length > 0 || this.#asking > 0) return
    // An old copy of the files may be from a time without other members. By now this node would
    // have learned of them.
    const isSure = this.#ticks > ticksAlone
    for (const partition of this.#alone) {
      if (replica.isResyncing(partition) || (isSure && lost.has(partition))) this.#ask(partition, noOthers, isSure)
    }
    for (const partition of lost.all) {
      BUG: if (plantedBug === 'forgets a loss in a restart' && this.#tracked.has(partition)) lost.delete(partition)
      if (this.#tracked.has(partition) && !replica.isResyncing(partition)) this.#ask(partition, nothing, true)
    }
  }

  #ask(partition: number, payload: Uint8Array, isSure: boolean): void {
    const { lost, replica } = this.#options
    if (this.#asking >= looksPerTick) return
    this.#asking++
    replica.compare(CompareVerb.isWhole, partition, payload, answerMs, (_error, isWhole) => {
      this.#asking--
      if (isSure && isWhole?.[0] === 1) lost.delete(partition)
    })
  }

  /** After a start, finds the partitions that have data here, including those no longer held. */
  #look({ partitions, epoch }: Topology): void {
    const { replica } = this.#options
    // A partition without a clock would look as if no other node ever held it. All of it would then
    // be compared for nothing.
    if (this.#untracked.length > 0) return
    if (this.#isLooking || this.#nextLook >= partitions.length) return
    const first = this.#nextLook
    const neighbours = replica.neighboursOf(first, looksPerTick)
    const asked = neighbours.filter((partition) => !replica.isTouched(partition))
    this.#nextLook = first + neighbours.length
    if (asked.length === 0) return
    this.#isLooking = true
    const [from] = asked
    const count = asked.at(-1)! - from! + 1
    replica.compare(CompareVerb.trace, from!, Uint8Array.of(count), answerMs, (_error, traces) => {
      this.#isLooking = false
      if (traces === undefined) {
        this.#nextLook = Math.min(this.#nextLook, first)
        return
      }
      for (const partition of asked) this.#noteTrace(partition, traces[partition - from!]!, epoch)
    })
  }

  #noteTrace(partition: number, trace: number, epoch: number): void {
    const { replica, self } = this.#options
    const isHeld = replicasOf(this.#topology!.partitions[partition]!, 'stability').includes(self)
    if (trace === Trace.alone) return isHeld ? replica.touch(partition) : undefined
    if (trace === Trace.untouched) return
    if (isHeld && replica.isResyncing(partition)) this.#options.bringUp(partition)
    if (trace !== Trace.touched) return
    replica.touch(partition)
    this.#tracked.add(partition)
    if (!isHeld) this.#leftOver.set(partition, epoch)
  }

  /**
   * Drops data that was handed over. Not during an exchange, which would take the missing data for
   * deleted.
   */
  #endHandingOver({ partitions }: Topology): void {
    if (this.#dropping.size === 0) {
      for (const [partition, since] of this.#leftOver) {
        const others = replicasOf(partitions[partition]!, 'write')
        const isDone = this.#exchanged(partition, others, since, true) >= majorityOf(others.length)
        if (!isDone || this.#options.isCompared(partition)) continue
        // If this node gets the partition back before the drop ends, it starts from nothing.
        this.#dropping.add(partition)
        this.#tracked.delete(partition)
        this.#options.lost.delete(partition)
        this.#drops.set(partition, this.dropsOf(partition) + 1)
        this.#options.forget(partition)
      }
    }
    if (this.#dropping.size > 0 && !this.#isDropping) this.#drop([...this.#dropping])
  }

  /**
   * Repeats the request until the drop is on stable storage. Otherwise a crash may bring data back.
   */
  #drop(partitions: readonly number[]): void {
    this.#isDropping = true
    this.#options.replica.drop(partitions, answerMs, (error) => {
      this.#isDropping = false
      if (error !== undefined) return
      for (const partition of partitions) if (this.#dropping.delete(partition)) this.#leftOver.delete(partition)
    })
  }
}
