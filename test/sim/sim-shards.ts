/**
 * Simulates the links between the threads of one node. Implements `Shards` for each thread and
 * `Responses` for each shard, with queues instead of ring buffers. Like in production, thread 0 is
 * the front end, and shard `s` is thread `s + 1`.
 *
 *   bytes       Frames are copied at `commit` and again at delivery. Lent memory contains garbage
 *               before and after use, and starts at any offset that the interface allows.
 *   order       Frames from one thread to another keep their order. Each `step` draws the next pair
 *               of threads and the number of frames, so any delay and interleaving can occur.
 *   full        A queue holds `queueBytesMax` bytes. In addition, one frame in `refusalOneIn` is
 *               refused, as if the ring buffer were full.
 *   down        A shard that is down accepts nothing. Frames in transit to and from it are lost.
 *
 * The same seed and calls give the same deliveries.
 */
import assert from 'node:assert/strict'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import type { Responses } from '../../src/engine/shard/shard-responses.ts'
import type { FrameTarget, Shards } from '../../src/env.ts'

export type SimShardsOptions = {
  readonly shards: number
  /** Source of all random choices. */
  readonly random?: SeededRandom
  /** Maximum number of bytes queued between two threads. */
  readonly queueBytesMax?: number
  /**
   * One in this many calls of `begin` is refused although there is space. 0: none. Pass a function
   * to change it during a run.
   */
  readonly refusalOneIn?: number | (() => number)
  /** Called when frames become visible. The caller must then `step`. */
  readonly onQueued?: () => void
}

export type SimCommandHandler = (thread: number, u8: Uint8Array, i32: Int32Array, start: number, bytes: number) => void
export type SimResponseHandler = (u8: Uint8Array, i32: Int32Array, start: number) => void

/** Number of frames delivered before `canAccept` is checked again, as in the real links. */
const framesPerPortion = 64
const queueBytesDefault = 64 * 1024 * 1024
const garbage = 0xa5

/** One direction between two threads. */
type Link = {
  readonly from: number
  readonly to: number
  readonly isResponse: boolean
  /** Committed, but not yet visible to the receiver. */
  committed: Uint8Array[]
  /** Visible to the receiver, oldest first. */
  visible: Uint8Array[]
  bytes: number
  reserved:
    | { readonly u8: Uint8Array; readonly i32: Int32Array; readonly start: number; readonly bytes: number }
    | undefined
  /** Memory that is lent to the sender, and reused. */
  readonly loan: Loan
}

/** Memory to lend. It is filled with garbage between uses. */
type Loan = { u8: Uint8Array; i32: Int32Array }

/** The links of one node. */
export class SimShards {
  readonly #options: SimShardsOptions
  readonly #random: SeededRandom
  readonly #links: Link[] = []
  readonly #down = new Set<number>()
  readonly #commandHandlers: (SimCommandHandler | undefined)[] = []
  readonly #canAccept: (() => boolean)[] = []
  readonly #responseHandlers: (SimResponseHandler | undefined)[] = []
  readonly #deliveries = newLoan(4096)
  /** Number of responses dropped because of a full queue or a missing receiver. */
  droppedResponses = 0

  constructor(options: SimShardsOptions) {
    this.#options = options
    this.#random = options.random ?? new SeededRandom('shards')
  }

  /** Sets the handler for the commands of a shard. `canAccept` is checked between portions. */
  serve(shard: number, onCommand: SimCommandHandler, canAccept: () => boolean = () => true): void {
    this.#commandHandlers[shard] = onCommand
    this.#canAccept[shard] = canAccept
  }

  /** Sets the handler for responses to a thread. */
  listen(thread: number, onResponse: SimResponseHandler): void {
    this.#responseHandlers[thread] = onResponse
  }

  /** Returns the `Shards` interface of a thread. */
  door(thread: number): Shards {
    return {
      count: this.#options.shards,
      begin: (shard, bytes) =>
        this.#down.has(shard) ? undefined : this.#begin(this.#link(thread, shard + 1, false), bytes),
      commit: (shard) => this.#commit(this.#link(thread, shard + 1, false)),
      publish: () => this.publish(thread),
      isUp: (shard) => !this.#down.has(shard),
    }
  }

  /** Returns the `Responses` interface of a shard. */
  responses(shard: number): Responses {
    return {
      beginResponse: (thread, bytes) => {
        const isGone = this.#down.has(shard) || this.#down.has(thread - 1)
        const target = isGone ? undefined : this.#begin(this.#link(shard + 1, thread, true), bytes)
        if (target === undefined) this.droppedResponses++
        return target
      },
      commitResponse: (thread) => this.#commit(this.#link(shard + 1, thread, true)),
      queueBytesOf: () => 0,
      lagMsOf: () => 0,
    }
  }

  /** Makes all committed frames of a thread visible, at the end of its iteration at the latest. */
  publish(thread: number): void {
    let isAny = false
    for (const link of this.#links) {
      if (link.from !== thread || link.committed.length === 0) continue
      if (link.visible.length === 0) [link.visible, link.committed] = [link.committed, link.visible]
      else link.visible.push(...link.committed.splice(0))
      isAny = true
    }
    if (isAny) this.#options.onQueued?.()
  }

  /** Number of visible frames that wait for a `step`. */
  get pending(): number {
    let sum = 0
    for (const { visible } of this.#links) sum += visible.length
    return sum
  }

  /** Delivers some frames between two random threads. Returns false if nothing can be delivered. */
  step(): boolean {
    const ready = this.#links.filter((link) => link.visible.length > 0 && this.#takes(link))
    if (ready.length === 0) return false
    const link = this.#random.pick(ready)
    const frames = this.#random.between(1, Math.min(framesPerPortion, link.visible.length))
    for (let frame = 0; frame < frames; frame++) {
      const bytes = link.visible.shift()
      // The handler may have taken the shard down.
      if (bytes === undefined) break
      link.bytes -= bytes.length
      this.#deliver(link, bytes)
    }
    return true
  }

  /** Delivers all frames that can be delivered, including those that handlers publish. */
  drain(): void {
    while (this.step());
  }

  /** Simulates the death of a shard's thread. Frames to and from it are lost, and new ones refused. */
  takeDown(shard: number): void {
    this.#down.add(shard)
    for (const link of this.#links) {
      if (link.to !== shard + 1 && link.from !== shard + 1) continue
      link.committed = []
      link.visible = []
      giveBack(link)
      link.bytes = 0
    }
  }

  /** Starts a new thread for the shard, with new links. */
  bringUp(shard: number): void {
    this.#down.delete(shard)
  }

  #takes({ to, isResponse }: Link): boolean {
    return isResponse ? this.#responseHandlers[to] !== undefined : (this.#canAccept[to - 1]?.() ?? false)
  }

  #link(from: number, to: number, isResponse: boolean): Link {
    const found = this.#links.find((link) => link.from === from && link.to === to && link.isResponse === isResponse)
    if (found !== undefined) return found
    const link: Link = {
      from,
      to,
      isResponse,
      committed: [],
      visible: [],
      bytes: 0,
      reserved: undefined,
      loan: newLoan(256),
    }
    this.#links.push(link)
    return link
  }

  #begin(link: Link, bytes: number): FrameTarget | undefined {
    assert.ok(Number.isInteger(bytes) && bytes > 0, 'A frame has bytes')
    giveBack(link)
    if (link.bytes + bytes > (this.#options.queueBytesMax ?? queueBytesDefault)) return undefined
    const { refusalOneIn = 0 } = this.#options
    const oneIn = typeof refusalOneIn === 'number' ? refusalOneIn : refusalOneIn()
    if (oneIn > 0 && this.#random.chance(1, oneIn)) return undefined
    const start = this.#lend(link.loan, bytes)
    link.reserved = { u8: link.loan.u8, i32: link.loan.i32, start, bytes }
    return link.reserved
  }

  /** Returns a random start offset for a frame in lent memory, which is full of garbage. */
  #lend(loan: Loan, bytes: number): number {
    const start = this.#random.below(5) * 8
    const wanted = (start + bytes + 7) & ~7
    if (loan.u8.length < wanted) Object.assign(loan, newLoan(2 * wanted))
    return start
  }

  #commit(link: Link): void {
    const { reserved } = link
    assert.ok(reserved !== undefined, 'A frame is committed after it was begun')
    link.committed.push(reserved.u8.slice(reserved.start, reserved.start + reserved.bytes))
    link.bytes += reserved.bytes
    giveBack(link)
  }

  #deliver(link: Link, frame: Uint8Array): void {
    const start = this.#lend(this.#deliveries, frame.length)
    const { u8, i32 } = this.#deliveries
    u8.set(frame, start)
    if (link.isResponse) this.#responseHandlers[link.to]!(u8, i32, start)
    else this.#commandHandlers[link.to - 1]!(link.from, u8, i32, start, frame.length)
    u8.fill(garbage, 0, start + frame.length + 8)
  }
}

function newLoan(bytes: number): Loan {
  const u8 = new Uint8Array(bytes).fill(garbage)
  return { u8, i32: new Int32Array(u8.buffer) }
}

/** Drops an uncommitted frame, and overwrites the lent memory with garbage. */
function giveBack(link: Link): void {
  const { reserved } = link
  link.reserved = undefined
  if (reserved !== undefined) reserved.u8.fill(garbage, 0, reserved.start + reserved.bytes + 8)
}
