/**
 * Simulates many members over TCP (tcp-sim.ts). Members stall, crash, restart and lose connections.
 * A seed determines all events.
 */
import { PauseMonitor } from '../../../src/base/pause-monitor.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import type { MemberState } from '../../../src/cluster/membership/member-state.ts'
import { type GossipMember, Membership, type MembershipParameters } from '../../../src/cluster/membership/membership.ts'
import { SimHost, TcpSim } from './tcp-sim.ts'

const tickMs = 50

export type SimMember = {
  readonly nodeId: string
  address: string
  membership: Membership
  pauses: PauseMonitor
  stalledUntilMs: number
  isUp: boolean
  /** The highest incarnation that the member stored. */
  incarnation: number
  host: SimHost
  bytesSent: number
}

export type Observation = {
  readonly atMs: number
  readonly observer: string
  readonly nodeId: string
  readonly state: MemberState
}

export class MembershipSim {
  readonly random: SeededRandom
  readonly members: SimMember[] = []
  readonly observations: Observation[] = []
  nowMs = 0
  readonly network: TcpSim
  readonly #parameters: Partial<MembershipParameters>

  constructor(seed: number | string, parameters: Partial<MembershipParameters> = {}) {
    this.random = new SeededRandom(seed)
    this.network = new TcpSim(this.random.fork('network'))
    this.#parameters = parameters
  }

  /** Starts `count` members, which join through the first. */
  start(count: number): void {
    for (let index = 0; index < count; index++) this.add()
  }

  add(): SimMember {
    const index = this.members.length
    const nodeId = (0x1000_0000_0000_0000n + BigInt(index)).toString(16)
    const member: SimMember = {
      nodeId,
      address: `node-${index}:7071`,
      membership: undefined as never,
      pauses: undefined as never,
      stalledUntilMs: 0,
      isUp: true,
      incarnation: 1,
      host: undefined as never,
      bytesSent: 0,
    }
    this.members.push(member)
    this.#begin(member)
    return member
  }

  #begin(member: SimMember): void {
    const { network } = this
    const host = new SimHost(member.address, (from, bytes, respond) => {
      const counted = (response: Uint8Array): boolean => {
        member.bytesSent += response.length
        return respond!(response)
      }
      member.membership.receive(from, bytes, network.events.nowMs, respond && counted)
    })
    member.host = host
    network.hosts.set(member.address, host)
    member.pauses = new PauseMonitor({ monotonicMs: () => this.nowMs })
    member.membership = new Membership({
      nodeId: member.nodeId,
      address: member.address,
      incarnation: member.incarnation,
      random: this.random.fork(`${member.nodeId} ${member.incarnation}`),
      nowMs: this.nowMs,
      parameters: this.#parameters,
      send: (to, bytes, priority) => {
        member.bytesSent += bytes.length
        network.send(host, to, bytes, priority)
      },
      changed: ({ nodeId, state }: GossipMember) =>
        this.observations.push({ atMs: this.nowMs, observer: member.nodeId, nodeId, state }),
      refuted: (incarnation) => {
        member.incarnation = incarnation
      },
    })
    const [first] = this.members
    if (first !== member) member.membership.join([first!.address], this.nowMs)
  }

  crash(member: SimMember): void {
    member.isUp = false
    member.host.isUp = false
  }

  /** Restarts a member with its stored incarnation. Nothing responds at an address that it leaves. */
  restart(member: SimMember, address = member.address): void {
    this.crash(member)
    member.address = address
    member.isUp = true
    member.incarnation++
    this.#begin(member)
  }

  /** Advances the simulated time. */
  run(durationMs: number, each?: () => void): void {
    const { events } = this.network
    for (const endMs = this.nowMs + durationMs; this.nowMs < endMs; ) {
      this.nowMs += tickMs
      for (const { host, stalledUntilMs } of this.members) if (this.nowMs < stalledUntilMs) host.backlog ??= []
      while (events.step(this.nowMs));
      events.nowMs = this.nowMs
      for (const { isUp, stalledUntilMs, membership, pauses, host } of this.members) {
        if (!isUp || this.nowMs < stalledUntilMs) continue
        // As in Node, a process that resumes runs its timers before it reads its sockets.
        const pausedBeforeMs = pauses.pausedMs(pauses.tickMs)
        membership.tick(this.nowMs, pauses.pausedMs(pauses.tick()) - pausedBeforeMs)
        const { backlog = [] } = host
        host.backlog = undefined
        for (const work of backlog) work()
        if (this.nowMs % 1000 === 0) this.network.expire(host)
      }
      each?.()
    }
  }

  /** Runs until `isSo` returns true. Returns the time it took, or undefined after `limitMs`. */
  runUntil(isSo: () => boolean, limitMs: number): number | undefined {
    const startMs = this.nowMs
    while (this.nowMs - startMs < limitMs) {
      if (isSo()) return this.nowMs - startMs
      this.run(tickMs)
    }
    return undefined
  }

  /** Returns whether every running member sees `nodeId` in one of these states. */
  allSee(nodeId: string, states: readonly MemberState[]): boolean {
    return this.members.every(
      (member) =>
        !member.isUp ||
        member.nodeId === nodeId ||
        states.includes(member.membership.stateOf(nodeId) ?? ('none' as MemberState)),
    )
  }

  /** Returns whether every running member sees exactly the running members as alive. */
  hasConverged(): boolean {
    return this.members.every(({ nodeId, isUp }) => this.allSee(nodeId, isUp ? ['alive'] : ['dead', 'left']))
  }
}
