import assert from 'node:assert/strict'
import { once } from 'node:events'
import { availableParallelism } from 'node:os'
import { test } from 'node:test'
import { Worker } from 'node:worker_threads'
import { meanOf, type ReferenceTime, ReferenceWork } from '../../native-free-bench/soak/reference-work.ts'
import { lacksFile } from '../support/facilities.ts'
import { until } from '../support/wait.ts'

test('Threads that keep all cores busy make the reference work wait, but not the machine look slow (slow)', {
  skip: lacksFile('/proc/thread-self/schedstat') || (availableParallelism() > 8 && 'the machine has too many cores'),
}, async (t) => {
  await using work = await ReferenceWork.start(0)
  const measure = async (): Promise<ReferenceTime> => {
    const times: ReferenceTime[] = []
    work.take()
    await until('the work was timed often', () => times.push(...[work.take() ?? []].flat()) >= 10)
    return meanOf(times)!
  }
  const before = await measure()
  const busy = Array.from({ length: 4 * availableParallelism() }, () => new Worker('for (;;);', { eval: true }))
  t.after(() => Promise.all(busy.map((worker) => worker.terminate())))
  await Promise.all(busy.map((worker) => once(worker, 'online')))
  const during = await measure()
  t.diagnostic(JSON.stringify({ before, during }))
  assert.ok(during.waitMs > 2 * during.runMs)
  // Two virtual cores may be the halves of one real core.
  assert.ok(during.runMs < 3 * before.runMs)
})
