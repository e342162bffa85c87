import assert from 'node:assert/strict'
import { readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import type { DiskFile } from '../../../src/env.ts'
import { diskError, HostDisk } from '../../../src/os/disk/disk.ts'
import { performance } from '../../../src/os/real-time.ts'
import { diskSuite, powerCutSuite } from '../../conformance/disk-suite.ts'
import { lacksFailingSync, lacksFile, lacksProgram } from '../../support/facilities.ts'
import { fileSystems, LoopDisks, lacksLoopDisks } from '../../support/loop-disks.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'

/** Opens special files of Linux on which an operation always fails, or returns why it cannot. */
function brokenFile(what: 'space' | 'write' | 'sync'): DiskFile | string {
  if (what === 'space') return lacksFile('/dev/full') || new HostDisk('/dev').openNow('full')
  if (what === 'sync') return lacksFailingSync() || new HostDisk('/dev').openNow('null')
  return lacksFile('/proc/self/oom_score_adj') || new HostDisk('/proc/self').openNow('oom_score_adj')
}

diskSuite('HostDisk', (t) => {
  const directory = temporaryDirectory(t)
  return {
    disk: new HostDisk(directory),
    restart: () => new HostDisk(directory),
    broken: brokenFile,
    full: () => lacksFile('/dev/full') || new HostDisk('/dev'),
  }
})

for (const fileSystem of fileSystems) {
  const makeDisk = async (t: TestContext) => {
    const disks = await LoopDisks.create(fileSystem, ['disk'])
    t.after(() => disks[Symbol.asyncDispose]())
    const directory = disks.outsidePathOf('disk')
    const powerCut = async (): Promise<HostDisk> => {
      disks.cutPower()
      await disks.restorePower()
      return new HostDisk(directory)
    }
    return { disk: new HostDisk(directory), powerCut }
  }
  powerCutSuite(`HostDisk on ${fileSystem}`, makeDisk, { mark: ' (slow)', skip: lacksLoopDisks() })
}

test('HostDisk creates files and directories that other users cannot access', (t) => {
  const directory = temporaryDirectory(t)
  const disk = new HostDisk(directory)
  disk.makeDirectoryNow('d')
  disk.createNow('d/a').close()
  assert.equal(statSync(join(directory, 'd')).mode & 0o077, 0)
  assert.equal(statSync(join(directory, 'd/a')).mode & 0o077, 0)
})

test('HostDisk: a sync on the thread pool works like an inline one and allows writes meanwhile', async (t) => {
  const directory = temporaryDirectory(t)
  const disk = new HostDisk(directory)
  disk.syncMs = 50
  const file = disk.createNow('a')
  file.writeNow(new Uint8Array([1]), 0, 1, 0)
  let isBack = false
  const synced = new Promise<SunwiseError | undefined>((resolve) => {
    file.sync((error) => {
      isBack = true
      resolve(error)
    })
  })
  assert.equal(isBack, false, 'The callback is asynchronous')
  file.writeNow(new Uint8Array([2]), 0, 1, 1)
  file.close()
  assert.equal(await synced, undefined)
  assert.deepEqual([...readFileSync(join(directory, 'a'))], [1, 2])
})

test('HostDisk: a failed sync on the thread pool is final and fails concurrent syncs', {
  skip: lacksFailingSync(),
}, async () => {
  const disk = new HostDisk('/dev')
  disk.syncMs = 50
  const file = disk.openNow('null')
  const results = await Promise.all(
    [1, 2].map(() => new Promise<SunwiseError | undefined>((resolve) => file.sync(resolve))),
  )
  for (const error of results) assert.equal(error?.code, 'DISK_FAILED')
  assert.throws(() => file.writeNow(new Uint8Array(1), 0, 1, 0), { code: 'DISK_FAILED' })
  file.close()
})

test('HostDisk.create() releases the disk space after an error', { skip: lacksProgram('bash') }, async (t) => {
  // /dev/full accepts no data. To show that the file is truncated again, another process runs with
  // a limit on the size of files.
  const { spawnSync } = await import('node:child_process')
  const directory = temporaryDirectory(t)
  const script = `
    process.on('SIGXFSZ', () => {})
    const { HostDisk } = await import(${JSON.stringify(join(import.meta.dirname, '../../../src/os/disk/disk.ts'))})
    const disk = new HostDisk(${JSON.stringify(directory)})
    const file = disk.createNow('a')
    file.writeNow(new Uint8Array(1000).fill(1), 0, 1000, 0)
    const bytes = 4 * 1024 * 1024
    disk.create('a', bytes, (error) => {
      console.log(error?.code, file.sizeNow())
      try {
        file.writeNow(new Uint8Array(bytes), 0, bytes, 0)
      } catch (cause) {
        console.log(cause.code)
      }
    })`
  const limited = ['-c', 'ulimit -f 2048 && exec "$0" "$@"', process.execPath, '--input-type=module', '-e', script]
  const { stdout, stderr } = spawnSync('bash', limited, { encoding: 'utf8' })
  assert.deepEqual(stdout.trim().split('\n'), ['DISK_FAILED 1000', 'DISK_FAILED'], stderr)
})

test('HostDisk.create() prepares a file so that a small write makes little of it dirty', {
  skip: lacksFile('/proc/thread-self/io'),
}, async (t) => {
  const disk = new HostDisk(temporaryDirectory(t))
  const bytes = 4 * 1024 * 1024 + 100
  const file = await new Promise<DiskFile>((resolve, reject) =>
    disk.create('a', bytes, (error, created) => (created ? resolve(created) : reject(error))),
  )
  t.after(() => file.close())
  assert.equal(file.sizeNow(), bytes)
  const dirtied = (): number => Number(/^write_bytes: (\d+)/m.exec(readFileSync('/proc/thread-self/io', 'utf8'))![1])
  const before = dirtied()
  file.writeNow(new Uint8Array(100), 0, 100, 3 * 1024 * 1024)
  // Some systems have pages of 64 KiB.
  assert.ok(dirtied() - before <= 128 * 1024, `${dirtied() - before} bytes are dirty`)
})

test('diskError() names the operation and path, keeps the cause and marks temporary errors', () => {
  const system = (code: string): Error => Object.assign(new Error(`${code}: it failed`), { code })
  for (const code of ['ENOSPC', 'EDQUOT']) {
    const error = diskError('write', 'log/1', system(code))
    assert.ok(error instanceof SunwiseError)
    assert.deepEqual([error.code, error.outcome], ['DISK_FULL', 'none'])
    assert.ok(error.message.startsWith('Cannot write "log/1": ') && error.message.includes(code))
    assert.equal((error.cause as NodeJS.ErrnoException).code, code)
  }
  for (const code of ['EMFILE', 'ENFILE']) {
    const { code: found, outcome, message } = diskError('create', 'log/1', system(code))
    assert.deepEqual([found, outcome], ['OVERLOADED', 'none'])
    assert.match(message, /^Cannot create "log\/1": .*ulimit -n/)
  }
  for (const cause of [system('EIO'), system('EROFS'), new Error('odd'), 'text']) {
    const error = diskError('sync', 'a', cause)
    assert.deepEqual([error.code, error.outcome, error.cause], ['DISK_FAILED', 'unknown', cause])
    assert.ok(error.message.startsWith('Cannot sync "a": '))
  }
})

test('HostDisk syncs inline while syncs are fast on average, and follows the disk in both directions', async (t) => {
  const disk = new HostDisk(temporaryDirectory(t))
  const file = disk.createNow('a')
  t.after(() => file.close())
  let [nowMs, stepMs] = [0, 0]
  t.mock.method(performance, 'now', () => (nowMs += stepMs))
  /** Returns how many of the syncs ran inline. Each reading of the clock advances it by `durationMs`. */
  const inlineOf = async (syncs: number, durationMs: number): Promise<number> => {
    stepMs = durationMs
    let inline = 0
    for (let sync = 0; sync < syncs; sync++) {
      const { promise, resolve } = Promise.withResolvers<void>()
      let isInline = true
      file.sync(() => {
        if (isInline) inline++
        resolve()
      })
      isInline = false
      await promise
    }
    return inline
  }
  assert.equal((await inlineOf(20, 0.1)) + (await inlineOf(2, 5)) + (await inlineOf(20, 0.1)), 42)
  await inlineOf(50, 10)
  assert.equal(await inlineOf(20, 10), 0)
  await inlineOf(150, 0.1)
  assert.equal(await inlineOf(20, 0.1), 20)
})
