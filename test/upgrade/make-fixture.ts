/**
 * Makes a fixture for upgrade.test.ts with the code of another checkout:
 *
 *     node test/upgrade/make-fixture.ts CHECKOUT test/upgrade/COMMIT.tar.gz
 *
 * The archive has a single node and both members of a cluster. For each there is a data directory
 * NAME, a backup NAME-backup, and NAME.json with the contents. Add a fixture for each release.
 * Never make an existing one again with newer code.
 */
import { execFileSync } from 'node:child_process'
import { globSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import type { LocalStore } from '../../src/index.ts'
import { until } from '../wait.ts'
import { contentsOf, type Recorded, smallStore } from './contents.ts'

const [checkout, archive] = process.argv.slice(2)
if (checkout === undefined || archive === undefined) throw new Error('Usage: make-fixture.ts CHECKOUT ARCHIVE')
const { open } = (await import(resolve(checkout, 'src/index.ts'))) as typeof import('../../src/index.ts')
const root = mkdtempSync(join(tmpdir(), 'sunwise-fixture-'))
const yearMs = 365 * 24 * 3600 * 1000

/** Writes data through `store` until each of the directories `names` has a table, and then more. */
async function fill(store: LocalStore, names: readonly string[]): Promise<void> {
  await store.putBucket('latest', { conflict: 'lww', ttlMs: 90 * yearMs })
  await store.putBucket('dropped')
  await store.putBucket('filler')
  await store.bucket('dropped').put('key', 'old')
  for (const key of ['in table', 'replaced', 'deleted']) await store.put(key, 'old')
  const { context } = await store.put('siblings', 'old')
  await store.put('siblings', 'one', { context })

  const hasTable = (name: string): boolean => globSync(join(root, name, 'tables/*.sst')).length > 0
  for (let index = 0; !names.every(hasTable); index++) {
    await store.bucket('filler').put(`${index}`, new Uint8Array(smallStore.valueBytesMax))
  }

  // These changes are only in the log. Some of them hide records of the table.
  await store.put('siblings', 'two', { context })
  await store.put('replaced', 'new')
  await store.delete('deleted')
  await store.bucket('latest').put('json', { in: 'log' })
  await store.deleteBucket('dropped')
}

async function record(store: LocalStore, name: string): Promise<void> {
  const context = (await store.get('siblings'))!.context!
  const recorded: Recorded = { nodeId: store.nodeId, contents: await contentsOf(store), context }
  writeFileSync(join(root, `${name}.json`), JSON.stringify(recorded))
  await store.backup(join(root, `${name}-backup`))
}

{
  await using single = await open({ ...smallStore, dir: join(root, 'single') })
  await fill(single, ['single'])
  await record(single, 'single')
}
{
  const member = { ...smallStore, compression: 'zstd' } as const
  // The members will try these ports again in the test. The system never picks them as free ports.
  await using first = await open({ ...member, dir: join(root, 'first'), peer: '127.0.0.1:1971' })
  await using second = await open({
    ...member,
    dir: join(root, 'second'),
    peer: '127.0.0.1:1972',
    join: [first.peerAddress!],
  })
  const isJoined = async (): Promise<boolean> =>
    (await first.members()).filter(({ partitions }) => partitions === 1024).length === 2
  await until('both members have all partitions', isJoined)
  await fill(first, ['first', 'second'])
  await record(first, 'first')
  await record(second, 'second')
}
// The reserve is a large file without data, which each start creates if it is missing.
execFileSync('tar', [
  '-czf',
  resolve(archive),
  '--exclude=reserve',
  '--exclude=lock.*',
  '--owner=0',
  '--group=0',
  '-C',
  root,
  '.',
])
rmSync(root, { recursive: true })
