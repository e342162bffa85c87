/**
 * Bursts of large reads keep a node within its memory plan. A slow machine may refuse some of them.
 */
import assert from 'node:assert/strict'
import { connect } from 'node:net'
import { type TestContext, test } from 'node:test'
import { peakResidentBytes } from '../../../native-free-bench/harness/machine.ts'
import { residentBytesMax } from '../../../src/threads/memory-plan.ts'
import { builtProgram } from '../../support/built-program.ts'
import { range } from '../../support/concurrency.ts'
import { lacksFile } from '../../support/facilities.ts'
import { commandText, RespClient } from '../../support/redis.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { patient } from '../../support/wait.ts'
import { foundCluster } from '../found-cluster.ts'
import { redisFlags, ServerProcess } from '../server-process.ts'

const memoryMiB = 256
const flags = [...redisFlags, '--shards', '2', '--memory', `${memoryMiB}mb`]
const options = { timeout: 600_000, skip: lacksFile('/proc/self/status') }
const value = 'x'.repeat(1e6)
const keys = Array.from(range(16), (number) => `k${number}`)

/**
 * Sends a request on each of `count` connections, and discards what arrives until the server closes
 * them. At least one must get a value.
 */
async function burst(port: number, count: number, request: string | ((key: string) => string)): Promise<void> {
  const textOf = (index: number) => (typeof request === 'string' ? request : request(keys[index % keys.length]!))
  const send = (index: number): Promise<number> =>
    new Promise((resolve, reject) => {
      const socket = connect(port, '127.0.0.1').on('error', reject).resume()
      socket.on('close', () => resolve(socket.bytesRead)).write(textOf(index))
    })
  assert.ok(Math.max(...(await Promise.all(range(count).map(send)))) >= value.length, textOf(0))
}

const head = 'HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n'

function post(path: string, ...operations: object[]): string {
  const body = JSON.stringify(operations)
  return `POST /v1/${path} ${head}Content-Type: application/json\r\nContent-Length: ${body.length}\r\n\r\n${body}`
}

const commands = (...lines: string[]): string => [...lines, 'QUIT'].map((line) => commandText(line.split(' '))).join('')

async function readPlainly({ ready, redisPort }: ServerProcess): Promise<void> {
  await burst(ready.port, 200, `GET /v1/kv/default/k0 ${head}\r\n`)
  await burst(ready.port, 30, post('batch/default', ...keys.map((key) => ({ op: 'get', key }))))
  await burst(redisPort, 100, commands(`MGET ${keys.join(' ')}`))
}

async function readAtomically({ ready, redisPort }: ServerProcess): Promise<void> {
  const get = (key: string) => ({ op: 'get', key })
  const put = (key: string) => ({ op: 'put', key: `{${key}}small`, value: '1' })
  await burst(ready.port, 500, (key) => post('transaction/db0', get(key)))
  await burst(ready.port, 500, (key) => post('transaction/db0', get(key), put(key)))
  await burst(ready.port, 500, (key) => post('batch/db0', get(key)))
  await burst(redisPort, 500, (key) => commands(`WATCH ${key}`, 'MULTI', `GET ${key}`, `GET {${key}}small`, 'EXEC'))
  await burst(redisPort, 500, (key) => commands(`EVAL return(redis.call('GET',KEYS[1])) 1 ${key}`))
}

async function start(t: TestContext, held: AsyncDisposableStack, isMember: boolean): Promise<ServerProcess> {
  const nodeOf = () => ({ directory: temporaryDirectory(t), flags, program: builtProgram() })
  const first = nodeOf()
  if (isMember) return (await foundCluster(held, [first, nodeOf(), nodeOf()]))[0]
  return held.use(await ServerProcess.start(first.directory, first))
}

for (const [kind, read] of Object.entries({ reads: readPlainly, 'transactions and scripts': readAtomically })) {
  for (const isMember of [false, true]) {
    const node = isMember ? 'member' : 'server'
    test(`Bursts of large ${kind} keep a ${node} within its memory plan (nightly)`, options, async (t) => {
      await using held = new AsyncDisposableStack()
      const server = await start(t, held, isMember)
      using client = await RespClient.connect(server.redisPort)
      for (const key of keys) {
        assert.equal(await client.callPatiently('SET', key, value), 'OK')
        const { status } = await server.request('PUT', `/v1/kv/default/${key}?timeout=${patient.timeoutMs}ms`, value)
        assert.ok(status < 300)
      }
      // A single server has no replication to take a part of its plan, so it holds more data.
      if (!isMember && read === readAtomically)
        for (const number of range(50)) assert.equal(await client.callPatiently('SET', `other${number}`, value), 'OK')
      await read(server)
      assert.equal(await client.callPatiently('GET', keys[0]!), value)
      const [peakBytes, bytesMax] = [peakResidentBytes(server.pid), residentBytesMax(memoryMiB * 2 ** 20, { isMember })]
      const text = `${Math.round(peakBytes / 1e6)} of ${Math.round(bytesMax / 1e6)} MB resident`
      t.diagnostic(text)
      assert.ok(peakBytes <= bytesMax, text)
    })
  }
}
