/**
 * A shard is the only writer of its partitions. It applies the requests of each key in order, and
 * responds when the records are as durable as requested. It has no thread of its own: a worker
 * calls `receive` for each frame, `commit` at the end of an iteration, and `tick`.
 *
 * A request finds the key's newest record, including staged ones, and stages the next one
 * (key-writer.ts). All requests of an iteration share one write of the log, and one sync.
 *
 * A **staged** record is in the log's memory, where only later requests see it. It is **published**
 * to readers once it is as durable as requested. A **slot lock** makes other requests wait while a
 * script works on a group of keys (model/versions/strong/slot-locks.ts).
 */

import { assert } from '../../base/assert.ts'
import { SunwiseError } from '../../base/errors.ts'
import { FrameKind, frameIdAt, frameKindAt } from '../frames/frame.ts'
import { FrameTrait, hasTrait } from '../frames/frame-traits.ts'
import { KeyRecord } from '../frames/key-record.ts'
import { ResponseFlag } from '../frames/response-frame.ts'
import { messageInFrame } from '../notifications/notification-messages.ts'
import { NotificationPublisher } from '../notifications/publisher.ts'
import { ControlWord, type ShardMemory } from '../storage/shard-memory.ts'
import { ShardStore, type ShardStoreOptions } from '../storage/store.ts'
import { Backlog } from './backlog.ts'
import { dropHint, keepHint } from './hint-writes.ts'
import { type Applier, type BlockReason, KeyWriter } from './key-writer.ts'
import { Lists } from './lists.ts'
import { LockedRequests } from './locked-requests.ts'
import { PartitionCommands } from './partition-commands.ts'
import { RecordMerges } from './record-merges.ts'
import { type Responses, type ShardClock, ShardResponses, sendNotification } from './shard-responses.ts'
import { publishStatistics } from './shard-statistics.ts'
import { WaitingCommands } from './waiting-commands.ts'

export type ShardOptions = ShardStoreOptions & {
  readonly appliersOf: (writer: KeyWriter, counts: Shard['counts'], events: ShardEvents) => readonly Applier[]
}

export type ShardEvents = {
  /**
   * A write requested less than `sync`, but the catalog does not yet record that unsynced writes
   * may exist. The shard synced the write anyway.
   */
  readonly unsyncedWanted: () => void
  /**
   * A client or another node knows a write of this node's actor that is missing here, or a
   * partition that the actor wrote to was lost or dropped. The node must take a new actor, or it
   * could assign the same dot twice.
   */
  readonly actorIsStale: () => void
  /** Work that waited for the disk continued outside an iteration: the shard needs an iteration. */
  readonly resumed: () => void
  /** The log failed permanently. The shard must be rebuilt from its files. */
  readonly failed: (error: SunwiseError) => void
  /** A Redis command sequence threw, which is a bug. Its request fails and changes nothing. */
  readonly commandFailed: (thrown: unknown) => void
  /** A step has read, written or returned this many bytes, and its copies are now garbage. */
  readonly copied?: (bytes: number) => void
}

/** Maximum time that one iteration spends on requests that waited for a slot lock. */
const resumeMsMax = 2

export class Shard {
  readonly store: ShardStore
  readonly #events: ShardEvents
  readonly #clock: ShardClock
  readonly #responses: Responses
  readonly #control: Int32Array
  readonly #lists: Lists
  readonly #partitions: PartitionCommands
  readonly writer: KeyWriter
  readonly #merges: RecordMerges
  readonly #appliers: readonly Applier[]
  /** By `FrameKind`. */
  readonly #applierOfKind: Applier[] = []
  readonly #read = new KeyRecord()
  readonly #backlog: Backlog
  readonly #locked: LockedRequests
  readonly #waiting: WaitingCommands
  #unsyncedRecorded = false

  readonly #results: ShardResponses
  readonly #notifications: NotificationPublisher<number>
  /** For metrics. */
  readonly counts = { writes: 0, shardThreadReads: 0, siblingWarnings: 0, refusedFull: 0 }
  #isFailed = false
  /** Whether writers must pause until the next iteration or tick. */
  #isDelayed = false

  constructor(options: ShardOptions, clock: ShardClock, responses: Responses, events: ShardEvents) {
    this.#clock = clock
    this.#responses = responses
    this.#events = events
    this.#control = new Int32Array((options.memory satisfies ShardMemory).control)
    this.store = new ShardStore(options, {
      published: (through) => {
        this.#results.published(through)
        this.#notifications.flush()
      },
      failed: (from, error) => this.#results.failed(from, error),
    })
    this.#results = new ShardResponses(this.store, responses)
    this.#notifications = new NotificationPublisher({
      source: this.store.topics,
      clock,
      // Each commit flushes.
      later: () => {},
      send: (thread, message) => sendNotification(responses, thread, message),
    })
    this.writer = new KeyWriter({
      store: this.store,
      clock,
      results: this.#results,
      blocks: () => this.#waiting.blocks,
      maySkipSync: () => {
        if (this.#unsyncedRecorded) return true
        events.unsyncedWanted()
        return false
      },
    })
    this.#merges = new RecordMerges(this.writer)
    this.#appliers = options.appliersOf(this.writer, this.counts, events)
    for (const applier of this.#appliers) for (const kind of applier.kinds) this.#applierOfKind[kind] = applier
    this.#backlog = new Backlog(clock, {
      canAccept: () => this.canAccept,
      isCold: (hash) => this.#waiting.isCold(hash),
      unsentBytesOf: (thread) => this.#results.unsentBytesOf(thread),
      run: ({ thread, u8, i32 }) => this.#run(thread, u8, i32, 0, u8.length),
    })
    this.#locked = new LockedRequests(clock, responses)
    this.#lists = new Lists({
      store: this.store,
      monotonicMs: () => clock.monotonicMs(),
      responses,
      fail: (thread, requestId, error) => this.#results.fail(thread, requestId, error),
      resumed: events.resumed,
    })
    // An `attest` command reports which writes this replica has, and up to what time. That time can
    // become the horizon, which never goes back. So report the removal time, which follows a
    // forward jump of the clock only once the jump is confirmed.
    const epochMs = (): number => clock.removalMs?.() ?? clock.epochMs()
    this.#partitions = new PartitionCommands(this.store, this.#results, epochMs, (thread, requestId, error) =>
      this.#refuse(thread, requestId, error),
    )
    this.#waiting = new WaitingCommands(this.store, {
      apply: ({ thread, u8, i32 }) => this.#apply(thread, u8, i32, 0, u8.length),
      resumed: () => {
        this.#commit()
        events.resumed()
      },
    })
  }

  /**
   * Whether the catalog durably records that unsynced writes may exist. Only then can a write be
   * less durable than `sync`.
   */
  get unsyncedRecorded(): boolean {
    return this.#unsyncedRecorded
  }

  set unsyncedRecorded(isRecorded: boolean) {
    // Set the shared flag before the first unsynced write. Otherwise a reader on another thread
    // could report that write as durable.
    if (isRecorded) Atomics.store(this.#control, ControlWord.mayHoldUnsynced, 1)
    this.#unsyncedRecorded = isRecorded
  }

  /** Whether the shard accepts frames. If not, call `commit` and try again in a later iteration. */
  get canAccept(): boolean {
    return (
      !this.#waiting.hasParked &&
      !this.#results.isFull &&
      !this.#tooManyDiskReads &&
      !this.#isDelayed &&
      this.store.canAccept
    )
  }

  /** Whether the shard waits for the disk or a job. Further iterations do not help until that ends. */
  get waitsForOthers(): boolean {
    const { log, budget, maintenance } = this.store
    const { waitsForJob } = maintenance
    const waitsForLogFile = log.isPreparing && !budget.mayContinue
    return this.#isDelayed || this.#tooManyDiskReads || waitsForJob || waitsForLogFile
  }

  get #tooManyDiskReads(): boolean {
    return this.#waiting.isFullWith(this.#lists.pendingCount)
  }

  /** Whether nothing waits for the disk or for a response. */
  get isIdle(): boolean {
    return (
      this.#waiting.isEmpty &&
      this.#backlog.isEmpty &&
      this.#locked.isEmpty &&
      this.#lists.pendingCount === 0 &&
      this.#results.isEmpty &&
      this.store.isIdle
    )
  }

  /**
   * Runs `drain`, which passes bursts of frames to `receive`, and returns its result. It must call
   * `beginBurst` before it looks for the frames of each burst, and stop if that returns false.
   */
  receiveBursts(drain: (beginBurst: () => boolean) => number): number {
    const frames = drain(this.#beginBurst)
    this.writer.time.endBurst()
    return frames
  }

  readonly #beginBurst = (): boolean => {
    this.writer.time.beginBurst()
    return this.canAccept
  }

  /**
   * Applies one command frame of `bytes` from `thread`. The memory belongs to the shard until this
   * returns. If an earlier frame from the same burst found no space, this one waits behind it.
   */
  receive(thread: number, u8: Uint8Array, i32: Int32Array, start: number, bytes: number): void {
    // A subscription changes no record, so it need not wait behind other commands.
    if (frameKindAt(u8, start) === FrameKind.subscribe)
      return this.#notifications.receive(thread, messageInFrame(u8, start)!)
    const turn = this.#backlog.admit(thread, u8, i32, start, bytes)
    if (turn === 'runs') this.#run(thread, u8, i32, start, bytes)
    else if (turn === 'full') {
      const error = new SunwiseError('OVERLOADED', 'Too many requests wait for the shard; try again')
      this.#refuse(thread, frameIdAt(i32, start), error)
    }
  }

  #run(thread: number, u8: Uint8Array, i32: Int32Array, start: number, bytes: number): void {
    // Scripts lock slots only in strong buckets, whose requests have the kind `apply`.
    const turn = frameKindAt(u8, start) === FrameKind.apply ? this.#locked.admit(thread, u8, i32, start, bytes) : 'runs'
    if (turn === 'runs') this.#apply(thread, u8, i32, start, bytes)
    else if (turn === 'full') {
      const error = new SunwiseError('OVERLOADED', 'Too many requests wait for scripts; try again')
      this.#refuse(thread, frameIdAt(i32, start), error)
    }
  }

  /**
   * Applies the requests that waited for a slot lock and may run now, as far as the shard accepts
   * frames and has time.
   */
  #resumeUnlocked(): void {
    if (this.#locked.isEmpty) return
    const untilMs = this.#clock.monotonicMs() + resumeMsMax
    while (!this.#locked.isEmpty && this.canAccept) {
      if (this.#clock.monotonicMs() > untilMs) return this.#events.resumed()
      const command = this.#locked.next()
      if (command === undefined) return
      this.#apply(command.thread, command.u8, command.i32, 0, command.u8.length)
    }
  }

  #apply(thread: number, u8: Uint8Array, i32: Int32Array, start: number, bytes: number): void {
    // Count a heartbeat for each command. Otherwise the node thread would take a long iteration for
    // a hang, and restart the shard (threads/hang-detector.ts).
    this.#control[ControlWord.heartbeat]!++
    this.#waiting.frameBytes = bytes
    this.store.workBytes = 0
    if (this.#waiting.isEmpty || !this.#waiting.takes(thread, u8, i32, start)) this.#dispatch(thread, u8, i32, start)
    this.#backlog.charge(this.store.workBytes, bytes)
  }

  #dispatch(thread: number, u8: Uint8Array, i32: Int32Array, start: number): void {
    const kind = frameKindAt(u8, start)
    if (hasTrait(kind, FrameTrait.forKey)) return this.#applyRequest(thread, u8, i32, start)
    // An `attest` command reads the clock itself, and reports that it covers all dots assigned
    // before that time. So the next write must not use the earlier time that is cached for the
    // burst.
    this.writer.time.forget()
    if (kind === FrameKind.list) this.#lists.receive(thread, u8, i32, start)
    else if (kind === FrameKind.track) this.#partitions.track(thread, u8, i32, start)
    else if (kind === FrameKind.drop) this.#partitions.drop(thread, u8, i32, start)
    else if (kind === FrameKind.compare) this.#partitions.compare(thread, u8, i32, start)
    else assert(false, 'A frame must have a known kind')
  }

  #applyRequest(thread: number, u8: Uint8Array, i32: Int32Array, start: number): void {
    const { id, kind } = this.writer.frame.moveTo(u8, i32, start)
    if (this.store.ingests.locks(this.writer.frame)) return this.#waiting.waitFor('load', thread, u8, i32, start)
    this.writer.thread = thread
    let blockReason: BlockReason
    try {
      if (kind === FrameKind.read) blockReason = this.#get()
      else if (kind === FrameKind.replicate) blockReason = this.#merges.merge()
      else if (kind === FrameKind.keepHint) blockReason = keepHint(this.writer)
      else if (kind === FrameKind.dropHint) blockReason = dropHint(this.writer)
      // The kinds above assign no dot, so only the remaining ones need these checks.
      else blockReason = this.#whyNoDots() ?? this.#applierOfKind[kind]!.apply()
    } catch (error) {
      // A table or the disk is damaged. Other keys may still work.
      if (!(error instanceof SunwiseError)) throw error
      blockReason = error
    }
    if (blockReason === undefined) {
      if (kind === FrameKind.read) this.counts.shardThreadReads++
      else if (kind !== FrameKind.keepHint && kind !== FrameKind.dropHint) this.counts.writes++
    } else if (blockReason === 'needsBlock') this.#waiting.waitFor('block', thread, u8, i32, start)
    else if (blockReason === 'needsSpace') this.#parkOrRefuse(thread, id, u8, start)
    else if (blockReason === 'needsSync') this.#waiting.park(thread, u8, start)
    else if (blockReason === 'needsActor') this.#refuseStale(thread, id)
    else this.#refuse(thread, id, blockReason)
  }

  /** Ends an iteration: writes everything staged to the disk, and publishes and acknowledges what is durable. */
  commit(): void {
    // Run the backlog only here, right after the ring buffers were read. If `tick` ran it too, the
    // backlog would take all space that becomes free, and starve new commands.
    this.#backlog.runTurn()
    this.store.maintenance.freeMemoryIfDue()
    this.#commit()
  }

  #commit(): void {
    this.#resumeUnlocked()
    // If the log's open group is full, some requests whose slot lock has ended could not run. They
    // need another iteration after the commit, because no new frame may arrive to start one.
    const hasLeftovers = !this.#locked.isEmpty && !this.canAccept
    this.store.commit()
    this.store.ingests.advance()
    this.#partitions.respondToTrack()
    this.#isDelayed = this.store.budget.isDelayed(this.#clock.monotonicMs())
    // Parked commands wait for space. Those that find it now stage records, which need a second
    // commit.
    if (this.#waiting.retryParked()) this.store.commit()
    this.#lists.advance()
    this.store.passes.advance(this.#events.resumed)
    this.#notifications.flush()
    if (this.#backlog.mayContinue || (hasLeftovers && this.canAccept)) this.#events.resumed()
    this.#recordFailure()
  }

  /** Does background work and publishes statistics. Call it every 20 to 100 ms. */
  tick(): void {
    this.#clock.recordHorizon?.(this.store.times.current.horizonMs)
    const epochMs = this.#clock.epochMs()
    this.store.tick(this.#clock.monotonicMs(), epochMs, this.#clock.removalMs?.() ?? epochMs)
    this.store.partitions.recordDamage()
    this.#lists.tick()
    for (const applier of this.#appliers) applier.tick?.()
    this.#locked.tick()
    this.#waiting.tick()
    this.#notifications.tick()
    if (this.store.partitions.wantsActor) {
      this.store.partitions.wantsActor = false
      this.#events.actorIsStale()
    }
    this.#commit()
    publishStatistics(this.#control, this.store)
  }

  /** Handles a read that the caller could not serve from shared memory. */
  #get(): BlockReason {
    const { writer, store } = this
    const { frame, thread } = writer
    if (!writer.lookup()) return 'needsBlock'
    const { u8, i32, at, bytes, address, isIndexed } = store.found
    store.workBytes += bytes
    // The shard does not know which single records are synced. So it reports a record as durable
    // only if no unsynced write may exist at all.
    const isDurable = this.#control[ControlWord.mayHoldUnsynced] === 0
    const result = this.#read
      .load(u8, i32, at, bytes, store.actors)
      .toResult(writer.result, isDurable ? ResponseFlag.durable : 0)
    // A staged record may still be lost in a crash, so the client sees it only once it is
    // published.
    if (address !== 0 && !isIndexed) this.#results.whenPublished(thread, frame.id, result)
    else this.#results.send(thread, frame.id, result)
    return undefined
  }

  /** Returns why the request must not assign dots now, if so. */
  #whyNoDots(): BlockReason {
    const { deadline, partition } = this.writer.frame
    const { partitions } = this.store
    if (this.#control[ControlWord.needsNewActor] === 1) return 'needsActor'
    // A frame has only the low 32 bits of its deadline. `| 0` keeps the difference right when they
    // wrap around.
    const nowMs = this.writer.time.monotonicMs()
    const lateMs = (nowMs - deadline) | 0
    if (lateMs > 0 && lateMs > this.#responses.lagMsOf(this.writer.thread, nowMs)) {
      // The write waited in a ring buffer or for space until its deadline passed. Its client may
      // have written the key again since, and this old write must not replace the newer one.
      return new SunwiseError('TIMEOUT', 'The deadline passed before the write started', { outcome: 'none' })
    }
    // A write to a dropped partition means that the node has been assigned it again. If the node is
    // its only replica, no track command will come to give the partition a dot set. So the shard
    // tracks it itself. That fails while old data is left.
    const areEmpty = true
    if (!partitions.dropped.has(partition) || partitions.track([partition], areEmpty)) return undefined
    return new SunwiseError('NOT_READY', `Partition ${partition} has moved, and its old data is still being removed`)
  }

  /**
   * Refuses a write because a client or another node knows writes of this process run's actor that
   * are missing here. Their counters must not be used again.
   */
  #refuseStale(thread: number, requestId: number): void {
    this.#events.actorIsStale()
    this.#refuse(thread, requestId, new SunwiseError('NOT_READY', 'The node is switching to a new actor id; try again'))
  }

  /** Handles a command whose record found no space. It is parked if waiting will help. */
  #parkOrRefuse(thread: number, requestId: number, u8: Uint8Array, start: number): void {
    const refusal = this.store.refusal!
    if (refusal.code === 'OVERLOADED' && this.store.budget.willFreeSpace()) this.#waiting.park(thread, u8, start)
    else this.#refuse(thread, requestId, refusal)
  }

  #refuse(thread: number, requestId: number, error: SunwiseError): void {
    if (error.code === 'STORE_FULL') this.counts.refusedFull++
    this.#results.fail(thread, requestId, error)
    this.#recordFailure()
  }

  #recordFailure(): void {
    const failure = this.store.failure
    if (failure === undefined || this.#isFailed) return
    this.#isFailed = true
    this.#events.failed(failure)
  }
}
