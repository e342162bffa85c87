/**
 * Decides how long a strong request may take at a node that must serve. That is a second, and more
 * only while a node is slow, or while the faulty replica has its grace period or hides its failure.
 * The figures are those of docs/reference/guarantees.md, and not the store's constants, so that the
 * check can notice a change.
 */
import { positionOf } from '../../../../src/buckets/strong/term.ts'
import { partitionOf } from '../checkers/observer.ts'
import type { SimNode } from '../sim-node.ts'
import type { WorkloadHost } from '../workload-host.ts'

/** The latest term of a partition that the requests at one node have met. */
type Change = {
  readonly term: number
  /** The changes in a row that came soon after the one before. */
  readonly streak: number
  /** When the first write met it. A read does not count, because it may not ask the leader. */
  writtenAtMs: number | undefined
}

const failoverMs = 1000
const graceMs = { first: 200, max: 3200 }
const calmMs = 10_000
/** A leader that has lost the other replicas, but still responds to a coordinator, gives up after this time. */
const silenceMs = 1500
/** How often a request may wait for a slow node. */
const slowWaits = {
  /** Only a slow leader delays it, until that has noticed it: by seven syncs. */
  usual: 7,
  /**
   * Beside a replica that has failed or is slow too, every round needs a slow one. A request may wait
   * for its own read and its way to the leader (2), for a new term that completes a transaction (5),
   * for a transaction and a write before it in the queue (4 and 2), and for its own rounds (3).
   */
  inEveryRound: 16,
}
const pollMs = 20

const roundOf = (term: number): number => Math.floor(term / 16)

export class LatencyLimits {
  readonly #sim: WorkloadHost
  /** By node and partition. */
  readonly #changes = new Map<string, Change>()

  constructor(sim: WorkloadHost) {
    this.#sim = sim
  }

  /** Watches a request that a node has just received. Returns a function that ends this, and returns the limit in ms. */
  watch(at: SimNode, key: string, isWrite: boolean): () => number {
    const sim = this.#sim
    const replicas = sim.replicasOf(key)
    const faulty = sim.options.faults.includes('oneNode') ? replicas.find((node) => !sim.mustServe(node)) : undefined
    const near = replicas.filter(({ name }) => sim.sites.of(name) === sim.sites.of(at.name))
    let waits = faulty === undefined ? slowWaits.usual : slowWaits.inEveryRound
    const reaches = ({ name }: SimNode): boolean =>
      !sim.network.isCut(name, faulty!.name) && !sim.network.isCut(faulty!.name, name)
    let slowByMs = 0
    let inGraceMs = 0
    let hiddenMs = 0
    let isOver = false
    const poll = (): void => {
      if (isOver || !at.isUp) return
      slowByMs = Math.max(slowByMs, sim.faults?.slowPhases?.slowByMs ?? 0)
      const slow = near.filter((node) => sim.faults?.slowPhases?.isSlow(node))
      if (2 * slow.length > near.length) waits = slowWaits.inEveryRound
      const { term, streak, writtenAtMs = sim.events.nowMs } = this.#changeAt(at, partitionOf(key), isWrite)
      const endMs = writtenAtMs + Math.min(graceMs.max, graceMs.first * 2 ** (streak - 1))
      if (streak > 0 && sim.events.nowMs < endMs && replicas[positionOf(term)] === faulty) inGraceMs += pollMs
      if (faulty && reaches(at) && !replicas.some((node) => node !== faulty && reaches(node))) hiddenMs += pollMs
      sim.events.after(pollMs, poll)
    }
    poll()
    return () => {
      isOver = true
      return failoverMs + inGraceMs + Math.min(hiddenMs, silenceMs) + waits * slowByMs
    }
  }

  #changeAt({ name, node }: SimNode, partition: number, isWrite: boolean): Change {
    const { nowMs } = this.#sim.events
    const term = node.promisedTerms.of(partition)
    let change = this.#changes.get(`${name} ${partition}`) ?? { term, streak: 0, writtenAtMs: undefined }
    if (change.term !== term) {
      const isSoon = nowMs - (change.writtenAtMs ?? nowMs) < calmMs
      // Several terms may pass between two polls.
      const changes = Math.max(1, roundOf(term) - roundOf(change.term))
      change = { term, streak: isSoon ? change.streak + changes : changes - 1, writtenAtMs: undefined }
    }
    if (isWrite) change.writtenAtMs ??= nowMs
    this.#changes.set(`${name} ${partition}`, change)
    return change
  }
}
