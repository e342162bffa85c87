/**
 * Simulated nodes that start with empty directories, and found, join and leave a cluster as real
 * ones do. The caller is their operator and their client. The cluster has few partitions, so that a
 * join is cheap. After each event it checks what must always hold.
 */

import assert from 'node:assert/strict'
import type { SunwiseError } from '../../../../src/base/errors.ts'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { Router } from '../../../../src/buckets/router.ts'
import type { MemberIntent } from '../../../../src/cluster/admin-requests.ts'
import { supportedVersions, versionRowKey } from '../../../../src/cluster/cluster-version.ts'
import { admissionCodec } from '../../../../src/cluster/membership/admission.ts'
import { Channel } from '../../../../src/cluster/replica/peer-network.ts'
import type { Topology } from '../../../../src/cluster/topology/topology.ts'
import { topologyLogCodec } from '../../../../src/cluster/topology/topology-log-messages.ts'
import { RepairLimits } from '../../../../src/config.ts'
import type { MemberSettings } from '../../../../src/member/lifecycle/lifecycle-options.ts'
import type { LifecycleState } from '../../../../src/member/lifecycle/member-lifecycle.ts'
import type { Callback, ResolvedBucket } from '../../../../src/model/requests.ts'
import { ClusterAdmin } from '../../../../src/node/member/cluster-admin.ts'
import { isAtRest } from '../../../cluster/topology/transition-invariants.ts'
import { toBytes } from '../../../support/bytes.ts'
import { acceptorOf, idOf } from '../cluster-sim.ts'
import { EventQueue } from '../event-queue.ts'
import { useFewPartitions } from '../few-partitions.ts'
import { SimNetwork } from '../sim-network.ts'
import { SimNode } from '../sim-node.ts'
import type { SimHost } from '../sim-node-options.ts'

/** Long, since a node that all others consider dead is contacted only now and then. */
const patienceMs = 400_000
const pollMs = 50

export type Flags = Partial<MemberSettings> & { readonly address?: string }
/** The response to a request. It stays empty while there is none. */
export type Reply<Result> = { isDone?: true; error?: SunwiseError | undefined; result?: Result | undefined }

export function keyOf(index: number): string {
  return `key${index}`
}

/** A node with its command line and its transport. */
export class LifecycleNode implements SimHost {
  readonly sim: SimNode
  readonly #cluster: LifecycleCluster
  address: string
  wanted: MemberSettings = { join: [], zone: '' }
  /** The cluster that the transport accepts. Undefined: any. */
  clusterId: string | undefined
  /** Why the process has stopped itself. */
  failure: SunwiseError | undefined
  /** Whether the operator has switched the node off for good. */
  isRetired = false

  constructor(cluster: LifecycleCluster, name: string) {
    this.#cluster = cluster
    this.address = name
    this.sim = new SimNode({
      nodeId: idOf(name),
      name,
      events: cluster.events,
      random: cluster.random.fork(name),
      host: this,
      send: (to, bytes) => cluster.network.send(this.address, to, bytes),
      died: () => cluster.onDeath(this),
      founds: undefined,
      seeds: [],
      acceptor: acceptorOf(name),
      commitMsMax: cluster.commitMsMax,
      durability: 'sync',
      sliceBytesMin: undefined,
      hasMoreMemory: false,
      repairBytesPerSecond: 0,
      hintBytesMax: RepairLimits.hintBytesMax,
      leadershipWaitMs: undefined,
      syncIntervalMs: 100,
      isSteady: false,
      hasFaults: true,
      usesStoreTime: true,
    })
    this.sim.exchangePauseMs = 500
    this.sim.build = cluster.build
  }

  get nodeId(): string {
    return this.sim.nodeId
  }

  get state(): LifecycleState | 'down' {
    return this.sim.isUp ? this.sim.lifecycle.state : 'down'
  }

  get topology(): Topology | undefined {
    return this.sim.isUp ? this.sim.lifecycle.member?.topology : undefined
  }

  /** The lines that the node has logged, in all its runs. */
  get log(): readonly string[] {
    return this.sim.events.map(({ message }) => message)
  }

  isIn(topology: Topology | undefined): boolean {
    return topology?.members.some(({ nodeId }) => nodeId === this.nodeId) === true
  }

  /** Starts or restarts the process. Flags that are not given stay as they were. */
  start({ address = this.address, ...wanted }: Flags = {}): this {
    if (this.sim.isUp) this.sim.kill()
    this.address = address
    this.wanted = { ...this.wanted, ...wanted }
    this.clusterId = undefined
    this.failure = undefined
    this.sim.start()
    return this
  }

  retire(): void {
    this.isRetired = true
    if (this.sim.isUp) this.sim.kill()
  }

  // For the lifecycle of the node.

  readonly setCluster = (clusterId: string): void => {
    this.clusterId = clusterId
  }
  readonly probe = (address: string): void =>
    void this.#cluster.events.after(0, () => {
      const [peer, { clusterId }] = [this.#peerAt(address), this]
      if (!this.sim.isUp || clusterId === undefined || (peer?.clusterId ?? clusterId) === clusterId) return
      let givesWay = false
      peer!.sim.actOnLifecycle((lifecycle) => {
        givesWay = lifecycle.givesWayTo({ clusterId, address: this.address })
      })
      if (!givesWay) this.sim.actOnLifecycle((lifecycle) => lifecycle.foundOtherCluster(address, 'probe'))
    })
  readonly versionWith = (address: string): number | undefined => this.#peerAt(address)?.sim.build.newest
  readonly findDuplicateAt: SimHost['findDuplicateAt'] = (address, done) =>
    done(this.#peerAt(address)?.nodeId === this.nodeId)
  readonly failed = (error: SunwiseError): void => {
    this.failure = error
    this.#cluster.events.after(0, () => this.failure === error && this.sim.isUp && this.sim.kill())
  }
  readonly describe: SimHost['describe'] = () => this.#cluster.describe(this)
  readonly commits = (key: string, isDurable: boolean): void =>
    this.#cluster.onStep(this, `${this.state}: ${isDurable ? 'saved' : 'saves'} ${key}`)

  #peerAt(address: string): LifecycleNode | undefined {
    const peer = this.#cluster.nodeAt(address)
    return peer?.sim.isUp && !this.#cluster.network.isCut(this.address, address) ? peer : undefined
  }

  // Requests. They do not advance time.

  /** Runs `sunwise cluster init`. */
  init(): Reply<Topology> {
    return this.request((done) => this.sim.lifecycle.found(done))
  }

  get admin(): ClusterAdmin {
    return new ClusterAdmin({
      nodeId: this.nodeId,
      logger: { emit: () => {} },
      check: () => undefined,
      redisAddressOf: () => undefined,
      lastContactWith: () => ({ sinceMs: undefined, lagMs: undefined }),
      lastReports: () => new Map(),
      self: () => this.sim.lifecycle.self,
      hasOldData: () => this.sim.lifecycle.hasOldData,
    })
  }

  /** Requests a change of members. The node must have a topology. */
  change(intent: MemberIntent): Reply<unknown> {
    return this.request((done) =>
      this.admin.change(this.sim.node, { type: 'member', intent, mode: 'now' }, undefined, done),
    )
  }

  /** Writes a key to a quorum. The key is its own value. */
  put(key: string, bucket = this.#bucket): Reply<unknown> {
    const write = { op: 'put', key: toBytes(key), value: toBytes(key), options: { w: 'quorum' } } as const
    return this.request((done) => this.router().mutate(bucket, write, done))
  }

  /** Reads whether a key has its value. */
  has(key: string, r: 'one' | 'quorum' | 'all' = 'quorum'): Reply<boolean> {
    return this.request((done) =>
      this.router().get(this.#bucket, toBytes(key), { r }, (error, found) =>
        done(
          error,
          found?.values.some(({ value }) => Buffer.from(value).toString() === key),
        ),
      ),
    )
  }

  get #bucket(): ResolvedBucket {
    return this.sim.node.bucket(this.topology!.buckets.find(({ name }) => name === 'default')!.id)!
  }

  /** Returns a router whose requests pass the epoch gate, as those of real clients do. */
  router(): Router {
    const { node, lifecycle, runClock: clock } = this.sim
    const parts = { clock, random: this.#cluster.random, localShards: node.localShards }
    return new Router({
      ...parts,
      durability: 'sync',
      member: this.nodeId,
      sharedReplicaMap: this.sim.sharedReplicaMap,
      service: lifecycle.gate!,
      lists: node.router,
    })
  }

  request<Result>(send: (done: Callback<Result>) => void): Reply<Result> {
    const reply: Reply<Result> = {}
    this.sim.actOnLifecycle(() => send((error, result) => Object.assign(reply, { isDone: true, error, result })))
    return reply
  }
}

export class LifecycleCluster implements Disposable {
  readonly #limits = useFewPartitions()
  readonly events = new EventQueue()
  readonly random: SeededRandom
  readonly network: SimNetwork
  readonly nodes: LifecycleNode[] = []
  /** The latest epoch that any node has used. */
  topology: Topology | undefined
  /** The longest time of a commit to the catalog of new nodes. */
  commitMsMax = 20
  /** The cluster versions that new nodes support. */
  build = supportedVersions
  /** Whether the test founds several clusters on purpose. */
  allowsOtherClusters = false
  /** Called at each change of state, save and message, with a text such as `seeking: gets vote`. */
  onStep: (node: LifecycleNode, step: string) => void = () => {}
  /** Called when a process exits by itself, as after a disk error. */
  onDeath: (node: LifecycleNode) => void = ({ sim }) => assert.fail(`${sim.name} died`)
  /** Returns whether a message of this type is lost. */
  drops: (to: LifecycleNode, type: string) => boolean = () => false
  /** Returns what a node adds to its reports. */
  describe: (node: LifecycleNode) => ReturnType<SimHost['describe']> = () => ({})
  readonly #seen = new Map<LifecycleNode, Pick<LifecycleNode, 'state' | 'topology'>>()
  readonly #digests = new Map<number, string>()

  constructor(seed: string) {
    this.random = new SeededRandom(seed)
    this.network = new SimNetwork(this.events, this.random.fork('network'))
    this.network.deliver = (from, to, bytes) => this.#deliver(this.nodeAt(from), this.nodeAt(to), bytes)
  }

  [Symbol.dispose](): void {
    using _ = this.#limits
    for (const { sim } of this.nodes) sim.dispose()
  }

  nodeAt(address: string): LifecycleNode | undefined {
    const isThere = (node: LifecycleNode): boolean => node.address === address
    return this.nodes.findLast((node) => isThere(node) && node.sim.isUp) ?? this.nodes.findLast(isThere)
  }

  /** Starts a node with an empty directory. The default addresses are `n0`, `n1` and so on. */
  add(flags: Flags = {}): LifecycleNode {
    const node = new LifecycleNode(this, `n${this.nodes.length}`)
    this.nodes.push(node)
    if (!flags.join?.length) {
      // A new store has the newest version.
      const { newest } = this.build
      node.sim.catalog.restore(
        new Map([[versionRowKey, toBytes(JSON.stringify({ active: newest, prepared: newest }))]]),
      )
    }
    return node.start(flags)
  }

  /** Starts the first nodes, named `db0`, `db1` and so on. They list each other in --join. */
  addFounders(count: number): LifecycleNode[] {
    const join = Array.from({ length: count }, (_, index) => `n${index}`)
    return join.map((_, index) => this.add({ join, name: `db${index}` }))
  }

  /** Founds a cluster, and waits until it is at rest. */
  found(count: number): LifecycleNode[] {
    const nodes = this.addFounders(count)
    assert.ifError(this.wait(nodes[0]!.init()).error)
    this.settle(nodes)
    return nodes
  }

  /** Cuts the links between a node and others, by default all. */
  isolate({ address }: LifecycleNode, others: readonly LifecycleNode[] = this.nodes): void {
    for (const other of others) {
      this.network.cut(address, other.address)
      this.network.cut(other.address, address)
    }
  }

  pass(durationMs: number): void {
    const endMs = this.events.nowMs + durationMs
    while (this.events.step(endMs)) for (const node of this.nodes) this.#check(node)
    this.events.nowMs = endMs
  }

  /** Advances time until a condition holds. Fails if it never does. */
  until(what: string, isSo: () => boolean, stepMs = pollMs): void {
    const endMs = this.events.nowMs + patienceMs
    while (!isSo()) {
      if (this.events.nowMs > endMs) assert.fail(`stuck: expected that ${what}. ${this.#explain()}`)
      this.pass(stepMs)
    }
  }

  wait<Result>(reply: Reply<Result>): Reply<Result> {
    this.until('a request ends', () => reply.isDone === true)
    return reply
  }

  /** Waits until exactly these nodes are members, serve and can vote, and nothing moves. */
  settle(members: readonly LifecycleNode[]): void {
    const isSettled = ({ state, topology, nodeId, address, sim }: LifecycleNode): boolean => {
      if (state !== 'serving' || topology!.epoch !== this.topology?.epoch) return false
      const own = topology!.members.find((member) => member.nodeId === nodeId)!
      return own.address === address && own.acceptor === sim.node.topologyLog.acceptor
    }
    this.until(
      `the members are ${members.map(({ sim }) => sim.name)}`,
      () => members.every(isSettled) && this.topology!.members.length === members.length && isAtRest(this.topology!),
    )
  }

  #deliver(from: LifecycleNode | undefined, to: LifecycleNode | undefined, bytes: Uint8Array): void {
    if (from === undefined || to === undefined || !to.sim.isUp) return
    // Like the handshake of the transport.
    if (from.clusterId !== undefined && to.clusterId !== undefined && from.clusterId !== to.clusterId)
      return from.sim.actOnLifecycle((lifecycle) => lifecycle.foundOtherCluster(to.address, 'bulk'))
    const type = typeOf(bytes)
    if (type !== undefined && this.drops(to, type)) return
    if (type !== undefined) this.onStep(to, `${to.state}: gets ${type}`)
    const { nodeId, address } = from
    to.sim.receive({ nodeId, address }, bytes, (response) => this.network.send(to.address, address, response))
  }

  #check(node: LifecycleNode): void {
    const { state, topology, sim } = node
    const before = this.#seen.get(node)
    if (state === before?.state && topology === before.topology) return
    this.#seen.set(node, { state, topology })
    if (state !== before?.state && state !== 'down') this.onStep(node, `${state}: begins`)
    if (state === 'serving') assert.ok(node.isIn(topology), `no member: ${sim.name} serves outside its topology`)
    if (topology === undefined || this.allowsOtherClusters) return
    const { clusterId, epoch } = topology
    assert.ok(clusterId === (this.topology ?? topology).clusterId, `two clusters: ${sim.name} is in another`)
    const { digest } = sim.node.topologyLog
    assert.ok(digest === (this.#digests.get(epoch) ?? digest), `fork: ${sim.name} has another epoch ${epoch}`)
    this.#digests.set(epoch, digest)
    if (epoch > (this.topology?.epoch ?? 0)) this.topology = topology
  }

  #explain(): string {
    const describe = ({ sim, state, topology, nodeId, failure, log }: LifecycleNode): string => {
      const role = this.topology?.members.find((member) => member.nodeId === nodeId)?.state ?? 'no member'
      return `\n  ${sim.name} (${role}) is ${state} at epoch ${topology?.epoch}: ${failure?.message ?? log.at(-1)}`
    }
    return this.nodes.map(describe).join('')
  }
}

/** Returns the type of a message that is a step of a member's lifecycle. Undefined for all others. */
function typeOf(bytes: Uint8Array): string | undefined {
  if (bytes[0] === Channel.admission) return admissionCodec.decode(bytes.subarray(1))!.type
  if (bytes[0] !== Channel.topologyLog)
    return (['epochs', 'moves', 'reports'] as const).find((name) => Channel[name] === bytes[0])
  const message = topologyLogCodec.decode(bytes.subarray(1))!
  if (message.type === 'request') return message.request.type
  return message.type === 'response' ? message.response.type : message.type
}
