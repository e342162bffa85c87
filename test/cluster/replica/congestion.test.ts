/** Tests when a node asks the receivers of its chunks to slow down. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Congestion } from '../../../src/cluster/replica/congestion.ts'

class Sender {
  readonly #congestion = new Congestion()
  #nowMs = 0

  /** Lets a minute pass without a transfer. */
  serve(latencyMs: number): this {
    for (let call = 0; call < 600; call++) this.#call(latencyMs)
    return this
  }

  /** Sends chunks for a minute. Returns whether the last one is marked. Undefined: no clients. */
  transfer(latencyMs: number | undefined): boolean {
    let isMarked = false
    for (let call = 0; call < 600; call++) {
      isMarked = this.#congestion.recordChunk(this.#nowMs)
      this.#call(latencyMs)
    }
    return isMarked
  }

  #call(latencyMs: number | undefined): void {
    this.#nowMs += 100
    if (latencyMs !== undefined) this.#congestion.recordLatency(latencyMs, this.#nowMs)
  }
}

test('Congestion lasts as long as requests are much slower than before the transfer', () => {
  const sender = new Sender().serve(30)
  const marks = [55, 70, 70, 30, 70, undefined].map((latencyMs) => sender.transfer(latencyMs))
  assert.deepEqual(marks, [false, true, true, false, true, false])
  assert.equal(sender.serve(70).transfer(70), false, 'The baseline follows between transfers')
})

test('Congestion ignores short latencies, however much they have grown', () => {
  assert.equal(new Sender().serve(1).transfer(20), false)
})

test('Congestion takes its baseline from the first requests of a node that starts during a transfer', () => {
  const sender = new Sender()
  assert.deepEqual([sender.transfer(80), sender.transfer(200)], [false, true])
})
