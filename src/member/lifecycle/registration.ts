/**
 * Makes the topology describe this node as its settings do. It proposes that the node joins,
 * replaces a member or waits for approval, and later that it has another address or name, that its
 * eviction ends, or that it has handed over its data.
 *
 * Each proposal follows from the current topology, and a repeated one is refused. So nothing here
 * is stored, and a node that has crashed simply proposes again.
 *
 * A copied data directory can lead to two processes with the same node id. The process at the
 * address in the topology continues, the other one stops. A node replaces that address with its own
 * only if no process with its id responds there.
 */

import { formatDurationMs } from '../../base/duration.ts'
import { SunwiseError } from '../../base/errors.ts'
import type { Outlook } from '../../cluster/healing/healing-report.ts'
import {
  cancelEviction,
  type ReturningNode,
  rejoin,
  returningEntryOf,
  successorOf,
} from '../../cluster/topology/evictions.ts'
import { withNames } from '../../cluster/topology/member-names.ts'
import type { ChangeOutcome, TopologyChange } from '../../cluster/topology/proposals.ts'
import { endHandOver } from '../../cluster/topology/removals.ts'
import { whyNoMajority } from '../../cluster/topology/silent-voters.ts'
import {
  hasSite,
  isRefusal,
  memberNamed,
  placedMembers,
  type Topology,
  type TopologyMember,
} from '../../cluster/topology/topology.ts'
import { changeMembers, type MemberChange, type NewMember } from '../../cluster/topology/transitions.ts'
import { addWaiting, dropWaiting, type JoinChange } from '../../cluster/topology/waiting-nodes.ts'
import type { Done } from '../../env.ts'
import { defaultSiteName, isNodeId } from '../../model/names.ts'
import type { ClusterMember } from '../member.ts'
import type { LifecycleOptions, OwnEntry } from './lifecycle-options.ts'

/** Minimum time between two attempts to change the topology. */
const retryMs = 1000

/** Why a node cannot join now, with advice. `replaces` is the id of the member whose place it wants. */
export type JoinRefusal = {
  readonly reason: string
  readonly replaces: string | undefined
  /** The time until it replaces that member. Undefined if waiting is not enough. */
  readonly dueInMs: number | undefined
}

export class Registration {
  readonly #options: LifecycleOptions
  readonly #fail: (error: SunwiseError) => void
  /** When the next change may begin. Infinite while one is under way. */
  #nextChangeMs = 0
  /** Why the latest change was refused or failed. */
  #refusal: string | undefined
  /** Whether --replaces has named a member. If an operator then removes that member, the node simply joins. */
  #hasFoundReplaced = false
  /** When this node replaces the member that has its name or address, or why it does not. */
  #takeOver: Outlook | undefined
  #isStopped = false

  constructor(options: LifecycleOptions, fail: (error: SunwiseError) => void) {
    this.#options = options
    this.#fail = fail
  }

  /** The entry with which this node would join, except for its name. */
  get self(): OwnEntry {
    const { nodeId, network, wanted } = this.#options
    const { site = defaultSiteName, zone, weight = 1 } = wanted
    return { nodeId, address: network().address, site, zone, weight }
  }

  get namedSelf(): OwnEntry {
    const { name } = this.#options.wanted
    return name === undefined ? this.self : { ...this.self, name }
  }

  ownIn(topology: Topology | undefined): TopologyMember | undefined {
    return topology?.members.find(({ nodeId }) => nodeId === this.#options.nodeId)
  }

  stop(): void {
    this.#isStopped = true
  }

  // Before the node is a member.

  /** Whether an operator must add this node. That holds in a new site, so that a typing error creates none. */
  needsApproval(topology: Topology): boolean {
    return this.#options.wanted.isManualJoin === true || !hasSite(topology, this.self.site)
  }

  /** Returns an error if --replaces names no member. */
  checkReplaced(topology: Topology): SunwiseError | undefined {
    const { name, replaces } = this.#options.wanted
    // A node may pass its own name even if no member has it. So the same command works for its
    // first start and for its replacement.
    if (replaces === undefined || isNodeId(replaces) || replaces === name) return undefined
    this.#hasFoundReplaced ||= [...topology.members, ...topology.evicted, ...topology.unreplaced].some(
      (node) => node.name === replaces,
    )
    if (this.#hasFoundReplaced) return undefined
    const message = `Cannot replace "${replaces}": the cluster has no member of this name. See "sunwise cluster members"`
    return new SunwiseError('BAD_CONFIG', message)
  }

  /**
   * Finds another member with this node's address or name. That is usually this node's former
   * identity, from before it lost its disk. This node must replace it instead of joining next to
   * it. Members that are leaving do not count.
   */
  #conflictOf(member: ClusterMember): TopologyMember | undefined {
    const { nodeId: self, address, name } = this.namedSelf
    const replaced = this.#replacedBy(member)
    const others = placedMembers(member.topology!).filter(({ nodeId }) => nodeId !== replaced && nodeId !== self)
    return (
      others.find((other) => other.address === address) ?? (name === undefined ? undefined : memberNamed(others, name))
    )
  }

  /** Whether this node replaces a conflicting member by itself, once that has been down for `heal-after`. */
  #mayTakeOver(member: ClusterMember, other: TopologyMember): boolean {
    const topology = member.topology!
    const isFree = topology.healAfterMs > 0 && !this.needsApproval(topology) && this.#replacedBy(member) === undefined
    return isFree && other.site === this.self.site && !member.isAlive(other.nodeId)
  }

  refusalIn(member: ClusterMember): JoinRefusal | undefined {
    const other = this.#conflictOf(member)
    const reason = other === undefined ? this.#refusal : this.#describeConflict(member, other)
    const replaces = other !== undefined && this.#mayTakeOver(member, other) ? other.nodeId : this.#replacedBy(member)
    if (reason === undefined) return undefined
    if (other === undefined || other.nodeId !== replaces) return { reason, replaces, dueInMs: undefined }
    return this.#pendingTakeOver(member, replaces, reason)
  }

  #pendingTakeOver(member: ClusterMember, replaces: string, reason: string): JoinRefusal {
    const noMajority = whyNoMajority(member.topology!, member.peers.isAlive)
    const { wait, dueInMs = member.topology!.healAfterMs } = this.#takeOver ?? {}
    return { reason: noMajority ?? reason, replaces, dueInMs: noMajority || wait ? undefined : dueInMs }
  }

  #describeConflict(member: ClusterMember, other: TopologyMember): string {
    const topology = member.topology!
    const [problem, otherwise] =
      other.address === this.self.address
        ? [`${other.nodeId}, already has this address`, 'start that member at its new address']
        : [`at ${other.address}, already has the name "${other.name}"`, 'choose another --name']
    const advice = `if its disk is lost, start with --replaces ${other.nodeId} to take its place; if not, ${otherwise}`
    if (!this.#mayTakeOver(member, other)) return withNames(`Another member, ${problem}; ${advice}`, topology)
    const wait = this.#takeOver?.wait
    const outlook = wait
      ? `The new node cannot replace it by itself, because ${wait.why}`
      : `The new node replaces it by itself, once that member has been down for ${formatDurationMs(topology.healAfterMs)}`
    // The cluster would refuse --replaces for the same reason.
    const remedy =
      wait?.reason === 'needsForce'
        ? `Only if its disk is lost for good: sunwise cluster remove ${other.nodeId} --force`
        : `To skip the wait: ${advice}`
    return withNames(`Another member, ${problem}. ${outlook}. ${remedy}`, topology)
  }

  /** Proposes this node as a member, or as a waiting node if it needs approval. */
  proposeJoin(member: ClusterMember): void {
    const joiner = { ...this.namedSelf, acceptor: member.topologyLog.acceptor }
    const other = this.#conflictOf(member)
    if (other !== undefined) {
      if (this.#mayTakeOver(member, other)) this.#proposeTakeOver(member, other, () => joiner)
      return
    }
    const leaver = this.#replacedBy(member)
    // Gossip still calls a member alive that has just died, and the moves would then wait for its data.
    if (leaver !== undefined && member.peers.reachability.isUnconfirmed(leaver)) return
    const change: JoinChange =
      leaver === undefined
        ? { type: 'join', ...joiner }
        : { type: 'replace', leaver, isDown: !member.isAlive(leaver), joiner }
    if (!this.#beginChange()) return
    member.requestChange(
      (before) => (this.needsApproval(before) ? addWaiting(before, change) : changeMembers(before, [change])),
      (outcome) => this.#endChange(member, outcome),
    )
  }

  /** `joinerIn` returns this node's entry, or undefined if a later topology no longer lets it take over. */
  #proposeTakeOver(
    member: ClusterMember,
    other: TopologyMember,
    joinerIn: (topology: Topology) => NewMember | undefined,
  ): void {
    if (!this.#beginChange()) return
    const apply: TopologyChange = (before) => {
      const joiner = joinerIn(before)
      const decision = joiner && member.healer.decideReplacement(before, other.nodeId, joiner)
      this.#takeOver = decision?.outlooks[0]
      return changeMembers(before, decision?.changes ?? [])
    }
    if (isRefusal(apply(member.topology!))) this.#nextChangeMs = this.#options.clock.monotonicMs() + retryMs
    else member.requestChange(apply, (outcome) => this.#endChange(member, outcome))
  }

  /** Proposes to take this node off the list of waiting nodes. */
  withdraw(member: ClusterMember): void {
    this.#propose(member, (before) => dropWaiting(before, [this.#options.nodeId]))
  }

  /**
   * Returns the id of the member that --replaces stands for. If that one is leaving already, this
   * node takes over from a replacement that is down. Undefined: it simply joins.
   */
  #replacedBy(member: ClusterMember): string | undefined {
    const { members } = member.topology!
    const { replaces } = this.#options.wanted
    if (replaces === undefined) return undefined
    const named =
      members.find(({ nodeId }) => nodeId === replaces) ??
      memberNamed(members, replaces) ??
      members.findLast(({ name }) => name === replaces)
    if (named?.state !== 'leaving') return named?.nodeId
    const heir = members.find((other) => other.replaces === named.nodeId)?.nodeId
    return heir !== undefined && member.isAlive(heir) ? named.nodeId : heir
  }

  /** Proposes that no tombstone waits for this removed node any more. */
  proposeHandedOver(member: ClusterMember): void {
    this.#propose(member, (before) => endHandOver(before, this.#options.nodeId))
  }

  // After an eviction.

  #returningSelf(member: ClusterMember): ReturningNode {
    const { site: _site, zone: _zone, weight: _weight, ...self } = this.namedSelf
    return { ...self, acceptor: member.topologyLog.acceptor }
  }

  /** Proposes that this node is a full member again. A successor must have been down for `heal-after` first. */
  proposeReturn(member: ClusterMember): void {
    const self = this.#returningSelf(member)
    const comeBack: TopologyChange = (before) =>
      this.ownIn(before) ? cancelEviction(before, self.nodeId) : rejoin(before, self, this.#options.clock.epochMs())
    const successor = successorOf(member.topology!, self)
    if (successor === undefined) return this.#propose(member, comeBack)
    const willReplace = !member.isAlive(successor.nodeId) && this.#takeOver?.wait === undefined
    if (!willReplace && !isRefusal(comeBack(member.topology!))) return this.#propose(member, comeBack)
    this.#proposeTakeOver(member, successor, (before) =>
      successorOf(before, self)?.nodeId === successor.nodeId ? returningEntryOf(before, self) : undefined,
    )
  }

  /** Returns why this evicted node cannot come back now, if it has a successor. */
  returnRefusalIn(member: ClusterMember): JoinRefusal | undefined {
    const topology = member.topology!
    const successor = successorOf(topology, this.#returningSelf(member))
    if (successor === undefined) return undefined
    const problem = `It was evicted, and the member at ${successor.address} has taken its place`
    const advice = 'To let both be members, start the evicted node with another --name'
    if (member.isAlive(successor.nodeId))
      return { reason: `${problem}. ${advice}. Otherwise stop it`, replaces: undefined, dueInMs: undefined }
    const wait = this.#takeOver?.wait
    const outlook = wait
      ? `It cannot replace that member by itself, because ${wait.why}. ${wait.advice}`
      : `It replaces that member by itself, once that has been down for ${formatDurationMs(topology.healAfterMs)}`
    return this.#pendingTakeOver(member, successor.nodeId, withNames(`${problem}. ${outlook}`, topology))
  }

  // While it is a member.

  /** Fails with DIRECTORY_UNUSABLE if another process uses this node's id at `known`, its address in the topology. */
  refuseDuplicate(known: string | undefined, done: Done): void {
    const { nodeId, address } = this.self
    if (known === undefined || known === address) return done(undefined)
    this.#options.findDuplicateAt(known, (isFound) => {
      if (!isFound) return done(undefined)
      const cause = `the node id ${nodeId} is in use by a member that responds at ${known}, so one of the two directories is a copy`
      const advice = `To add a node, start with an empty directory and --join. Add --replaces ${nodeId} to replace that member. To use this directory, stop that member first`
      done(new SunwiseError('DIRECTORY_UNUSABLE', `Cannot start as a member: ${cause}. ${advice}`))
    })
  }

  /** Proposes this node's address or name, if the topology has another, and cancels its eviction. */
  update(member: ClusterMember, own: TopologyMember): void {
    const { network, wanted } = this.#options
    if (own.address !== network().address) this.#updateAddress(member, own)
    else if (wanted.name !== undefined && wanted.name !== own.name) this.#updateName(member, wanted.name)
    else if (own.eviction !== undefined) this.proposeReturn(member)
  }

  #updateAddress(member: ClusterMember, { nodeId, address: known }: TopologyMember): void {
    if (!this.#beginChange()) return
    this.refuseDuplicate(known, (error) => {
      if (this.#isStopped) return
      if (error !== undefined) return this.#fail(error)
      const change: MemberChange = { type: 'adjust', nodeId, address: this.self.address }
      // If the address in the topology has changed meanwhile, do nothing. The next attempt checks
      // the new one.
      this.#change(member, (before) => changeMembers(before, this.ownIn(before)?.address === known ? [change] : []))
    })
  }

  #updateName(member: ClusterMember, name: string): void {
    const { nodeId } = this.#options
    const other = memberNamed(member.topology!.members, name)
    if (other !== undefined && other.nodeId !== nodeId) {
      const message = `Cannot use the name "${name}": member ${other.nodeId} at ${other.address} has it. Choose another --name`
      return this.#fail(new SunwiseError('BAD_CONFIG', message))
    }
    this.#propose(member, (before) => changeMembers(before, [{ type: 'adjust', nodeId, name }]))
  }

  /**
   * Logs how to change the site, zone or weight if the flags differ from the topology. The flags
   * alone change nothing, since otherwise a restart could move data.
   */
  warnOfPlacement({ nodeId, name, site, zone, weight }: TopologyMember): void {
    const { wanted, logger } = this.#options
    if (wanted.site !== undefined && wanted.site !== site)
      logger.emit('node.siteIgnored', { member: name ?? nodeId, site, wanted: wanted.site })
    const flags: string[] = []
    if (wanted.zone !== '' && wanted.zone !== zone) flags.push(`--zone ${wanted.zone}`)
    if (wanted.weight !== undefined && wanted.weight !== weight) flags.push(`--weight ${wanted.weight}`)
    if (flags.length === 0) return
    logger.emit('node.flagsIgnored', { member: name ?? nodeId, zone, weight, flags: flags.join(' ') })
  }

  // One change at a time, at a limited rate.

  #propose(member: ClusterMember, apply: TopologyChange): void {
    if (this.#beginChange()) this.#change(member, apply)
  }

  /** Returns false if it is too early for another change. */
  #beginChange(): boolean {
    if (this.#options.clock.monotonicMs() < this.#nextChangeMs) return false
    this.#nextChangeMs = Number.POSITIVE_INFINITY
    return true
  }

  /** Logs each reason for a refusal once. */
  #change(member: ClusterMember, apply: TopologyChange): void {
    member.change(apply, (outcome) => {
      const before = this.#refusal
      this.#endChange(member, outcome)
      const reason = this.#refusal
      if (reason !== undefined && reason !== before) this.#options.logger.emit('node.waiting', { reason })
    })
  }

  #endChange(member: ClusterMember, outcome: ChangeOutcome): void {
    this.#nextChangeMs = this.#options.clock.monotonicMs() + retryMs
    const reason = reasonOf(outcome)
    this.#refusal = reason && withNames(reason, member.topology!)
  }
}

/** Returns undefined if the topology has the change, now or from an earlier attempt. */
function reasonOf(outcome: ChangeOutcome): string | undefined {
  if (outcome.type === 'decided') return undefined
  if (outcome.type === 'failed') return outcome.error.message
  const { refused, why } = outcome.refusal
  if (refused === 'MEMBER_EXISTS' || refused === 'NO_CHANGE') return undefined
  return refused === 'MEMBER_LEAVING' ? `${why}. Wait until it has left, or start the new node without --replaces` : why
}
