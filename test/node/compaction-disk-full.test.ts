/** Tests `compact` on a small file system that the store has filled. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { lacksWrapper, withTmpfs } from '../support/facilities.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { runProcess } from '../support/test-process.ts'

/** Fills the disk, deletes some tenths of the keys, and compacts. Another program may first take the last bytes. */
const script = `
  import { spawnSync } from 'node:child_process'
  import { randomBytes } from 'node:crypto'
  import { setTimeout as delay } from 'node:timers/promises'
  const [root, source, settings] = process.argv.slice(1)
  const { memoryMiB, deletedTenths, isCrowded, otherMiB } = JSON.parse(settings)
  // The reserve grows with the size of the disk.
  if (otherMiB) spawnSync('fallocate', ['-l', otherMiB + 'MiB', root + '/ballast'])
  const { secret, secretsBelow } = await import(source + '/test/support/secrets.ts')
  await using store = await (await import(source + '/src/index.ts')).open({ dir: root + '/data', shards: 2, memoryBytes: memoryMiB * 2 ** 20 })
  const put = (key) => store.put('key' + key, Buffer.concat([Buffer.from(secret(key, 0)), randomBytes(40_000)]))
  const stored = []
  let refusal
  for (let next = 0; refusal !== 'DISK_FULL' && next < 20_000; )
    await Promise.all(Array.from({ length: 16 }, () => next++).map((key) =>
      put(key).then(() => stored.push(key), ({ code }) => (refusal = code))))
  const isDeleted = (key) => key % 10 < deletedTenths
  if (isCrowded) spawnSync('cp', ['/dev/zero', root + '/other'])
  await Promise.all(stored.filter(isDeleted).map((key) => store.delete('key' + key)))
  const beganMs = Date.now()
  const result = await store.compact().catch(({ code }) => ({ code }))
  result.tookMs = Date.now() - beganMs
  const found = new Set(secretsBelow(root + '/data').map(Number))
  const left = stored.filter((key) => isDeleted(key) && found.has(key)).length
  const lost = stored.length - stored.filter(isDeleted).length - (await store.count())
  await store.delete('key' + stored.at(-1))
  let writes = false
  for (let tries = 0; tries < 200 && !writes && deletedTenths > 0; tries++)
    writes = await put('new').then(() => true, () => delay(100, false))
  console.log(JSON.stringify({ refusal, left, lost, writes, ...result }))`

type Settings = {
  readonly memoryMiB: number
  readonly deletedTenths: number
  readonly isCrowded?: boolean
  readonly diskMiB?: number
  readonly otherMiB?: number
}

async function fillAndCompact(t: TestContext, settings: Settings): Promise<Record<string, unknown> | undefined> {
  const root = temporaryDirectory(t)
  const mount = withTmpfs(root, `size=${settings.diskMiB ?? 160}m`)
  const reason = lacksWrapper(mount)
  if (reason) return void t.skip(reason)
  const words = [root, join(import.meta.dirname, '../..'), JSON.stringify(settings)]
  const { code, stdout, stderr } = await runProcess([
    ...mount,
    process.execPath,
    '--input-type=module',
    '-e',
    script,
    ...words,
  ])
  assert.equal(code, 0, stderr)
  t.diagnostic(stdout.trim())
  return JSON.parse(stdout)
}

for (const [title, settings] of [
  ['most data is in tables (slow)', { memoryMiB: 200, deletedTenths: 7 }],
  [
    'the live data is several times the free space (nightly)',
    { memoryMiB: 200, deletedTenths: 2, diskMiB: 1100, otherMiB: 800 },
  ],
  ['all data is in the log (nightly)', { memoryMiB: 2048, deletedTenths: 7 }],
  [
    'another program has taken the last bytes (nightly)',
    { memoryMiB: 200, deletedTenths: 7, isCrowded: true, diskMiB: 300 },
  ],
] as const) {
  test(`Compact frees a full disk, and writes resume, if ${title}`, async (t) => {
    const found = await fillAndCompact(t, settings)
    if (found === undefined) return
    const { refusal, code, left, lost, writes, bytesBefore, bytesAfter } = found
    assert.deepEqual(
      { refusal, code, left, lost, writes },
      { refusal: 'DISK_FULL', code: undefined, left: 0, lost: 0, writes: true },
    )
    assert.ok(Number(bytesAfter) < Number(bytesBefore))
  })
}

test('Compact fails if the live data of a table does not fit, and deletes still work (nightly)', async (t) => {
  const found = await fillAndCompact(t, { memoryMiB: 200, deletedTenths: 0 })
  if (found === undefined) return
  assert.deepEqual([found['code'], found['lost']], ['DISK_FULL', 0])
})
