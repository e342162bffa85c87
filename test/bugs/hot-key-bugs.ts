/** Deliberate bugs in the combined writes of a hot key: one for each rule. */
import type { Bug } from './bug.ts'

const queueTest = (name: string) => ({
  file: 'test/buckets/router/write-queues.test.ts',
  name: `WriteQueues: ${name}`,
})
const simTest = (name: string) => ({ file: 'test/sim/cluster/requests/hot-keys.test.ts', name: `Hot keys: ${name}` })
const patchOf = (file: string, find: string, replace: string) => ({ file: `src/${file}`, find, replace })
const queues = 'buckets/router/write-queues.ts'

export const bugs: readonly Bug[] = [
  {
    name: 'gives a combined write the latest deadline of its parts',
    patch: patchOf(queues, 'Math.min(...writes', 'Math.max(...writes'),
    test: queueTest('no part starts after its deadline, and a patient write keeps its time'),
  },
  {
    name: 'sends a write whose client left while it waited to be combined',
    patch: patchOf(queues, 'if (isAbandoned(first, nowMs))', 'if (false)'),
    test: queueTest('a waiting write ends with its time, its client or its store, and is never sent'),
  },
  {
    name: 'lets a read of a batch overtake the writes that wait to be combined',
    patch: patchOf('buckets/router.ts', "if (order === 'after')", 'if (false)'),
    test: queueTest("a read in a client's batch sees the waiting writes before it"),
  },
  {
    name: 'lets an unnumbered write overtake those that wait to be combined',
    patch: patchOf('buckets/strong/request.ts', ' || parts.writeQueues.has(frame)', ''),
    test: queueTest('writes of a strong key keep their order, and fail one by one'),
  },
  {
    name: 'applies a repeated part of a combined write again',
    patch: patchOf('model/versions/strong/step.ts', 'responses.push(earlier ?? ', 'responses.push('),
    test: queueTest('increments of a strong key share records, and their repeats count once'),
  },
  {
    name: 'applies some parts of a combined write that is sent again',
    patch: patchOf('model/versions/strong/step.ts', 'if (refused !== undefined) changes.clear()', ''),
    test: simTest('a combined write that needs a later time is sent again as a whole'),
  },
  {
    name: 'gives all parts of a combined write one number',
    patch: patchOf('buckets/strong/leader-requests.ts', 'next++', 'next'),
    test: simTest('combined strong increments count once, although a node goes silent and clients repeat them'),
  },
  {
    name: 'gives all combined puts the context of the last',
    patch: patchOf('buckets/available/combiner.ts', '.map(summaryOfReplaced)', '.map(() => response.body)'),
    test: simTest('the context of a replaced put does not cover the put that replaced it'),
  },
]
