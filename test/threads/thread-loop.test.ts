/** ThreadLoop runs while there is work, sleeps without work, and wakes by the bell. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as delay, setImmediate as nextIteration } from 'node:timers/promises'
import { ThreadLimits } from '../../src/config.ts'
import { FrameKind } from '../../src/engine/frames/frame.ts'
import { createBellPorts, Doorbell } from '../../src/threads/doorbell.ts'
import { createRing } from '../../src/threads/ring/ring-buffer.ts'
import { ThreadLinks, threadOfShard } from '../../src/threads/thread-links.ts'
import { ThreadLoop } from '../../src/threads/thread-loop.ts'
import { until } from '../support/wait.ts'

/** A worker driven by a ThreadLoop, and a front end driven by the test. */
class Fixture implements Disposable {
  readonly frontBell = new Doorbell()
  readonly workerBell = new Doorbell()
  readonly front: ThreadLinks
  readonly worker: ThreadLinks
  readonly loop: ThreadLoop
  commands = 0
  /** Number of iterations that report work although no message came. */
  busyIterations = 0
  /** While true, iterations report that the messages in the ring buffers must wait. */
  isBlocked = false
  /** Runs between the drain of an iteration and its end, as another thread might. */
  behindDrain: () => void = () => {}

  constructor() {
    this.frontBell.onWake(() => {})
    this.front = new ThreadLinks(1, this.frontBell, () => true)
    this.worker = new ThreadLinks(1, this.workerBell, () => true)
    this.loop = new ThreadLoop(this.worker, this.workerBell, () => {
      const messages = this.worker.drain(() => !this.isBlocked)
      this.behindDrain()
      if (this.busyIterations > 0) this.busyIterations--
      if (this.isBlocked) return 'blocked'
      if (this.busyIterations > 0) return 'unfinished'
      return messages > 0 ? 'worked' : 'idle'
    })
    this.front.handle(
      () => {},
      () => {},
      () => {},
    )
    this.worker.handle(
      () => this.commands++,
      () => {},
      this.loop.schedule,
    )
    const there = createRing(ThreadLimits.ringBytes)
    const back = createRing(ThreadLimits.ringBytes)
    const [portOfFront, portOfWorker] = createBellPorts()
    this.front.connect({ peer: threadOfShard(0), outgoing: there, incoming: back, port: portOfFront })
    this.worker.connect({ peer: 0, outgoing: back, incoming: there, port: portOfWorker })
  }

  send(): void {
    const target = this.front.begin(0, 16)!
    target.i32[target.start >>> 2] = FrameKind.write
    this.front.commit(0)
    this.front.publish()
  }

  /** Resolves when the loop takes no more iterations although the event loop continues. */
  async asleep(): Promise<void> {
    for (let quiet = 0; quiet < 50; ) {
      const before = this.loop.iterations
      await nextIteration()
      quiet = this.loop.iterations === before ? quiet + 1 : 0
    }
  }

  [Symbol.dispose](): void {
    this.loop.stop()
    this.frontBell[Symbol.dispose]()
    this.workerBell[Symbol.dispose]()
  }
}

test('ThreadLoop sleeps without work and wakes for a message', async () => {
  using fixture = new Fixture()
  fixture.loop.schedule()
  await fixture.asleep()
  const iterations = fixture.loop.iterations
  assert.ok(iterations >= 1)
  fixture.send()
  assert.equal(fixture.frontBell.bellsRung, 1, 'A sleeping loop is woken')
  await until('the message wakes the loop', () => fixture.commands === 1)
  assert.ok(fixture.loop.iterations > iterations)
  await fixture.asleep()
  fixture.send()
  assert.equal(fixture.frontBell.bellsRung, 2)
  await until('the next message wakes it, too', () => fixture.commands === 2)
})

test('ThreadLoop takes one iteration for a message after a long sleep, also if it responds', async () => {
  using fixture = new Fixture()
  fixture.behindDrain = fixture.loop.publishSoon
  fixture.loop.schedule()
  await fixture.asleep()
  await delay(5)
  const { iterations } = fixture.loop
  fixture.send()
  await until('the message wakes the loop', () => fixture.commands === 1)
  await fixture.asleep()
  assert.equal(fixture.loop.iterations, iterations + 1)
})

test('ThreadLoop keeps running without a bell while there is work', async () => {
  using fixture = new Fixture()
  fixture.busyIterations = 100
  fixture.loop.schedule()
  fixture.loop.schedule()
  await until('the work is done', () => fixture.busyIterations === 0)
  assert.ok(fixture.loop.iterations >= 100)
  assert.equal(fixture.workerBell.bellsHeard, 0)
})

test('ThreadLoop loses no message that arrives while it falls asleep', async () => {
  using fixture = new Fixture()
  fixture.loop.schedule()
  for (let sent = 1; sent <= 2000; sent++) {
    fixture.send()
    // Wait for 0 to 4 iterations of the event loop, to send before and after the loop falls asleep.
    for (let wait = sent % 5; wait > 0; wait--) await nextIteration()
  }
  await fixture.asleep()
  assert.equal(fixture.commands, 2000)
})

test('ThreadLoop stays awake for a message that arrives after the drain of an idle iteration', {
  timeout: 60_000,
}, async () => {
  using fixture = new Fixture()
  fixture.behindDrain = () => {
    fixture.behindDrain = () => {}
    fixture.send()
  }
  fixture.loop.schedule()
  await fixture.asleep()
  assert.equal(fixture.commands, 1)
  assert.equal(fixture.frontBell.bellsRung, 0)
})

test('ThreadLoop.stop() ends all iterations, even after a pending bell', async () => {
  using fixture = new Fixture()
  fixture.loop.schedule()
  await fixture.asleep()
  fixture.send()
  fixture.loop.stop()
  const { iterations } = fixture.loop
  for (let round = 0; round < 50; round++) await nextIteration()
  fixture.loop.schedule()
  await nextIteration()
  assert.equal(fixture.loop.iterations, iterations)
  assert.equal(fixture.commands, 0)
})

test('ThreadLoop yields while it is held up, retries shortly and then takes waiting messages', async () => {
  using fixture = new Fixture()
  fixture.isBlocked = true
  fixture.loop.schedule()
  await nextIteration()
  fixture.send()
  const before = fixture.loop.iterations
  const startMs = performance.now()
  const passedMs = (): number => performance.now() - startMs
  // A busy machine gets fewer iterations done.
  while (passedMs() < 30 || (fixture.loop.iterations - before < 5 && passedMs() < 10_000)) await nextIteration()
  const iterations = fixture.loop.iterations - before
  assert.ok(iterations >= 5 && iterations <= passedMs() + 10, `${iterations} iterations in ${passedMs()} ms`)
  assert.equal(fixture.commands, 0)
  fixture.isBlocked = false
  for (let waits = 0; fixture.commands === 0; waits++) {
    assert.ok(waits < 1e6, 'The waiting messages are processed')
    await nextIteration()
  }
  await fixture.asleep()
  // A scheduled iteration does not wait for the retry delay.
  fixture.isBlocked = true
  fixture.loop.schedule()
  await nextIteration()
  const held = fixture.loop.iterations
  fixture.loop.schedule()
  await nextIteration()
  assert.ok(fixture.loop.iterations > held)
})
