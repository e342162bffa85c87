/** Backs up five nodes under load while one is killed. SUNWISE_TEST_BACKUP_MB sets the size of the data. */
import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { globSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { backupNumbers } from '../../../src/cli/backup/backup-directory.ts'
import { Importer } from '../../../src/cli/data/importer.ts'
import { connect, SunwiseError } from '../../../src/client/connect.ts'
import { HttpClient } from '../../../src/client/http-client.ts'
import { succeed } from '../../cli/run-command.ts'
import { Load } from '../../support/load.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { program, TestProcess } from '../../support/test-process.ts'
import { until } from '../../support/wait.ts'
import { foundCluster } from '../found-cluster.ts'

const megabytes = Number(process.env['SUNWISE_TEST_BACKUP_MB'] ?? 20)
const valueBytes = 4096
const keys = (megabytes * 1024 * 1024) / valueBytes
const limitMs = 120_000 + megabytes * 2_000
const storedValue = (index: number): Buffer =>
  hash('shake128', `${index}`, { outputEncoding: 'buffer', outputLength: valueBytes })

test('A backup of five nodes under load survives the death of its endpoint, and is restored onto two (nightly)', {
  timeout: 3 * limitMs,
}, async (t) => {
  const root = temporaryDirectory(t)
  const backups = join(root, 'backups')
  await using held = new AsyncDisposableStack()
  const found = async (name: string, length: number) => {
    const founders = Array.from({ length }, (_, index) => ({
      directory: join(root, name + index),
      flags: ['--shards', '1'],
    }))
    const nodes = await foundCluster(held, founders)
    return { nodes, endpoints: nodes.map(({ ready }) => `http://127.0.0.1:${ready.port}`) }
  }
  const { nodes, endpoints } = await found('old', 5)
  const http = held.use(new HttpClient({ endpoint: endpoints, timeoutMs: 30_000 }))
  const importer = new Importer(http, { concurrency: 4, retryMs: 120_000, isRestore: true })
  for (let index = 0; index < keys; index++) {
    const record = {
      key: Buffer.from(`k${index}`),
      value: storedValue(index),
      contentType: undefined,
      ttlMs: undefined,
    }
    await importer.add(index + 1, record)
  }
  await importer.finish()
  const client = held.use(connect({ endpoints, timeoutMs: 30_000 }))
  const { context } = await client.put('cart', 'base')
  for (const value of ['pear', 'plum']) await client.put('cart', value, { context })

  // Each key has one writer, whose values rise.
  const acknowledged = new Map<string, number>()
  let writes = 0
  await using load = new Load(4, async (writer, count) => {
    const key = `load ${writer} ${count % 50}`
    try {
      await client.put(key, count)
      acknowledged.set(key, count)
      writes++
    } catch (error) {
      assert.ok(error instanceof SunwiseError && error.retryable, String(error))
    }
  })
  await until('keys are overwritten', () => writes > 300)
  const [before, writesBefore] = [new Map(acknowledged), writes]
  const words = ['backup', 'create', backups, '--endpoint', endpoints[0]!, '-o', 'json']
  await using backup = new TestProcess([process.execPath, program, ...words])
  const writtenBytes = (): number =>
    globSync(join(backups, '*.part', '*')).reduce(
      (sum, file) => sum + (statSync(file, { throwIfNoEntry: false })?.size ?? 0),
      0,
    )
  // The pauses of `until` grow too long to hit the middle of a small backup.
  for (const endMs = performance.now() + limitMs; writtenBytes() < (keys * valueBytes) / 2; await sleep(5))
    assert.ok(!backup.isGone && performance.now() < endMs, backup.stderr)
  await nodes[0]!.kill()
  assert.deepEqual(backupNumbers(backups), [], 'The node was killed before the end')
  const { code, stdout, stderr } = await backup.end(limitMs)
  assert.equal(code, 0, stderr)
  assert.equal(JSON.parse(stdout).read, 'each')
  assert.ok(writes > writesBefore)
  t.diagnostic(`backup beside ${writes - writesBefore} writes: ${stdout.trim()}`)
  await load.stop()
  for (const node of nodes) await node.kill()

  const fresh = await found('new', 2)
  const restored = await succeed(`backup restore ${backups} --endpoint ${fresh.endpoints.join()} --timeout 30s -o json`)
  t.diagnostic(`restore: ${restored.output.trim()}`)
  assert.match(restored.errors, /keys have only 2 of 3 replicas/)
  const store = held.use(connect({ endpoints: fresh.endpoints, timeoutMs: 30_000 }))
  let count = 0
  for await (const { key, values } of store.list({ prefix: 'k' })) {
    assert.ok(values.length === 1 && storedValue(Number(key.slice(1))).equals(values[0]!.value), key)
    count++
  }
  assert.equal(count, keys)
  assert.deepEqual((await store.get('cart'))?.values.map((value) => value.text()).sort(), ['pear', 'plum'])
  for (const [key, least] of before)
    assert.ok(
      (await store.get(key))?.values.some((value) => value.json<number>() >= least),
      key,
    )
})
