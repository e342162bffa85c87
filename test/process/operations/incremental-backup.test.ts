/**
 * Changes 1 % of the keys of three nodes, and measures the increment. SUNWISE_TEST_BACKUP_KEYS sets
 * the number of keys.
 */
import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { postRows, RowSender } from '../../../src/cli/backup/row-sender.ts'
import { type Client, connect } from '../../../src/client/connect.ts'
import { HttpClient } from '../../../src/client/http-client.ts'
import { Limits } from '../../../src/config.ts'
import { partitionOfKey } from '../../../src/model/slots.ts'
import { pageOf } from '../../cluster/bulk/pages.ts'
import { Load } from '../../support/load.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { program, TestProcess } from '../../support/test-process.ts'
import { foundCluster } from '../found-cluster.ts'
import { ServerProcess } from '../server-process.ts'

const keys = Number(process.env['SUNWISE_TEST_BACKUP_KEYS'] ?? 30_000)
const valueBytes = 150
const limitMs = 120_000 + keys / 2
/** The same for any number of keys. It is the limit of the backup job in the Helm chart. */
const commandBytesMax = 512 * 2 ** 20
const printsPeak = `data:text/javascript,process.on('exit',()=>console.error('peak',process.resourceUsage().maxRSS))`

const keyOf = (index: number): string => `cart:${index}`
const valueFrom = (seed: string): Buffer =>
  hash('shake128', seed, { outputEncoding: 'buffer', outputLength: valueBytes })

/** Runs a command in a process. Returns its summary, with the peak of its resident memory. */
async function run(...words: string[]) {
  const flags = ['--timeout', '30s', '-o', 'json']
  await using command = new TestProcess([process.execPath, '--import', printsPeak, program, ...words, ...flags])
  const { code, stdout, stderr } = await command.end(limitMs)
  assert.equal(code, 0, stderr)
  return { ...JSON.parse(stdout), peakBytes: 1024 * Number(/^peak (\d+)$/m.exec(stderr)![1]) }
}

/** Writes the keys as a restore does, because puts would take most of a long run. */
async function fill(client: HttpClient): Promise<void> {
  const partitions = Array.from({ length: Limits.partitions }, (): number[] => [])
  for (let index = 0; index < keys; index++) partitions[partitionOfKey(Buffer.from(keyOf(index)))]!.push(index)
  const sender = new RowSender({
    post: (page, timeoutMs) => postRows(client, 'default', page, timeoutMs),
    patienceMs: 120_000,
    counts: { stored: 0, deleted: 0, expired: 0 },
    checkValueBytes: () => {},
    onRefused: (_, error) => assert.ifError(error),
  })
  for (const indices of partitions)
    await sender.add(pageOf(indices.map((index) => [keyOf(index), { value: valueFrom(`${index}`) }])))
  await sender.finish()
}

/** Of every 300 keys, one gets a new value, one is deleted, and one gets a new neighbour. */
async function changeOnePercent(client: Client): Promise<void> {
  const operations = Array.from({ length: Math.floor(keys / 100) }, (_, at) => {
    const key = keyOf(100 * at)
    if (at % 3 === 0) return { op: 'delete', key } as const
    return { op: 'put', key: at % 3 === 1 ? key : `${key}+`, value: valueFrom(`new ${at}`) } as const
  })
  while (operations.length > 0) await client.batch(operations.splice(0, 200))
}

/** Reads about 200 keys per second until `work` ends. Fails if a read does. */
async function withReads<Result>(client: Client, work: Promise<Result>) {
  const times: number[] = []
  await using load = new Load(4, async (reader, count) => {
    const beganMs = performance.now()
    await client.get(keyOf((7919 * (4 * count + reader)) % keys))
    times.push(performance.now() - beganMs)
    await sleep(20)
  })
  const result = await work
  await load.stop()
  times.sort((a, b) => a - b)
  const at = (share: number): string => times[Math.floor(share * (times.length - 1))]!.toFixed(1)
  return { result, latency: `${times.length} reads, p50 ${at(0.5)} ms, p99 ${at(0.99)} ms, max ${at(1)} ms` }
}

/** Returns the number of lines of a file, and a digest that does not depend on their order. */
async function digestOf(file: string): Promise<[number, bigint]> {
  let [lines, sum] = [0, 0n]
  for await (const line of createInterface(createReadStream(file))) {
    sum += BigInt(`0x${hash('sha256', line)}`)
    lines++
  }
  return [lines, sum]
}

test('With 1 % of the keys changed, an increment has under 2 % of the size, and restores what a full backup has (slow)', {
  timeout: 6 * limitMs,
}, async (t) => {
  const root = temporaryDirectory(t)
  const [backups, later] = [join(root, 'backups'), join(root, 'later')]
  await using held = new AsyncDisposableStack()
  const flags = ['--shards', '1', '--memory', '512mb']
  const found = (name: string) =>
    foundCluster(
      held,
      [0, 1, 2].map((index) => ({ directory: join(root, `${name}${index}`), flags })),
    )
  const nodes = await found('old')
  const endpoints = nodes.map(({ ready }) => ready.http)
  const connection = ['--endpoint', endpoints[0]!]
  const client = held.use(connect({ endpoints, timeoutMs: 30_000 }))
  await fill(held.use(new HttpClient({ endpoint: endpoints, timeoutMs: 30_000 })))

  const full = await run('backup', 'create', backups, '--incremental', ...connection)
  await changeOnePercent(client)
  const before = await withReads(client, sleep(Math.min(10_000, keys / 100)))
  const { result: increment, latency } = await withReads(
    client,
    run('backup', 'create', backups, '--incremental', ...connection),
  )
  const plain = await withReads(client, run('backup', 'create', later, ...connection))
  const commands = { 'full backup with inventory': full, increment, 'full backup': plain.result }
  for (const [name, { keys, bytes, elapsedMs, peakBytes }] of Object.entries(commands)) {
    t.diagnostic(
      `${name}: ${keys} keys, ${bytes} bytes, ${elapsedMs} ms, ${Math.round(peakBytes / 2 ** 20)} MiB at most`,
    )
    assert.ok(peakBytes < commandBytesMax, name)
  }
  t.diagnostic(`before the increment: ${before.latency}`)
  t.diagnostic(`during the increment: ${latency}`)
  t.diagnostic(`during the full backup: ${plain.latency}`)
  t.diagnostic(`the increment has ${((100 * increment.bytes) / full.bytes).toFixed(2)} % of the full backup's size`)
  assert.deepEqual([full.keys, increment.keys + increment.increment.deleted], [keys, Math.floor(keys / 100)])
  assert.ok(increment.bytes < 0.02 * full.bytes)
  for (const node of nodes) await node.kill()

  const exportAfterRestore = async (directory: string, servers: readonly ServerProcess[]) => {
    const target = ['--endpoint', servers[0]!.ready.http]
    await run('backup', 'restore', directory, ...target)
    await run('export', `${directory}.ndjson`, ...target)
    for (const server of servers) await server.kill()
    return await digestOf(`${directory}.ndjson`)
  }
  const ofPair = await exportAfterRestore(backups, await found('new'))
  const ofFull = await exportAfterRestore(later, [held.use(await ServerProcess.start(join(root, 'alone'), { flags }))])
  assert.deepEqual(ofPair, ofFull)
  assert.equal(ofPair[0], plain.result.keys)
})
