/** Passes the requests of all threads to the member, or refuses them while it is not ready. */

import { SunwiseError } from '../../base/errors.ts'
import { type Upgrade, upgradeCluster } from '../../cluster/cluster-upgrade.ts'
import type { Peer } from '../../cluster/replica/peer-network.ts'
import type { GatheredReports } from '../../cluster/reports.ts'
import type { MetadataChange, Topology } from '../../cluster/topology/topology.ts'
import { changeMetadata } from '../../cluster/topology/transitions.ts'
import type { Handler, RequestFrame } from '../../engine/frames/request-frame.ts'
import { notJoined } from '../../member/lifecycle/bootstrap-messages.ts'
import type { EpochGate, SpreadChange } from '../../member/lifecycle/epoch-gate.ts'
import type { MemberLifecycle } from '../../member/lifecycle/member-lifecycle.ts'
import type { Callback, Requester } from '../../model/requests.ts'
import { settled } from '../../os/settled.ts'
import type { NodeThread, NodeThreadRequest } from '../../threads/request-link.ts'
import type { Decision } from '../metadata-registry.ts'
import type { Node } from '../node.ts'
import { firstUserRefused, openPortFigure } from '../peer-security.ts'
import type { AppliedMetadata } from './applied-metadata.ts'
import { ClusterAdmin } from './cluster-admin.ts'
import { MemberCompaction } from './member-compaction.ts'
import type { MemberObserver } from './member-observer.ts'

export class MemberRequests implements NodeThread {
  readonly #node: Node
  readonly #lifecycle: MemberLifecycle
  readonly #metadata: AppliedMetadata
  readonly #admin: ClusterAdmin
  readonly #initCommand: string
  #compaction: MemberCompaction | undefined

  constructor(
    node: Node,
    lifecycle: MemberLifecycle,
    metadata: AppliedMetadata,
    observer: MemberObserver,
    initCommand: string,
  ) {
    this.#node = node
    this.#lifecycle = lifecycle
    this.#metadata = metadata
    this.#initCommand = initCommand
    const { nodeId } = node.identity
    this.#admin = new ClusterAdmin({
      nodeId,
      logger: node.logger,
      check: (users, requester) => node.metadata.check(users, requester),
      redisAddressOf: (other) => (other === nodeId ? node.status.redisAddress : observer.redisAddressOf(other)),
      lastContactWith: (site) => ({
        sinceMs: node.status.findings.find((each) => each.kind === 'siteDown' && each.site === site)?.sinceMs,
        lagMs: observer.lastLagBehind(site),
      }),
      lastReports: () => observer.lastReports,
      self: () => lifecycle.self,
      hasOldData: () => lifecycle.hasOldData,
    })
  }

  /** Undefined until the node has a topology, and all its threads use the cluster's metadata. */
  get #gate(): EpochGate | undefined {
    return this.#metadata.hasClusterMetadata ? this.#lifecycle.gate : undefined
  }

  #notReady(): SunwiseError {
    return notJoined(this.#lifecycle.status, this.#initCommand)
  }

  /** Runs the request frame of a client. */
  submit(frame: RequestFrame, handler: Handler, token: number): void {
    const gate = this.#gate
    if (gate === undefined) return handler.onResult(this.#notReady(), token)
    this.#lifecycle.member!.wake()
    gate.submit(frame, handler, token)
  }

  /** Runs a list or the request of an operator. */
  request(request: NodeThreadRequest, done: Callback<unknown>): void {
    if (request.op === 'change' && request.change.type === 'init')
      return this.#lifecycle.found((error, first) =>
        done(error, first && { clusterId: first.clusterId, epoch: first.epoch }),
      )
    const gate = this.#gate
    if (gate === undefined) return done(this.#notReady(), undefined)
    const member = this.#lifecycle.member!
    if (request.op === 'query') return this.#admin.query(member, request.query, done)
    if (request.op === 'change') return this.#admin.change(member, request.change, request.requester, done)
    member.wake()
    // The page is copied to another thread, which could not build borrowed responses.
    if (request.op === 'list') gate.list(request.bucketId, { ...request.options, borrows: false }, done)
    else if (gate.isCatchingUp) done(new SunwiseError('NOT_READY', 'The node is catching up; try again'), undefined)
    else if (request.op === 'scan') member.router.scan(request.bucket, request.options, done)
    else member.confirm(request.options, done)
  }

  /** Resolves when every reachable member uses the new version. */
  async raiseVersion(requester: Requester | undefined): Promise<Upgrade> {
    const gate = this.#gate
    if (gate === undefined) throw this.#notReady()
    const member = this.#lifecycle.member!
    const { identity, metadata } = this.#node
    const request = { nodeId: identity.nodeId, check: (topology: Topology) => metadata.check(topology, requester) }
    const upgrade = await settled<Upgrade>((done) => upgradeCluster(member, request, done))
    const nowMs = this.#node.time.clock.monotonicMs()
    await new Promise((resolve) => gate.sync.waitForMembers(member.topology!.epoch, nowMs, resolve))
    return upgrade
  }

  /** @throws NOT_READY */
  compactedCluster(): MemberCompaction {
    if (this.#gate === undefined) throw this.#notReady()
    this.#compaction ??= new MemberCompaction(this.#node, this.#lifecycle.member!, this.#metadata)
    return this.#compaction
  }

  /** Handles another member's message about a compaction. Returns false if it is unreadable. */
  receiveCompaction(from: Peer, message: Uint8Array): boolean {
    return this.#gate === undefined || this.compactedCluster().receive(from, message)
  }

  /** Rejects if the cluster has no users, and one of the nodes that respond has an open peer port. */
  async checkUsersAllowed(): Promise<void> {
    if (this.#gate === undefined) throw this.#notReady()
    const member = this.#lifecycle.member!
    const { users, members, waiting } = member.topology!
    if (users.length > 0) return
    const reports = await new Promise<GatheredReports>((resolve) => member.gather({}, resolve, waiting))
    const open = [...members, ...waiting].filter(({ nodeId }) => reports.get(nodeId)?.figures[openPortFigure] === 1)
    if (open.length > 0) throw firstUserRefused(open.map(({ name, nodeId }) => name ?? nodeId).sort())
  }

  /** Proposes a change of metadata. Resolves when every reachable member uses the result. */
  async decideMetadata(change: MetadataChange): Promise<Decision> {
    const gate = this.#gate
    if (gate === undefined) throw this.#notReady()
    const { outcome, unconfirmed } = await new Promise<SpreadChange>((resolve) =>
      gate.change((before) => changeMetadata(before, change), resolve),
    )
    if (outcome.type === 'failed') throw outcome.error
    if (outcome.type === 'decided' && unconfirmed.length > 0)
      this.#node.logger.emit('change.unconfirmed', { members: unconfirmed.join(', ') })
    return { refusal: outcome.type === 'refused' ? outcome.refusal : undefined, unconfirmed }
  }
}
