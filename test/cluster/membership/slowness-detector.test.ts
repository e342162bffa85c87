import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SlownessDetector, slowCauseOf } from '../../../src/cluster/membership/slowness-detector.ts'
import type { SpeedSample } from '../../../src/cluster/membership/speed-messages.ts'

const healthy: SpeedSample = { lateMs: 1, cpuShare: 0.2, roundTripMs: 0.5, syncMs: 2 }

function causeOf(
  own: Partial<Parameters<typeof slowCauseOf>[0]>,
  peers: Partial<SpeedSample>[] = [{}, {}],
): string | undefined {
  return slowCauseOf(
    { ...healthy, ...own },
    peers.map((peer) => ({ ...healthy, ...peer })),
  )
}

test('slowCauseOf: names the part that is slow, and the CPU if all seem to be', () => {
  assert.equal(causeOf({ syncMs: 50 }), 'disk')
  assert.equal(causeOf({ roundTripMs: 50 }), 'network')
  assert.equal(causeOf({ lateMs: 25, roundTripMs: 50, syncMs: 50 }), 'cpu')
  assert.equal(causeOf({ lateMs: 8, roundTripMs: 8, syncMs: 8 }), undefined)
})

test('slowCauseOf: a node is not slow if half of its peers are alike or unknown, or if it is only busy', () => {
  assert.equal(causeOf({ syncMs: 50 }, [{}, { syncMs: 40 }]), undefined)
  assert.equal(causeOf({ syncMs: 50 }, [{}, {}, {}, { syncMs: 40 }]), 'disk')
  assert.equal(causeOf({ syncMs: 50 }, [{}, { syncMs: undefined }]), undefined)
  assert.equal(causeOf({ lateMs: 25, syncMs: 30, cpuShare: 0.9 }), undefined)
})

test('slowCauseOf: a busy node blames its disk only if all of its syncs are slow', () => {
  assert.equal(causeOf({ cpuShare: 0.9, syncMs: 50, shortestSyncMs: 2 }), undefined)
  assert.equal(causeOf({ cpuShare: 0.9, syncMs: 50, shortestSyncMs: 40 }), 'disk')
  assert.equal(causeOf({ syncMs: 50, shortestSyncMs: 2 }), 'disk')
})

/**
 * Runs one sample for each character, where `x` is late and `d` has slow syncs. Returns the initial
 * of the cause for each sample after which the node is slow.
 */
function verdictsOf(samples: string): { readonly verdicts: string; readonly messages: number } {
  let [index, messages, verdicts] = [0, 0, '']
  const detector: SlownessDetector = new SlownessDetector({
    measureSpeed: () => ({
      ...healthy,
      lateMs: samples[index] === 'x' ? 30 : 1,
      syncMs: samples[index] === 'd' ? 50 : 2,
    }),
    nearPeers: () => ['a', 'b'],
    send: (to) => {
      messages++
      detector.receive(to, { type: 'response', sentMs: 500 * index, sample: healthy }, 500 * index)
    },
  })
  for (; index < samples.length; index++) {
    detector.tick(500 * index)
    verdicts += detector.slowness?.cause[0] ?? '.'
  }
  return { verdicts, messages }
}

test('SlownessDetector: a pause in each second makes a node slow, but rare pauses do not', () => {
  assert.equal(verdictsOf('x.x.x.x...........').verdicts, '......cccccccccc..')
  assert.equal(verdictsOf('x...x...x...x...x').verdicts, '.................')
})

test('SlownessDetector: rare pauses do not keep a node slow either, but frequent ones do', () => {
  // After four relapses, a node needs 80 s to recover. This one pauses once a minute.
  const relapses = 'xxxx'.padEnd(100, '.').repeat(4)
  const minute = 'x'.padStart(120, '.')
  assert.match(verdictsOf(`${relapses}xxxx${minute.repeat(3)}`).verdicts, /\.c{160}\.{201}$/)
  assert.match(verdictsOf(`xxxx${'....x'.repeat(10)}`).verdicts, /^\.{3}c+$/)
})

test('SlownessDetector: a healthy node sends no messages', () => {
  assert.equal(verdictsOf('..........').messages, 0)
})

test('SlownessDetector: one odd sample does not change the cause, but a lasting change does', () => {
  assert.equal(verdictsOf('dddx..ddx..').verdicts, '...dddddddd')
  assert.equal(verdictsOf('dddddddxxxxx').verdicts, '...dddddddcc')
  assert.equal(verdictsOf('xxxxxxx..........dddd').verdicts, '...ccccccccccccc....d')
})
