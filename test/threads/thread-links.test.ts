/**
 * ThreadLinks between peers: frames, responses, bells and limits. Both ends live on this thread,
 * which makes no difference to the ring buffers.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate as nextIteration } from 'node:timers/promises'
import { ThreadLimits } from '../../src/config.ts'
import { FrameKind } from '../../src/engine/frames/frame.ts'
import { createBellPorts, Doorbell } from '../../src/threads/doorbell.ts'
import { createRing } from '../../src/threads/ring/ring-buffer.ts'
import { type Link, ThreadLinks, threadOfShard } from '../../src/threads/thread-links.ts'
import { until } from '../support/wait.ts'

type Received = { readonly from: number; readonly kind: number; readonly payload: number }

class End implements Disposable {
  readonly bell = new Doorbell()
  readonly links: ThreadLinks
  readonly commands: Received[] = []
  readonly responses: Received[] = []
  sends = 0
  heard = 0
  isShardUp = true

  constructor(shards = 1) {
    this.bell.onWake(() => this.heard++)
    this.links = new ThreadLinks(shards, this.bell, () => this.isShardUp)
    this.links.handle(
      (from, u8, i32, start) => this.commands.push({ from, kind: u8[start]!, payload: i32[(start >>> 2) + 1]! }),
      (u8, i32, start) => this.responses.push({ from: -1, kind: u8[start]!, payload: i32[(start >>> 2) + 1]! }),
      () => this.sends++,
    )
  }

  [Symbol.dispose](): void {
    this.bell[Symbol.dispose]()
  }
}

/** A front end (thread 0) and the worker of shard 0 (thread 1). */
function connectedPair(): { readonly front: End; readonly worker: End } & Disposable {
  const front = new End()
  const worker = new End()
  connect(front, worker)
  return {
    front,
    worker,
    [Symbol.dispose]: () => {
      front[Symbol.dispose]()
      worker[Symbol.dispose]()
    },
  }
}

function connect(front: End, worker: End): void {
  const toWorker = createRing(ThreadLimits.ringBytes)
  const toFront = createRing(ThreadLimits.ringBytes)
  const [portOfFront, portOfWorker] = createBellPorts()
  front.links.connect({ peer: threadOfShard(0), outgoing: toWorker, incoming: toFront, port: portOfFront })
  worker.links.connect({ peer: 0, outgoing: toFront, incoming: toWorker, port: portOfWorker })
}

function send(end: End, payload: number, bytes = 16, kind: number = FrameKind.write): boolean {
  const target = end.links.begin(0, bytes)
  if (target === undefined) return false
  target.i32[target.start >>> 2] = kind
  target.i32[(target.start >>> 2) + 1] = payload
  end.links.commit(0)
  return true
}

function respond(end: End, thread: number, payload: number): boolean {
  const target = end.links.beginResponse(thread, 16)
  if (target === undefined) return false
  target.i32[target.start >>> 2] = FrameKind.response
  target.i32[(target.start >>> 2) + 1] = payload
  end.links.commitResponse(thread)
  return true
}

const always = (): boolean => true

/** Connects another thread, numbered `thread`, to `worker`. */
function connectFurther(worker: End, thread: number): End {
  const end = new End()
  const toWorker = createRing(ThreadLimits.ringBytes)
  const fromWorker = createRing(ThreadLimits.ringBytes)
  const [portOfEnd, portOfWorker] = createBellPorts()
  end.links.connect({ peer: threadOfShard(0), outgoing: toWorker, incoming: fromWorker, port: portOfEnd })
  worker.links.connect({ peer: thread, outgoing: fromWorker, incoming: toWorker, port: portOfWorker })
  return end
}

test('ThreadLinks carries commands to a shard and responses back, in order', () => {
  using pair = connectedPair()
  const { front, worker } = pair
  for (let payload = 0; payload < 100; payload++) assert.ok(send(front, payload))
  front.links.publish()
  assert.equal(worker.links.drain(always), 100)
  assert.deepEqual(
    worker.commands,
    Array.from({ length: 100 }, (_, payload) => ({ from: 0, kind: FrameKind.write, payload })),
  )
  for (const { from, payload } of worker.commands) assert.ok(respond(worker, from, payload + 1000))
  worker.links.publish()
  assert.equal(front.links.drain(always), 100)
  assert.deepEqual(
    front.responses.map(({ payload }) => payload),
    Array.from({ length: 100 }, (_, payload) => payload + 1000),
  )
  assert.equal(front.commands.length, 0)
})

test('ThreadLinks makes messages visible at publish(), or earlier in groups of sixteen', () => {
  using pair = connectedPair()
  const { front, worker } = pair
  for (let payload = 0; payload < 15; payload++) send(front, payload)
  assert.equal(worker.links.drain(always), 0)
  send(front, 15)
  assert.equal(worker.links.drain(always), 16)
  for (let payload = 0; payload < 40; payload++) send(front, payload)
  assert.equal(worker.links.drain(always), 32)
  front.links.publish()
  assert.equal(worker.links.drain(always), 8)
  for (const { payload } of worker.commands.slice(0, 17)) respond(worker, 0, payload)
  assert.equal(front.links.drain(always), 16)
  worker.links.publish()
  assert.equal(front.links.drain(always), 1)
})

test('ThreadLinks wakes a sleeping peer once for the first visible messages', () => {
  using pair = connectedPair()
  const { front, worker } = pair
  assert.ok(worker.links.prepareSleep())
  for (let payload = 0; payload < 15; payload++) send(front, payload)
  assert.equal(front.bell.bellsRung, 0)
  send(front, 15)
  assert.equal(front.bell.bellsRung, 1)
  for (let payload = 0; payload < 40; payload++) send(front, payload)
  assert.equal(front.bell.bellsRung, 1, 'Once is enough')
})

test('ThreadLinks signals once per publish() that messages are waiting', () => {
  using pair = connectedPair()
  const { front } = pair
  send(front, 1)
  send(front, 2)
  assert.equal(front.sends, 1)
  front.links.publish()
  send(front, 3)
  assert.equal(front.sends, 2)
})

test('ThreadLinks delivers frames that a thread sends to itself', () => {
  using end = new End()
  const ring = createRing(ThreadLimits.ringBytes)
  const link: Link = { peer: threadOfShard(0), outgoing: ring, incoming: ring, port: undefined }
  end.links.connect(link)
  assert.ok(send(end, 7))
  end.links.publish()
  assert.equal(end.links.drain(always), 1)
  assert.deepEqual(end.commands, [{ from: 1, kind: FrameKind.write, payload: 7 }])
  assert.ok(respond(end, 1, 8))
  end.links.publish()
  assert.equal(end.links.drain(always), 1)
  assert.equal(end.responses[0]!.payload, 8)
})

test('ThreadLinks rings only the bell of a sleeping peer', async () => {
  using pair = connectedPair()
  const { front, worker } = pair
  send(front, 1)
  front.links.publish()
  await nextIteration()
  assert.equal(front.bell.bellsRung, 0)
  assert.equal(worker.links.prepareSleep(), false, 'A thread does not sleep while a message waits')
  worker.links.drain(always)
  assert.equal(worker.links.prepareSleep(), true)
  send(front, 2)
  send(front, 3)
  assert.equal(front.bell.bellsRung, 0)
  front.links.publish()
  assert.equal(front.bell.bellsRung, 1)
  await until('the bell is heard', () => worker.heard > 0)
  worker.links.awake()
  assert.equal(worker.links.drain(always), 2)
  send(front, 4)
  front.links.publish()
  assert.equal(front.bell.bellsRung, 1)
})

test('ThreadLinks.drain() stops between ring buffers when it may not continue', () => {
  using pair = connectedPair()
  const { front, worker } = pair
  send(front, 1)
  front.links.publish()
  assert.equal(
    worker.links.drain(() => false),
    0,
  )
  assert.equal(worker.links.drain(always), 1)
})

test('ThreadLinks refuses frames while ring buffer and outbox are full and accepts them afterwards', () => {
  using pair = connectedPair()
  const { front, worker } = pair
  const bytes = 1024 * 1024
  let sent = 0
  while (send(front, sent, bytes)) {
    sent++
    assert.ok(sent < 100, 'The outbox is not bounded')
  }
  assert.ok(sent * bytes <= ThreadLimits.ringBytes + ThreadLimits.ringOutboxBytesMax + 2 * bytes)
  assert.ok(sent * bytes >= ThreadLimits.ringOutboxBytesMax - 2 * bytes)
  let received = 0
  for (let rounds = 0; received < sent; rounds++) {
    front.links.publish()
    received += worker.links.drain(always)
    assert.ok(rounds < 10_000, `Only ${received} of ${sent} came through`)
  }
  assert.deepEqual(
    worker.commands.map(({ payload }) => payload),
    Array.from({ length: sent }, (_, index) => index),
  )
  assert.ok(send(front, 0, bytes))
})

test('ThreadLinks.begin() and isUp() detect a shard that is down or disconnected', () => {
  using pair = connectedPair()
  const { front, worker } = pair
  assert.equal(front.links.isUp(0), true)
  front.isShardUp = false
  assert.equal(front.links.isUp(0), false)
  front.isShardUp = true
  front.links.disconnect(threadOfShard(0))
  front.links.disconnect(threadOfShard(0))
  assert.equal(front.links.isUp(0), false)
  assert.equal(send(front, 1), false)
  assert.equal(worker.links.droppedResponses, 0)
  worker.links.disconnect(0)
  assert.equal(respond(worker, 0, 1), false)
  assert.equal(worker.links.droppedResponses, 1)
})

test('ThreadLinks.connect() to a restarted peer drops messages for the old one', () => {
  using pair = connectedPair()
  const { front, worker } = pair
  send(front, 1)
  front.links.publish()
  using second = new End()
  connect(front, second)
  send(front, 2)
  front.links.publish()
  assert.equal(second.links.drain(always), 1)
  assert.deepEqual(
    second.commands.map(({ payload }) => payload),
    [2],
  )
  assert.equal(worker.links.drain(always), 1)
})

test('ThreadLinks drops responses to a peer that has restarted', () => {
  using pair = connectedPair()
  const { front, worker } = pair
  send(front, 1)
  front.links.publish()
  worker.links.drain(always)
  using successor = new End()
  connect(successor, worker)
  send(successor, 2)
  successor.links.publish()
  worker.links.drain(always)
  const [before, after] = worker.commands
  assert.equal(respond(worker, before!.from, 1001), false)
  assert.equal(worker.links.droppedResponses, 1)
  assert.ok(respond(worker, after!.from, 1002))
  worker.links.publish()
  successor.links.drain(always)
  assert.deepEqual(
    successor.responses.map(({ payload }) => payload),
    [1002],
  )
})

test('ThreadLinks.drain() stops at its time limit, and the next call starts with another ring buffer', () => {
  using pair = connectedPair()
  const { front, worker } = pair
  using further = connectFurther(worker, 7)
  for (const end of [front, further]) {
    for (let payload = 0; payload < 150; payload++) assert.ok(send(end, payload))
    end.links.publish()
  }
  const seen: number[] = []
  for (let drains = 0; drains < 6; drains++) {
    const before = worker.commands.length
    const taken = worker.links.drain(always, 0)
    const portion = worker.commands.slice(before)
    assert.equal(portion.length, taken)
    assert.equal(new Set(portion.map(({ from }) => from)).size, 1)
    assert.ok(taken > 0 && taken < 100, `One portion, not ${taken}`)
    seen.push(portion[0]!.from)
  }
  assert.deepEqual(seen.slice(0, 2).sort(), [0, 7])
  assert.equal(worker.commands.length, 300)
  for (const from of [0, 7]) {
    const payloads = worker.commands.filter((command) => command.from === from).map(({ payload }) => payload)
    assert.deepEqual(
      payloads,
      Array.from({ length: 150 }, (_, payload) => payload),
    )
  }
})

test('ThreadLinks.drain() checks its time limit after each step', () => {
  using pair = connectedPair()
  const { front, worker } = pair
  for (let payload = 0; payload < 3; payload++) assert.ok(send(front, payload, 16, FrameKind.step))
  front.links.publish()
  assert.deepEqual([worker.links.drain(always, 0), worker.links.drain(always)], [1, 2])
})
