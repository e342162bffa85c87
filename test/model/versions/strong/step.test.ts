/** What steps respond and write, compared with a map of values. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { BucketLimits, Limits } from '../../../../src/config.ts'
import { type Ballot, compareBallots, stampOfBallot } from '../../../../src/model/versions/ballot.ts'
import { type Condition, versionOf } from '../../../../src/model/versions/mutation.ts'
import { encodeKeyMetadata } from '../../../../src/model/versions/strong/key-metadata.ts'
import {
  decodeResponse,
  type StepRequest,
  type StepResponse,
  type StrongOperation,
  type StrongOperationResult,
} from '../../../../src/model/versions/strong/request-codec.ts'
import { isSettled, runStep } from '../../../../src/model/versions/strong/step.ts'
import { emptyVersionSet, metadataHeadBytes, type VersionSet } from '../../../../src/model/versions/version-set.ts'
import { expectCoverage } from '../../../runner/quotas.ts'
import { textOf, toBytes } from '../../../support/bytes.ts'
import { scale, seed } from '../../../tier.ts'
import { nowMs, operationOf, putOf, requestOf, writerOf } from './requests.ts'

const ifAbsent = { condition: { ifMatch: undefined, ifNoneMatch: true } }
const getOf = (key: string): StrongOperation => operationOf('get', key)

/** Stores the writes of steps, as a shard does. */
class Keys {
  readonly sets = new Map<string, VersionSet>()
  term: number | undefined = 1
  nowMs = nowMs
  bytesMax = 1 << 20
  #sequence = 0

  step(...requests: StepRequest[]): { responses: StepResponse[]; written: string; isAtomic: boolean } {
    const { term, nowMs, bytesMax } = this
    const nextETag = (): Ballot => ({ term: term ?? 0, sequence: ++this.#sequence })
    const setOf = (key: Uint8Array): VersionSet => this.sets.get(textOf(key)) ?? emptyVersionSet
    const { responses, writes, isAtomic } = runStep({ term, nowMs, bytesMax, closedMs: 0, nextETag, setOf }, requests)
    for (const { key, content, metadata } of writes) {
      const lastBlindStamp = stampOfBallot(term ?? 0, ++this.#sequence)
      const dot = { actor: 0, counter: lastBlindStamp.id }
      const parts = {
        lastBlindStamp,
        dedupIds: [],
        metadata: encodeKeyMetadata({ ...metadata, isInTransaction: isAtomic }),
      }
      this.sets.set(textOf(key), { versions: [versionOf(content, dot, lastBlindStamp, true)], vector: [dot], ...parts })
    }
    const written = writes.map(({ key }) => textOf(key)).join('')
    return { responses: responses.map((bytes) => decodeResponse(bytes)!), written, isAtomic }
  }

  /** Runs one operation that must succeed. */
  resultOf(operation: StrongOperation): StrongOperationResult {
    const [response] = this.step(requestOf(operation)).responses
    assert.ok(response !== undefined && !('code' in response))
    return response[0]!
  }
}

/** Returns the code of a failure, or the values that were read. */
function summaryOf(response: StepResponse): string {
  return 'code' in response
    ? response.code
    : response.map(({ returned }) => (returned ? textOf(returned.value) : '-')).join('')
}

type Held = { readonly text: string; readonly expiresAtMs: number; readonly modifiedAtMs: number; etag: Ballot }

/** Asserts that a response is what a map gives, and returns the map after the request. */
function verified(
  before: ReadonlyMap<string, Held>,
  { operations }: StepRequest,
  response: StepResponse,
  atMs: number,
  latest: { etag?: Ballot },
) {
  const map = new Map(before)
  const liveIn = (from: ReadonlyMap<string, Held>, key: string): Held | undefined =>
    (from.get(key)?.expiresAtMs || Infinity) > atMs ? from.get(key) : undefined
  for (const [index, operation] of operations.entries()) {
    const { kind, operand, expiresAtMs, condition } = operation.mutation
    const key = textOf(operation.key)
    const held = liveIn(map, key)
    const isMatch = (etag: Ballot): boolean => held !== undefined && compareBallots(etag, held.etag) === 0
    const { ifMatch, ifNoneMatch = false } = condition ?? {}
    if (held ? ifNoneMatch || (typeof ifMatch === 'object' && !ifMatch.some(isMatch)) : ifMatch !== undefined) {
      const { etag } = liveIn(before, key) ?? {}
      assert.deepEqual(response, { code: 'PRECONDITION_FAILED', isFinal: true, operation: index, etag, closedMs: 0 })
      return before
    }
    // The ETags of a failed request are unknown, and no condition names them.
    const result = 'code' in response ? undefined : response[index]!
    const changes = kind === 'put' || (held !== undefined && (kind === 'delete' || kind === 'touch'))
    const etag = changes ? (result?.etag ?? { term: 0, sequence: 0 }) : held?.etag
    let next = held
    if (kind === 'put') next = { text: textOf(operand), expiresAtMs, modifiedAtMs: atMs, etag: etag! }
    else if (changes) next = kind === 'touch' ? { ...held!, expiresAtMs, etag: etag! } : undefined
    if (next === undefined) map.delete(key)
    else map.set(key, next)
    if (result === undefined) continue
    assert.deepEqual(
      { ...result, returned: result.returned && textOf(result.returned.value) },
      {
        existed: held !== undefined,
        etag,
        modifiedAtMs: next?.modifiedAtMs,
        expiresAtMs: next?.expiresAtMs ?? 0,
        returned: kind === 'get' ? held?.text : undefined,
      },
    )
    if (!changes) continue
    assert.ok(etag !== undefined && (latest.etag === undefined || compareBallots(etag, latest.etag) > 0), 'ETags grow')
    latest.etag = etag
  }
  assert.ok(!('code' in response), `All conditions hold, but the response is ${summaryOf(response)}`)
  return map
}

test('runStep() equals a map that runs each request once, through new terms, expiry and full steps (slow)', (t) => {
  const tally = { repeats: 0, failures: 0, postponed: 0 }
  for (let run = 0; run < 40 * scale; run++) {
    const random = new SeededRandom(`steps ${seed} ${run}`)
    const keys = new Keys()
    keys.term = run % 4 === 0 ? undefined : 1
    keys.bytesMax = 3000
    let map: ReadonlyMap<string, Held> = new Map()
    const latest = {}
    const responded = new Map<StepRequest, StepResponse>()
    const drawOperation = (): StrongOperation => {
      const key = random.pick(['a', 'b', 'c'])
      const ifMatch = random.pick<Condition['ifMatch']>([
        undefined,
        '*',
        [map.get(key)?.etag ?? { term: 9, sequence: 0 }],
      ])
      const condition = random.chance(1, 4) ? { ifMatch, ifNoneMatch: ifMatch === undefined } : undefined
      const parts = { condition, expiresAtMs: random.chance(1, 3) ? keys.nowMs + random.below(300) : 0 }
      const kind = random.pick(['put', 'put', 'delete', 'touch', 'get', 'check'] as const)
      return kind === 'put'
        ? putOf(key, `${random.below(1000)}`.repeat(random.below(100)), parts)
        : operationOf(kind, key, parts)
    }
    let waiting: StepRequest[] = []
    for (let sequence = 1; sequence <= 100; sequence++) {
      const operations = Array.from({ length: random.pick([1, 1, 2, 4]) }, drawOperation)
      const isWrite = operations.some(({ mutation }) => mutation.kind !== 'get' && mutation.kind !== 'check')
      waiting.push({
        writer: isWrite ? writerOf({ sequence, openFrom: Math.max(0, sequence - 10) }) : undefined,
        operations,
      })
      const open = [...responded.keys()].filter(({ writer }) => writer !== undefined && writer.sequence > sequence - 10)
      if (open.length > 0 && random.chance(1, 3)) waiting.push(random.pick(open))
      if (random.chance(2, 3) && waiting.length < 6) continue
      for (let steps = 0; waiting.length > 0; steps++) {
        assert.ok(steps < 50, 'Steps make progress')
        keys.nowMs += random.below(100)
        if (keys.term !== undefined && random.chance(1, 8)) keys.term++
        const { responses } = keys.step(...waiting)
        for (const [index, response] of responses.entries()) {
          const request = waiting[index]!
          const first = responded.get(request)
          if (summaryOf(response) === 'REQUEST_TOO_LARGE') continue
          if (first === undefined) map = verified(map, request, response, keys.nowMs, latest)
          else assert.deepEqual(response, first)
          responded.set(request, response)
          if (first !== undefined) tally.repeats++
          else if ('code' in response) tally.failures++
        }
        waiting = waiting.slice(responses.length)
        tally.postponed += waiting.length
      }
    }
  }
  expectCoverage(t, tally, { repeats: 101, failures: 101, postponed: 101 })
})

test('runStep() writes nothing for a read, except a record of an earlier term, which keeps its ETag', () => {
  const keys = new Keys()
  const { etag } = keys.resultOf(putOf('a', '1'))
  const read = (): string => keys.step(requestOf(getOf('a')), requestOf(getOf('b'))).written
  assert.equal(read(), '')
  keys.term = 2
  assert.deepEqual([read(), read(), keys.resultOf(getOf('a')).etag], ['a', '', etag])
  keys.term = undefined
  assert.equal(read(), '', 'A single node has no terms')
})

test('runStep() runs a request with several keys only after their records are of its term', () => {
  const keys = new Keys()
  keys.step(requestOf(putOf('a', '1')), requestOf(putOf('b', '2')))
  keys.term = 2
  const both = requestOf(getOf('a'), getOf('b'))
  assert.deepEqual(keys.step(both), { responses: [], written: 'ab', isAtomic: false })
  assert.deepEqual(keys.step(both).responses.map(summaryOf), ['12'])
})

test('runStep() lets no read of several keys see some writes of its own step', () => {
  const { responses } = new Keys().step(requestOf(putOf('a', '1')), requestOf(getOf('a'), getOf('b')))
  assert.equal(responses.length, 1)
})

test('runStep() deletes an expired value that it reads, so that no clock brings it back', () => {
  const keys = new Keys()
  keys.resultOf(putOf('a', '1', { expiresAtMs: nowMs + 10 }))
  assert.deepEqual(
    [9, 10].map((ms) => isSettled(keys.sets.get('a')!, nowMs + ms)),
    [true, false],
  )
  keys.nowMs += 10
  assert.equal(keys.resultOf(getOf('a')).existed, false)
  keys.nowMs = nowMs
  assert.equal(keys.resultOf(getOf('a')).existed, false)
})

test('runStep() shows no value that had expired when it was written', () => {
  const { responses } = new Keys().step(requestOf(putOf('a', '1', { expiresAtMs: nowMs })), requestOf(getOf('a')))
  assert.deepEqual(responses.map(summaryOf), ['-', '-'])
})

test('runStep() stores a failed condition, so that a repeat fails although the condition now holds', () => {
  const keys = new Keys()
  keys.resultOf(putOf('a', '1'))
  const create = { writer: writerOf(), operations: [putOf('a', '2', ifAbsent)] }
  const { responses } = keys.step(create)
  keys.resultOf(operationOf('delete', 'a'))
  assert.deepEqual(keys.step(create), { responses, written: '', isAtomic: false })
  assert.deepEqual(responses.map(summaryOf), ['PRECONDITION_FAILED'])
})

test('runStep() is atomic if a write depends on another key, and its keys are unsettled until they are read', () => {
  const keys = new Keys()
  assert.equal(keys.step(requestOf(putOf('a', '1'), getOf('a')), requestOf(putOf('b', '1'))).isAtomic, false)
  assert.equal(keys.step(requestOf(getOf('a'), getOf('b'))).isAtomic, false)
  assert.equal(keys.step(requestOf(operationOf('check', 'b'), putOf('a', '2'))).isAtomic, true)
  assert.equal(isSettled(keys.sets.get('a')!, nowMs), false)
  keys.resultOf(getOf('a'))
  assert.equal(isSettled(keys.sets.get('a')!, nowMs), true)
})

test('runStep() changes nothing if the reply cache has no space for the response', () => {
  const keys = new Keys()
  const numbered = (sequence: number): StepRequest => ({
    writer: writerOf({ sequence }),
    operations: [putOf('a', `${sequence}`), getOf('a'), operationOf('get', 'b')],
  })
  keys.resultOf(putOf('b', 'x'.repeat(BucketLimits.storedResponseBytesMax - 200)))
  const { responses } = keys.step(...Array.from({ length: 100 }, (_, index) => numbered(index + 1)))
  const accepted = responses.findIndex((response) => 'code' in response)
  assert.ok(accepted > 60 && responses.slice(accepted).every((response) => summaryOf(response) === 'OVERLOADED'))
  assert.equal(textOf(keys.resultOf(getOf('a')).returned!.value), `${accepted}`)
})

test('runStep() keeps the responses of its own requests, and a key stays small after its clients have left (slow)', () => {
  const keys = new Keys()
  const incrementBy = (id: number): StepRequest => ({
    writer: writerOf({ id, timeMs: nowMs + id }),
    operations: [operationOf('increment', 'a', { operand: toBytes('1') })],
  })
  const burst = Array.from({ length: 1000 }, (_, id) => incrementBy(id))
  const totals = keys.step(...burst).responses.map(summaryOf)
  assert.deepEqual(keys.step(...burst).responses.map(summaryOf), totals)
  for (let id = 1000; id < 1500; id++) {
    assert.deepEqual(keys.step(incrementBy(id)).responses.map(summaryOf), [`${id + 1}`])
    assert.ok(keys.sets.get('a')!.metadata!.length < 1.5 * BucketLimits.olderResponsesBytesMax)
  }
  assert.deepEqual(keys.step(burst[0]!).responses.map(summaryOf), ['NOT_READY'])
})

test('runStep() writes an idempotency record atomically with its keys, and leaves their reply caches empty', () => {
  const keys = new Keys()
  const keyed = (record: string, id: number): StepRequest => ({
    writer: writerOf({ id, recordKey: toBytes(record) }),
    operations: [operationOf('increment', 'a', { operand: toBytes('1') })],
  })
  const run = (...requests: StepRequest[]): unknown[] => {
    const { responses, written, isAtomic } = keys.step(...requests)
    return [...responses.map(summaryOf), written, isAtomic]
  }
  assert.deepEqual(run(keyed('R', 1), keyed('S', 1), keyed('R', 1)), ['1', '2', '1', 'aRS', true])
  assert.deepEqual(run(keyed('S', 1), keyed('S', 2)), ['2', 'IDEMPOTENCY_KEY_REUSED', '', false])
  assert.equal(keys.sets.get('a')!.metadata!.length, metadataHeadBytes)
  keys.term = 2
  assert.deepEqual(run(keyed('R', 1)), ['aR', false], 'A new leader first writes both again')
  assert.deepEqual(run(keyed('R', 1)), ['1', '', false])
  keys.nowMs += BucketLimits.idempotencyMs + 1
  const again = keyed('R', 2)
  assert.deepEqual(run({ ...again, writer: { ...again.writer!, timeMs: keys.nowMs } }), ['3', 'aR', true])
})

test('runStep() leaves what does not fit for the next step, and refuses a transaction that fits none', () => {
  const keys = new Keys()
  keys.bytesMax = 2000
  const [a, b] = [putOf('a', 'x'.repeat(1000)), putOf('b', 'x'.repeat(1000))]
  const { responses, written } = keys.step(requestOf(a), requestOf(a), requestOf(b), requestOf(getOf('a')))
  assert.deepEqual([responses.length, written], [2, 'a'])
  const refused = keys.step(requestOf(a, b))
  assert.deepEqual([...refused.responses.map(summaryOf), refused.written], ['REQUEST_TOO_LARGE', ''])
})

test('runStep() reads a value of an earlier term that exceeds the present limit of its bucket', () => {
  const keys = new Keys()
  const text = 'x'.repeat(3000)
  keys.step(requestOf(putOf('a', text)), requestOf(putOf('b', text)))
  keys.bytesMax = 2000
  keys.term = 2
  assert.deepEqual(keys.step(requestOf(getOf('a'))).responses.map(summaryOf), [text])
  assert.equal(keys.step(requestOf(getOf('a'), getOf('b'))).written, 'b')
})

test('runStep() limits the values that a transaction and a step return, but returns any single one', () => {
  const keys = new Keys()
  keys.bytesMax = Limits.valueBytesMax
  keys.resultOf(operationOf('put', 'a', { operand: new Uint8Array(BucketLimits.transactionResponseBytesMax + 1) }))
  const { responses, written } = keys.step(requestOf(putOf('b', '1'), getOf('b'), getOf('a')))
  assert.deepEqual([...responses.map(summaryOf), written], ['RESPONSE_LIMIT', ''])
  const reads = keys.step(requestOf(getOf('a')), requestOf(getOf('a'))).responses
  assert.deepEqual(
    reads.map((response) => 'code' in response),
    [false],
  )
})
