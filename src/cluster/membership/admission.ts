/**
 * Lets a node without a cluster join one. The node asks the `--join` addresses until a member
 * answers. The answer holds the key that signs the cluster's contexts and cursors, so that every
 * node accepts the tokens of the others. Only nodes that the transport admits get the key. With
 * certificates, it admits only nodes of this cluster. Without them, any peer can already read and
 * write all data. The key is never sent over HTTP.
 *
 * If there is no cluster yet, `sunwise cluster init` founds one at one node. That node needs the
 * votes of a majority of the listed nodes, its own included. A node votes for one founder at a
 * time. So two nodes cannot both found a cluster at the same time. A node that lost its disk and
 * cannot reach its cluster cannot found a second one either.
 *
 * The nodes that voted for the founder are members of its cluster from the first epoch on. No data
 * has to move to them. They learn of the cluster like any other node: by asking. Until then they
 * join no other cluster. A node that restarts before it knows the cluster counts as a member that
 * lost its disk. The other nodes join later.
 *
 * Messages are little-endian, version 2:
 *
 *   ask      u8 version  u8 1  16 bytes nonce                               which cluster is this?
 *   welcome  u8 version  u8 2  16 bytes nonce  u64 clusterId  16 bytes key  this one
 *   claim    u8 version  u8 3  16 bytes nonce  u64 clusterId                may this node found it?
 *   vote     u8 version  u8 4  16 bytes nonce  u8 vote, one of:
 *              0 no, another node is founding a cluster
 *              1 yes
 *              2 yes, with the sender as a member: u16 weight in hundredths  text zone
 *
 * The nonce is random and returned in the answer, so that only a node that was asked can admit this
 * one.
 *
 * The decoder accepts only these forms and never throws. The object has no thread, clock or socket
 * of its own: `receive` and `tick` drive it.
 */
import { ByteReader, ByteWriter, copyOf, equalBytes } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { noId, readId, writeId } from '../../base/hex-id.ts'
import { plantedBug } from '../../base/planted-bug.ts'
import type { Random } from '../../env.ts'
import { readText, writeText } from '../topology/topology-bytes.ts'
import type { NewMember } from '../topology/transitions.ts'

/** Shared by all nodes of a cluster. */
export type ClusterIdentity = { readonly clusterId: string; readonly clusterKey: Uint8Array }

/** The weight and zone of a founding member. */
export type FounderPlacement = { readonly weight: number; readonly zone: string }

export type AdmissionMessage = { readonly nonce: Uint8Array } & (
  | { readonly type: 'ask' }
  | { readonly type: 'claim'; readonly clusterId: string }
  /** `placement` comes only with a granted vote. Undefined: the voter joins later by itself. */
  | { readonly type: 'vote'; readonly isGranted: boolean; readonly placement: FounderPlacement | undefined }
  | ({ readonly type: 'welcome' } & ClusterIdentity)
)

type ClaimMessage = Extract<AdmissionMessage, { readonly type: 'claim' }>
type VoteMessage = Extract<AdmissionMessage, { readonly type: 'vote' }>

const version = 2
/** The index is the number on the wire. */
const types = [undefined, 'ask', 'welcome', 'claim', 'vote'] as const
export const clusterKeyBytes = 16
const nonceBytes = 16
const askIntervalMs = 500
/** Used while a cluster is being founded. */
const askSoonMs = 50
/** How long the founder waits for votes. A node that is running answers within this time. */
const claimMs = 3_000
/** How long a vote is binding. By then the founder has founded its cluster, or has failed. */
const voteMs = 10_000

export function encodeAdmission(message: AdmissionMessage): Uint8Array {
  const writer = new ByteWriter(48)
  writer.u8(version)
  writer.u8(types.indexOf(message.type))
  writer.raw(message.nonce)
  if (message.type === 'claim') writeId(writer, message.clusterId)
  if (message.type === 'vote') writeVote(writer, message)
  if (message.type === 'welcome') {
    writeId(writer, message.clusterId)
    writer.raw(message.clusterKey)
  }
  return writer.toBytes()
}

function writeVote(writer: ByteWriter, { isGranted, placement }: VoteMessage): void {
  writer.u8(placement !== undefined ? 2 : isGranted ? 1 : 0)
  if (placement === undefined) return
  writer.u16(Math.round(placement.weight * 100))
  writeText(writer, placement.zone)
}

/** Returns the message, or undefined for bytes that `encodeAdmission` did not write. */
export function decodeAdmission(bytes: Uint8Array): AdmissionMessage | undefined {
  const reader = new ByteReader(bytes)
  if (reader.u8() !== version) return undefined
  const type = types[reader.u8()]
  const nonce = reader.raw(nonceBytes)
  const message = type === undefined ? undefined : readAnswer(reader, type, nonce)
  return reader.failed || reader.remaining > 0 ? undefined : message
}

function readAnswer(
  reader: ByteReader,
  type: AdmissionMessage['type'],
  nonce: Uint8Array,
): AdmissionMessage | undefined {
  if (type === 'ask') return { type, nonce }
  if (type === 'vote') return readVote(reader, nonce)
  const clusterId = readId(reader)
  if (type === 'claim') return clusterId === noId ? undefined : { type, nonce, clusterId }
  const clusterKey = copyOf(reader.raw(clusterKeyBytes))
  return clusterId === noId ? undefined : { type, nonce, clusterId, clusterKey }
}

function readVote(reader: ByteReader, nonce: Uint8Array): AdmissionMessage | undefined {
  const vote = reader.u8()
  if (vote < 2) return { type: 'vote', nonce, isGranted: vote === 1, placement: undefined }
  const weight = reader.u16() / 100
  const zone = readText(reader)
  return vote > 2 || zone === undefined
    ? undefined
    : { type: 'vote', nonce, isGranted: true, placement: { weight, zone } }
}

export type AdmissionOptions = {
  /** The cluster that this node founds when an operator asks for it. */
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

export class Admission {
  readonly #options: AdmissionOptions
  readonly #nonce = new Uint8Array(nonceBytes)
  #nextMs = 0
  #isOver = false
  #claim: Claim | undefined
  /** The founder that this node voted for last. */
  #vote: { readonly nodeId: string; readonly clusterId: string; readonly untilMs: number } | undefined

  constructor(options: AdmissionOptions) {
    this.#options = options
    options.random.fill(this.#nonce)
  }

  /** Called every 20 to 100 ms. */
  tick(nowMs: number): void {
    if (this.#isOver) return
    if (this.#claim !== undefined && nowMs >= this.#claim.untilMs) this.#count(this.#claim, nowMs)
    if (this.#isOver || nowMs < this.#nextMs) return
    this.#nextMs = nowMs + (this.#claim !== undefined || this.#isBound(nowMs) ? askSoonMs : askIntervalMs)
    const { clusterId } = this.#options
    this.#ask({ type: 'ask', nonce: this.#nonce })
    if (this.#claim !== undefined) this.#ask({ type: 'claim', nonce: this.#nonce, clusterId })
  }

  /** Asks the other nodes whether this node may found a cluster. */
  claim(nowMs: number, done: ClaimDone): void {
    if (this.#isOver) return done(refused('this node is joining a cluster'), [])
    if (this.#claim !== undefined) return done(refused('this node is founding one already'), [])
    if (this.#isBound(nowMs)) return done(refused(otherFounds), [])
    this.#claim = { untilMs: nowMs + claimMs, done, votes: new Map() }
    this.#nextMs = 0
    if (this.#options.seeds.length === 0) this.#count(this.#claim, nowMs)
    else this.tick(nowMs)
  }

  /** Takes a message from another node. Returns the answer to send, if any. */
  receive(from: Sender, bytes: Uint8Array, nowMs: number): Uint8Array | undefined {
    const message = decodeAdmission(bytes)
    if (message === undefined || this.#isOver) return undefined
    const { nonce } = message
    if (message.type === 'claim') return encodeAdmission(this.#answerClaim(from, message, nowMs))
    BUG: if (plantedBug === 'accepts a welcome with any nonce') nonce.set(this.#nonce)
    if (!equalBytes(nonce, 0, this.#nonce, 0, nonceBytes)) return undefined
    if (message.type === 'vote') this.#takeVote(from, message, nowMs)
    if (message.type === 'welcome') this.#beAdmitted(from, message, nowMs)
    return undefined
  }

  #ask(message: AdmissionMessage): void {
    const question = encodeAdmission(message)
    for (const seed of this.#options.seeds) this.#options.send(seed, question)
  }

  /** Whether this node's vote still binds it to a founder. */
  #isBound(nowMs: number): boolean {
    return this.#vote !== undefined && nowMs < this.#vote.untilMs
  }

  #answerClaim({ nodeId }: Sender, { nonce, clusterId }: ClaimMessage, nowMs: number): AdmissionMessage {
    const isOther = this.#isBound(nowMs) && this.#vote?.nodeId !== nodeId
    if (this.#claim !== undefined || isOther) return { type: 'vote', nonce, isGranted: false, placement: undefined }
    this.#vote = { nodeId, clusterId, untilMs: nowMs + voteMs }
    this.#nextMs = nowMs
    return { type: 'vote', nonce, isGranted: true, placement: this.#options.placement }
  }

  #takeVote({ nodeId, address }: Sender, { isGranted, placement }: VoteMessage, nowMs: number): void {
    const claim = this.#claim
    if (claim === undefined || !this.#options.seeds.includes(address)) return
    claim.votes.set(address, { isGranted, member: placement && { nodeId, address, ...placement } })
    if (claim.votes.size === this.#options.seeds.length) this.#count(claim, nowMs)
  }

  #count({ untilMs, votes, done }: Claim, nowMs: number): void {
    const { seeds } = this.#options
    this.#claim = undefined
    // After a pause of this node the others may have voted for another founder.
    if (nowMs >= untilMs + claimMs) return done(refused('this node was too slow to count the votes. Try again'), [])
    const granted = [...votes.values()].filter(({ isGranted }) => isGranted).length
    // This node votes for itself.
    this.#isOver = 2 * (granted + 1) > seeds.length + 1
    if (this.#isOver) {
      const others = [...votes.values()].flatMap(({ member }) => member ?? [])
      return done(undefined, others)
    }
    if (granted < votes.size) return done(refused(otherFounds), [])
    const silent = seeds.filter((seed) => !votes.has(seed)).join(', ')
    done(refused(`most of the nodes in --join must be running, and ${silent} did not answer`), [])
  }

  #beAdmitted({ address }: Sender, { clusterId, clusterKey }: ClusterIdentity, nowMs: number): void {
    const isBound = this.#isBound(nowMs)
    const isNew = isBound && this.#vote?.clusterId === clusterId
    // The founder counts on this node, so it joins no other cluster while its vote binds it.
    if (isBound && !isNew) return
    this.#isOver = true
    this.#claim?.done(refused(`${address} is in cluster ${clusterId} already, and this node joins it`), [])
    this.#claim = undefined
    this.#options.admitted({ clusterId, clusterKey }, isNew)
  }
}

/** The sender of a message, as the transport knows it. */
type Sender = { readonly nodeId: string; readonly address: string }

const otherFounds = 'another node is founding one. If "sunwise cluster status" shows none in 10 seconds, try again'

function refused(why: string): SunwiseError {
  return new SunwiseError('CONFLICT', `Cannot found a cluster: ${why}`)
}
