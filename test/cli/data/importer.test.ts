import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type { SunwiseError } from '../../../src/base/errors.ts'
import type { ImportRecord } from '../../../src/cli/data/import-record.ts'
import { Importer, type ImporterOptions } from '../../../src/cli/data/importer.ts'
import { HttpClient } from '../../../src/client/http-client.ts'
import { FakeServer } from '../../client/fake-server.ts'
import { fc } from '../../support/property.ts'
import { patient } from '../../support/wait.ts'

const parseRecord = (key: string, value: string): ImportRecord => ({
  key: Buffer.from(key),
  value: Buffer.from(value),
  contentType: undefined,
  ttlMs: undefined,
})
const options: ImporterOptions = { concurrency: 4, batchRecords: 5, retryMs: 5_000 }
const isBatch = (path: string): boolean => path.startsWith('/v1/batch/')

async function addAll(importer: Importer, records: readonly ImportRecord[]): Promise<void> {
  for (const [index, record] of records.entries()) await importer.add(index + 1, record)
  await importer.finish()
}

const numbered = (count: number): ImportRecord[] =>
  Array.from({ length: count }, (_, index) => parseRecord(`k${index}`, `v${index}`))

test('Importer keeps the order of records of the same key with several batches in flight', async () => {
  await using server = await FakeServer.start()
  await using client = new HttpClient({ endpoint: server.origin, ...patient })
  // Responses arrive in any order. Each batch is applied just before its response.
  server.intercept = async () => {
    await sleep(Math.random() * 4)
    return false
  }
  await fc.assert(
    fc.asyncProperty(fc.array(fc.nat(12), { maxLength: 60 }), async (keys) => {
      server.values.clear()
      const importer = new Importer(client, options)
      await addAll(
        importer,
        keys.map((key, index) => parseRecord(`k${key}`, `${index}`)),
      )
      assert.equal(importer.counts.stored, keys.length)
      assert.equal(importer.resumeAfter, keys.length)
      for (const [key, values] of server.values) {
        assert.equal(values[0]!.value.toString(), String(keys.lastIndexOf(Number(key.slice(1)))))
      }
    }),
    { numRuns: 20 },
  )
  assert.ok(server.concurrencyMax <= options.concurrency)
})

test('Importer sends batches concurrently, up to its limit', async () => {
  await using server = await FakeServer.start()
  await using client = new HttpClient({ endpoint: server.origin, ...patient })
  let waiting: (() => void)[] = []
  server.intercept = () =>
    new Promise<boolean>((resolve) => {
      waiting.push(() => resolve(false))
      if (waiting.length < options.concurrency) return
      for (const respond of waiting) respond()
      waiting = []
    })
  // 8 full batches. Responses wait until 4 batches are in flight, so a lower concurrency would hang.
  await addAll(new Importer(client, options), numbered(40))
  assert.equal(server.concurrencyMax, options.concurrency)
  assert.equal(server.values.size, 40)
})

test('Importer retries only records that were not written and are retryable', async () => {
  await using server = await FakeServer.start()
  await using client = new HttpClient({ endpoint: server.origin, ...patient })
  const problems = new Map([
    ['k1', 'OVERLOADED'],
    ['k2', 'DISK_FAILED'],
    ['k3', 'VALUE_TOO_LARGE'],
  ] as const)
  const sent: string[][] = []
  server.intercept = (request, response) => {
    const keys = (JSON.parse(request.body.toString()) as { key: string }[]).map(({ key }) => key)
    sent.push(keys)
    if (sent.length > 1) return false
    const results = keys.map((key) => {
      const code = problems.get(key as 'k1')
      return code === undefined ? { status: 204 } : { status: 500, problem: FakeServer.problemOf(code) }
    })
    response.end(JSON.stringify(results))
    return true
  }
  const results = new Map<number, string | undefined>()
  const importer = new Importer(client, {
    ...options,
    onResult: (ordinal, _, error) => {
      assert.ok(!results.has(ordinal), 'one result for each record')
      results.set(ordinal, error?.code)
    },
  })
  await addAll(importer, numbered(5))
  assert.deepEqual(sent, [['k0', 'k1', 'k2', 'k3', 'k4'], ['k1']])
  assert.deepEqual(Object.fromEntries(results), {
    1: undefined,
    2: undefined,
    3: 'DISK_FAILED',
    4: 'VALUE_TOO_LARGE',
    5: undefined,
  })
  assert.deepEqual(importer.counts, { stored: 3, failed: 1, unknown: 1, bytes: 12 })
})

test('Importer stops when the server fails as a whole, and reports where to resume', async () => {
  await using server = await FakeServer.start()
  await using client = new HttpClient({ endpoint: server.origin, attemptsMax: 1, ...patient })
  let batches = 0
  server.intercept = (_, response) => {
    if (++batches <= 3) return false
    FakeServer.problem(response, 'STORE_FULL')
    return true
  }
  const importer = new Importer(client, { ...options, concurrency: 1 })
  await assert.rejects(addAll(importer, numbered(100)), { code: 'STORE_FULL' })
  await assert.rejects(importer.finish(), { code: 'STORE_FULL' })
  assert.equal(batches, 4)
  assert.deepEqual(importer.counts, { stored: 15, failed: 5, unknown: 0, bytes: importer.counts.bytes })
  assert.equal(importer.resumeAfter, 15)
})

test('Importer stops at the first batch that its user may not write', async () => {
  await using server = await FakeServer.start()
  await using client = new HttpClient({ endpoint: server.origin, ...patient })
  let batches = 0
  server.intercept = (_, response) => {
    batches++
    const problem = { code: 'FORBIDDEN', detail: 'No', outcome: 'none', retryable: false }
    response.writeHead(200, { 'Content-Type': 'application/json' })
    response.end(JSON.stringify(Array(options.batchRecords).fill({ status: 403, problem })))
    return true
  }
  const importer = new Importer(client, { ...options, concurrency: 1 })
  await assert.rejects(addAll(importer, numbered(100)), { code: 'FORBIDDEN' })
  assert.equal(batches, 1)
})

test('Importer counts a batch without a response as unknown when the client gives up (slow)', async () => {
  await using server = await FakeServer.start()
  await using client = new HttpClient({ endpoint: server.origin, ...patient })
  server.intercept = (_, response) => {
    response.socket!.destroy()
    return true
  }
  const importer = new Importer(client, options)
  await assert.rejects(addAll(importer, numbered(3)), (error: SunwiseError) => error.outcome === 'unknown')
  assert.deepEqual(importer.counts, { stored: 0, failed: 0, unknown: 3, bytes: 0 })
  assert.equal(new Set(server.requests.map(({ body }) => String(body))).size, 1, 'Each attempt has the same ids')
  assert.equal(importer.resumeAfter, 0)
})

test('Importer repeats a batch without a response in a restore, and asks for a synced majority', async () => {
  await using server = await FakeServer.start()
  await using client = new HttpClient({ endpoint: server.origin, attemptsMax: 1, ...patient })
  server.intercept = (_, response) => {
    if (server.requests.length > 1) return false
    response.socket!.destroy()
    return true
  }
  const importer = new Importer(client, { ...options, isRestore: true })
  await addAll(importer, numbered(3))
  assert.deepEqual([importer.counts.stored, importer.counts.unknown, server.values.size], [3, 0, 3])
  assert.match(String(server.requests[1]!.query), /w=quorum&durability=sync/)
})

test('Importer does not retry a record after a later one of the same key was stored', async () => {
  await using server = await FakeServer.start()
  await using client = new HttpClient({ endpoint: server.origin, ...patient })
  const sent: string[][] = []
  server.intercept = (request, response) => {
    const operations = JSON.parse(request.body.toString()) as { value: string }[]
    sent.push(operations.map(({ value }) => value))
    const problem = FakeServer.problemOf('OVERLOADED')
    const isRefused = (value: string): boolean => sent.length === 1 && value !== 'second'
    response.end(
      JSON.stringify(operations.map(({ value }) => (isRefused(value) ? { status: 503, problem } : { status: 204 }))),
    )
    return true
  }
  const importer = new Importer(client, options)
  await addAll(importer, [
    parseRecord('a', 'first'),
    parseRecord('a', 'second'),
    parseRecord('a', 'third'),
    parseRecord('b', 'b'),
  ])
  assert.deepEqual(sent, [
    ['first', 'second', 'third', 'b'],
    ['third', 'b'],
  ])
  assert.equal(importer.counts.stored, 4)
})

test('Importer aborts when the server refuses records for too long', async () => {
  await using server = await FakeServer.start()
  await using client = new HttpClient({ endpoint: server.origin, ...patient })
  server.intercept = (request, response) => {
    const count = (JSON.parse(request.body.toString()) as unknown[]).length
    response.end(JSON.stringify(Array(count).fill({ status: 503, problem: FakeServer.problemOf('OVERLOADED') })))
    return true
  }
  const importer = new Importer(client, { ...options, retryMs: 120 })
  await assert.rejects(addAll(importer, numbered(2)), { code: 'OVERLOADED' })
  assert.deepEqual([importer.counts.failed, importer.resumeAfter], [2, 0])
})

test('Importer sends large values in their own requests, and a refused one fails alone', async () => {
  await using server = await FakeServer.start()
  await using client = new HttpClient({ endpoint: server.origin, ...patient })
  server.intercept = (request, response) => {
    if (!request.path.endsWith('/huge')) return false
    FakeServer.problem(response, 'VALUE_TOO_LARGE')
    return true
  }
  const large = Buffer.alloc(3 * 1024 * 1024, 'x')
  const importer = new Importer(client, options)
  await addAll(importer, [
    parseRecord('a', '1'),
    { ...parseRecord('large', ''), value: large },
    { ...parseRecord('huge', ''), value: large },
    parseRecord('b', '2'),
  ])
  assert.equal(server.values.get('large')?.[0]?.value.length, large.length)
  assert.deepEqual([importer.counts.stored, importer.counts.failed], [3, 1])
  assert.deepEqual(server.requests.map(({ path }) => isBatch(path)).sort(), [false, false, true, true])
})
