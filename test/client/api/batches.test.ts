import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import { type BatchSource, LongBatch } from '../../../src/client/api/batches.ts'
import type { FoundValues } from '../../../src/client/api/results.ts'
import { noOptions, type OperationResult, StoreOperation } from '../../../src/client/api/transport.ts'
import { Limits } from '../../../src/config.ts'
import { performance } from '../../../src/os/real-time.ts'
import { rejectsWith } from '../../support/errors.ts'

const { batchOperationsMax, batchBytesMax } = Limits
const succeeded: OperationResult = { op: 'get', response: {} as FoundValues }
const put = (key: string, bytes = 0): StoreOperation => new StoreOperation('put', key, new Uint8Array(bytes), noOptions)
const get = (key: string): StoreOperation => new StoreOperation('get', key, undefined, noOptions)
const puts = (count: number): StoreOperation[] => Array.from({ length: count }, (_, index) => put(`${index}`))

type Respond = (operations: readonly StoreOperation[], request: number, timeoutMs: number) => Promise<OperationResult[]>

/** Returns the outcome of each operation, and the requests. One that was sent alone is in brackets. */
async function run(all: readonly StoreOperation[], respond?: Respond, timeoutMs = 60_000) {
  const requests: string[][] = []
  const source: BatchSource = {
    length: all.length,
    operationAt: (index) => all[index]!,
    send: async (operations, { timeoutMs: leftMs }) => {
      requests.push(operations.map(({ op, key }) => `${op} ${key}`))
      return (await respond?.(operations, requests.length, leftMs ?? timeoutMs)) ?? operations.map(() => succeeded)
    },
    sendAlone: async ({ key }) => {
      requests.push([`(${key})`])
      return succeeded
    },
  }
  const textOf = (result: OperationResult) =>
    'error' in result ? `${result.error.code} ${result.error.outcome}` : 'ok'
  return {
    results: await new LongBatch(source, { timeoutMs: undefined, idleMsMax: timeoutMs }, textOf).run(),
    requests,
  }
}

test('LongBatch splits by count and by size, and sends a value alone that fits into no batch', async () => {
  const { requests } = await run(puts(2 * batchOperationsMax + 1))
  assert.deepEqual(
    requests.map(({ length }) => length),
    [batchOperationsMax, batchOperationsMax, 1],
  )
  const fifth = (batchBytesMax / 5) | 0
  const large = [put('a', fifth), put('b', fifth), put('c', fifth), put('d', batchBytesMax), get('d')]
  assert.deepEqual((await run(large)).requests, [['put a', 'put b'], ['put c'], ['(d)'], ['get d']])
})

test('LongBatch repeats reads that did not fit, before a later write of their key', async () => {
  const error = new SunwiseError('RESPONSE_LIMIT', 'Full')
  const { results, requests } = await run([get('a'), put('a'), get('b'), put('b'), get('c')], async (operations) =>
    operations.map(({ op }, index) => (op === 'get' && index > 1 ? { error } : succeeded)),
  )
  assert.deepEqual(requests, [['get a', 'get b', 'get c'], ['get c'], ['put a', 'put b']])
  assert.deepEqual(new Set(results), new Set(['ok']))
})

test('LongBatch keeps the results of earlier requests if a later one fails, and sends no more', async () => {
  const failing =
    (code: 'TIMEOUT' | 'ABORTED', outcome: 'none' | 'unknown', at: number): Respond =>
    async (operations, request) => {
      if (request === at) throw new SunwiseError(code, 'Failed', { outcome })
      return operations.map(() => succeeded)
    }
  const all = puts(3 * batchOperationsMax)
  const { results, requests } = await run(all, failing('TIMEOUT', 'unknown', 2))
  assert.equal(requests.length, 2)
  assert.deepEqual(
    results,
    ['ok', 'TIMEOUT unknown', 'TIMEOUT none'].flatMap((text) => Array(batchOperationsMax).fill(text)),
  )
  await rejectsWith(run(all, failing('TIMEOUT', 'none', 1)), 'TIMEOUT', 'none')
  await rejectsWith(run(all, failing('ABORTED', 'none', 2)), 'ABORTED', 'unknown')
})

test('LongBatch ends when no operation has succeeded for its time limit', async (t) => {
  let nowMs = 0
  t.mock.method(performance, 'now', () => nowMs)
  const error = new SunwiseError('QUORUM_NOT_MET', 'Down', { outcome: 'none' })
  const limits: number[] = []
  const respond: Respond = async (operations, request, timeoutMs) => {
    nowMs += 60
    limits.push(timeoutMs)
    return operations.map(() => (request <= 2 ? succeeded : { error }))
  }
  const { results } = await run(puts(5 * batchOperationsMax), respond, 100)
  assert.deepEqual(limits, [100, 100, 100, 40])
  assert.deepEqual([...new Set(results)], ['ok', 'QUORUM_NOT_MET none', 'TIMEOUT none'])
})

test('An explicit time limit covers all parts of a LongBatch', async (t) => {
  let nowMs = 0
  t.mock.method(performance, 'now', () => nowMs)
  const limits: (number | undefined)[] = []
  const source: BatchSource = {
    length: 3 * batchOperationsMax,
    operationAt: (index) => put(`${index}`),
    send: async (operations, { timeoutMs: leftMs }) => {
      nowMs += 60
      limits.push(leftMs)
      return operations.map(() => succeeded)
    },
    sendAlone: () => assert.fail(),
  }
  const results = await new LongBatch(source, { timeoutMs: 100, idleMsMax: 5000 }, (result) => 'error' in result).run()
  assert.deepEqual([limits, results.indexOf(true)], [[100, 40], 2 * batchOperationsMax])
})
