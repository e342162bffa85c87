/** What a simulated disk keeps after power cuts, kills, and syncs that fail or lie. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import type { DiskFile } from '../../src/env.ts'
import { textOf } from '../support/bytes.ts'
import { SimCrash, SimDisk, sectorBytes } from './sim-disk.ts'
import { diskWith, fail, fatesOf, resultOf, sectors, write } from './sim-disk-fixture.ts'

test('a power cut leaves each unsynced sector old or new, regardless of write order', () => {
  const fates = fatesOf(() => {
    const { disk, file } = diskWith(sectors('a', 'a', 'a', 'a'))
    write(file, sectors('b', 'b'), 0)
    write(file, sectors('c', 'c'), 2 * sectorBytes)
    return disk
  }, 'a')
  // Without torn sectors, all 16 combinations occur.
  const whole = new Set(
    [...fates]
      .map((fate) => fate.match(new RegExp(`.{${sectorBytes}}`, 'g'))!)
      .filter(areWhole)
      .map(firstLetters),
  )
  const expected = [...'ab'].flatMap((one) =>
    [...'ab'].flatMap((two) => [...'ac'].flatMap((three) => [...'ac'].map((four) => one + two + three + four))),
  )
  assert.deepEqual([...whole].sort(), expected.sort())
})

const areWhole = (found: readonly string[]): boolean => found.every((sector) => new Set(sector).size === 1)
const firstLetters = (found: readonly string[]): string => found.map((sector) => sector[0]).join('')

test('a power cut tears only the last sector of a write, and leaves the new bytes first', () => {
  const torn = new Set<number>()
  for (let seed = 0; seed < 300; seed++) {
    const { disk, file } = diskWith(sectors('a', 'a'))
    write(file, sectors('b') + 'b'.repeat(200), 0)
    disk.crash(new SeededRandom(seed))
    const found = textOf(disk.contentsOf('a'))
    assert.match(found, /^(a{512}|b{512})b{0,200}a{312,512}$/)
    torn.add(found.slice(sectorBytes).lastIndexOf('b') + 1)
  }
  assert.ok(torn.has(0) && torn.has(200) && torn.size > 20, [...torn].join())
})

test('a power cut may leave any version of a sector since its last sync', () => {
  const fates = fatesOf(() => {
    const { disk, file } = diskWith(sectors('a'))
    for (const letter of ['b', 'c', 'd']) write(file, sectors(letter), 0)
    return disk
  }, 'a')
  for (const letter of 'abcd') assert.ok(fates.has(sectors(letter)), letter)
})

test('a power cut leaves a file at its durable size or a later one, with zeros for lost data', () => {
  const sizes = new Set<number>()
  let zeros = 0
  for (let seed = 0; seed < 200; seed++) {
    const { disk, file } = diskWith('a'.repeat(100))
    write(file, 'b'.repeat(900), 100)
    write(file, 'c'.repeat(600), 1000)
    disk.crash(new SeededRandom(seed))
    const found = textOf(disk.contentsOf('a'))
    sizes.add(found.length)
    assert.match(found, /^a{100}[b\0]*[c\0]*$/)
    if (found.includes('\0')) zeros++
    // Truncated content must not reappear when the file grows again.
    write(disk.openNow('a'), 'end', found.length + 100)
    assert.equal(textOf(disk.contentsOf('a')).slice(found.length), `${'\0'.repeat(100)}end`)
  }
  assert.deepEqual(
    [...sizes].sort((a, b) => a - b),
    [100, 1000, 1600],
  )
  assert.ok(zeros > 0)
})

test('a sync makes only earlier writes durable', () => {
  const fates = fatesOf(() => {
    const { disk, file } = diskWith(sectors('a', 'a'))
    write(file, sectors('b'), 0)
    assert.equal(disk.isSynced('a'), false)
    assert.equal(
      resultOf((done) => file.sync(done)),
      undefined,
    )
    assert.equal(disk.isSynced('a'), true)
    write(file, sectors('c'), sectorBytes)
    return disk
  }, 'a')
  for (const fate of fates) assert.match(fate, /^b{512}c*a*$/)
  assert.ok(fates.has(sectors('b', 'a')) && fates.has(sectors('b', 'c')))
})

test('a pending sync covers only the writes that finished before its call', () => {
  const random = new SeededRandom(1)
  const disk = new SimDisk({ completions: 'queued' })
  disk.create('a', 2 * sectorBytes, () => {})
  disk.drain(random)
  const file = disk.openNow('a')
  write(file, sectors('b'), 0)
  file.sync((error) => assert.equal(error, undefined))
  write(file, sectors('c'), 0)
  write(file, sectors('c'), sectorBytes)
  disk.drain(random)
  assert.equal(textOf(disk.durableBytesOf('a')), sectors('b', '\0'))
  assert.equal(textOf(disk.contentsOf('a')), sectors('c', 'c'))
})

test('each unsynced directory entry independently survives a power cut or not', () => {
  const seen = new Set<string>()
  for (let seed = 0; seed < 300; seed++) {
    const disk = new SimDisk()
    disk.makeDirectoryNow('d')
    for (const name of ['old', 'gone', 'from'])
      assert.equal(
        resultOf((done) => disk.create(`d/${name}`, 1, (error) => done(error))),
        undefined,
      )
    disk.createNow('d/new').close()
    assert.equal(
      resultOf((done) => disk.remove('d/gone', done)),
      undefined,
    )
    assert.equal(
      resultOf((done) => disk.rename('d/from', 'd/to', done)),
      undefined,
    )
    disk.crash(new SeededRandom(seed))
    const names = disk.listNow('d')
    assert.ok(names.includes('old'))
    assert.ok(names.includes('from') || names.includes('to'), 'A rename never loses the file')
    seen.add(names.join())
  }
  // `gone` exists or not, `new` exists or not, and `from`, `to` or both exist.
  assert.equal(seen.size, 12, [...seen].join(' '))
})

test('an unsynced removal does not undo a later durable creation of the same name', () => {
  for (let seed = 0; seed < 40; seed++) {
    const disk = new SimDisk()
    disk.makeDirectoryNow('d')
    disk.create('a', 1, () => {})
    for (const path of ['d', 'a'])
      assert.equal(
        resultOf((done) => disk.remove(path, done)),
        undefined,
      )
    disk.makeDirectoryNow('d/e')
    disk.create('a', 2, () => {})
    const image = disk.snapshot()
    disk.crash(new SeededRandom(seed))
    assert.deepEqual(disk.listNow(''), ['a', 'd'])
    assert.deepEqual(disk.listNow('d'), ['e'])
    assert.equal(disk.contentsOf('a').length, 2)
    disk.restore(image)
    assert.equal(
      resultOf((done) => disk.syncDirectory('', done)),
      undefined,
    )
    disk.crash(new SeededRandom(seed))
    assert.deepEqual(disk.listNow(''), ['a', 'd'])
  }
})

test('a power cut may remove a synced file whose directory entry was not synced', () => {
  const fates = fatesOf(() => {
    const disk = new SimDisk()
    const file = disk.createNow('a')
    write(file, 'content')
    assert.equal(
      resultOf((done) => file.sync(done)),
      undefined,
    )
    return disk
  }, 'a')
  assert.deepEqual([...fates].sort(), ['-', 'content'])
})

test('a power cut that loses a rename leaves the old content of the replaced file', () => {
  const fates = fatesOf(() => {
    const { disk } = diskWith('old')
    disk.create('b', 0, (_, file) => {
      write(file!, 'new')
      file!.sync(() => {})
    })
    assert.equal(
      resultOf((done) => disk.rename('b', 'a', done)),
      undefined,
    )
    return disk
  }, 'a')
  assert.deepEqual([...fates].sort(), ['new', 'old'])
})

test('a killed process keeps its finished writes and loses its open files and callbacks', () => {
  for (let seed = 0; seed < 20; seed++) {
    const disk = new SimDisk({ completions: 'queued' })
    const file = disk.createNow('a')
    write(file, 'written')
    file.read(new Uint8Array(7), 0, 7, 0, fail)
    file.sync(fail)
    disk.remove('a', fail)
    disk.kill(new SeededRandom(seed))
    disk.drain(new SeededRandom(seed))
    assert.equal(disk.pendingOperations, 0)
    assert.throws(() => write(file, 'zombie'), SimCrash)
    if (disk.paths().length > 0) assert.equal(textOf(disk.contentsOf('a')), 'written')
  }
})

test('an error of a sync loses its pages: they stay readable, but no later sync saves them', () => {
  const prepare = (): { disk: SimDisk; file: DiskFile } => {
    const { disk, file } = diskWith(sectors('a', 'a'))
    write(file, sectors('b'), 0)
    disk.fail({ kind: 'sync', error: 'EIO' })
    assert.equal(
      resultOf((done) => file.sync(done)),
      'DISK_FAILED',
    )
    // This file object keeps failing. A newly opened one reports success.
    assert.equal(
      resultOf((done) => file.sync(done)),
      'DISK_FAILED',
    )
    const again = disk.openNow('a')
    assert.equal(
      resultOf((done) => again.sync(done)),
      undefined,
    )
    return { disk, file: again }
  }
  assert.equal(textOf(prepare().disk.contentsOf('a')), sectors('b', 'a'))
  assert.equal(textOf(prepare().disk.durableBytesOf('a')), sectors('a', 'a'))
  const { disk } = prepare()
  assert.equal(disk.isSynced('a'), false)
  disk.dropCaches()
  assert.equal(textOf(disk.contentsOf('a')), sectors('a', 'a'))
  const fates = fatesOf(() => prepare().disk, 'a')
  assert.deepEqual([...fates].sort(), [sectors('a', 'a'), sectors('b', 'a')])
  // Writing to the sector again makes all of it durable.
  const { disk: rewritten, file } = prepare()
  write(file, 'B', 0)
  assert.equal(
    resultOf((done) => file.sync(done)),
    undefined,
  )
  assert.equal(textOf(rewritten.durableBytesOf('a')), `B${'b'.repeat(511)}${sectors('a')}`)
})

test('a power cut may lose directory changes whose sync failed', () => {
  const seen = new Set<string>()
  for (let seed = 0; seed < 30; seed++) {
    const disk = new SimDisk()
    disk.createNow('a').close()
    disk.fail({ kind: 'syncDirectory', error: 'ENOSPC' })
    assert.equal(
      resultOf((done) => disk.syncDirectory('', done)),
      'DISK_FAILED',
    )
    assert.equal(
      resultOf((done) => disk.syncDirectory('', done)),
      undefined,
    )
    assert.deepEqual(disk.paths(), ['a'])
    disk.crash(new SeededRandom(seed))
    seen.add(disk.paths().join())
  }
  assert.deepEqual([...seen].sort(), ['', 'a'])
})

test('a lying sync reports success but saves nothing, and a later honest sync saves the data', () => {
  const { disk, file } = diskWith('old')
  write(file, 'new')
  disk.createNow('b').close()
  disk.fail({ kind: 'sync', error: 'lie' })
  disk.fail({ kind: 'syncDirectory', error: 'lie' })
  assert.equal(
    resultOf((done) => file.sync(done)),
    undefined,
  )
  assert.equal(
    resultOf((done) => disk.syncDirectory('', done)),
    undefined,
  )
  assert.equal(textOf(disk.durableBytesOf('a')), 'old')
  const image = disk.snapshot()
  const fates = new Set<string>()
  for (let seed = 0; seed < 40; seed++) {
    disk.restore(image)
    disk.crash(new SeededRandom(seed))
    fates.add(`${disk.paths().join()} ${textOf(disk.contentsOf('a'))}`)
  }
  assert.ok(fates.has('a old') && fates.has('a,b new'))
  disk.restore(image)
  assert.equal(
    resultOf((done) => disk.openNow('a').sync(done)),
    undefined,
  )
  assert.equal(textOf(disk.durableBytesOf('a')), 'new')
  assert.throws(() => disk.fail({ kind: 'write', error: 'lie' }))
})
