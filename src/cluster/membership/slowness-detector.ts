/**
 * Decides whether this node is **slow**: for some seconds, its CPU, its network or its disk has been
 * much slower than those of the other nodes in its site.
 *
 * Say the syncs of C take 50 ms. C cannot tell whether that is usual here, so it asks A and B. If
 * theirs take 2 ms, C is slow. If theirs take 40 ms, all disks are alike, and nothing should move.
 * The network is compared by each node's shortest round trip: A and B reach each other quickly,
 * whereas C reaches nobody quickly.
 *
 * Each node decides only about itself, so there are never two opinions. A node whose figures are
 * small sends no message at all.
 *
 * A node that works much harder than the others is only busy, for example with a hot key. If it
 * counted as slow, that key would move to the next node, and make that one slow.
 */
import { Hysteresis } from '../../base/hysteresis.ts'
import type { SlowCause, Slowness } from './member-state.ts'
import type { SpeedMessage, SpeedSample } from './speed-messages.ts'

/** The figures that only the host of a node can measure. */
export type HostSpeed = Omit<OwnSample, 'roundTripMs'>
/** The peers do not need `shortestSyncMs`. */
type OwnSample = SpeedSample & { readonly shortestSyncMs?: number | undefined }

export type SlownessDetectorOptions = {
  /** Returns the figures since the previous call. */
  readonly measureSpeed: () => HostSpeed
  /** Returns the other members of this site that this node can reach. */
  readonly nearPeers: () => readonly string[]
  /** The message may be lost. */
  readonly send: (nodeId: string, message: SpeedMessage) => void
}

const sampleMs = 500
/** A node that stops once a second spoils only every other sample, so they need not come in a row. */
const windowSamples = 10
/** A healthy node has a bad sample now and then. If each one delayed its recovery, it could stay slow for ever. */
const renewingSamples = 2
/** The cause is the most frequent one in this many bad samples, so one late timer does not hide a slow disk. */
const causeSamples = 7
/** A time is too long above this multiple of the peers' time, plus the margin. */
const tolerated = { timesPeers: 3, marginMs: 8 }
/** Likewise, a node is busy above this share of the CPU. */
const busy = { timesPeers: 1.25, marginShare: 0.1 }
/** With one peer, every quorum needs this node anyway. */
const peersAsked = { min: 2, max: 4 }

/** The reported times follow only a larger change than this, because `status --watch` prints each change. */
const steady = { share: 0.25, marginMs: 1 }
const figureOf = { cpu: 'lateMs', network: 'roundTripMs', disk: 'syncMs' } as const

const unmeasured: OwnSample = { lateMs: 0, cpuShare: 0, roundTripMs: undefined, syncMs: undefined }

export class SlownessDetector {
  readonly #options: SlownessDetectorOptions
  readonly #verdict = new Hysteresis(windowSamples, renewingSamples)
  /** The latest bad samples, the newest first. */
  #bad: readonly Slowness[] = []
  #reported: Slowness | undefined
  #sampleAtMs = 0
  #own = unmeasured
  /** What the peers get when they ask. */
  #published = unmeasured
  /** The shortest round trip since the latest sample. */
  #roundTripMs: number | undefined
  /** The responses of the peers, while the latest sample waits for them. */
  #comparison: { readonly asked: number; readonly samples: Map<string, SpeedSample> } | undefined
  #rotation = 0

  constructor(options: SlownessDetectorOptions) {
    this.#options = options
  }

  /** Undefined unless this node is slow. */
  get slowness(): Slowness | undefined {
    return this.#verdict.isRaised ? this.#reported : undefined
  }

  /** Records how long any request to a node of this site took. The network cannot have taken longer. */
  recordRoundTrip(durationMs: number): void {
    this.#roundTripMs = least(this.#roundTripMs, durationMs)
  }

  receive(from: string, message: Exclude<SpeedMessage, { type: 'declaration' }>, nowMs: number): void {
    const { sentMs } = message
    if (message.type === 'request')
      return this.#options.send(from, { type: 'response', sentMs, sample: this.#published })
    // The response to an earlier process of this node may have a time in the future.
    if (sentMs <= nowMs) this.recordRoundTrip(nowMs - sentMs)
    const comparison = this.#comparison
    if (comparison?.samples.set(from, message.sample).size === comparison?.asked) this.#compare()
  }

  /** Call this every 20 to 100 ms. */
  tick(nowMs: number): void {
    if (nowMs < this.#sampleAtMs) return
    this.#sampleAtMs = nowMs + sampleMs
    this.#compare()
    const { lateMs, roundTripMs = 0, syncMs = 0 } = this.#takeSample()
    const peers = Math.max(lateMs, roundTripMs, syncMs) > tolerated.marginMs ? this.#options.nearPeers() : []
    if (peers.length < peersAsked.min) return this.#verdict.sample(false)
    const asked = Math.min(peers.length, peersAsked.max)
    this.#comparison = { asked, samples: new Map() }
    for (let left = asked; left > 0; left--)
      this.#options.send(peers[this.#rotation++ % peers.length]!, { type: 'request', sentMs: nowMs })
  }

  #takeSample(): SpeedSample {
    const before = this.#own
    const own = { ...this.#options.measureSpeed(), roundTripMs: this.#roundTripMs }
    this.#own = own
    this.#roundTripMs = undefined
    // The samples of two nodes cover different times. A delay that strikes all nodes must show in
    // both, so this one publishes the worse of its last two. A single long round trip says nothing,
    // because it may have gone to the slow node.
    this.#published = {
      lateMs: Math.max(own.lateMs, before.lateMs),
      cpuShare: own.cpuShare,
      roundTripMs: least(own.roundTripMs, before.roundTripMs) ?? this.#published.roundTripMs,
      syncMs: own.syncMs === undefined ? this.#published.syncMs : Math.max(own.syncMs, before.syncMs ?? 0),
    }
    return own
  }

  #compare(): void {
    if (this.#comparison === undefined) return
    const peers = [...this.#comparison.samples.values()]
    this.#comparison = undefined
    const own = { ...this.#own, roundTripMs: least(this.#own.roundTripMs, this.#roundTripMs) }
    const cause = slowCauseOf(own, peers)
    if (cause !== undefined) {
      const figure = figureOf[cause]
      this.#bad = [{ cause, ownMs: own[figure]!, peersMs: medianAt(peers, figure) }, ...this.#bad].slice(
        0,
        causeSamples,
      )
      const typical = typicalOf(this.#bad)
      if (this.slowness === undefined || !isAlike(typical, this.slowness)) this.#reported = typical
    }
    this.#verdict.sample(cause !== undefined)
  }
}

/** Returns what is much slower in `own` than in most of the `peers`, if anything. */
export function slowCauseOf(own: OwnSample, peers: readonly SpeedSample[]): SlowCause | undefined {
  const medianOf = (figure: keyof SpeedSample): number => medianAt(peers, figure)
  const isTooLong = (figure: keyof SpeedSample, noiseMs = 0, ownMs = own[figure]): boolean =>
    (ownMs ?? 0) > tolerated.timesPeers * (medianOf(figure) + noiseMs) + tolerated.marginMs
  const isBusy = own.cpuShare > busy.timesPeers * medianOf('cpuShare') + busy.marginShare
  // A thread that runs late also sees late that a response has arrived, or a sync has ended.
  if (isTooLong('lateMs')) return isBusy ? undefined : 'cpu'
  // If all threads run late, it is a matter of luck which node sees a short round trip or sync.
  const noiseMs = medianOf('lateMs')
  if (isTooLong('roundTripMs', noiseMs)) return isBusy ? undefined : 'network'
  // Work delays some syncs of a busy node, whereas a slow disk delays all.
  return isTooLong('syncMs', noiseMs, isBusy ? own.shortestSyncMs : own.syncMs) ? 'disk' : undefined
}

/** Of two peers, the slower one counts. So two nodes of three are never both slow. */
function medianAt(peers: readonly SpeedSample[], figure: keyof SpeedSample): number {
  const known = peers.flatMap((peer) => peer[figure] ?? [])
  return known.length < peersAsked.min ? Number.POSITIVE_INFINITY : median(known)
}

function median(values: readonly number[]): number {
  return values.toSorted((a, b) => a - b)[values.length >>> 1]!
}

/** Returns the most frequent cause, with the median times of its samples. */
function typicalOf(samples: readonly Slowness[]): Slowness {
  const [cause, same] = [...Map.groupBy(samples, (each) => each.cause)].sort(([, a], [, b]) => b.length - a.length)[0]!
  return { cause, ownMs: median(same.map(({ ownMs }) => ownMs)), peersMs: median(same.map(({ peersMs }) => peersMs)) }
}

function isAlike(a: Slowness, b: Slowness): boolean {
  const isNear = (time: 'ownMs' | 'peersMs'): boolean =>
    Math.abs(a[time] - b[time]) <= steady.share * b[time] + steady.marginMs
  return a.cause === b.cause && isNear('ownMs') && isNear('peersMs')
}

function least(a: number | undefined, b: number | undefined): number | undefined {
  return a === undefined || (b !== undefined && b < a) ? b : a
}
