/**
 * Faults of a strong bucket that need a partition without clients. Say A is cut off, and B takes
 * over. In a busy partition, the first request after the cut tells A of B's term, so A's shard never
 * has to refuse it. These faults send their own requests, which the history checks like all others.
 *
 *   usurp      a leader misses a failover. Repair brings it a record of the later term, and then it
 *              gets a request for that key
 *   overtake   a step waits for a slow table, until its node has run a step of a later term
 *   overfill   transactions share a step, but their values do not fit into the shard's memory together
 *
 * Only one runs at a time.
 */
import { FrameKind } from '../../../../src/engine/frames/frame.ts'
import { toBytes } from '../../../support/bytes.ts'
import type { ClusterSim } from '../cluster-sim.ts'
import { hasKind } from '../packets.ts'
import type { SimNode } from '../sim-node.ts'
import type { StrongOperation } from '../strong/strong-history.ts'
import { get } from '../strong/strong-tasks.ts'

export const idlePartitionKinds = ['usurp', 'overtake', 'overfill'] as const
type Kind = (typeof idlePartitionKinds)[number]

/** Yields what it waits for: a number of milliseconds, or a condition. */
type Script = Generator<number | (() => boolean), void>

const pollMs = 10
/** A script continues after this time, even if other faults keep its condition from holding. */
const waitMsMax = 2500
const flushMs = 600
/** A leader ends its term after two seconds without a response of its shard. The read takes longer. */
const stallMs = { term: 2200, read: 2500 }
/** Ten of these values exceed half of a shard's memory, and two fit into one step. */
const large = { transactions: 6, valueBytes: 5500 }

export class IdlePartition {
  readonly #sim: ClusterSim
  /** Says which messages are lost. */
  #loses: ((from: string, to: string, bytes: Uint8Array) => boolean) | undefined
  #script: Script | undefined
  #strikes = 0

  constructor(sim: ClusterSim) {
    this.#sim = sim
    const { deliver } = sim.network
    sim.network.deliver = (from, to, bytes) => {
      if (!this.#loses?.(from, to, bytes)) deliver(from, to, bytes)
    }
  }

  get isOver(): boolean {
    return this.#script === undefined
  }

  strike(kind: Kind): void {
    const sim = this.#sim
    if (!this.isOver || sim.clients.finished >= sim.options.operations) return
    // The first replica leads a partition that has had no request yet.
    const key = `{idle${this.#strikes++}}key`
    const [leader, ...others] = sim.replicasOf(key)
    if (kind === 'usurp' && others.length === 0) return
    if (kind === 'usurp') this.#script = this.#usurp(key, leader!, others)
    else this.#script = kind === 'overtake' ? this.#overtake(key, leader!) : this.#overfill(key, leader!)
    this.#continue(this.#script)
  }

  end(): void {
    this.#script = this.#loses = undefined
  }

  *#usurp(key: string, leader: SimNode, others: readonly SimNode[]): Script {
    const { random, bucket } = this.#sim
    yield this.#send(leader, [{ op: 'put', key, value: 'before' }])
    this.#loses = (from, to) => from === leader.name || to === leader.name
    yield this.#send(random.pick(others), [{ op: 'put', key, value: 'usurped' }])
    this.#loses = undefined
    let isRepaired = false
    yield () => {
      leader.inspect(bucket.id, toBytes(key), (set) => {
        isRepaired = Buffer.from(set).includes('usurped')
      })
      return isRepaired
    }
    // The shard runs a lone operation in place, and decodes a transaction.
    const put = { op: 'put', key, value: 'deposed' } as const
    yield this.#send(leader, random.pick([[put], [put], [get(key), put], [get(key), get(key)]]))
    yield this.#send(random.pick(others), [get(key)])
  }

  *#overtake(key: string, leader: SimNode): Script {
    const { reads } = leader
    yield this.#send(leader, [{ op: 'put', key, value: 'before' }])
    leader.flush()
    yield flushMs
    // Otherwise another replica would take the next term.
    this.#loses = (from, _, bytes) => from === leader.name && hasKind(bytes, FrameKind.apply)
    reads.stallMs = stallMs.read
    this.#sim.events.after(pollMs, () => {
      reads.stallMs = 0
    })
    this.#send(leader, [{ op: 'put', key, value: 'late' }])
    yield stallMs.term
    this.#send(leader, [{ op: 'put', key: `${key} other`, value: 'early' }])
    yield stallMs.read - stallMs.term
    this.#loses = undefined
    yield this.#send(leader, [get(key)])
  }

  *#overfill(key: string, leader: SimNode): Script {
    const pairs = Array.from({ length: large.transactions }, (_, index) => [`${key} a${index}`, `${key} b${index}`])
    for (const each of pairs.flat())
      yield this.#send(leader, [{ op: 'put', key: each, value: each.padEnd(large.valueBytes) }])
    leader.flush()
    yield flushMs
    // The counter shows a transaction that is lost or runs twice.
    const sent = pairs.map((pair) => this.#send(leader, [...pair.map(get), { op: 'increment', key, by: 1 }]))
    yield () => sent.every((isAnswered) => isAnswered())
    yield this.#send(leader, [get(key)])
  }

  /** Sends a request, unless the node is down. Returns whether it has ended. */
  #send(at: SimNode, operations: readonly StrongOperation[]): () => boolean {
    let hasEnded = !this.#sim.serves(at)
    if (!hasEnded) {
      this.#sim.strong?.transact(at, operations, () => {
        hasEnded = true
      })
    }
    return () => hasEnded
  }

  #continue(script: Script): void {
    const { events } = this.#sim
    const { done, value: awaited } = script.next()
    if (done) return this.end()
    const untilMs = events.nowMs + (typeof awaited === 'number' ? awaited : waitMsMax)
    const poll = (): void => {
      if (this.#script !== script) return
      if (events.nowMs >= untilMs || (typeof awaited !== 'number' && awaited())) this.#continue(script)
      else events.after(pollMs, poll)
    }
    events.after(pollMs, poll)
  }
}
