/**
 * Coordinates the writes to merging buckets (replicated-write.ts). The coordinator first reads the
 * key from a quorum, and sends that record along with the edit. So a removal sees all writes that
 * were acknowledged before it. All nodes of a site ask the same replica for the dot first, the
 * key's origin (origin.ts). Without faults, each increment of a counter therefore sees the total of
 * the previous one, and only one put with `ifAbsent` finds the key absent.
 *
 * Each write transfers the key's whole state. So a key has only one **bundle** of edits in flight
 * on this node, and the writes that arrive meanwhile share the next bundle.
 *
 * A hedged bundle may be applied by two replicas. To count it once, the key remembers each edit by
 * its writer and number (model/write-numbers.ts). This node numbers the edits that their clients
 * have not numbered. Each of its bundles confirms the earlier ones, so that the key can forget them
 * (model/versions/merging/editor.ts). But the key must not forget an edit that may have a
 * duplicate. So the node takes a new writer id after a bundle that was hedged, or whose outcome is
 * unknown.
 *
 * The key remembers such a bundle until the horizon passes it, which does not happen while a
 * replica is away. If the key remembers too many, this node sends its bundles without an id, and to
 * one replica only.
 */

import { assert } from '../../base/assert.ts'
import { keyText } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { ReplicatedWrite, type WriteOwner, type WriteServices } from '../../cluster/coordinator/replicated-write.ts'
import type { CoordinatorParts } from '../../cluster/coordinator-parts.ts'
import { bucketDeleted, clientGone, tooLate } from '../../cluster/request-errors.ts'
import { ResponseTimes } from '../../cluster/response-times.ts'
import { BucketLimits } from '../../config.ts'
import type { OperationPool } from '../../engine/frames/operation.ts'
import { type Handler, RequestFrame, type Service } from '../../engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../engine/frames/response-frame.ts'
import { ByteRange } from '../../engine/storage/byte-range.ts'
import { decodeSet } from '../../engine/storage/portable-record.ts'
import { type EditIdentity, noIdentity } from '../../model/versions/merging/edit.ts'
import {
  decodeEdits,
  joinEdits,
  outcomeEnd,
  recordBytesInMutation,
  recordInMutation,
} from '../../model/versions/merging/edit-codec.ts'
import { hasTooManyWrites } from '../../model/versions/merging/state-codec.ts'
import { bareMutation } from '../../model/versions/mutation.ts'
import { mutationBytes, writeMutation } from '../../model/versions/mutation-codec.ts'
import { idOfHash } from '../../model/versions/stamp.ts'
import { WriteNumber, WriteNumbers } from '../../model/write-numbers.ts'
import { editsIn } from './combiner.ts'
import { OriginPolicy } from './origin.ts'

/** A bundle takes further writes while it is smaller than this. */
const editBundleBytesMax = BucketLimits.mergingValueBytesMax

/** A client's write, or several that its router has combined. It has no handler once it has a response. */
class Request {
  readonly frame = new RequestFrame()
  handler: Handler | undefined
  readonly token: number
  readonly deadlineMs: number
  readonly editCount: number
  /** A late write (../router/late-writes.ts) brings its own record, so it shares no bundle. */
  readonly isLate: boolean
  /** Whether a replica may have received the write. If so, a timeout has an unknown outcome. */
  isSent = false

  constructor(frame: RequestFrame, handler: Handler, token: number, nowMs: number) {
    this.frame.copy(frame)
    this.handler = handler
    this.token = token
    this.deadlineMs = frame.deadlineMs(nowMs)
    this.editCount = frame.editCount
    this.isLate = recordBytesInMutation(frame.u8, frame.bodyStart) > 0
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

class EditBundle implements WriteOwner {
  readonly write: ReplicatedWrite<EditBundle>
  readonly #origin = new OriginPolicy()
  readonly #parts: CoordinatorParts
  readonly #edits: Edits
  queue!: Queue
  /** This node's number for the bundle, if it has sent one. */
  #number: WriteNumber | undefined = undefined
  #flags = 0
  /** The record that was read, and later the response of the replica that assigned the dot. */
  readonly #assigned = new ResponseFrame()

  constructor(edits: Edits, parts: CoordinatorParts) {
    this.write = new ReplicatedWrite<EditBundle>(this, this.#origin, edits, parts)
    this.#parts = parts
    this.#edits = edits
  }

  clear(): void {
    this.#assigned.release()
  }

  run(): void {
    this.#number = undefined
    this.#flags = 0
    const [first] = this.queue.sent as [Request]
    // A request that has timed out has released its frame.
    if (first.isLate && first.handler !== undefined) {
      this.write.holdBuffer(this.#assigned.createWith(0, recordInMutation(first.frame.u8, first.frame.bodyStart)))
      return this.#send()
    }
    this.write.read(this.write.deadlineMs, (found) => {
      if (!(found instanceof ResponseFrame)) return this.write.fail(found)
      // A degraded read may have missed acknowledged writes. So the client must learn of it, even
      // if the edit itself then reaches a quorum.
      this.#flags = found.flags & ResponseFlag.degraded
      this.write.holdBuffer(this.#assigned.copy(found))
      this.#send()
    })
  }

  /**
   * Sends the writes whose clients still wait. The replica stamps them above the record that was
   * read. A client that has stopped waiting may have written the key again, and its older write
   * would then override the newer one.
   */
  #send(): void {
    const { queue } = this
    const { frame } = this.write
    const edits = this.#edits
    const nowMs = this.#parts.pauses.poll()
    if (!this.write.mayTakeStamp(nowMs, () => this.#send())) return
    for (const request of queue.sent) {
      if (request.deadlineMs <= nowMs) edits.respond(request, tooLate())
      else if (request.handler?.isAborted?.(request.token) === true) edits.respond(request, clientGone())
    }
    queue.sent = queue.sent.filter(({ handler }) => handler !== undefined)
    if (queue.sent.length === 0) return this.write.complete(clientGone())
    const writes = queue.sent.map((request) => {
      request.isSent = true
      return editsIn(request.frame)
    })
    const record = this.#assigned.body
    const mayDuplicate = !isFull(record)
    const editCount = queue.sent.reduce((sum, request) => sum + request.editCount, 0)
    const coordinator = mayDuplicate ? this.#assignNumber(editCount) : noIdentity
    const mutation = bareMutation('edit', joinEdits(this.write.bucket.valueBytesMax, coordinator, record, writes))
    const { nonExclusiveNx, nonAtomicMulti } = this.write.bucket
    this.#origin.reset(nonExclusiveNx === true || (nonAtomicMulti === true && usesClaim(mutation.operand)))
    writeMutation(frame.resizeBody(mutationBytes(mutation)).u8, frame.bodyStart, mutation)
    this.write.holdBuffer(frame)
    this.write.assignDot(nowMs, mayDuplicate)
  }

  #assignNumber(count: number): EditIdentity {
    // A lane is a group of writes that share a writer id, and confirm only each other.
    const number = this.#edits.numbers.open(new WriteNumber(), laneOf(this.write.frame), count)
    // Close the number at once. That is safe, because only the key's next bundle can confirm this
    // one to the key, and it begins after this one has ended. If the number stayed open, a slow
    // bundle would keep the other keys of its lane from forgetting their edits.
    number.close()
    this.#number = number
    return { writer: number.writeId, sequence: number.sequence, openFrom: number.openFrom }
  }

  onDotAssigned(result: ResponseFrame, replica: string): void {
    // Another copy of the bundle was sent, and may have been applied.
    if (this.write.outcome !== 'none') {
      this.#flags |= ResponseFlag.hedged
      this.#number?.retireId()
    }
    const { u8, i32, bodyStart, bodyEnd } = this.#assigned.copy(result)
    // The response has one outcome for each write, and then the new record in whole 4-byte words.
    const recordStart = this.queue.sent.reduce((start, request) => request.outcomesEnd(u8, start), bodyStart)
    const recordBytes = bodyEnd - recordStart
    if (recordBytes < 0 || recordBytes & 3)
      return this.write.complete(
        new SunwiseError('INTERNAL', 'Cannot read the result of a replica', { outcome: 'unknown' }),
      )
    // The replica has refused all writes.
    if (recordBytes === 0) return this.onReplicated(undefined)
    this.write.markApplied()
    const record = new ByteRange()
    record.set(u8, i32, recordStart, recordBytes)
    this.write.replicateToOthers(record, replica, result.flags)
  }

  onReplicated(replicated: ResponseFrame | undefined): void {
    const { u8, bodyStart } = this.#assigned
    const { result, range } = this.#edits
    let start = bodyStart
    for (const request of this.queue.sent) {
      const end = request.outcomesEnd(u8, start)
      result.createWith(this.#flags, u8.subarray(start, end))
      this.#edits.respond(request, replicated === undefined ? result : result.setReceipt(replicated.receiptIn(range)))
      start = end
    }
    this.write.complete(result)
  }

  onFailure(error: SunwiseError): void {
    // A replica may have applied the bundle, so no later bundle may confirm it (see the header).
    if (error.outcome === 'unknown') this.#number?.retireId()
    for (const request of this.queue.sent) this.#edits.respond(request, error)
  }
}

const usesClaim = (operand: Uint8Array): boolean =>
  decodeEdits(operand)?.writes.some(({ edit }) => edit.claim !== undefined) === true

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
 * Returns the lane of a write (model/write-numbers.ts). Bundles of one key run concurrently
 * if their level or durability differs. With a shared writer id, one could confirm the other while
 * it is still in flight. So each combination has its own lane.
 */
const laneOf = ({ partition, level, durability }: RequestFrame): number => (partition << 8) | (durability << 4) | level

export class Edits implements Service, WriteServices {
  readonly reads: WriteServices['reads']
  readonly replications: WriteServices['replications']
  readonly times = new ResponseTimes()
  readonly countsWrites = false
  readonly result = new ResponseFrame()
  readonly range = new ByteRange()
  readonly numbers: WriteNumbers
  readonly #parts: CoordinatorParts
  readonly #bundles: OperationPool<ReplicatedWrite<EditBundle>>
  /** The keys that have a bundle. The budget counts their writes. */
  readonly #queues = new Map<string, Queue>()

  constructor(parts: CoordinatorParts, reads: Edits['reads'], replications: Edits['replications']) {
    this.#parts = parts
    this.reads = reads
    this.replications = replications
    // The id must not be 0, which marks an edit without a writer.
    this.numbers = new WriteNumbers(() => idOfHash({ low: parts.random.u32(), high: parts.random.u32() }) || 1)
    this.#bundles = parts.poolOf(() => new EditBundle(this, parts).write)
  }

  /** Runs an `edit` request of a router, in a bucket that exists. The response has its outcomes. */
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
    for (; count < waiting.length && !waiting[0]!.isLate && !waiting[count]!.isLate; count++) {
      bytes += waiting[count]!.frame.bytes
      editCount += waiting[count]!.editCount
      if (bytes > editBundleBytesMax || editCount > BucketLimits.combinedWritesMax) break
    }
    queue.waiting = waiting.splice(count)
    queue.sent = waiting
    this.#queues.set(queue.name, queue)
    const [{ frame: first }] = waiting as [Request]
    if (this.#parts.bucketOf(first.bucketId) === undefined) {
      const error = bucketDeleted(first.bucketId)
      for (const request of waiting) this.respond(request, error)
      return this.#nextBundle(queue)
    }
    const bundle = this.#bundles.take()
    bundle.owner.queue = queue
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
