import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { chmodSync, chownSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { accessError, checkAccess } from '../../../src/node/data-directory/directory-access.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'

const isRoot = process.getuid?.() === 0
const nobody = 65_534

/** A directory that other users can reach. */
function rootFor(t: TestContext): string {
  const root = temporaryDirectory(t)
  chmodSync(root, 0o755)
  return root
}

/** Creates a data directory that belongs to the peer's user. */
function dataDirectory(root: string, name: string): string {
  const directory = join(root, name)
  for (const path of ['catalog/data.mdb', 'log/1/0/00001.wal', 'tables/1.sst', 'reserve', 'lock.1', 'lost+found/x']) {
    mkdirSync(join(directory, dirname(path)), { recursive: true })
    writeFileSync(join(directory, path), '')
  }
  if (isRoot) {
    const entries = readdirSync(directory, { recursive: true, encoding: 'utf8' })
    for (const path of ['', ...entries]) chownSync(join(directory, path), nobody, nobody)
  }
  return directory
}

/**
 * Makes a path inaccessible to the peer's user: by owner and mode, as a first start by root does.
 * Without root privileges, by mode only.
 */
function takeAway(path: string): void {
  if (isRoot) chownSync(path, 0, 0)
  chmodSync(path, 0)
}

function runPeer(
  opening: string,
  directories: readonly string[],
): { readonly code: string; readonly message: string }[] {
  const peer = join(import.meta.dirname, 'directory-access-peer.ts')
  const { stdout, stderr } = spawnSync(process.execPath, [peer, opening, ...directories], {
    encoding: 'utf8',
    timeout: 60_000,
  })
  const responses = stdout.trim().split('\n')
  assert.equal(responses.length, directories.length, stderr)
  return responses.map((line) => JSON.parse(line) as { code: string; message: string })
}

test('makeDirectory() reports the first inaccessible path and how to fix it (slow)', { timeout: 90_000 }, (t) => {
  const root = rootFor(t)
  const paths = ['', 'catalog', 'catalog/data.mdb', 'lock.1', 'log/1', 'log/1/0/00001.wal', 'tables/1.sst', 'reserve']
  const refused = paths.map((path, index) => join(dataDirectory(root, `data-${index}`), path))
  for (const path of refused) takeAway(path)
  const directories = refused.map((_, index) => join(root, `data-${index}`))
  const closed = join(root, 'closed')
  mkdirSync(closed)
  takeAway(closed)
  const whole = dataDirectory(root, 'whole')
  const foreign = join(whole, 'lost+found')
  takeAway(foreign)
  const responses = runPeer('makeDirectory', [...directories, join(closed, 'new'), whole])
  // Without root privileges, the cleanup could not remove them.
  for (const path of [closed, foreign, ...refused]) chmodSync(path, 0o700)
  for (const [index, path] of [...refused, closed].entries()) {
    const { code, message } = responses[index]!
    assert.equal(code, 'DIRECTORY_UNUSABLE', message)
    assert.ok(message.includes(`"${path.replace(/\/$/, '')}"`), message)
    assert.match(message, isRoot ? /belongs to root .*(chown -R|give .* access)/ : /chmod -R/)
  }
  assert.equal(responses.at(-1)!.code, 'OK', responses.at(-1)!.message)
})

test('a lock of another user is reported as inaccessible, not as in use (slow)', { timeout: 90_000 }, (t) => {
  const directory = dataDirectory(rootFor(t), 'data')
  takeAway(join(directory, 'lock.1'))
  for (const opening of ['holderOf', 'pinFiles']) {
    const [response] = runPeer(opening, [directory])
    assert.equal(response!.code, 'DIRECTORY_UNUSABLE')
    assert.ok(response!.message.includes(join(directory, 'lock.1')), response!.message)
  }
})

test('accessError() reports the owner of the path and the user of this process', (t) => {
  const directory = join(rootFor(t), 'data')
  mkdirSync(join(directory, 'log'), { recursive: true })
  const refused = Object.assign(new Error('EACCES: permission denied'), { code: 'EACCES' })
  t.mock.method(process as { getuid: () => number }, 'getuid', () => 123_456)
  assert.match(
    accessError(directory, join(directory, 'log'), refused).message,
    /log" belongs to .* \(mode 755\), and this process runs as 123456; run as root: chown -R 123456 \//,
  )
  checkAccess(directory)
})
