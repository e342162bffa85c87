/** Tests the server process as an operator uses it: start, stop, refused starts and repair. */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { Agent, request } from 'node:http'
import { join } from 'node:path'
import { test } from 'node:test'
import { RespClient } from '../../support/redis.ts'
import { temporaryPath } from '../../support/temporary-directory.ts'
import type { ProcessExit } from '../../support/test-process.ts'
import { until } from '../../support/wait.ts'
import { pathOf, problemOf, requestAt, ServerProcess } from '../server-process.ts'

/** Returns the failure that a process reported in the last line of stderr. */
function failureOf(ending: ProcessExit): { readonly error: string; readonly code: string } {
  const line = ending.stderr.trim().split('\n').at(-1) ?? ''
  assert.match(line, /^\{.*\}$/, `No failure in JSON: ${ending.stderr}`)
  return JSON.parse(line) as { error: string; code: string }
}

test('SIGTERM: the server responds to all pending requests, then exits with 0 (slow)', {
  timeout: 240_000,
}, async () => {
  const directory = temporaryPath()
  await using server = await ServerProcess.start(directory, { flags: ['--shards', '2'] })
  const { port } = server.ready
  // Only half of each body is sent before the signal.
  const slow = Array.from({ length: 8 }, (_, index) => {
    const headers = { 'content-length': 6 }
    const sent = request({
      host: '127.0.0.1',
      port,
      agent: false,
      method: 'PUT',
      path: pathOf(`slow ${index}`),
      headers,
    })
    sent.write('abc')
    const status = new Promise<number>((resolve, reject) => {
      sent.on('error', reject)
      sent.on('response', (response) => {
        response.resume()
        response.on('end', () => resolve(response.statusCode!))
      })
    })
    return { sent, status }
  })
  // The server has received them once both workers have responded to later requests.
  for (let index = 0; index < 40; index++) await requestAt(port, false, 'PUT', pathOf(`before ${index}`), 'value')
  const agent = new Agent({ keepAlive: true, maxSockets: 32 })
  const acknowledged: string[] = []
  const refusals: string[] = []
  const clients = Array.from({ length: 16 }, async (_, client) => {
    for (let index = 0; ; index++) {
      const key = `client ${client} ${index}`
      const response = await requestAt(port, agent, 'PUT', pathOf(key), key).catch(() => undefined)
      if (response?.status === 204) acknowledged.push(key)
      else if (response !== undefined) refusals.push(problemOf(response).code)
      if (response === undefined || response.status !== 204) return
    }
  })
  await until('a hundred writes are acknowledged', () => acknowledged.length >= 100)
  const stopped = server.stop()
  await until('the server has received SIGTERM', () => server.stderr.includes('SIGTERM'))
  for (const { sent } of slow) sent.end('def')
  assert.deepEqual(
    await Promise.all(slow.map(({ status }) => status)),
    slow.map(() => 204),
  )
  const ending = await stopped
  await Promise.all(clients)
  agent.destroy()
  assert.deepEqual(
    refusals.filter((code) => code !== 'NOT_READY'),
    [],
  )
  assert.equal(ending.code, 0, ending.stderr)
  assert.match(ending.stderr, /stopped cleanly/)
  await using again = await ServerProcess.start(directory, { flags: ['--shards', '2'] })
  for (const key of acknowledged) assert.equal((await again.request('GET', pathOf(key))).body.toString(), key)
  for (let index = 0; index < 8; index++) {
    assert.equal((await again.request('GET', pathOf(`slow ${index}`))).body.toString(), 'abcdef')
  }
  assert.equal((await again.stop()).code, 0)
})

test('SIGTERM stops an idle server with keep-alive connections at once (slow)', { timeout: 120_000 }, async () => {
  await using server = await ServerProcess.start(temporaryPath(), { flags: ['--drain-timeout', '100s'] })
  assert.equal((await server.request('GET', '/healthz')).status, 200)
  const started = performance.now()
  assert.equal((await server.stop()).code, 0)
  assert.ok(performance.now() - started < 30_000, 'An idle connection must not delay a stop')
})

test('A second server on the same port fails with ADDRESS_IN_USE, and the first keeps serving (slow)', {
  timeout: 120_000,
}, async () => {
  await using first = await ServerProcess.start(temporaryPath(), { flags: ['--shards', '2'] })
  await using second = new ServerProcess(temporaryPath(), { flags: ['--http', `127.0.0.1:${first.ready.port}`] })
  const ending = await second.end()
  assert.equal(ending.code, 1)
  assert.equal(failureOf(ending).code, 'ADDRESS_IN_USE')
  assert.match(failureOf(ending).error, new RegExp(`:${first.ready.port}\\b`))
  assert.equal((await first.request('PUT', pathOf('key'), 'value')).status, 204)
})

test('A second server on the same directory fails with DIRECTORY_LOCKED and the pid of the first (nightly)', {
  timeout: 120_000,
}, async () => {
  const directory = temporaryPath()
  await using first = await ServerProcess.start(directory)
  await using second = new ServerProcess(directory)
  const ending = await second.end()
  assert.equal(ending.code, 1)
  assert.equal(failureOf(ending).code, 'DIRECTORY_LOCKED')
  assert.match(failureOf(ending).error, new RegExp(`\\b${first.pid}\\b`))
  assert.equal((await first.request('PUT', pathOf('key'), 'value')).status, 204)
  await first.kill()
  // A killed process releases its lock.
  await using third = await ServerProcess.start(directory)
  assert.equal((await third.request('GET', pathOf('key'))).body.toString(), 'value')
})

test('A PUT with the context of an earlier PUT keeps concurrent values of other clients (slow)', {
  timeout: 120_000,
}, async () => {
  await using server = await ServerProcess.start(temporaryPath(), { flags: ['--shards', '1'] })
  const put = async (value: string, context?: string): Promise<{ context: string }> => {
    const headers = context === undefined ? {} : { 'sunwise-context': context }
    const response = await server.request('PUT', pathOf('cart'), value, headers)
    assert.equal(response.status, 204)
    return { context: String(response.headers['sunwise-context']) }
  }
  const { context } = await put('empty')
  await put('apples, by Ada', context)
  const bob = await put('plums, by Bob', context)
  await put('plums and pears, by Bob', bob.context)
  const found = await server.request('GET', pathOf('cart'))
  const values = JSON.parse(found.body.toString()) as { value64: string }[]
  assert.deepEqual(values.map(({ value64 }) => Buffer.from(value64, 'base64').toString()).sort(), [
    'apples, by Ada',
    'plums and pears, by Bob',
  ])
})

test('A non-loopback address is refused without --insecure (slow)', { timeout: 120_000 }, async () => {
  const directory = temporaryPath()
  await using refused = new ServerProcess(directory, { flags: ['--http', '0.0.0.0:0'] })
  const ending = await refused.end()
  assert.equal(ending.code, 2)
  assert.equal(failureOf(ending).code, 'ADDRESS_REFUSED')
  await using insecure = await ServerProcess.start(directory, { flags: ['--http', '0.0.0.0:0', '--insecure'] })
  assert.equal((await insecure.request('PUT', pathOf('key'), 'value')).status, 204)
})

test('--redis serves the bucket strong, with the same rules for its address as --http (slow)', async () => {
  const directory = temporaryPath()
  await using refused = new ServerProcess(directory, { flags: ['--redis', '0.0.0.0:0'] })
  assert.equal(failureOf(await refused.end()).code, 'ADDRESS_REFUSED')
  await using server = await ServerProcess.start(directory, { env: { SUNWISE_REDIS: '127.0.0.1:0' } })
  assert.equal(server.ready.redis, `redis://127.0.0.1:${server.redisPort}`)
  const client = await RespClient.connect(server.redisPort)
  await client.call('SET', 'greeting', 'hello')
  client.close()
  assert.equal((await server.request('GET', '/v1/kv/db0/greeting')).body.toString(), 'hello')
  assert.match((await server.request('GET', '/metrics')).body.toString(), /requests_total\{protocol="redis".*\} 1\n/)
  await using second = new ServerProcess(temporaryPath(), { flags: ['--redis', `127.0.0.1:${server.redisPort}`] })
  assert.equal(failureOf(await second.end()).code, 'ADDRESS_IN_USE')
})

test('Changing --shards keeps every key, delete, content type and expiry (nightly)', { timeout: 240_000 }, async () => {
  const directory = temporaryPath()
  const contexts = new Map<string, string>()
  const shardCounts = [1, 3, 2]
  let expires: string | undefined
  for (const [round, shards] of shardCounts.entries()) {
    await using server = await ServerProcess.start(directory, { flags: ['--shards', String(shards)] })
    assert.equal(server.ready.shards, shards)
    for (let index = 0; index < 60 * round; index++) {
      const response = await server.request('GET', pathOf(`key ${index}`))
      assert.equal(response.status, index % 4 === 0 ? 404 : 200)
      assert.equal(response.headers['sunwise-context'], contexts.get(`key ${index}`))
      if (index % 4 === 0) continue
      assert.equal(response.body.toString(), `value ${index}`)
      assert.equal(response.headers['content-type'], 'text/x-test')
    }
    if (round > 0) assert.equal((await server.request('GET', pathOf('expiring'))).headers['sunwise-expires'], expires)
    else
      expires = String((await server.request('PUT', `${pathOf('expiring')}?ttl=10m`, 'v')).headers['sunwise-expires'])
    for (let index = 60 * round; index < 60 * (round + 1); index++) {
      const key = `key ${index}`
      const put = await server.request('PUT', pathOf(key), `value ${index}`, { 'content-type': 'text/x-test' })
      assert.equal(put.status, 204)
      const last = index % 4 === 0 ? await server.request('DELETE', pathOf(key)) : put
      assert.equal(last.status, 204)
      contexts.set(key, String(last.headers['sunwise-context']))
    }
    assert.equal((await server.stop()).code, 0)
  }
})

test('Data beyond the memory budget is served from tables, after a kill, too (nightly)', {
  timeout: 240_000,
}, async () => {
  const directory = temporaryPath()
  const flags = ['--memory', '68mb', '--shards', '1', '--durability', 'os']
  await using server = await ServerProcess.start(directory, { flags })
  const values = 250
  const contentOf = (index: number): Buffer => Buffer.alloc(512 * 1024, index)
  for (let index = 0; index < values; ) {
    // Writes wait for the disk, which may be slow.
    const response = await server.request('PUT', `${pathOf(`fill ${index}`)}?timeout=20s`, contentOf(index))
    if (response.status === 204) index++
    else assert.deepEqual([problemOf(response).code, problemOf(response).outcome], ['OVERLOADED', 'none'])
  }
  for (let index = 0; index < values; index += 2) {
    assert.equal((await server.request('DELETE', `${pathOf(`fill ${index}`)}?timeout=20s`)).status, 204)
  }
  const check = async (from: ServerProcess): Promise<void> => {
    for (let index = 0; index < values; index++) {
      const response = await from.request('GET', pathOf(`fill ${index}`))
      assert.equal(response.status, index % 2 === 0 ? 404 : 200, `fill ${index}`)
      if (index % 2 === 1) assert.ok(response.body.equals(contentOf(index)), `fill ${index}`)
    }
  }
  await check(server)
  await server.kill()
  await using again = await ServerProcess.start(directory, { flags })
  await check(again)
})

test('A start fails with the file and offset of log damage, unless --salvage is given (nightly)', {
  timeout: 240_000,
}, async () => {
  const directory = temporaryPath()
  const count = 40
  {
    await using server = await ServerProcess.start(directory, { flags: ['--shards', '1'] })
    for (let index = 0; index < count; index++) {
      assert.equal((await server.request('PUT', pathOf(`key ${index}`), `value number ${index}.`)).status, 204)
    }
    await server.kill()
  }
  const log = join(directory, 'log', '1', '0')
  const name = readdirSync(log).find((file) => readFileSync(join(log, file)).includes('value number 20.'))!
  const intact = readFileSync(join(log, name))
  const damaged = Buffer.from(intact)
  damaged[intact.indexOf('value number 20.')]! ^= 0x10
  writeFileSync(join(log, name), damaged)
  for (let attempt = 0; attempt < 2; attempt++) {
    await using refused = new ServerProcess(directory, { flags: ['--shards', '1'] })
    const ending = await refused.end()
    assert.equal(ending.code, 1)
    const { code, error } = failureOf(ending)
    assert.equal(code, 'LOG_CORRUPT')
    assert.ok(error.includes(name), error)
    const offset = Number(/(?:offset|byte) (\d+)/.exec(error)?.[1])
    const at = intact.indexOf('value number 20.')
    assert.ok(offset < at && offset > at - 300, error)
    assert.ok(readFileSync(join(log, name)).equals(damaged), 'A refused start changes nothing')
  }
  // A start with another number of shards reads the same log, and must fail, too.
  await using dealt = new ServerProcess(directory, { flags: ['--shards', '2'] })
  const ending = await dealt.end()
  assert.equal(failureOf(ending).code, 'LOG_CORRUPT')
  await using salvaged = await ServerProcess.start(directory, { flags: ['--shards', '1', '--salvage'] })
  assert.match(salvaged.stderr, new RegExp(`Salvage skipped damage in .*${name}`))
  let missing = 0
  for (let index = 0; index < count; index++) {
    const response = await salvaged.request('GET', pathOf(`key ${index}`))
    if (response.status === 404) missing++
    else assert.equal(response.body.toString(), `value number ${index}.`)
  }
  assert.equal(missing, 1)
  assert.equal((await salvaged.request('PUT', pathOf('key 20'), 'written anew')).status, 204)
  await salvaged.kill()
  // The salvaged records are in a new log now, so later starts do not need the flag. The damaged
  // log is kept.
  const quarantines = (): string[] => readdirSync(directory).filter((entry) => entry.startsWith('quarantine-'))
  assert.deepEqual(quarantines(), ['quarantine-1'])
  // Simulates a kill before the damaged log was moved away.
  renameSync(join(directory, 'quarantine-1'), join(directory, 'log', '1'))
  await using again = await ServerProcess.start(directory, { flags: ['--shards', '1'] })
  assert.equal((await again.request('GET', pathOf('key 20'))).body.toString(), 'written anew')
  assert.equal((await again.request('GET', pathOf('key 21'))).body.toString(), 'value number 21.')
  assert.deepEqual(quarantines(), ['quarantine-1'])
})
