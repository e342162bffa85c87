/** Tests an embedded store whose node thread fails. A patched Worker class gives access to the thread. */

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { hostname, totalmem } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'
import workerThreads, { type Worker } from 'node:worker_threads'
import { InlineReadPolicy } from '../../../src/engine/storage/tables/reads/inline-read-policy.ts'
import type { SunwiseError } from '../../../src/index.ts'
import { setContentType } from '../../../src/model/versions/collection-format.ts'
import type { FromNode } from '../../../src/node/embedded/embedded-messages.ts'
import { hasCode, rejectsWith } from '../../support/errors.ts'
import { applicationLogger } from '../../support/event-log.ts'
import { temporaryDirectory, temporaryPath } from '../../support/temporary-directory.ts'
import { until } from '../../support/wait.ts'

const run = promisify(execFile)
const made: Worker[] = []
const OriginalWorker = workerThreads.Worker
workerThreads.Worker = class extends OriginalWorker {
  constructor(...values: ConstructorParameters<typeof OriginalWorker>) {
    super(...values)
    made.push(this)
  }
}
syncBuiltinESMExports()
const { open } = await import('../../../src/index.ts')

const root = temporaryDirectory()

const options = () => ({ dir: temporaryPath(), shards: 1, memoryBytes: 96 * 1024 * 1024 })

test('open() rejects when the node thread ends before it has started', { timeout: 120_000 }, async () => {
  const opening = open(options())
  await Promise.resolve()
  void made.at(-1)!.terminate()
  await rejectsWith(opening, 'INTERNAL')
})

test('open() calls the logger of the application as pino expects, and survives its exceptions (slow)', async () => {
  await rejectsWith(open({ ...options(), logger: (() => {}) as never }), 'BAD_CONFIG')
  const logger = {
    calls: [] as [Record<string, unknown>, string][],
    info(fields: object, message: string): void {
      this.calls.push([{ ...fields }, message])
      throw new Error('The log is broken')
    },
    warn: () => {},
    error: () => {},
  }
  await using store = await open({ ...options(), logger })
  await store.putBucket('carts')
  await store.deleteBucket('carts')
  const fields = { event: 'bucket.deleted', node: hostname(), bucket: 'carts', by: '(local)' }
  assert.deepEqual(logger.calls[1], [fields, 'Deleted the bucket "carts", by (local)'])
})

test('When the node thread ends, pending calls settle, later calls fail, and close() resolves (slow)', {
  timeout: 120_000,
}, async () => {
  const wanted = options()
  const logged: string[] = []
  const store = await open({ ...wanted, logger: applicationLogger(logged) })
  await store.put('key', 'value')
  const node = made.at(-1)!
  const ended = node.terminate()
  const underWay = [store.put('key', 'late'), store.putBucket('late'), store.deleteBucket('late')]
  // The thread takes a moment to end, and may still respond to any of these calls.
  const settled = await Promise.allSettled(underWay)
  for (const outcome of settled) {
    if (outcome.status === 'rejected')
      assert.match((outcome.reason as SunwiseError).code, /^(CLOSED|SHARD_UNAVAILABLE)$/)
  }
  await ended
  await rejectsWith(store.get('key'), 'CLOSED')
  await rejectsWith(store.put('key', 'value'), 'CLOSED')
  await rejectsWith(store.putBucket('bucket'), 'CLOSED')
  assert.throws(() => store.getSync('key'), hasCode('CLOSED'))
  assert.ok(logged.some((line) => /node thread has ended/.test(line)))
  await store.close()
  await using again = await open(wanted)
  const stored = Buffer.from(again.getSync('key')!).toString()
  assert.match(stored, settled[0]!.status === 'fulfilled' ? /^late$/ : /^(value|late)$/)
})

test('close() responds to pending requests first, including admin requests (slow)', {
  timeout: 120_000,
}, async () => {
  const store = await open(options())
  const written = store.put('key', 'value')
  const bucket = store.putBucket('bucket')
  await store.close()
  assert.equal((await written).siblings, 1)
  assert.equal((await bucket).name, 'bucket')
})

test('When the node thread ends during close(), all pending calls settle (slow)', {
  timeout: 120_000,
}, async () => {
  const store = await open(options())
  const underWay = store.putBucket('late')
  const closing = store.close()
  void made.at(-1)!.terminate()
  const [bucket, closed] = await Promise.allSettled([underWay, closing])
  for (const outcome of [bucket, closed])
    if (outcome.status === 'rejected') assert.equal((outcome.reason as SunwiseError).code, 'CLOSED')
  await rejectsWith(store.get('key'), 'CLOSED')
})

test('A program passed to node -e can open a store and run jobs (slow)', { timeout: 120_000 }, async () => {
  const source = (...path: string[]): string =>
    JSON.stringify(join(import.meta.dirname, '..', '..', '..', 'src', ...path))
  const program = `
    import { open } from ${source('index.ts')}
    import { JobPool } from ${source('threads', 'job-pool.ts')}
    const store = await open(${JSON.stringify(options())})
    await store.put('key', 'value')
    await store.close()
    const jobs = new JobPool('.')
    jobs.run('none', {}, (error) => {
      console.log(error.message)
      jobs.close()
    })`
  const { stdout } = await run(process.execPath, ['--input-type=module', '-e', program])
  assert.equal(stdout, 'There is no job "none"\n')
})

test('open() refuses more memory than the machine has, and says how much that is', async () => {
  const opening = open({ ...options(), memoryBytes: totalmem() + 2 ** 20 })
  await assert.rejects(opening, {
    code: 'BAD_CONFIG',
    message: /`memoryBytes: \d+ \* 2 \*\* 20` is more than the \d+mb that the machine or the container has; use/,
  })
})

test('A pending putBucket() call keeps the process alive (slow)', {
  timeout: 120_000,
}, async () => {
  const module = JSON.stringify(join(import.meta.dirname, '..', '..', '..', 'src', 'index.ts'))
  const script = `
    const { open } = await import(${module})
    const store = await open(${JSON.stringify(options())})
    // At rest the store does not hold the event loop: only then does it matter that the next call does.
    await new Promise((resolve) => setTimeout(resolve, 100))
    await store.putBucket('made')
    await store.deleteBucket('made')
    console.log('done')
    await store.close()`
  const path = join(root, 'program.mjs')
  writeFileSync(path, script)
  const { stdout } = await run(process.execPath, [path])
  assert.equal(stdout, 'done\n')
})

test('Synchronous reads return values that only a slow disk holds (nightly)', { timeout: 120_000 }, async (t) => {
  // All threads consider the disk slow, so they leave reads to the pool.
  const mayWait = t.mock.method(InlineReadPolicy.prototype, 'mayWait', () => false)
  await using store = await open({ ...options(), memoryBytes: 68 * 1024 * 1024, durability: 'os' })
  await store.put('set', '["a"]', { contentType: setContentType })
  const count = 400
  for (let index = 0; index < count; index++) {
    await store.put(`key ${index}`, new Uint8Array(256 * 1024).fill(index), { timeoutMs: 30_000 })
  }
  const into = new Uint8Array(256 * 1024)
  for (let index = 0; index < count; index++) {
    assert.equal((await store.get(`key ${index}`))?.value.length, into.length)
    assert.equal(store.getSync(`key ${index}`)?.[9], index % 256)
    assert.equal(store.getInto(`key ${index}`, into.fill(0)), into.length)
    assert.equal(into[9], index % 256)
  }
  assert.equal(Buffer.from(store.getSync('set')!).toString(), '["a"]', 'A Redis set is returned as JSON')
  assert.ok(mayWait.mock.callCount() > 0, 'Some values are on the disk only')
})

test('open() waits for the lock until its time limit or its signal (slow)', async () => {
  const wanted = options()
  await using first = await open(wanted)
  await first.put('key', 'value')
  await rejectsWith(open({ ...wanted, lockTimeoutMs: 300 }), 'DIRECTORY_LOCKED')
  const giveUp = new AbortController()
  const waiting = { ...wanted, lockTimeoutMs: Number.POSITIVE_INFINITY }
  await rejectsWith(
    open({ ...waiting, signal: giveUp.signal, logger: applicationLogger(() => giveUp.abort()) }),
    'ABORTED',
  )
  await using second = await open({ ...waiting, logger: applicationLogger(() => void first.close()) })
  assert.equal((await second.get('key'))?.text(), 'value')
})

test('open() refuses Deno, and time limits that are not milliseconds', async (t) => {
  await rejectsWith(open({ ...options(), lockTimeoutMs: '5s' as never }), 'BAD_CONFIG')
  await rejectsWith(open({ ...options(), joinTimeoutMs: Number.NaN }), 'BAD_CONFIG')
  Object.assign(globalThis, { Deno: {} })
  t.after(() => Reflect.deleteProperty(globalThis, 'Deno'))
  await assert.rejects(open(options()), { code: 'BAD_CONFIG', message: /does not run on Deno/ })
})

test('close() releases the shared memory, even if the application keeps the store (slow)', async () => {
  const opening = open(options())
  let memory: WeakRef<SharedArrayBuffer> | undefined
  made.at(-1)!.on('message', (message: FromNode) => {
    if (message.type === 'started') memory = new WeakRef(message.init.memories[0]!.arena.slabs[0]!)
  })
  const store = await opening
  await store.put('key', 'value')
  let isFreed = false
  // Polling `deref` would keep the buffer alive.
  const registry = new FinalizationRegistry(() => {
    isFreed = true
  })
  registry.register(memory!.deref()!, undefined)
  await store.close()
  await until('the memory is freed', () => isFreed, { limitMs: 30_000 })
  await rejectsWith(store.get('key'), 'CLOSED')
  registry.unregister(store)
})
