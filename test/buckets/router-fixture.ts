/** Runs a router without shards. Tests respond to the frames that it sends, or ignore them. */
import assert from 'node:assert/strict'
import { type ErrorCode, type Outcome, SunwiseError } from '../../src/base/errors.ts'
import type { Router } from '../../src/buckets/router.ts'
import { RequestFrame } from '../../src/engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../src/engine/frames/response-frame.ts'
import { summarizeSet } from '../../src/engine/frames/write-summary.ts'
import { type MemtableReader, ReadResult } from '../../src/engine/storage/memory/memtable-reader.ts'
import { emptyRecord } from '../../src/engine/storage/portable-record.ts'
import type { FrameTarget } from '../../src/env.ts'
import { emptyVersionSet } from '../../src/model/versions/version-set.ts'
import { SimClock } from '../sim/sim-clock.ts'
import { pageResultOf } from '../support/pages.ts'
import { SingleNode } from '../support/single-node.ts'

export type SentFrame = { readonly shard: number; readonly u8: Uint8Array; readonly i32: Int32Array }

const actors = { lowOf: () => 1, highOf: () => 2 }

export class RouterFixture {
  readonly clock = new SimClock()
  readonly router: Router
  readonly front: SingleNode
  /** Frames that were sent, oldest first. */
  readonly sent: SentFrame[] = []
  readonly down = new Set<number>()
  isQueueFull = false
  published = 0
  /** ResponseFrame of every read of memory. */
  readResult: number = ReadResult.absent
  #reserved: SentFrame | undefined

  constructor(count = 2) {
    const reader = {
      isUp: true,
      neededBytes: 0,
      mayHoldUnsynced: false,
      actors,
      readRecord: () => this.readResult,
    }
    const options = {
      clock: this.clock,
      shards: {
        count,
        begin: (shard: number, bytes: number): FrameTarget | undefined => {
          assert.equal(this.#reserved, undefined, 'One frame is begun at a time')
          assert.equal(this.down.has(shard), false, 'Nothing is sent to a shard that is down')
          if (this.isQueueFull) return undefined
          const buffer = new ArrayBuffer((bytes + 3) & ~3)
          const u8 = new Uint8Array(buffer).fill(0xa5)
          this.#reserved = { shard, u8, i32: new Int32Array(buffer) }
          return { u8, i32: this.#reserved.i32, start: 0 }
        },
        commit: (shard: number) => {
          assert.equal(this.#reserved?.shard, shard)
          this.sent.push(this.#reserved!)
          this.#reserved = undefined
        },
        publish: () => {
          this.published++
        },
        isUp: (shard: number) => !this.down.has(shard),
      },
      readerOf: () => reader as unknown as MemtableReader,
      hashSeed: { low: 5, high: 6 },
      clusterKey: new Uint8Array(16).fill(3),
      durability: 'sync',
      mayHoldUnsynced: () => false,
    } as const
    this.front = new SingleNode(options)
    this.router = this.front.router
  }

  #respond({ i32 }: Pick<SentFrame, 'i32'>, result: ResponseFrame): void {
    result.id = i32[1]!
    this.front.receive(result.u8, result.i32, 0)
  }

  fail(frame: SentFrame, code: ErrorCode, outcome: Outcome = 'none'): void {
    this.#respond(frame, new ResponseFrame().createFailure(new SunwiseError(code, 'Failed', { outcome })))
  }

  /** Responds that the key has seen the counter 9 of one actor. */
  respondToWrite(frame: SentFrame, isDurable = true): void {
    const entry = new RequestFrame().moveTo(frame.u8, frame.i32, 0)
    const set = { ...emptyVersionSet, vector: [{ actor: 0, counter: 9 }] }
    const result = summarizeSet(new ResponseFrame(), entry, set, actors, [], undefined)
    result.flags = isDurable ? ResponseFlag.durable : 0
    this.#respond(frame, result)
  }

  /** Responds that the key is absent. */
  respondToRead(frame: SentFrame): void {
    this.#respond(frame, new ResponseFrame().createWith(0, emptyRecord))
  }

  /** Responds that `covered` partitions have no keys. */
  respondToList(frame: SentFrame, covered: number): void {
    this.#respond(frame, pageResultOf({ entries: new Uint8Array(0), covered, end: undefined }))
  }

  /** Advances the clock and checks deadlines. */
  pass(durationMs: number): void {
    this.clock.advance(durationMs)
    this.front.tick()
  }
}
