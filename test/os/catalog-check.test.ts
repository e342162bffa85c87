import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { HostCatalog } from '../../src/os/catalog.ts'
import { catalogDamageOf } from '../../src/os/catalog-check.ts'
import { DeviceDisk } from '../../src/os/disk/device-disk.ts'
import { settled } from '../../src/os/settled.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'

test('A wrong byte in a small or a large row is damage, unless the next read differs', async (t) => {
  const directory = join(temporaryDirectory(t), 'catalog')
  {
    await using catalog = await HostCatalog.open(directory)
    const rows = { small: 'a small value', large: `${'x'.repeat(20_000)}a large value` }
    const edits = Object.entries(rows).map(([key, text]) => ({ op: 'put', key, value: Buffer.from(text) }) as const)
    await settled((done) => catalog.commit(edits, done))
  }
  assert.equal(catalogDamageOf(directory), undefined)
  const path = join(directory, 'data.mdb')
  const intact = readFileSync(path)
  const withByte = (text: string, byte: number): Buffer =>
    Buffer.from(intact).fill(byte, intact.indexOf(text), intact.indexOf(text) + 1)
  for (const key of ['small', 'large']) {
    writeFileSync(path, withByte(`a ${key} value`, 0))
    assert.match(catalogDamageOf(directory)!.message, new RegExp(`checksum of row "${key}"`))
  }

  // Each read finds another state of the file, as if a node were committing.
  const { openNow } = DeviceDisk.prototype
  let tornReads = 3
  t.mock.method(DeviceDisk.prototype, 'openNow', function (this: DeviceDisk, name: string) {
    writeFileSync(path, tornReads > 0 ? withByte('a small value', tornReads--) : intact)
    return openNow.call(this, name)
  })
  assert.equal(catalogDamageOf(directory), undefined)
  tornReads = 50
  assert.throws(() => catalogDamageOf(directory), { code: 'NOT_READY' })
})
