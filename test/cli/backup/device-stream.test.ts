import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { constants, readFileSync, writeFileSync } from 'node:fs'
import promises from 'node:fs/promises'
import { syncBuiltinESMExports } from 'node:module'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { test } from 'node:test'
import { deviceStream } from '../../../src/cli/backup/device-stream.ts'
import { LoopDisks, lacksLoopDisks } from '../../support/loop-disks.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { sunwise } from '../run-command.ts'
import { startJob } from './backup-job.ts'

test('A file is read from any position, also if its file system refuses direct reads', async (t) => {
  const file = join(temporaryDirectory(t), 'file')
  const { open } = promises
  t.after(() => {
    t.mock.restoreAll()
    syncBuiltinESMExports()
  })
  const refusal = Object.assign(new Error('invalid argument'), { code: 'EINVAL' })
  let refused = ''
  t.mock.method(promises, 'open', async (path: string, flags: number) => {
    if (refused === 'open' && flags & constants.O_DIRECT) throw refusal
    const handle = await open(path, flags)
    const failing = ['first read', 'second read'].indexOf(refused)
    if (failing >= 0) t.mock.method(handle, 'read').mock.mockImplementationOnce(() => Promise.reject(refusal), failing)
    return handle
  })
  syncBuiltinESMExports()
  for (refused of ['nothing', 'open', 'first read', 'second read']) {
    for (const size of [0, 1, 65_536, 400_001]) {
      const bytes = randomBytes(size)
      writeFileSync(file, bytes)
      for (const start of [0, 1, 65_535, 65_536, size])
        assert.ok(bytes.subarray(start).equals(await buffer(deviceStream(file, start))), `${refused} ${size} ${start}`)
    }
  }
})

test('A bit that flips on the device is found while the page cache has the intact file (slow)', {
  skip: lacksLoopDisks(),
}, async (t) => {
  await using disks = await LoopDisks.create('ext4', ['disk'])
  await using job = await startJob(t, join(disks.outsidePathOf('disk'), 'backups'))
  for (const flags of ['', '--full']) await job.create(flags)
  const file = job.fileOf(2)
  const cached = readFileSync(file)
  disks.flipOnDevice('disk', file, 3000)
  assert.ok(readFileSync(file).equals(cached), 'The cache hides the damage')

  assert.match((await sunwise(`backup verify ${file}`)).output, /is damaged/)
  assert.match(await job.create('--incremental --keep 2'), /because backup 2 is damaged/)
  assert.deepEqual(job.numbers(), [1, 2, 3])
})
