import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { SunwiseError } from '../../../src/base/errors.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { type BatchTarget, runBatch } from '../../../src/buckets/router/batch.ts'
import { noMemoryForValue } from '../../../src/cluster/request-errors.ts'
import { Limits } from '../../../src/config.ts'
import type {
  DataOperation,
  DataOperationResult,
  ReadOptions,
  ReadResponse,
  WriteOperation,
  WriteResponse,
} from '../../../src/model/requests.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { toBytes } from '../../support/bytes.ts'
import { scale } from '../../tier.ts'

const receipt = { acks: 1, replicas: 1, degraded: false, durable: true, epoch: 1 }
const written: WriteResponse = { etag: undefined, context: undefined, siblings: 1, expiresAtMs: undefined, receipt }

/** A store over a map. The test decides in which order operations complete. */
class SlowMap {
  readonly values = new Map<string, Uint8Array>()
  readonly waiting: (() => void)[] = []
  most = 0
  isAtOnce = false

  readonly get = (key: Uint8Array, __: object, done: (error: undefined, response: ReadResponse) => void): void => {
    this.#later(() => {
      const value = this.values.get(Buffer.from(key).toString())
      const values =
        value === undefined ? [] : [{ value, contentType: 'application/octet-stream', expiresAtMs: undefined }]
      done(undefined, { values, etag: undefined, context: undefined, receipt })
    })
  }

  write(
    { op, key, value = new Uint8Array(0) }: WriteOperation,
    done: (error: undefined, response: WriteResponse) => void,
  ): void {
    const [name, own] = [Buffer.from(key).toString(), value.slice()]
    this.#later(() => {
      if (op === 'put') this.values.set(name, own)
      else this.values.delete(name)
      done(undefined, written)
    })
  }

  #later(action: () => void): void {
    if (this.isAtOnce) return action()
    this.waiting.push(action)
    this.most = Math.max(this.most, this.waiting.length)
  }
}

function start(map: SlowMap, operations: readonly DataOperation[], clock = new SimClock(), timeoutMs?: number) {
  const said: { error: SunwiseError | undefined; results: readonly DataOperationResult[] | undefined; times: number } =
    {
      error: undefined,
      results: undefined,
      times: 0,
    }
  runBatch(map, clock, operations, { timeoutMs }, (error, results) => {
    said.error = error
    said.results = results
    said.times++
  })
  return said
}

/** Returns the value that a get of a batch found, as text. */
function shown(result: DataOperationResult): string | undefined {
  assert.ok(result.op === 'get' && 'response' in result)
  const value = result.response.values[0]?.value
  return value === undefined ? undefined : Buffer.from(value).toString()
}

test('runBatch() applies operations on one key in request order, whatever the order of responses', () => {
  for (let seed = 0; seed < 200 * scale; seed++) {
    const random = new SeededRandom(`batch ${seed}`)
    const map = new SlowMap()
    const model = new Map<string, string>()
    const wanted: (string | undefined)[] = []
    const operations = Array.from({ length: 1 + random.below(60) }, (_, index): DataOperation => {
      const name = `key${random.below(5)}`
      const key = toBytes(name)
      const draw = random.below(3)
      if (draw === 0) {
        wanted[index] = model.get(name)
        return { op: 'get', key }
      }
      if (draw === 1) {
        model.delete(name)
        return { op: 'delete', key }
      }
      model.set(name, `${index}`)
      return { op: 'put', key, value: toBytes(`${index}`) }
    })
    const said = start(map, operations)
    while (map.waiting.length > 0) map.waiting.splice(random.below(map.waiting.length), 1)[0]!()
    assert.equal(said.times, 1, `seed ${seed}`)
    assert.equal(said.results!.length, operations.length)
    for (const [index, result] of said.results!.entries()) {
      assert.equal(result.op, operations[index]!.op)
      if (result.op === 'get') assert.equal(shown(result), wanted[index], `seed ${seed}, operation ${index}`)
    }
    assert.ok(map.most <= 5, 'One operation of each key is under way at a time')
  }
})

test('runBatch() calls back once when all operations complete synchronously', () => {
  const map = new SlowMap()
  map.isAtOnce = true
  const operations = Array.from({ length: Limits.batchOperationsMax }, (_, index): DataOperation => {
    return { op: 'put', key: toBytes(`key${index % 7}`), value: toBytes(`${index}`) }
  })
  assert.equal(start(map, operations).times, 1)
  assert.equal(
    Buffer.from(map.values.get('key0')!).toString(),
    `${Limits.batchOperationsMax - (Limits.batchOperationsMax % 7 || 7)}`,
  )
  assert.deepEqual(start(map, []).results, [])
})

test('runBatch(): operations not started by the deadline fail with TIMEOUT and outcome none', () => {
  const map = new SlowMap()
  const clock = new SimClock()
  const key = toBytes('key')
  const put = (text: string): DataOperation => ({ op: 'put', key, value: toBytes(text) })
  const said = start(map, [put('first'), put('second'), { op: 'get', key: toBytes('other') }], clock, 100)
  clock.advanceTo(clock.monotonicMs() + 101)
  for (const action of map.waiting.splice(0)) action()
  assert.equal(said.times, 1)
  const [first, second] = said.results!
  assert.ok('response' in first!)
  assert.ok('error' in second! && second.error.code === 'TIMEOUT' && second.error.outcome === 'none')
  assert.equal(Buffer.from(map.values.get('key')!).toString(), 'first')
})

test('runBatch(): refuses reads beyond the response limit', () => {
  const map = new SlowMap()
  map.isAtOnce = true
  map.values.set('key', new Uint8Array(Limits.responseBytesMax / 2))
  const said = start(
    map,
    Array.from({ length: 4 }, (): DataOperation => ({ op: 'get', key: toBytes('key') })),
  )
  assert.deepEqual(
    said.results!.map((result) => ('error' in result ? result.error.code : 'ok')),
    ['ok', 'ok', 'RESPONSE_LIMIT', 'RESPONSE_LIMIT'],
  )
})

test('runBatch() copies the keys and values of waiting operations', () => {
  const map = new SlowMap()
  const key = toBytes('key')
  const value = toBytes('second')
  start(map, [
    { op: 'put', key, value: toBytes('first') },
    { op: 'put', key, value },
  ])
  key.fill(0x78)
  value.fill(0x78)
  while (map.waiting.length > 0) map.waiting.shift()!()
  assert.deepEqual([...map.values.keys()], ['key'])
  assert.equal(Buffer.from(map.values.get('key')!).toString(), 'second')
})

test('runBatch() applies the options of the batch unless an operation sets its own', () => {
  const seen: object[] = []
  const noting = (
    { key, options }: WriteOperation,
    done: (error: undefined, response: WriteResponse) => void,
  ): void => {
    seen.push({ key: Buffer.from(key).toString(), ...options })
    done(undefined, written)
  }
  const coordinator = {
    get: (key: Uint8Array, options: object, done: (error: undefined, response: ReadResponse) => void) => {
      seen.push({ key: Buffer.from(key).toString(), ...options })
      done(undefined, { values: [], etag: undefined, context: undefined, receipt })
    },
    write: noting,
  }
  const operations: DataOperation[] = [
    { op: 'get', key: toBytes('a') },
    { op: 'put', key: toBytes('b'), value: toBytes('v'), options: { w: 'one', contentType: 'text/plain' } },
    { op: 'delete', key: toBytes('c') },
  ]
  const signal = { aborted: false }
  const levels = { r: 'all', w: 2, durability: 'os', timeoutMs: 50, signal, user: 'ada' } as const
  runBatch(coordinator, new SimClock(), operations, levels, (error) => assert.equal(error, undefined))
  const common = { durability: 'os', timeoutMs: 50, signal, user: 'ada', beganMs: 0 }
  const given = seen.map((each) => Object.fromEntries(Object.entries(each).filter(([, value]) => value !== undefined)))
  assert.deepEqual(given, [
    { key: 'a', r: 'all', timeoutMs: 50, user: 'ada', reserve: (seen[0] as ReadOptions).reserve },
    { key: 'b', w: 'one', contentType: 'text/plain', ...common },
    { key: 'c', w: 2, ...common },
  ])
})

test('runBatch() lets no read in flight copy its value once the response is full', () => {
  const value = new Uint8Array(Limits.responseBytesMax / 2)
  const response = { values: [{ value, contentType: '' }], receipt } as unknown as ReadResponse
  const inFlight: (() => void)[] = []
  let copies = 0
  const target: BatchTarget = {
    get: (_key, { reserve }, done) =>
      inFlight.push(() => {
        if (!reserve!(value.length)) return done(noMemoryForValue, undefined)
        copies++
        done(undefined, response)
      }),
    write: () => assert.fail(),
  }
  let outcomes: string[] = []
  runBatch(target, new SimClock(), Array(6).fill({ op: 'get', key: toBytes('a') }), {}, (_, results) => {
    outcomes = results!.map((result) => ('error' in result ? result.error.code : 'value'))
  })
  for (const respond of inFlight) respond()
  assert.deepEqual([copies, outcomes], [3, ['value', 'value', ...Array(4).fill('RESPONSE_LIMIT')]])
})
