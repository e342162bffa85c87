/** The runner on a simulated shard, with a real pool. A test can step in before each commit. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { SunwiseError } from '../../../../src/base/errors.ts'
import { BucketLimits, Limits } from '../../../../src/config.ts'
import type { DataRequests } from '../../../../src/model/requests.ts'
import { scriptOf } from '../../../../src/server/redis/scripts/script.ts'
import { ScriptRunner } from '../../../../src/server/redis/scripts/script-runner.ts'
import type { Services } from '../../../../src/server/services.ts'
import { SimClock } from '../../../sim/sim-clock.ts'
import { SimDisk } from '../../../sim/sim-disk.ts'
import { textOf, toBytes } from '../../../support/bytes.ts'
import { ShardFixture, strongBucket } from '../../../support/engine/shard-fixture.ts'

const clock = new SimClock()
const log = { segmentBytes: 4 * 1024 * 1024, segments: 16 }
const fixture = new ShardFixture({ disk: new SimDisk(), clock, actor: { low: 1, high: 1 }, ...log }).open()
/** Each runs before one commit. If it returns an error, the commit applies and fails with that. */
let beforeCommits: (() => SunwiseError | undefined)[] = []
let commits = 0
let reads = 0
/** The slot locks that were requested and not ended, and the most of them at a time. */
const slotLocks = new Set<number>()
let slotLocksMost = 0

const transact: DataRequests['transact'] = (bucket, operations, options, done) => {
  const isCommit = operations.some(({ op }) => op === 'put')
  const failure = isCommit ? beforeCommits.shift()?.() : undefined
  if (isCommit) commits++
  if (operations.some(({ op }) => op === 'get')) reads++
  if (options.slotLock?.ends) slotLocks.delete(options.slotLock.id)
  else if (options.slotLock) slotLocksMost = Math.max(slotLocksMost, slotLocks.add(options.slotLock.id).size)
  fixture.router.transact(bucket, operations, options, (error, response) =>
    failure === undefined ? done(error, response) : done(failure, undefined),
  )
  fixture.settle()
}
const get: DataRequests['get'] = (...request) => {
  reads++
  fixture.router.get(...request)
  fixture.settle()
}
const mutate: DataRequests['mutate'] = (bucket, operation, done) => {
  const failure = beforeCommits.shift()?.()
  commits++
  fixture.router.mutate(bucket, operation, (error, response) =>
    failure === undefined ? done(error, response) : done(failure, undefined),
  )
  fixture.settle()
}
const runner = new ScriptRunner(
  {
    router: { get, mutate, transact },
    clock,
    limits: Limits,
    authenticator: { version: 0 },
  } as unknown as Services,
  { ofAllNodes: () => 0 },
)
const read = (key: string): string | undefined => {
  const [stored] = fixture.get(toBytes(key), strongBucket).values
  return stored && textOf(stored.value)
}
const write = (key: string, text: string): undefined =>
  void assert.ifError(fixture.put(toBytes(key), toBytes(text), {}, strongBucket).error)

function run(source: string, keys: readonly string[], check = (): void => {}, queue = 'slot') {
  const job = { version: 2, calls: [{ script: scriptOf(source), keys, args: [], access: 'write' }] } as const
  const bucketOf = async () => strongBucket
  return runner.run({
    user: 'ada',
    database: 0,
    queue,
    bucketOf,
    job,
    keys,
    mayWrite: true,
    watched: [],
    check,
  })
}

test('ScriptRunner: a script runs again if a key has changed since it was read (slow)', async () => {
  // Each write waits until the slot lock has expired: one to a key that had no value, and one to a
  // key that was only read.
  write('{c}step', '1')
  beforeCommits = [() => write('{c}sum', '10'), () => write('{c}step', '5')]
  await run("redis.call('incrby', KEYS[1], redis.call('get', KEYS[2]))", ['{c}sum', '{c}step'])
  assert.equal(read('{c}sum'), '15')
})

test('ScriptRunner: a script locks its slot only after a conflict, also on a single key', async () => {
  slotLocksMost = 0
  await run("redis.call('incr', KEYS[1])", ['single'])
  assert.equal(slotLocksMost, 0)
  beforeCommits = [() => write('single', '10')]
  await run("redis.call('incr', KEYS[1])", ['single'])
  assert.deepEqual([read('single'), slotLocksMost, slotLocks.size], ['11', 1, 0])
})

test('ScriptRunner: a script that sets and deletes a missing key does not delete a concurrent write', async () => {
  beforeCommits = [() => write('passing', 'kept')]
  await run("if redis.call('set', KEYS[1], 1, 'nx') then redis.call('del', KEYS[1]) end", ['passing'])
  assert.equal(read('passing'), 'kept')
})

test('ScriptRunner: a script whose keys keep changing fails at its deadline, without effect (slow)', async () => {
  beforeCommits = Array.from(
    { length: (2 * Limits.timeoutMsDefault) / BucketLimits.slotLockMs },
    () => () => write('busy', '0'),
  )
  await assert.rejects(run("redis.call('incr', KEYS[1])", ['busy']), { code: 'TIMEOUT', outcome: 'none' })
  assert.equal(read('busy'), '0')
})

test('ScriptRunner: a script whose commit has an unknown outcome does not run again', async () => {
  for (const code of ['TIMEOUT', 'PRECONDITION_FAILED'] as const) {
    beforeCommits = [() => new SunwiseError(code, 'Lost', { outcome: 'unknown' })]
    await assert.rejects(run("redis.call('incr', KEYS[1])", [code]), { outcome: 'unknown' })
    assert.equal(read(code), '1')
  }
})

test('ScriptRunner: waiting scripts share a commit, except those whose clients have gone', async () => {
  beforeCommits = []
  commits = 0
  const clients = Array.from({ length: 40 }, () => new AbortController())
  const runs = clients.map(({ signal }) =>
    run("redis.call('incr', KEYS[1])", ['shared'], () => signal.throwIfAborted()),
  )
  clients[5]!.abort()
  await Promise.allSettled(runs)
  assert.equal(read('shared'), '39')
  // A busy machine may end a group early.
  assert.ok(commits < 10, `${commits} commits`)
})

test('ScriptRunner: a script that writes nothing ends its slot lock', async () => {
  slotLocksMost = 0
  await run("return redis.call('get', '{idle}undeclared')", ['idle'])
  assert.equal(slotLocksMost, 1)
  await setImmediate()
  const beganMs = clock.monotonicMs()
  write('idle', 'x')
  assert.equal(clock.monotonicMs(), beganMs)
})

test('ScriptRunner: a script runs again if a key that it has not declared has changed', async () => {
  write('{u}step', '1')
  beforeCommits = [() => write('{u}step', '5'), () => write('{u}sum', '10')]
  await run("redis.call('incrby', '{u}sum', redis.call('get', '{u}step'))", [])
  assert.equal(read('{u}sum'), '15')
})

test('ScriptRunner: a conflict on one key of a script keeps it from writing the others', async () => {
  write('{w}to', '0')
  const keys = ['{w}from', '{w}to', '{w}count']
  beforeCommits = [() => write('{w}to', '10')]
  await run("redis.call('decr', KEYS[1]) redis.call('incr', KEYS[2]) redis.call('incr', KEYS[3])", keys)
  assert.deepEqual(keys.map(read), ['-1', '11', '1'])
})

test('ScriptRunner: a script that only reads sees its undeclared keys as of one moment', async () => {
  const keys = ['{s}a', '{s}b']
  for (const key of keys) write(key, 'old')
  reads = 0
  // Both keys change when the script has read the first one, and has not yet asked for the second.
  const check = (): void => {
    if (reads === 1) for (const key of keys) write(key, 'new')
  }
  const { replies } = await run("return {redis.call('get', '{s}a'), redis.call('get', '{s}b')}", [], check)
  assert.deepEqual(replies, ['*2\r\n$3\r\nnew\r\n$3\r\nnew\r\n'])
})

test('ScriptRunner: a script whose time runs out on undeclared keys says so, without effect', async () => {
  reads = 0
  const check = (): void => {
    if (reads === 3) clock.advance(Limits.timeoutMsDefault)
  }
  await assert.rejects(run("for i = 1, 9 do redis.call('set', '{late}' .. i, i) end", ['{late}'], check), {
    code: 'TIMEOUT',
    outcome: 'none',
    message: /not in KEYS: 3 so far, such as '\{late\}1'/,
  })
  assert.equal(read('{late}1'), undefined)
})

test('ScriptRunner: a script whose user loses its rights while it runs changes nothing', async () => {
  reads = 0
  let checksAfterRead = 0
  // The first check after the read comes before the script, and the second before its commit.
  const check = (): void => {
    if (reads > 0 && ++checksAfterRead > 1) throw new SunwiseError('FORBIDDEN', 'Demoted')
  }
  await assert.rejects(run("redis.call('incr', KEYS[1])", ['demoted'], check), { code: 'FORBIDDEN' })
  assert.equal(read('demoted'), undefined)
})

test('ScriptRunner: the scripts of one user without declared keys ask for one lock of a slot at a time (slow)', async () => {
  slotLocksMost = 0
  await Promise.all(['a', 'b', 'c', 'd'].map((client) => run("redis.call('incr', 'found')", [], undefined, client)))
  assert.deepEqual([read('found'), slotLocksMost], ['4', 1])
})

test('ScriptRunner: groups that wait for a thread keep only small copies of their keys (slow)', async () => {
  const slots = ['a', 'b', 'c', 'd', 'e', 'f']
  for (const [bytes, readAgain] of [
    [10, 0],
    [150_000, slots.length],
  ] as const) {
    const keysOf = (slot: string): string[] => Array.from({ length: 2 }, (_, index) => `{copy ${slot}}${index}`)
    for (const key of slots.flatMap(keysOf)) write(key, 'x'.repeat(bytes))
    reads = 0
    await Promise.all(slots.map((slot) => run("redis.call('set', KEYS[1], 1)", keysOf(slot), undefined, slot)))
    assert.deepEqual([reads, read('{copy f}0')], [slots.length + readAgain, '1'])
  }
})

test('ScriptRunner: a lock lasts for its TTL if the clock jumps while its script runs', async () => {
  for (let jumpAt = 1, checks = 1; checks >= jumpAt - 1; jumpAt++) {
    checks = 0
    await run("redis.call('set', KEYS[1], 'held', 'px', 10000)", [`lock${jumpAt}`], () => {
      if (++checks === jumpAt) clock.jumpEpoch(3_600_000)
    })
    assert.equal(read(`lock${jumpAt}`), 'held')
  }
})
