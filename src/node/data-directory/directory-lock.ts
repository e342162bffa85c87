/**
 * The lock of a data directory. Node has no flock, so the holder listens on a Unix socket in the
 * directory instead. The kernel closes the socket however the process ends. A socket that refuses
 * connections therefore has no owner.
 *
 * The sockets are named `lock.N`. The process that listens on the highest number holds the lock. A
 * process takes it in these steps:
 *
 * 1. List the directory and connect to the highest name. Fail if a process listens there.
 * 2. Link this process's listening socket to the next number. `link` succeeds for only one process.
 * 3. List again. Withdraw if there is a higher number now.
 *
 * The holder removes lower names, except the one just below its own. A release closes the socket
 * and leaves the name.
 *
 * Two processes cannot hold the lock, because:
 *
 * - The highest number never decreases: no process removes the highest name.
 * - A socket listens before it gets its name. So a name is dead only after its process has released
 *   the lock or exited.
 * - Once a process has verified that its number is the highest, every later one finds it listening.
 *   A process takes a number only after it has found the number below dead.
 *
 * A single fixed name, removed when dead, would not be safe. Another process could take it between
 * the check and the removal.
 *
 * The lock does not work between machines that share the directory over a network file system. Each
 * sees the other's socket as dead.
 */

import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import {
  chmodSync,
  closeSync,
  existsSync,
  linkSync,
  mkdtempSync,
  constants as modes,
  openSync,
  readdirSync,
  rmSync,
  symlinkSync,
} from 'node:fs'
import { createConnection, createServer, type Server, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join, resolve as resolvePath } from 'node:path'
import { SunwiseError } from '../../base/errors.ts'
import { inheritOwner } from '../../os/disk/file-owner.ts'
import { type PinnedDirectory, pinDirectory } from '../../os/disk/pinned-directory.ts'
import { accessError } from './directory-access.ts'

const responseTimeoutMs = 2_000
const triesMax = 16
/**
 * Socket addresses hold 103 (macOS) or 107 (Linux) bytes. This leaves space for a slash and the
 * longest name, which is a new socket's with a process id of seven digits.
 */
const directoryBytesMax = 77
const namePattern = /^lock\.([1-9][0-9]{0,14})$/
const newNamePrefix = 'lock.new.'
/** Placeholder for a holder that does not report its process id. */
const unknownHolder = 'unknown'

export type DirectoryLock = {
  /** The locked directory. If its lock is removed, other processes can take it. */
  readonly directory: PinnedDirectory
  /** Releases the lock. A second call does nothing. */
  release(): Promise<void>
}

/**
 * Locks a directory against other processes, and against other callers in this process.
 *
 * Rejects with DIRECTORY_LOCKED, naming the holder's process, or with DIRECTORY_UNUSABLE if the
 * directory cannot hold a socket.
 */
export async function acquireDirectoryLock(directory: string): Promise<DirectoryLock> {
  const server = createServer()
  const responded = respondWithProcessId(server)
  let number: number
  try {
    using path = shortPathOf(directory)
    const newName = newSocketName()
    try {
      // In a worker of node:cluster, the primary would own the socket without `exclusive`.
      await once(server.listen({ path: join(path.directory, newName), exclusive: true }), 'listening')
      shareSocket(join(path.directory, newName))
      number = await takeNumber(directory, path.directory, newName)
      await removeOldNames(directory, path.directory, number)
    } finally {
      rmSync(join(path.directory, newName), { force: true })
    }
  } catch (error) {
    await closeServer(server, responded)
    if (error instanceof SunwiseError) throw error
    throw accessError(directory, directory, error)
  }
  server.unref()
  let released: Promise<void> | undefined
  return {
    directory: pinDirectory(resolvePath(directory), `lock.${number}`),
    release: () => {
      released ??= closeServer(server, responded)
      return released
    },
  }
}

/**
 * Returns the process id of a directory's holder as text, or `unknown` if the holder does not
 * report it. Undefined if there is no holder.
 */
export async function holderOf(directory: string): Promise<string | undefined> {
  if (!existsSync(directory)) return undefined
  using path = shortPathOf(directory)
  const highest = highestNumber(path.directory)
  return highest === 0 ? undefined : await probeHolder(directory, path.directory, `lock.${highest}`)
}

/** Links the socket `newName` to the next number and returns that number. */
async function takeNumber(directory: string, path: string, newName: string): Promise<number> {
  for (let tries = 0; tries < triesMax; tries++) {
    const highest = highestNumber(path)
    const holder = highest === 0 ? undefined : await probeHolder(directory, path, `lock.${highest}`)
    if (holder !== undefined) throw locked(directory, holder)
    const own = highest + 1
    if (!tryLink(join(path, newName), join(path, `lock.${own}`))) continue
    if (highestNumber(path) === own) return own
    // There is a higher number, so the first listing was outdated and this number had been used
    // before. It is not the highest, so it may be removed.
    rmSync(join(path, `lock.${own}`), { force: true })
  }
  throw locked(directory, unknownHolder)
}

/** Returns a unique name for a socket. The next holder of the lock removes it once it is dead. */
export function newSocketName(): string {
  return `${newNamePrefix}${process.pid}.${randomBytes(4).toString('hex')}`
}

/**
 * Lets the owner of the directory connect to a socket that another user leaves behind. Root does
 * not use chmod, which would follow a symbolic link that the owner put in the socket's place.
 */
function shareSocket(path: string): void {
  if (process.geteuid?.() === 0) return inheritOwner(path)
  try {
    chmodSync(path, 0o666)
  } catch {
    // The lock works without it. See `tryLink` for a socket that is gone.
  }
}

function locked(directory: string, holder: string): SunwiseError {
  const who = holder === unknownHolder ? 'another process' : `process ${holder}`
  const problem =
    holder === String(process.pid)
      ? `this process (${holder}). Close its store first. If a dev server reloads the module, keep one store: ` +
        'await (globalThis.sunwiseStore ??= open({ dir }))'
      : `${who}; stop that process first`
  return new SunwiseError('DIRECTORY_LOCKED', `The data directory "${directory}" is in use by ${problem}`)
}

/** Returns the highest number in use, or 0 if there is none. */
function highestNumber(path: string): number {
  let highest = 0
  for (const name of readdirSync(path)) highest = Math.max(highest, Number(namePattern.exec(name)?.[1] ?? 0))
  return highest
}

/**
 * Returns true if this call created the name. Returns false if the name existed, or if `existing`
 * is gone. A new holder removes sockets on which no process listens, and a socket looks like that
 * for a moment while it is created.
 */
function tryLink(existing: string, name: string): boolean {
  try {
    linkSync(existing, name)
    return true
  } catch (error) {
    if (error instanceof Error && 'code' in error && (error.code === 'EEXIST' || error.code === 'ENOENT')) return false
    throw error
  }
}

/**
 * Removes the names of earlier holders. Keeps the name just below this process's number. Thus a
 * process that lists the directory during two changes of holder still finds one of the names. Also
 * removes unnumbered sockets on which no process listens.
 */
async function removeOldNames(directory: string, path: string, own: number): Promise<void> {
  for (const name of readdirSync(path)) {
    const number = Number(namePattern.exec(name)?.[1] ?? own)
    const isOld = number < own - 1
    const isAbandoned = name.startsWith(newNamePrefix) && (await probeHolder(directory, path, name)) === undefined
    if (isOld || isAbandoned) rmSync(join(path, name), { force: true })
  }
}

/**
 * Returns the process id sent by the listener on socket `name`. Undefined if no process listens.
 * `path` is a short path to `directory`. Rejects with DIRECTORY_UNUSABLE if this process may not
 * connect.
 */
function probeHolder(directory: string, path: string, name: string): Promise<string | undefined> {
  return new Promise((resolve, reject) => {
    const socket = createConnection(join(path, name))
    let response = ''
    const finish = (result: string | undefined): void => {
      socket.destroy()
      resolve(result)
    }
    // A listener that is too busy to respond is still alive: the kernel has accepted the
    // connection.
    socket.setTimeout(responseTimeoutMs, () => finish(unknownHolder))
    socket.on('data', (bytes) => {
      response = (response + bytes.toString('latin1')).slice(0, 20)
    })
    socket.on('end', () => finish(/^[0-9]+$/.test(response) ? response : unknownHolder))
    socket.on('error', (error) => {
      const code = 'code' in error ? error.code : undefined
      if (code === 'EACCES' || code === 'EPERM') return reject(accessError(directory, join(directory, name), error))
      // Only these two codes mean that no process listens. EAGAIN means a live listener with a full
      // backlog.
      finish(code === 'ECONNREFUSED' || code === 'ENOENT' ? undefined : unknownHolder)
    })
  })
}

/** Responds to every connection with the process id. Returns the set of open connections. */
function respondWithProcessId(server: Server): Set<Socket> {
  const open = new Set<Socket>()
  server.on('connection', (socket) => {
    open.add(socket)
    socket.unref()
    socket.on('error', () => socket.destroy())
    socket.on('close', () => open.delete(socket))
    socket.setTimeout(responseTimeoutMs, () => socket.destroy())
    socket.end(String(process.pid))
  })
  return open
}

function closeServer(server: Server, open: ReadonlySet<Socket>): Promise<void> {
  return new Promise((resolve) => {
    server.close(() => resolve())
    for (const socket of open) socket.destroy()
  })
}

type ShortPath = Disposable & { readonly directory: string }

/**
 * Returns a path to the directory that is short enough for a socket address. It is needed only
 * while connecting or binding. A long path is replaced by that of an open descriptor (Linux), or by
 * a symbolic link in the system's temporary directory.
 */
export function shortPathOf(directory: string, descriptors: string = '/proc/self/fd'): ShortPath {
  if (Buffer.byteLength(directory) <= directoryBytesMax) return { directory, [Symbol.dispose]: () => {} }
  if (existsSync(descriptors)) {
    const descriptor = openSync(directory, modes.O_RDONLY | modes.O_DIRECTORY)
    return { directory: `${descriptors}/${descriptor}`, [Symbol.dispose]: () => closeSync(descriptor) }
  }
  // Below a long TMPDIR, the link itself would be too long.
  const fits = Buffer.byteLength(join(tmpdir(), 'sunwise-XXXXXX', 'd')) <= directoryBytesMax
  const parent = mkdtempSync(join(fits ? tmpdir() : '/tmp', 'sunwise-'))
  const link = join(parent, 'd')
  symlinkSync(resolvePath(directory), link)
  return { directory: link, [Symbol.dispose]: () => rmSync(parent, { recursive: true, force: true }) }
}
