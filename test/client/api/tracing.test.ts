import assert from 'node:assert/strict'
import { AsyncLocalStorage } from 'node:async_hooks'
import { tracingChannel } from 'node:diagnostics_channel'
import { after, before, describe, type TestContext, test } from 'node:test'
import { inspect } from 'node:util'
import { connect } from '../../../src/client/connect.ts'
import { type CallTrace, type LocalStore, open, type Store } from '../../../src/index.ts'
import { FakeServer } from '../fake-server.ts'

/** Returns the calls of a test, each with its events. Nothing that is published may contain "secret". */
function record(t: TestContext): Map<CallTrace, string[]> {
  const calls = new Map<CallTrace, string[]>()
  const on = (event: string) => (call: CallTrace) => {
    assert.doesNotMatch(inspect(call, { depth: null, showHidden: true }), /secret|result/)
    calls.set(call, [...(calls.get(call) ?? []), event])
  }
  const handlers = {
    start: on('start'),
    end: on('end'),
    asyncStart: on('asyncStart'),
    asyncEnd: on('asyncEnd'),
    error: on('error'),
  }
  const channel = tracingChannel<unknown, CallTrace>('sunwise:call')
  channel.subscribe(handlers)
  t.after(() => channel.unsubscribe(handlers))
  return calls
}

const linesOf = (calls: Map<CallTrace, unknown>): string[] =>
  [...calls.keys()].map((call) => `${call.operation} ${call.attempts} ${call.outcome} ${call.error?.code ?? ''}`.trim())

function methodsOf(object: object): string[] {
  const prototype = Object.getPrototypeOf(object)
  if (prototype === Object.prototype) return []
  const own = Object.entries(Object.getOwnPropertyDescriptors(prototype)).filter(([, { value }]) => value)
  return [...own.map(([name]) => name), ...methodsOf(prototype)]
}

test('Tracing: a retry counts as an attempt, and the node lacks the secrets of its URL', async (t) => {
  await using server = await FakeServer.start()
  server.intercept = (_, response) =>
    Boolean(FakeServer.problem(response, server.requests.length < 2 ? 'NOT_READY' : 'FORBIDDEN', { detail: 'secret' }))
  await using client = connect(`${server.origin.replace('//', '//secret:secret@')}/secret`, { timeoutMs: 120_000 })
  const calls = record(t)
  await assert.rejects(client.put('secret', 'secret'), /secret/)
  const call = { operation: 'put', bucket: 'default', batchSize: undefined, node: server.origin, attempts: 2 }
  assert.deepEqual(
    [...calls],
    [[{ ...call, outcome: 'none', error: { code: 'FORBIDDEN' } }, ['start', 'end', 'error', 'asyncStart', 'asyncEnd']]],
  )
})

describe('Tracing (slow)', () => {
  const stores = {} as { library: LocalStore; client: Store }
  before(async () => {
    stores.library = await open({ temporary: true, http: '127.0.0.1:0' })
    // On a busy machine, the client would send slow requests again, which changes the counts.
    stores.client = connect(stores.library.url!, { timeoutMs: 120_000, attemptsMax: 1 })
  })
  after(() => stores.client.close().then(() => stores.library.close()))

  test('synchronous reads have no asynchronous events', (t) => {
    const calls = record(t)
    assert.equal(stores.library.getInto('secret', new Uint8Array(8)), -1)
    assert.throws(() => stores.library.getSync(''), { code: 'BAD_KEY' })
    assert.deepEqual(linesOf(calls), ['getInto 1 ok', 'getSync 1 none BAD_KEY'])
    assert.deepEqual([...calls.values()].map(String), ['start,end', 'start,error,end'])
  })

  for (const kind of ['library', 'client'] as const) {
    const key = `{secret}${kind}`
    const store = (): Store => stores[kind]

    test(`${kind}: every method publishes one call, even if its arguments are refused`, async (t) => {
      const calls = record(t)
      const methods = methodsOf(store()).filter((name) => !['constructor', 'bucket', 'close'].includes(name))
      for (const method of methods)
        await assert.rejects(async () => {
          const result = await Reflect.get(store(), method).call(store(), null, null, null)
          await result?.next?.()
        }, method)
      assert.deepEqual(
        [...calls.keys()].map(({ operation, error }) => error && operation),
        methods,
      )
    })

    test(`${kind}: calls have their bucket, node and attempts`, async (t) => {
      const calls = record(t)
      const bucket = await store().putBucket(kind, { consistency: 'strong' })
      await bucket.put(key, 'secret')
      assert.equal((await bucket.get(key))?.text(), 'secret')
      await bucket.transaction([], [{ op: 'get', key }])
      assert.equal((await Array.fromAsync(bucket.list({ prefix: key }))).length, 1)
      for await (const _ of bucket.watch({ key })) break
      await assert.rejects(
        bucket.update(key, () => Promise.reject(new Error('secret'))),
        /secret/,
      )
      await bucket.batchSettled([
        { op: 'put', key, value: 'secret' },
        { op: 'increment', key },
      ])
      await bucket.clear({ prefix: key })
      await store().deleteBucket(kind)
      assert.deepEqual(linesOf(calls), [
        ...['putBucket 1 ok', 'put 1 ok', 'get 1 ok', 'transaction 1 ok', 'list 1 ok', 'watch 1 ok'],
        ...['update 1 unknown OTHER', 'batchSettled 1 partial NOT_AN_INTEGER', 'clear 2 ok', 'deleteBucket 1 ok'],
      ])
      const node = kind === 'client' ? stores.library.url : stores.library.nodeId
      for (const [call, events] of calls)
        assert.deepEqual([call.bucket, call.node, events.at(-1)], [kind, node, 'asyncEnd'])
    })

    test(`${kind}: a call that waits in the queue keeps its own trace`, async (t) => {
      const calls = record(t)
      const puts = Array.from({ length: 300 }, (_, index) => store().put(key + index, 'secret'))
      const controller = new AbortController()
      const aborted = store().put(key, 'secret', { signal: controller.signal })
      controller.abort('secret')
      assert.equal([...calls.keys()][299]!.attempts, 0)
      await Promise.all([...puts, assert.rejects(aborted)])
      assert.deepEqual(linesOf(calls), [...puts.map(() => 'put 1 ok'), 'put 0 none ABORTED'])
    })

    test(`${kind}: updates that share requests count them, and keep the context of their callers`, async (t) => {
      const calls = record(t)
      const storage = new AsyncLocalStorage<number>()
      const update = () =>
        store()
          .bucket('strong')
          .update(key, () => storage.getStore()!)
      const entries = await Promise.all([1, 2, 3, 4].map((caller) => storage.run(caller, update)))
      assert.deepEqual(
        entries.map((entry) => entry.json()),
        [1, 2, 3, 4],
      )
      assert.deepEqual(linesOf(calls), Array(4).fill('update 2 ok'))
    })

    test(`${kind}: a traced call keeps the schema of its bucket`, async (t) => {
      const calls = record(t)
      const validate = () => ({ issues: [{ message: 'secret' }] })
      const bucket = store().bucket('default', {
        schema: { '~standard': { version: 1, validate } },
      })
      await assert.rejects(bucket.put(key, 'secret'), /secret/)
      assert.deepEqual(linesOf(calls), ['put 0 none INVALID_VALUE'])
    })
  }
})
