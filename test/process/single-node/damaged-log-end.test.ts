/** A process is killed some time after its writes, and then the end of a log is damaged. */
import assert from 'node:assert/strict'
import { cpSync, globSync, lstatSync, readFileSync, statSync, truncateSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { open } from '../../../src/index.ts'
import { checkDirectory } from '../../../src/node/data-directory/directory-check.ts'
import { checkLogs } from '../../../src/node/data-directory/log-check.ts'
import { Load } from '../../support/load.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { program, runProcess, TestProcess } from '../../support/test-process.ts'
import { until } from '../../support/wait.ts'
import { foundCluster } from '../found-cluster.ts'
import { pathOf, ServerProcess } from '../server-process.ts'

const keys = Array.from({ length: 40 }, (_, index) => `key${index}`)
const memoryBytes = 288 * 1024 * 1024
const groupMagic = Buffer.from('SWG1')

/** Each gets the file of a log, its content, and the offset of its last group. */
const damages: Readonly<Record<string, (path: string, bytes: Buffer, lastGroup: number) => void>> = {
  flip: (path, bytes, lastGroup) => writeFileSync(path, bytes.with(lastGroup + 40, bytes[lastGroup + 40]! ^ 1)),
  cut: (path, _bytes, lastGroup) => truncateSync(path, lastGroup >> 1),
  zeros: (path, bytes) => writeFileSync(path, bytes.fill(0)),
}

/** Returns a copy of a directory in which the only segment of a shard is damaged. */
function damagedCopy(directory: string, shard: number, damage: string): string {
  const copy = join(temporaryDirectory(), 'data')
  cpSync(directory, copy, { recursive: true, filter: (path) => !lstatSync(path).isSocket() })
  const path = globSync(`${copy}/log/*/${shard}/*.wal`).find((each) => readFileSync(each).includes(groupMagic))!
  const bytes = readFileSync(path)
  damages[damage]!(path, bytes, bytes.lastIndexOf(groupMagic))
  return copy
}

/** Waits until no file of the log or the catalog has changed for longer than the node takes to record a sync. */
async function untilIdle(directory: string): Promise<void> {
  const times = (): string =>
    globSync([`${directory}/log/*/*/*`, `${directory}/catalog/data.mdb`])
      .map((path) => statSync(path).mtimeMs)
      .join()
  await until('the node writes nothing', async () => {
    const before = times()
    await delay(4000)
    return times() === before
  })
}

async function putAll(server: ServerProcess): Promise<void> {
  for (const key of keys) assert.equal((await server.request('PUT', pathOf(key), key)).status, 204)
}

const damagedShardsOf = async (directory: string): Promise<number[]> =>
  (await checkLogs(directory)).flatMap(({ shard, error }) => (error?.code === 'LOG_CORRUPT' ? shard : []))

for (const durability of ['sync', 'interval', 'os']) {
  const tier = durability === 'sync' ? 'slow' : 'nightly'
  test(`An idle server with durability ${durability} is killed: damage to the end of any log is reported (${tier})`, async (t) => {
    const directory = temporaryDirectory(t)
    const flags = ['--shards', '2', '--durability', durability]
    await using server = await ServerProcess.start(directory, { flags })
    await putAll(server)
    await untilIdle(directory)
    await server.kill()

    assert.deepEqual((await checkDirectory(directory, () => {})).findings, [])
    for (const shard of [0, 1])
      for (const damage of Object.keys(damages))
        assert.deepEqual(await damagedShardsOf(damagedCopy(directory, shard, damage)), [shard], damage)

    const dir = damagedCopy(directory, 1, 'flip')
    const verified = await runProcess([process.execPath, program, 'verify', '--data-dir', dir])
    assert.notEqual(verified.code, 0)
    assert.match(verified.stdout + verified.stderr, /log of shard 1/)
    for (const shards of [2, 1]) await assert.rejects(open({ dir, shards, memoryBytes }), { code: 'LOG_CORRUPT' })
    await using salvaged = await ServerProcess.start(dir, { flags: [...flags, '--salvage'] })
    assert.match(salvaged.stderr, /salvage\.skipped/)
    const responses = await Promise.all(keys.map((key) => salvaged.request('GET', pathOf(key))))
    assert.ok(responses.filter(({ status }) => status === 200).length >= keys.length - 1)
    await salvaged.kill()
    assert.deepEqual(await damagedShardsOf(dir), [], 'The positions of the old log do not apply to the new one')
  })
}

test('A server is killed under steady load: a log that is cut in half is reported (nightly)', async (t) => {
  const directory = temporaryDirectory(t)
  await using server = await ServerProcess.start(directory, { flags: ['--shards', '1'] })
  await putAll(server)
  {
    await using _ = new Load(1, async () => {
      await server.request('PUT', pathOf('busy'), 'x')
      await delay(100)
    })
    await delay(6000)
  }
  await server.kill()
  assert.deepEqual(await damagedShardsOf(directory), [])
  assert.deepEqual(await damagedShardsOf(damagedCopy(directory, 0, 'cut')), [0])
})

test('An application is killed: damage to the end of its log is reported (nightly)', async (t) => {
  const dir = temporaryDirectory(t)
  const script = `
    import { open } from ${JSON.stringify(import.meta.resolve('../../../src/index.ts'))}
    const store = await open(${JSON.stringify({ dir, shards: 1, memoryBytes })})
    await store.put('key', 'value')
    console.log('written')
    setInterval(() => {}, 1000)`
  const path = join(temporaryDirectory(t), 'application.mjs')
  writeFileSync(path, script)
  await using application = new TestProcess([process.execPath, path])
  assert.equal(await application.nextLine(), 'written', application.stderr)
  await untilIdle(dir)
  await application.kill()
  await assert.rejects(open({ dir: damagedCopy(dir, 0, 'flip'), shards: 1, memoryBytes }), { code: 'LOG_CORRUPT' })
})

test('A member is killed: damage to the end of its log is reported (nightly)', async (t) => {
  await using held = new AsyncDisposableStack()
  const founders = [0, 1].map(() => ({ directory: temporaryDirectory(t), flags: ['--shards', '1'] }))
  const [member] = await foundCluster(held, founders)
  const { directory } = founders[0]!
  await putAll(member!)
  await untilIdle(directory)
  await member!.kill()
  assert.deepEqual(await damagedShardsOf(directory), [])
  for (const damage of Object.keys(damages))
    assert.deepEqual(await damagedShardsOf(damagedCopy(directory, 0, damage)), [0], damage)
})
