/**
 * Handles the queries of operators about a cluster, and proposes their changes. `ClusterMember`
 * does the actual work, and pure functions build the documents.
 */

import { SunwiseError } from '../../base/errors.ts'
import { removedAdvice } from '../../base/events.ts'
import type {
  ClusterChange,
  ClusterLeaders,
  ClusterQuery,
  MemberIntent,
  RedisAddress,
} from '../../cluster/admin-requests.ts'
import type { Documents, PlanJson } from '../../cluster/documents.ts'
import type { GatheredReports } from '../../cluster/reports.ts'
import { barredError } from '../../cluster/topology/barred-voters.ts'
import { type ChangePlan, planOfHome, planOfReplicationFactor, type Risk } from '../../cluster/topology/change-plan.ts'
import { standingOf } from '../../cluster/topology/former-members.ts'
import { isAliveOrJoining } from '../../cluster/topology/moves.ts'
import { majorityOf } from '../../cluster/topology/paxos.ts'
import type { ChangeDone, TopologyChange } from '../../cluster/topology/proposals.ts'
import { hasCredentials } from '../../cluster/topology/requester.ts'
import { whyNoMajority } from '../../cluster/topology/silent-voters.ts'
import {
  errorOfRefusal,
  isRefusal,
  memberOperand,
  refusal,
  type Topology,
  type TopologyRefusal,
} from '../../cluster/topology/topology.ts'
import {
  changeHealAfter,
  changeHome,
  changeMembers,
  changeReplicationFactor,
  forceRemove,
  type MemberChange,
} from '../../cluster/topology/transitions.ts'
import { dropWaiting, isWaiting } from '../../cluster/topology/waiting-nodes.ts'
import type { Logger } from '../../env.ts'
import type { OwnEntry } from '../../member/lifecycle/lifecycle-options.ts'
import type { ClusterMember } from '../../member/member.ts'
import type { Callback, Requester } from '../../model/requests.ts'
import { describeChange, logChanges, requesterName } from '../monitoring/change-events.ts'
import { checkETag, clusterETagOf } from './cluster-etag.ts'
import {
  type LastContact,
  nodesPlanDocument,
  type PlanContext,
  planDocument,
  silentOf,
  sitePlanDocument,
} from './cluster-plan.ts'
import { blockedPart, clusterDocument, keyDocument, ringDocument } from './cluster-report.ts'
import { formerChangeOf } from './former-change.ts'
import { homeRefusalOf, memberChangesOf, membersToRemove } from './member-change.ts'

export type ClusterAdminOptions = {
  readonly nodeId: string
  readonly logger: Logger
  /** Refuses a requester that may not change a topology. */
  readonly check: (topology: Topology, requester: Requester | undefined) => TopologyRefusal | undefined
  readonly redisAddressOf: (nodeId: string) => RedisAddress | undefined
  readonly lastContactWith: (site: string) => LastContact
  readonly lastReports: () => GatheredReports
  /** Returns the member entry with which this node would join. */
  readonly self: () => OwnEntry
  /** Returns whether this node has left its cluster, and has not handed over its data yet. */
  readonly hasOldData: () => boolean
}

type Respond = Callback<Documents['changed' | 'repair']>
/** Proposes a change for the requester, and responds with the outcome. */
type Propose = (apply: TopologyChange) => void

/** Every method requires a `node` that has a topology. */
export class ClusterAdmin {
  readonly #options: ClusterAdminOptions

  constructor(options: ClusterAdminOptions) {
    this.#options = options
  }

  query(member: ClusterMember, query: ClusterQuery, done: Callback<unknown>): void {
    const topology = member.topology!
    const isAlive = (nodeId: string): boolean => member.isAlive(nodeId)
    const self = topology.members.find(({ nodeId }) => nodeId === this.#options.nodeId) ?? this.#options.self()
    switch (query.about) {
      case 'cluster':
        return done(
          undefined,
          clusterDocument(topology, self, isAlive, member.barredVoters, this.#options.lastReports()),
        )
      case 'ring':
        return done(undefined, ringDocument(topology))
      case 'key': {
        const bucket = member.bucket(query.bucketId)
        if (bucket === undefined)
          return done(new SunwiseError('BUCKET_NOT_FOUND', 'The bucket no longer exists'), undefined)
        const { key } = query
        return member.inspector.inspect(bucket, key, (error, inspected) => {
          if (inspected === undefined) done(error, undefined)
          else done(undefined, keyDocument(topology, self.site, bucket, key, isAlive, inspected))
        })
      }
      case 'leaders':
        return done(undefined, this.#leaders(member))
    }
  }

  #leaders(member: ClusterMember): ClusterLeaders {
    const { epoch, members, partitions } = member.topology!
    const { nodeId: self, redisAddressOf } = this.#options
    const alive = new Set([self, ...members.map(({ nodeId }) => nodeId).filter((nodeId) => member.isAlive(nodeId))])
    const nodes = [...alive].flatMap((nodeId) => {
      const address = redisAddressOf(nodeId)
      return address === undefined ? [] : { nodeId, ...address }
    })
    const serving = new Set(nodes.map(({ nodeId }) => nodeId))
    const candidates = partitions.map((_, partition) => member.leadersOf(partition))
    const leaders = candidates.map((nodeIds) => nodeIds.find((nodeId) => serving.has(nodeId)) ?? self)
    return { epoch, nodes, leaders, replicas: Math.min(...candidates.map(({ length }) => length)) }
  }

  /**
   * Responds with the effects of a change, once the nodes have reported their sizes. Fails if the
   * voters could not decide the change, so that nobody is asked to accept its risks in vain.
   */
  #plan(member: ClusterMember, documentOf: (context: PlanContext) => PlanJson, done: Respond): void {
    const { bytesPerSecond } = member.repairBudget
    const isAlive = (nodeId: string): boolean => member.isAlive(nodeId)
    const respond = (reports: GatheredReports): void => {
      const topology = member.topology!
      const plan = documentOf({ topology, reports, isAlive, bytesPerSecond })
      const why = plan.isPossible ? whyNoMajority(topology, isAlive) : undefined
      if (why === undefined) done(undefined, plan)
      else done(new SunwiseError('QUORUM_NOT_MET', why, { outcome: 'none' }), undefined)
    }
    // The waiting nodes receive most of the data, so their disks matter most.
    const { waiting } = member.topology!
    // A plan calls a silent one down, so one that may only be busy gets a second chance.
    const respondOrRepeat = (reports: GatheredReports): void =>
      waiting.some(({ nodeId }) => !reports.has(nodeId) && isAlive(nodeId))
        ? member.gather({}, respond, waiting)
        : respond(reports)
    member.gather({}, respondOrRepeat, waiting)
  }

  /** Handles every change except `init`. */
  change(member: ClusterMember, change: ClusterChange, requester: Requester | undefined, respond: Respond): void {
    const topology = member.topology!
    const isAlive = (nodeId: string): boolean => member.isAlive(nodeId)
    // A plan takes a while. Its etag is from before, so that it covers nothing that the plan has missed.
    const etag = clusterETagOf(topology, isAlive)
    const isPreview = 'mode' in change && change.mode === 'preview'
    const done: Respond = (error, document) => respond(error, isPreview && document ? { ...document, etag } : document)
    const changed: ChangeDone = (outcome) => {
      if (outcome.type === 'refused') return done(errorOfRefusal(outcome.refusal), undefined)
      const fields = { change: describeChange(change, topology), by: requesterName(requester) }
      const error = outcome.type === 'failed' ? outcome.error : undefined
      logChanges(this.#options.logger, [['cluster.changed', fields]], error)
      if (outcome.type === 'failed') return done(outcome.error, undefined)
      done(undefined, {
        epoch: outcome.topology.epoch,
        etag: clusterETagOf(outcome.topology, isAlive),
        ...blockedPart(outcome.topology, isAliveOrJoining(topology, isAlive)),
      })
    }
    const check = (current: Topology): TopologyRefusal | undefined =>
      this.#options.check(current, requester) ?? checkETag(current, isAlive, change.ifMatch)
    // Changes that bypass the voters get only this check. The others are checked again when
    // proposed.
    const refused = check(topology)
    if (refused !== undefined) return done(errorOfRefusal(refused), undefined)
    const propose: Propose = (apply) => member.requestChange((before) => check(before) ?? apply(before), changed)
    const preview = (planFor: (current: Topology) => ChangePlan | TopologyRefusal): void =>
      this.#plan(member, (context) => planDocument(context, [], planFor(context.topology)), done)
    switch (change.type) {
      case 'member':
        return this.#changeMember(member, topology, change, requester, propose, done, changed)
      case 'replicas': {
        const { replicationFactor, mode } = change
        if (mode === 'now') return propose((before) => changeReplicationFactor(before, replicationFactor))
        return preview((current) => planOfReplicationFactor(current, replicationFactor, isAlive))
      }
      case 'home': {
        const { site, spans, mode } = change
        const unreachable = homeRefusalOf(topology, site, isAlive)
        if (unreachable !== undefined) return done(errorOfRefusal(unreachable), undefined)
        if (mode === 'now') return propose((before) => changeHome(before, site, spans))
        return preview((current) => planOfHome(current, site, spans, isAlive))
      }
      case 'healAfter': {
        // Scripts and charts set this at each run, so the current value is no error.
        const isSet: ChangeDone = (outcome) =>
          outcome.type === 'refused' && outcome.refusal.refused === 'NO_CHANGE'
            ? done(undefined, { epoch: member.topology!.epoch, etag: clusterETagOf(member.topology!, isAlive) })
            : changed(outcome)
        return member.requestChange((before) => check(before) ?? changeHealAfter(before, change.healAfterMs), isSet)
      }
      case 'recover':
        return this.#recover(member, changed)
      case 'repair':
        this.#options.logger.emit('cluster.changed', { change: 'repair', by: requesterName(requester) })
        return member.gather({ startsRepair: true }, (reports) =>
          done(undefined, { epoch: topology.epoch, silent: silentOf(topology, reports) }),
        )
    }
  }

  #changeMember(
    member: ClusterMember,
    topology: Topology,
    { intent, mode }: ClusterChange & { readonly type: 'member' },
    requester: Requester | undefined,
    propose: Propose,
    done: Respond,
    changed: ChangeDone,
  ): void {
    const isAlive = (nodeId: string): boolean => member.isAlive(nodeId)
    const changeList = (apply: TopologyChange, risks: readonly Risk[]): void => {
      if (mode === 'now') return propose(apply)
      const after = apply(topology)
      if (isRefusal(after)) return done(errorOfRefusal(after), undefined)
      done(undefined, { epoch: topology.epoch, isPossible: true, isSafe: risks.length === 0, risks })
    }
    const waiting = waitingToRemove(topology, intent)
    if (waiting.length > 0) return changeList((before) => dropWaiting(before, waiting), [])
    const former = formerChangeOf(topology, intent, isAlive)
    if (former !== undefined) return changeList(former.apply, former.risks)
    if ((intent.type === 'remove' || intent.type === 'removeSite') && intent.force) {
      const site = intent.type === 'removeSite' ? intent.site : undefined
      const nodeIdsIn = (current: Topology): readonly string[] | TopologyRefusal =>
        intent.type === 'remove' ? intent.nodeIds : lostNodesOf(current, intent.site, this.#options.nodeId)
      const nodeIds = nodeIdsIn(topology)
      if (isRefusal(nodeIds)) return done(errorOfRefusal(nodeIds), undefined)
      const bypassesVoters = lacksMajority(member, nodeIds)
      const nodes = nodeIds.map((nodeId) => memberOperand(topology.members, nodeId))
      const operand = site === undefined ? nodes.join(' ') : `--site ${site}`
      if (bypassesVoters && hasCredentials(requester)) return done(bypassRefused(operand), undefined)
      if (mode === 'preview') {
        if (site === undefined)
          return done(undefined, nodesPlanDocument(topology, { nodeIds, bypassesVoters }, isAlive))
        const lastContact = this.#options.lastContactWith(site)
        return done(undefined, sitePlanDocument(topology, { site, nodeIds, lastContact, bypassesVoters }, isAlive))
      }
      const apply: TopologyChange = (before) => {
        const removed = nodeIdsIn(before)
        return isRefusal(removed) ? removed : forceRemove(before, ...removed)
      }
      return bypassesVoters ? member.topologyLog.force(apply, changed) : propose(apply)
    }
    const own = { ...this.#options.self(), acceptor: member.topologyLog.acceptor }
    const context = { own, isAlive }
    const resolve = (before: Topology): readonly MemberChange[] | TopologyRefusal => {
      const changes = memberChangesOf(before, intent, context)
      const joinsItself =
        !isRefusal(changes) && changes.some((each) => each.type === 'join' && each.nodeId === own.nodeId)
      if (!joinsItself || standingOf(before, own.nodeId) !== 'unknown' || !this.#options.hasOldData()) return changes
      return refusal(
        'BAD_MEMBER',
        `Cannot add this node, which was away for too long: ${removedAdvice.forgotten(own.nodeId)}`,
      )
    }
    if (mode === 'preview') {
      const wanted = resolve(topology)
      if (!isRefusal(wanted)) return this.#plan(member, (planContext) => planDocument(planContext, wanted), done)
      return done(errorOfRefusal(wanted), undefined)
    }
    propose((before) => {
      const wanted = resolve(before)
      if (isRefusal(wanted)) return wanted
      return changeMembers(before, wanted)
    })
  }

  #recover({ barredVoters, topologyLog }: ClusterMember, done: ChangeDone): void {
    if (barredVoters?.canRecover === true) return topologyLog.recover(done)
    const needless = 'Nothing to recover: no barred voter keeps the cluster from changing. See "sunwise status"'
    done({ type: 'failed', error: barredVoters ? barredError(barredVoters) : new SunwiseError('CONFLICT', needless) })
  }
}

/** Returns the nodes to take off the waiting list. Empty if the intent is about members. */
function waitingToRemove(topology: Topology, intent: MemberIntent): readonly string[] {
  if (intent.type === 'remove')
    return intent.nodeIds.some((nodeId) => isWaiting(topology, nodeId)) ? intent.nodeIds : []
  if (intent.type !== 'removeSite' || topology.members.some(({ site }) => site === intent.site)) return []
  return topology.waiting.flatMap(({ nodeId, site }) => (site === intent.site ? nodeId : []))
}

/** Returns the members of a site that is removed by force. `self` is the node that removes it. */
function lostNodesOf(topology: Topology, site: string, self: string): readonly string[] | TopologyRefusal {
  const members = membersToRemove(topology, site)
  if (isRefusal(members)) return members
  const nodeIds = members.map(({ nodeId }) => nodeId)
  if (!nodeIds.includes(self)) return nodeIds
  const advice = 'Send the command to a node of a site that stays'
  return refusal('BAD_SITE', `Cannot remove the site "${site}" by force: this node is in it. ${advice}`)
}

/** Returns whether too few voters can vote on the removal of nodes. */
function lacksMajority(member: ClusterMember, removed: readonly string[]): boolean {
  const { voters } = member.topology!
  const { barred } = member.topologyLog
  const able = voters.filter((voter) => !removed.includes(voter) && member.isAlive(voter) && !barred.includes(voter))
  return able.length < majorityOf(voters.length)
}

/**
 * Returns the error for a forced removal over the network without a majority. Only a majority of
 * the voters knows whether credentials are still valid. The other nodes would adopt a forced epoch
 * with this node's users, so a revoked token could undo its own revocation.
 */
function bypassRefused(operand: string): SunwiseError {
  const name = operand.startsWith('--site ') ? operand.replace('--site', 'the site') : operand.replaceAll(' ', ', ')
  const why = 'this node reaches no majority of the voters, so it cannot tell whether your credentials were revoked'
  const risk = 'Make sure that the lost nodes are stopped, or they continue as a second cluster'
  const advice = `${risk}. Run this on the host of a surviving node: sunwise cluster remove ${operand} --force --data-dir DIR`
  return new SunwiseError('FORBIDDEN', `Cannot remove ${name} by force over the network: ${why}. ${advice}`)
}
