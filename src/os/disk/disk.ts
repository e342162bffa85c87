/**
 * Implements `Disk` with node:fs, below one root directory.
 *
 * `writeNow` copies into the page cache and takes a few microseconds. A sync runs inline while
 * syncs are fast, and otherwise on the thread pool. `ReadScheduler` makes
 * that choice for `readHandle`. All other operations that wait for the device use the pool.
 *
 * Errors: no space or quota is DISK_FULL, no free file descriptor is OVERLOADED, everything else is
 * DISK_FAILED. The message has the path, and the cause is the system's error. After a failed sync,
 * or a failed write other than DISK_FULL, the file object refuses all further writes and syncs. The
 * reason is that kernels drop the pages of a failed write-back and report success the next time.
 *
 * A descriptor is closed only after its last pending operation. Its number may be reused at once,
 * and a late write would go to the wrong file.
 */
import {
  closeSync,
  fstatSync,
  ftruncateSync,
  constants as modes,
  open,
  openSync,
  read,
  readdirSync,
  readSync,
  rename,
  rmdir,
  rmdirSync,
  unlink,
  unlinkSync,
  write,
  writeSync,
} from 'node:fs'
import { dirname, join } from 'node:path'
import { assert } from '../../base/assert.ts'
import { reasonOf, SunwiseError } from '../../base/errors.ts'
import { StorageLimits } from '../../config.ts'
import type { Disk, DiskFile, Done, ReadDone } from '../../env.ts'
import { performance } from '../real-time.ts'
import { isDescriptorShortage } from '../resource-limits.ts'
import { DiskTimer } from './disk-timer.ts'
import { inheritOwner } from './file-owner.ts'
import { spaceOf } from './free-space.ts'
import { makeDirectories } from './make-directory.ts'
import { checkPinned, type PinnedDirectory } from './pinned-directory.ts'
import { ReadScheduler, type ScheduledRead } from './read-scheduler.ts'
import { fdatasync, fdatasyncSync, fsync, fsyncSync } from './syncs.ts'

/**
 * Zeros of one write of `zeroFill`. Linux caches a file in units as large as the writes that created
 * it, and a later write makes its whole unit dirty. After writes of 1 MiB, each sync of the log would
 * count as up to 1 MiB written.
 */
const zeros = new Uint8Array(16 * 1024)
/** These writes start together, because a busy thread takes long to react to the end of each. */
const zeroWritesAtOnce = 64
const fileMode = 0o600
const directoryMode = 0o700
/** All disks of a thread share one scheduler, because an inline read delays the reads of all of them. */
const readScheduler = new ReadScheduler(() => performance.now())

/** Converts a file system error to a coded error. */
export function diskError(action: string, path: string, error: unknown): SunwiseError {
  const code = codeOf(error)
  if (code === 'ENOSPC' || code === 'EDQUOT') {
    const message = `Cannot ${action} "${path}": no space is left (${code}); free some space. Deletes still work`
    return new SunwiseError('DISK_FULL', message, { outcome: 'none', cause: error })
  }
  if (isDescriptorShortage(error)) {
    const message = `Cannot ${action} "${path}": this process has no free file descriptor (${code}); close connections, or raise the limit (ulimit -n)`
    return new SunwiseError('OVERLOADED', message, { outcome: 'none', cause: error })
  }
  return new SunwiseError('DISK_FAILED', `Cannot ${action} "${path}": ${reasonOf(error)}`, { cause: error })
}

/**
 * Returns the error of a sync or a close. DISK_FULL becomes DISK_FAILED here: accepted data has
 * been lost, so a retry cannot help.
 */
function final(error: SunwiseError): SunwiseError {
  return error.code === 'DISK_FULL' ? new SunwiseError('DISK_FAILED', error.message, { cause: error.cause }) : error
}

function codeOf(error: unknown): string | undefined {
  return error instanceof Error && 'code' in error ? String(error.code) : undefined
}

export type HostDiskOptions = {
  /** Times the writes and syncs. */
  readonly timer?: DiskTimer
  /** False for a thread that must stay responsive when a sync hangs. Default: true. */
  readonly maySyncInline?: boolean
}

export class HostDisk implements Disk {
  readonly #root: string
  readonly #pinned: PinnedDirectory | undefined
  /** The directory that the constructor got. */
  readonly root: string | PinnedDirectory
  /** The moving average of the durations of small syncs. An unknown disk counts as fast. */
  syncMs = 0
  readonly timer: DiskTimer
  readonly maySyncInline: boolean

  /** `root` must exist. If a pinned root is moved or replaced, every use of a path fails. */
  constructor(root: string | PinnedDirectory, { timer = new DiskTimer(), maySyncInline = true }: HostDiskOptions = {}) {
    this.root = root
    this.timer = timer
    this.maySyncInline = maySyncInline
    this.#root = typeof root === 'string' ? root : root.path
    this.#pinned = typeof root === 'string' ? undefined : root
  }

  openNow(path: string): DiskFile {
    return this.#openNow(path, modes.O_RDWR)
  }

  createNow(path: string): DiskFile {
    return this.#openNow(path, modes.O_RDWR | modes.O_CREAT)
  }

  create(
    path: string,
    bytes: number,
    created: (error: SunwiseError | undefined, file: DiskFile | undefined) => void,
  ): void {
    assert(Number.isSafeInteger(bytes) && bytes >= 0, 'A new file must have a valid size')
    const full = this.resolve(path)
    const call = this.timer.begin(StorageLimits.diskSlowBulkMs)
    const done: typeof created = (error, file) => {
      this.timer.end(call)
      created(error, file)
    }
    if (this.#refuses('create', path, (error) => done(error, undefined))) return
    open(full, modes.O_RDWR | modes.O_CREAT, fileMode, (error, descriptor) => {
      if (error !== null) return done(diskError('create', path, error), undefined)
      // The directory may have been replaced while the call waited for a thread of the pool.
      if (this.#refuses('create', path, (moved) => done(moved, undefined))) return closeQuietly(descriptor)
      inheritOwner(full)
      zeroFill(descriptor, bytes, (cause) => {
        if (cause !== undefined) {
          closeQuietly(descriptor)
          return done(diskError('create', path, cause), undefined)
        }
        this.syncDirectory(parentOf(path), (failed) => {
          if (failed === undefined) return done(undefined, new HostFile(path, descriptor, this))
          closeQuietly(descriptor)
          done(failed, undefined)
        })
      })
    })
  }

  readHandleNow(handle: number, buffer: Uint8Array, start: number, end: number, at: number): number {
    assert(start >= 0 && start <= end && end <= buffer.length && at >= 0, 'A range must lie within its buffer')
    try {
      return readFully(handle, buffer, start, end, at)
    } catch (error) {
      throw diskError('read', `handle ${handle}`, error)
    }
  }

  readHandle(handle: number, buffer: Uint8Array, start: number, end: number, at: number, done: ReadDone): void {
    assert(start >= 0 && start <= end && end <= buffer.length && at >= 0, 'A range must lie within its buffer')
    // A slow read shows in the timeline, but does not make the disk count as stalled.
    const call = this.timer.timeline && this.timer.begin(Number.POSITIVE_INFINITY, Number.NaN)
    readScheduler.add(
      new RangeRead(handle, buffer, start, end, at, (cause, bytes) => {
        if (call !== undefined) this.timer.end(call)
        done(cause === undefined ? undefined : diskError('read', `handle ${handle}`, cause), bytes)
      }),
    )
  }

  removeNow(path: string): void {
    const full = this.resolve(path)
    try {
      this.#checkRoot()
      this.timer.blocking(() => unlinkSync(full))
    } catch (error) {
      const code = codeOf(error)
      if (code === 'ENOENT') return
      if (code !== 'EISDIR' && code !== 'EPERM') throw diskError('remove', path, error)
      this.#removeDirectoryNow(path, full)
    }
  }

  #removeDirectoryNow(path: string, full: string): void {
    try {
      rmdirSync(full)
    } catch (error) {
      if (codeOf(error) !== 'ENOENT') throw diskError('remove', path, error)
    }
  }

  syncDirectoryNow(path: string): void {
    try {
      this.#checkRoot()
      this.timer.blocking(() => syncDirectoryNow(this.resolve(path)))
    } catch (error) {
      throw final(diskError('sync directory', path, error))
    }
  }

  rename(from: string, to: string, done: Done): void {
    if (this.#refuses(`rename to "${to}"`, from, done)) return
    rename(this.resolve(from), this.resolve(to), (error) => {
      done(error === null ? undefined : diskError(`rename to "${to}"`, from, error))
    })
  }

  remove(path: string, done: Done): void {
    const full = this.resolve(path)
    if (this.#refuses('remove', path, done)) return
    unlink(full, (error) => {
      if (error === null || error.code === 'ENOENT') return done(undefined)
      // For a directory, Linux returns EISDIR, POSIX and macOS EPERM.
      if (error.code !== 'EISDIR' && error.code !== 'EPERM') return done(diskError('remove', path, error))
      rmdir(full, (cause) => {
        done(cause === null || cause.code === 'ENOENT' ? undefined : diskError('remove', path, cause))
      })
    })
  }

  syncDirectory(path: string, done: Done): void {
    if (this.#refuses('sync directory', path, done)) return
    open(this.resolve(path), modes.O_RDONLY | modes.O_DIRECTORY, (error, descriptor) => {
      if (error !== null) return done(diskError('sync directory', path, error))
      fsync(descriptor, (cause) => {
        closeQuietly(descriptor)
        done(cause === null ? undefined : final(diskError('sync directory', path, cause)))
      })
    })
  }

  listNow(path: string): string[] {
    try {
      this.#checkRoot()
      return readdirSync(this.resolve(path)).sort()
    } catch (error) {
      if (codeOf(error) === 'ENOENT') return []
      throw diskError('list', path, error)
    }
  }

  spaceNow(): { readonly freeBytes: number; readonly totalBytes: number } {
    try {
      const { freeBytes, totalBytes } = spaceOf(this.#root)
      return { freeBytes, totalBytes }
    } catch (error) {
      throw diskError('get the free space of', '', error)
    }
  }

  makeDirectoryNow(path: string): void {
    try {
      this.#checkRoot()
      makeDirectories(this.resolve(path), directoryMode)
      // Each level's entry is in its parent. Sync all of them, because an existing level may never
      // have been synced.
      const names = path.split('/')
      for (let depth = names.length - 1; depth >= 0; depth--)
        syncDirectoryNow(join(this.#root, ...names.slice(0, depth)))
    } catch (error) {
      throw diskError('create directory', path, error)
    }
  }

  #openNow(path: string, flags: number): DiskFile {
    const full = this.resolve(path)
    try {
      this.#checkRoot()
      const descriptor = this.timer.blocking(() => openSync(full, flags, fileMode))
      try {
        this.#checkRoot()
      } catch (error) {
        closeQuietly(descriptor)
        throw error
      }
      if ((flags & modes.O_CREAT) !== 0) inheritOwner(full)
      return new HostFile(path, descriptor, this)
    } catch (error) {
      throw diskError('open', path, error)
    }
  }

  #checkRoot(): void {
    const moved = this.#pinned && checkPinned(this.#pinned)
    if (moved !== undefined) throw moved
  }

  /** Returns true, and fails the operation, if the root has moved. */
  #refuses(action: string, path: string, done: (error: SunwiseError) => void): boolean {
    const moved = this.#pinned && checkPinned(this.#pinned)
    if (moved !== undefined) process.nextTick(done, diskError(action, path, moved))
    return moved !== undefined
  }

  protected resolve(path: string): string {
    assert(!path.startsWith('/') && !path.split('/').includes('..'), 'A path must stay below the root')
    return join(this.#root, path)
  }
}

/** Returns the number of bytes read, which is less than the range only at the end of the file. */
function readFully(descriptor: number, buffer: Uint8Array, start: number, end: number, at: number): number {
  let next = start
  while (next < end) {
    const count = readSync(descriptor, buffer, next, end - next, at + next - start)
    if (count === 0) break
    next += count
  }
  return next - start
}

/** Like `readFully`, but reports the system's error and the number of bytes to a callback. */
class RangeRead implements ScheduledRead {
  readonly bytes: number
  readonly #descriptor: number
  readonly #buffer: Uint8Array
  readonly #start: number
  readonly #at: number
  readonly #done: (cause: unknown, bytes: number) => void
  #count = 0
  #cause: unknown

  constructor(
    descriptor: number,
    buffer: Uint8Array,
    start: number,
    end: number,
    at: number,
    done: (cause: unknown, bytes: number) => void,
  ) {
    this.bytes = end - start
    this.#descriptor = descriptor
    this.#buffer = buffer
    this.#start = start
    this.#at = at
    this.#done = done
  }

  runInline(): void {
    try {
      this.#count = readFully(this.#descriptor, this.#buffer, this.#start, this.#start + this.bytes, this.#at)
    } catch (error) {
      this.#cause = error
    }
  }

  runOnPool(ended: (read: ScheduledRead) => void): void {
    const before = this.#count
    read(
      this.#descriptor,
      this.#buffer,
      this.#start + before,
      this.bytes - before,
      this.#at + before,
      (error, count) => {
        if (error === null) this.#count += count
        else this.#cause = error
        if (error !== null || count === 0 || this.#count === this.bytes) ended(this)
        else this.runOnPool(ended)
      },
    )
  }

  finish(): void {
    this.#done(this.#cause, this.#count)
  }
}

function parentOf(path: string): string {
  const parent = dirname(path)
  return parent === '.' ? '' : parent
}

/**
 * Extends a file with zeros to at least `bytes` and syncs it. After an error the file has its old
 * length again. So a full disk gets its space back, and a retry writes the zeros again instead of
 * trusting pages that the kernel may have dropped.
 */
export function zeroFill(descriptor: number, bytes: number, done: (error: unknown) => void): void {
  let oldBytes: number
  try {
    oldBytes = fstatSync(descriptor).size
  } catch (error) {
    return done(error)
  }
  let at = oldBytes
  const fail = (error: unknown): void => {
    try {
      ftruncateSync(descriptor, oldBytes)
    } catch {
      // Report the first error, which is more useful. The file keeps some zeros, as `Disk` allows.
    }
    done(error)
  }
  const extend = (): void => {
    if (at >= bytes) return fsync(descriptor, (error) => (error === null ? done(undefined) : fail(error)))
    let running = 0
    let failure: unknown
    const fill = (start: number, end: number): void =>
      write(descriptor, zeros, 0, end - start, start, (error, written) => {
        if (error === null && start + written < end) return fill(start + written, end)
        failure ??= error ?? undefined
        if (--running > 0) return
        if (failure === undefined) extend()
        else fail(failure)
      })
    for (; running < zeroWritesAtOnce && at < bytes; running++, at += zeros.length)
      fill(at, Math.min(bytes, at + zeros.length))
  }
  extend()
}

/** Closes a descriptor whose data is synced or abandoned. An error of `close` would not matter. */
function closeQuietly(descriptor: number): void {
  try {
    closeSync(descriptor)
  } catch {
    // The descriptor is closed in any case (Linux), and no unsynced data depends on it.
  }
}

export function syncDirectoryNow(full: string): void {
  const descriptor = openSync(full, modes.O_RDONLY | modes.O_DIRECTORY)
  try {
    fsyncSync(descriptor)
  } finally {
    closeQuietly(descriptor)
  }
}

/** Maximum unsynced bytes for an inline sync. Writing more takes milliseconds on any device, so the pool does it. */
const inlineBytesMax = 512 * 1024
/**
 * Syncs run inline while they take less than this on average. The pool costs two more wake-ups and
 * a dozen system calls. But on a slower disk, lists and unsynced writes would wait too long for the
 * blocked thread.
 */
const inlineSyncMsMax = 2
/** The weight of a sync in that average. */
const syncWeight = 1 / 64
class HostFile implements DiskFile {
  readonly path: string
  readonly handle: number
  readonly #disk: HostDisk
  #failure: SunwiseError | undefined
  #isClosed = false
  /** Pool operations that use the descriptor. */
  #inFlight = 0
  /** Bytes written since the last sync began. */
  #unsyncedBytes = 0

  constructor(path: string, descriptor: number, disk: HostDisk) {
    this.path = path
    this.handle = descriptor
    this.#disk = disk
  }

  sizeNow(): number {
    this.#checkOpen()
    try {
      return fstatSync(this.handle).size
    } catch (error) {
      throw diskError('inspect', this.path, error)
    }
  }

  readNow(buffer: Uint8Array, start: number, end: number, at: number): number {
    this.#checkRange(buffer, start, end, at)
    try {
      return readFully(this.handle, buffer, start, end, at)
    } catch (error) {
      throw diskError('read', this.path, error)
    }
  }

  read(buffer: Uint8Array, start: number, end: number, at: number, done: ReadDone): void {
    this.#checkRange(buffer, start, end, at)
    this.#inFlight++
    new RangeRead(this.handle, buffer, start, end, at, (cause, bytes) => {
      const error = cause === undefined ? undefined : diskError('read', this.path, cause)
      this.#onCompleted()
      done(error, bytes)
    }).runOnPool((ended) => ended.finish())
  }

  writeNow(buffer: Uint8Array, start: number, end: number, at: number): void {
    this.#checkRange(buffer, start, end, at)
    if (this.#failure !== undefined) throw this.#failure
    const { timer } = this.#disk
    let next = start
    timer.beginBlocking()
    try {
      while (next < end) {
        const count = writeSync(this.handle, buffer, next, end - next, at + next - start)
        if (count === 0) throw new Error('The system call wrote 0 bytes')
        next += count
      }
    } catch (error) {
      throw this.#recordWrite(error)
    } finally {
      timer.endBlocking()
      this.#unsyncedBytes += next - start
    }
  }

  syncNow(): void {
    this.#checkOpen()
    if (this.#failure !== undefined) throw this.#failure
    this.#unsyncedBytes = 0
    this.#syncInline()
    if (this.#failure !== undefined) throw this.#failure
  }

  #syncInline(): void {
    this.#disk.timer.beginBlocking()
    try {
      fdatasyncSync(this.handle)
    } catch (cause) {
      this.#recordSync(cause)
    }
    this.#disk.timer.endBlocking()
  }

  sync(done: Done): void {
    this.#checkOpen()
    if (this.#failure !== undefined) return done(this.#failure)
    const disk = this.#disk
    const { timer } = disk
    const startMs = performance.now()
    const bytes = this.#unsyncedBytes
    const isSmall = bytes <= inlineBytesMax
    const measure = (endMs: number): void => {
      // Nodes compare this time. Large values take long on any disk, and only some nodes hold them.
      timer.recordSync((endMs - startMs) / Math.max(1, bytes / inlineBytesMax))
      if (isSmall) disk.syncMs += syncWeight * (endMs - startMs - disk.syncMs)
    }
    this.#unsyncedBytes = 0
    if (disk.maySyncInline && disk.syncMs < inlineSyncMsMax && isSmall) {
      this.#syncInline()
      measure(performance.now())
      return done(this.#failure)
    }
    this.#inFlight++
    const call = timer.begin(isSmall ? StorageLimits.diskSlowMs : StorageLimits.diskSlowBulkMs, startMs)
    fdatasync(this.handle, (cause) => {
      const endMs = performance.now()
      timer.end(call, startMs, endMs)
      measure(endMs)
      if (cause !== null) this.#recordSync(cause)
      this.#onCompleted()
      // The kernel reports a lost page only once. If another sync of this file got the error,
      // success here means nothing.
      done(this.#failure)
    })
  }

  close(): void {
    if (this.#isClosed) return
    this.#isClosed = true
    if (this.#inFlight > 0) return
    try {
      this.#disk.timer.blocking(() => closeSync(this.handle))
    } catch (error) {
      throw final(diskError('close', this.path, error))
    }
  }

  #checkOpen(): void {
    assert(!this.#isClosed, 'A closed file must not be used')
  }

  #checkRange(buffer: Uint8Array, start: number, end: number, at: number): void {
    assert(!this.#isClosed, 'A closed file must not be used')
    assert(start >= 0 && start <= end && end <= buffer.length && at >= 0, 'A range must lie within its buffer')
  }

  /** Ends a pool operation. The last one after `close` closes the descriptor. */
  #onCompleted(): void {
    this.#inFlight--
    if (this.#isClosed && this.#inFlight === 0) closeQuietly(this.handle)
  }

  #recordWrite(cause: unknown): SunwiseError {
    const error = diskError('write', this.path, cause)
    if (error.code === 'DISK_FULL') return error
    this.#failure ??= error
    return error
  }

  #recordSync(cause: unknown): void {
    this.#failure ??= final(diskError('sync', this.path, cause))
  }
}
