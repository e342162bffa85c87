import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { StorageLimits } from '../../src/config.ts'
import { HostCatalog } from '../../src/os/catalog.ts'
import { HostDisk } from '../../src/os/disk.ts'
import { DiskTimer, hadSlowCall } from '../../src/os/disk-timer.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'

function isSlowDuring({ words }: DiskTimer, act: () => void): boolean {
  const before = words.slice()
  act()
  return hadSlowCall(before, words)
}

test('A blocking call is slow if it spans two samples, or ends late', (t) => {
  let nowMs = 0
  t.mock.method(performance, 'now', () => nowMs)
  const timer = new DiskTimer()
  assert.ok(!isSlowDuring(timer, () => timer.beginBlocking()))
  assert.ok(!isSlowDuring(timer, () => timer.endBlocking()))
  timer.beginBlocking()
  assert.ok(isSlowDuring(timer, () => {}))
  nowMs += StorageLimits.diskSlowMs
  assert.ok(isSlowDuring(timer, () => timer.endBlocking()))
  assert.ok(!isSlowDuring(timer, () => {}))
})

test('A pending sync, new file or catalog commit is slow from its limit until it ends', async (t) => {
  const directory = temporaryDirectory(t)
  const catalog = await HostCatalog.open(join(directory, 'catalog'))
  const disk = new HostDisk(directory, { maySyncInline: false })
  const file = disk.createNow('log')
  t.mock.timers.enable({ apis: ['setInterval'] })
  const calls: [DiskTimer, number, (done: (result: unknown) => void) => void][] = [
    [disk.timer, StorageLimits.diskSlowMs, (done) => file.sync(done)],
    [disk.timer, StorageLimits.diskSlowBulkMs, (done) => disk.create('new', 1, (_, created) => done(created!.close()))],
    [catalog.timer, StorageLimits.diskSlowBulkMs, (done) => catalog.commit([{ op: 'delete', key: 'row' }], done)],
  ]
  for (const [timer, limitMs, call] of calls) {
    const isSlowFor = (ms: number): boolean => isSlowDuring(timer, () => t.mock.timers.tick(ms))
    const ended = new Promise(call)
    assert.deepEqual([limitMs - 1, 1, 500].map(isSlowFor), [false, true, true])
    await ended
    assert.ok(!isSlowFor(500))
  }
  file.close()
  await catalog.close()
})
