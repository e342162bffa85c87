import assert from 'node:assert/strict'
import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { join } from 'node:path'
import { test } from 'node:test'
import { StorageLimits } from '../../../src/config.ts'
import { HostCatalog } from '../../../src/os/catalog.ts'
import { monotonicMsAt } from '../../../src/os/clock.ts'
import { HostDisk } from '../../../src/os/disk/disk.ts'
import { DiskTimeline, overlapMs } from '../../../src/os/disk/disk-timeline.ts'
import {
  DiskTimer,
  hadSlowCall,
  isBlockedOnDisk,
  markBlockingCall,
  takeSyncTimes,
} from '../../../src/os/disk/disk-timer.ts'
import { performance as realTime } from '../../../src/os/real-time.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'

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

test('A thread that creates, closes or removes a file waits for the disk, and so does not count as hung', (t) => {
  const disk = new HostDisk(temporaryDirectory(t))
  const untimed: string[] = []
  for (const name of ['openSync', 'closeSync', 'unlinkSync', 'fsyncSync'] as const) {
    const original = fs[name]
    t.mock.method(fs, name, (...args: unknown[]) => {
      if (!isBlockedOnDisk(disk.timer.words)) untimed.push(name)
      return Reflect.apply(original, fs, args)
    })
  }
  syncBuiltinESMExports()
  try {
    disk.createNow('file').close()
    disk.removeNow('file')
    disk.syncDirectoryNow('')
  } finally {
    t.mock.restoreAll()
    syncBuiltinESMExports()
  }
  assert.deepEqual(untimed, [])
  assert.ok(!isBlockedOnDisk(disk.timer.words))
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

test('The timeline has slow calls, also before they end, but not the time in which the thread was busy', (t) => {
  let nowMs = 0
  t.mock.method(performance, 'now', () => nowMs)
  t.mock.timers.enable({ apis: ['setInterval'] })
  const timeline = new DiskTimeline()
  const timer = new DiskTimer(undefined, timeline)
  const pass = (ticks: number): void => {
    for (let tick = 0; tick < ticks; tick++) {
      nowMs += 50
      t.mock.timers.tick(50)
    }
  }
  const markedMsDuring = (act: () => void): number => {
    pass(20)
    const fromMs = monotonicMsAt(nowMs) - 100
    act()
    return overlapMs(timeline.periods(fromMs, fromMs + 5000), fromMs, fromMs + 5000)
  }
  const blocking = (ms: number) => () => {
    timer.beginBlocking()
    nowMs += ms
    timer.endBlocking()
  }
  const onPool = (wait: () => void) => () => {
    const [startMs, call] = [nowMs, timer.begin(200, nowMs)]
    wait()
    timer.end(call, startMs, nowMs)
  }
  assert.deepEqual([blocking(9), blocking(300)].map(markedMsDuring), [0, 300])
  assert.equal(markedMsDuring(onPool(() => pass(6))), 300)
  assert.equal(markedMsDuring(onPool(() => (nowMs += 30))), 30)
  assert.equal(markedMsDuring(onPool(() => (nowMs += 300))), 60)
  const read = (): void => {
    const call = timer.begin(Number.POSITIVE_INFINITY, Number.NaN)
    pass(6)
    timer.end(call)
  }
  assert.equal(markedMsDuring(read), 250)
  const hang = (): void => {
    timer.beginBlocking()
    markBlockingCall(timer.words, timeline, monotonicMsAt(nowMs + 2000))
  }
  assert.ok(Math.abs(markedMsDuring(hang) - 2000) <= 10)
})

test('A large sync counts by its time per 512 KiB, so that large values make no disk look slow', async (t) => {
  let nowMs = 0
  t.mock.method(realTime, 'now', () => nowMs)
  const disk = new HostDisk(temporaryDirectory(t), { maySyncInline: false })
  const file = disk.createNow('log')
  const measured: (number | undefined)[] = []
  for (const kibibytes of [1, 512, 4096]) {
    file.writeNow(new Uint8Array(1024 * kibibytes), 0, 1024 * kibibytes, 0)
    const synced = new Promise((resolve) => file.sync(resolve))
    nowMs += 40
    await synced
    measured.push(takeSyncTimes([disk.timer.words]).syncMs)
  }
  file.close()
  assert.deepEqual(measured, [40, 40, 5])
})

test('takeSyncTimes: returns the mean and the shortest sync of all timers, and begins anew', () => {
  const [a, b, idle] = [new DiskTimer(), new DiskTimer(), new DiskTimer()]
  const take = () => takeSyncTimes([a.words, b.words, idle.words])
  for (const durationMs of [30, 2, 40]) a.recordSync(durationMs)
  b.recordSync(8)
  assert.deepEqual(take(), { syncMs: 20, shortestSyncMs: 2 })
  assert.deepEqual(take(), { syncMs: undefined, shortestSyncMs: undefined })
  a.recordSync(50)
  assert.deepEqual(take(), { syncMs: 50, shortestSyncMs: 50 })
})
