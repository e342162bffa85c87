/**
 * This node's own membership. It brings the node from joining to serving, and detects when the node
 * was removed from the cluster.
 *
 *   waiting   the node is not in the topology yet, or reaches too few other nodes to serve
 *   member    the node serves. If its address changed, it updates the topology
 *   removed   an operator removed the node. It does not come back by itself
 *
 * A copied data directory can lead to two processes with the same node id. The process at the
 * address in the topology continues, the other one stops. A node replaces that address with its own
 * only if no process with its id responds there.
 */

import { SunwiseError } from '../../base/errors.ts'
import { isNodeId } from '../../cluster/names.ts'
import type { TopologyChange } from '../../cluster/topology/proposals.ts'
import { quorumsMissing } from '../../cluster/topology/replica-sets.ts'
import { siteNamesOf } from '../../cluster/topology/sites.ts'
import { memberNamed, type Topology, type TopologyMember } from '../../cluster/topology/topology.ts'
import { changeMembers, type MemberChange, type NewMember } from '../../cluster/topology/transitions.ts'
import { addWaiting, dropWaiting, type JoinChange } from '../../cluster/topology/waiting-nodes.ts'
import type { Clock, Logger } from '../../env.ts'
import type { ClusterMember } from '../../member.ts'
import { waitsForCluster, waitsForResponse, waitsForSite } from './bootstrap-messages.ts'
import { hasSite } from './member-change.ts'
import { withNames } from './member-names.ts'
import type { MemberStatus } from './shared-status.ts'

/** The operator's settings for this node as a member. */
export type MemberSettings = {
  /** Addresses of members to join. If empty, the node continues in the cluster of its data, or founds one. */
  readonly join: readonly string[]
  /** The node's name. It can change at each start. Undefined keeps the current name. */
  readonly name?: string | undefined
  /** The node's site. Undefined: not set. A joining node then gets the default site. */
  readonly site?: string | undefined
  /** Replicas of a key are placed in different zones if there are enough. Empty if the operator set none. */
  readonly zone: string
  /**
   * The node's share of the data relative to other nodes. Undefined: not set. A joining node then
   * gets 1.
   */
  readonly weight?: number | undefined
  /** Whether joining waits until an operator adds the node. */
  readonly isManualJoin?: boolean | undefined
  /**
   * Name or id of the member that this node replaces when it joins. Undefined: it replaces none.
   */
  readonly replaces?: string | undefined
}

/** This node as the topology should describe it. */
export type OwnEntry = NewMember & Pick<TopologyMember, 'site' | 'zone' | 'weight'>

export type MemberLifecycleOptions = {
  readonly wanted: MemberSettings
  readonly self: () => OwnEntry
  readonly clock: Clock
  /** Whether the node was a member before. If it no longer is, an operator removed it. */
  readonly wasMember: boolean
  /** Records durably that the node was a member. */
  readonly recordMember: () => Promise<void>
  /** Whether another process with this node's id responds at an address. */
  readonly hasDuplicateAt: (address: string) => Promise<boolean>
  /** The command that founds a cluster at this node. */
  readonly initCommand: string
  /** Whether an operator can found a cluster at this node now. */
  readonly canFound: () => boolean
  /** Called when the membership state changes. */
  readonly changed: (memberStatus: MemberStatus) => void
  /** Called when the node must stop. */
  readonly fail: (error: unknown) => void
  readonly logger: Logger
}

/** Minimum time between two attempts to change the topology. */
const joinRetryMs = 1000
/** Interval between log lines that say what the node waits for. */
const reportEveryMs = 10_000
/** Delay of the first such line. Joining a running cluster is faster, so it logs nothing. */
const firstReportMs = 5_000
/**
 * After this time a member serves even if it reaches too few other nodes. They may be waiting for
 * this node to become ready.
 */
const reachMs = 5_000

/**
 * Another member with this node's address or name. `problem` says which of the two. `otherwise` is
 * the advice in case it really is a different node.
 */
type OtherMember = { readonly nodeId: string; readonly problem: string; readonly otherwise: string }

export class MemberLifecycle {
  readonly #options: MemberLifecycleOptions
  status: MemberStatus = 'waiting'
  #wasMember: boolean
  /** The topology has listed this node as waiting. */
  #wasListed = false
  /** When the node first saw itself in the topology. */
  #admittedMs: number | undefined
  /** The latest epoch that the other members reported. */
  #othersEpoch: number | undefined
  #isFetchingEpoch = false
  /** The topology has this node's current address and name. */
  #isSettled = false
  /** The node was removed and has handed over all its data. */
  hasHandedOver = false
  #isChangeUnderWay = false
  #nextChangeMs = 0
  /**
   * Why the latest change was refused or failed. The node retries every second, but logs each reason
   * once.
   */
  #refusal = ''
  #nextReportMs: number
  /** What the node last had to wait for, with advice. */
  waitsFor: string | undefined
  #isClosed = false

  constructor(options: MemberLifecycleOptions) {
    this.#options = options
    this.#wasMember = options.wasMember
    this.#nextReportMs = options.clock.monotonicMs() + firstReportMs
  }

  /** Stops making changes. */
  close(): void {
    this.#isClosed = true
  }

  /** Adopts a new epoch. */
  adopt(topology: Topology): void {
    // A process on a copy of the data directory may have changed the address.
    this.#isSettled = false
    if (this.status === 'member' && this.ownIn(topology) === undefined) this.#onRemoved()
  }

  /**
   * Takes the next step towards becoming a serving member. `member` is undefined until a cluster
   * has admitted this node.
   */
  tick(member: ClusterMember | undefined, nowMs: number): void {
    if (this.status === 'member' && this.#isSettled) return
    const { wanted, canFound, initCommand } = this.#options
    const { join } = wanted
    if (member === undefined) {
      return this.#report(nowMs, canFound() ? waitsForCluster(initCommand, join) : waitsForResponse(join))
    }
    const { topology } = member
    if (topology === undefined) return
    const own = this.ownIn(topology)
    if (own !== undefined) return this.#enter(member, own, nowMs)
    if (this.status === 'removed') return this.hasHandedOver ? undefined : this.#handOver(member, nowMs)
    if (join.length === 0 || this.#wasMember) return this.#onRemoved()
    this.#join(member, topology, nowMs)
  }

  ownIn({ members }: Topology): TopologyMember | undefined {
    const { nodeId } = this.#options.self()
    return members.find((member) => member.nodeId === nodeId)
  }

  /**
   * Checks that no other process uses this node's id at `known`, its address in the topology.
   * @throws DIRECTORY_UNUSABLE if one does
   */
  async refuseDuplicateNode(known: string | undefined): Promise<void> {
    const { nodeId, address } = this.#options.self()
    if (known === undefined || known === address || !(await this.#options.hasDuplicateAt(known))) return
    const cause = `the node id ${nodeId} is in use by a member that responds at ${known}, so one of the two directories is a copy`
    const advice = `To add a node, start with an empty directory and --join. Add --replaces ${nodeId} to replace that member. To use this directory, stop that member first`
    throw new SunwiseError('DIRECTORY_UNUSABLE', `Cannot start as a member: ${cause}. ${advice}`)
  }

  /**
   * Asks the cluster to add this node, or to list it as waiting. Retries until that succeeds. A node
   * of a new site always waits, so that a typing error does not create a site.
   */
  #join(member: ClusterMember, topology: Topology, nowMs: number): void {
    const { logger, self, wanted } = this.#options
    const { join, isManualJoin = false, replaces } = wanted
    const { nodeId, site } = self()
    // A node may pass its own name even if no member has it. So the same command works for its
    // first start and for its replacement.
    const namesOther = replaces !== undefined && !isNodeId(replaces) && replaces !== wanted.name
    if (namesOther && this.#memberToReplace(topology.members) === undefined) {
      const message = `Cannot replace "${replaces}": the cluster has no member of this name. See "sunwise cluster members"`
      return this.#options.fail(new SunwiseError('BAD_CONFIG', message))
    }
    const mustWait = (current: Topology): boolean => isManualJoin || !hasSite(current, site)
    const listed = topology.waiting.find((node) => node.nodeId === nodeId)
    // The operator has corrected --site. The node is listed again afterwards.
    if (listed !== undefined && listed.site !== site)
      return this.#change(member, (before) => dropWaiting(before, [nodeId]), nowMs)
    if (listed !== undefined && mustWait(topology)) {
      this.waitsFor = hasSite(topology, site)
        ? `waiting for approval to join: run "sunwise cluster add ${wanted.name ?? nodeId}"`
        : waitsForSite(site, siteNamesOf(topology))
      if (!this.#wasListed) logger.emit('node.waiting', { reason: this.waitsFor })
      this.#wasListed = true
      return
    }
    if (listed === undefined && this.#wasListed) {
      const command = `sunwise cluster add${hasSite(topology, site) ? '' : ` --site ${site}`}`
      return this.#report(nowMs, `this node was removed while it waited; to join anyway, run "${command}" at this node`)
    }
    const lost = this.#conflictingMember(topology)
    if (lost !== undefined) {
      const label = withNames(lost.nodeId, topology)
      const advice = `if its disk is lost, start with --replaces ${label} to take its place; if not, ${lost.otherwise}`
      return this.#report(nowMs, `cannot join the cluster yet: ${withNames(lost.problem, topology)}; ${advice}`)
    }
    this.#report(nowMs, `waiting for ${join.join(', ')} to let this node join the cluster`)
    const { name } = wanted
    const named = name === undefined ? {} : { name }
    const change = this.#joining(member, { ...self(), ...named, acceptor: member.topologyLog.acceptor })
    this.#change(
      member,
      (before) => (mustWait(before) ? addWaiting(before, change) : changeMembers(before, [change])),
      nowMs,
    )
  }

  /**
   * Returns another member with this node's address or name. That is usually this node's former
   * identity, from before it lost its disk. This node must replace it instead of joining next to
   * it. Members that are leaving do not count.
   */
  #conflictingMember({ members }: Topology): OtherMember | undefined {
    const { nodeId, address } = this.#options.self()
    const { name } = this.#options.wanted
    const own = [nodeId, this.#memberToReplace(members)?.nodeId]
    const others = members.filter((member) => member.state !== 'leaving' && !own.includes(member.nodeId))
    const atAddress = others.find((member) => member.address === address)
    if (atAddress !== undefined)
      return {
        nodeId: atAddress.nodeId,
        problem: `another member, ${atAddress.nodeId}, already has this address`,
        otherwise: 'start that member at its new address',
      }
    const named = name === undefined ? undefined : memberNamed(others, name)
    return (
      named && {
        nodeId: named.nodeId,
        problem: `another member, at ${named.address}, already has the name "${name}"`,
        otherwise: 'choose another --name',
      }
    )
  }

  /** Returns the member to replace. Undefined if there is none, or if it has already left. */
  #memberToReplace(members: readonly TopologyMember[]): TopologyMember | undefined {
    const { replaces } = this.#options.wanted
    if (replaces === undefined) return undefined
    return members.find(({ nodeId }) => nodeId === replaces) ?? memberNamed(members, replaces)
  }

  #joining(member: ClusterMember, joiner: NewMember): JoinChange {
    const leaver = this.#memberToReplace(member.topology!.members)?.nodeId
    if (leaver === undefined) return { type: 'join', ...joiner }
    return { type: 'replace', leaver, isDown: !member.isAlive(leaver), joiner }
  }

  /**
   * Changes this node's own entry in the topology. Runs one change at a time, at a limited rate.
   */
  #change(member: ClusterMember, apply: TopologyChange, nowMs: number): void {
    if (this.#isChangeUnderWay || nowMs < this.#nextChangeMs) return
    const { logger, clock } = this.#options
    this.#isChangeUnderWay = true
    member.change(apply, (outcome) => {
      this.#isChangeUnderWay = false
      this.#nextChangeMs = clock.monotonicMs() + joinRetryMs
      if (outcome.type === 'decided') return
      if (outcome.type === 'refused' && ['MEMBER_EXISTS', 'NO_CHANGE'].includes(outcome.refusal.refused)) return
      const why =
        outcome.type === 'failed'
          ? `cannot join the cluster yet: ${outcome.error.message}`
          : withNames(outcome.refusal.why, member.topology!)
      if (why !== this.#refusal) logger.emit('node.waiting', { reason: why })
      this.#refusal = why
    })
  }

  /**
   * Starts to serve once enough other nodes respond, and updates this node's address or name in the
   * topology.
   */
  #enter(member: ClusterMember, own: TopologyMember, nowMs: number): void {
    const { name = own.name } = this.#options.wanted
    const hasMoved = own.address !== this.#options.self().address
    this.#isSettled = !hasMoved && own.name === name
    // A changed address does not delay serving. The node announces it to the others, and the
    // topology follows once they respond.
    if (hasMoved) void this.#changeAddress(member, own, nowMs)
    else if (name !== undefined && !this.#isSettled) this.#takeName(member, name, nowMs)
    if (this.status === 'member') return
    this.#admittedMs ??= nowMs
    const canServe =
      this.#isCurrent(member) &&
      quorumsMissing(member.topology!, (nodeId) => member.isAlive(nodeId), own.site).length === 0
    if (!canServe && nowMs < this.#admittedMs + reachMs) return
    const { logger, recordMember } = this.#options
    this.#warnOfPlacement(own)
    // If this record is lost and an operator removes the node, it joins again by itself at its next
    // start with --join.
    if (!this.#wasMember) {
      this.#wasMember = true
      recordMember().catch((error: unknown) =>
        logger.emit('node.error', { what: 'cannot record that this node is a member', error: String(error) }),
      )
    }
    this.#setStatus('member')
  }

  /**
   * Replaces this node's address in the topology, unless another process with its id responds at
   * the old one.
   */
  async #changeAddress(
    member: ClusterMember,
    { nodeId, address: known }: TopologyMember,
    nowMs: number,
  ): Promise<void> {
    if (this.#isChangeUnderWay || nowMs < this.#nextChangeMs) return
    this.#isChangeUnderWay = true
    try {
      await this.refuseDuplicateNode(known)
    } catch (error) {
      this.#options.fail(error)
      return
    }
    this.#isChangeUnderWay = false
    if (this.#isClosed) return
    const change: MemberChange = { type: 'adjust', nodeId, address: this.#options.self().address }
    // If the address in the topology has changed meanwhile, do nothing. The next attempt checks the
    // new one.
    const isKnown = (before: Topology): boolean => this.ownIn(before)?.address === known
    this.#change(member, (before) => changeMembers(before, isKnown(before) ? [change] : []), nowMs)
  }

  /** Sets this node's name in the topology. */
  #takeName(member: ClusterMember, name: string, nowMs: number): void {
    const { members } = member.topology!
    const { nodeId } = this.#options.self()
    const other = memberNamed(members, name)
    if (other !== undefined && other.nodeId !== nodeId) {
      const message = `Cannot use the name "${name}": member ${other.nodeId} at ${other.address} has it. Choose another --name`
      return this.#options.fail(new SunwiseError('BAD_CONFIG', message))
    }
    this.#change(member, (before) => changeMembers(before, [{ type: 'adjust', nodeId, name }]), nowMs)
  }

  /**
   * Returns whether this node has the latest epoch of the others. It may have been removed while it
   * was away.
   */
  #isCurrent(member: ClusterMember): boolean {
    const { epoch, members } = member.topology!
    if (this.#othersEpoch !== undefined) return epoch >= this.#othersEpoch
    if (this.#isFetchingEpoch) return false
    this.#isFetchingEpoch = true
    // It is not known yet which members respond, so query all.
    const nodes = members.map(({ nodeId }) => nodeId)
    member.reports.gather(nodes, {}, (reports) => {
      this.#isFetchingEpoch = false
      if (reports.size < Math.min(2, nodes.length)) return
      const latest = Math.max(...[...reports.values()].map((report) => report.epoch))
      this.#othersEpoch = latest
      const ahead = members.find(({ nodeId }) => reports.get(nodeId)?.epoch === latest)
      if (ahead !== undefined) member.topologyLog.recordEpoch(latest, ahead.address)
    })
    return false
  }

  /**
   * Logs how to change the site, zone or weight if the flags differ from the topology. The flags alone
   * change nothing, since otherwise a restart could move data.
   */
  #warnOfPlacement({ nodeId, name, site, zone, weight }: TopologyMember): void {
    const { wanted, logger } = this.#options
    if (wanted.site !== undefined && wanted.site !== site)
      logger.emit('node.siteIgnored', { member: name ?? nodeId, site, wanted: wanted.site })
    const flags: string[] = []
    if (wanted.zone !== '' && wanted.zone !== zone) flags.push(`--zone ${wanted.zone}`)
    if (wanted.weight !== undefined && wanted.weight !== weight) flags.push(`--weight ${wanted.weight}`)
    if (flags.length === 0) return
    logger.emit('node.flagsIgnored', { member: name ?? nodeId, zone, weight, flags: flags.join(' ') })
  }

  #onRemoved(): void {
    this.#admittedMs = undefined
    this.#othersEpoch = undefined
    this.hasHandedOver = false
    this.#options.logger.emit('node.removed', {})
    this.#setStatus('removed')
  }

  /**
   * Waits until a removed node has handed over its data. Its hints and left-over partitions may be
   * the only copies.
   */
  #handOver(member: ClusterMember, nowMs: number): void {
    const { replicaManager, hints } = member.repair
    const left = replicaManager.hasScanned ? replicaManager.leftOver.length : Number.POSITIVE_INFINITY
    if (left > 0 || hints.count > 0 || hints.isLoading) {
      const has = `${Number.isFinite(left) ? left : 'some'} partitions and ${hints.count} writes`
      this.#report(nowMs, `this node still has ${has} to hand over to members of its cluster`)
      return
    }
    this.hasHandedOver = true
    this.#options.logger.emit('node.handedOver', {})
  }

  #setStatus(memberStatus: MemberStatus): void {
    this.status = memberStatus
    this.#options.changed(memberStatus)
  }

  /** Logs what the node waits for, at a limited rate. */
  #report(nowMs: number, line: string): void {
    this.waitsFor = line
    if (nowMs < this.#nextReportMs) return
    this.#nextReportMs = nowMs + reportEveryMs
    this.#options.logger.emit('node.waiting', { reason: line })
  }
}
