import assert from 'node:assert/strict'
import { EventEmitter } from 'node:events'
import { test } from 'node:test'
import { setImmediate as nextIteration } from 'node:timers/promises'
import type { Worker } from 'node:worker_threads'
import { ThreadLimits } from '../../src/config.ts'
import { ControlWord, type ShardMemory } from '../../src/engine/storage/shard-memory.ts'
import type { NodeHandlers, ToThread } from '../../src/threads/messages.ts'
import { ShardSupervisor } from '../../src/threads/shard-supervisor.ts'

/** A thread that responds to its oldest call when the test says so. */
class FakeWorker extends EventEmitter {
  readonly #ids: number[] = []

  postMessage(message: ToThread): void {
    if (message.type === 'call') this.#ids.push(message.id)
  }

  respond(result?: unknown): void {
    this.emit('message', { type: 'response', id: this.#ids.shift(), error: undefined, result })
  }

  async terminate(): Promise<void> {}
}

test('ShardSupervisor.setMetadata() resolves when every running worker uses the metadata', async () => {
  const threads = [new FakeWorker(), new FakeWorker(), new FakeWorker()] as const
  const workers = new ShardSupervisor({
    createMemory: () => ({ control: new SharedArrayBuffer(4096) }) as ShardMemory,
    startThread: ({ shard }) => threads[shard] as unknown as Worker,
    handlersOf: () => ({}) as NodeHandlers,
    receive: () => {},
    beforeRestart: () => new Promise(() => {}),
    logger: { emit: () => {} },
    onFatal: assert.ifError,
  })
  void workers.start(threads.length)
  // The third worker stays in recovery.
  const [first, second] = threads
  for (const thread of [first, second]) thread.respond({ records: 0, droppedBytes: 0 })
  const metadata = {
    buckets: [],
    etagBase: 0,
    knowsStore: true,
    storedBuckets: { live: new Set<number>(), below: 5 },
    redisBucket: 'db0',
    clusterVersion: 2,
    users: [],
    tokens: [],
    usersVersion: 0,
  }
  const reported: number[] = []
  for (const version of [1, 2]) void workers.setMetadata(metadata).then(() => reported.push(version))
  first.respond()
  first.respond()
  await nextIteration()
  assert.deepEqual(reported, [])
  second.respond()
  await nextIteration()
  assert.deepEqual(reported, [1])
  second.emit('exit', 1)
  await nextIteration()
  assert.deepEqual(reported, [1, 2])
})

test('ShardSupervisor.checkHangs() does not blame a new worker for the hang of its predecessor', async () => {
  const threads: FakeWorker[] = []
  const workers = new ShardSupervisor({
    createMemory: () => {
      const control = new SharedArrayBuffer(4096)
      new Int32Array(control)[ControlWord.runDelayFile] = -1
      return { control, tables: { pins: new SharedArrayBuffer(4096) } } as ShardMemory
    },
    startThread: () => {
      threads.push(new FakeWorker())
      return threads.at(-1) as unknown as Worker
    },
    handlersOf: () => ({}) as NodeHandlers,
    receive: () => {},
    beforeRestart: async () => {},
    logger: { emit: () => {} },
    onFatal: assert.ifError,
  })
  // Earlier tests block this thread for seconds, and the first check after such a pause is skipped.
  workers.checkHangs(0)
  void workers.start(1)
  threads[0]!.respond({ records: 0, droppedBytes: 0 })
  const hungMs = ThreadLimits.workerHangMs + 1
  workers.checkHangs(0)
  workers.checkHangs(hungMs)
  await nextIteration()
  // The new worker is up before the next check, and has the same heartbeat by chance.
  threads[1]!.respond({ records: 0, droppedBytes: 0 })
  workers.checkHangs(hungMs + 500)
  assert.equal(workers.crashes, 1)
})
