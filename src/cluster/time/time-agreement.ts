/**
 * Sets a node's store clock from the clocks of the members. docs/design/time.md has the reasons.
 *
 * The wall time changes only when a majority of the machines differ from it in the same direction.
 * The first node to see that begins a new **clock generation**, and the others adopt the latest
 * generation. A single node is its own majority. A majority that restarts begins a generation, too.
 * Within a generation, a node only corrects its own error.
 *
 * The catalog row `time` is JSON, because a single node does not load the codec: { generation,
 * timeMs }.
 */
import { badRow } from '../../base/errors.ts'
import { ClusterLimits } from '../../config.ts'
import type { Catalog, Logger } from '../../env.ts'
import { offsetsMax, type StoreClock, type StoreTimeOffset, storeTimeOffsetMsOf } from './store-clock.ts'

export type ClockGeneration = {
  /** The store time at which the generation began. It orders generations. */
  readonly sinceMs: number
  /** How far the wall time was set forward when the generation began. Negative: set back. 0: a restart. */
  readonly jumpMs: number
  readonly offsets: readonly StoreTimeOffset[]
}

/** What a node reports about its clock. */
export type ClockReport = {
  readonly generation: ClockGeneration
  readonly isConfirmed: boolean
  readonly storeMs: number
  /** How far the node's machine time is ahead of its wall time. */
  readonly deviationMs: number
  /** A lower bound of the store time, known from what the node has on its disk. */
  readonly floorMs: number
}

/** A report that was made between the monotonic times `sentMs` and `receivedMs`. */
export type ClockSample = ClockReport & { readonly sentMs: number; readonly receivedMs: number }

/** The lower and upper bound of an uncertain time, in milliseconds ahead of this node's time. */
type Range = { readonly least: number; readonly most: number }

export const timeRowKey = 'time'
const firstGeneration: ClockGeneration = { sinceMs: 0, jumpMs: 0, offsets: [] }
const toleranceMs = ClusterLimits.clockOffsetMsMax
const saveIntervalMs = 10_000
/** Maximum time for which the previous process run may have continued after it last saved the time. */
const unsavedMsMax = saveIntervalMs + 1000
/** How long the status shows that the time was changed. */
const noticeMs = 600_000

type AgreementOptions = {
  /** This many clocks are a majority. */
  readonly quorum: number
  /** Whether this node's clock is one of them. */
  readonly counts: boolean
  /** Whether no further samples will come. */
  readonly isFinal: boolean
}

export class TimeAgreement {
  readonly clock: StoreClock
  readonly #catalog: Catalog
  readonly #logger: Logger
  #generation = firstGeneration
  /** The last saved time of the previous process run, minus the monotonic time at the start of this one. */
  #floorOffsetMs = Number.NEGATIVE_INFINITY
  #nextSaveMs = 0
  #savesPending = 0

  /** @throws CATALOG_CORRUPT */
  constructor(clock: StoreClock, catalog: Catalog, logger: Logger) {
    this.clock = clock
    this.#catalog = catalog
    this.#logger = logger
    const row = catalog.get(timeRowKey)
    if (row === undefined) return
    try {
      const { generation, timeMs } = JSON.parse(new TextDecoder().decode(row)) as {
        generation: ClockGeneration
        timeMs: number
      }
      this.#generation = generation
      this.#floorOffsetMs = timeMs - clock.monotonicMs()
      clock.setOffsets(generation.offsets)
    } catch (cause) {
      throw badRow(timeRowKey, cause)
    }
    clock.shift(Math.max(clock.deviationMs, this.#floorMs - clock.steadyMs))
  }

  get generation(): ClockGeneration {
    return this.#generation
  }

  /** How far the wall time was set forward or back in the last ten minutes. Returns 0 if it was not changed. */
  get recentJumpMs(): number {
    return this.clock.steadyMs - this.#generation.sinceMs < noticeMs ? this.#generation.jumpMs : 0
  }

  get #floorMs(): number {
    return Math.max(Math.floor(this.#floorOffsetMs + this.clock.monotonicMs()), this.clock.horizonMs)
  }

  report(): ClockReport {
    const { isConfirmed, steadyMs, deviationMs } = this.clock
    return { generation: this.#generation, isConfirmed, storeMs: steadyMs, deviationMs, floorMs: this.#floorMs }
  }

  /** Forgets the time of earlier process runs. A joining node must not bring its own generation into the cluster. */
  reset(): void {
    this.#generation = firstGeneration
    this.#floorOffsetMs = Number.NEGATIVE_INFINITY
    this.clock.setOffsets([])
    this.clock.shift(this.clock.deviationMs)
  }

  /** Call this at least every second. `isAlone`: there are no other members. */
  tick(isAlone: boolean): void {
    const { clock } = this
    clock.isAlone = isAlone
    if (isAlone) {
      clock.absorbJump()
      this.agree([], { quorum: 1, counts: true, isFinal: true })
    }
    if (this.#savesPending === 0 && clock.monotonicMs() >= this.#nextSaveMs) this.save()
  }

  /** Stores the time for the next process run. `tick` repeats a save that has failed. */
  save(done?: () => void): void {
    if (!this.clock.isConfirmed) return done?.()
    this.#nextSaveMs = this.clock.monotonicMs() + saveIntervalMs
    const value = new TextEncoder().encode(
      JSON.stringify({ generation: this.#generation, timeMs: this.clock.epochMs() }),
    )
    this.#savesPending++
    this.#catalog.commit([{ op: 'put', key: timeRowKey, value }], () => {
      this.#savesPending--
      done?.()
    })
  }

  /** Sets the clock from recent samples of other members. */
  agree(peers: readonly ClockSample[], { quorum, counts, isFinal }: AgreementOptions): void {
    const { clock } = this
    for (const peer of peers) if (compareGenerations(peer.generation, this.#generation) > 0) this.#adopt(peer)
    const current = peers.filter(
      ({ generation, isConfirmed }) => isConfirmed && compareGenerations(generation, this.#generation) === 0,
    )
    const withOwn = (samples: readonly ClockSample[]): readonly ClockSample[] => {
      const sentMs = clock.monotonicMs()
      return counts ? [...samples, { ...this.report(), sentMs, receivedMs: clock.monotonicMs() }] : samples
    }
    if (!clock.isConfirmed) {
      if (current.length > 0) this.#copyTime(current[0]!)
      else this.#start(withOwn(peers), quorum, isFinal)
    }
    if (!clock.isConfirmed) return
    // Saves can fail, as on a full disk. Then only the horizon shows which time the previous
    // process run reached.
    const behindMs = clock.horizonMs - clock.steadyMs
    if (behindMs > toleranceMs) {
      clock.shift(behindMs)
      this.#beginGeneration(-behindMs, 0)
    } else if (current.length + Number(counts) >= quorum) this.#follow(withOwn(current), quorum)
  }

  /** Returns how far a sample's store time is ahead of this node's. */
  rangeOf({ storeMs, sentMs, receivedMs }: ClockSample): Range {
    const aheadMs = storeMs + this.clock.monotonicMs() - this.clock.steadyMs
    return { least: Math.round(aheadMs - receivedMs), most: Math.round(aheadMs - sentMs) }
  }

  /**
   * Returns the latest time that `quorum` machines have reached, and the earliest that `quorum`
   * have not passed. The true time is between them, unless that many machines are wrong.
   */
  #majorityRange(samples: readonly ClockSample[], quorum: number): Range {
    const ranges = samples.map((sample) => {
      const { least, most } = this.rangeOf(sample)
      const byMs = sample.deviationMs - offsetOf(sample.generation) + offsetOf(this.#generation)
      return { least: least + byMs, most: most + byMs }
    })
    return {
      least: ranges.map(({ least }) => least).sort((a, b) => b - a)[quorum - 1]!,
      most: ranges.map(({ most }) => most).sort((a, b) => a - b)[quorum - 1]!,
    }
  }

  #adopt(peer: ClockSample): void {
    this.#setGeneration(peer.generation)
    if (peer.isConfirmed) this.#copyTime(peer)
    else this.clock.shift(Math.max(0, peer.floorMs - this.clock.steadyMs))
    this.save()
  }

  #copyTime(peer: ClockSample): void {
    const { clock } = this
    const range = this.rangeOf(peer)
    clock.shift(isNear(clock.deviationMs, range) ? clock.deviationMs : range.least)
    clock.isConfirmed = true
  }

  /**
   * Chooses the time while no running member has a confirmed one. If in doubt, chooses the earlier
   * time, so that no value expires too soon.
   */
  #start(samples: readonly ClockSample[], quorum: number, isFinal: boolean): void {
    if (samples.length === 0) return
    const { clock } = this
    const { least, most } = this.#majorityRange(samples, Math.min(quorum, samples.length))
    const reachedMs = Math.max(...samples.map((sample) => sample.floorMs))
    const floorMs = reachedMs - clock.steadyMs
    const roundTripMs = Math.max(...samples.map(({ sentMs, receivedMs }) => receivedMs - sentMs))
    const earliest = { least, most: least + roundTripMs }
    const machinesMs = isNear(clock.deviationMs, earliest) ? clock.deviationMs : least
    const hasMajority = samples.length >= quorum
    const wasSetBack = hasMajority && most < floorMs - toleranceMs
    clock.shift(wasSetBack ? floorMs + unsavedMsMax : Math.max(machinesMs, floorMs))
    clock.isConfirmed = hasMajority && (isFinal || isNear(most, earliest))
    // An isolated member may still have the time of the previous process run. Within one
    // generation, this node could take the difference for its own error, and move the store time
    // back.
    if (clock.isConfirmed && quorum > 1 && reachedMs > 0) this.#beginGeneration(0, 0)
  }

  #follow(samples: readonly ClockSample[], quorum: number): void {
    const { clock } = this
    const range = this.#majorityRange(samples, quorum)
    const nearestMs = Math.min(Math.max(0, range.least), range.most)
    const ownMs = clock.deviationMs
    // The machine time is more exact than a time that has crossed the network.
    const byMs = Math.abs(ownMs - nearestMs) <= toleranceMs ? ownMs : nearestMs
    const votes = samples.filter(({ deviationMs }) => Math.sign(byMs) * deviationMs > toleranceMs).length
    if (votes < quorum) clock.shift(byMs)
    else this.#beginGeneration(byMs, Math.max(0, ...samples.map((sample) => this.rangeOf(sample).least)))
  }

  /** Moves the wall time by `jumpMs`. The store time moves forward by at least `aheadMs`. */
  #beginGeneration(jumpMs: number, aheadMs: number): void {
    const { clock } = this
    const beforeMs = storeTimeOffsetMsOf(clock)
    const neededMs = beforeMs - jumpMs + aheadMs
    const offsetMs = neededMs > toleranceMs ? neededMs : 0
    clock.shift(jumpMs + offsetMs - beforeMs)
    const sinceMs = Math.max(clock.steadyMs, this.#generation.sinceMs + 1)
    const offsets =
      offsetMs === beforeMs
        ? this.#generation.offsets
        : [...this.#generation.offsets, { sinceMs, offsetMs }].slice(-offsetsMax)
    this.#setGeneration({ sinceMs, jumpMs, offsets })
    this.save()
  }

  #setGeneration(generation: ClockGeneration): void {
    // Several nodes may begin a generation for the same jump.
    const isKnown =
      generation.sinceMs - this.#generation.sinceMs <= 2 * toleranceMs &&
      generation.jumpMs * this.#generation.jumpMs > 0
    this.#generation = generation
    this.clock.setOffsets(generation.offsets)
    if (isKnown || generation.jumpMs === 0 || !this.clock.isConfirmed) return
    const seconds = Math.round(Math.abs(generation.jumpMs) / 1000)
    this.#logger.emit(generation.jumpMs > 0 ? 'clock.setForward' : 'clock.setBack', { seconds })
  }
}

function offsetOf({ offsets }: ClockGeneration): number {
  return offsets.at(-1)?.offsetMs ?? 0
}

export function compareGenerations(a: ClockGeneration, b: ClockGeneration): number {
  return a.sinceMs - b.sinceMs || offsetOf(a) - offsetOf(b)
}

/** Whether a time is in a range, give or take `ClusterLimits.clockOffsetMsMax`. */
function isNear(timeMs: number, { least, most }: Range): boolean {
  return timeMs >= least - toleranceMs && timeMs <= most + toleranceMs
}
