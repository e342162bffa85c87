import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { devSizes } from '../../src/cli/node/dev-cluster.ts'
import { ConfigDefaults } from '../../src/config.ts'
import { open } from '../../src/index.ts'
import { memoryWarningOf } from '../../src/node/memory-limit.ts'
import { sizesOf } from '../../src/node/node-config.ts'
import { compactionThreads, residentBytesMax, segmentBytesOf } from '../../src/threads/memory-plan.ts'
import { fakeMachine } from '../support/machine.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'

const MiB = 2 ** 20
const unset = { memoryBytes: undefined, shards: 0, valueBytesMax: ConfigDefaults.valueBytesMax }
const uses = [{ isMember: false }, { isMember: true }, { isMember: false, isEmbedded: true }]

/** Returns a function that changes the limit. */
function container(t: TestContext, limitMiB: number): (limitMiB: number) => void {
  const files = { 'memory.max': `${limitMiB * MiB}` }
  fakeMachine(t, { cores: 8, groups: '0::/', files })
  return (next) => {
    files['memory.max'] = `${next * MiB}`
  }
}

function messageOf(fails: () => unknown): string {
  try {
    fails()
  } catch (error) {
    return (error as Error).message
  }
  assert.fail('The settings were accepted')
}

test('the default, max and the advised memory have a plan within the limit (slow)', (t) => {
  const setLimit = container(t, 0)
  for (const limitMiB of [541, 700, 1024, 1536, 8192]) {
    setLimit(limitMiB)
    for (const use of uses) {
      const refusal = messageOf(() => sizesOf({ ...unset, memoryBytes: 2 ** 40 }, use))
      const advisedBytes = MiB * Number(/at most --memory (\d+)mb/.exec(refusal)![1])
      for (const memoryBytes of [undefined, 'max', advisedBytes] as const) {
        const sizes = sizesOf({ ...unset, memoryBytes }, use)
        assert.ok(residentBytesMax(sizes.memoryBytes, { ...sizes, ...use }) <= limitMiB * MiB)
        assert.ok(segmentBytesOf({ ...sizes, segmentBytes: 0 }) > 0)
        assert.equal(memoryWarningOf(sizes, use), undefined)
      }
    }
  }
})

test('a server in 512 MiB has one shard, because each serving thread adds to a burst', (t) => {
  container(t, 512)
  assert.equal(sizesOf(unset, { isMember: false }).shards, 1)
})

test('a large limit keeps the default of 1 GiB, and max takes most of it', (t) => {
  container(t, 8192)
  assert.deepEqual(sizesOf(unset, { isMember: false }), { ...unset, memoryBytes: 1024 * MiB, shards: 8 })
  assert.ok(sizesOf({ ...unset, memoryBytes: 'max' }, { isMember: true }).memoryBytes > 4096 * MiB)
})

test('a limit that is too small is refused, with exactly the least one that works (slow)', (t) => {
  const setLimit = container(t, 0)
  for (const use of [...uses, { isMember: true, nodes: 3 }]) {
    for (const options of [unset, { ...unset, shards: 6 }, { ...unset, valueBytesMax: 8 * MiB }]) {
      setLimit(200)
      const leastMiB = Number(/a limit of at least (\d+)mb/.exec(messageOf(() => sizesOf(options, use)))![1])
      setLimit(leastMiB - 1)
      assert.throws(() => sizesOf(options, use), { code: 'BAD_CONFIG' })
      setLimit(leastMiB)
      assert.equal(memoryWarningOf(sizesOf(options, use), use), undefined)
    }
  }
})

test('advice to raise the memory names the limit that it needs', (t) => {
  container(t, 512)
  const config = { ...unset, memoryBytes: 128 * MiB, shards: 6, segmentBytes: 0 }
  assert.throws(() => segmentBytesOf(config), /--memory 384mb in a machine or container of \d+mb/)
})

test('a small node on a large machine has one compaction thread', (t) => {
  fakeMachine(t, { cores: 64 })
  assert.equal(compactionThreads({ memoryBytes: 200 * MiB, shards: 2 }), 1)
  assert.equal(compactionThreads({ memoryBytes: 16_384 * MiB, shards: 2 }), 32)
})

test('the nodes of dev share the limit', (t) => {
  container(t, 2048)
  const settings = { shards: 0, valueMax: unset.valueBytesMax }
  assert.ok(3 * residentBytesMax(devSizes(settings, 3).memoryBytes, { isMember: true }) <= 2048 * MiB)
  assert.match(devSizes({ ...settings, memory: 1024 * MiB }, 3).warning!.problem, /the 3 nodes may use/)
  assert.throws(() => devSizes(settings, 5), /fewer --nodes/)
})

test('open() warns of a plan above the limit, through its logger or else the process (slow)', async (t) => {
  container(t, 512)
  const warnings: string[] = []
  t.mock.method(process, 'emitWarning', (message: string) => warnings.push(message))
  const logger = { info() {}, error() {}, warn: (fields: unknown) => void warnings.push(String(fields)) }
  for (const more of [{}, { logger }]) {
    warnings.length = 0
    await using _store = await open(temporaryDirectory(t), { memoryBytes: 409 * MiB, shards: 1, ...more })
    assert.match(warnings.join(), /use at most `memoryBytes: \d+ \* 2 \*\* 20`/)
  }
})
