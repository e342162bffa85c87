/** Tests when a node asks the receivers of its chunks to slow down. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Congestion } from '../../../src/cluster/replica/congestion.ts'
import { FrameKind } from '../../../src/engine/frames/frame.ts'

/** The latency of each kind of request that clients make, in milliseconds. */
type Load = { readonly read?: number; readonly write?: number; readonly distantRead?: number }

class Sender {
  readonly #congestion = new Congestion((node) => node === 'distant')
  readonly #requestsPerCall: number
  #nowMs = 0

  constructor(requestsPerSecond = 100) {
    this.#requestsPerCall = requestsPerSecond / 10
  }

  /** Lets a minute pass without a transfer. Every twentieth call has the latencies of `rare`. */
  serve(load: Load, rare = load): this {
    for (let call = 0; call < 600; call++) this.#call(call % 20 === 0 ? rare : load)
    return this
  }

  /** Sends chunks for a minute. Returns whether the last one is marked. */
  transfer(load: Load): boolean {
    let isMarked = false
    for (let call = 0; call < 600; call++) {
      isMarked = this.#congestion.recordChunk(this.#nowMs)
      this.#call(load)
    }
    return isMarked
  }

  /** Sends chunks for a minute. Returns the share that is not marked. */
  shareAtFullRate(loadOf: (isMarked: boolean, call: number) => Load): number {
    let unmarked = 0
    for (let call = 0; call < 600; call++) {
      const isMarked = this.#congestion.recordChunk(this.#nowMs)
      if (!isMarked) unmarked++
      this.#call(loadOf(isMarked, call))
    }
    return unmarked / 600
  }

  #call({ read, write, distantRead }: Load): void {
    this.#nowMs += 100
    for (let request = 0; request < this.#requestsPerCall; request++) {
      if (read !== undefined) this.#congestion.recordLatency(read, this.#nowMs, 'near', FrameKind.read)
      if (write !== undefined) this.#congestion.recordLatency(write, this.#nowMs, 'near', FrameKind.replicate)
      if (distantRead !== undefined) this.#congestion.recordLatency(distantRead, this.#nowMs, 'distant', FrameKind.read)
    }
  }
}

test('Congestion lasts as long as requests are much slower than before the transfer', () => {
  const sender = new Sender().serve({ read: 30 })
  const marks = [55, 70, 70, 30, 70].map((read) => sender.transfer({ read }))
  assert.deepEqual(marks, [false, true, true, false, true])
  assert.equal(sender.transfer({}), false, 'A node without clients sends at the full rate')
  assert.equal(sender.serve({ read: 70 }).transfer({ read: 70 }), false, 'The baseline follows between transfers')
})

test('A transfer that yields leaves most requests at their usual latency, and still probes for the full rate', () => {
  const share = new Sender().serve({ read: 0.5 }).shareAtFullRate((isMarked) => ({ read: isMarked ? 0.5 : 8 }))
  assert.ok(share > 0.1 && share < 0.3, `${share} of the time at the full rate`)
})

test('Congestion of fast requests begins at about a millisecond, above their jitter', () => {
  const sender = new Sender().serve({ read: 0.2 })
  assert.deepEqual([sender.transfer({ read: 0.8 }), sender.transfer({ read: 1.2 })], [false, true])
})

test('Congestion is not hidden by rare pauses before the transfer', () => {
  assert.equal(new Sender().serve({ read: 0.5 }, { read: 50 }).transfer({ read: 3 }), true)
})

test('Congestion is not caused by single slow requests of a nearly idle node', () => {
  const sender = new Sender(10).serve({ read: 0.5 }, { read: 8 })
  assert.equal(
    sender.shareAtFullRate((_, call) => ({ read: call % 20 === 0 ? 8 : 0.5 })),
    1,
  )
})

test('Congestion is neither hidden nor caused by slow disks and distant sites', () => {
  const usual = { read: 0.5, write: 20, distantRead: 80 }
  const sender = new Sender().serve(usual)
  assert.equal(sender.transfer({ ...usual, read: 8 }), true)
  assert.equal(sender.transfer({ ...usual, write: 60 }), true)
  assert.equal(sender.transfer({ distantRead: 80 }), false, 'Only the mix of requests has changed')
})

test('Congestion takes its baseline from the first requests of a node that starts during a transfer', () => {
  const sender = new Sender()
  assert.deepEqual([sender.transfer({ read: 80 }), sender.transfer({ read: 200 })], [false, true])
})
