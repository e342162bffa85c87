/**
 * Bursts of large reads keep a node within its memory plan. A slow machine may refuse some of them.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { connect } from 'node:net'
import { test } from 'node:test'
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
 * them.
 */
async function burst(port: number, count: number, request: string): Promise<void> {
  const send = (): Promise<unknown> =>
    new Promise((resolve, reject) =>
      connect(port, '127.0.0.1').on('close', resolve).on('error', reject).resume().write(request),
    )
  await Promise.all(range(count).map(send))
}

async function assertBurstsFit(server: ServerProcess, bytesMax: number): Promise<void> {
  using client = await RespClient.connect(server.redisPort)
  for (const key of keys) {
    assert.equal(await client.callPatiently('SET', key, value), 'OK')
    const { status } = await server.request('PUT', `/v1/kv/default/${key}?timeout=${patient.timeoutMs}ms`, value)
    assert.ok(status < 300)
  }
  const head = 'HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n'
  const body = JSON.stringify(keys.map((key) => ({ op: 'get', key })))
  const bodyFields = `Content-Type: application/json\r\nContent-Length: ${body.length}\r\n`
  await burst(server.ready.port, 200, `GET /v1/kv/default/k0 ${head}\r\n`)
  await burst(server.ready.port, 30, `POST /v1/batch/default ${head}${bodyFields}\r\n${body}`)
  await burst(server.redisPort, 100, commandText(['MGET', ...keys]) + commandText(['QUIT']))
  assert.equal(await client.callPatiently('GET', 'k0'), value)
  const peakBytes = 1024 * Number(/VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${server.pid}/status`, 'utf8'))![1])
  assert.ok(peakBytes <= bytesMax, `${Math.round(peakBytes / 1e6)} of ${Math.round(bytesMax / 1e6)} MB resident`)
}

test('Bursts of large reads keep a server within its memory plan (nightly)', options, async (t) => {
  await using server = await ServerProcess.start(temporaryDirectory(t), { flags, program: builtProgram() })
  await assertBurstsFit(server, residentBytesMax(memoryMiB * 2 ** 20))
})

test('Bursts of large reads keep a member within its memory plan (nightly)', options, async (t) => {
  await using held = new AsyncDisposableStack()
  const founders = Array.from(range(3), () => ({ directory: temporaryDirectory(t), flags, program: builtProgram() }))
  const [first] = await foundCluster(held, founders)
  await assertBurstsFit(first!, residentBytesMax(memoryMiB * 2 ** 20, { isMember: true }))
})
