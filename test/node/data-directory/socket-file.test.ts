import assert from 'node:assert/strict'
import { once } from 'node:events'
import { statSync } from 'node:fs'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { test } from 'node:test'
import { listenAtName } from '../../../src/node/data-directory/socket-file.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'

test('Only its owner can connect to a socket in the data directory, whatever the umask', async (t) => {
  const directory = temporaryDirectory(t)
  const umask = process.umask(0)
  t.after(() => process.umask(umask))
  await using server = createServer()
  await listenAtName(directory, 'api', (path) => once(server.listen(path), 'listening'))
  assert.equal(statSync(join(directory, 'api')).mode & 0o777, 0o600)
})
