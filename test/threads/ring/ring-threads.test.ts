/**
 * The ring buffer across real threads, because the simulator cannot cover shared memory. Tests
 * content and order at every mix of speeds, threads that die in mid-stream, and lost wake-ups. A
 * lost wake-up shows as a test that hangs until its deadline.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createRing } from '../../../src/threads/ring/ring-buffer.ts'
import { RingConsumer } from '../../../src/threads/ring/ring-consumer.ts'
import { RingProducer } from '../../../src/threads/ring/ring-producer.ts'
import { reserveInRing, sendCopy } from '../../support/ring-send.ts'
import { cases, scale } from '../../tier.ts'
import type { Role, Traffic } from './ring-peer.ts'
import { CheckingConsumer, consume, Draw, defaultTraffic, messageBytesMax, Peer, pause, produce } from './ring-peer.ts'

const deadline = { timeout: 60_000 * scale }
const MiB = 1 << 20

const runs: readonly { readonly name: string; readonly capacityBytes: number; readonly traffic: Partial<Traffic> }[] = [
  { name: '10^6 messages of random lengths', capacityBytes: MiB, traffic: { messages: 1_000_000 } },
  {
    name: 'a slow consumer, so that the ring buffer is always full',
    capacityBytes: 16 * 1024,
    traffic: { messages: 100_000, consumerPauseMax: 50_000 },
  },
  {
    name: 'a slow producer, so that the consumer sleeps all the time',
    capacityBytes: 16 * 1024,
    traffic: { messages: 20_000, producerPauseMax: 50_000, burstMax: 1 },
  },
  {
    name: 'a ring buffer so small that both sleep all the time',
    capacityBytes: 256,
    traffic: { messages: 50_000, bytesMax: 56, burstMax: 4 },
  },
  {
    name: 'a small ring buffer where most messages travel in pieces',
    capacityBytes: 1024,
    traffic: { messages: 30_000, bytesMax: 1500 },
  },
  {
    name: 'messages of 16 MiB between small ones',
    capacityBytes: MiB,
    traffic: { messages: 20_000, largeEvery: 2500, largeBytes: 16 * MiB },
  },
  {
    name: 'every atomic access delayed at random',
    capacityBytes: 1024,
    traffic: { messages: 50_000, bytesMax: 120, jitterMax: 300, burstMax: 2 },
  },
  {
    name: 'every atomic access delayed at random while messages travel in pieces',
    capacityBytes: 256,
    traffic: { messages: 10_000, bytesMax: 300, jitterMax: 300, consumerPauseMax: 2_000 },
  },
]

for (const { name, capacityBytes, traffic: part } of runs) {
  for (const role of ['produce', 'consume'] as const) {
    test(`Another thread ${role}s: ${name} (slow)`, deadline, async () => {
      const traffic: Traffic = { ...defaultTraffic, ...part, seed: role === 'produce' ? 11 : 12 }
      const scaled = { ...traffic, messages: cases(traffic.messages) }
      const region = createRing(capacityBytes)
      await using peer = new Peer(role, region, scaled)
      const ours = await (role === 'produce' ? consume : produce)(region, peer.bell, scaled)
      const theirs = await peer.summary
      assert.equal(ours.messages, scaled.messages)
      assert.equal(theirs.messages, scaled.messages)
      assert.equal(theirs.bytes, ours.bytes)
      const bells = ours.rung + theirs.rung
      console.log(
        `${name}, other thread ${role}s: ${ours.bytes} bytes, ${(bells / scaled.messages).toFixed(4)} bells a message`,
      )
    })
  }
}

/** Strict alternation over two ring buffers: each side publishes a message and waits for the other one. */
async function alternate(role: Role, rounds: number, part: Partial<Traffic>): Promise<number> {
  const there = createRing(256)
  const back = createRing(256)
  const traffic = { ...defaultTraffic, ...part, messages: rounds }
  await using peer = new Peer(role, there, traffic, back)
  const producer = new RingProducer(there, { outboxBytesMax: 0, messageBytesMax: 8 })
  const consumer = new RingConsumer(back, { messageBytesMax: 8 })
  const draw = new Draw(5)
  let responded = 0
  const take = (_u8: Uint8Array, i32: Int32Array, start: number): void => {
    assert.equal(i32[start >> 2], responded++)
  }
  for (let round = 0; round < rounds; round++) {
    assert.ok(reserveInRing(producer, 8) >= 0)
    producer.i32[producer.start >> 2] = round
    producer.commit()
    if (producer.publish()) peer.bell.ring()
    if (role === 'response polled') {
      const startMs = performance.now()
      while (consumer.drain(take, 10) === 0) {
        if (performance.now() - startMs > 5_000)
          assert.fail(`round ${round}: the other thread sleeps although a message waits`)
      }
      // Aims at the moment in which the other side falls asleep.
      pause(draw.upTo(traffic.producerPauseMax))
    } else {
      while (consumer.drain(take, 10) === 0) {
        if (consumer.prepareSleep()) await peer.bell.heard()
        consumer.awake()
      }
    }
  }
  assert.equal(responded, rounds)
  return (await peer.summary).heard
}

test('No wake-up is lost in 100,000 rounds of ping-pong where both sides sleep (slow)', deadline, async () => {
  const rounds = Math.ceil(100_000 * scale)
  const startMs = performance.now()
  const wakes = await alternate('response', rounds, {})
  console.log(`both asleep: ${(((performance.now() - startMs) * 1000) / rounds).toFixed(1)} us a round, ${wakes} wakes`)
})

test('No wake-up is lost when messages arrive while the consumer falls asleep (nightly)', deadline, async () => {
  const rounds = Math.ceil(100_000 * scale)
  const wakes = await alternate('response polled', rounds, { producerPauseMax: 4_000, consumerPauseMax: 6_000 })
  console.log(`falling asleep: ${wakes} wakes in ${rounds} rounds`)
  assert.ok(wakes > 0, 'the consumer did sleep')
})

test(
  'No wake-up is lost when atomic accesses are delayed while the consumer falls asleep (nightly)',
  deadline,
  async () => {
    const rounds = Math.ceil(50_000 * scale)
    const wakes = await alternate('response polled', rounds, { producerPauseMax: 12_000, jitterMax: 3_000 })
    console.log(`falling asleep slowly: ${wakes} wakes in ${rounds} rounds`)
    assert.ok(wakes > 0, 'the consumer did sleep')
  },
)

test('A terminated producer leaves only whole messages, and a new ring buffer works (slow)', deadline, async () => {
  const draw = new Draw(9)
  let total = 0
  for (let epoch = 1; epoch <= Math.ceil(10 * scale); epoch++) {
    const traffic = {
      ...defaultTraffic,
      seed: epoch,
      messages: 1e9,
      bytesMax: 2000,
      largeEvery: 100,
      largeBytes: 200_000,
    }
    const region = createRing(64 * 1024)
    await using peer = new Peer('produce', region, traffic)
    const end = new CheckingConsumer(region, traffic)
    const enough = 1000 + draw.upTo(5000)
    while (end.messages < enough) {
      end.drain()
      if (end.consumer.mustWakeProducer()) peer.bell.ring()
      if (!end.consumer.prepareSleep()) continue
      await peer.bell.heard()
      end.consumer.awake()
    }
    let isOver = false
    const ended = peer.worker.terminate().finally(() => {
      isOver = true
    })
    // Keep draining, so that the producer dies at work and not asleep at a full ring buffer.
    while (!isOver) {
      end.drain()
      if (end.consumer.mustWakeProducer()) peer.bell.ring()
      await new Promise((resolve) => setImmediate(resolve))
    }
    await ended
    for (let before = -1; before !== end.messages; ) {
      before = end.messages
      for (let iteration = 0; iteration < 1000; iteration++) end.drain()
    }
    assert.ok(end.consumer.prepareSleep(), 'no complete message is left')
    total += end.messages
  }
  console.log(`terminated producers: ${total} whole messages`)
})

test('A terminated consumer lets the ring buffer fill up, and a new ring buffer works (slow)', deadline, async () => {
  for (let epoch = 1; epoch <= Math.ceil(5 * scale); epoch++) {
    const traffic = { ...defaultTraffic, seed: epoch, messages: 1e9 }
    const region = createRing(64 * 1024)
    await using peer = new Peer('consume', region, traffic)
    const producing = produce(region, peer.bell, { ...traffic, messages: 20_000 })
    await producing
    await peer.worker.terminate()
    const fresh = createRing(64 * 1024)
    await using successor = new Peer('consume', fresh, { ...traffic, messages: 20_000 })
    await produce(fresh, successor.bell, { ...traffic, messages: 20_000 })
    assert.equal((await successor.summary).messages, 20_000)
  }
  const region = createRing(1024)
  const producer = new RingProducer(region, { outboxBytesMax: 1024, messageBytesMax })
  while (reserveInRing(producer, 100) >= 0) producer.commit()
  assert.equal(producer.publish(), false)
  assert.ok(sendCopy(producer, new Uint8Array(100), 0, 100))
  while (sendCopy(producer, new Uint8Array(100), 0, 100)) assert.ok(producer.outboxBytes <= 1024)
})
