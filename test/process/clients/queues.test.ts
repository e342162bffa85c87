/** A call fails only for a reason of its own: with real nodes, through the client and in an embedded store. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { bucketOf } from '../../../src/client/adapters/key-space.ts'
import { acquireLock } from '../../../src/client/adapters/lock.ts'
import { initialSize as firstWindow } from '../../../src/client/api/back-pressure/congestion-window.ts'
import { connect } from '../../../src/client/connect.ts'
import { Limits } from '../../../src/config.ts'
import { open, type Store } from '../../../src/index.ts'
import { RespClient } from '../../support/redis.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { patient, until } from '../../support/wait.ts'
import { foundCluster } from '../found-cluster.ts'
import { redisFlags, type ServerProcess } from '../server-process.ts'

const small = { shards: 1, memoryBytes: 128 * 2 ** 20 }
const block = (ms: number): void => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms)

/** Starts all calls at once, and counts how they end. */
async function burst(count: number, call: (index: number) => Promise<unknown>): Promise<Record<string, number>> {
  const ends: Record<string, number> = {}
  for (const result of await Promise.allSettled(Array.from({ length: count }, (_, index) => call(index)))) {
    const end = result.status === 'fulfilled' ? 'ok' : `${result.reason.code} ${result.reason.outcome}`
    ends[end] = (ends[end] ?? 0) + 1
  }
  return ends
}

function startServers(held: AsyncDisposableStack, count: number): Promise<readonly ServerProcess[]> {
  const root = temporaryDirectory()
  const flags = ['--shards', '1', ...redisFlags]
  return foundCluster(
    held,
    Array.from({ length: count }, (_, index) => ({ directory: join(root, `${index}`), flags, hasOwnSession: true })),
  )
}

const clientOf = (servers: readonly ServerProcess[]) => connect(servers.map(({ ready }) => ready.http))

async function memberOf([first, ...others]: readonly ServerProcess[]): Promise<Store> {
  const store = await open({ dir: temporaryDirectory(), join: [first!.ready.peer!], ...small })
  await until('the member has its partitions', async () => {
    const { isAtRest, members } = JSON.parse(String((await first!.request('GET', '/v1/cluster')).body))
    return isAtRest && members.length === others.length + 2
  })
  return store
}

for (const [kind, signal] of [
  ['client', 'SIGKILL'],
  ['client', 'SIGSTOP'],
  ['member', 'SIGSTOP'],
] as const) {
  const tier = signal === 'SIGKILL' ? 'slow' : 'nightly'
  test(`Calls, a lock and a session succeed beside thousands that lack a quorum: ${kind}, ${signal} (${tier})`, async () => {
    await using held = new AsyncDisposableStack()
    const servers = await startServers(held, kind === 'client' ? 3 : 2)
    const store = held.use(kind === 'client' ? clientOf(servers.slice(0, 2)) : await memberOf(servers))
    const sessions = bucketOf(store, 'default', 'sessions')
    await store.put('session', 'ada', { w: 'all', ...patient })
    const lock = await acquireLock(store, 'report', { ttlMs: 15_000 })
    servers.at(-1)!.signal(signal)
    await until('a write is served again', () => store.put('user', 'v').then(Boolean, () => false))
    const job = new AbortController()
    const failing = Promise.all([
      burst(3000, (index) => store.get(`job${index}`, { r: 'all', signal: job.signal })),
      burst(3000, (index) => store.put(`job${index}`, 'v', { w: 'all', signal: job.signal })),
    ])
    for (const endMs = performance.now() + 8000; performance.now() < endMs; await sleep(100)) {
      const limit = { timeoutMs: 3000 }
      await Promise.all([store.get('user', limit), store.put('user', 'v', limit), sessions.get('session', limit)])
    }
    assert.equal(lock.signal.aborted, false)
    job.abort()
    for (const ends of await failing) assert.equal(ends['ok'], undefined)
    await lock.release()
  })
}

test('A call succeeds beside thousands at its own level whose partitions lack a quorum (nightly)', async () => {
  await using held = new AsyncDisposableStack()
  const servers = await startServers(held, 4)
  const store = held.use(clientOf(servers.slice(0, 3)))
  await servers[3]!.kill()
  const keys = Array.from({ length: 400 }, (_, index) => `{${index}}`)
  const statusOf = async (key: string) =>
    (await servers[0]!.request('GET', `/v1/kv/default/${encodeURIComponent(key)}?r=all`)).status
  const statuses = await Promise.all(keys.map(statusOf))
  const [lost, healthy] = [503, 404].map((status) => keys.filter((_, index) => statuses[index] === status))
  assert.ok(lost!.length > 200 && healthy!.length > 50, `${lost!.length} lost, ${healthy!.length} healthy`)
  const job = new AbortController()
  const lostKey = (index: number): string => `${lost![index % lost!.length]}${index}`
  const failing = Promise.all([
    burst(3000, (index) => store.get(lostKey(index), { r: 'all', signal: job.signal })),
    burst(3000, (index) => store.put(lostKey(index), 'v', { w: 'all', signal: job.signal })),
  ])
  for (const key of healthy!.slice(0, 50)) {
    await Promise.all([
      store.get(key, { r: 'all', timeoutMs: 2000 }),
      store.put(key, 'v', { w: 'all', timeoutMs: 2000 }),
    ])
    await sleep(100)
  }
  job.abort()
  for (const ends of await failing) assert.equal(ends['ok'], undefined)
})

const heavy = { puts: 1001, gets: 101, large: 5, batch: 600 }
/** Still exceeds the first window of each queue, and the ring buffer, so some calls are sent and others wait. */
const light = { puts: 2 * firstWindow, gets: 2 * firstWindow, large: 2, batch: 10 }

/** Starts bursts of many kinds of calls, on keys with `name`. Resolves with the kinds that had a failure. */
async function failuresOfBursts(store: Store, name: string, counts: typeof heavy): Promise<string[][]> {
  const strong = store.bucket('strong')
  const large = new Uint8Array(700_000)
  const puts = Array.from({ length: counts.batch }, (_, index) => ({
    op: 'put' as const,
    key: `b${index}`,
    value: 'v',
  }))
  const calls = Object.entries({
    puts: burst(counts.puts, (index) => store.put(`${name}${index}`, 'v')),
    gets: burst(counts.gets, (index) => strong.get(`${index}`)),
    large: burst(counts.large, (index) => strong.put(`${name} large ${index}`, large)),
    increments: burst(50, () => strong.increment(name)),
    updates: burst(10, () => strong.update<number>(`${name} updated`, (old = 0) => old + 1)),
    batch: burst(1, () => store.batch(puts)),
    list: burst(1, () => store.listPage({ values: false })),
    session: burst(1, () => bucketOf(store, 'default', 'sessions').put(name, 'v')),
  }).map(async ([call, ends]) => [call, Object.keys(await ends).join()])
  return (await Promise.all(calls)).filter(([, ends]) => ends !== 'ok')
}

test('Calls succeed after the application has blocked its thread for longer than their default limit (slow)', async (t) => {
  await using held = new AsyncDisposableStack()
  const servers = await startServers(held, 2)
  const stores: Record<string, Store> = {
    client: held.use(clientOf(servers)),
    library: held.use(await open({ dir: temporaryDirectory(), ...small })),
    member: held.use(await memberOf(servers)),
  }
  // A request that was sent has only the default limit, even if the nodes get no CPU. Three new nodes
  // on a busy machine need longer than that for the heavy bursts, whether or not the application
  // blocks. So the cluster gets those with a patient limit, which also makes it compile its code.
  const patientClient = held.use(connect({ endpoints: servers.map(({ ready }) => ready.http), ...patient }))
  assert.deepEqual(await failuresOfBursts(patientClient, 'patient', heavy), [])
  for (const [name, store] of Object.entries(stores)) {
    await t.test(name, async () => {
      // The library needs no other node, so the default limit is enough for its heavy bursts.
      const failures = failuresOfBursts(store, name, name === 'library' ? heavy : light)
      const strong = store.bucket('strong')
      const explicit = burst(1, () => strong.update('explicit', () => 'v', { timeoutMs: 1000 }))
      block(Limits.timeoutMsDefault + 1000)
      assert.deepEqual([await failures, await explicit], [[], { 'TIMEOUT none': 1 }])
      assert.equal((await strong.get(name))?.text(), '50')
      assert.equal(await strong.get('explicit'), undefined)
    })
  }
})

test('Calls of an embedded store succeed after its process was paused for longer than their default limit (slow)', async () => {
  const library = JSON.stringify(import.meta.resolve('../../../src/index.ts'))
  // The requests are in the ring buffer when the process stops, and the shard may resume first.
  const script = `
    import { open } from ${library}
    await using store = await open({ temporary: true, shards: 1 })
    const strong = store.bucket('strong')
    const calls = Array.from({ length: 999 }, (_, index) => [
      () => strong.update('k' + index, () => 1),
      () => strong.transaction(async (tx) => tx.put('k' + index, String(await tx.get('k' + index)))),
      () => store.put('k' + index, 1),
    ][index % 3]())
    await calls[0]
    calls.push(...Array.from({ length: 200 }, (_, index) => store.bucket('strong').put('late' + index, 1, { w: 'quorum' })))
    await undefined
    process.stdout.write('pausing ')
    process.kill(process.pid, 'SIGSTOP')
    await Promise.all(calls)`
  const running = promisify(execFile)(process.execPath, ['--input-type=module', '-e', script])
  running.child.stdout!.once('data', () =>
    setTimeout(() => running.child.kill('SIGCONT'), Limits.timeoutMsDefault + 500),
  )
  assert.deepEqual({ ...(await running) }, { stdout: 'pausing ', stderr: '' })
})

test('A write that has timed out while the application blocked its thread replaces no later write (slow)', async () => {
  await using store = await open({ dir: temporaryDirectory(), peer: '127.0.0.1:0', ...small })
  await store.putBucket('strong', { consistency: 'strong' })
  const strong = store.bucket('strong')
  await strong.put('k', 'first', patient)
  const hasty = { timeoutMs: 2000 }
  const puts = Array.from({ length: 1000 }, (_, index) => ({ op: 'put' as const, key: `b${index}`, value: 'old' }))
  const calls = Promise.allSettled([
    strong.put('k', 'old', hasty),
    strong.put('k', 'old', hasty),
    store.batch(puts, hasty),
  ])
  block(hasty.timeoutMs + 100)
  await calls
  await Promise.all([strong.delete('k', patient), store.put('b999', 'new', patient)])
  await sleep(hasty.timeoutMs)
  assert.deepEqual([(await strong.get('k'))?.text(), (await store.get('b999', patient))?.text()], [undefined, 'new'])
})

test('A burst of writes to one key succeeds, and applies in order (slow)', async (t) => {
  await using held = new AsyncDisposableStack()
  const servers = await startServers(held, 3)
  const store = held.use(clientOf(servers))
  const merging = await store.putBucket('merging', { conflict: 'merge' }, patient)
  for (const [name, bucket, count] of [
    ['available', store, 2000],
    ['merging', merging, 2000],
    ['strong', store.bucket('strong'), 600],
  ] as const) {
    const beganMs = performance.now()
    const ends = await burst(count, (index) => (index % 2 ? bucket.put('hot', `${index}`) : bucket.delete('hot')))
    t.diagnostic(`${name}: ${Math.round(performance.now() - beganMs)} ms`)
    assert.deepEqual([ends, (await bucket.get('hot'))?.text()], [{ ok: count }, `${count - 1}`], name)
  }
  const keyed = (index: number) => store.bucket('strong').increment('total', 1, { idempotencyKey: `${index}` })
  assert.deepEqual(await burst(500, keyed), { ok: 500 })
  await store.putBucket('db1', {}, patient)
  await store.putBucket('db2', { conflict: 'merge' }, patient)
  for (const database of [0, 1, 2]) {
    using redis = await RespClient.connect(servers[0]!.redisPort)
    const beganMs = performance.now()
    assert.equal(await redis.call('select', database), 'OK')
    const call = (index: number) => (index % 2 ? redis.call('set', 'hot', index) : redis.call('del', 'hot'))
    const replies = await Promise.all(Array.from({ length: 1000 }, (_, index) => call(index)))
    t.diagnostic(`database ${database}: ${Math.round(performance.now() - beganMs)} ms`)
    assert.deepEqual(new Set(replies.slice(1)), new Set(['OK', 1]))
    assert.equal(await redis.call('get', 'hot'), '999')
  }
})

test('The first burst of contended transactions succeeds at nodes that have just started (nightly)', async () => {
  await using held = new AsyncDisposableStack()
  const servers = await startServers(held, 3)
  const buckets = servers.map(() => held.use(clientOf(servers)).bucket('strong'))
  const add = (index: number) =>
    buckets[index % 3]!.transaction(async (tx) => {
      const key = `{records}${index % 5}`
      tx.put(key, ((await tx.get(key))?.json<number>() ?? 0) + 1)
    })
  assert.deepEqual(await burst(600, add), { ok: 600 })
  assert.equal((await buckets[0]!.get('{records}0'))?.text(), '120')
})
