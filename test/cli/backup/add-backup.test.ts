/** What `backup create` checks and removes in a directory. many-nights.test.ts mixes these cases at random. */
import assert from 'node:assert/strict'
import fs, { chownSync, cpSync, mkdirSync, rmSync, statSync, truncateSync } from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { join } from 'node:path'
import { test } from 'node:test'
import { succeed, sunwise } from '../run-command.ts'
import { flipBit, interceptWrites, raiseFormat, shiftableClock, throwFullDisk } from './backup-files.ts'
import { startJob } from './backup-job.ts'
import { startMember } from './fake-member.ts'

test('Nothing is removed without --keep, and each removal is printed (slow)', async (t) => {
  await using job = await startJob(t)
  for (let count = 0; count < 9; count++) await job.create()
  assert.equal(job.numbers().length, 9)
  const { output, errors } = await job.tryCreate('--keep 8 -o json')
  assert.deepEqual(JSON.parse(output).removed, [1, 2])
  assert.match(errors, /^removed backup 2 of \S+Z \(--keep 8\)\nremoved backup 1 of /)
})

test('A run does not build on a damaged full backup, and does not count it or its increments (slow)', async (t) => {
  // In the rows, in the header, and in the footer.
  for (const position of [() => undefined, () => 60, (bytes: number) => bytes - 2]) {
    await using job = await startJob(t)
    for (const flags of ['--incremental', '--full', '--incremental']) await job.create(flags)
    flipBit(job.fileOf(2), position(statSync(job.fileOf(2)).size))
    assert.match(await job.create('--incremental --keep 2'), /warning: .*000002.* is damaged.*making a full backup/s)
    assert.deepEqual(job.numbers(), [1, 2, 3, 4])
    assert.match(await job.create('--incremental --keep 3'), /increment of backup 4/)
    assert.deepEqual(job.numbers(), [1, 2, 3, 4, 5], 'The next night does not count them either')
    await succeed(`backup verify ${job.directory} --number 5`)
  }
})

test('A new backup that cannot be read back, or does not fit, fails and removes nothing (slow)', async (t) => {
  await using job = await startJob(t)
  await job.create()
  let onWrite = (bytes: Uint8Array): Uint8Array => (bytes.length > 500 ? bytes.with(99, bytes[99]! ^ 1) : bytes)
  await interceptWrites(t, (bytes) => onWrite(bytes))
  const unread = await job.tryCreate('--keep 1')
  assert.deepEqual([unread.code, job.numbers()], [1, [1]])
  assert.match(unread.errors, /could not be read back.*Check that disk/)
  onWrite = throwFullDisk
  for (const flags of ['--keep 1', '--keep 1 --incremental']) {
    assert.match(
      (await job.tryCreate(flags)).errors,
      /the disk is full. Earlier backups are intact.*Add space.*DISK_FULL/,
    )
    assert.deepEqual(job.numbers(), [1])
  }
  const { errors } = await sunwise(`export ${job.directory}/out`, '', job.env)
  assert.match(errors, /the disk is full. Free some space.*DISK_FULL/)
})

test('A full backup becomes due whatever --keep is, and --full forces one that increments build on (slow)', async (t) => {
  const nightsOf = async (flags: string): Promise<string> => {
    await using job = await startJob(t)
    await job.create(flags)
    job.change(12)
    let kinds = ''
    for (let night = 0; night < 7; night++) kinds += /increment of/.test(await job.create(flags)) ? 'i' : 'F'
    assert.doesNotMatch(await job.create(`${flags} --full`), /increment of/)
    assert.match(await job.create(flags), /increment of backup 9/)
    return kinds
  }
  for (const keep of ['', ' --keep 1', ' --keep 3'])
    assert.match(await nightsOf(`--incremental${keep}`), /^i{4,5}Fi+$/, keep)
})

test('verify checks all backups of a directory, and names each that cannot be restored (slow)', async (t) => {
  await using job = await startJob(t)
  for (const flags of ['--incremental', '--incremental', '', '--full', '--incremental']) await job.create(flags)
  assert.equal((await succeed(`backup verify ${job.directory}`)).errors.match(/is intact/g)!.length, 5)
  flipBit(job.fileOf(1))
  raiseFormat(job.fileOf(3))
  const { code, output, errors } = await sunwise(`backup verify ${job.directory}`)
  assert.equal(code, 1)
  assert.match(output, /000001.* is damaged.*000003.* has format 99/s)
  assert.match(errors, /backup 5 is intact.*3 of 5 backups cannot be restored: 1, 2, 3\n$/s)
  const lines = (await sunwise(`backup verify ${job.directory} -o json`)).output.trim().split('\n')
  assert.deepEqual(
    lines.map((line) => JSON.parse(line).ok),
    [false, false, false, true, true],
  )
  await succeed(`backup verify ${job.directory} --number 5`)
})

test('--keep removes an unusable backup in its turn, but never one that it cannot open (slow)', async (t) => {
  await using job = await startJob(t)
  for (const flags of ['--incremental', '--incremental', '', '', '', '']) await job.create(flags)
  rmSync(job.fileOf(1))
  truncateSync(job.fileOf(3), 1000)
  raiseFormat(job.fileOf(4))
  flipBit(job.fileOf(5), 60)
  // The system refuses to read a directory, as it would a bad sector.
  rmSync(job.fileOf(6))
  mkdirSync(join(job.fileOf(6), 'content'), { recursive: true })
  await job.create('--keep 2')
  assert.deepEqual(job.numbers(), [1, 2, 3, 4, 5, 6, 7])
  const errors = await job.create('--keep 2')
  assert.deepEqual(job.numbers(), [4, 5, 6, 7, 8])
  assert.deepEqual(errors.match(/(?<=never removes backup )\d/g), ['4', '5', '6'])
  assert.deepEqual(errors.match(/(?<=removed backup )\d/g), ['3', '2', '1'])
  for (const number of [4, 5, 6]) rmSync(join(job.fileOf(number), '..'), { recursive: true })
  await succeed(`backup list ${job.directory}`)
})

test('Another store is refused even if only damaged backups are left of the first (slow)', async (t) => {
  await using job = await startJob(t)
  await using other = await startMember(0, 'c2')
  await job.create()
  truncateSync(job.fileOf(1), 1000)
  assert.match((await sunwise(`backup create ${job.directory} --keep 1`, '', other.env)).errors, /of another cluster/)
  assert.deepEqual(job.numbers(), [1])
})

test('A backup that root makes by hand belongs to the owner of the directory, whose job must read it', {
  skip: process.geteuid?.() !== 0 && 'needs root',
}, async (t) => {
  await using job = await startJob(t)
  chownSync(job.directory, 65534, 65534)
  await job.create('--full')
  for (const name of ['.', 'backup.sunwise', 'inventory'])
    assert.equal(statSync(join(job.fileOf(1), '..', name)).uid, 65534, name)
})

test('A quiet store gets a full backup each week, so one damaged file spoils a week at most (slow)', async (t) => {
  await using job = await startJob(t)
  const shiftDays = shiftableClock(t)
  const fullNights: number[] = []
  for (let night = 0; night < 16; night++) {
    if (!/increment of/.test(await job.create('--incremental --keep 30'))) fullNights.push(night)
    // The timer fires a little earlier than the night before.
    shiftDays(0.99)
  }
  assert.deepEqual(fullNights, [0, 7, 14])
  shiftDays(-1000)
  assert.doesNotMatch(await job.create('--incremental'), /increment of/, 'The clock was far ahead')
})

test('A weekly full backup that does not fit becomes an increment, with a warning (slow)', async (t) => {
  await using job = await startJob(t)
  await job.create('--incremental')
  shiftableClock(t)(8)
  let isSmall = true
  await interceptWrites(t, (bytes, isInventory) =>
    isSmall && !isInventory && bytes.length > 900 ? throwFullDisk() : bytes,
  )
  assert.match(
    await job.create('--incremental'),
    /warning: the weekly full backup does not fit.*increment of backup 1/s,
  )
  assert.match((await job.tryCreate('--incremental --full')).errors, /DISK_FULL/)
  assert.deepEqual(job.numbers(), [1, 2])
  isSmall = false
  assert.doesNotMatch(await job.create('--incremental'), /increment of|warning/)
  await succeed(`backup verify ${job.directory}`)
})

test('list shows the damage that a command has found, until verify finds the backup intact (slow)', async (t) => {
  await using target = await startMember(0)
  for (const command of ['create DIR --incremental', 'verify DIR', 'restore DIR']) {
    await using job = await startJob(t)
    for (const flags of ['', '--full', '--incremental']) await job.create(flags)
    flipBit(job.fileOf(2))
    await sunwise(`backup ${command.replace('DIR', job.directory)}`, '', (/restore/.test(command) ? target : job).env)
    const { code, output } = await sunwise(`backup list ${job.directory}`)
    assert.equal(code, 1, command)
    assert.deepEqual(output.match(/^\d(?=.*cannot be restored)/gm), ['2', '3'])
    flipBit(job.fileOf(2))
    await succeed(`backup verify ${job.directory}`)
    await succeed(`backup list ${job.directory}`)
  }
})

test('list refuses a path that is no directory', async (t) => {
  await using job = await startJob(t)
  await succeed(`backup list ${job.directory}`)
  for (const path of [join(job.directory, 'missing'), import.meta.filename])
    assert.match((await sunwise(`backup list ${path}`)).errors, /no such directory.*BAD_CONFIG/)
})

test('The work of --keep grows no faster than the number of backups (slow)', async (t) => {
  await using job = await startJob(t)
  await job.create()
  const count = 120
  for (let number = 2; number <= count; number++)
    cpSync(join(job.fileOf(1), '..'), join(job.fileOf(number), '..'), { recursive: true })
  const spies = [t.mock.method(fs, 'existsSync'), t.mock.method(fs, 'readdirSync')]
  syncBuiltinESMExports()
  await job.create('--keep 7').finally(() => {
    for (const { mock } of spies) mock.restore()
    syncBuiltinESMExports()
  })
  const lookups = spies.flatMap(({ mock }) => mock.calls.flatMap(({ result }): unknown => result)).length
  assert.equal(job.numbers().length, 7)
  assert.ok(lookups < 30 * count, `${lookups} names were looked at`)
})
