/**
 * Coordinates the writes to merging buckets (replicated-write.ts). The coordinator first reads the
 * key from a quorum, and sends that record along with the edit. So a removal sees all writes that
 * were acknowledged before it. All nodes of a site ask the same replica for the dot first, the key's
 * **origin**. Without faults, each increment of a counter therefore sees the total of the previous one,
 * and only one put with `ifAbsent` finds the key absent.
 *
 * Each write transfers the key's whole state. So a key has only one **bundle** of edits in flight on
 * this node, and the writes that arrive meanwhile share the next bundle.
 *
 * A hedged bundle may be applied by two replicas. To count it once, the key remembers each edit by
 * its writer and number (replication/write-numbers.ts). This node numbers the edits that their
 * clients have not numbered. Each of its bundles confirms the earlier ones, so that the key can
 * forget them (versions/merging/editor.ts). But the key must not forget an edit that may have a
 * duplicate. So the node takes a new writer id after a bundle that was hedged, or whose outcome is
 * unknown.
 *
 * The key remembers such a bundle until the horizon passes it, which does not happen while a replica
 * is away. If the key remembers too many, this node sends its bundles without an id, and to one
 * replica only.
 */

import { assert } from '../../base/assert.ts'
import { keyText } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { BucketLimits } from '../../config.ts'
import { handlerOf, type OperationPool } from '../../frames/operation.ts'
import { type Handler, RequestFrame, type Service } from '../../frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../frames/response-frame.ts'
import { ReplicatedWrite, type WriteServices } from '../../replication/coordinator/replicated-write.ts'
import type { CoordinatorParts } from '../../replication/coordinator-parts.ts'
import { bitOf, firstPosition, hasPosition } from '../../replication/masks.ts'
import type { PartitionRoute } from '../../replication/replica/routes.ts'
import { bucketNotHere, clientGone, tooLate } from '../../replication/request-errors.ts'
import { ResponseTimes } from '../../replication/response-times.ts'
import { WriteNumber, WriteNumbers } from '../../replication/write-numbers.ts'
import { decodeSet } from '../../storage/portable-record.ts'
import { Span } from '../../storage/record-cursor.ts'
import { type EditIdentity, noIdentity } from '../../versions/merging/edit.ts'
import { joinEdits, outcomeEnd } from '../../versions/merging/edit-codec.ts'
import { hasTooManyWrites } from '../../versions/merging/state-codec.ts'
import { bareMutation } from '../../versions/mutation.ts'
import { mutationBytes, writeMutation } from '../../versions/mutation-codec.ts'
import { idOfHash } from '../../versions/stamp.ts'
import { editsIn } from './combiner.ts'

/** A bundle takes further writes while it is smaller than this. */
const editBundleBytesMax = BucketLimits.mergingValueBytesMax

/**
 * With `nonExclusiveNx`, a bundle that has no response after this time is sent to its origin again. The
 * second copy needs the rest of the default timeout.
 */
const resendMs = 2000

/** A client's write, or several that its router has combined. It has no handler once it has a response. */
class Request {
  readonly frame = new RequestFrame()
  handler: Handler | undefined
  readonly token: number
  readonly deadlineMs: number
  readonly editCount: number
  /** Whether a replica may have received the write. If so, a timeout has an unknown outcome. */
  isSent = false

  constructor(frame: RequestFrame, handler: Handler, token: number, nowMs: number) {
    this.frame.copy(frame)
    this.handler = handler
    this.token = token
    this.deadlineMs = frame.deadlineMs(nowMs)
    this.editCount = frame.editCount
  }

  /** Returns where its outcomes end, if they begin at `start` of a replica's response. */
  outcomesEnd(response: Uint8Array, start: number): number {
    let end = start
    for (let left = this.editCount; left > 0; left--) end = outcomeEnd(response, end)
    return end
  }
}

/**
 * The writes to one key with the same level and durability. Each level has its own queue, so that a
 * local write does not wait for one that needs other sites.
 */
type Queue = { readonly name: string; sent: Request[]; waiting: Request[] }

class EditBundle extends ReplicatedWrite {
  /**
   * The key must remember a hedged write until the horizon passes it, which can take as long as a
   * network partition lasts. The delay is high, so that a replica that is only busy causes no
   * hedge.
   */
  protected readonly hedgeMsMin = 600
  readonly #edits: Edits
  queue!: Queue
  /** This node's number for the bundle, if it has sent one. */
  #number: WriteNumber | undefined = undefined
  #flags = 0
  /** The replicas whose last response says only that a queue was full. */
  #busy = 0
  #lastAskedMs = 0
  /** The record that was read, and later the response of the replica that assigned the dot. */
  readonly #assigned = new ResponseFrame()

  constructor(edits: Edits, parts: CoordinatorParts) {
    super(edits, parts)
    this.#edits = edits
  }

  protected override clear(): void {
    super.clear()
    this.#assigned.release()
  }

  protected run(): void {
    this.#number = undefined
    this.#flags = this.#busy = 0
    this.read(this.deadlineMs, (found) => {
      if (!(found instanceof ResponseFrame)) return this.fail(found)
      // A degraded read may have missed acknowledged writes. So the client must learn of it, even
      // if the edit itself then reaches a quorum.
      this.#flags = found.flags & ResponseFlag.degraded
      this.hold(this.#assigned.copy(found).capacity)
      this.#send()
    })
  }

  /**
   * Sends the writes whose clients still wait. The replica stamps them above the record that was
   * read. A client that has stopped waiting may have written the key again, and its older write
   * would then override the newer one.
   */
  #send(): void {
    const { frame, queue } = this
    const edits = this.#edits
    const nowMs = this.parts.pauses.poll()
    if (!this.mayTakeStamp(nowMs, () => this.#send())) return
    for (const request of queue.sent) {
      if (request.deadlineMs <= nowMs) edits.respond(request, tooLate())
      else if (request.handler?.isAborted?.(request.token) === true) edits.respond(request, clientGone())
    }
    queue.sent = queue.sent.filter(({ handler }) => handler !== undefined)
    if (queue.sent.length === 0) return this.finish(clientGone())
    const writes = queue.sent.map((request) => {
      request.isSent = true
      return editsIn(request.frame)
    })
    const record = this.#assigned.body
    this.mayDuplicate = !isFull(record)
    const editCount = queue.sent.reduce((sum, request) => sum + request.editCount, 0)
    const coordinator = this.mayDuplicate ? this.#assignNumber(editCount) : noIdentity
    const mutation = bareMutation('edit', joinEdits(this.bucket.valueBytesMax, coordinator, record, writes))
    writeMutation(frame.resizeBody(mutationBytes(mutation)).u8, frame.bodyStart, mutation)
    this.hold(frame.capacity)
    this.assignDot(nowMs)
  }

  #assignNumber(count: number): EditIdentity {
    // A lane is a group of writes that share a writer id, and confirm only each other.
    const number = this.#edits.numbers.open(new WriteNumber(), laneOf(this.frame), count)
    // Close the number at once. That is safe, because only the key's next bundle can confirm this
    // one to the key, and it begins after this one has ended. If the number stayed open, a slow
    // bundle would keep the other keys of its lane from forgetting their edits.
    number.close()
    this.#number = number
    return { writer: number.writeId, sequence: number.sequence, openFrom: number.openFrom }
  }

  /**
   * Excludes replicas that are still being filled. A late hint may have brought them a value that
   * was deleted since, and an edit would copy that value into a new version.
   */
  protected override assignersOf({ writers, readers }: PartitionRoute): number {
    return writers & readers
  }

  /**
   * Chooses by position instead of preferring this node, so that all nodes of a site ask the same
   * replica.
   */
  protected override nextOf(mask: number): number {
    const nearest = mask & this.route.near || mask
    return firstPosition(nearest & ~this.health.stalled || nearest)
  }

  /**
   * With `nonExclusiveNx`, a bundle waits for an origin that is only slow or busy, because a second
   * origin could choose a second winner. It moves on only if the origin fails, falls silent, or
   * reports that it has stalled.
   */
  protected override get askable(): number {
    return this.#workingOrigin === 0 ? super.askable : 0
  }

  /** The replica that the bundle must wait for, as a mask, or 0. */
  get #workingOrigin(): number {
    if (!this.bucket.nonExclusiveNx) return 0
    return (this.waiting || this.#busy & this.asked) & this.health.up & ~this.health.stalled
  }

  /** A slow origin looks like one whose response was lost, so the bundle asks the same origin again. */
  protected override onSlow(nowMs: number): void {
    const origin = this.#workingOrigin & this.waiting & ~this.route.self
    if (origin === 0 || !this.mayDuplicate || nowMs < this.#lastAskedMs + resendMs) return super.onSlow(nowMs)
    const { attempt } = this
    const position = firstPosition(origin)
    this.#lastAskedMs = nowMs
    this.outcome = 'unknown'
    // Errors are ignored, because the first copy may still succeed.
    const handler = handlerOf((result) => {
      const isAwaited = this.attempt === attempt && hasPosition(this.waiting, position)
      if (isAwaited && result instanceof ResponseFrame) this.onResult(result, this.tokenFor(position))
    })
    this.parts.replicas.of(this.nodes[position]!).submit(this.frame, handler, 0)
  }

  protected override send(position: number): void {
    this.#lastAskedMs = this.parts.clock.monotonicMs()
    super.send(position)
  }

  protected override interpret(response: ResponseFrame | SunwiseError, position: number): SunwiseError | undefined {
    // QUORUM_NOT_MET from one replica means that the request did not fit into the send queue.
    const isBusy = response instanceof SunwiseError && ['OVERLOADED', 'QUORUM_NOT_MET'].includes(response.code)
    this.#busy = isBusy ? this.#busy | bitOf(position) : this.#busy & ~bitOf(position)
    return super.interpret(response, position)
  }

  protected onDotAssigned(result: ResponseFrame, replica: string): void {
    // Another copy of the bundle was sent, and may have been applied.
    if (this.outcome !== 'none') {
      this.#flags |= ResponseFlag.hedged
      this.#number?.retireId()
    }
    const { u8, i32, bodyStart, bodyEnd } = this.#assigned.copy(result)
    // The response has one outcome for each write, and then the new record in whole 4-byte words.
    const recordStart = this.queue.sent.reduce((start, request) => request.outcomesEnd(u8, start), bodyStart)
    const recordBytes = bodyEnd - recordStart
    if (recordBytes < 0 || recordBytes & 3)
      return this.finish(new SunwiseError('INTERNAL', 'Cannot read the result of a replica', { outcome: 'unknown' }))
    // The replica has refused all writes.
    if (recordBytes === 0) return this.onReplicated(undefined)
    this.outcome = 'partial'
    const record = new Span()
    record.set(u8, i32, recordStart, recordBytes)
    this.replicate(record, replica, result.flags, 0)
  }

  protected onReplicated(replicated: ResponseFrame | undefined): void {
    const { u8, bodyStart } = this.#assigned
    const { result, span } = this.#edits
    let start = bodyStart
    for (const request of this.queue.sent) {
      const end = request.outcomesEnd(u8, start)
      result.createWith(this.#flags, u8.subarray(start, end))
      this.#edits.respond(request, replicated === undefined ? result : result.setReceipt(replicated.receiptIn(span)))
      start = end
    }
    this.finish(result)
  }

  protected override finish(result: ResponseFrame | SunwiseError): void {
    if (result instanceof SunwiseError) {
      // A replica may have applied the bundle, so no later bundle may confirm it (see the header).
      if (result.outcome === 'unknown') this.#number?.retireId()
      for (const request of this.queue.sent) this.#edits.respond(request, result)
    }
    super.finish(result)
  }
}

/** Whether a portable record has no space for further recent writes. */
function isFull(record: Uint8Array): boolean {
  // A record this small cannot hold too many, so most records need not be decoded.
  if (record.length <= BucketLimits.hedgedWritesBytesMax) return false
  // Only the values matter here, so any index will do for an actor.
  let actors = 0
  const set = decodeSet(record, 0, record.length, () => actors++)
  return typeof set !== 'string' && set.versions.some(hasTooManyWrites)
}

/**
 * Returns the lane of a write (replication/write-numbers.ts). Bundles of one key run concurrently
 * if their level or durability differs. With a shared writer id, one could confirm the other while
 * it is still in flight. So each combination has its own lane.
 */
const laneOf = ({ partition, level, durability }: RequestFrame): number => (partition << 8) | (durability << 4) | level

export class Edits implements Service, WriteServices {
  readonly reads: WriteServices['reads']
  readonly replications: WriteServices['replications']
  readonly times = new ResponseTimes()
  readonly result = new ResponseFrame()
  readonly span = new Span()
  readonly numbers: WriteNumbers
  readonly #parts: CoordinatorParts
  readonly #bundles: OperationPool<EditBundle>
  /** The keys that have a bundle. The budget counts their writes. */
  readonly #queues = new Map<string, Queue>()

  constructor(parts: CoordinatorParts, reads: Edits['reads'], replications: Edits['replications']) {
    this.#parts = parts
    this.reads = reads
    this.replications = replications
    // The id must not be 0, which marks an edit without a writer.
    this.numbers = new WriteNumbers(() => idOfHash({ low: parts.random.u32(), high: parts.random.u32() }) || 1)
    this.#bundles = parts.poolOf(() => new EditBundle(this, parts))
  }

  /**
   * Runs an `edit` request of a router, in a bucket that exists. The response has its outcomes.
   */
  submit(frame: RequestFrame, handler: Handler, token: number): void {
    const request = new Request(frame, handler, token, this.#parts.clock.monotonicMs())
    const name = `${frame.bucketId} ${laneOf(frame)} ${keyText(frame.key)}`
    const queue = this.#queues.get(name)
    this.#parts.budget.enter(request.frame.capacity)
    if (queue !== undefined) queue.waiting.push(request)
    else this.#nextBundle({ name, sent: [], waiting: [request] })
  }

  #nextBundle(queue: Queue): void {
    assert(
      queue.sent.every(({ handler }) => handler === undefined),
      'A key must have one bundle at a time',
    )
    const waiting = queue.waiting.filter(({ handler }) => handler !== undefined)
    if (waiting.length === 0) return void this.#queues.delete(queue.name)
    let count = 1
    let { bytes, editCount } = waiting[0]!.frame
    for (; count < waiting.length; count++) {
      bytes += waiting[count]!.frame.bytes
      editCount += waiting[count]!.editCount
      if (bytes > editBundleBytesMax || editCount > BucketLimits.combinedWritesMax) break
    }
    queue.waiting = waiting.splice(count)
    queue.sent = waiting
    this.#queues.set(queue.name, queue)
    const [{ frame: first }] = waiting as [Request]
    if (this.#parts.bucketOf(first.bucketId) === undefined) {
      const error = bucketNotHere(first.bucketId, true)
      for (const request of waiting) this.respond(request, error)
      return this.#nextBundle(queue)
    }
    const bundle = this.#bundles.take()
    bundle.queue = queue
    bundle.frame.derive(first, first.kind, first.flags, 0)
    bundle.frame.deadline = waiting.reduce((latestMs, { deadlineMs }) => Math.max(latestMs, deadlineMs), 0)
    bundle.start({ onResult: () => this.#nextBundle(queue) }, 0)
  }

  /** For `EditBundle` only. Does nothing if the request has its response already. */
  respond(request: Request, result: ResponseFrame | SunwiseError): void {
    const { handler, frame } = request
    if (handler === undefined) return
    request.handler = undefined
    this.#parts.budget.leave(frame.capacity)
    frame.release()
    handler.onResult(result, request.token)
  }

  tick(nowMs: number): void {
    if (this.#queues.size === 0) return
    // A bundle lasts until the latest deadline of its writes, so those with earlier deadlines must
    // time out here.
    const late = [...this.#queues.values()]
      .flatMap(({ sent, waiting }) => [...sent, ...waiting])
      .filter(({ deadlineMs, handler }) => deadlineMs <= nowMs && handler !== undefined)
    for (const request of late) this.respond(request, request.isSent ? unfinished() : tooLate())
  }
}

const unfinished = (): SunwiseError =>
  new SunwiseError('TIMEOUT', 'Too few replicas have confirmed the write before its deadline', { outcome: 'unknown' })
