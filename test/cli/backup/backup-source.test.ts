/** A second site copies the backups without deleting any, and so mixes those of an old and a new disk. */
import assert from 'node:assert/strict'
import { cpSync, readFileSync, writeFileSync } from 'node:fs'
import { type TestContext, test } from 'node:test'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { succeed, sunwise } from '../run-command.ts'
import { shiftableClock } from './backup-files.ts'
import { startJob } from './backup-job.ts'
import { startMember } from './fake-member.ts'

/** Returns a job whose directory has the old backups 3 to 6, and the backups 1 and 2 with one key more. */
async function mixDisks(t: TestContext, clusterId: string, daysBetween: number) {
  const job = await startJob(t)
  for (let count = 0; count < 6; count++) await job.create()
  shiftableClock(t)(daysBetween)
  await using later = await startJob(t)
  later.clusterDocument = { ...later.clusterDocument, clusterId }
  later.change(51)
  for (let count = 0; count < 2; count++) await later.create()
  cpSync(later.directory, job.directory, { recursive: true })
  return job
}

for (const [clusterId, days, why] of [
  ['c1', 1, /backup 6 has the highest number, but backup 2 has the latest time/],
  ['c2', -1, /backups of several stores/],
] as const)
  test(`restore and export need --number, and show the choice: ${why.source} (slow)`, async (t) => {
    await using job = await mixDisks(t, clusterId, days)
    await using target = await startMember(0)
    for (const line of [`restore ${job.directory}`, `export ${job.directory} default`]) {
      const { code, errors } = await sunwise(`backup ${line}`, '', target.env)
      assert.deepEqual([code, target.values.size], [2, 0])
      for (const part of [why, /--number 2 .*51 keys.*store c/, /--number 6 .*50 keys.*store c1/])
        assert.match(errors, part)
    }
    await succeed(`backup restore ${job.directory} --number 2`, '', target.env)
    assert.equal(target.values.size, 51)
  })

test('--keep spares newer backups with lower numbers until their turn (slow)', async (t) => {
  await using job = await mixDisks(t, 'c1', 1)
  await job.create('--keep 3')
  assert.deepEqual(job.numbers(), [1, 2, 5, 6, 7])
  await succeed(`backup export ${job.directory} default`)
  for (let count = 0; count < 2; count++) await job.create('--keep 3')
  assert.deepEqual(job.numbers(), [7, 8, 9])
})

test('--keep spares the backups since the clock was set back, and still removes some (slow)', async (t) => {
  await using job = await startJob(t)
  for (let count = 0; count < 2; count++) await job.create()
  shiftableClock(t)(-365)
  for (let count = 0; count < 4; count++) await job.create('--keep 2')
  assert.deepEqual(job.numbers(), [1, 2, 5, 6])
})

test('The mark of a damaged backup does not pass to another that is copied over it (slow)', async (t) => {
  await using job = await startJob(t)
  const newDisk = temporaryDirectory(t)
  await job.create()
  const bytes = readFileSync(job.fileOf(1))
  writeFileSync(job.fileOf(1), bytes.with(20_000, bytes[20_000]! ^ 1))
  await sunwise(`backup verify ${job.directory}`)
  assert.equal((await sunwise(`backup list ${job.directory}`)).code, 1)
  await succeed(`backup create ${newDisk}`, '', job.env)
  cpSync(newDisk, job.directory, { recursive: true })
  await succeed(`backup list ${job.directory}`)
})
