/** Logs what happens to the members of a cluster, as this node sees it, and counts their outages. */
import type { Logger } from '../env.ts'
import type { MemberState } from './membership/member-state.ts'
import type { Reachability } from './membership/reachability.ts'
import { isReplaced, nodeLabel, type TopologyMember } from './topology/topology.ts'

export type MemberEventsOptions = {
  readonly self: string
  readonly reachability: Pick<Reachability, 'stateOf'>
  readonly logger: Logger
}

/** `sinceMs`: when the member stopped responding. State undefined: nothing was logged yet. */
type Logged = { readonly state: MemberState | undefined; readonly sinceMs: number }

const checkIntervalMs = 200
/** A member that was down before this node started is never probed. It is logged as down after this time. */
const unheardMsMax = 10_000
/** Nodes that start together miss probes while they warm up. Such a short suspicion is not logged. */
const warmUp = { periodMs: 10_000, suspicionMsMax: 2_000 }
/** The shortest pause of this process that is logged. */
const pauseMsMin = 5_000
/** A shorter silence does not count as an outage, because a busy member misses a probe now and then. */
const outageMsMin = 2_000

export class MemberEvents {
  readonly #options: MemberEventsOptions
  #members: readonly TopologyMember[] | undefined
  /** The other members that did not respond at the last check. */
  readonly #absent = new Map<string, Logged>()
  readonly #outages = new Map<string, number>()
  #checkedMs = Number.NEGATIVE_INFINITY
  /** When this node first checked a member. */
  #beganMs: number | undefined

  constructor(options: MemberEventsOptions) {
    this.#options = options
  }

  /** For each other member, how often it has returned after an outage. A clean stop is no outage. */
  get outages(): { readonly nodeId: string; readonly count: number }[] {
    const others = this.#members?.filter(({ nodeId }) => nodeId !== this.#options.self) ?? []
    return others.map(({ nodeId }) => ({ nodeId, count: this.#outages.get(nodeId) ?? 0 }))
  }

  /** Logs how the members differ from those of the last call. */
  adopt(members: readonly TopologyMember[]): void {
    const before = this.#members
    this.#members = members
    if (before === undefined || before === members) return
    const old = new Map(before.map((member) => [member.nodeId, member]))
    for (const member of members) {
      this.#logChange(old.get(member.nodeId), member)
      old.delete(member.nodeId)
    }
    for (const member of old.values()) {
      this.#absent.delete(member.nodeId)
      this.#outages.delete(member.nodeId)
      this.#options.logger.emit('member.left', { member: nodeLabel(before, member) })
    }
  }

  /** `pausedMs`: how long this process was paused since the last call. */
  tick(nowMs: number, pausedMs: number): void {
    if (pausedMs >= pauseMsMin) this.#options.logger.emit('node.paused', { pausedMs: Math.round(pausedMs) })
    if (nowMs - this.#checkedMs < checkIntervalMs) return
    this.#checkedMs = nowMs
    const { self } = this.#options
    const members = this.#members ?? []
    // A node that has not joined yet would advise to remove the member that it is about to replace.
    if (this.#beganMs === undefined && !members.some(({ nodeId }) => nodeId === self)) return
    for (const member of members) if (member.nodeId !== self) this.#check(member, nowMs)
  }

  #check(entry: TopologyMember, nowMs: number): void {
    const { reachability, logger } = this.#options
    const { nodeId, address, site } = entry
    const member = nodeLabel(this.#members!, entry)
    const logged = this.#absent.get(nodeId)
    const sinceMs = logged?.sinceMs ?? nowMs
    this.#beganMs ??= nowMs
    const known = reachability.stateOf(nodeId) ?? (nowMs - sinceMs >= unheardMsMax ? 'dead' : undefined)
    const isWarmingUp = sinceMs - this.#beganMs < warmUp.periodMs && nowMs - sinceMs < warmUp.suspicionMsMax
    // A node that returns is suspect until its connections work.
    const isReturning = logged?.state === 'dead' || logged?.state === 'left'
    const state = known === 'suspect' && (isWarmingUp || isReturning) ? logged?.state : known
    if (state === 'alive') {
      this.#absent.delete(nodeId)
      if (logged?.state === undefined) return
      const downMs = Math.round(nowMs - sinceMs)
      logger.emit('member.up', { member, downMs })
      if (logged.state !== 'left' && downMs >= outageMsMin)
        this.#outages.set(nodeId, (this.#outages.get(nodeId) ?? 0) + 1)
      return
    }
    if (logged !== undefined && logged.state === state) return
    this.#absent.set(nodeId, { state, sinceMs })
    if (state === 'suspect') logger.emit('member.suspected', { member })
    if (state === 'dead' && isReplaced(this.#members!, entry))
      logger.emit('member.changed', { member, change: 'is down, and its replacement has begun' })
    else if (state === 'dead')
      logger.emit('member.down', {
        member,
        address,
        ...(entry.state === 'leaving' && { isLeaving: true }),
        ...(entry.eviction && { isEvicted: true }),
        ...(!this.#reachesSite(site) && { unreachableSite: site }),
      })
    if (state === 'left') logger.emit('member.stopped', { member })
  }

  #reachesSite(name: string): boolean {
    const { reachability } = this.#options
    return this.#members!.some(({ nodeId, site }) => site === name && reachability.stateOf(nodeId) === 'alive')
  }

  #logChange(old: TopologyMember | undefined, entry: TopologyMember): void {
    const { logger } = this.#options
    const { state, address, name, zone, weight } = entry
    const member = nodeLabel(this.#members!, entry)
    const changed = (change: string): void =>
      logger.emit('member.changed', { member: nodeLabel(this.#members!, old!), change })
    if (old !== undefined) {
      if (name !== old.name && name !== undefined) changed(`is now named ${name}`)
      if (address !== old.address) changed(`has moved from ${old.address} to ${address}`)
      if (zone !== old.zone) changed(`is now in the zone "${zone}"`)
      if (weight !== old.weight) changed(`now has the weight ${weight}`)
    }
    if (state === old?.state) return
    if (state === 'leaving') logger.emit(entry.eviction ? 'member.evicted' : 'member.leaving', { member })
    else if (old?.state === 'leaving') {
      const change = old.eviction ? 'is back, so its eviction is cancelled' : 'stays in the cluster'
      logger.emit('member.changed', { member, change })
    } else if (state === 'joining') logger.emit('member.joining', { member, address })
    else logger.emit('member.joined', { member })
  }
}
