/** A store stays in the directory in which it was opened, wherever its path leads later. */
import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { existsSync, lstatSync, mkdirSync, readdirSync, readFileSync, renameSync, rmSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { type LocalStore, open } from '../../../src/index.ts'
import { acquireDirectoryLock } from '../../../src/node/data-directory/directory-lock.ts'
import { memberOf } from '../../../src/node/embedded/embedded-member.ts'
import { HostDisk } from '../../../src/os/disk/disk.ts'
import { realPathOf } from '../../../src/os/disk/pinned-directory.ts'
import { applicationLogger } from '../../support/event-log.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { until } from '../../support/wait.ts'

const root = temporaryDirectory()

const options = { shards: 1, memoryBytes: 96 * 2 ** 20, durability: 'os' } as const
const large = new Uint8Array(1_000_000).fill(7)

function made(...names: string[]): string {
  const path = join(root, ...names)
  mkdirSync(path, { recursive: true })
  return path
}

/** Returns the names and the hashes of all files. */
function contentOf(directory: string): string[] {
  return readdirSync(directory, { recursive: true, encoding: 'utf8' }).map((name) => {
    const path = join(directory, name)
    return lstatSync(path).isFile() ? `${name} ${createHash('sha1').update(readFileSync(path)).digest('hex')}` : name
  })
}

/** Writes more than fits into memory. Returns the number of acknowledged puts. */
async function fill(store: LocalStore): Promise<number> {
  for (let key = 0; key < 100; key++) {
    const [put] = await Promise.allSettled([store.put(`large ${key}`, large, { timeoutMs: 60_000 })])
    if (put.status === 'rejected') return key
  }
  return 100
}

test('realPathOf() resolves links as the system does, also if the end of the path is absent', () => {
  symlinkSync(made('releases', '1'), join(root, 'link'))
  assert.equal(realPathOf(`${root}/link/data/new`), join(root, 'releases/1/data/new'))
  assert.equal(realPathOf(`${root}/link/../shared/`), join(root, 'releases/shared'))
  assert.equal(realPathOf('absent'), join(process.cwd(), 'absent'))
})

test('Paths of certificates do not depend on a later working directory', () => {
  const peerCertificates = { certificate: 'a.pem', key: 'a.key', authority: 'ca.pem' }
  const { certificates } = memberOf({ peer: '127.0.0.1:0', peerCertificates })!.peers
  assert.deepEqual(
    Object.values(certificates!),
    Object.values(peerCertificates).map((name) => join(process.cwd(), name)),
  )
})

test('A disk whose directory was replaced touches no file of the new one', async () => {
  const path = made('disk')
  const lock = await acquireDirectoryLock(path)
  const disk = new HostDisk(lock.directory)
  renameSync(path, `${path}.old`)
  new HostDisk(made('disk')).createNow('other').close()
  const before = contentOf(path)
  const moved = /was moved or replaced/
  for (const call of ['openNow', 'createNow', 'removeNow', 'listNow', 'makeDirectoryNow'] as const) {
    assert.throws(() => disk[call]('other'), moved, call)
  }
  await assert.rejects(promisify(disk.create).call(disk, 'other', 10), moved)
  await assert.rejects(promisify(disk.rename).call(disk, 'other', 'new'), moved)
  await assert.rejects(promisify(disk.remove).call(disk, 'other'), moved)
  await lock.release()
  assert.deepEqual(contentOf(path), before)
})

test('A store and its checkpoint follow neither chdir nor a re-pointed link (nightly)', async (t) => {
  const [first, second, elsewhere] = [made('app', 'first'), made('app', 'second'), made('elsewhere')]
  const current = join(root, 'app', 'current')
  symlinkSync(first, current)
  const home = process.cwd()
  t.after(() => process.chdir(home))
  process.chdir(join(root, 'app'))
  const opening = open({ ...options, dir: './current/data' })
  process.chdir(elsewhere)
  rmSync(current)
  symlinkSync(second, current)
  await using store = await opening
  assert.equal(await fill(store), 100)
  process.chdir(first)
  const checkpoint = store.checkpoint('./checkpoint')
  process.chdir(elsewhere)
  await checkpoint
  await store.close()
  assert.deepEqual([contentOf(second), contentOf(elsewhere)], [[], []])
  assert.ok(existsSync(join(first, 'checkpoint', 'catalog')))
  assert.notDeepEqual(readdirSync(join(first, 'data', 'tables')), [])
})

test('A store whose directory is swapped stops, keeps its writes, and leaves the other store alone (slow)', async () => {
  const [own, other, moved] = [join(root, 'own'), join(root, 'other'), join(root, 'moved')]
  await using neighbour = await open({ ...options, dir: other })
  await neighbour.put('key', 'of the other store')
  await neighbour.close()
  const before = contentOf(other)
  const logged: string[] = []
  await using store = await open({ ...options, dir: own, logger: applicationLogger(logged) })
  await store.put('key', 'own')
  renameSync(own, moved)
  renameSync(other, own)
  await assert.rejects(store.checkpoint(join(root, 'mixed')), { code: 'DIRECTORY_UNUSABLE' })
  const acknowledged = await fill(store)
  await until('the store stops', () => logged.some((line) => line.startsWith('The data directory')))
  await assert.rejects(store.get('key'), { code: 'DIRECTORY_UNUSABLE', message: /was moved or replaced/ })
  await store.close()
  assert.deepEqual(contentOf(own), before)
  await using again = await open({ ...options, dir: moved })
  assert.equal((await again.get('key'))?.text(), 'own')
  for (let key = 0; key < acknowledged; key++) assert.deepEqual(again.getSync(`large ${key}`), large)
})
