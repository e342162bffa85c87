import assert from 'node:assert/strict'
import { connect } from 'node:net'
import { test } from 'node:test'
import { SunwiseError } from '../../../../src/base/errors.ts'
import { ConnectionLimits, Limits } from '../../../../src/config.ts'
import { fc } from '../../../support/property.ts'
import { until, untilSteady } from '../../../support/wait.ts'
import { scale } from '../../../tier.ts'
import { testEveryPath } from '../every-path.ts'
import { Harness, limitsFor, statusesOf } from '../http-harness.ts'
import { responsesIn } from '../raw-responses.ts'

const path = '/v1/batch/default'
const json = { 'Content-Type': 'application/json' }
const lines = { 'Content-Type': 'application/x-ndjson' }

type Result = Record<string, unknown> & { status: number; problem?: Record<string, unknown> }

async function batch(harness: Harness, operations: readonly unknown[], bucket = 'default'): Promise<Result[]> {
  const response = await harness.call('POST', `/v1/batch/${bucket}`, {
    body: JSON.stringify(operations),
    headers: json,
  })
  assert.equal(response.status, 200, response.body.toString())
  assert.equal(response.headers['content-type'], 'application/json')
  return JSON.parse(response.body.toString())
}

testEveryPath('A batch responds to each operation in request order with its own status', async (start) => {
  await using harness = await start()
  const results = await batch(harness, [
    { op: 'put', key: 'a', value: 'text \u{1f600}', contentType: 'text/plain', ttl: '30s' },
    { op: 'put', key64: '_w', value64: '/w==' },
    { op: 'get', key: 'a' },
    { op: 'get', key64: '_w' },
    { op: 'get', key: 'none' },
    { op: 'delete', key: 'a' },
    { op: 'get', key: 'a' },
  ])
  assert.deepEqual(
    results.map((result) => result.status),
    [204, 204, 200, 200, 404, 204, 404],
  )
  assert.equal(results[2]!['value'], 'text \u{1f600}')
  assert.equal(results[2]!['contentType'], 'text/plain')
  assert.equal(results[2]!['expiresAtMs'], harness.router.clock.epochMs() + 30_000)
  assert.equal(results[2]!['etag'], results[0]!['etag'])
  assert.equal(results[2]!['context'], results[0]!['context'])
  assert.equal(results[3]!['value64'], '/w==')
  assert.equal(results[3]!['value'], undefined)
  assert.equal(typeof results[4]!['context'], 'string')
  assert.equal(results[4]!.problem?.['code'], 'NOT_FOUND')
  assert.equal(typeof results[6]!['context'], 'string')
})

testEveryPath('An NDJSON batch gets an NDJSON response', async (start) => {
  await using harness = await start()
  const body = '{"op":"put","key":"a","value":"1"}\r\n\n{"op":"get","key":"a"}'
  const response = await harness.call('POST', path, { body, headers: lines })
  assert.equal(response.headers['content-type'], 'application/x-ndjson')
  const results = response.body.toString().split('\n')
  assert.equal(results.length, 3)
  assert.equal(results[2], '')
  assert.equal(JSON.parse(results[1]!).value, '1')
  const accepted = await harness.call('POST', path, {
    body: '[{"op":"get","key":"a"}]',
    headers: { ...json, Accept: 'application/x-ndjson' },
  })
  assert.equal(accepted.headers['content-type'], 'application/x-ndjson')
  assert.equal(JSON.parse(accepted.body.toString()).status, 200)
})

testEveryPath('Each batch result reports acks and degraded, and with receipt=1 the full receipt', async (start) => {
  await using harness = await start()
  const operations = [
    { op: 'put', key: 'a', value: '1' },
    { op: 'get', key: 'a' },
    { op: 'get', key: 'none' },
    { op: 'delete', key: 'a' },
    { op: 'put', key: 'a' },
  ]
  const nodes = [{ node: 'f0', isFallback: true, isDurable: true }]
  const receipt = { acks: 2, replicas: 3, degraded: false, durable: true, epoch: 7, nodes }
  const responded = (members: object): object[] => [members, members, members, members, {}]
  const partsOf = ({ acks, degraded, receipt }: Result): object =>
    JSON.parse(JSON.stringify({ acks, degraded, receipt }))
  harness.router.receipt = receipt
  assert.deepEqual((await batch(harness, operations)).map(partsOf), responded({ acks: '2/3' }))
  const degraded = { ...receipt, degraded: true }
  harness.router.receipt = degraded
  const body = operations.map((operation) => JSON.stringify(operation)).join('\n')
  for (const [query, members] of [
    ['', { acks: '2/3', degraded: true }],
    ['?receipt=1', { acks: '2/3', degraded: true, receipt: degraded }],
  ] as const) {
    const response = await harness.call('POST', path + query, { body, headers: lines })
    const results = response.body.toString().trimEnd().split('\n')
    assert.deepEqual(
      results.map((line) => partsOf(JSON.parse(line))),
      responded(members),
    )
  }
})

const nested = (depth: number): string => '['.repeat(depth) + ']'.repeat(depth)
/** More members than the rest of an operation may have. */
const manyNumbers = Array(300).fill('9007199254740993').join()

testEveryPath('A batch or a transaction stores a value that is not a string as it was written', async (start) => {
  await using harness = await start()
  harness.addStrongBucket()
  const sources = [
    ...['null', 'false', '-0', '1.10', '1e999', '12345678901234567890', '[]', '{}'],
    String.raw`{ "2" : "é\u00e9\ud800", "1":[ "}\"" ], "value":1, "value":2, "__proto__":0 }`,
    `{"ids":[${manyNumbers}],"pear":"🍐"}`,
    nested(ConnectionLimits.jsonValueDepthMax),
  ]
  for (const [route, headers] of [
    ['batch', json],
    ['batch', lines],
    ['transaction', json],
  ] as const) {
    const keyOf = (index: number): string => `{t}${route}${headers === json}${index}`
    const puts = [...sources, '"{}"'].map((source, index) =>
      index % 2 === 0
        ? `{"op":"put","key":"${keyOf(index)}","value":${source}}`
        : String.raw`{ "v\u0061lue" : ${source} , "op":"put","key":"${keyOf(index)}"}`,
    )
    puts.push(`{"op":"put","key":"${keyOf(puts.length)}","value":[1],"contentType":"application/geo+json"}`)
    const body = headers === json ? `[${puts.join()}]` : puts.join('\n')
    const response = await harness.call('POST', `/v1/${route}/strong`, { body, headers })
    assert.equal(response.status, 200, response.body.toString())
    const stored = await batch(
      harness,
      puts.map((_, index) => ({ op: 'get', key: keyOf(index) })),
      'strong',
    )
    assert.deepEqual(
      stored.map(({ value, contentType }) => [value, contentType]),
      [
        ...sources.map((source) => [source, 'application/json']),
        ['{}', 'application/octet-stream'],
        ['[1]', 'application/geo+json'],
      ],
    )
  }
})

testEveryPath('Only the value of an operation may exceed its limits, and must still be JSON', async (start) => {
  await using harness = await start()
  for (const [members, detail] of [
    [`"value":[${manyNumbers},]`, /malformed/],
    [`"value":[${manyNumbers},"\xff"]`, /not valid UTF-8/],
    [`"value":[${manyNumbers}],"value":1`, /duplicate name/],
    [`"value":[${manyNumbers}],"ifMatch":[${manyNumbers}]`, /too many members/],
    [`"value":1,"ifMatch":${nested(ConnectionLimits.jsonDepthMax)}`, /deeper than 32$/],
    [`"value":${nested(ConnectionLimits.jsonValueDepthMax + 1)}`, /deeper than 1000$/],
  ] as const) {
    const body = Buffer.from(`[{"op":"put","key":"a","value":1},{"op":"put","key":"b",${members}}]`, 'latin1')
    const response = await harness.json('POST', path, { body, headers: json })
    assert.deepEqual([response['code'], response['index']], ['BAD_REQUEST', 1])
    assert.match(String(response['detail']), detail)
  }
  assert.equal(harness.router.writes, 0)
})

test('A member that is too large to be valid is refused without being decoded or checked (slow)', async (t) => {
  await using harness = await Harness.start({ limits: limitsFor(100_000) })
  harness.addStrongBucket()
  const huge = (unit: string): string => unit.repeat(Math.ceil(1_100_000 / unit.length))
  const put = (value: string): string => `"op":"put","key":"{t}b","value":${value}`
  const decoded = t.mock.method(Buffer.prototype, 'toString')
  for (const [members, code] of [
    [put(`[${huge('1,')}1]`), 'VALUE_TOO_LARGE'],
    [put(`[${huge(`${nested(900)},`)}1]`), 'VALUE_TOO_LARGE'],
    [put(`[${huge(' ')}]`), 'VALUE_TOO_LARGE'],
    [put(huge('1')), 'VALUE_TOO_LARGE'],
    [put(`"${huge('\\n')}"`), 'VALUE_TOO_LARGE'],
    // A check of the syntax would refuse the whole body.
    [put(`[${'1,'.repeat(50_000)}nonsense]`), 'VALUE_TOO_LARGE'],
    [`"value64":"${huge('AAAA')}","op":"put","key":"{t}b"`, 'VALUE_TOO_LARGE'],
    [`"op":"get","key":"${huge('k')}"`, 'BAD_KEY'],
    [`${put('1')},"ifMatch":[${huge('"a",')}"a"]`, 'UNPROCESSABLE'],
  ] as const) {
    const operations = [`{${members}}`, '{"op":"put","key":"{t}a","value":[1]}']
    const call = async (route: string, headers: typeof json, text: string): Promise<string> =>
      String((await harness.call('POST', `/v1/${route}/strong`, { body: Buffer.from(text), headers })).body)
    const failsAlone = new RegExp(`"code":"${code}".*"status":204`, 's')
    decoded.mock.resetCalls()
    assert.match(await call('batch', json, `[${operations.join()}]`), failsAlone)
    assert.match(await call('batch', lines, operations.join('\n')), failsAlone)
    assert.match(await call('transaction', json, `[${operations.join()}]`), new RegExp(`^{.*"code":"${code}"`))
    let characters = 0
    for (const { result } of decoded.mock.calls) characters += String(result).length
    assert.ok(characters < 20_000, `${characters} characters were decoded for ${members.slice(0, 50)}`)
  }
})

test('A value at the limit is stored, however it is escaped or spaced, and one byte more is refused (slow)', async () => {
  const valueBytesMax = 200_000
  await using harness = await Harness.start({ limits: limitsFor(valueBytesMax) })
  const space = ' '.repeat(2_000_000)
  const escaped = (text: string): string => text.replaceAll('A', '\\u0041').replaceAll('=', '\\u003d')
  for (const memberOf of [
    (bytes: number) => `"value":${space}[${' '.repeat(bytes - 2)}]${space}`,
    (bytes: number) => `"value":"${escaped('A'.repeat(bytes))}"`,
    (bytes: number) => `"value64":"${escaped(Buffer.alloc(bytes).toString('base64'))}"`,
  ]) {
    const puts = [valueBytesMax, valueBytesMax + 1].map((bytes) => `{"op":"put",${memberOf(bytes)},"key":"a"}`)
    const { body } = await harness.call('POST', path, { body: `[${puts.join()}]`, headers: json })
    const [stored, refused]: Result[] = JSON.parse(String(body))
    assert.deepEqual([stored!.status, refused!.problem!['code']], [204, 'VALUE_TOO_LARGE'])
  }
})

testEveryPath('An operation with a bad field fails alone and says why', async (start) => {
  await using harness = await start()
  harness.addStrongBucket()
  const cases: [unknown, number, string][] = [
    [{ op: 'put', key: '', value: 'v' }, 400, 'BAD_KEY'],
    [{ op: 'put', value: 'v' }, 400, 'BAD_KEY'],
    [{ op: 'put', key: 'a', key64: 'YQ', value: 'v' }, 400, 'BAD_KEY'],
    [{ op: 'put', key: 'k'.repeat(2049), value: 'v' }, 400, 'BAD_KEY'],
    [{ op: 'put', key: '\ud800', value: 'v' }, 400, 'BAD_KEY'],
    [{ op: 'put', key: 7, value: 'v' }, 400, 'BAD_KEY'],
    [{ op: 'get', key64: 'YQ==' }, 400, 'BAD_KEY'],
    [{ op: 'put', key: 'a' }, 422, 'UNPROCESSABLE'],
    [{ op: 'put', key: 'a', value: 'v', value64: 'dg==' }, 422, 'UNPROCESSABLE'],
    [{ op: 'put', key: 'a', value64: 'dg' }, 422, 'UNPROCESSABLE'],
    [{ op: 'put', key: 'a', value: null, value64: 'dg==' }, 422, 'UNPROCESSABLE'],
    [{ op: 'put', key: 'a', value64: 5 }, 422, 'UNPROCESSABLE'],
    [{ op: 'delete', key: 'a', value: null }, 422, 'UNPROCESSABLE'],
    [{ op: 'put', key: 'a', value: Array(1024).fill('x'.repeat(1024)) }, 413, 'VALUE_TOO_LARGE'],
    [{ op: 'put', key: 'a', value: '\udc00' }, 422, 'UNPROCESSABLE'],
    [{ op: 'put', key: 'a', value: 'v', ttl: '0s' }, 400, 'BAD_TTL'],
    [{ op: 'put', key: 'a', value: 'v', ttl: 5 }, 400, 'BAD_TTL'],
    [{ op: 'put', key: 'a', value: 'v', ttl: '5M' }, 400, 'BAD_TTL'],
    [{ op: 'put', key: 'a', value: 'v', context: '!' }, 400, 'BAD_CONTEXT'],
    [{ op: 'put', key: 'a', value: 'v', contentType: 'a\nb' }, 400, 'BAD_REQUEST'],
    [{ op: 'put', key: 'a', value: 'v', ifMatch: 5 }, 422, 'UNPROCESSABLE'],
    [{ op: 'put', key: 'a', value: 'v', ifMatch: [5] }, 422, 'UNPROCESSABLE'],
    [{ op: 'put', key: 'a', value: 'v', ifNoneMatch: 'x' }, 422, 'UNPROCESSABLE'],
    [{ op: 'get', key: 'a', value: 'v' }, 422, 'UNPROCESSABLE'],
    [{ op: 'drop', key: 'a' }, 422, 'UNPROCESSABLE'],
    [{ key: 'a' }, 422, 'UNPROCESSABLE'],
    [5, 422, 'UNPROCESSABLE'],
    [null, 422, 'UNPROCESSABLE'],
    [[], 422, 'UNPROCESSABLE'],
    [{ op: 'put', key: 'a', value: 'v', ifMatch: '*' }, 412, 'PRECONDITION_FAILED'],
    [{ op: 'put', key: 'a', value: 'x'.repeat(1024 * 1024 + 1) }, 413, 'VALUE_TOO_LARGE'],
  ]
  const good = { op: 'put', key: 'good', value: 'v' }
  const results = await batch(harness, [good, ...cases.map(([operation]) => operation), good], 'strong')
  assert.equal(results.length, cases.length + 2)
  assert.equal(results[0]!.status, 204)
  assert.equal(results.at(-1)!.status, 204)
  cases.forEach(([operation, status, code], index) => {
    const result = results[index + 1]!
    assert.equal(result.status, status, JSON.stringify(operation).slice(0, 80))
    assert.equal(result.problem?.['code'], code, JSON.stringify(operation).slice(0, 80))
    assert.equal(result.problem?.['outcome'], 'none')
  })
  assert.deepEqual((await harness.json('GET', '/v1/kv/strong'))['keys'], [{ key: 'good' }])
  const proto = await harness.call('POST', path, { body: '[{"op":"get","key":"a","__proto__":1}]', headers: json })
  assert.equal(JSON.parse(proto.body.toString())[0].status, 422)
  const misspelt = await batch(harness, [{ op: 'put', key: 'a', vlaue: 'v' }])
  assert.match(String(misspelt[0]!.problem?.['detail']), /did you mean 'value'\?/)
})

testEveryPath('Preconditions, contexts and siblings work within a batch', async (start) => {
  await using harness = await start()
  harness.addStrongBucket()
  const put = { op: 'put', key: 'k', value: 'v' }
  const [created] = await batch(harness, [{ ...put, ifNoneMatch: '*' }], 'strong')
  const conditional = [
    { ...put, ifNoneMatch: '*' },
    { ...put, ifMatch: [created!['etag']] },
  ]
  const [refused, matched] = await batch(harness, conditional, 'strong')
  assert.deepEqual([refused!.status, matched!.status], [412, 204])
  assert.equal(refused!.problem?.['etag'], created!['etag'])
  assert.equal(refused!.problem?.['context'], undefined, 'An error without values carries no context')

  const [first] = await batch(harness, [{ op: 'put', key: 'k', value: 'a' }])
  const context = first!['context']
  const results = await batch(harness, [
    { op: 'put', key: 'k', value: 'b', context },
    { op: 'put', key: 'k', value: 'c', context },
    { op: 'get', key: 'k' },
  ])
  assert.deepEqual(
    results.map((result) => result.status),
    [204, 204, 300],
  )
  assert.equal(results[1]!['siblings'], 2)
  assert.equal(results[2]!['siblings'], 2)
  const values = results[2]!['values'] as { value: string }[]
  assert.deepEqual(
    values.map(({ value }) => value),
    ['c', 'b'],
  )
})

testEveryPath('A malformed batch applies nothing and reports the index of the bad operation', async (start) => {
  await using harness = await start()
  const good = '{"op":"put","key":"a","value":"v"}'
  const bad: [string, Record<string, string>][] = [
    [`${good}\n${good}\n{"op":`, lines],
    [`${good}\n${good}\n{"op":"put","key":"a\nb","value":"v"}`, lines],
    [`[${good},${good},{]`, json],
    [`[${good},${good},"\\x"]`, json],
  ]
  for (const [body, headers] of bad) {
    const response = await harness.json('POST', path, { body, headers })
    assert.equal(response['httpStatus'], 400, body)
    assert.equal(response['code'], 'BAD_REQUEST')
    assert.equal(response['outcome'], 'none')
    assert.equal(response['index'], 2, body)
  }
  const notUtf8 = Buffer.from('{"op":"put","key":"\xff","value":"v"}\n', 'latin1')
  assert.equal((await harness.json('POST', path, { body: notUtf8, headers: lines }))['code'], 'BAD_REQUEST')
  assert.equal(harness.router.writes, 0)
})

test('A batch with another content type, too many operations or too many bytes is refused (slow)', async () => {
  await using harness = await Harness.start()
  for (const headers of [{}, { 'Content-Type': 'text/plain' }, { 'Content-Type': 'application/json-seq' }]) {
    assert.equal((await harness.json('POST', path, { body: '[]', headers }))['httpStatus'], 415)
  }
  for (const type of ['application/json; charset=utf-8', 'Application/JSON', ' application/json\t']) {
    assert.equal(
      (await harness.call('POST', path, { body: '[]', headers: { 'Content-Type': type } })).status,
      200,
      type,
    )
  }
  const operations = Array.from({ length: Limits.batchOperationsMax + 1 }, () => ({ op: 'put', key: 'a', value: 'v' }))
  const many = await harness.json('POST', path, { body: JSON.stringify(operations), headers: json })
  assert.equal(many['httpStatus'], 413)
  assert.equal(many['code'], 'REQUEST_TOO_LARGE')
  assert.equal((await batch(harness, operations.slice(1))).length, Limits.batchOperationsMax)
  harness.router.writes = 0
  const blank = Buffer.alloc(Limits.batchBytesMax + 1, ' ')
  for (const extra of [{}, { 'Transfer-Encoding': 'chunked' }]) {
    const large = await harness.json('POST', path, { body: blank, headers: { ...json, ...extra } })
    assert.equal(large['code'], 'REQUEST_TOO_LARGE')
  }
  assert.equal(harness.router.writes, 0)
  assert.equal(
    (await harness.json('POST', '/v1/batch/none', { body: '[]', headers: json }))['code'],
    'BUCKET_NOT_FOUND',
  )
  assert.equal((await harness.json('POST', '/v1/batch/', { body: '[]', headers: json }))['code'], 'BAD_BUCKET')
  const timed = await harness.json('POST', `${path}?timeout=0s`, { body: '[]', headers: json })
  assert.equal(timed['code'], 'BAD_TIMEOUT')
})

testEveryPath('Reads beyond the response size limit of a batch fail as retryable (slow)', async (start) => {
  await using harness = await start()
  const value = Buffer.alloc(1024 * 1024, 'v')
  await harness.call('PUT', '/v1/kv/default/big', { body: value })
  // The router has the same limit, which would hide that of the route.
  const response = harness.router.fixture.get(Buffer.from('big'))
  harness.router.batch = (_bucket, operations, _options, done) =>
    done(
      undefined,
      operations.map(() => ({ op: 'get', response })),
    )
  const gets = Array.from({ length: 18 }, () => ({ op: 'get', key: 'big' }))
  const results = await batch(harness, gets)
  assert.deepEqual(
    results.map((result) => result.status),
    [...Array(16).fill(200), 413, 413],
  )
  assert.equal(results[17]!.problem?.['code'], 'RESPONSE_LIMIT')
  assert.equal(results[17]!.problem?.['retryable'], true)
  assert.equal(results[15]!['value'], value.toString())
})

testEveryPath('A batch that fails as a whole returns a single problem document', async (start) => {
  await using harness = await start()
  harness.router.nextError = new SunwiseError('TIMEOUT', 'The deadline passed', { outcome: 'partial' })
  const body = '[{"op":"put","key":"a","value":"v"}]'
  const query = 'timeout=2s&r=one&w=all&durability=os'
  const response = await harness.json('POST', `${path}?${query}`, { body, headers: json })
  assert.equal(response['httpStatus'], 504)
  assert.equal(response['outcome'], 'partial')
  const levels = { r: 'one', w: 'all', durability: 'os' }
  assert.deepEqual(harness.router.lastOptions, {
    timeoutMs: 2000,
    ...levels,
    user: undefined,
    reserve: undefined,
    signal: { aborted: false },
  })
  assert.equal((await harness.json('POST', `${path}?w=4`, { body, headers: json }))['code'], 'BAD_QUORUM')
})

test('Batch parsing does not depend on how the body is split into chunks (nightly)', async () => {
  const key = fc.uint8Array({ minLength: 1, maxLength: 6 }).map((bytes) => Buffer.from(bytes).toString('base64url'))
  const value = fc.uint8Array({ maxLength: 30 })
  const operation = fc.oneof(
    fc.record({ op: fc.constant('get'), key64: key }),
    fc.record({ op: fc.constant('delete'), key64: key }),
    fc.record({
      op: fc.constant('put'),
      key64: key,
      value64: value.map((bytes) => Buffer.from(bytes).toString('base64')),
    }),
    fc.record({
      op: fc.constant('put'),
      key: fc.string({ minLength: 1, unit: 'binary' }),
      value: fc.string({ unit: 'binary' }),
    }),
  )
  // The first sample takes seconds to generate, which would stall a server in this thread.
  fc.sample(operation, 1)
  await using harness = await Harness.start()
  await fc.assert(
    fc.asyncProperty(
      fc.array(operation, { maxLength: 8 }),
      fc.boolean(),
      fc.integer({ min: 1, max: 40 }),
      async (operations, inLines, step) => {
        const text = inLines ? operations.map((one) => JSON.stringify(one)).join('\n') : JSON.stringify(operations)
        const body = Buffer.from(text)
        const pieces: Buffer[] = []
        for (let at = 0; at < body.length; at += step) {
          const piece = body.subarray(at, at + step)
          pieces.push(Buffer.from(`${piece.length.toString(16)}\r\n`), piece, Buffer.from('\r\n'))
        }
        const type = inLines ? 'application/x-ndjson' : 'application/json'
        const head = `POST ${path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: ${type}\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n`
        const response = await harness.raw([head, ...pieces, '0\r\n\r\n'])
        assert.deepEqual(statusesOf(response), [200], response)
        const results = Buffer.from(response.slice(response.indexOf('\r\n\r\n') + 4), 'latin1').toString()
        const count = inLines ? results.split('\n').length - 1 : JSON.parse(results).length
        assert.equal(count, operations.length)
      },
    ),
    { numRuns: Math.ceil(60 * scale) },
  )
})

test('A client that disconnects before its response releases the memory of its body (slow)', async () => {
  const body = JSON.stringify(Array.from({ length: 1000 }, (_, key) => ({ op: 'get', key: `k${key}` })))
  await using harness = await Harness.start({ limits: { ...limitsFor(1000), pendingBodyBytesMax: body.length } })
  harness.router.holding = true
  const head = `POST ${path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n`
  const socket = connect(harness.port, '127.0.0.1')
  socket.write(`${head}Content-Length: ${body.length}\r\n\r\n${body}`)
  await until('the router holds one request', () => harness.router.held.length === 1)
  socket.destroy()
  await until('all connections are closed', () => harness.count('connections') === 0)
  harness.router.holding = false
  harness.router.held[0]!()
  const again = await harness.call('POST', path, { body, headers: json })
  assert.equal(again.status, 200)
  assert.ok(again.body.length > 64 * 1024, 'The response comes in parts')
})

function posted(target: string, operations: readonly unknown[]): string {
  const body = JSON.stringify(operations)
  return `POST ${target} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: ${body.length}\r\n\r\n${body}`
}

test('Batches and transactions take the fast path, and keep their order around a response in parts', async () => {
  await using harness = await Harness.start()
  harness.addStrongBucket()
  const value = 'a "line"\n'.repeat(3000)
  const get = { op: 'get', key: 'a' }
  const requests = [
    posted('/v1/transaction/strong', [{ op: 'put', key: 'a', value }]),
    posted('/v1/batch/strong', Array(9).fill(get)),
    'DELETE /v1/kv/strong/a HTTP/1.1\r\nHost: localhost\r\n\r\n',
    posted('/v1/transaction/strong', [get]),
  ]
  const text = await harness.raw([requests.join('')], { enough: (text) => responsesIn(text).responses.length === 4 })
  const { responses } = responsesIn(text)
  assert.deepEqual(statusesOf(text), [200, 200, 204, 200])
  assert.match(text, /Transfer-Encoding: chunked/)
  const values = JSON.parse(responses[1]!.body).map((result: Result) => result['value'])
  assert.deepEqual(values, Array(9).fill(value))
  assert.equal(JSON.parse(responses[3]!.body)[0].status, 404)
  assert.equal(harness.handedOver, 0)
})

testEveryPath(
  'A response in parts waits for its client, and releases its memory when that leaves (slow)',
  async (start) => {
    await using harness = await start()
    await harness.call('PUT', '/v1/kv/default/a', { body: 'v'.repeat(100_000) })
    const { responses, requests } = harness.options.admission
    const accepted = harness.nextSocket()
    const socket = harness.connect().on('error', () => {})
    socket.write(harness.onPath(posted(path, Array(150).fill({ op: 'get', key: 'a' }))))
    const served = await accepted
    await until('the response has begun', () => served.bytesWritten > 100_000)
    await untilSteady('the server waits', () => served.bytesWritten)
    assert.ok(served.writableLength < 500_000, `${served.writableLength} bytes wait in the socket`)
    assert.ok(responses.used >= 150 * 100_000)
    socket.destroy()
    await until('the request has ended', () => harness.requests() === 2 && responses.used + requests.used === 0)
  },
  { tls: false },
)
