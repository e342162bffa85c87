/**
 * Simulates nodes with a topology log each, over a simulated network and simulated catalogs.
 * Messages are lost, duplicated, delayed and reordered. Links are cut. Saves take time and fail.
 * Nodes crash at any point and restart with their durable state. A seed determines all events.
 *
 * `EpochBook` is independent of the code of the topology log. It watches every save and every epoch
 * that a node adopts, and throws at the first violation.
 */

import assert from 'node:assert/strict'
import { SunwiseError } from '../../../src/base/errors.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { invariantsOf } from '../../../src/cluster/topology/invariants.ts'
import { comparePaxosBallots, type PaxosBallot } from '../../../src/cluster/topology/paxos.ts'
import type { ChangeOutcome } from '../../../src/cluster/topology/proposals.ts'
import type { Topology } from '../../../src/cluster/topology/topology.ts'
import {
  decodeTopology,
  digestOf,
  digestOfBytes,
  encodeTopology,
} from '../../../src/cluster/topology/topology-codec.ts'
import { TopologyLog, type TopologyLogParameters } from '../../../src/cluster/topology/topology-log.ts'
import { type TopologyLogMessage, topologyLogCodec } from '../../../src/cluster/topology/topology-log-messages.ts'
import {
  acceptorCodec,
  counterCodec,
  type TopologyLogRows,
  voteCodec,
} from '../../../src/cluster/topology/topology-log-store.ts'
import { putBucket } from './bucket-changes.ts'
import { acceptorOf, addressOf, type Change, clusterOf, created, idOf, withAcceptors } from './topology-fixture.ts'
import { transitionInvariantsOf } from './transition-invariants.ts'

const tickMs = 50

/** `acceptor`: the node's acceptor id at the time of the call. */
type Save = {
  readonly rows: TopologyLogRows
  readonly acceptor: string | undefined
  readonly done: (error: SunwiseError | undefined) => void
}

export type SimNode = {
  readonly index: number
  readonly nodeId: string
  readonly address: string
  topologyLog: TopologyLog
  isUp: boolean
  /** Counts crashes. Events of an earlier boot are dropped. */
  boot: number
  durable: TopologyLogRows
  /** Identifies the disk. Changes when the disk is replaced. */
  directoryId: string
  /** Pending saves, in call order. */
  readonly saves: Save[]
}

export type SimFaults = {
  /** One in this many messages is lost, duplicated or up to 3 s late. 0 disables the fault. */
  lossOneIn: number
  doubleOneIn: number
  lateOneIn: number
  /** One in this many saves fails. */
  saveErrorOneIn: number
}

export const noFaults: SimFaults = { lossOneIn: 0, doubleOneIn: 0, lateOneIn: 0, saveErrorOneIn: 0 }

export class TopologyLogSim {
  readonly random: SeededRandom
  readonly nodes: SimNode[] = []
  readonly book = new EpochBook()
  readonly namedOutcomes = new Map<string, ChangeOutcome | undefined>()
  faults: SimFaults = { ...noFaults }
  reaches: (from: number, to: number) => boolean = () => true
  nowMs = 0
  /** Number of delivered messages and completed saves. Each is a possible crash point. */
  happenings = 0
  /** Called before each of these events, with the affected node. */
  beforeHappening: (node: SimNode) => void = () => {}
  /** Called with every message that is sent. */
  sent: (node: SimNode, message: TopologyLogMessage) => void = () => {}
  forks = 0
  readonly #parameters: Partial<TopologyLogParameters>
  /** The boot in which each ballot was used. */
  readonly #ballots = new Map<string, number>()
  readonly #events = new Map<number, (() => void)[]>()

  constructor(seed: number | string, parameters: Partial<TopologyLogParameters> = {}) {
    this.random = new SeededRandom(seed)
    this.#parameters = parameters
  }

  /** Starts `count` nodes. The first founds a cluster, the others follow it. */
  start(count: number, partitions = 8): void {
    for (let index = 0; index < count; index++) this.#add(index)
    const first = withAcceptors(created(partitions))
    this.book.found(first)
    this.nodes[0]!.topologyLog.found(first, () => {})
    this.run(100)
    for (const { topologyLog } of this.nodes.slice(1)) topologyLog.follow(this.#addresses())
  }

  /** Starts `count` nodes that are all voters or members from the beginning. */
  startAtRest(count: number, partitions = 8): void {
    const topology = withAcceptors(clusterOf(count, partitions))
    this.book.found(topology)
    for (let index = 0; index < count; index++) this.#add(index, { topology: encodeTopology(topology) })
  }

  #addresses(): string[] {
    return this.nodes.map(({ address }) => address)
  }

  #add(index: number, durable: TopologyLogRows = {}): void {
    const node: SimNode = {
      index,
      nodeId: idOf(index),
      address: addressOf(index),
      topologyLog: undefined as never,
      isUp: true,
      boot: 0,
      directoryId: '',
      durable: { ...durable, acceptor: acceptorCodec.encode({ id: acceptorOf(index), directoryId: '' }) },
      saves: [],
    }
    this.nodes.push(node)
    this.#begin(node)
  }

  #begin(node: SimNode): void {
    node.topologyLog = new TopologyLog({
      nodeId: node.nodeId,
      random: this.random.fork(node.nodeId),
      nowMs: this.nowMs,
      parameters: this.#parameters,
      stored: node.durable,
      directoryId: node.directoryId,
      store: { save: (rows, done) => this.#save(node, rows, done) },
      send: (to, bytes) => this.#send(node, to, bytes),
      changed: (topology) => {
        this.book.adopted(node.nodeId, topology)
        const isStored =
          node.durable.topology !== undefined && digestOfBytes(node.durable.topology) === digestOf(topology)
        assert.ok(isStored, `${node.nodeId} uses epoch ${topology.epoch} before it is stored`)
      },
      forked: () => this.forks++,
    })
  }

  crash(node: SimNode): void {
    node.isUp = false
    node.boot++
    // Some of the pending saves became durable, in call order.
    const kept = this.random.below(node.saves.length + 1)
    for (const save of node.saves.splice(0).slice(0, kept)) this.#keep(node, save)
  }

  /** Replaces the disk with an empty one or with an earlier copy. The node can detect both. */
  wipe(node: SimNode, earlier: TopologyLogRows = {}): void {
    if (node.isUp) this.crash(node)
    node.durable = earlier
    node.directoryId += '+'
  }

  /** Returns whether a node has lost no data since an epoch named its current acceptor id. */
  #isIntact({ nodeId, durable, directoryId }: SimNode): boolean {
    const acceptor = durable.acceptor === undefined ? undefined : acceptorCodec.decode(durable.acceptor)
    const member = this.book.latest.members.find((other) => other.nodeId === nodeId)
    return member !== undefined && member.acceptor === acceptor?.id && acceptor?.directoryId === directoryId
  }

  /**
   * Returns whether `node` may lose its disk: no other member has lost one, and the other voters
   * that have the latest epoch are a majority.
   */
  canLose(node: SimNode): boolean {
    const { voters, members, epoch } = this.book.latest
    const others = this.nodes.filter((other) => other !== node && members.some(({ nodeId }) => nodeId === other.nodeId))
    const keep = others.filter(({ nodeId, durable }) => {
      const topology = durable.topology === undefined ? undefined : decodeTopology(durable.topology)
      return voters.includes(nodeId) && topology?.epoch === epoch
    })
    return keep.length * 2 > voters.length && others.every((other) => this.#isIntact(other))
  }

  restart(node: SimNode): void {
    node.isUp = true
    this.#begin(node)
    if (node.durable.topology === undefined) node.topologyLog.follow(this.#addresses())
  }

  restartLater(node: SimNode, delayMs: number): void {
    this.#at(delayMs, () => {
      if (!node.isUp) this.restart(node)
    })
  }

  /** Advances the simulated time. */
  run(durationMs: number, each?: () => void): void {
    for (const endMs = this.nowMs + durationMs; this.nowMs < endMs; ) {
      this.nowMs++
      const events = this.#events.get(this.nowMs)
      this.#events.delete(this.nowMs)
      if (events !== undefined) for (const event of events) event()
      for (const node of this.nodes) {
        if (node.isUp && this.nowMs % tickMs === (node.index * 7) % tickMs) node.topologyLog.tick(this.nowMs)
      }
      each?.()
    }
  }

  /** Runs until `isSo` returns true. Returns the time it took, or undefined after `limitMs`. */
  runUntil(isSo: () => boolean, limitMs: number): number | undefined {
    const startMs = this.nowMs
    while (!isSo()) {
      if (this.nowMs - startMs >= limitMs) return undefined
      this.run(10)
    }
    return this.nowMs - startMs
  }

  /** Makes a change that can be verified later: it creates a bucket with a unique name. */
  proposeNamed(node: SimNode): string {
    const name = `mark-${this.namedOutcomes.size}`
    this.namedOutcomes.set(name, undefined)
    const { boot } = node
    node.topologyLog.change(
      (before) => putBucket(before, name, {}),
      (outcome) => {
        assert.equal(this.namedOutcomes.get(name), undefined, `${name} gets two responses`)
        assert.equal(node.boot, boot, 'A node responded after its crash')
        this.namedOutcomes.set(name, outcome)
      },
    )
    return name
  }

  change(node: SimNode, apply: Change): void {
    node.topologyLog.change(apply, () => {})
  }

  /** Forces an epoch, which `node` decides alone. */
  force(node: SimNode, apply: Change | 'recover'): ChangeOutcome | undefined {
    let response: ChangeOutcome | undefined
    const done = (outcome: ChangeOutcome): void => {
      response = outcome
    }
    this.book.isForced = true
    if (apply === 'recover') node.topologyLog.recover(done)
    else node.topologyLog.force(apply, done)
    this.run(50)
    this.book.isForced = false
    return response
  }

  /** Checks that the proposals match their outcomes, and that every node is on the decided topology log. */
  checkEnd(): void {
    assert.equal(this.forks, 0, 'A node saw two topologies with the same epoch')
    this.book.checkOutcomes(this.namedOutcomes)
    for (const { nodeId, topologyLog } of this.nodes) {
      const { topology } = topologyLog
      if (topology !== undefined) this.book.adopted(nodeId, topology)
    }
  }

  /** Whether all running nodes have the latest epoch. */
  get isConverged(): boolean {
    const latest = this.book.latest.epoch
    return this.nodes.every(({ isUp, topologyLog }) => !isUp || topologyLog.topology?.epoch === latest)
  }

  #at(delayMs: number, event: () => void): void {
    const atMs = this.nowMs + Math.max(1, delayMs)
    const events = this.#events.get(atMs)
    if (events === undefined) this.#events.set(atMs, [event])
    else events.push(event)
  }

  /** Calls `event` unless the node has crashed by then. */
  #happen(node: SimNode, boot: number | undefined, event: () => void): void {
    if (!node.isUp || (boot !== undefined && node.boot !== boot)) return
    this.happenings++
    this.beforeHappening(node)
    if (node.isUp) event()
  }

  #send(from: SimNode, address: string, bytes: Uint8Array): void {
    this.#checkSent(from, bytes)
    const to = this.nodes.find((node) => node.address === address)
    if (to === undefined) return
    const { lossOneIn, doubleOneIn, lateOneIn } = this.faults
    const isOne = (oneIn: number): boolean => oneIn > 0 && this.random.chance(1, oneIn)
    if (isOne(lossOneIn)) return
    const copy = bytes.slice()
    for (let copies = isOne(doubleOneIn) ? 2 : 1; copies > 0; copies--) {
      const delayMs = isOne(lateOneIn) ? this.random.between(100, 3000) : this.random.between(1, 20)
      this.#at(delayMs, () => {
        if (!this.reaches(from.index, to.index)) return
        this.#happen(to, undefined, () => to.topologyLog.receive(from.address, copy, this.nowMs))
      })
    }
  }

  /** Checks that a node sends no state before it is durable. */
  #checkSent(node: SimNode, bytes: Uint8Array): void {
    const { nodeId, durable } = node
    const message = topologyLogCodec.decode(bytes)!
    this.sent(node, message)
    if (message.type === 'request') {
      const { ballot } = message.request
      const counter = durable.ballot === undefined ? 0 : counterCodec.decode(durable.ballot)!
      assert.ok(counter >= ballot.counter, `${nodeId} uses ballot ${ballot.counter} before it is stored`)
      const boot = this.#ballots.get(`${ballot.proposer} ${ballot.counter}`) ?? node.boot
      assert.equal(boot, node.boot, `${nodeId} uses ballot ${ballot.counter} again after a restart`)
      this.#ballots.set(`${ballot.proposer} ${ballot.counter}`, boot)
      if (message.request.type === 'accept') this.book.proposed(message.epoch, ballot, message.request.value)
    }
    if (message.type !== 'response' || message.response.type === 'refused') return
    const { epoch, response } = message
    const vote = durable.vote === undefined ? undefined : voteCodec.decode(durable.vote)
    // A vote on a later epoch implies that this epoch is decided and stored.
    if (vote !== undefined && vote.epoch > epoch) return
    const isPromised =
      vote?.epoch === epoch &&
      vote.state.promised !== undefined &&
      comparePaxosBallots(vote.state.promised, response.ballot) >= 0
    assert.ok(isPromised, `${nodeId} responses about ${epoch} before its promise is stored`)
    const reported = response.type === 'accepted' ? response.ballot : response.accepted?.ballot
    if (reported === undefined) return
    const stored = vote!.state.accepted?.ballot
    const isAccepted = stored !== undefined && comparePaxosBallots(stored, reported) >= 0
    assert.ok(isAccepted, `${nodeId} reports its accepted value for ${epoch} before it is stored`)
  }

  #save(node: SimNode, rows: TopologyLogRows, done: Save['done']): void {
    const { boot } = node
    node.saves.push({ rows, acceptor: rows.vote && node.topologyLog.acceptor, done })
    this.#at(this.random.between(1, 15), () => {
      if (node.boot !== boot) return
      // Saves complete in call order, whichever save this event belongs to.
      this.#happen(node, boot, () => this.#saved(node))
    })
  }

  #saved(node: SimNode): void {
    const save = node.saves.shift()!
    const { done } = save
    const { saveErrorOneIn } = this.faults
    if (saveErrorOneIn > 0 && this.random.chance(1, saveErrorOneIn)) {
      if (this.random.chance(1, 2)) this.#keep(node, save)
      return done(new SunwiseError('DISK_FAILED', 'Cannot save'))
    }
    this.#keep(node, save)
    done(undefined)
  }

  #keep(node: SimNode, { rows, acceptor }: Save): void {
    node.durable = { ...node.durable, ...rows }
    if (rows.vote === undefined) return
    this.book.voted(node.nodeId, acceptor, rows.vote)
    const has = decodeTopology(node.durable.topology!)!.epoch
    assert.ok(
      has >= voteCodec.decode(rows.vote)!.epoch - 1,
      `${node.nodeId} votes without having stored the previous epoch`,
    )
  }
}

/** Derives the decided epochs from the durable votes alone. */
export class EpochBook {
  readonly epochs = new Map<number, Topology>()
  readonly #digests = new Map<number, string>()
  /** Nodes that durably accepted a value and their acceptor ids, by epoch, ballot and digest. */
  readonly #acceptances = new Map<string, Map<string, string | undefined>>()
  readonly #proposals = new Map<string, string>()
  readonly #authors = new Map<string, number>()
  latest!: Topology
  /** Whether the next epoch that a node adopts was decided by that node alone. */
  isForced = false

  found(topology: Topology): void {
    this.#note(topology, digestOf(topology))
  }

  /** Records a durable vote. */
  voted(nodeId: string, acceptor: string | undefined, row: Uint8Array): void {
    const { epoch, state } = voteCodec.decode(row)!
    if (state.accepted === undefined) return
    const { ballot, value } = state.accepted
    const before = this.epochs.get(epoch - 1)
    assert.ok(before !== undefined, `${nodeId} votes on ${epoch}, and ${epoch - 1} is not decided`)
    const digest = digestOfBytes(value)
    const key = `${epoch} ${ballot.counter} ${ballot.proposer} ${digest}`
    const accepted = this.#acceptances.get(key) ?? new Map<string, string | undefined>()
    this.#acceptances.set(key, accepted.set(nodeId, acceptor))
    const voted = before.members.filter((member) => accepted.has(member.nodeId))
    const named = voted.filter(
      (member) => before.voters.includes(member.nodeId) && accepted.get(member.nodeId) === member.acceptor,
    )
    if (named.length * 2 > before.voters.length || voted.length === before.members.length)
      this.#decided(decodeTopology(value)!, digest)
  }

  /** Records a proposed value. */
  proposed(epoch: number, { counter, proposer }: PaxosBallot, value: Uint8Array): void {
    const key = `${epoch} ${counter} ${proposer}`
    const digest = digestOfBytes(value)
    const known = this.#proposals.get(key)
    assert.ok(known === undefined || known === digest, `Ballot ${key} has two values`)
    this.#proposals.set(key, digest)
  }

  /** Checks an epoch that a node adopts. */
  adopted(nodeId: string, topology: Topology): void {
    if (this.isForced && !this.epochs.has(topology.epoch)) this.#note(topology, digestOf(topology))
    const known = this.#digests.get(topology.epoch)
    assert.ok(known !== undefined, `${nodeId} uses epoch ${topology.epoch}, which no quorum has decided`)
    assert.equal(
      digestOf(topology),
      known,
      `${nodeId} uses a topology for epoch ${topology.epoch} that was not decided`,
    )
  }

  #decided(topology: Topology, digest: string): void {
    const known = this.#digests.get(topology.epoch)
    if (known === undefined) return this.#note(topology, digest)
    assert.equal(digest, known, `Two topologies are decided for epoch ${topology.epoch}`)
  }

  #note(topology: Topology, digest: string): void {
    const { epoch } = topology
    assert.deepEqual(invariantsOf(topology), [], `epoch ${epoch}`)
    const before = this.epochs.get(epoch - 1)
    if (before !== undefined) {
      assert.deepEqual(transitionInvariantsOf(before, topology), [], `epoch ${epoch}`)
      const author = topology.changes.at(-1)!
      assert.equal(this.#authors.get(author), undefined, `The change of epoch ${epoch} is in the topology log already`)
      this.#authors.set(author, epoch)
    }
    this.epochs.set(epoch, topology)
    this.#digests.set(epoch, digest)
    this.latest = topology
  }

  /** Checks that decided proposals are in the topology log once, and refused proposals not at all. */
  checkOutcomes(namedOutcomes: ReadonlyMap<string, ChangeOutcome | undefined>): void {
    const made = new Map<string, number>()
    for (const [epoch, topology] of this.epochs) {
      const before = new Set(this.epochs.get(epoch - 1)?.buckets.map(({ id }) => id) ?? [])
      for (const { id, name } of topology.buckets) if (!before.has(id)) made.set(name, (made.get(name) ?? 0) + 1)
    }
    for (const [name, outcome] of namedOutcomes) {
      const times = made.get(name) ?? 0
      assert.ok(times <= 1, `${name} is made ${times} times`)
      if (outcome?.type === 'decided') assert.equal(times, 1, `${name} got a response, and is not in the topology log`)
      const isSurelyNot =
        outcome?.type === 'refused' || (outcome?.type === 'failed' && outcome.error.outcome === 'none')
      if (isSurelyNot) assert.equal(times, 0, `${name} was refused, and is in the topology log`)
    }
  }
}
