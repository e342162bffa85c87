/** Opens data directories and restores backups that earlier releases wrote (make-fixture.ts). */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { decodeAcceptor, encodeAcceptor } from '../../src/cluster/topology/chain-store.ts'
import type { CatalogEdit } from '../../src/env.ts'
import { placeOf } from '../../src/host/directory/data-directory.ts'
import { NodeRecord } from '../../src/host/directory/node-record.ts'
import { HostCatalog } from '../../src/host/os/catalog.ts'
import { type LocalStore, open } from '../../src/index.ts'
import { until } from '../wait.ts'
import { contentsOf, type Recorded, smallStore } from './contents.ts'

/** The commits whose code wrote the fixtures. */
const releases = ['198a945']
const program = join(import.meta.dirname, '..', '..', 'src', 'main.ts')
const temporary = mkdtempSync(join(tmpdir(), 'sunwise-upgrade-'))
after(() => rmSync(temporary, { recursive: true, force: true }))

/** Unpacks some paths of a fixture into a new directory, and returns that directory. */
function unpack(release: string, ...paths: readonly string[]): string {
  const root = mkdtempSync(join(temporary, 'fixture-'))
  const archive = join(import.meta.dirname, `${release}.tar.gz`)
  execFileSync('tar', ['-xzf', archive, '-C', root, ...paths.map((path) => `./${path}`)])
  return root
}

/**
 * Records the new inodes of an unpacked directory in its catalog. Otherwise the node would detect a
 * copy and distrust its files, which does not happen in an upgrade.
 */
async function markAsOriginal(directory: string): Promise<void> {
  const catalog = await HostCatalog.open(join(directory, 'catalog'))
  const record = new NodeRecord(catalog)
  const place = placeOf(directory)
  const edits: CatalogEdit[] = []
  if (record.isMember) {
    const key = 'topology/acceptor'
    const { id } = decodeAcceptor(catalog.get(key)!)!
    edits.push({ op: 'put', key, value: encodeAcceptor({ id, place: `${place.inode} ${place.catalogInode}` }) })
  }
  await record.putActor({ ...record.actor!, ...place }, edits)
  await catalog.close()
}

function recordedOf(root: string, name: string): Recorded {
  return JSON.parse(readFileSync(join(root, `${name}.json`), 'utf8')) as Recorded
}

async function textsOf(store: LocalStore, key: string): Promise<string[] | undefined> {
  return (await store.get(key))?.values.map((value) => value.text()).sort()
}

async function checkContents(store: LocalStore, { contents }: Recorded): Promise<void> {
  assert.deepEqual(await contentsOf(store), contents)
  assert.deepEqual(await textsOf(store, 'in table'), ['old'])
  assert.deepEqual(await textsOf(store, 'replaced'), ['new'])
  assert.deepEqual(await textsOf(store, 'siblings'), ['one', 'two'])
  assert.equal(await store.get('deleted'), undefined)
}

/** Checks that a context replaces the old siblings, and that a deleted bucket stays empty. */
async function checkWrites(store: LocalStore, context: string | undefined): Promise<void> {
  await store.put('siblings', 'merged', { context })
  assert.deepEqual(await textsOf(store, 'siblings'), ['merged'])
  await store.putBucket('dropped')
  assert.equal(await store.bucket('dropped').get('key'), undefined)
}

for (const release of releases) {
  test(`Upgrade from ${release}: a single node keeps its data, its id and its contexts`, async () => {
    const root = unpack(release, 'single', 'single.json')
    const recorded = recordedOf(root, 'single')
    const options = { ...smallStore, dir: join(root, 'single') }
    await markAsOriginal(options.dir)
    await using store = await open(options)
    assert.equal(store.nodeId, recorded.nodeId)
    await checkContents(store, recorded)
    await checkWrites(store, recorded.context)
    const changed = await contentsOf(store)
    await store.close()
    await using reopened = await open(options)
    assert.deepEqual(await contentsOf(reopened), changed)
  })

  test(`Upgrade from ${release}: the members of a cluster keep their data, ids and contexts (slow)`, async () => {
    const root = unpack(release, 'first', 'first.json', 'second', 'second.json')
    const options = { ...smallStore, peer: '127.0.0.1:0' }
    for (const name of ['first', 'second']) await markAsOriginal(join(root, name))
    await using first = await open({ ...options, dir: join(root, 'first') })
    await using second = await open({ ...options, dir: join(root, 'second'), join: [first.peerAddress!] })
    for (const [name, store] of Object.entries({ first, second })) {
      const recorded = recordedOf(root, name)
      assert.equal(store.nodeId, recorded.nodeId)
      await until('both members answer', () => store.get('siblings', { r: 'all' }).then(Boolean, () => false))
      await checkContents(store, recorded)
    }
    await checkWrites(second, recordedOf(root, 'first').context)
    assert.deepEqual(await textsOf(first, 'siblings'), ['merged'])
  })

  for (const [name, kind] of Object.entries({ single: 'a single node', second: 'a member' })) {
    test(`Upgrade from ${release}: the backup of ${kind} can be restored`, async () => {
      const root = unpack(release, `${name}-backup`, `${name}.json`)
      const dir = join(root, 'restored')
      execFileSync(process.execPath, [program, 'backup', 'restore', join(root, `${name}-backup`), '--data-dir', dir], {
        stdio: 'pipe',
      })
      await using store = await open({ ...smallStore, dir })
      await checkContents(store, recordedOf(root, name))
      await checkWrites(store, (await store.get('siblings'))!.context)
    })
  }
}
