import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { supportedVersions } from '../../../src/cluster/cluster-version.ts'
import { RedisLimits } from '../../../src/config.ts'
import { toBytes } from '../../../src/model/redis/binary-text.ts'
import type { BroadcastListener, Parts } from '../../../src/server/broadcasts.ts'
import {
  heartbeatMs,
  recountMs,
  reportBytesMax,
  SubscriberCounts,
  silenceMsMax,
} from '../../../src/server/redis/subscriber-counts.ts'
import { Kind } from '../../../src/server/redis/subscriptions.ts'
import type { Services } from '../../../src/server/services.ts'

/** Threads of a cluster, with fake timers. */
class Threads {
  readonly listeners: BroadcastListener[] = []
  /** The nodes whose reports are lost. */
  readonly silent = new Set<string>()
  readonly #t: TestContext
  #nowMs = 0

  constructor(t: TestContext) {
    this.#t = t
    t.mock.timers.enable({ apis: ['setTimeout'] })
  }

  add(nodeId: string): SubscriberCounts {
    const broadcasts = {
      listen: (_kind: number, listener: BroadcastListener) => this.listeners.push(listener),
      send: (_kind: number, message: Parts) => {
        if (!this.silent.has(nodeId)) for (const listener of this.listeners) listener(message)
      },
    }
    return new SubscriberCounts({
      broadcasts,
      nodeId,
      cluster: {},
      clusterVersion: () => supportedVersions.newest,
      clock: { monotonicMs: () => this.#nowMs },
      pauses: { awakeAt: (nowMs: number) => nowMs },
    } as unknown as Services)
  }

  pass(durationMs: number): void {
    for (let leftMs = durationMs; leftMs > 0; leftMs -= 50) {
      this.#nowMs += 50
      this.#t.mock.timers.tick(50)
    }
  }
}

test('Subscriber counts: follow changes, and tell the own node from the others', (t) => {
  const threads = new Threads(t)
  const [a, sibling, b] = [threads.add('a'), threads.add('a'), threads.add('b')]
  const name = 'a b\n\xff'
  sibling.set(Kind.channel, name, 1)
  b.set(Kind.channel, name, 2)
  b.set(Kind.pattern, 'a*', 4)
  b.set(Kind.shardChannel, name, 8)
  threads.pass(50)
  assert.deepEqual([a.ofOtherNodes(Kind.channel, name), a.ofAllNodes(Kind.channel, name)], [6, 7])
  assert.equal(a.ofOtherNodes(Kind.shardChannel, name), 8)
  b.set(Kind.pattern, 'a*', 0)
  threads.pass(50)
  for (const parts of [[], ['all'], ['all c c 1', '9 1 x', 'x']]) threads.listeners[0]!(parts.map(toBytes))
  assert.equal(a.ofOtherNodes(Kind.channel, name), 2)
})

test('Subscriber counts: recover from a lost report, a late start and a silent node', (t) => {
  const threads = new Threads(t)
  const [a, b] = [threads.add('a'), threads.add('b')]
  const countAfter = (durationMs: number, thread = a): number | undefined => {
    threads.pass(durationMs)
    return thread.ofOtherNodes(Kind.channel, 'c')
  }
  b.set(Kind.channel, 'c', 1)
  assert.equal(countAfter(3 * silenceMsMax), 1)
  threads.silent.add('b')
  b.set(Kind.channel, 'c', 2)
  assert.equal(countAfter(50), 1)
  threads.silent.clear()
  assert.equal(countAfter(2 * heartbeatMs), 2)
  assert.equal(countAfter(2 * heartbeatMs, threads.add('late')), 2)
  threads.silent.add('b')
  assert.equal(countAfter(silenceMsMax + 50), 0)
  threads.silent.clear()
  assert.equal(countAfter(2 * heartbeatMs), 2)
})

test('Subscriber counts: are unknown beyond their bounds, and known again below them (slow)', (t) => {
  const threads = new Threads(t)
  const a = threads.add('a')
  const names = Array.from({ length: reportBytesMax / RedisLimits.channelBytesMax }, (_, index) =>
    `${index}`.padEnd(RedisLimits.channelBytesMax, 'c'),
  )
  const patterns = ['a', 'b', 'c', 'd', 'e'].map((letter) => `*${letter.repeat(1000)}`)
  // One report is too large, three fill the receiver, and two have too many patterns together.
  for (const [kind, own, count] of [
    [Kind.channel, names, 1],
    [Kind.channel, names.slice(0, 0.9 * names.length), 3],
    [Kind.pattern, patterns, 2],
  ] as const) {
    const sources = Array.from({ length: count }, () => threads.add('b'))
    const setAll = (subscribers: number): void => {
      for (const source of sources) for (const name of own) source.set(kind, name, subscribers)
    }
    for (const source of sources) source.set(Kind.channel, `${count}`, 1)
    setAll(1)
    threads.pass(50)
    assert.equal(a.ofOtherNodes(Kind.channel, `${count}`), undefined)
    setAll(0)
    threads.pass(recountMs + 2 * heartbeatMs)
    assert.equal(a.ofOtherNodes(Kind.channel, `${count}`), count)
  }
})
