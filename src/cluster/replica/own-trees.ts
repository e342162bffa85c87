/**
 * Serves the hash trees of this node's partitions, for its own exchanges and for those of its
 * peers. Each command that reads tables waits for this node's repair budget, and is charged to it.
 *
 * A hash tree is built in steps, and only while an exchange asks for it. The shard keeps the
 * progress. So no request takes long, and one that times out has still advanced the build.
 */
import { noBytes } from '../../base/bytes.ts'
import { CompareVerb } from '../../engine/shard/command.ts'
import { afterBytesRead, bytesReadIn } from '../../engine/shard/command-codec.ts'
import { decodeSummary } from '../../engine/shard/partition-summary.ts'
import type { Clock } from '../../env.ts'
import type { Callback } from '../../model/requests.ts'
import type { LocalShards } from './local-shards.ts'
import type { CompareRequest, CompareResponse, Summary, SummaryRequest } from './partition-messages.ts'
import type { ReadBudget } from './replica.ts'

/**
 * A request for summaries builds trees for at most this share of its timeout. The rest is left for
 * the response, because a caller that times out gets no summary at all.
 */
const buildingShare = 1 / 3
/** Trees that one request builds at a time. For a small tree, waking the shard costs more than the build. */
const buildsMax = 16

export class OwnTrees {
  readonly #clock: Clock
  readonly #shards: Pick<LocalShards, 'compare' | 'isResyncing'>
  readonly #budget: ReadBudget
  /** The running builds of all requests for summaries, and the requests that wait for one to end. */
  #builds = 0
  readonly #afterBuild: (() => void)[] = []

  constructor(clock: Clock, shards: Pick<LocalShards, 'compare' | 'isResyncing'>, budget: ReadBudget) {
    this.#clock = clock
    this.#shards = shards
    this.#budget = budget
  }

  /**
   * See `Replica.summarize`. The shards get all commands at once, because waking a shard costs more
   * than a response.
   */
  summarize(requests: readonly SummaryRequest[], timeoutMs: number, done: (summaries: Summary[]) => void): void {
    const untilMs = this.#clock.monotonicMs() + buildingShare * timeoutMs
    const summaries = new Map<number, Summary>()
    // The extra 1 is for the last `settle`, which ends the call even if it has no requests.
    let left = requests.length + 1
    const settle = (): void => {
      if (--left === 0)
        this.#buildSmallTrees(requests, summaries, untilMs, timeoutMs, () => done([...summaries.values()]))
    }
    for (const request of requests) this.#summarize(request, summaries, timeoutMs, settle)
    settle()
  }

  /** Puts the summary of a partition into `summaries`, or removes it if the shard has none now. */
  #summarize(
    { partition, stable, scan }: SummaryRequest,
    summaries: Map<number, Summary>,
    timeoutMs: number,
    done: () => void,
  ): void {
    // This thread may know of a loss of data before the shard does, so the summary must report
    // both. The shard reports a loss with a `generation` above 0.
    const wasResyncing = this.#shards.isResyncing(partition)
    const verb = scan === undefined ? CompareVerb.summary : CompareVerb.scanSummary
    this.#shards.compare(verb, partition, stable, timeoutMs, (_error, bytes) => {
      const summary = bytes && decodeSummary(bytes)
      if (summary === undefined) summaries.delete(partition)
      else summaries.set(partition, { ...summary, partition, isResyncing: wasResyncing || summary.generation > 0 })
      done()
    })
  }

  /**
   * Runs one build step for each missing tree. That completes the tree of a small partition, whose
   * root can then be compared without a search. It stops when the budget is spent, because waiting
   * would delay the other summaries.
   */
  #buildSmallTrees(
    requests: readonly SummaryRequest[],
    summaries: Map<number, Summary>,
    untilMs: number,
    timeoutMs: number,
    done: () => void,
  ): void {
    // An empty root means that the tree is not built yet.
    const missing = requests.filter(
      ({ partition, scan }) => scan !== 'dots' && summaries.get(partition)?.root.length === 0,
    )
    let running = buildsMax
    const end = (): void => {
      if (--running === 0) done()
    }
    const next = (): void => {
      if (missing.length === 0 || this.#clock.monotonicMs() >= untilMs) return end()
      // The builds of another request may only have reserved the budget, and return most of it.
      if (this.#budget.isSpent) return running === 1 && this.#builds > 0 ? void this.#afterBuild.push(next) : end()
      const request = missing.pop()!
      this.#builds++
      this.#read(CompareVerb.buildTree, request.partition, noBytes, timeoutMs, (error) => {
        this.#builds--
        for (const resume of this.#afterBuild.splice(0)) resume()
        if (error !== undefined) end()
        else this.#summarize({ ...request, stable: noBytes }, summaries, timeoutMs, next)
      })
    }
    for (let count = 0; count < buildsMax; count++) next()
  }

  /** See `Replica.compare`. */
  compare(
    { partition, of, numbers, stable }: CompareRequest,
    timeoutMs: number,
    done: Callback<CompareResponse>,
  ): void {
    // Both replicas first learn which writes are stable, or known to be on all replicas, so that
    // their trees leave out the same tombstones. Otherwise equal data would have different hashes.
    this.#shards.compare(CompareVerb.joinStable, partition, stable, timeoutMs, (refusal, joined) => {
      if (joined === undefined) return done(refusal, undefined)
      const respond: Callback<Uint8Array> = (error, result) => done(error, result && { result, stable: joined })
      if (of === 'leafKeys') this.#read(CompareVerb.leafKeys, partition, numbers, timeoutMs, respond)
      else this.#children(partition, numbers, timeoutMs, respond)
    })
  }

  /** Returns the hashes of the children of tree nodes. If the tree is not ready, runs one build step and asks again. */
  #children(partition: number, nodes: Uint8Array, timeoutMs: number, done: Callback<Uint8Array>): void {
    this.#shards.compare(CompareVerb.children, partition, nodes, timeoutMs, (refusal, hashes) => {
      if (hashes?.length !== 0) return done(refusal, hashes)
      this.#read(CompareVerb.buildTree, partition, noBytes, timeoutMs, (error) => {
        if (error !== undefined) done(error, undefined)
        else this.#shards.compare(CompareVerb.children, partition, nodes, timeoutMs, done)
      })
    })
  }

  /**
   * Sends a command whose response starts with the number of bytes that it read from tables.
   * Charges them to the budget, and returns the rest of the response.
   */
  #read(verb: number, partition: number, payload: Uint8Array, timeoutMs: number, done: Callback<Uint8Array>): void {
    this.#budget.read(
      timeoutMs,
      (charge) =>
        this.#shards.compare(verb, partition, payload, timeoutMs, (error, response) => {
          charge(response === undefined ? error! : bytesReadIn(response))
          done(error, response && afterBytesRead(response))
        }),
      (tooLate) => done(tooLate, undefined),
    )
  }
}
