import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { SunwiseError } from '../../src/base/errors.ts'
import { Channel } from '../../src/cluster/replica/peer-network.ts'
import { ThreadLimits } from '../../src/config.ts'
import { textOf, toBytes } from '../../src/model/redis/binary-text.ts'
import { BroadcastKind } from '../../src/server/broadcasts.ts'
import {
  type BroadcastPeers,
  broadcastHopMs,
  broadcastsWaitingMax,
  createBroadcastMemory,
  droppedBroadcastsOf,
  ThreadBroadcasts,
} from '../../src/threads/thread-broadcasts.ts'

/** Members a, b and c, each with a node thread and two workers. Threads are named like `b1`. */
class Cluster {
  readonly threads = new Map<string, ThreadBroadcasts>()
  readonly memories = new Map(['a', 'b', 'c'].map((member) => [member, createBroadcastMemory()]))
  /** Threads and members that get nothing, that seem down, and whose queue is long. */
  readonly silent = new Set<string>()
  readonly down = new Set<string>()
  readonly behind = new Set<string>()
  behindBytes = ThreadLimits.ringOutboxBytesMax / 2 + 1
  /** The threads that got a packet, and the messages that listeners got. */
  readonly reached = new Set<string>()
  readonly heard: string[] = []
  readonly #inFlight: (() => void)[] = []

  constructor() {
    for (const member of this.memories.keys()) for (const thread of [0, 1, 2]) this.start(member, thread)
  }

  start(member: string, thread: number): void {
    const queueBytesOf = (name: string): number => (this.behind.has(name) ? this.behindBytes : 0)
    let u8 = new Uint8Array(0)
    const beginTo = (_: number, bytes: number) => {
      u8 = new Uint8Array(8 + bytes)
      return { u8, i32: new Int32Array(u8.buffer), start: 8 }
    }
    const commitTo = (to: number): void => {
      const frame = u8
      this.#post(member + to, () => {
        this.threads.get(member + to)!.receive(thread, frame, 8, frame.length - 8)
        // The ring buffer reuses this memory.
        frame.fill(0)
      })
    }
    const others = [...this.memories.keys()].filter((other) => other !== member)
    const peers: BroadcastPeers = {
      members: () => others.map((address) => ({ address, isAlive: !this.down.has(address) })),
      queueBytesOf,
      send: (address, packet) => {
        this.#post(address, () => this.threads.get(`${address}0`)!.receivePeer(member, packet))
        return true
      },
    }
    const broadcasts = new ThreadBroadcasts({
      peers: thread === 0 ? peers : undefined,
      thread,
      shards: 2,
      isMember: true,
      memory: this.memories.get(member)!,
      links: {
        beginTo,
        commitTo,
        beginResponse: beginTo,
        commitResponse: commitTo,
        queueBytesOf: (to) => queueBytesOf(member + to),
      },
    })
    this.threads.set(member + thread, broadcasts)
  }

  /** Each of these threads responds with its name. */
  listen(...names: string[]): void {
    for (const name of names) {
      this.threads.get(name)!.listen(BroadcastKind.pubsub, (message) => {
        this.heard.push(`${name} ${message.map(textOf).join()}`)
        return [toBytes(name)]
      })
    }
  }

  send(from: string, awaited: 'node' | 'cluster', ...texts: string[]) {
    const outcome: { error?: SunwiseError | undefined; responses?: string[] | undefined } = {}
    this.threads.get(from)!.send(BroadcastKind.pubsub, texts.map(toBytes), awaited, (error, parts) => {
      outcome.error = error
      outcome.responses = parts?.map(textOf).sort()
    })
    return outcome
  }

  run(): void {
    while (this.#inFlight.length > 0) this.#inFlight.shift()!()
  }

  #post(to: string, deliver: () => void): void {
    this.reached.add(to)
    if (!this.silent.has(to)) this.#inFlight.push(deliver)
  }
}

test('every listener gets each message once and in order, and other workers get nothing', () => {
  const cluster = new Cluster()
  const listeners = ['a1', 'a2', 'b0', 'c2']
  cluster.listen(...listeners)
  const first = cluster.send('a1', 'node', 'one', '')
  const second = cluster.send('a1', 'cluster', 'two')
  cluster.run()
  for (const name of listeners) {
    const heard = cluster.heard.filter((line) => line.startsWith(name))
    assert.deepEqual(heard, [`${name} one,`, `${name} two`])
  }
  assert.deepEqual(first.responses, ['a1', 'a2'])
  assert.deepEqual(second.responses, listeners)
  assert.deepEqual(
    ['b1', 'b2', 'c1'].filter((name) => cluster.reached.has(name)),
    [],
  )
})

test('a thread gets only the messages of the kinds that it listens to', () => {
  const cluster = new Cluster()
  cluster.listen('a1', 'a2', 'b1')
  for (const name of ['a2', 'b1', 'b2'])
    cluster.threads.get(name)!.listen(BroadcastKind.scripts, () => [toBytes('other')])
  cluster.threads.get('b1')!.listen(BroadcastKind.scripts, undefined)
  const outcome = cluster.send('a1', 'cluster', 'x')
  cluster.run()
  assert.deepEqual(outcome.responses, ['a1', 'a2', 'b1'])
  assert.equal(cluster.reached.has('b2'), false)
})

test('a sender waits for no other thread unless one of its node listens', () => {
  const cluster = new Cluster()
  cluster.listen('a1', 'a2', 'b1')
  cluster.start('a', 2)
  assert.deepEqual(cluster.send('a1', 'node', 'x').responses, ['a1'])
})

test('a silent thread or member is left out, and hides no other response', (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] })
  const cluster = new Cluster()
  cluster.listen('a2', 'b1', 'b2', 'c1')
  cluster.silent.add('b2').add('c')
  const outcome = cluster.send('a1', 'cluster', 'x')
  for (let hop = 0; hop < 2; hop++) {
    cluster.run()
    assert.equal(outcome.responses, undefined)
    t.mock.timers.tick(broadcastHopMs)
  }
  cluster.run()
  assert.deepEqual(outcome.responses, ['a2', 'b1'])
})

test('a member that seems down gets messages, but is not waited for', () => {
  const cluster = new Cluster()
  cluster.listen('b1', 'c1')
  cluster.down.add('c')
  cluster.send('a0', 'node', 'x')
  cluster.run()
  assert.deepEqual(cluster.heard, ['b1 x', 'c1 x'])
  cluster.silent.add('c')
  const outcome = cluster.send('a0', 'cluster', 'y')
  cluster.run()
  assert.deepEqual(outcome.responses, ['b1'])
})

test('messages to a thread or member with a long queue are dropped and counted', () => {
  const cluster = new Cluster()
  cluster.listen('a2', 'b1', 'c1')
  cluster.behind.add('a2').add('b')
  const outcome = cluster.send('a1', 'cluster', 'x')
  cluster.run()
  assert.deepEqual(outcome.responses, ['c1'])
  assert.deepEqual(cluster.heard, ['c1 x'])
  assert.equal(droppedBroadcastsOf(cluster.memories.get('a')!), 2)
})

test('a message that its sender waits for reaches a thread behind much data', () => {
  const cluster = new Cluster()
  cluster.listen('a2', 'b1')
  cluster.behindBytes = ThreadLimits.broadcastQueueBytesMax + 1
  cluster.behind.add('a1').add('a2').add('b')
  const outcome = cluster.send('a1', 'node', 'x')
  cluster.run()
  assert.deepEqual([outcome.responses, cluster.heard], [['a2'], ['a2 x']])
})

test('a message or responses beyond the limit fail', () => {
  const cluster = new Cluster()
  const half = new Uint8Array(ThreadLimits.broadcastBytesMax / 2)
  for (const name of ['b1', 'b2']) cluster.threads.get(name)!.listen(BroadcastKind.pubsub, () => [half])
  const outcome = cluster.send('a1', 'cluster', 'x')
  cluster.run()
  assert.equal(outcome.error?.code, 'RESPONSE_LIMIT')
  assert.equal(cluster.send('a1', 'node', 'x'.repeat(ThreadLimits.broadcastBytesMax)).error?.code, 'REQUEST_TOO_LARGE')
})

test('a thread refuses messages while too many wait (slow)', (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] })
  const cluster = new Cluster()
  cluster.listen('a2')
  cluster.silent.add('a2').add('a0')
  for (let count = 0; count < broadcastsWaitingMax; count++) cluster.send('a1', 'node')
  assert.equal(cluster.send('a1', 'node').error?.code, 'OVERLOADED')
  t.mock.timers.tick(broadcastHopMs)
  assert.equal(cluster.send('a1', 'node').error, undefined)
})

test('members exchange these bytes, and drop a message that is cut off', () => {
  const cluster = new Cluster()
  const kind = [1, 0, 0, 0, BroadcastKind.pubsub]
  const message = Uint8Array.of(Channel.broadcast, 2, 0, 0, 0, 0, 2, 0, 0, 0, ...kind, 2, 0, 0, 0, 0x68, 0x69)
  const node = cluster.threads.get('a0')!
  cluster.listen('a0')
  for (let length = 1; length <= message.length; length++) node.receivePeer('b', message.subarray(0, length))
  assert.deepEqual(cluster.heard, ['a0 hi'])
  assert.equal(droppedBroadcastsOf(cluster.memories.get('a')!), message.length - 1)
})
