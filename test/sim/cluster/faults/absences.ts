/**
 * Keeps the victim away until the cluster evicts it. For example, n2 is cut off, takes writes of its
 * own clients, and is killed. The others evict it and rebuild its replicas, and then it returns.
 *
 *   absence       it returns during the rebuild or after it, and must join again by itself
 *   longAbsence   it returns when the cluster has forgotten it, and must stay out. An operator then
 *                 gives it an empty disk, and adds it again
 *
 * Clients would finish long before `heal-after` is over. So their operations are shared out among
 * the stages of an absence, and within a stage they race as in any other run.
 */
import assert from 'node:assert/strict'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { type Standing, standingOf } from '../../../../src/cluster/topology/former-members.ts'
import { lowerLimits } from '../../../support/limits.ts'
import { evictedIn } from '../checkers/evictions.ts'
import type { ClusterSim } from '../cluster-sim.ts'
import { endFaults, networkFaults, sharedFaults } from './shared-faults.ts'

export const absenceKinds = ['absence', 'longAbsence'] as const

/** A script that is continued every `pollMs`. */
type Steps = Generator<void, void>

const pollMs = 50
const operationsPerAbsence = 500
/** Before an absence, at its start, at the eviction, after the rebuild, at the return, and after it. */
const stages = 6
/** Other faults may hold up a stage. After this time the next one begins anyway. */
const stageMsMax = 30_000
/** During an absence, other faults strike only this often. Two nodes that are down stop the count. */
const faultPauseMs = 4000
const joinPauseMs = 1000

export class Absences implements Disposable {
  readonly #sim: ClusterSim
  readonly #random: SeededRandom
  readonly #rounds: number
  /** Clients that wait for the next stage. */
  readonly #waiting: (() => void)[] = []
  #operationsLeft = 0
  #hasBegun = false
  /** Whether all absences are over. */
  isOver = false
  #nextFaultMs = 0
  #shortMemory: Disposable | undefined

  constructor(sim: ClusterSim) {
    this.#sim = sim
    this.#random = new SeededRandom(`${sim.options.seed} absences`)
    this.#rounds = Math.ceil(sim.options.operations / operationsPerAbsence)
    this.#beginStage()
  }

  [Symbol.dispose](): void {
    this.#shortMemory?.[Symbol.dispose]()
    this.#shortMemory = undefined
  }

  get isAway(): boolean {
    return this.#sim.network.isolated.has(this.#sim.victim.name)
  }

  /** The first strike begins all absences of the run, which follow each other. */
  strike(kind: (typeof absenceKinds)[number]): void {
    if (this.#hasBegun) return
    this.#hasBegun = true
    const steps = this.#all(kind === 'longAbsence')
    const next = (): void => {
      if (!steps.next().done) this.#sim.events.after(pollMs, next)
    }
    next()
  }

  /** Runs the next operation of a client, now or in a later stage. */
  admit(operation: () => void): void {
    if (this.#operationsLeft < 1) this.#waiting.push(operation)
    else {
      this.#operationsLeft--
      operation()
    }
  }

  /** Returns whether another fault may strike now. During an absence, that ends the one before it. */
  admitsFault(): boolean {
    const sim = this.#sim
    if (!this.isAway) return true
    if (sim.events.nowMs < this.#nextFaultMs) return false
    this.#nextFaultMs = sim.events.nowMs + faultPauseMs
    endFaults(sim, networkFaults)
    return true
  }

  get #standing(): Standing {
    return standingOf(this.#sim.latestTopology, this.#sim.victim.nodeId)
  }

  get #isOut(): boolean {
    return this.#standing !== 'member' || evictedIn(this.#sim.latestTopology).includes(this.#sim.victim.nodeId)
  }

  #beginStage(operations = this.#sim.options.operations / this.#rounds / stages): void {
    this.#operationsLeft += operations
    for (const operation of this.#waiting.splice(0)) this.admit(operation)
  }

  *#all(isLong: boolean): Steps {
    for (let round = 0; round < this.#rounds; round++) {
      if (round > 0) this.#beginStage()
      yield* this.#until(() => this.#operationsLeft < 1, 3000)
      yield* this.#until(() => !this.#sim.faults.isRollingBack, Infinity)
      yield* this.#leave()
      yield* this.#stayAway(isLong)
      yield* this.#return()
    }
    this.isOver = true
    this.#beginStage(Infinity)
  }

  *#leave(): Steps {
    const sim = this.#sim
    const { victim } = sim
    sim.network.isolated.add(victim.name)
    this.#beginStage()
    if (this.#random.chance(2, 3)) {
      yield* this.#pass(this.#random.pick([0, 300, 3000]))
      if (victim.isUp) victim.kill()
    }
    yield* this.#until(() => this.#isOut)
    if (sim.options.faults.includes('smallDisk')) sharedFaults.smallDisk.strike(sim, this.#random.pick(sim.nodes))
    this.#beginStage()
  }

  *#stayAway(isLong: boolean): Steps {
    const sim = this.#sim
    const random = this.#random
    const awaitsRebuild = isLong || random.chance(2, 3)
    if (awaitsRebuild && this.#isOut) yield* this.#until(() => this.#standing !== 'member')
    // A leap ages the tombstones. The history takes a write of the same instant for a later one, so
    // the clients of the previous stage must begin before that instant.
    yield
    if (sim.options.faults.includes('leap')) sharedFaults.leap.strike(sim)
    this.#beginStage()
    yield* this.#pass(random.fraction() * (awaitsRebuild ? 3000 : 1500))
    // Only the victim may lose its writes.
    const isAlone = (): boolean => evictedIn(sim.latestTopology).length === 1 && this.#standing === 'evicted'
    if (!isLong || !isAlone()) return
    this.#shortMemory = lowerLimits({ rejoinMsMax: 0 })
    yield* this.#until(() => !isAlone())
    this[Symbol.dispose]()
  }

  *#return(): Steps {
    const sim = this.#sim
    const { victim } = sim
    if (sim.options.faults.includes('damage')) victim.damageTable()
    sim.network.isolated.delete(victim.name)
    if (!victim.isUp) victim.start()
    const stage = !this.#isOut ? 'BeforeEviction' : this.#standing === 'member' ? 'DuringRebuild' : undefined
    const when = stage ? `return${stage}` : this.#standing === 'evicted' ? 'returnInTime' : 'returnTooLate'
    sim.faultCounts[when] = (sim.faultCounts[when] ?? 0) + 1
    this.#beginStage()
    yield* this.#until(() => !this.#isOut || this.#standing === 'unknown', 5000)
    if (this.#standing === 'unknown') yield* this.#replaceDisk()
    this.#beginStage()
  }

  /** Acts as the operator of a forgotten node. */
  *#replaceDisk(): Steps {
    const sim = this.#sim
    const { victim } = sim
    yield* this.#pass(3000)
    assert.equal(this.#standing, 'unknown', 'returned: a forgotten node has joined by itself')
    victim.loseDisk()
    victim.discardSnapshot()
    victim.start()
    const isAdded = (): boolean => this.#standing !== 'unknown'
    const add = (): void => {
      if (!isAdded() && victim.isUp) sim.join(victim.name)
      if (!sim.isSettled && !isAdded()) sim.events.after(joinPauseMs, add)
    }
    add()
    yield* this.#until(isAdded, 5000)
  }

  *#until(isSo: () => boolean, limitMs = stageMsMax): Steps {
    const { events } = this.#sim
    const endMs = events.nowMs + limitMs
    while (!isSo() && events.nowMs < endMs) yield
  }

  #pass(durationMs: number): Steps {
    return this.#until(() => false, durationMs)
  }
}
