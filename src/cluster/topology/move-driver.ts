/**
 * Advances partition moves from stage to stage, as soon as the nodes are ready. One node drives
 * them: the first voter that responds. If two nodes consider themselves the driver, that does no
 * harm, because each transition names the stage that it starts from.
 *
 * Before a transition the driver waits for:
 *
 *   barrier    every affected node that responds uses the epoch of the current stage, and so does a
 *              majority of each group of replicas. From then on no request can succeed two stages
 *              behind, or behind a fence (replica-sets.ts), because too few replicas accept it
 *   streaming  also, every new replica has exchanged its data with a majority of the old ones since
 *              this stage began. At least one of these has each write that a quorum accepted
 *              earlier
 *   cleanUp    also, every node that has lost the partition has handed over its data to a majority
 *              of the new replicas. A node that does not respond does so when it comes back
 *
 * A node responds to the driver at once, and again when it has made progress. So a stage takes only
 * as long as its work. The driver repeats its queries only because messages may be lost.
 *
 * The size of a wave depends on how long the data of the one before took (`WaveSize`).
 *
 * A partition that needs a node that does not respond stays where it is, while others move. If a
 * node falls silent during a move, the wave is rolled back after a while. Once reads go to the new
 * replicas this is impossible. Then the wave waits until the node responds or is removed by force.
 * If nothing could move for that same while, joins and removals finish member by member. Otherwise
 * one partition without a majority would keep all later nodes from voting.
 *
 * A partition whose new replica lacks space stays too. If the space runs out during a wave, the
 * wave is rolled back at once, which returns the space and lets later changes be planned. When
 * nothing else can move, partitions that lack a replica go to other nodes (redirects.ts).
 *
 * The object has no thread, clock or socket of its own: `receive` and `tick` drive it.
 */

import type { Decoded } from '../../base/codec.ts'
import { ClusterLimits } from '../../config.ts'
import { moveCodec } from './move-messages.ts'
import {
  abortMoves,
  advanceMoves,
  beginMoves,
  canRollBack,
  isMajorityAt,
  type MoveProgress,
  missingOf,
  receiversOf,
  stageOfMoves,
  unsettledOf,
  workOf,
} from './moves.ts'
import type { ChangeDone, TopologyChange } from './proposals.ts'
import { beginRedirectedMoves } from './redirects.ts'
import { type SiteOf, siteLookupOf } from './sites.ts'
import { isRefusal, type PartitionState, type Stage, type Topology, type TopologyRefusal } from './topology.ts'
import { finish, finishUnblocked } from './transitions.ts'

/**
 * Number of partitions in the first wave of moves, and the minimum for later ones. Small waves
 * keep barriers short and aborts cheap.
 */
const movingPartitionsMin = 64

export type MoveDriverOptions = {
  readonly nodeId: string
  readonly topology: () => Topology | undefined
  /** Returns this node's progress. */
  readonly progress: () => MoveProgress
  readonly isAlive: (nodeId: string) => boolean
  /** Proposes a change to the topology log. */
  readonly change: (apply: TopologyChange, done: ChangeDone) => void
  readonly send: (nodeId: string, bytes: Uint8Array) => void
  readonly parameters?: Partial<MoveParameters>
}

export type MoveParameters = {
  /** Interval between requests for the nodes' progress. */
  readonly requestIntervalMs: number
  /** Moves that have waited this long for a silent node are rolled back. */
  readonly abortAfterMs: number
}

const moveDefaults: MoveParameters = { requestIntervalMs: 200, abortAfterMs: 60_000 }

/** After a request from the driver, this node reports its progress for this many intervals. */
const reportIntervals = 10

/** Whether a node drives the moves and the healing: it is the first voter that it can reach. */
export function isDriver({ voters }: Topology, nodeId: string, isAlive: (nodeId: string) => boolean): boolean {
  return voters.find((voter) => voter === nodeId || isAlive(voter)) === nodeId
}

/** Returns the partitions of `before` with the lists to which they move in `begun`. */
function waveOf(before: Topology, begun: Topology | TopologyRefusal): readonly PartitionState[] {
  if (isRefusal(begun)) return []
  return begun.partitions.flatMap((each, index) =>
    each.stage === 'stable' ? [] : { ...before.partitions[index]!, new: each.new },
  )
}

function isSame(a: MoveProgress | undefined, b: MoveProgress): boolean {
  return a !== undefined && a.epoch === b.epoch && a.isDone === b.isDone && a.lacksSpace === b.lacksSpace
}

export class MoveDriver {
  readonly #options: MoveDriverOptions
  readonly #parameters: MoveParameters
  readonly #reported = new Map<string, MoveProgress>()
  /** Replaced when nothing is left to move, or another node drives. The next moves may be very different. */
  #waveSize = new WaveSize()
  #nextRequestMs = 0
  /** Whether some node has made progress since the moves were last examined. */
  #hasProgress = false
  /** The node that last requested progress, the last report sent to it, and when reports stop. */
  #driver: { readonly nodeId: string; readonly reported: MoveProgress; untilMs: number | undefined } | undefined
  #isChanging = false
  /** Since when the moves in progress have been waiting for a node that does not respond. */
  #silentSinceMs: number | undefined
  /** A topology in which nothing can move because of these nodes. It is not examined again until that changes. */
  #stuck: { readonly topology: Topology; readonly causes: string } | undefined
  /** Since when nothing could move. */
  #stuckSinceMs: number | undefined

  constructor(options: MoveDriverOptions) {
    this.#options = options
    this.#parameters = { ...moveDefaults, ...options.parameters }
  }

  /** The progress that each node has reported. Empty unless this node drives the moves. */
  get reported(): ReadonlyMap<string, MoveProgress> {
    return this.#reported
  }

  /** Takes a message from another node about moves. Returns false if it is unreadable. */
  receive(from: string, bytes: Uint8Array): boolean {
    const message = moveCodec.decode(bytes)
    if (message !== undefined) this.#onMessage(from, message)
    return message !== undefined
  }

  #onMessage(from: string, message: Decoded<typeof moveCodec>): void {
    if (message.type === 'request') return this.#report(from, this.#options.progress())
    const before = this.#reported.get(from)
    this.#reported.set(from, message.progress)
    if (!isSame(before, message.progress)) this.#hasProgress = true
  }

  #report(driver: string, progress: MoveProgress): void {
    this.#driver = { nodeId: driver, reported: progress, untilMs: undefined }
    if (driver !== this.#options.nodeId) this.#options.send(driver, moveCodec.encode({ type: 'response', progress }))
    else if (!isSame(this.#reported.get(driver), progress)) {
      this.#reported.set(driver, progress)
      this.#hasProgress = true
    }
  }

  /** Sends the driver this node's progress, if the driver has asked for it recently. */
  #sendProgress(nowMs: number): void {
    const driver = this.#driver
    if (driver === undefined) return
    driver.untilMs ??= nowMs + reportIntervals * this.#parameters.requestIntervalMs
    const progress = this.#options.progress()
    if (nowMs >= driver.untilMs) this.#driver = undefined
    else if (!isSame(driver.reported, progress)) this.#report(driver.nodeId, progress)
  }

  /** Called every 20 to 100 ms. */
  tick(nowMs: number): void {
    this.#sendProgress(nowMs)
    const isDue = nowMs >= this.#nextRequestMs
    if (!isDue && !this.#hasProgress) return
    this.#hasProgress = false
    if (isDue) this.#nextRequestMs = nowMs + this.#parameters.requestIntervalMs
    const { nodeId, isAlive } = this.#options
    const topology = this.#options.topology()
    if (topology === undefined || !isDriver(topology, nodeId, isAlive)) {
      this.#stuckSinceMs = undefined
      this.#reported.clear()
      this.#waveSize = new WaveSize()
      return
    }
    const moving = unsettledOf(topology)
    if (moving.length === 0) return this.#finish(topology)
    const members = new Set(topology.members.map((member) => member.nodeId))
    for (const known of this.#reported.keys()) if (!members.has(known)) this.#reported.delete(known)
    if (isDue) this.#report(nodeId, this.#options.progress())
    for (const member of members) {
      if (isDue && member !== nodeId && isAlive(member))
        this.#options.send(member, moveCodec.encode({ type: 'request', epoch: topology.epoch }))
    }
    this.#drive(topology, moving, nowMs)
  }

  #drive(topology: Topology, moving: readonly PartitionState[], nowMs: number): void {
    const { wave } = topology
    if (wave === 0) return this.#begin(topology, moving, nowMs)
    const from = stageOfMoves(topology)
    // Only some of the planned partitions are moving now.
    const inWave = moving.filter(({ stage }) => stage !== 'stable')
    const concerned = [...new Set(inWave)]
    const hasCopiedMuch = this.#reported.values().some((each) => each.epoch === topology.epoch && each.hasCopiedMuch)
    this.#waveSize.trackMoves(topology, inWave.length, hasCopiedMuch, nowMs)
    const isResponsive = this.#responsiveNodes(topology)
    const siteOf = siteLookupOf(topology)
    if (concerned.some(this.#needsSpace)) return this.#change((each) => abortMoves(each, wave))
    if (canRollBack(from) && concerned.some((partition) => missingOf(partition, isResponsive, siteOf).length > 0)) {
      this.#silentSinceMs ??= nowMs
      if (nowMs - this.#silentSinceMs >= this.#parameters.abortAfterMs) this.#change((each) => abortMoves(each, wave))
      return
    }
    this.#silentSinceMs = undefined
    const isReady = (partition: PartitionState): boolean =>
      this.#isPassed(partition, isResponsive, siteOf) && this.#isDone(topology, partition, isResponsive)
    if (concerned.every(isReady)) this.#change((each) => advanceMoves(each, { wave, from }))
  }

  /**
   * Starts the next wave. It contains only partitions that need no silent or full node, because
   * others would hold up the whole wave.
   */
  #begin(topology: Topology, planned: readonly PartitionState[], nowMs: number): void {
    this.#silentSinceMs = undefined
    const size = this.#waveSize.next(nowMs)
    const isResponsive = this.#responsiveNodes(topology)
    const siteOf = siteLookupOf(topology)
    const canMove = (partition: PartitionState): boolean =>
      missingOf(partition, isResponsive, siteOf).length === 0 && !this.#needsSpace(partition)
    const causes = topology.members.map(({ nodeId }) => [isResponsive(nodeId), this.#lacksSpace(nodeId)]).join()
    if (this.#stuck?.topology === topology && this.#stuck.causes === causes)
      return this.#finishUnblocked(topology, nowMs)
    const canReceive = (nodeId: string): boolean => isResponsive(nodeId) && !this.#lacksSpace(nodeId)
    const isRedirected = !planned.some(canMove) && planned.some(this.#needsSpace)
    const begin: TopologyChange = (each) =>
      isRedirected
        ? beginRedirectedMoves(each, size, canMove, { isLacking: this.#lacksSpace, canReceive })
        : beginMoves(each, size, canMove)
    const able = isRedirected ? waveOf(topology, begin(topology)) : [...new Set(planned)].filter(canMove)
    this.#stuck = able.length === 0 ? { topology, causes } : undefined
    if (able.length > 0) this.#stuckSinceMs = undefined
    if (able.length > 0 && able.every((partition) => this.#isPassed(partition, isResponsive, siteOf)))
      this.#change(begin)
  }

  /** Completes joins and removals once nothing is left to move for them. */
  #finish(topology: Topology): void {
    this.#stuckSinceMs = undefined
    this.#waveSize = new WaveSize()
    // A node may have lost its space by the time of the next move.
    this.#reported.clear()
    if (topology.members.some(({ state }) => state !== 'normal')) this.#change(finish)
  }

  #finishUnblocked(topology: Topology, nowMs: number): void {
    this.#stuckSinceMs ??= nowMs
    if (nowMs - this.#stuckSinceMs < this.#parameters.abortAfterMs) return
    this.#stuckSinceMs = undefined
    const apply: TopologyChange = (each) => {
      const isResponsive = this.#responsiveNodes(each)
      return finishUnblocked(each, (nodeId) => isResponsive(nodeId) && !this.#lacksSpace(nodeId))
    }
    if (!isRefusal(apply(topology))) this.#change(apply)
  }

  readonly #lacksSpace = (nodeId: string): boolean => this.#reported.get(nodeId)?.lacksSpace === true

  readonly #needsSpace = (partition: PartitionState): boolean => receiversOf(partition).some(this.#lacksSpace)

  /** Returns a predicate for whether a node responds. Looks up each node once for all partitions. */
  #responsiveNodes({ members }: Topology): (nodeId: string) => boolean {
    const { nodeId: self, isAlive } = this.#options
    const silent = new Set(members.flatMap(({ nodeId }) => (nodeId === self || isAlive(nodeId) ? [] : [nodeId])))
    return (nodeId) => !silent.has(nodeId)
  }

  /** Whether no request can succeed at a stage before the current one. */
  #isPassed(partition: PartitionState, isResponsive: (nodeId: string) => boolean, siteOf: SiteOf): boolean {
    const { since, old, new: added } = partition
    const goesBy = (nodeId: string): boolean => (this.#reported.get(nodeId)?.epoch ?? 0) >= since
    const isThere = (nodeId: string): boolean => goesBy(nodeId) || !isResponsive(nodeId)
    return old.every(isThere) && added.every(isThere) && isMajorityAt(partition, goesBy, siteOf)
  }

  /** Whether the nodes of a partition have done the work of the current stage. */
  #isDone(topology: Topology, partition: PartitionState, isResponsive: (nodeId: string) => boolean): boolean {
    return [...partition.old, ...partition.new].every((nodeId) => {
      const reported = this.#reported.get(nodeId)
      if (reported !== undefined && reported.epoch === topology.epoch && reported.isDone) return true
      if (partition.stage === 'cleanUp' && !isResponsive(nodeId)) return true
      return workOf(partition, nodeId, siteLookupOf(topology)).length === 0
    })
  }

  #change(apply: TopologyChange): void {
    if (this.#isChanging) return
    this.#isChanging = true
    this.#options.change(apply, () => {
      this.#isChanging = false
      // The reports so far refer to the previous epoch, so query again at once.
      this.#nextRequestMs = 0
    })
  }
}

/**
 * Target duration of a wave. Each has five epochs, and makes its sources compact what has moved away.
 * Its transfers save their progress meanwhile, so a restart does not repeat them.
 */
const waveTargetMs = 60_000
/** The size changes at most by this factor from one wave to the next. */
const changeMax = 4

/** Returns the size of the next wave, after one of `partitions` that took `tookMs`. */
function sizeAfter(partitions: number, tookMs: number): number {
  const change = Math.min(changeMax, Math.max(1 / changeMax, waveTargetMs / Math.max(1, tookMs)))
  return Math.min(ClusterLimits.movingPartitionsMax, Math.max(movingPartitionsMin, Math.floor(partitions * change)))
}

/** Fixed overhead of a wave: the time to decide its epochs and to pass their barriers. */
const waveMs = 1500

/** Estimates how long it takes to move this many partitions wave by wave, if the data of each takes `eachMs`. */
export function durationMsOf(partitions: number, eachMs: number): number {
  let totalMs = 0
  let size: number = movingPartitionsMin
  for (let left = partitions; left > 0; ) {
    const taken = Math.min(size, left)
    const tookMs = waveMs + taken * eachMs
    totalMs += tookMs
    left -= taken
    size = sizeAfter(taken, tookMs)
  }
  return totalMs
}

type Wave = {
  readonly wave: number
  readonly partitions: number
  /** When the wave began. Undefined if another node started it. */
  readonly beganMs: number | undefined
  /** The stage at which the wave was last seen. */
  stage: Stage
  hasCopiedMuch: boolean
}

/**
 * Chooses how many partitions move at a time. A wave takes several epochs, however little it
 * moves, and its moves count only at its end. So a small data set should move in few waves. With
 * a large one, a wave should take only about a minute. The amount of data is not known beforehand.
 * So the first wave is small, and the duration of each one determines the size of the next. A
 * wave with little data counts as fast. If faults delayed such a wave, smaller waves would not
 * help: more waves would only run into more faults.
 *
 * Only the node that drives the moves knows the durations. A node that takes over starts small
 * again.
 */
class WaveSize {
  #next: number = movingPartitionsMin
  /** Whether no wave was in progress at the last check. The start of the next one is then known. */
  #isBetween = false
  #underWay: Wave | undefined

  /** Tracks the moves in progress. */
  trackMoves(topology: Topology, partitions: number, hasCopiedMuch: boolean, nowMs: number): void {
    const { wave } = topology
    const stage = stageOfMoves(topology)
    if (this.#underWay?.wave === wave) this.#underWay.stage = stage
    else this.#underWay = { wave, partitions, beganMs: this.#isBetween ? nowMs : undefined, stage, hasCopiedMuch }
    this.#underWay.hasCopiedMuch ||= hasCopiedMuch
    this.#isBetween = false
  }

  /** Returns the size of the next wave. Called when none is in progress. */
  next(nowMs: number): number {
    const ended = this.#underWay
    this.#underWay = undefined
    this.#isBetween = true
    if (ended === undefined) return this.#next
    const { partitions, beganMs, stage, hasCopiedMuch } = ended
    // The duration of a wave that was rolled back says nothing about the transfer speed.
    const isKnown = beganMs !== undefined && !canRollBack(stage)
    this.#next = isKnown ? sizeAfter(partitions, hasCopiedMuch ? nowMs - beganMs : 0) : movingPartitionsMin
    return this.#next
  }
}
