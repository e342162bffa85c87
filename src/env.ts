/**
 * The interfaces through which the store reaches the outside world, as types only. `os/` has the
 * real implementations and `test/sim/` the simulated ones. `test/conformance/` has one test suite
 * per interface, which both must pass.
 *
 * Conventions:
 * - `...Now` methods finish before they return. They throw a SunwiseError: `DISK_FAILED`,
 *   `DISK_FULL`, or `OVERLOADED` if the process has no free file descriptor. After `OVERLOADED`,
 *   nothing was done and a retry may succeed.
 * - Other methods take a callback as the last argument. It is called exactly once, possibly before
 *   the method returns, with an error or undefined.
 * - Buffers passed in belong to the callee until the callback.
 * - Concurrent operations run in any order. To order them, wait for the callback.
 * - Nothing here returns a promise: only `os/` and the layers above it use promises.
 */

import type { SunwiseError } from './base/errors.ts'
import type { EventName, FieldsOf } from './base/events.ts'
import type { EpochMs, MonotonicMs } from './base/ids.ts'
import type { BufferAllocator } from './base/memory/buffer-allocator.ts'

/**
 * The source of time. Time advances only between calls into the core, so two readings within one
 * call may be equal and are never far apart.
 */
export type Clock = {
  /** Monotonic milliseconds with fractions, for deadlines and durations. */
  monotonicMs(): MonotonicMs
  /** Wall-clock milliseconds since 1970, for expiry. Never use them to order events. */
  epochMs(): EpochMs
  /** How far a time of this clock is ahead of the time for clients (cluster/time/). Default: 0. */
  storeTimeOffsetMsAt?(epochMs: number): number
  /**
   * How far `monotonicMs` is behind that of the other threads. Default: 0. The clock of an
   * application's thread stands still while the application blocks it, and so do its deadlines.
   */
  pausedMs?(): number
}

/** Returns a time of `clock.monotonicMs` that is not a deadline, as other threads count it. Call it at that time. */
export const sharedMsOf = (clock: Clock, ownMs = clock.monotonicMs()): number => ownMs + (clock.pausedMs?.() ?? 0)

/** Random numbers: unpredictable in production, derived from the seed in the simulator. */
export type Random = {
  fill(into: Uint8Array): void
  /** Returns a random u32. */
  u32(): number
}

/** Reports events to the operator (base/events.ts). It never blocks and never throws. */
export type Logger = {
  emit<Name extends EventName>(name: Name, fields: FieldsOf<Name>): void
}

export type Done = (error: SunwiseError | undefined) => void
export type ReadDone = (error: SunwiseError | undefined, bytesRead: number) => void

/**
 * An open file. Offsets and sizes are in bytes.
 *
 * A failed read has no side effects. After DISK_FULL, the file stays usable and the range can be
 * written again. Any other error of a write or a sync is final: all later writes and syncs through
 * this object fail with DISK_FAILED. The kernel may have dropped the pages, and would report a
 * retry as successful. Even data that can be read after reopening such a file may be lost in a
 * power cut. It is safe only once it is in another file.
 */
export type DiskFile = {
  readonly path: string
  /** Until `close`, any thread of this process can read the file by passing this number to `Disk.readHandleNow`. */
  readonly handle: number
  /** Returns the current size of the file. */
  sizeNow(): number
  /**
   * Reads up to `end - start` bytes from file offset `at`. Returns the number of bytes read, which
   * is smaller only at the end of the file.
   */
  readNow(buffer: Uint8Array, start: number, end: number, at: number): number
  read(buffer: Uint8Array, start: number, end: number, at: number, done: ReadDone): void
  /**
   * Passes all of `buffer[start, end)` to the kernel, or throws. After an error, the content of
   * that range is undefined. The file grows if needed, and a gap reads as zeros. Written data
   * survives the death of the process.
   */
  writeNow(buffer: Uint8Array, start: number, end: number, at: number): void
  /** Makes all writes that completed before the call survive a power cut. Never fails with DISK_FULL. */
  sync(done: Done): void
  /** Like `sync`, but blocks and throws. Threads that serve requests must avoid it. */
  syncNow(): void
  /**
   * Closes the file. A second call does nothing. Operations in progress still complete. Does not
   * sync.
   * @throws DISK_FAILED if the kernel reports a delayed error. Writes since the last sync may be
   *   lost.
   */
  close(): void
}

/**
 * A directory tree. Paths are relative to its root, use `/` as the separator and contain no `.` or
 * `..`. The empty path is the root. A missing parent directory is DISK_FAILED.
 */
export type Disk = {
  /** Opens an existing file for reading and writing. @throws DISK_FAILED if it does not exist */
  openNow(path: string): DiskFile
  /** Creates or reopens a file for writing. The directory entry is durable only after `syncDirectory` of the parent. */
  createNow(path: string): DiskFile
  /** Like `DiskFile.readNow`, for a file that any thread has open. @throws DISK_FAILED for unknown handles */
  readHandleNow(handle: number, buffer: Uint8Array, start: number, end: number, at: number): number
  /**
   * Like `readHandleNow`, but `done` runs later. If the file is closed before that, the result is
   * an error or the bytes of another file.
   */
  readHandle(handle: number, buffer: Uint8Array, start: number, end: number, at: number, done: ReadDone): void
  /**
   * Creates or reopens a file, fills it with zeros up to `bytes`, and makes its content and its
   * directory entry durable. Later writes below `bytes` need no new space, so `DISK_FULL` is
   * reported here. After an error, the file may exist with some of the zeros.
   */
  create(path: string, bytes: number, done: (error: SunwiseError | undefined, file: DiskFile | undefined) => void): void
  /**
   * Atomically replaces `to` with `from`. The change is durable only after `syncDirectory` of the
   * parent, or of both parents if they differ. DISK_FAILED if `from` does not exist.
   */
  rename(from: string, to: string, done: Done): void
  /**
   * Removes a file or an empty directory. Succeeds if it does not exist. The change is durable only
   * after `syncDirectory` of the parent. DISK_FAILED if a directory has entries.
   */
  remove(path: string, done: Done): void
  /** Makes all creations, renames and removals in the directory durable. */
  syncDirectory(path: string, done: Done): void
  /** Blocking versions of `remove` and `syncDirectory`, for threads that serve no requests. */
  removeNow(path: string): void
  syncDirectoryNow(path: string): void
  /** Returns the names (not paths) in a directory, sorted. Returns [] if it does not exist. */
  listNow(path: string): string[]
  /**
   * Returns the size of the file system and how much of it this process can still use. A write can
   * get DISK_FULL earlier, because of a quota. @throws DISK_FAILED
   */
  spaceNow(): { readonly freeBytes: number; readonly totalBytes: number }
  /** Creates a directory and its parents durably. Succeeds if it exists. */
  makeDirectoryNow(path: string): void
}

/** One change of the catalog. */
export type CatalogEdit =
  | { readonly op: 'put'; readonly key: string; readonly value: Uint8Array }
  | { readonly op: 'delete'; readonly key: string }

/**
 * A small, durable, ordered map for this node's metadata. Only one thread writes it. Keys have 1
 * to 500 printable ASCII characters and do not begin with `#`. Other keys are a bug of the caller.
 */
export type Catalog = {
  /**
   * Returns a copy of the value of `key`. Reads throw CATALOG_CORRUPT if a row is damaged, and
   * DISK_FAILED if it cannot be read.
   */
  get(key: string): Uint8Array | undefined
  /** Returns all pairs whose key starts with `prefix`, in key order. */
  scan(prefix: string): [string, Uint8Array][]
  /**
   * Applies all edits in order, or none of them. Calls `done` when they are durable. Reads see them
   * by then, or earlier. Commits apply in the order of the calls. Values are copied before the
   * method returns. After DISK_FULL, OVERLOADED and CLOSED, no edit was applied. After DISK_FAILED,
   * either all or none were.
   */
  commit(edits: readonly CatalogEdit[], done: Done): void
}

/**
 * The priority of a message. Each priority has its own connections. `probe` is for the small
 * messages of the failure detector, so that they never wait behind data. Everything else is `bulk`.
 */
export type Priority = 'bulk' | 'probe'

/**
 * Sends messages to other nodes. The implementation adds the checksum, the cluster and the sender,
 * and drops damaged messages.
 */
export type Network = {
  /**
   * Queues a copy of a message. It arrives once, twice or not at all. Returns false if the queue of
   * that address is full, and then does not send the message. A packet with a `write` request must
   * never arrive twice, because the replica would assign two dots to the write.
   */
  send(address: string, bytes: Uint8Array, priority: Priority): boolean
}

/** The environment of a job. A job runs on a thread that serves no requests, so it may block. */
export type JobWorld = {
  readonly disk: Disk
  /**
   * Reports the bytes of each small piece of work, such as a table block, or 0 if it did no I/O.
   * May block to leave the disk and the CPU to requests.
   */
  throttle(bytes: number): void
  /** True if the result is no longer needed. The job should then throw CLOSED soon. */
  readonly isCancelled: boolean
  /** Buffers that the job owns until it ends. The next job reuses them. */
  readonly memory: BufferAllocator
}

/** Runs long work outside the serving threads. Jobs run in any order. */
export type Jobs = {
  /**
   * Runs a job of this kind on another thread. Input and output must be cloneable, and shared
   * memory in them stays shared. Calls `done` once, with the output or an error: the job's own
   * error, OVERLOADED if too many jobs wait, or INTERNAL if the job crashed.
   */
  run(kind: string, input: unknown, done: (error: SunwiseError | undefined, output: unknown) => void): void
}

/** The memory of a reserved frame. */
export type FrameTarget = {
  readonly u8: Uint8Array
  readonly i32: Int32Array
  /** Start of the reserved frame in both views, a multiple of 4. */
  readonly start: number
}

/**
 * The shards of this node as seen by one thread. The caller writes a frame in place between `begin`
 * and `commit`, which saves a copy. The response arrives through the thread's `receive`, with the
 * frame's request id.
 */
export type Shards = {
  readonly count: number
  /**
   * Reserves `bytes` for one frame to `shard`. Returns undefined if the queue is full or the shard
   * is down. `isUp` tells which.
   */
  begin(shard: number, bytes: number): FrameTarget | undefined
  /**
   * Sends the reserved frame. The shard sees it at the next `publish`, at the end of this thread's
   * iteration, or earlier.
   */
  commit(shard: number): void
  /** Makes committed frames visible now, so that shards work while this thread encodes more. */
  publish(): void
  isUp(shard: number): boolean
}

/** Returns the CRC-32 (IEEE 802.3) of `bytes[start, end)`. */
export type Crc32 = (bytes: Uint8Array, start: number, end: number) => number
