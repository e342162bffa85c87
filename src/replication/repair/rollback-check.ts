/**
 * Detects that this node's files were rolled back, for example by restoring a disk snapshot. The
 * files alone cannot show that. A node that continued from them would reuse dots, and the other
 * replicas would drop its new writes as duplicates.
 *
 * After a start the node asks all other members, before it serves:
 *
 * old       A member knows a later write of this node's actor, or a later mark of this node.
 * current   All members have answered, and none knows more. The node keeps its actor.
 * unknown   Some members do not answer. The node serves, and its next write takes a new actor. It
 *           continues to ask.
 *
 * A mark is a number that grows with each start and each vote of a node. It is durable before the
 * node sends it. The other members keep it in memory, and return it to a node that asks. A node
 * votes on epochs only after a majority of the voters has sent it its mark.
 *
 * A member reports counters only while it has all its data and has read all its hints. A member
 * of an earlier release does not know the messages. It counts as unresponsive.
 *
 * Messages, little-endian, version 1:
 *
 * ask    u8 version   u8 1   u32 question   u32 actorLow   u32 actorHigh
 * tell   u8 version   u8 2   u32 question   { u16 partition   u64 counter }
 *            the highest counter of that actor in each partition, without counters of 0
 * mark   u8 version   u8 3   u32 mark       u32 known
 *            the sender's mark, and the receiver's mark as the sender knows it
 *
 * Has no thread of its own: the caller drives it with `adopt`, `receive` and `tick`.
 */
import { ByteReader, ByteWriter } from '../../base/bytes.ts'
import { majorityOf } from '../../cluster/topology/paxos.ts'
import type { Clock, Done } from '../../env.ts'
import type { ActorId } from '../../storage/log/log-control.ts'
import type { LocalShards } from '../replica/local-shards.ts'
import type { PeerCalls, SideCalls } from '../replica/peer-calls.ts'
import type { HintStore } from './hint-store.ts'

export type RollbackVerdict = 'old' | 'current' | 'unknown'

export type RollbackCheckOptions = {
  readonly self: string
  /** The actor that this run began with. */
  readonly actor: ActorId
  /** This run created the actor. It writes under it at once, so later counters prove nothing. */
  readonly isActorNew?: boolean
  /** The mark in the files. */
  readonly mark: number
  /** The node was never a member with these files, so they cannot be old. */
  readonly isNew: boolean
  readonly clock: Clock
  readonly calls: Pick<PeerCalls, 'side'>
  readonly localShards: Pick<LocalShards, 'countersOf'>
  readonly hints: Pick<HintStore, 'hinted' | 'isLoading'>
  /**
   * Returns whether this node lost data that other replicas have not restored yet. Then it cannot
   * say what others have written.
   */
  readonly lacksData: () => boolean
  readonly storeMark: (mark: number, done: Done) => void
  readonly send: (nodeId: string, bytes: Uint8Array) => void
  /** Called with each new verdict. Only `unknown` can be followed by another one. */
  readonly concluded: (verdict: RollbackVerdict) => void
}

type Counters = readonly (readonly [partition: number, counter: number])[]

export type RollbackMessage =
  | { readonly type: 'ask'; readonly question: number; readonly actor: ActorId }
  | {
      readonly type: 'tell'
      readonly question: number
      readonly counters: Counters
    }
  | { readonly type: 'mark'; readonly mark: number; readonly known: number }

const version = 1
const ask = 1
const tell = 2
const mark = 3

/** Time limit for the shards to return their counters. */
const answerMs = 1000
/** Time limit for a member's reply. The question is repeated meanwhile. */
const replyMs = 10_000
/** Interval between two questions, before and after the node serves. */
const askMs = 100
const askLateMs = 1000
/** The node serves without the answers of members that are silent for this long. */
const patienceMs = 1000

export function encodeRollbackMessage(message: RollbackMessage): Uint8Array {
  const writer = new ByteWriter(16)
  writer.u8(version)
  if (message.type === 'mark') {
    writer.u8(mark)
    writer.u32(message.mark)
    writer.u32(message.known)
    return writer.toBytes()
  }
  writer.u8(message.type === 'ask' ? ask : tell)
  writer.u32(message.question)
  if (message.type === 'ask') {
    writer.u32(message.actor.low)
    writer.u32(message.actor.high)
    return writer.toBytes()
  }
  for (const [partition, counter] of message.counters) {
    writer.u16(partition)
    writer.u64(counter)
  }
  return writer.toBytes()
}

/** Decodes a message of `encodeRollbackMessage`. Returns undefined for other bytes. */
export function decodeRollbackMessage(bytes: Uint8Array): RollbackMessage | undefined {
  const reader = new ByteReader(bytes)
  if (reader.u8() !== version) return undefined
  const type = reader.u8()
  const first = reader.u32()
  let message: RollbackMessage
  if (type === mark) message = { type: 'mark', mark: first, known: reader.u32() }
  else if (type === ask) message = { type: 'ask', question: first, actor: { low: reader.u32(), high: reader.u32() } }
  else if (type === tell) {
    const counters: [number, number][] = []
    while (!reader.failed && reader.remaining > 0) counters.push([reader.u16(), reader.u64()])
    message = { type: 'tell', question: first, counters }
  } else return undefined
  return reader.failed || reader.remaining > 0 ? undefined : message
}

export class RollbackCheck {
  readonly #options: RollbackCheckOptions
  readonly #calls: SideCalls<Counters>
  readonly #beganMs: number
  #verdict: RollbackVerdict | undefined
  #mark: number
  /** Only this is sent. After a crash, a higher mark would make intact files look old. */
  #durableMark: number
  /** The highest mark of each other member. */
  readonly #marks = new Map<string, number>()
  #others: readonly string[] = []
  /** Members that have reported this node's counters, and those that have reported its mark. */
  readonly #sentCounters = new Set<string>()
  readonly #sentMark = new Set<string>()
  /** The highest counters of `actor` in the files, by partition. Undefined until they are read. */
  #own: readonly number[] | undefined
  #askAtMs = 0

  constructor(options: RollbackCheckOptions) {
    this.#options = options
    this.#mark = options.mark
    this.#durableMark = options.mark
    if (options.isNew) this.#verdict = 'current'
    this.#calls = options.calls.side()
    this.#beganMs = options.clock.monotonicMs()
  }

  /** Sets the other members. Each is asked until it has answered. */
  adopt(others: readonly string[]): void {
    this.#others = others
    for (const known of [this.#marks, this.#sentCounters, this.#sentMark])
      for (const nodeId of known.keys()) if (!others.includes(nodeId)) known.delete(nodeId)
    this.#judge()
  }

  /** Returns whether this node remembers all its votes. */
  remembersVotes(voters: readonly string[]): boolean {
    // After `old`, the node votes under a new acceptor.
    if (this.#options.isNew || this.#verdict === 'old') return true
    const told = voters.filter((voter) => voter === this.#options.self || this.#sentMark.has(voter))
    return told.length >= majorityOf(voters.length)
  }

  /** Raises the mark, and tells the other members once it is durable. */
  raiseMark(done: Done = () => {}): void {
    const raised = ++this.#mark
    this.#options.storeMark(raised, (error) => {
      if (error !== undefined) return done(error)
      this.#durableMark = Math.max(this.#durableMark, raised)
      for (const other of this.#others) this.#sendMark(other)
      done(undefined)
    })
  }

  /** Handles a message of another node. */
  receive(from: string, bytes: Uint8Array): void {
    const message = decodeRollbackMessage(bytes)
    if (message === undefined || !this.#others.includes(from)) return
    if (message.type === 'mark') this.#onMark(from, message.mark, message.known)
    else if (message.type === 'ask') {
      this.#sendMark(from)
      this.#sendCounters(from, message.question, message.actor)
    } else this.#calls.receive(from, message.question, message.counters)
  }

  /** Call this every 20 to 100 ms. */
  tick(): void {
    const nowMs = this.#options.clock.monotonicMs()
    this.#judge()
    if (nowMs < this.#askAtMs) return
    this.#askAtMs = nowMs + (this.#verdict === undefined ? askMs : askLateMs)
    // Read them at once: a shard that restarts later may have dropped those of a replaced actor.
    this.#withOwn(() => {})
    const { actor, send } = this.#options
    for (const other of this.#others) {
      if (this.#sentCounters.has(other)) continue
      const request = (question: number): void => send(other, encodeRollbackMessage({ type: 'ask', question, actor }))
      this.#calls.ask(other, replyMs, request, (_error, counters) => {
        if (counters !== undefined) this.#compare(other, counters)
      })
    }
  }

  #sendMark(to: string): void {
    const known = this.#marks.get(to) ?? 0
    this.#options.send(to, encodeRollbackMessage({ type: 'mark', mark: this.#durableMark, known }))
  }

  #onMark(from: string, theirs: number, known: number): void {
    this.#marks.set(from, Math.max(theirs, this.#marks.get(from) ?? 0))
    if (known > this.#mark) {
      this.#mark = known
      // Others may also know a mark of a node that came back with an empty disk.
      if (!this.#conclude('old')) this.raiseMark()
    }
    this.#sentMark.add(from)
  }

  #sendCounters(to: string, question: number, actor: ActorId): void {
    const { localShards, hints, lacksData, send } = this.#options
    const isUnsure = (): boolean => hints.isLoading || hints.hinted.isFull || lacksData()
    if (isUnsure()) return
    localShards.countersOf(actor, answerMs, (_error, held) => {
      if (held === undefined || isUnsure()) return
      const hinted = hints.hinted.of(actor)
      const counters = held.flatMap((counter, partition): [number, number][] => {
        const highest = Math.max(counter, hinted.get(partition) ?? 0)
        return highest === 0 ? [] : [[partition, highest]]
      })
      send(to, encodeRollbackMessage({ type: 'tell', question, counters }))
    })
  }

  #compare(from: string, told: Counters): void {
    this.#withOwn((own) => {
      this.#sentCounters.add(from)
      const knowsMore = told.some(([partition, counter]) => counter > own[partition]!)
      if (knowsMore && this.#options.isActorNew !== true) this.#conclude('old')
      else this.#judge()
    })
  }

  /**
   * Calls `use` with this node's own counters, unless they cannot be read now. The node writes
   * nothing under a kept actor before the verdict `current`, so they do not change.
   */
  #withOwn(use: (own: readonly number[]) => void): void {
    if (this.#own !== undefined) return use(this.#own)
    const { localShards, actor } = this.#options
    localShards.countersOf(actor, answerMs, (_error, own) => {
      if (own === undefined) return
      this.#own ??= own
      use(this.#own)
    })
  }

  #judge(): void {
    if (this.#others.every((other) => this.#sentCounters.has(other))) this.#conclude('current')
    else if (this.#verdict === undefined && this.#options.clock.monotonicMs() - this.#beganMs >= patienceMs)
      this.#conclude('unknown')
  }

  /** Returns false if the final verdict was already known, or if this one is not new. */
  #conclude(verdict: RollbackVerdict): boolean {
    const before = this.#verdict
    if (before === 'old' || before === 'current' || before === verdict) return false
    this.#verdict = verdict
    this.#options.concluded(verdict)
    if (before === undefined || verdict === 'old') this.raiseMark()
    return true
  }
}
