/**
 * Serves requests of other nodes: merges their versions, returns keys and parts of partitions, and
 * keeps hints. A request fails with WRONG_EPOCH, before anything is done, if the nodes disagree on
 * who holds the partition. Has no state of its own.
 */
import { ByteReader } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { partitionOfKey } from '../../cluster/slots.ts'
import { CompareVerb } from '../../shard/command.ts'
import { ActorRegistry } from '../../versions/actor-registry.ts'
import { decodeSet } from '../../versions/set-codec.ts'
import { type Digest, digest } from '../../versions/version-set.ts'
import type { HintCredit } from './hint-credit.ts'
import { type LocalReplica, upTo } from './local-replica.ts'
import {
  type CompareMessage,
  encodePeerMessage,
  type ListMessage,
  type PeerFailure,
  type ReadMessage,
  type WriteMessage,
} from './peer-message.ts'
import { bucketNotHere, decodedSet } from './quorum-failures.ts'
import type { HintKeeper } from './replica.ts'
import type { Routing } from './routing.ts'
import { readWithSeen } from './seen-dots.ts'

export type ReplicaServerOptions = {
  /** Returns a random number that changes with each start of the node. */
  readonly life: () => number
  readonly replica: LocalReplica
  readonly hints: HintKeeper
  /** Limits the hints that this node accepts from others. */
  readonly credit: HintCredit
  /** Called if another node needs a partition that lost data here. It is then compared at once. */
  readonly bringUp: (partition: number) => void
  /** Returns how often this node dropped a partition in this run. */
  readonly dropsOf: (partition: number) => number
  /**
   * Returns whether a deleted bucket had this id. A bucket that this node has not learned of yet is
   * served like any other.
   */
  readonly isRetiredBucket: (id: number) => boolean
  readonly routing: () => Routing
  readonly send: (node: string, bytes: Uint8Array) => boolean
}

type Failed = (error: SunwiseError) => void

const noneDone = { outcome: 'none' } as const
const noDigest: Digest = { low: 0, high: 0 }
const nothing = new Uint8Array(0)

export class ReplicaServer {
  readonly #options: ReplicaServerOptions
  readonly #actors = new ActorRegistry()

  constructor(options: ReplicaServerOptions) {
    this.#options = options
  }

  receive(from: string, message: WriteMessage | ReadMessage | CompareMessage | ListMessage): void {
    if (message.type === 'list') return this.#list(from, message)
    if (message.type === 'compare') return this.#compare(from, message)
    if (message.type === 'write') this.#write(from, message, this.#refusal(message))
    else this.#read(from, message, this.#refusal(message))
  }

  #refusal(message: WriteMessage | ReadMessage): SunwiseError | undefined {
    const { key, bucketId } = message
    const routing = this.#options.routing()
    const partition = partitionOfKey(key)
    const isHint = message.type === 'write' && message.hintFor !== undefined
    if (!routing.accepts(message, partition) || !(isHint || routing.holds(partition))) return wrongEpoch()
    return this.#options.isRetiredBucket(bucketId) ? bucketNotHere(bucketId, true) : undefined
  }

  #write(from: string, message: WriteMessage, refusal: SunwiseError | undefined): void {
    const { bucketId, key, set, lastWriteWins, durability, hintFor, timeoutMs } = message
    const isHandedOver = message.purpose === 'handoff'
    const ended = isHandedOver ? this.#options.credit.begin(from) : undefined
    const answer = (error: SunwiseError | undefined, isDurable: boolean, hasOthers = false): void => {
      const failure = error === undefined ? undefined : { code: error.code, outcome: error.outcome }
      // A hint that was misrouted or came too early is no sign of overload.
      const isFine = error === undefined || error.code === 'WRONG_EPOCH' || error.code === 'NOT_READY'
      const credit = ended?.(isFine) ?? 0
      this.#answer(from, { ...this.#headOf(message), type: 'written', failure, isDurable, credit, hasOthers })
    }
    if (refusal !== undefined) return answer(refusal, false)
    const partition = partitionOfKey(key)
    // The key of a late hint may have been deleted long ago. A replica that lost data cannot tell.
    if (isHandedOver && this.#options.replica.isResyncing(partition)) {
      this.#options.bringUp(partition)
      return answer(notCompared(partition), false)
    }
    if (hintFor !== undefined) return this.#options.hints.keep(hintFor, bucketId, key, set, durability, answer)
    this.#options.replica.merge(bucketId, key, set, lastWriteWins, durability, timeoutMs, (error, held) =>
      answer(error, held?.isDurable ?? false, !isHandedOver && held?.hasOthers),
    )
  }

  #read(from: string, message: ReadMessage, refusal: SunwiseError | undefined): void {
    const { bucketId, key, wantsSet, timeoutMs } = message
    const fail = ({ code, outcome }: SunwiseError): void => {
      const failure = { code, outcome }
      const head = this.#headOf(message)
      this.#answer(from, {
        ...head,
        type: 'found',
        failure,
        life: 0,
        isDurable: false,
        digest: noDigest,
        set: undefined,
      })
    }
    if (refusal !== undefined) return fail(refusal)
    if (message.dots !== undefined) return this.#readSeen(from, message, message.dots, fail)
    const isForRepair = message.purpose === 'repair'
    this.#options.replica.read(
      bucketId,
      key,
      timeoutMs,
      (error, held) => {
        if (held === undefined) return fail(error!)
        const decoded = decodeSet(held.set, 0, held.set.length, this.#actors.indexOf)
        if (typeof decoded === 'string') {
          return fail(
            new SunwiseError('INTERNAL', `Cannot read what this replica holds: ${decoded}`, { outcome: 'none' }),
          )
        }
        const answer = (life: number): void =>
          this.#answer(from, {
            ...this.#headOf(message),
            type: 'found',
            failure: undefined,
            life,
            isDurable: held.isDurable,
            digest: digest(decoded, this.#actors),
            set: wantsSet ? held.set : undefined,
          })
        if (!isForRepair) return answer(this.#options.life())
        this.#lifeOf(partitionOfKey(key), timeoutMs, (failed, life) => {
          if (life === undefined) fail(failed!)
          else answer(life)
        })
      },
      isForRepair,
    )
  }

  /**
   * Reads a key for a client session. The answer also says which writes of the session this replica
   * has seen.
   */
  #readSeen(from: string, message: ReadMessage, dots: NonNullable<ReadMessage['dots']>, fail: Failed): void {
    const { replica } = this.#options
    const life = this.#options.life()
    const where = { ...message, partition: partitionOfKey(message.key) }
    readWithSeen(replica, this.#actors, where, dots, message.timeoutMs, (error, held, seen) => {
      if (held === undefined) return fail(error!)
      const { set, isDurable } = held
      const decoded = decodedSet(set, this.#actors)
      if (decoded instanceof SunwiseError) return fail(new SunwiseError('INTERNAL', decoded.message, noneDone))
      const told = { life, isDurable, digest: digest(decoded, this.#actors), set: message.wantsSet ? set : undefined }
      this.#answer(from, { ...this.#headOf(message), type: 'found', failure: undefined, ...told, seen })
    })
  }

  #list(from: string, message: ListMessage): void {
    const { bucketId, timeoutMs } = message
    const routing = this.#options.routing()
    const fail = ({ code, outcome }: SunwiseError): void => {
      const told = { failure: { code, outcome }, isDurable: false, covered: 0, end: undefined, entries: nothing }
      this.#answer(from, { ...this.#headOf(message), type: 'listed', ...told })
    }
    const isElsewhere = (partition: number): boolean =>
      !routing.accepts(message, partition) || !routing.holds(partition)
    const partitions = upTo(message.partitions, isElsewhere)
    if (partitions.length === 0) return fail(wrongEpoch())
    if (this.#options.isRetiredBucket(bucketId)) return fail(bucketNotHere(bucketId, true))
    this.#options.replica.list({ ...message, partitions }, timeoutMs, (error, page) => {
      if (page === undefined) fail(error!)
      else this.#answer(from, { ...this.#headOf(message), type: 'listed', failure: undefined, ...page })
    })
  }

  /**
   * Reads the clock before the tree. So a peer that merges everything in the tree has everything
   * that the clock covers. The answer fails if data was lost to damage between the two, because the
   * missing keys would count as deleted. If data is lost later, the next answer has another `life`.
   *
   * The shard gets all questions at once, because waking it costs more than an answer. It answers
   * them in order.
   */
  #compare(from: string, message: CompareMessage): void {
    const { partition, wantsClock, numbers, stable, timeoutMs } = message
    let clock: Uint8Array = nothing
    let attested: Uint8Array = nothing
    let before: number | undefined
    let isAnswered = false
    const { replica } = this.#options
    const isResyncing = replica.isResyncing(partition)
    const answer = (failure: PeerFailure | undefined, bytes: Uint8Array, life: number): void => {
      if (isAnswered) return
      isAnswered = true
      const head = { ...this.#headOf(message), type: 'compared', failure, life, isResyncing } as const
      const [told, own] = failure === undefined ? [clock, attested] : [nothing, nothing]
      this.#answer(from, { ...head, clock: told, attested: own, answer: bytes })
    }
    const fail = ({ code, outcome }: SunwiseError): void => answer({ code, outcome }, nothing, 0)
    const routing = this.#options.routing()
    if (!routing.accepts(message, partition) || !routing.holds(partition)) {
      return fail(wrongEpoch())
    }
    if (isResyncing) this.#options.bringUp(partition)
    const verb = message.of === 'children' ? CompareVerb.children : CompareVerb.leafKeys
    if (wantsClock) {
      this.#lifeOf(partition, timeoutMs, (error, life) => {
        if (error !== undefined) fail(error)
        before = life
      })
      replica.compare(CompareVerb.clock, partition, nothing, timeoutMs, (error, bytes) => {
        if (bytes === undefined) fail(error!)
        else if (bytes.length === 0) fail(notReady(partition))
        else clock = bytes
      })
      // Both sides learn what is stable before they compare, so that their trees leave out the same
      // deletes.
      replica.compare(CompareVerb.joinStable, partition, stable, timeoutMs, (error, bytes) => {
        if (bytes === undefined) fail(error!)
        else attested = bytes
      })
    }
    replica.compare(verb, partition, numbers, timeoutMs, (error, bytes) => {
      if (isAnswered) return
      if (bytes === undefined) return fail(error!)
      this.#lifeOf(partition, timeoutMs, (failed, life) => {
        if (life === undefined) fail(failed!)
        else if (wantsClock && life !== before) fail(notCompared(partition))
        else answer(undefined, bytes, life)
      })
    })
  }

  /**
   * Computes `life` from the start of this node and its shards, the damage that the partition is
   * recovering from, and the number of times that it was dropped. Each of these may have removed
   * data. It is NOT_READY if one changes while the shard is asked: the shard may answer the next
   * questions from before the change.
   */
  #lifeOf(
    partition: number,
    timeoutMs: number,
    done: (error: SunwiseError | undefined, life: number | undefined) => void,
  ): void {
    const { replica, dropsOf } = this.#options
    const life = this.#options.life()
    const drops = dropsOf(partition)
    replica.compare(CompareVerb.damage, partition, nothing, timeoutMs, (error, bytes) => {
      if (bytes === undefined) done(error, undefined)
      else if (this.#options.life() !== life || dropsOf(partition) !== drops) done(notCompared(partition), undefined)
      else done(undefined, (life + Math.imul(drops, 0x9e37_79b1) + new ByteReader(bytes).u32()) >>> 0)
    })
  }

  #headOf({ requestId }: { readonly requestId: number }) {
    return { requestId, epoch: this.#options.routing().epoch, fence: 0, timeoutMs: 0 }
  }

  /** Sends an answer. If that fails, the request times out at its sender. */
  #answer(to: string, message: Parameters<typeof encodePeerMessage>[0]): void {
    this.#options.send(to, encodePeerMessage(message))
  }
}

function notCompared(partition: number): SunwiseError {
  const message = `Partition ${partition} is compared with other replicas first`
  return new SunwiseError('NOT_READY', message, { outcome: 'none' })
}

function notReady(partition: number): SunwiseError {
  const message = `Partition ${partition} is not known here to have other replicas`
  return new SunwiseError('NOT_READY', message, { outcome: 'none' })
}

function wrongEpoch(): SunwiseError {
  return new SunwiseError('WRONG_EPOCH', 'This node and the sender disagree on who holds the key', { outcome: 'none' })
}
