/**
 * Tells each serving thread how many subscribers the others have, so that PUBLISH can reply without
 * waiting for other nodes. Messages are delivered without these counts.
 *
 * A thread with subscribers is a **source**. It broadcasts a report soon after each change, and as a
 * heartbeat. The first part is the text `TYPE NODE SOURCE SEQUENCE`, and each further part is the
 * text `KIND COUNT NAME` for a channel or a pattern.
 *
 *   type      meaning
 *   all       the parts are all subscriptions of the source
 *   changes   the parts have changed since its previous report
 *   many      its subscriptions are too many for a report
 *   resend    a receiver has missed a report of this source, and asks for `all`
 *
 * A source that falls silent no longer counts, because its node is down or unreachable.
 */
import { randomUUID } from 'node:crypto'
import { firstVersionWith } from '../../cluster/cluster-version.ts'
import { textOf, toBytes } from '../../model/redis/binary-text.ts'
import { matchesGlob } from '../../model/redis/glob.ts'
import { BroadcastKind, type Parts } from '../broadcasts.ts'
import type { Services } from '../services.ts'
import { channelComparisonsMax, comparisonsOf, Kind, unlimitedMeter } from './subscriptions.ts'

export const heartbeatMs = 250
export const silenceMsMax = 1000
/** Changes within this time share a report. */
const reportGapMs = 20
/** How often a receiver asks again for a source whose subscriptions were too many. */
export const recountMs = 10_000
/** Maximum memory of one report's counts, and of those of all sources in a thread. */
export const reportBytesMax = 3 * 1024 * 1024
const countsBytesMax = 8 * 1024 * 1024
/** Memory of a count besides its name. */
const overheadBytes = 64

/** The numbers of subscribers by kind, then by channel or pattern. */
type Counts = readonly Map<string, number>[]
const noCounts = (): Counts => Object.values(Kind).map(() => new Map())

type Source = {
  readonly nodeId: string
  /** Undefined if they are too many. */
  counts: Counts | undefined
  bytes: number
  comparisons: number
  /** The sequence of the latest report. NaN if one is missing. */
  sequence: number
  heardMs: number
  recountAtMs: number
}

type CountServices = Pick<Services, 'broadcasts' | 'nodeId' | 'cluster' | 'clusterVersion' | 'clock' | 'pauses'>

export class SubscriberCounts {
  readonly #services: CountServices
  readonly #id = randomUUID()
  /** The sources by their ids, including this thread. */
  readonly #sources = new Map<string, Source>()
  readonly #own = noCounts()
  /** What has changed since the last report. Undefined: the next one has all counts. */
  #changed: Counts | undefined = undefined
  #sequence = 0
  #reportedMs = Number.NEGATIVE_INFINITY
  #timer: NodeJS.Timeout | undefined
  #isDue = false

  constructor(services: CountServices) {
    this.#services = services
    services.broadcasts.listen(BroadcastKind.subscriberCounts, this.#receive)
  }

  /** Sets the number of this thread's subscribers of a channel or a pattern. */
  set(kind: Kind, name: string, count: number): void {
    if (count === 0) this.#own[kind]!.delete(name)
    else this.#own[kind]!.set(name, count)
    this.#changed?.[kind]?.set(name, count)
    this.#reportSoon()
  }

  /** Returns how many subscribers of the other nodes get a message. Undefined if a source has too many to tell. */
  ofOtherNodes(kind: Kind, channel: string): number | undefined {
    let sum = 0
    if (this.#services.cluster === undefined) return sum
    for (const { nodeId, counts } of this.#liveSources()) {
      if (nodeId === this.#services.nodeId) continue
      if (counts === undefined) return undefined
      sum += receiversIn(counts, kind, channel)
    }
    return sum
  }

  /** Returns how many subscribers of all nodes get a message, without the sources that have too many. */
  ofAllNodes(kind: Kind, channel: string): number {
    let sum = 0
    for (const { counts } of this.#liveSources()) if (counts !== undefined) sum += receiversIn(counts, kind, channel)
    return sum
  }

  /** A pause of this thread must not count as the silence of others. */
  get #awakeMs(): number {
    return this.#services.pauses.awakeAt(this.#services.clock.monotonicMs())
  }

  #forgetSilent(): void {
    const sinceMs = this.#awakeMs - silenceMsMax
    for (const [id, { heardMs }] of this.#sources) if (heardMs < sinceMs) this.#sources.delete(id)
  }

  #liveSources(): Iterable<Source> {
    if (this.#sources.size > 0) this.#forgetSilent()
    return this.#sources.values()
  }

  // Sending.

  #reportSoon(): void {
    if (this.#isDue) return
    this.#isDue = true
    clearTimeout(this.#timer)
    const waitMs = this.#reportedMs + reportGapMs - this.#services.clock.monotonicMs()
    this.#timer = setTimeout(this.#report, Math.max(0, waitMs)).unref()
  }

  readonly #report = (): void => {
    const changes = this.#changed && partsOf(this.#changed)
    const parts = changes ?? partsOf(this.#own)
    const typeOfAll = parts === undefined ? 'many' : 'all'
    const type = changes === undefined ? typeOfAll : 'changes'
    const hasSubscribers = this.#own.some(({ size }) => size > 0)
    this.#isDue = false
    this.#reportedMs = this.#services.clock.monotonicMs()
    // The receivers forget a source that sends no heartbeats.
    this.#changed = hasSubscribers ? noCounts() : undefined
    if (hasSubscribers) this.#timer = setTimeout(this.#report, heartbeatMs).unref()
    this.#send(`${type} ${this.#services.nodeId} ${this.#id} ${++this.#sequence}`, parts)
  }

  #send(head: string, parts: Parts = []): void {
    const { broadcasts, cluster, clusterVersion } = this.#services
    if (cluster !== undefined && clusterVersion() < firstVersionWith.subscriberCounts) return
    // A receiver notices a lost report by the sequence of the next one.
    broadcasts.send(BroadcastKind.subscriberCounts, [toBytes(head), ...parts], 'node', () => {})
  }

  // Receiving. A malformed report is ignored, because an exception here would crash this thread.

  readonly #receive = ([head, ...parts]: Parts): Parts => {
    const [type, nodeId, id, sequence] = head === undefined ? [] : textOf(head).split(' ')
    if (sequence === undefined) return []
    if (type !== 'resend') this.#take(type!, nodeId!, id!, Number(sequence), parts)
    else if (id === this.#id) {
      this.#changed = undefined
      this.#reportSoon()
    }
    return []
  }

  #take(type: string, nodeId: string, id: string, sequence: number, parts: Parts): void {
    const nowMs = this.#awakeMs
    let source = type === 'changes' ? this.#sources.get(id) : undefined
    if (source === undefined) {
      const counts = type === 'many' ? undefined : noCounts()
      const previous = type === 'changes' ? Number.NaN : sequence - 1
      source = {
        nodeId,
        counts,
        bytes: 0,
        comparisons: 0,
        sequence: previous,
        heardMs: 0,
        recountAtMs: nowMs + recountMs,
      }
      this.#forgetSilent()
      this.#sources.set(id, source)
    }
    source.heardMs = nowMs
    source.sequence = sequence === source.sequence + 1 ? sequence : Number.NaN
    if (parts.length > 0) this.#apply(source, parts)
    if (source.counts === undefined ? nowMs < source.recountAtMs : source.sequence === sequence) return
    source.recountAtMs = nowMs + recountMs
    this.#send(`resend ${nodeId} ${id} 0`)
  }

  #apply(source: Source, parts: Parts): void {
    for (const part of parts) {
      const [, kind, count, name] = /^(\d) (\d{1,9}) (.*)$/s.exec(textOf(part)) ?? []
      const byName = source.counts?.[Number(kind)]
      if (byName === undefined) continue
      const sizeBefore = byName.size
      if (count === '0') byName.delete(name!)
      else byName.set(name!, Number(count))
      source.bytes += (byName.size - sizeBefore) * (overheadBytes + name!.length)
      if (Number(kind) === Kind.pattern) source.comparisons += (byName.size - sizeBefore) * comparisonsOf(name!)
    }
    let [bytes, comparisons] = [0, 0]
    for (const each of this.#liveSources()) {
      bytes += each.bytes
      comparisons += each.comparisons
    }
    if (bytes > countsBytesMax || comparisons > channelComparisonsMax)
      Object.assign(source, { counts: undefined, bytes: 0, comparisons: 0 })
  }
}

/** Returns the parts of a report, or undefined if they would exceed `reportBytesMax`. */
function partsOf(counts: Counts): Parts | undefined {
  const parts: Uint8Array[] = []
  let bytes = 0
  for (const [kind, byName] of counts.entries()) {
    for (const [name, count] of byName) {
      bytes += overheadBytes + name.length
      if (bytes > reportBytesMax) return undefined
      parts.push(toBytes(`${kind} ${count} ${name}`))
    }
  }
  return parts
}

function receiversIn(counts: Counts, kind: Kind, channel: string): number {
  let sum = counts[kind]!.get(channel) ?? 0
  if (kind !== Kind.channel) return sum
  for (const [pattern, count] of counts[Kind.pattern]!) if (matchesGlob(pattern, channel, unlimitedMeter)) sum += count
  return sum
}
