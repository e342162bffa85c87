import assert from 'node:assert/strict'
import { once } from 'node:events'
import {
  existsSync,
  linkSync,
  mkdirSync,
  readdirSync,
  readlinkSync,
  realpathSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { createServer, Server } from 'node:net'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import {
  acquireDirectoryLock,
  type DirectoryLock,
  holderOf,
  shortPathOf,
} from '../../../src/node/data-directory/directory-lock.ts'
import { isPinned } from '../../../src/os/disk/pinned-directory.ts'
import { hasCode } from '../../support/errors.ts'
import { lacksFile } from '../../support/facilities.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { TestProcess } from '../../support/test-process.ts'
import { within } from '../../support/wait.ts'
import { scale } from '../../tier.ts'

/** A competing process; see directory-lock-peer.ts. */
class Peer extends TestProcess {
  constructor(t: TestContext, directory: string) {
    super([process.execPath, join(import.meta.dirname, 'directory-lock-peer.ts'), directory], { stdio: 'pipe' })
    t.after(() => this.kill())
  }

  async request(line: string): Promise<string> {
    this.child.stdin!.write(`${line}\n`)
    return String(await within(`another process responds "${line}"`, this.nextLine(), this.waiting()))
  }
}

test('acquireDirectoryLock() refuses a second lock in one process until the first is released', async (t) => {
  const directory = temporaryDirectory(t)
  const lock = await acquireDirectoryLock(directory)
  await assert.rejects(
    acquireDirectoryLock(directory),
    hasCode('DIRECTORY_LOCKED', new RegExp(`this process \\(${process.pid}\\)`)),
  )
  assert.equal(await holderOf(directory), String(process.pid))
  await lock.release()
  await lock.release()
  assert.equal(await holderOf(directory), undefined)
  const again = await acquireDirectoryLock(directory)
  // Releasing an old lock again does not affect its successor.
  await lock.release()
  assert.equal(await holderOf(directory), String(process.pid))
  await again.release()
})

test('a lock is invalid once its file is gone, even if a new lock replaced it', async (t) => {
  const directory = temporaryDirectory(t)
  const first = await acquireDirectoryLock(directory)
  assert.equal(isPinned(first.directory), true)
  for (const name of readdirSync(directory)) rmSync(join(directory, name))
  assert.equal(isPinned(first.directory), false)
  const second = await acquireDirectoryLock(directory)
  assert.deepEqual([isPinned(first.directory), isPinned(second.directory)], [false, true])
  await Promise.all([first.release(), second.release()])
})

test('acquireDirectoryLock() reports the process that holds the directory', async (t) => {
  const directory = temporaryDirectory(t)
  const peer = new Peer(t, directory)
  assert.equal(await peer.request('take'), 'held')
  await assert.rejects(acquireDirectoryLock(directory), hasCode('DIRECTORY_LOCKED', new RegExp(`process ${peer.pid};`)))
  assert.equal(await holderOf(directory), String(peer.pid))
  assert.equal(await peer.request('release'), 'released')
  await (await acquireDirectoryLock(directory)).release()
})

test('acquireDirectoryLock() takes over from a process that was killed (slow)', async (t) => {
  const directory = temporaryDirectory(t)
  for (let round = 0; round < 2; round++) {
    const peer = new Peer(t, directory)
    assert.equal(await peer.request('take'), 'held')
    await peer.kill()
    assert.equal(await holderOf(directory), undefined)
    const lock = await acquireDirectoryLock(directory)
    await lock.release()
  }
})

test('acquireDirectoryLock() treats a suspended process as the holder (slow)', async (t) => {
  const directory = temporaryDirectory(t)
  const peer = new Peer(t, directory)
  assert.equal(await peer.request('take'), 'held')
  peer.signal('SIGSTOP')
  await assert.rejects(acquireDirectoryLock(directory), hasCode('DIRECTORY_LOCKED', /another process/))
  peer.signal('SIGCONT')
})

test('acquireDirectoryLock(): exactly one of many concurrent calls in a process succeeds (slow)', async (t) => {
  const directory = temporaryDirectory(t)
  for (let round = 0; round < 20 * scale; round++) {
    const tries = await Promise.allSettled(Array.from({ length: 8 }, () => acquireDirectoryLock(directory)))
    const held: DirectoryLock[] = []
    for (const result of tries) {
      if (result.status === 'fulfilled') held.push(result.value)
      else assert.equal((result.reason as SunwiseError).code, 'DIRECTORY_LOCKED')
    }
    assert.equal(held.length, 1, `round ${round}`)
    await held[0]!.release()
  }
  assert.ok(readdirSync(directory).length <= 2, readdirSync(directory).join())
})

test('acquireDirectoryLock(): exactly one of many processes takes over from a dead holder (slow)', {
  timeout: 60_000,
}, async (t) => {
  const directory = temporaryDirectory(t)
  const peers = Array.from({ length: 4 }, () => new Peer(t, directory))
  await Promise.all(peers.map((peer) => peer.request('ready')))
  let holder: Peer | undefined
  for (let round = 0; round < 6 * scale; round++) {
    const responses = await Promise.all(peers.map((peer) => (peer === holder ? 'holder' : peer.request('take'))))
    const winners = peers.filter((_, index) => responses[index] === 'held')
    assert.equal(winners.length, 1, `round ${round}: ${responses.join(', ')}`)
    for (const response of responses) assert.match(response, /^(held|DIRECTORY_LOCKED .*)$/)
    // In every other round the winner dies while it holds the lock, and a new process replaces it.
    const winner = winners[0]!
    if (round % 2 === 0) {
      await winner.kill()
      const fresh = new Peer(t, directory)
      await fresh.request('ready')
      peers[peers.indexOf(winner)] = fresh
    } else await winner.request('release')
  }
})

test('acquireDirectoryLock() withdraws if another process took the lock during its check', async (t) => {
  let withdrawn = 0
  for (let iterations = 0; iterations < 12; iterations++) {
    const directory = temporaryDirectory(t)
    // A plain file refuses connections like a dead socket does.
    writeFileSync(join(directory, 'lock.5'), '')
    const other = createServer((socket) => socket.end('4711')).listen(join(directory, 'other'))
    t.after(() => other.close())
    await once(other, 'listening')
    const taking = acquireDirectoryLock(directory).then(
      (lock) => lock,
      (error: unknown) => error,
    )
    for (let iteration = 0; iteration < iterations; iteration++)
      await new Promise((resolve) => process.nextTick(resolve))
    // Simulates a pause of this process: lock 6 came and went, lock 7 is held, and the cleanup
    // removed the others.
    const isInTime = !existsSync(join(directory, 'lock.6'))
    if (isInTime) {
      linkSync(join(directory, 'other'), join(directory, 'lock.7'))
      rmSync(join(directory, 'lock.5'))
    }
    const result = await taking
    if (isInTime) {
      assert.ok(hasCode('DIRECTORY_LOCKED', /process 4711/)(result), `after ${iterations} iterations`)
      assert.deepEqual(readdirSync(directory).sort(), ['lock.7', 'other'])
      withdrawn++
    } else await (result as DirectoryLock).release()
  }
  assert.ok(withdrawn >= 1)
})

test('acquireDirectoryLock() removes old lock files and those of interrupted attempts', async (t) => {
  const directory = temporaryDirectory(t)
  writeFileSync(join(directory, 'lock.new.1.abandoned'), '')
  writeFileSync(join(directory, 'lockfile'), '')
  for (let round = 0; round < 5; round++) await (await acquireDirectoryLock(directory)).release()
  assert.deepEqual(readdirSync(directory).sort(), ['lock.4', 'lock.5', 'lockfile'])
})

test('acquireDirectoryLock() works with paths that are too long for a socket address', async (t) => {
  const directory = join(temporaryDirectory(t), 'x'.repeat(150), 'é'.repeat(50))
  mkdirSync(directory, { recursive: true })
  const lock = await acquireDirectoryLock(directory)
  assert.deepEqual(readdirSync(directory), ['lock.1'])
  await assert.rejects(acquireDirectoryLock(directory), hasCode('DIRECTORY_LOCKED', /this process/))
  assert.equal(await holderOf(directory), String(process.pid))
  await lock.release()
  assert.equal(await holderOf(directory), undefined)
})

test('shortPathOf() uses a link in the temporary directory if descriptors have no paths', async (t) => {
  const directory = join(temporaryDirectory(t), 'y'.repeat(150))
  mkdirSync(directory)
  const path = shortPathOf(directory, '/there/is/no/such/directory')
  assert.equal(readlinkSync(path.directory), directory)
  const server = createServer().listen(join(path.directory, 'socket'))
  await once(server, 'listening')
  assert.deepEqual(readdirSync(directory), ['socket'])
  server.close()
  path[Symbol.dispose]()
  assert.throws(() => readlinkSync(path.directory), /ENOENT/)
  const short = shortPathOf('/tmp')
  assert.equal(short.directory, '/tmp')
  short[Symbol.dispose]()
})

test('shortPathOf() uses the path of a descriptor where there is one', { skip: lacksFile('/proc/self/fd') }, (t) => {
  const directory = join(temporaryDirectory(t), 'y'.repeat(150))
  mkdirSync(directory)
  using path = shortPathOf(directory)
  assert.match(path.directory, /^\/proc\//)
  assert.equal(realpathSync(path.directory), directory)
})

test('acquireDirectoryLock() fails with DIRECTORY_UNUSABLE if no socket can be created', async (t) => {
  const directory = temporaryDirectory(t)
  const file = join(directory, 'file')
  writeFileSync(file, '')
  for (const wrong of [join(directory, 'missing'), file, join(directory, 'm'.repeat(200))]) {
    await assert.rejects(acquireDirectoryLock(wrong), (error: unknown) => {
      assert.ok(error instanceof SunwiseError)
      assert.equal(error.code, 'DIRECTORY_UNUSABLE')
      assert.ok(error.message.includes(wrong))
      assert.ok(error.cause !== undefined)
      return true
    })
  }
  assert.equal(await holderOf(join(directory, 'missing')), undefined)
})

test('acquireDirectoryLock() suggests a remedy for a read-only file system', async (t) => {
  t.mock.method(Server.prototype, 'listen', function (this: Server) {
    setImmediate(() => this.emit('error', Object.assign(new Error('listen EROFS'), { code: 'EROFS' })))
    return this
  })
  await assert.rejects(acquireDirectoryLock(temporaryDirectory(t)), {
    code: 'DIRECTORY_UNUSABLE',
    message: /read-only file system; mount it writable, or copy it elsewhere/,
  })
})

test('acquireDirectoryLock() reports an unknown holder if the listener responds with garbage', async (t) => {
  for (const response of ['<script>', '']) {
    const directory = temporaryDirectory(t)
    const server = createServer((socket) => socket.end(response)).listen(join(directory, 'lock.1'))
    t.after(() => server.close())
    await once(server, 'listening')
    await assert.rejects(acquireDirectoryLock(directory), hasCode('DIRECTORY_LOCKED', /another process/))
    assert.equal(await holderOf(directory), 'unknown')
  }
})

test('a held lock does not keep the process alive (slow)', async (t) => {
  const directory = temporaryDirectory(t)
  const peer = new Peer(t, directory)
  assert.equal(await peer.request('take'), 'held')
  peer.child.stdin!.end()
  const { code } = await peer.end()
  assert.equal(code, 0)
})
