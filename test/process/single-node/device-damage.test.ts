/** Tests that every check finds a bit that has flipped on the device while the page cache has the intact file. */
import assert from 'node:assert/strict'
import { execFileSync, spawnSync } from 'node:child_process'
import { cpSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import type { TableCheck } from '../../../src/engine/storage/tables/checks/table-check.ts'
import { tableIdOf } from '../../../src/engine/storage/tables/format/sstable.ts'
import { journalBytesOf } from '../../../src/engine/storage/tables/format/table-journal.ts'
import { open } from '../../../src/index.ts'
import { pinFiles, tablesOf } from '../../../src/node/data-directory/pinned-files.ts'
import { tablePathOf } from '../../../src/node/data-directory/reshard.ts'
import { settled } from '../../../src/os/settled.ts'
import { JobPool } from '../../../src/threads/job-pool.ts'
import { lacksProgram } from '../../support/facilities.ts'
import { LoopDisks, lacksLoopDisks } from '../../support/loop-disks.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { program } from '../../support/test-process.ts'
import { patient, until } from '../../support/wait.ts'
import { ServerProcess } from '../server-process.ts'

const lastValue = 'the last value, which only the log has'

/** Makes a checkpoint with tables and a log, and returns its largest table. */
async function makeCheckpoint(dir: string, checkpoint: string) {
  await using store = await open({ dir, shards: 1, memoryBytes: 72 * 2 ** 20, durability: 'os' })
  for (let key = 0; key < 800; key++) await store.put(`key ${key}`, 'x'.repeat(100_000), patient)
  await store.put('last', lastValue, patient)
  await store.checkpoint(checkpoint)
  await using pin = await pinFiles(checkpoint)
  return tablesOf(pin.source.shards).toSorted((a, b) => b.fileBytes - a.fileBytes)[0]!
}

test('Checks read the device, and leave the page cache alone (slow)', {
  skip: lacksLoopDisks() || lacksProgram('fincore'),
}, async (t) => {
  const root = temporaryDirectory(t)
  const stats = await makeCheckpoint(join(root, 'data'), join(root, 'checkpoint'))
  await using disks = await LoopDisks.create('ext4', ['disk'])
  const data = join(disks.outsidePathOf('disk'), 'data')
  cpSync(join(root, 'checkpoint'), data, { recursive: true })
  const inside = join(disks.pathOf('disk'), 'data')
  const sunwise = (name: string): string => {
    const [command, ...words] = [...disks.wrapper, process.execPath, program, name, `--data-dir=${inside}`]
    const { stdout, stderr } = spawnSync(command!, words, { encoding: 'utf8' })
    return stdout + stderr
  }
  const path = tablePathOf(stats.tableId)
  const table = join(data, path)
  const scrub = async (isSuspect: boolean): Promise<number> => {
    const jobs = new JobPool(data)
    const input = { path, tableId: tableIdOf(stats.tableId), journalBytes: journalBytesOf(stats), isSuspect }
    const check = await settled<unknown>((done) => jobs.run('check', input, done)).finally(() => jobs.close())
    return (check as TableCheck).findings.length
  }
  /** Flips a bit on the device wherever the file has this text. */
  const damage = (file: string, text: string, offset = 0): void => {
    const cached = readFileSync(file)
    for (let at = cached.indexOf(text); at >= 0; at = cached.indexOf(text, at + 1))
      disks.flipOnDevice('disk', file, at + offset)
    assert.ok(readFileSync(file).equals(cached), 'The cache hides the damage')
  }
  const cachedBytes = (): number => Number(execFileSync('fincore', ['--bytes', '--noheadings', '--output=RES', table]))

  await t.test('A check neither evicts pages nor adds any', async () => {
    execFileSync('sync', [table])
    execFileSync('dd', [`if=${table}`, 'iflag=nocache,skip_bytes', 'skip=2M', 'count=0', 'status=none'])
    const before = cachedBytes()
    assert.ok(before > 0 && before < stats.fileBytes)
    assert.match(sunwise('verify'), /no damage/)
    assert.equal(await scrub(false), 0)
    assert.equal(cachedBytes(), before)
  })

  await t.test('Damage that only the cache has counts once a read has met it', async () => {
    const bytes = readFileSync(table)
    const flipped = Buffer.from(bytes).fill(bytes[40_000]! ^ 1, 40_000, 40_001)
    writeFileSync(table, flipped)
    disks.flipOnDevice('disk', table, 40_000)
    const findings = [await scrub(false), await scrub(true)]
    writeFileSync(table, bytes)
    assert.deepEqual(findings, [0, 1])
  })

  await t.test('The scrub finds a damaged table', async () => {
    disks.flipOnDevice('disk', table, 40_000)
    assert.equal(await scrub(false), 1)
  })

  await t.test('verify and doctor find a damaged log and catalog of a stopped node', () => {
    const files = readdirSync(join(data, 'log'), { recursive: true, encoding: 'utf8' })
    const flip = (): void => {
      for (const file of files) if (file.endsWith('.wal')) damage(join(data, 'log', file), lastValue)
      damage(join(data, 'catalog', 'data.mdb'), 'clusterId')
    }
    flip()
    const [verified, examined] = [sunwise('verify'), sunwise('doctor')]
    flip()
    assert.ok(verified.includes(`${path}: block`), verified)
    assert.match(verified, /^log of shard 0: /m)
    assert.match(verified, /^catalog: .*checksum of row/m)
    assert.match(examined, /log of shard 0 .*Cannot/)
    assert.match(examined, /checksum of row/)
  })

  await t.test('verify finds a damaged table and catalog of a running node', async () => {
    const flags = ['--shards', '1', '--memory', '72mb']
    await using _server = await ServerProcess.start(inside, { wrapper: disks.wrapper, flags })
    const catalog = join(data, 'catalog', 'data.mdb')
    let [verified, attempts] = ['', 0]
    // A compaction reads the cache, so it replaces the damaged table and catalog page by intact ones.
    await until('the node commits nothing during a check', () => {
      const before = readFileSync(catalog)
      try {
        for (const name of readdirSync(join(data, 'tables')))
          if (name.endsWith('.sst')) disks.flipOnDevice('disk', join(data, 'tables', name), 100 + attempts)
        damage(catalog, 'clusterId', attempts++ % 9)
      } catch {
        return false
      }
      verified = sunwise('verify')
      return readFileSync(catalog).equals(before)
    })
    assert.match(verified, /its logs are in use/)
    assert.match(verified, /^tables.*: block 0/m)
    assert.match(verified, /^catalog: .*checksum of row/m)
  })
})
