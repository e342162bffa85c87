/**
 * Handles the queries of operators about a cluster, and proposes their changes. `ClusterMember`
 * does the actual work, and pure functions build the documents.
 */

import { SunwiseError } from '../../base/errors.ts'
import type { ClusterChange, ClusterLeaders, ClusterQuery, RedisAddress } from '../../cluster/admin-requests.ts'
import { barredError } from '../../cluster/topology/barred-voters.ts'
import { planOfReplicationFactor } from '../../cluster/topology/change-plan.ts'
import { isAliveOrJoining } from '../../cluster/topology/moves.ts'
import { majorityOf } from '../../cluster/topology/paxos.ts'
import type { ChangeDone, TopologyChange } from '../../cluster/topology/proposals.ts'
import { hasCredentials, type Requester } from '../../cluster/topology/requester.ts'
import {
  errorOfRefusal,
  isRefusal,
  memberLabel,
  type Topology,
  type TopologyRefusal,
} from '../../cluster/topology/topology.ts'
import {
  changeMembers,
  changeReplicationFactor,
  forceRemove,
  type MemberChange,
  type NewMember,
} from '../../cluster/topology/transitions.ts'
import { dropWaiting, isWaiting } from '../../cluster/topology/waiting-nodes.ts'
import type { Logger } from '../../env.ts'
import { describeChange, logChanges, requesterName } from '../../monitoring/change-events.ts'
import type { ClusterMember } from '../../replication/member.ts'
import type { GatheredReports } from '../../replication/repair/reports.ts'
import type { Callback } from '../../replication/requests.ts'
import { forcePlanDocument, type PlanContext, planDocument, silentOf } from './cluster-plan.ts'
import { blockedPart, clusterDocument, keyDocument, ringDocument } from './cluster-report.ts'
import { memberChangesOf } from './member-change.ts'

export type ClusterAdminOptions = {
  readonly nodeId: string
  readonly logger: Logger
  /** Refuses a requester that may not change a topology. */
  readonly check: (topology: Topology, requester: Requester | undefined) => TopologyRefusal | undefined
  /**
   * Returns the peer protocol version used with the node at an address. Undefined while not
   * connected.
   */
  readonly protocolWith: (address: string) => number | undefined
  readonly redisAddressOf: (nodeId: string) => RedisAddress | undefined
  /** Returns the member entry with which this node would join. */
  readonly self: () => NewMember
}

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
    const known = { isAlive, protocolWith: this.#options.protocolWith }
    switch (query.about) {
      case 'cluster':
        return done(undefined, clusterDocument(topology, this.#options.nodeId, known, member.barredVoters))
      case 'ring':
        return done(undefined, ringDocument(topology))
      case 'key': {
        const bucket = member.bucket(query.bucketId)
        if (bucket === undefined)
          return done(new SunwiseError('BUCKET_NOT_FOUND', 'The bucket no longer exists'), undefined)
        const { key } = query
        return member.inspector.inspect(bucket, key, (error, inspected) => {
          if (inspected === undefined) done(error, undefined)
          else done(undefined, keyDocument(topology, bucket, key, isAlive, inspected))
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

  /** Responds with the effects of a change, once the nodes have reported their sizes. */
  #plan(member: ClusterMember, documentOf: (context: PlanContext) => unknown, done: Callback<unknown>): void {
    const { bytesPerSecond } = member.repairBudget
    const isAlive = (nodeId: string): boolean => member.isAlive(nodeId)
    const respond = (reports: GatheredReports): void => {
      const topology = member.topology!
      done(undefined, documentOf({ topology, reports, isAlive, bytesPerSecond }))
    }
    // The waiting nodes receive most of the data, so their disks matter most.
    member.gather({}, respond, member.topology!.waiting)
  }

  /** Handles every change except `init`. */
  change(
    member: ClusterMember,
    change: ClusterChange,
    requester: Requester | undefined,
    done: Callback<unknown>,
  ): void {
    const topology = member.topology!
    const isAlive = (nodeId: string): boolean => member.isAlive(nodeId)
    const changed: ChangeDone = (outcome) => {
      const event = [
        'cluster.changed',
        { change: describeChange(change, topology), by: requesterName(requester) },
      ] as const
      if (outcome.type !== 'refused')
        logChanges(this.#options.logger, [event], outcome.type === 'failed' ? outcome.error : undefined)
      if (outcome.type === 'refused') return done(errorOfRefusal(outcome.refusal), undefined)
      if (outcome.type === 'failed') return done(outcome.error, undefined)
      done(undefined, {
        epoch: outcome.topology.epoch,
        ...blockedPart(outcome.topology, isAliveOrJoining(topology, isAlive)),
      })
    }
    const { check } = this.#options
    // Changes that bypass the voters get only this check. The others are checked again when
    // proposed.
    const refused = check(topology, requester)
    if (refused !== undefined) return done(errorOfRefusal(refused), undefined)
    const propose: Propose = (apply) =>
      member.requestChange((before) => check(before, requester) ?? apply(before), changed)
    switch (change.type) {
      case 'member':
        return this.#changeMember(member, topology, change, requester, propose, done, changed)
      case 'replicas': {
        const { replicationFactor, mode } = change
        if (mode === 'now') return propose((before) => changeReplicationFactor(before, replicationFactor))
        return this.#plan(
          member,
          (context) => planDocument(context, [], planOfReplicationFactor(context.topology, replicationFactor, isAlive)),
          done,
        )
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
    done: Callback<unknown>,
    changed: ChangeDone,
  ): void {
    const isAlive = (nodeId: string): boolean => member.isAlive(nodeId)
    if (intent.type === 'remove' && intent.nodeIds.some((nodeId) => isWaiting(topology, nodeId))) {
      if (mode === 'now') return propose((before) => dropWaiting(before, intent.nodeIds))
      const dropped = dropWaiting(topology, intent.nodeIds)
      if (isRefusal(dropped)) return done(errorOfRefusal(dropped), undefined)
      return done(undefined, { epoch: topology.epoch, isPossible: true, isSafe: true, risks: [] })
    }
    if (intent.type === 'remove' && intent.force) {
      const nodeId = intent.nodeIds[0]!
      const bypassesVoters = lacksMajority(member, nodeId)
      if (bypassesVoters && hasCredentials(requester)) return done(bypassRefused(topology, nodeId), undefined)
      if (mode === 'preview') return done(undefined, forcePlanDocument(topology, nodeId, isAlive))
      const apply: TopologyChange = (before) => forceRemove(before, nodeId)
      return bypassesVoters ? member.topologyLog.force(apply, changed) : propose(apply)
    }
    const own = { ...this.#options.self(), acceptor: member.topologyLog.acceptor }
    const context = { own, isAlive }
    const resolve = (before: Topology): readonly MemberChange[] | TopologyRefusal =>
      memberChangesOf(before, intent, context)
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

/** Returns whether too few voters can vote on the removal of a node. */
function lacksMajority(member: ClusterMember, removed: string): boolean {
  const { voters } = member.topology!
  const { barred } = member.topologyLog
  const able = voters.filter((voter) => voter !== removed && member.isAlive(voter) && !barred.includes(voter))
  return able.length < majorityOf(voters.length)
}

/**
 * Returns the error for a forced removal over the network without a majority. Only a majority of
 * the voters knows whether credentials are still valid. The other nodes would adopt a forced epoch
 * with this node's users, so a revoked token could undo its own revocation.
 */
function bypassRefused({ members }: Topology, nodeId: string): SunwiseError {
  const name = memberLabel(members, nodeId)
  const why = 'this node reaches no majority of the voters, so it cannot tell whether your credentials were revoked'
  const advice = `Run this on the host of a surviving node: sunwise cluster remove ${name} --force --data-dir DIR`
  return new SunwiseError('FORBIDDEN', `Cannot remove ${name} by force over the network: ${why}. ${advice}`)
}
