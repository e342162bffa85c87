/** TurnLoop runs while there is work, sleeps without work, and wakes by the bell. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createRing } from '../../../src/base/ring-buffer.ts'
import { Limits } from '../../../src/config.ts'
import { createBellPorts, Doorbell } from '../../../src/host/threads/doorbell.ts'
import { ThreadLinks, threadOfShard } from '../../../src/host/threads/thread-links.ts'
import { TurnLoop } from '../../../src/host/threads/turn-loop.ts'
import { FrameKind } from '../../../src/shard/command.ts'
import { until } from '../../wait.ts'

const turn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve))

/** A worker driven by a TurnLoop, and a front end driven by the test. */
class Rig implements Disposable {
  readonly frontBell = new Doorbell()
  readonly workerBell = new Doorbell()
  readonly front: ThreadLinks
  readonly worker: ThreadLinks
  readonly loop: TurnLoop
  commands = 0
  /** Number of turns that report work although no message came. */
  busyTurns = 0
  /** While true, turns report that the messages in the rings must wait. */
  isHeldUp = false
  /** Runs between the drain of a turn and its end, as another thread might. */
  behindDrain: () => void = () => {}

  constructor() {
    this.frontBell.onWake(() => {})
    this.front = new ThreadLinks(1, this.frontBell, () => true)
    this.worker = new ThreadLinks(1, this.workerBell, () => true)
    this.loop = new TurnLoop(this.worker, this.workerBell, () => {
      const messages = this.worker.drain(() => !this.isHeldUp)
      this.behindDrain()
      if (this.busyTurns > 0) this.busyTurns--
      if (this.isHeldUp) return 'heldUp'
      return messages > 0 || this.busyTurns > 0 ? 'worked' : 'idle'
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
    const there = createRing(Limits.ringBytes)
    const back = createRing(Limits.ringBytes)
    const [portOfFront, portOfWorker] = createBellPorts()
    this.front.connect({ peer: threadOfShard(0), outgoing: there, incoming: back, port: portOfFront })
    this.worker.connect({ peer: 0, outgoing: back, incoming: there, port: portOfWorker })
  }

  send(): void {
    const target = this.front.begin(0, 16)!
    target.i32[target.start >>> 2] = FrameKind.put
    this.front.commit(0)
    this.front.publish()
  }

  /** Resolves when the loop takes no more turns although the event loop continues. */
  async asleep(): Promise<void> {
    for (let quiet = 0; quiet < 50; ) {
      const before = this.loop.turns
      await turn()
      quiet = this.loop.turns === before ? quiet + 1 : 0
    }
  }

  [Symbol.dispose](): void {
    this.loop.stop()
    this.frontBell[Symbol.dispose]()
    this.workerBell[Symbol.dispose]()
  }
}

test('TurnLoop sleeps without work and wakes for a message', async () => {
  using rig = new Rig()
  rig.loop.schedule()
  await rig.asleep()
  const turns = rig.loop.turns
  assert.ok(turns >= 1)
  rig.send()
  assert.equal(rig.frontBell.bellsRung, 1, 'A sleeping loop is woken')
  await until('the message wakes the loop', () => rig.commands === 1)
  assert.ok(rig.loop.turns > turns)
  await rig.asleep()
  rig.send()
  assert.equal(rig.frontBell.bellsRung, 2)
  await until('the next message wakes it, too', () => rig.commands === 2)
})

test('TurnLoop keeps running without a bell while there is work', async () => {
  using rig = new Rig()
  rig.busyTurns = 100
  rig.loop.schedule()
  rig.loop.schedule()
  await until('the work is done', () => rig.busyTurns === 0)
  assert.ok(rig.loop.turns >= 100)
  assert.equal(rig.workerBell.bellsHeard, 0)
  assert.ok(rig.loop.longestTurnMs >= 0)
})

test('TurnLoop loses no message that arrives while it falls asleep', async () => {
  using rig = new Rig()
  rig.loop.schedule()
  for (let sent = 1; sent <= 2000; sent++) {
    rig.send()
    // Wait for 0 to 4 turns of the event loop, to send before and after the loop falls asleep.
    for (let wait = sent % 5; wait > 0; wait--) await turn()
  }
  await rig.asleep()
  assert.equal(rig.commands, 2000)
})

test('TurnLoop stays awake for a message that arrives after the drain of an idle turn', {
  timeout: 60_000,
}, async () => {
  using rig = new Rig()
  rig.behindDrain = () => {
    rig.behindDrain = () => {}
    rig.send()
  }
  rig.loop.schedule()
  await rig.asleep()
  assert.equal(rig.commands, 1)
  assert.equal(rig.frontBell.bellsRung, 0)
})

test('TurnLoop.stop() ends all turns, even after a pending bell', async () => {
  using rig = new Rig()
  rig.loop.schedule()
  await rig.asleep()
  rig.send()
  rig.loop.stop()
  const { turns } = rig.loop
  for (let round = 0; round < 50; round++) await turn()
  rig.loop.schedule()
  await turn()
  assert.equal(rig.loop.turns, turns)
  assert.equal(rig.commands, 0)
})

test('TurnLoop yields while it is held up, retries shortly and then takes waiting messages', async () => {
  using rig = new Rig()
  rig.isHeldUp = true
  rig.loop.schedule()
  await turn()
  rig.send()
  const before = rig.loop.turns
  const startMs = performance.now()
  const passedMs = (): number => performance.now() - startMs
  // A busy machine gets fewer turns done.
  while (passedMs() < 30 || (rig.loop.turns - before < 5 && passedMs() < 10_000)) await turn()
  const turns = rig.loop.turns - before
  assert.ok(turns >= 5 && turns <= passedMs() + 10, `${turns} turns in ${passedMs()} ms`)
  assert.equal(rig.commands, 0)
  rig.isHeldUp = false
  for (let waits = 0; rig.commands === 0; waits++) {
    assert.ok(waits < 1e6, 'The waiting messages are processed')
    await turn()
  }
  await rig.asleep()
  // A scheduled turn does not wait for the retry delay.
  rig.isHeldUp = true
  rig.loop.schedule()
  await turn()
  const held = rig.loop.turns
  rig.loop.schedule()
  await turn()
  assert.ok(rig.loop.turns > held)
})
