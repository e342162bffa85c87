/**
 * Lets a node without a cluster join one. The node queries the `--join` addresses until a member
 * responds. The response holds the key that signs the cluster's contexts and cursors, so that every
 * node accepts the tokens of the others. Only nodes that the transport admits get the key. With
 * certificates, it admits only nodes of this cluster. Without them, any peer can already read and
 * write all data. The key is never sent over HTTP.
 *
 * If there is no cluster yet, `sunwise cluster init` founds one at one node. That node needs the
 * votes of a majority of the listed nodes, its own included. A node votes for one founder at a
 * time. So two nodes cannot both found a cluster at the same time. A node that lost its disk and
 * cannot reach its cluster cannot found a second one either.
 *
 * Say A, B and C all get that command at once, so that each has only its own vote. B and C then
 * abort their attempts and vote for A, because A has the lowest id. A node votes only for the nodes
 * in its own `--join`: two unlisted founders could each complete a majority with their own vote.
 *
 * A silent founder may have succeeded. So a vote binds until the founder itself says that it has no
 * cluster, also across a restart (member/lifecycle/founder-vote.ts). If it is lost before any node
 * learns the outcome, its voters need empty directories. They have no data yet.
 *
 * The nodes that voted for the founder are members of its cluster from the first epoch on. No data
 * has to move to them. They learn of the cluster like any other node: by querying. For `voteMs`
 * they join no other cluster. A node that restarts before it knows the cluster counts as a member
 * that lost its disk. The other nodes join later.
 *
 * The object has no thread, clock or socket of its own: `receive` and `tick` drive it.
 */
import * as v from 'valibot'
import { equalBytes } from '../../base/bytes.ts'
import { Codec } from '../../base/codec.ts'
import { SunwiseError } from '../../base/errors.ts'
import { bytes as binary, flag, hexId, type Infer, maybe, versionNumber } from '../../base/shape.ts'
import type { Random } from '../../env.ts'
import { nodeShape } from '../topology/topology-shapes.ts'
import type { NewMember } from '../topology/transitions.ts'

const clusterKeyBytes = 16
const nonceBytes = 16

/** Shared by all nodes of a cluster. */
const identityShape = v.object({
  clusterId: hexId,
  clusterKey: binary(clusterKeyBytes, clusterKeyBytes),
  clusterVersion: versionNumber,
})
export type ClusterIdentity = Infer<typeof identityShape>

/** The name, weight, site and zone of a founding member. */
const placementShape = v.pick(nodeShape, ['name', 'weight', 'site', 'zone'])
export type FounderPlacement = Infer<typeof placementShape>

/**
 * A random value that the response must repeat, so that only a node that was queried can admit this
 * one. It changes with each claim and each vote, because earlier responses may no longer hold.
 */
const nonceShape = binary(nonceBytes, nonceBytes)

const messageShape = v.pipe(
  v.variant('type', [
    // Asks a node which cluster it belongs to.
    v.object({ type: v.literal('request'), nonce: nonceShape }),
    v.object({ type: v.literal('welcome'), nonce: nonceShape, ...identityShape.entries }),
    // The sender has no cluster, and is not founding one.
    v.object({ type: v.literal('noCluster'), nonce: nonceShape }),
    // Asks for a vote that lets the sender found this cluster.
    v.object({ type: v.literal('claim'), nonce: nonceShape, clusterId: hexId }),
    v.object({
      type: v.literal('vote'),
      nonce: nonceShape,
      /** False: another node is founding a cluster, or the sender does not list the founder. */
      isGranted: flag,
      /**
       * The voter's placement as a founding member, sent only with a granted vote. Undefined: the
       * voter joins later by itself.
       */
      placement: maybe(placementShape),
    }),
  ]),
  v.check((message) => message.type !== 'vote' || message.isGranted || message.placement === undefined),
)
export type AdmissionMessage = Infer<typeof messageShape>
type ClaimMessage = Extract<AdmissionMessage, { readonly type: 'claim' }>
type VoteMessage = Extract<AdmissionMessage, { readonly type: 'vote' }>

export const admissionCodec = new Codec(7, messageShape)

const requestIntervalMs = 500
/** Used while a cluster is being founded. */
const retrySoonMs = 50
/** How long the founder waits for votes. A node that is running responds within this time. */
const claimMs = 3_000
/** How long a voter expects its founder's cluster. By then the founder has succeeded or failed. */
const voteMs = 10_000

/** A node that founds a cluster, and that cluster. */
export type Founder = { readonly nodeId: string; readonly clusterId: string }

export type MemberAdmissionOptions = {
  readonly nodeId: string
  /** The cluster that this node founds when an operator requests it. */
  readonly clusterId: string
  /** Undefined: this node does not become a founding member of another node's cluster. */
  readonly placement: FounderPlacement | undefined
  /** Addresses of the other listed nodes. */
  readonly seeds: readonly string[]
  readonly random: Random
  send(address: string, bytes: Uint8Array): void
  /**
   * Called once, unless this node founds a cluster. `isNew`: this node has just voted for the
   * founder, so it has never held any of the cluster's data.
   */
  admitted(identity: ClusterIdentity, isNew: boolean): void
}

/** `others`: the other founding members. After an error nothing has changed. */
export type ClaimDone = (error: SunwiseError | undefined, others: readonly NewMember[]) => void

/** An attempt to found a cluster. */
type Claim = {
  readonly untilMs: number
  readonly done: ClaimDone
  /** Votes by address of the voter. */
  readonly votes: Map<string, Vote>
}

type Vote = { readonly isGranted: boolean; readonly member: NewMember | undefined }

export class MemberAdmission {
  readonly #options: MemberAdmissionOptions
  readonly #nonce = new Uint8Array(nonceBytes)
  /** The id of the node that has responded at each seed. That node may announce another address. */
  readonly #seedIds = new Map<string, string>()
  #nextMs = 0
  #isOver = false
  #claim: Claim | undefined
  #vote: (Founder & { readonly untilMs: number; readonly isOfThisRun: boolean }) | undefined

  constructor(options: MemberAdmissionOptions) {
    this.#options = options
    options.random.fill(this.#nonce)
  }

  /** The founder to which this node's vote binds it. */
  get votedFor(): Founder | undefined {
    return this.#vote
  }

  /** Binds this node to a vote from before its restart, whose age it cannot know. */
  restoreVote(founder: Founder, nowMs: number): void {
    this.#vote = { ...founder, untilMs: nowMs + voteMs, isOfThisRun: false }
  }

  /** Called every 20 to 100 ms. */
  tick(nowMs: number): void {
    if (this.#isOver) return
    if (this.#claim !== undefined && nowMs >= this.#claim.untilMs) this.#count(this.#claim, nowMs)
    if (this.#isOver || nowMs < this.#nextMs) return
    this.#nextMs = nowMs + (this.#claim !== undefined || this.#hasJustVoted(nowMs) ? retrySoonMs : requestIntervalMs)
    const { clusterId } = this.#options
    this.#sendRequest({ type: 'request', nonce: this.#nonce })
    if (this.#claim !== undefined) this.#sendRequest({ type: 'claim', nonce: this.#nonce, clusterId })
  }

  /** Asks the other nodes whether this node may found a cluster. */
  claim(nowMs: number, done: ClaimDone): void {
    if (this.#isOver) return done(refused('this node is joining a cluster'), [])
    if (this.#claim !== undefined) return done(refused('this node is founding one already'), [])
    if (this.#vote !== undefined) return done(refused(otherFounds), [])
    this.#options.random.fill(this.#nonce)
    this.#claim = { untilMs: nowMs + claimMs, done, votes: new Map() }
    this.#nextMs = 0
    if (this.#options.seeds.length === 0) this.#count(this.#claim, nowMs)
    else this.tick(nowMs)
  }

  /** Takes a message from another node. Returns the response to send, if any. */
  receive(from: Sender, bytes: Uint8Array, nowMs: number): Uint8Array | undefined {
    const message = admissionCodec.decode(bytes)
    if (message === undefined || this.#isOver) return undefined
    const { nonce } = message
    if (message.type === 'claim') return admissionCodec.encode(this.#handleClaim(from, message, nowMs))
    // A founder must not release its voters. It responds anyway, so that they learn its id.
    if (message.type === 'request')
      return admissionCodec.encode(this.#claim === undefined ? { type: 'noCluster', nonce } : refusedVote(nonce))
    if (!equalBytes(nonce, 0, this.#nonce, 0, nonceBytes)) return undefined
    if (this.#options.seeds.includes(from.address)) this.#seedIds.set(from.address, from.nodeId)
    if (message.type === 'noCluster' && from.nodeId === this.#vote?.nodeId) this.#vote = undefined
    if (message.type === 'vote') this.#takeVote(from, message, nowMs)
    if (message.type === 'welcome') this.#onWelcome(from, message, nowMs)
    return undefined
  }

  #sendRequest(message: AdmissionMessage): void {
    const query = admissionCodec.encode(message)
    for (const seed of this.#options.seeds) this.#options.send(seed, query)
  }

  #hasJustVoted(nowMs: number): boolean {
    return this.#vote !== undefined && nowMs < this.#vote.untilMs
  }

  #mayVoteFor({ nodeId, address }: Sender): boolean {
    if (this.#vote !== undefined) return this.#vote.nodeId === nodeId
    const isListed = this.#options.seeds.includes(address) || [...this.#seedIds.values()].includes(nodeId)
    return isListed && (this.#claim === undefined || nodeId < this.#options.nodeId)
  }

  #handleClaim(from: Sender, { nonce, clusterId }: ClaimMessage, nowMs: number): AdmissionMessage {
    if (!this.#mayVoteFor(from)) return refusedVote(nonce)
    const { nodeId } = from
    const aborted = this.#claim
    this.#claim = undefined
    this.#vote = { nodeId, clusterId, untilMs: nowMs + voteMs, isOfThisRun: true }
    this.#options.random.fill(this.#nonce)
    this.#nextMs = nowMs
    aborted?.done(refused(otherFounds), [])
    return { type: 'vote', nonce, isGranted: true, placement: this.#options.placement }
  }

  #takeVote({ nodeId, address }: Sender, { isGranted, placement }: VoteMessage, nowMs: number): void {
    const claim = this.#claim
    if (claim === undefined || !this.#options.seeds.includes(address)) return
    claim.votes.set(address, { isGranted, member: placement && { nodeId, address, ...placement } })
    // A refusal is not final, because the voter's founder may still abort its attempt.
    if (this.#options.seeds.every((seed) => claim.votes.get(seed)?.isGranted)) this.#count(claim, nowMs)
  }

  #count({ untilMs, votes, done }: Claim, nowMs: number): void {
    const { seeds } = this.#options
    this.#claim = undefined
    // After a pause of this node the others may have joined another cluster.
    if (nowMs >= untilMs + claimMs) return done(refused('this node was too slow to count the votes. Try again'), [])
    const granted = [...votes.values()].filter(({ isGranted }) => isGranted).length
    // This node votes for itself.
    this.#isOver = 2 * (granted + 1) > seeds.length + 1
    if (this.#isOver) {
      const others = [...votes.values()].flatMap(({ member }) => member ?? [])
      return done(undefined, others)
    }
    if (granted < votes.size) return done(refused(`${otherFounds}. ${onlyListed}`), [])
    const silent = seeds.filter((seed) => !votes.has(seed)).join(', ')
    done(refused(`most of the nodes in --join must be running, and ${silent} did not respond`), [])
  }

  #onWelcome({ address }: Sender, { clusterId, clusterKey, clusterVersion }: ClusterIdentity, nowMs: number): void {
    const hasJustVoted = this.#hasJustVoted(nowMs)
    // The founder counts on this node, so it joins no other cluster for now.
    if (hasJustVoted && this.#vote!.clusterId !== clusterId) return
    const isNew = hasJustVoted && this.#vote!.isOfThisRun
    this.#isOver = true
    this.#claim?.done(refused(`${address} is in cluster ${clusterId} already, and this node joins it`), [])
    this.#claim = undefined
    this.#options.admitted({ clusterId, clusterKey, clusterVersion }, isNew)
  }
}

/** The sender of a message, as the transport knows it. */
type Sender = { readonly nodeId: string; readonly address: string }

const otherFounds =
  'another node is founding one, or has done so. If "sunwise status" shows none, check that this node and all in ' +
  '--join reach that node, and try again. If it is lost for good, restart the waiting nodes with empty directories'
const onlyListed = 'Only a node that the others list in --join can found a cluster'

function refusedVote(nonce: Uint8Array): VoteMessage {
  return { type: 'vote', nonce, isGranted: false, placement: undefined }
}

function refused(why: string): SunwiseError {
  return new SunwiseError('CONFLICT', `Cannot found a cluster: ${why}`)
}
