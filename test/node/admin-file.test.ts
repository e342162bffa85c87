import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import type { SunwiseError } from '../../src/base/errors.ts'
import { readAdminFile } from '../../src/node/admin-file.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'

const path = join(temporaryDirectory(), 'admin')

test('readAdminFile() splits the line at its first colon', async () => {
  writeFileSync(path, '\ufeffroot:open: sesame\r\n')
  assert.deepEqual(await readAdminFile(path), { name: 'root', password: 'open: sesame' })
})

test('readAdminFile() refuses other files, and does not quote them', async () => {
  for (const content of [
    '',
    'root: sesame-sesame',
    'root:sesame-sesame \n',
    'sesame-sesame',
    'sesame sesame:x',
    'root:sesame',
    'a:sesame-one\nb:sesame-two\n',
  ]) {
    writeFileSync(path, content)
    await assert.rejects(readAdminFile(path), ({ code, message }: SunwiseError) => {
      assert.doesNotMatch(message, /sesame/)
      return code === 'BAD_CONFIG' && message.includes(path)
    })
  }
  await assert.rejects(readAdminFile(`${path}-missing`), { code: 'BAD_CONFIG' })
})
