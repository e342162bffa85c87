/** Runs one test suite against both the library and the client, each with a real store. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import type { Store, StrongBucket, Transaction } from '../../../src/client/api/store.ts'
import { connect } from '../../../src/client/connect.ts'
import { open, type SyncReads } from '../../../src/index.ts'
import { succeed, sunwise } from '../../cli/run-command.ts'
import { conditionsSuite } from '../../conformance/conditions-suite.ts'
import { countSuite } from '../../conformance/count-suite.ts'
import { idempotencySuite } from '../../conformance/idempotency-suite.ts'
import { longIntegersSuite } from '../../conformance/long-integers-suite.ts'
import { manyKeysSuite } from '../../conformance/many-keys-suite.ts'
import { mergingSuite } from '../../conformance/merging-suite.ts'
import { mistakesSuite } from '../../conformance/mistakes-suite.ts'
import { separateReadsSuite } from '../../conformance/separate-reads-suite.ts'
import { sharedQueuesSuite } from '../../conformance/shared-queues-suite.ts'
import { closedStoreSuite, storeSuite } from '../../conformance/store-suite.ts'
import { strongSuite } from '../../conformance/strong-suite.ts'
import { transactionSuite } from '../../conformance/transaction-suite.ts'
import { typedSuite } from '../../conformance/typed-suite.ts'
import { updateSuite } from '../../conformance/update-suite.ts'
import { watchSuite } from '../../conformance/watch-suite.ts'
import { problemOf, ServerProcess } from '../../process/server-process.ts'
import { rejectsWith } from '../../support/errors.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { patient } from '../../support/wait.ts'

const root = temporaryDirectory()
let embedded: Store
let server: ServerProcess
let client: Store

const openAt = (name: string): Promise<Store> =>
  open({ dir: join(root, name), shards: 1, memoryBytes: 96 * 1024 * 1024, durability: 'os' })
const connected = (): Store => connect({ endpoints: [server.ready.http], timeoutMs: 60_000 })

before(async () => {
  const flags = ['--shards', '1', '--memory', '96mb', '--durability', 'os']
  ;[embedded, server] = await Promise.all([openAt('embedded'), ServerProcess.start(join(root, 'server'), { flags })])
  client = connected()
})

after(async () => {
  await embedded.close()
  await client.close()
  await server[Symbol.asyncDispose]()
})

storeSuite('open()', async () => embedded)
storeSuite('connect()', async () => client)
strongSuite('open()', async () => embedded)
strongSuite('connect()', async () => client)
conditionsSuite('open()', () => embedded)
conditionsSuite('connect()', () => client)
idempotencySuite('open()', async () => embedded)
idempotencySuite('connect()', async () => client)
mergingSuite('open()', async () => embedded)
mergingSuite('connect()', async () => client)
updateSuite('open()', async () => embedded)
updateSuite('connect()', async () => client)
transactionSuite('open()', async () => embedded)
transactionSuite('connect()', async () => client)
mistakesSuite('open()', () => embedded)
mistakesSuite('connect()', () => client)
sharedQueuesSuite('open()', () => embedded)
sharedQueuesSuite('connect()', () => client)
separateReadsSuite('open()', () => embedded)
separateReadsSuite('connect()', () => client)
longIntegersSuite('open()', () => embedded)
longIntegersSuite('connect()', () => client)
typedSuite('open()', () => embedded)
typedSuite('connect()', () => client)
manyKeysSuite('open()', () => embedded)
manyKeysSuite('connect()', () => client)
countSuite('open()', async () => embedded)
countSuite('connect()', async () => client)
watchSuite('open()', () => embedded)
watchSuite('connect()', () => client)

test('Transaction functions of four clients that read a key separately lose no change (slow)', async () => {
  const clients = Array.from({ length: 4 }, connected)
  const add = (strong: StrongBucket): Promise<void> =>
    strong.transaction(async (tx) => tx.put('four', ((await strong.get('four'))?.json<number>() ?? 0) + 1))
  await Promise.all(clients.flatMap((each) => Array.from({ length: 10 }, () => add(each.bucket('strong')))))
  await Promise.all(clients.map((each) => each.close()))
  assert.equal((await client.bucket('strong').get('four'))?.content, 40)
})

test('A transaction checks what its function has read through another client of the same store', async () => {
  await using other = connected()
  const add = async (tx: Transaction): Promise<void> =>
    tx.put('other client', ((await other.bucket('strong').get('other client'))?.json<number>() ?? 0) + 1)
  await Promise.all(Array.from({ length: 5 }, () => client.bucket('strong').transaction(add)))
  assert.equal((await client.bucket('strong').get('other client'))?.content, 5)
})

test('A transaction fails if its function writes after more separate reads than it can check (slow)', async () => {
  const strong = embedded.bucket('strong') as StrongBucket & SyncReads
  const readMany = (): void => {
    for (let index = 0; index <= 100_000; index++) strong.getSync(`many ${index}`)
  }
  await strong.transaction(readMany, patient)
  const write = strong.transaction((tx) => tx.put('many 100000', String(readMany())), patient)
  await rejectsWith(write, 'REQUEST_TOO_LARGE', 'none', /separate reads/)
  assert.equal(await strong.has('many 100000'), false)
})

test('A transaction does not check what its function has read from another store', async () => {
  await embedded.bucket('strong').put('moved', 1)
  let runs = 0
  await client.bucket('strong').transaction(async (tx) => {
    runs++
    tx.put('moved', (await embedded.bucket('strong').get('moved'))!)
  })
  assert.equal(runs, 1)
})

test('Two clients that create a key with the context of their 404 leave siblings', async () => {
  const { status, headers } = await server.request('GET', '/v1/kv/default/unwritten')
  assert.equal(status, 404)
  const context = headers['sunwise-context'] as string
  await client.put('unwritten', 'left', { context })
  assert.equal((await client.put('unwritten', 'right', { context })).siblings, 2)
})

test('HTTP touches and increments a strong key with POST, on both paths', async () => {
  // The fast path leaves a request with this field to fastify.
  for (const [key, fields] of [
    ['fast', {}],
    ['routed', { connection: 'close' }],
  ] as const) {
    const path = `/v1/kv/strong/${key}`
    const post = (query: string, body?: string) => server.request('POST', `${path}?${query}`, body, fields)
    assert.equal(problemOf(await post('ttl=1h')).code, 'NOT_FOUND')
    const { status, body, headers } = await post('increment=9223372036854775806&ttl=1h')
    assert.deepEqual([status, String(body), headers['content-type']], [200, '9223372036854775806', 'application/json'])
    assert.deepEqual([headers['sunwise-linearizable'], headers['sunwise-context']], ['1', undefined])
    assert.ok(Number(headers['sunwise-expires']) > Date.now())
    for (const method of ['GET', 'HEAD']) {
      assert.equal(
        (await server.request(method, path, undefined, { 'if-none-match': String(headers.etag) })).status,
        304,
      )
    }
    for (const query of ['increment=2', 'increment=1,safe']) {
      assert.equal(problemOf(await post(query)).code, 'INTEGER_OVERFLOW')
    }
    for (const query of ['', 'increment=', 'increment=1.5', 'increment=9223372036854775808', 'ttl=1h&r=one']) {
      assert.equal(problemOf(await post(query)).code, 'BAD_REQUEST', query)
    }
    for (const query of [
      'min=0',
      'ttl=1h&max=0',
      'increment=1&min=',
      'increment=1&max=1,safe',
      'increment=1&min=2&max=1',
    ]) {
      assert.equal(problemOf(await post(query)).code, 'BAD_REQUEST', query)
    }
    for (const query of ['increment=1&max=9223372036854775806', 'min=9223372036854775806&increment=-1']) {
      assert.equal(problemOf(await post(query)).code, 'OUT_OF_BOUNDS', query)
    }
    assert.match(problemOf(await post('ttl=1h', 'value')).detail, /use PUT/)
    assert.equal(String((await post('increment=1')).body), '9223372036854775807')
    const touched = await post('ttl=none')
    assert.deepEqual([touched.status, touched.headers['sunwise-expires']], [204, undefined])
  }
})

test('HTTP refuses a whole transaction for one faulty operation, and names it', async () => {
  const transact = (...operations: object[]) =>
    server.request('POST', '/v1/transaction/strong', JSON.stringify(operations), { 'content-type': 'application/json' })
  const key = '{http}a'
  const increment = { op: 'increment', key, by: 2 }
  for (const [faulty, code] of [
    [{ op: 'check', key }, 'UNPROCESSABLE'],
    [{ op: 'check', key, ifNoneMatch: '*' }, 'PRECONDITION_FAILED'],
    [{ op: 'touch', key }, 'BAD_TTL'],
    [{ op: 'delete', key, idempotencyKey: 'a' }, 'UNPROCESSABLE'],
    [{ ...increment, by: 2 ** 53 }, 'BAD_REQUEST'],
  ] as const) {
    const problem = JSON.parse(String((await transact(increment, faulty)).body))
    assert.deepEqual([problem.code, problem.outcome, problem.operation], [code, 'none', 1])
  }
  const response = await transact({ op: 'check', key, ifNoneMatch: '*' }, increment, { op: 'increment', key })
  const rows: Record<string, unknown>[] = JSON.parse(String(response.body))
  assert.deepEqual(
    rows.map(({ status, value, linearizable }) => [status, value, linearizable]),
    [
      [204, undefined, undefined],
      [200, '2', true],
      [200, '3', true],
    ],
  )
})

test('The commands incr, touch and transaction work in a strong bucket', async () => {
  const environment = { SUNWISE_ENDPOINT: server.ready.http, SUNWISE_BUCKET: 'strong', SUNWISE_TIMEOUT: '60s' }
  const outputOf = async (line: string, input = '') => (await succeed(line, input, environment)).output
  assert.equal((await sunwise('touch {cli}n --ttl 1h', '', environment)).code, 3)
  assert.deepEqual([await outputOf('incr {cli}n'), await outputOf('incr {cli}n -3')], ['1\n', '-2\n'])
  for (const line of ['incr {cli}n -2 --min -3', 'incr {cli}n 3 --max 0']) {
    const refused = await sunwise(line, '', environment)
    assert.deepEqual([refused.code, /below its min or above its max/.test(refused.errors)], [4, true])
  }
  const { etag, expiresAtMs } = JSON.parse(await outputOf('touch {cli}n --ttl 1h -o json'))
  assert.ok(expiresAtMs > Date.now())
  const input = JSON.stringify([
    { op: 'check', key: '{cli}n', ifMatch: etag },
    { op: 'increment', key: '{cli}n', by: 7, max: 5 },
    { op: 'put', key: '{cli}text', value: 'text', ttl: '1h' },
    { op: 'get', key: '{cli}text' },
  ])
  const lines = (await outputOf('transaction', input)).trimEnd().split('\n')
  assert.deepEqual(
    lines.map((line) => JSON.parse(line).value),
    [undefined, '5', undefined, 'text'],
  )
  const failed = await sunwise('transaction', input, environment)
  assert.deepEqual([failed.code, /Operation 0 failed/.test(failed.errors)], [4, true])
  assert.equal((await sunwise('transaction', '[{"op":"get"}]', environment)).code, 2)
  const exists = await sunwise('put {cli}text other --if-none-match', '', environment)
  assert.deepEqual([exists.code, /has a value already, and the condition/.test(exists.errors)], [4, true])
  assert.equal((await sunwise('incr {cli}text', '', environment)).code, 4)
  assert.match((await sunwise('incr n --bucket default', '', environment)).errors, /bucket "strong"/)
})

test('A read with values=0 returns the headers of a value without its bytes', async () => {
  const { etag, modifiedAtMs } = await client.put('headers', 'value')
  const { status, headers } = await server.request('GET', '/v1/kv/default/headers?values=0')
  assert.deepEqual([status, headers['etag'], headers['sunwise-modified']], [204, `"${etag}"`, `${modifiedAtMs}`])
})

test('DELETE of a bucket deletes the keys of a prefix page by page, and needs the prefix', async () => {
  const keys = Array.from({ length: 1100 }, (_, index) => `pages/${index}`)
  await client.batch(['pages', ...keys].map((key) => ({ op: 'put', key, value: 'v' })))
  const clear = (query: string): Promise<Response> =>
    fetch(`${server.ready.http}/v1/kv/default?timeout=30s${query}`, { method: 'DELETE' })
  assert.equal((await clear('')).status, 400)
  assert.deepEqual(await (await clear('&prefix=pages/')).json(), { deleted: keys.length, complete: true })
  assert.deepEqual(
    (await Array.fromAsync(client.list({ prefix: 'pages' }))).map(({ key }) => key),
    ['pages'],
  )
})

test('HTTP refuses a guard that is empty or null, and clears a bucket only with all=1', async () => {
  const bucket = await client.putBucket('http-guards', { consistency: 'strong' })
  const { etag } = await bucket.put('{a}b', 1)
  const path = '/v1/kv/http-guards'
  for (const rest of ['/', '?prefix=', '?prefix', '?prefix64=', '?all=', '?all=1&prefix=', '?prefix=%7Ba%7D&lt='])
    assert.equal((await server.request('DELETE', path + rest)).status, 400, rest)
  for (const name of ['if-match', 'if-none-match', 'sunwise-context', 'idempotency-key']) {
    // The second request does not take the fast path.
    for (const fields of [{ [name]: '' }, { [name]: '', connection: 'close' }]) {
      assert.equal((await server.request('PUT', `${path}/%7Ba%7Db`, '2', fields)).status, 400, name)
      assert.equal((await server.request('DELETE', `${path}/%7Ba%7Db`, undefined, fields)).status, 400, name)
    }
  }
  const operations = ['ifMatch', 'ifNoneMatch', 'context', 'idempotencyKey', 'min', 'max'].flatMap((name) =>
    [null, '', []].map((value) => ({ op: name === 'context' ? 'delete' : 'increment', key: '{a}b', [name]: value })),
  )
  const json = { 'content-type': 'application/json' }
  const { body } = await server.request('POST', '/v1/batch/http-guards', JSON.stringify(operations), json)
  assert.equal(String(body).match(/"problem"/g)?.length, operations.length)
  assert.equal((await bucket.get('{a}b'))?.etag, etag)
  assert.equal(JSON.parse(String((await server.request('DELETE', `${path}?all=1`)).body)).deleted, 1)
  await client.deleteBucket(bucket.name)
})

test('The command line refuses empty flags, and clears a bucket only with --all', async () => {
  const bucket = await client.putBucket('cli-guards')
  await bucket.put('k', 1)
  const environment = { SUNWISE_ENDPOINT: server.ready.http, SUNWISE_BUCKET: bucket.name, SUNWISE_TIMEOUT: '60s' }
  for (const flag of ['if-match', 'context', 'config', 'user', 'token-file', 'data-dir', 'bucket']) {
    const { code, errors } = await sunwise(`delete k --${flag}=`, '', environment)
    assert.deepEqual([code, errors.includes(`--${flag} is`)], [2, true], flag)
  }
  assert.equal((await succeed('delete  --prefix --all', '', environment)).output, '1\n')
  await client.deleteBucket(bucket.name)
})

test('The command line sets a time of expiry, lists ranges, and deletes by prefix', async () => {
  const environment = { SUNWISE_ENDPOINT: server.ready.http, SUNWISE_TIMEOUT: '30s' }
  const output = async (line: string): Promise<string> => (await succeed(line, '', environment)).output
  for (const name of 'abcd') await output(`put {cli}${name} v --expires-at 2100-01-01T01:00:00+01:00`)
  assert.equal((await client.get('{cli}a'))!.expiresAtMs, Date.UTC(2100, 0))
  assert.equal(await output('list {cli} --gt {cli}a --lte {cli}c --reverse'), '{cli}c\n{cli}b\n')
  assert.equal(JSON.parse(await output('delete {cli}a -o json')).existed, true)
  for (const line of ['put k v --expires-at 2100-01-01', 'delete  --prefix', 'delete {cli} --prefix --if-match *']) {
    assert.equal((await sunwise(line, '', environment)).code, 2, line)
  }
  assert.equal(await output('delete {cli} --prefix'), '3\n')
})

closedStoreSuite('open()', () => openAt('closed'))
closedStoreSuite('connect()', async () => connected())
