import assert from 'node:assert/strict'
import { readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { SunwiseError } from '../../src/base/errors.ts'
import type { DiskFile } from '../../src/env.ts'
import { diskError, HostDisk } from '../../src/os/disk.ts'
import { InlineSyncPolicy } from '../../src/os/inline-sync-policy.ts'
import { diskSuite } from '../conformance/disk-suite.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'

const isLinux = process.platform === 'linux'

/** Opens special files of Linux on which an operation always fails. */
function brokenFile(what: 'space' | 'write' | 'sync'): DiskFile | undefined {
  if (!isLinux) return undefined
  if (what === 'space') return new HostDisk('/dev').openNow('full')
  if (what === 'write') return new HostDisk('/proc/self').openNow('oom_score_adj')
  return new HostDisk('/dev').openNow('null')
}

diskSuite('HostDisk', (t) => {
  const directory = temporaryDirectory(t)
  return {
    disk: new HostDisk(directory),
    restart: () => new HostDisk(directory),
    broken: brokenFile,
    full: () => (isLinux ? new HostDisk('/dev') : undefined),
  }
})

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
  for (let sync = 0; sync < 2; sync++) disk.syncPolicy.add(50, true)
  assert.equal(disk.syncPolicy.isInline, false)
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
  skip: !isLinux,
}, async () => {
  const disk = new HostDisk('/dev')
  for (let sync = 0; sync < 2; sync++) disk.syncPolicy.add(50, true)
  const file = disk.openNow('null')
  const results = await Promise.all(
    [1, 2].map(() => new Promise<SunwiseError | undefined>((resolve) => file.sync(resolve))),
  )
  for (const error of results) assert.equal(error?.code, 'DISK_FAILED')
  assert.throws(() => file.writeNow(new Uint8Array(1), 0, 1, 0), { code: 'DISK_FAILED' })
  file.close()
})

test('HostDisk.create() releases the disk space after an error', { skip: !isLinux }, async (t) => {
  // /dev/full accepts no data. To show that the file is truncated again, another process runs with
  // a limit on the size of files.
  const { spawnSync } = await import('node:child_process')
  const directory = temporaryDirectory(t)
  const script = `
    process.on('SIGXFSZ', () => {})
    const { HostDisk } = await import(${JSON.stringify(join(import.meta.dirname, '../../src/os/disk.ts'))})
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

test('InlineSyncPolicy stays inline while at most one of the last 128 syncs took 1 ms or more', () => {
  const syncPolicy = new InlineSyncPolicy()
  for (let sync = 0; sync < 1000; sync++) {
    syncPolicy.add(sync % 128 === 5 ? 40 : 0.15, true)
    assert.equal(syncPolicy.isInline, true, `after ${sync} syncs`)
  }
  syncPolicy.add(1, true)
  assert.equal(syncPolicy.isInline, false)
})

test('InlineSyncPolicy leaves inline mode at the second slow sync, even after few syncs', () => {
  const syncPolicy = new InlineSyncPolicy()
  syncPolicy.add(3, true)
  assert.equal(syncPolicy.isInline, true)
  syncPolicy.add(0.2, true)
  syncPolicy.add(3, true)
  assert.equal(syncPolicy.isInline, false)
})

/** Returns a policy that slow syncs have just moved to the thread pool. */
function pooledPolicy(): InlineSyncPolicy {
  const syncPolicy = new InlineSyncPolicy()
  for (let sync = 0; sync < 2; sync++) syncPolicy.add(9, true)
  assert.equal(syncPolicy.isInline, false)
  return syncPolicy
}

/**
 * Adds pool syncs of one duration until the policy is inline again, at most `most`. Returns their
 * number.
 */
function syncsUntilInline(syncPolicy: InlineSyncPolicy, durationMs: number, most = 100_000): number {
  let syncs = 0
  for (; !syncPolicy.isInline && syncs < most; syncs++) syncPolicy.add(durationMs, false)
  return syncs
}

test('InlineSyncPolicy returns to inline mode when enough pool syncs are fast, even on a busy processor', () => {
  assert.equal(syncsUntilInline(pooledPolicy(), 5, 50_000), 50_000, 'a slow device stays on the pool')
  assert.equal(syncsUntilInline(pooledPolicy(), 0.7), 256)
  const busy = pooledPolicy()
  for (let sync = 0; sync < 10_000 && !busy.isInline; sync++) busy.add(sync % 9 === 0 ? 0.3 : 4, false)
  assert.equal(busy.isInline, false, 'fourteen of 128 are fast')
  for (let sync = 0; sync < 16; sync++) busy.add(0.3, false)
  assert.equal(busy.isInline, true)
  // Syncs that started on the pool say nothing about inline syncs.
  for (let sync = 0; sync < 50; sync++) busy.add(5, false)
  assert.equal(busy.isInline, true)
})

test('InlineSyncPolicy backs off after each failed return to inline mode and resets after success', () => {
  const syncPolicy = pooledPolicy()
  const waits: number[] = []
  for (let attempt = 0; attempt < 9; attempt++) {
    waits.push(syncsUntilInline(syncPolicy, 0.3))
    for (let sync = 0; sync < 2; sync++) syncPolicy.add(9, true)
  }
  assert.deepEqual(waits, [256, 512, 1024, 2048, 4096, 8192, 16_384, 16_384, 16_384])
  syncsUntilInline(syncPolicy, 0.3)
  for (let sync = 0; sync < 1024; sync++) syncPolicy.add(0.2, true)
  for (let sync = 0; sync < 2; sync++) syncPolicy.add(9, true)
  assert.equal(syncsUntilInline(syncPolicy, 0.3), 128)
})
