import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { closeSync, fsyncSync, openSync, readSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { deviceBytesRead } from '../../../src/os/disk/device-reads.ts'
import { lacksFile } from '../../support/facilities.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'

test('deviceBytesRead() counts device reads but not page cache hits', {
  skip: lacksFile('/proc/thread-self/io'),
}, (t) => {
  const directory = temporaryDirectory(t)
  const path = join(directory, 'file')
  const bytes = new Uint8Array(1024 * 1024)
  const descriptor = openSync(path, 'w+')
  try {
    writeSync(descriptor, bytes)
    fsyncSync(descriptor)
    const before = deviceBytesRead()!
    for (let read = 0; read < 20; read++) readSync(descriptor, bytes, 0, bytes.length, 0)
    assert.equal(deviceBytesRead(), before, 'Recently written bytes are read from the page cache')
    execFileSync('dd', [`if=${path}`, 'iflag=nocache', 'count=0'], { stdio: 'ignore' })
    readSync(descriptor, bytes, 0, bytes.length, 0)
    const after = deviceBytesRead()!
    // A file system in memory has no device to read from.
    assert.ok(after === before || after >= before + bytes.length / 2, `${after - before} bytes`)
  } finally {
    closeSync(descriptor)
  }
})
