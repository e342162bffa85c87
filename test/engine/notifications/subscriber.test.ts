import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { decodeNotificationMessage } from '../../../src/engine/notifications/notification-messages.ts'
import { NotificationPublisher } from '../../../src/engine/notifications/publisher.ts'
import { NotificationSubscriber } from '../../../src/engine/notifications/subscriber.ts'
import type { NotificationListener, Topic } from '../../../src/engine/notifications/topic.ts'
import { TopicTable } from '../../../src/engine/notifications/topic-table.ts'
import { EventQueue } from '../../sim/cluster/event-queue.ts'
import { toBytes } from '../../support/bytes.ts'

/** A subscriber and two publishers, with links that may lose, repeat and reorder messages. */
class Fixture {
  readonly events = new EventQueue()
  readonly random: SeededRandom
  readonly tables: TopicTable[] = []
  readonly subscriber: NotificationSubscriber<number>
  readonly cut = new Set<number>()
  isLossy = false
  ticksSubscriber = true
  readonly #publishers: NotificationPublisher<string>[] = []
  readonly #common = {
    clock: { monotonicMs: () => this.events.nowMs },
    later: (run: () => void) => this.events.after(0, run),
  }

  constructor(seed: string) {
    this.random = new SeededRandom(seed)
    this.subscriber = new NotificationSubscriber({
      ...this.#common,
      random: this.random,
      peersOf: () => [0, 1],
      isAlive: () => true,
      send: (peer, bytes) =>
        this.#send(peer, () => this.#publishers[peer]!.receive('one', decodeNotificationMessage(bytes)!)),
    })
    for (const peer of [0, 1]) this.restart(peer)
  }

  restart(peer: number): void {
    const source = new TopicTable()
    this.tables[peer] = source
    this.#publishers[peer] = new NotificationPublisher({
      ...this.#common,
      source,
      send: (_to, bytes) => this.#send(peer, () => this.subscriber.receive(decodeNotificationMessage(bytes)!)),
    })
  }

  #send(peer: number, deliver: () => void): void {
    if (this.cut.has(peer)) return
    if (!this.isLossy) return this.events.after(1 + 10 * peer, deliver)
    for (let copies = this.random.pick([0, 1, 1, 1, 1, 2]); copies > 0; copies--)
      this.events.after(this.random.pick([1, 1, 1, 30]), deliver)
  }

  pass(durationMs: number): void {
    for (const endMs = this.events.nowMs + durationMs; this.events.nowMs < endMs; ) {
      const tickMs = Math.min(endMs, this.events.nowMs + 100)
      while (this.events.step(tickMs));
      this.events.nowMs = tickMs
      if (this.ticksSubscriber) this.subscriber.tick()
      for (const publisher of this.#publishers) publisher.tick()
    }
  }

  listen(key: string) {
    const topic: Topic = { bucketId: 1, key, isPrefix: true }
    const calls: string[] = []
    const listener: NotificationListener = { changed: (each) => calls.push(each), reset: () => calls.push('reset') }
    this.subscriber.subscribe(topic, listener)
    return { key, calls, stop: () => this.subscriber.unsubscribe(topic, listener) }
  }

  change(peer: number, key: string): void {
    this.tables[peer]!.changed(1, toBytes(key), 0, key.length)
  }
}

test('Subscriber: every change is followed by its notification or by a reset, whatever the links lose (slow)', () => {
  for (let seed = 0; seed < 100; seed++) {
    const fixture = new Fixture(`notifications ${seed}`)
    const { random } = fixture
    const listeners: (ReturnType<Fixture['listen']> & { owed: Set<string> })[] = []
    const settle = (): void => {
      for (const { calls, owed } of listeners)
        for (const call of calls.splice(0)) call === 'reset' ? owed.clear() : owed.delete(call)
    }
    fixture.isLossy = true
    for (let step = 0; step < 60; step++) {
      const [peer, key] = [random.below(2), random.pick(['a1', 'a2', 'b1'])]
      if (random.chance(1, 6))
        listeners.push({ ...fixture.listen(random.pick(['', 'a', 'b'])), owed: new Set(['start']) })
      if (random.chance(1, 12)) listeners.splice(random.below(listeners.length + 1), 1)[0]?.stop()
      if (random.chance(1, 30)) fixture.restart(peer)
      fixture.pass(random.pick([1, 5, 300]))
      settle()
      for (const { key: prefix, owed } of listeners) if (key.startsWith(prefix)) owed.add(key)
      fixture.change(peer, key)
    }
    fixture.pass(50)
    fixture.isLossy = false
    fixture.pass(4000)
    settle()
    for (const { owed } of listeners) assert.deepEqual([...owed], [], `seed ${seed}`)
    for (const { stop } of listeners) stop()
    fixture.pass(11_000)
    assert.ok(
      fixture.tables.every(({ isEmpty }) => isEmpty),
      `seed ${seed}`,
    )
  }
})

test('Subscriber: a topic gets one reset, when all publishers have it, and then none without a fault', () => {
  const fixture = new Fixture('calm')
  const { calls } = fixture.listen('a')
  fixture.pass(10)
  assert.deepEqual(calls, [])
  fixture.pass(30_000)
  fixture.change(1, 'a1')
  fixture.change(0, 'b1')
  fixture.pass(100)
  assert.deepEqual(calls, ['reset', 'a1'])
  assert.deepEqual(fixture.listen('a').calls, ['reset'])
})

test('Subscriber: a publisher that falls silent causes one reset, and another when it returns', () => {
  const fixture = new Fixture('cut')
  const { calls } = fixture.listen('a')
  fixture.pass(100)
  fixture.cut.add(1)
  fixture.pass(20_000)
  assert.deepEqual(calls, ['reset', 'reset'])
  const other = fixture.listen('b')
  fixture.pass(10)
  assert.deepEqual(other.calls, ['reset'], 'A new topic does not wait for it')
  fixture.cut.clear()
  fixture.pass(2000)
  assert.deepEqual(calls, ['reset', 'reset', 'reset'])
})

test('Subscriber: thousands of topics are subscribed in several messages, and expire without renewals (slow)', () => {
  const fixture = new Fixture('many')
  const listeners = Array.from({ length: 3000 }, (_, index) => fixture.listen(`${'k'.repeat(100)}${index}/`))
  fixture.pass(500)
  assert.ok(listeners.every(({ calls }) => calls.join() === 'reset'))
  fixture.ticksSubscriber = false
  fixture.pass(11_000)
  assert.ok(fixture.tables.every(({ isEmpty }) => isEmpty))
})
