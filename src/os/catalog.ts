/**
 * Implements `Catalog` with an LMDB environment in its own directory. It holds little data, and
 * only one thread uses it. A commit calls back after LMDB has synced it.
 *
 * Reads are served from a copy in memory. A reader of LMDB writes to a mapped lock file, which
 * would block the thread for as long as the file system is frozen.
 *
 * LMDB has no checksums, so a row is stored as
 *
 *     4 bytes   CRC-32 of the key, a zero byte and the value, little-endian
 *     n bytes   value
 *
 * The row `#format` holds the version of this layout in decimal digits.
 *
 * LMDB does not handle damaged files or full disks. A damaged file ends the process with a signal,
 * and a write to a full disk corrupts the heap. Three measures prevent that:
 *
 * - The file is checked before LMDB maps it (catalog-file.ts).
 * - Space for a commit is written to the file first. A full disk then causes a plain DISK_FULL, and
 *   nothing has changed.
 * - After an error of LMDB itself, LMDB gets no further commits.
 *
 * Some space is reserved for small commits, so that a node can still store its own state on a full
 * disk.
 *
 * A new catalog is created under a temporary name and renamed when complete. A crash leaves all of
 * it or nothing.
 *
 * The meaning of the rows is in node-record.ts. One process at a time may use the catalog
 * (directory-lock.ts).
 */

import { closeSync, existsSync, fstatSync, mkdirSync, openSync, renameSync, rmSync, write } from 'node:fs'
import { dirname, join } from 'node:path'
import { promisify } from 'node:util'
import type { RootDatabase } from 'lmdb'
import { assert } from '../base/assert.ts'
import { otherFormat, reasonOf, SunwiseError } from '../base/errors.ts'
import { StorageLimits } from '../config.ts'
import type { Catalog, CatalogEdit, Done } from '../env.ts'
import { catalogFileName, checkCatalogFile, readUsedPages } from './catalog-file.ts'
import { CatalogRows } from './catalog-rows.ts'
import { diskError, syncDirectoryNow, zeroFill } from './disk/disk.ts'
import { DiskTimer } from './disk/disk-timer.ts'
import { inheritOwner } from './disk/file-owner.ts'
import { skipsSyncs } from './disk/syncs.ts'
import { crc32 } from './native-codecs.ts'
import { packageRequire } from './package-require.ts'
import { settled } from './settled.ts'

/** Commits that can wait for the catalog. Further ones get 503 OVERLOADED. */
export const catalogCommitsPendingMax = 1024

const formatKey = '#format'
const formatVersion = '1'
const checksumBytes = 4
/** Initial size of the map. LMDB enlarges it when needed. */
const mapBytes = 64 * 1024 * 1024
/** Pages that a commit may need in addition to those of its edits, mostly for LMDB's tree of free pages. */
const pagesPerCommit = 32
/** Pages that an edit may need in addition to its value: a copy of each tree level, and splits. */
const pagesPerEdit = 8
/** Maximum pages of a small commit, and the pages reserved for small commits. */
const pagesOfSmallCommit = 64
const pagesForSmallCommits = 128
/** Number of pages by which the file grows at a time. */
const pagesPerExtension = 256

type Pending = { readonly edits: readonly CatalogEdit[]; readonly done: Done }

export type CatalogOptions = {
  /**
   * Makes commits block the thread. Other commits start from a global timer inside LMDB, and on an
   * application's thread that may be a fake. Default: false.
   */
  readonly isBlocking?: boolean
}

export class HostCatalog implements Catalog {
  /** Times the commits. */
  readonly timer = new DiskTimer()
  readonly #directory: string
  readonly #database: RootDatabase<Buffer, string>
  /** The data file stays open, because its path may lead to another store later. */
  readonly #descriptor: number
  readonly #isBlocking: boolean
  /** The rows as they are stored, with their checksums. */
  readonly #rows = new CatalogRows()
  readonly #queue: Pending[] = []
  #running: Promise<void> | undefined
  #failure: SunwiseError | undefined
  #isClosed = false

  private constructor(
    directory: string,
    descriptor: number,
    database: RootDatabase<Buffer, string>,
    isBlocking: boolean,
  ) {
    this.#isBlocking = isBlocking
    this.#directory = directory
    this.#descriptor = descriptor
    this.#database = database
  }

  /**
   * Opens the catalog in `directory`, or creates it. The parent directory must exist. Rejects with
   * CATALOG_CORRUPT if the catalog is damaged, with DIRECTORY_UNUSABLE if it has another format
   * version, and with DISK_FAILED or DISK_FULL if the disk fails.
   */
  static async open(directory: string, { isBlocking = false }: CatalogOptions = {}): Promise<HostCatalog> {
    let descriptor: number | undefined
    let catalog: HostCatalog
    try {
      if (!existsSync(directory)) await createCatalog(directory, isBlocking)
      checkCatalogFile(directory)
      descriptor = openSync(join(directory, catalogFileName), 'r+')
      catalog = new HostCatalog(directory, descriptor, openEnvironment(directory), isBlocking)
    } catch (error) {
      if (descriptor !== undefined) closeSync(descriptor)
      throw error instanceof SunwiseError ? error : diskError('open the catalog', directory, error)
    }
    try {
      catalog.#load()
      catalog.#checkFormat()
    } catch (error) {
      await catalog.close()
      throw error
    }
    return catalog
  }

  /** @throws CATALOG_CORRUPT if the row is damaged */
  get(key: string): Uint8Array | undefined {
    checkKey(key)
    return this.#get(key)
  }

  /** @throws as `get` does */
  scan(prefix: string): [string, Uint8Array][] {
    assert(!this.#isClosed, 'A closed catalog must not be read')
    return this.#rows.keysWith(prefix).flatMap((key) => (key === formatKey ? [] : [[key, this.#get(key)!]]))
  }

  commit(edits: readonly CatalogEdit[], done: Done): void {
    for (const { key } of edits) checkKey(key)
    if (this.#isClosed) return done(new SunwiseError('CLOSED', 'Cannot commit to the catalog: it is closed'))
    if (this.#failure !== undefined) return done(this.#failure)
    if (this.#queue.length >= catalogCommitsPendingMax) {
      return done(
        new SunwiseError(
          'OVERLOADED',
          `Cannot commit to the catalog: ${catalogCommitsPendingMax} commits are already pending`,
        ),
      )
    }
    this.#queue.push({
      edits: edits.map((edit) => (edit.op === 'put' ? { ...edit, value: seal(edit.key, edit.value) } : edit)),
      done,
    })
    this.#running ??= this.#run()
  }

  /** Waits for pending commits, then closes. */
  async close(): Promise<void> {
    if (this.#isClosed) return
    this.#isClosed = true
    await this.#running
    await this.#database.close()
    closeSync(this.#descriptor)
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  async #run(): Promise<void> {
    for (let next = this.#queue.shift(); next !== undefined; next = this.#queue.shift()) {
      const call = this.timer.begin(StorageLimits.diskSlowBulkMs)
      const error = this.#failure ?? (await this.#apply(next.edits))
      this.timer.end(call)
      next.done(error)
    }
    this.#running = undefined
  }

  async #apply(edits: readonly CatalogEdit[]): Promise<SunwiseError | undefined> {
    try {
      await untilThawed(this.#descriptor)
      await this.#reserveSpace(edits)
    } catch (error) {
      // LMDB was not touched, so the next commit may find space.
      return diskError('extend the catalog', this.#directory, error)
    }
    try {
      await applyEdits(this.#database, edits, this.#isBlocking)
      for (const edit of edits) {
        if (edit.op === 'put') this.#rows.put(edit.key, edit.value as Buffer)
        else this.#rows.delete(edit.key)
      }
      return undefined
    } catch (error) {
      const message = `Cannot commit to the catalog "${this.#directory}": ${reasonOf(error)}; restart the node`
      this.#failure = new SunwiseError('DISK_FAILED', message, { cause: error })
      return this.#failure
    }
  }

  /** Writes zeros after LMDB's last page if the file may lack pages that the commit needs. */
  async #reserveSpace(edits: readonly CatalogEdit[]): Promise<void> {
    const path = join(this.#directory, catalogFileName)
    const { pageBytes, lastPage } = readUsedPages(this.#descriptor, path)
    let pages = pagesPerCommit
    for (const edit of edits) {
      pages += pagesPerEdit
      if (edit.op === 'put') pages += Math.ceil(edit.value.length / pageBytes)
    }
    const bytes = (lastPage + 1 + pages) * pageBytes
    const presentBytes = fstatSync(this.#descriptor).size
    if (presentBytes >= bytes + pagesForSmallCommits * pageBytes) return
    try {
      await extendFile(this.#descriptor, bytes + (pagesForSmallCommits + pagesPerExtension) * pageBytes)
    } catch (error) {
      const hasFailed = diskError('extend the catalog', path, error).code === 'DISK_FAILED'
      if (hasFailed || pages > pagesOfSmallCommit || presentBytes < bytes) throw error
    }
  }

  #load(): void {
    try {
      for (const { key, value } of this.#database.getRange()) this.#rows.put(String(key), value)
      this.#database.resetReadTxn()
    } catch (cause) {
      const message = `Cannot read the catalog "${this.#directory}": ${reasonOf(cause)}`
      throw new SunwiseError('DISK_FAILED', message, { cause })
    }
  }

  #checkFormat(): void {
    const found = this.#get(formatKey)
    if (found === undefined) throw corrupt(this.#directory, 'it has no format row')
    const version = Buffer.from(found).toString('latin1').slice(0, 20)
    if (version !== formatVersion) throw otherFormat(`the catalog "${this.#directory}"`, version, formatVersion)
  }

  #get(key: string): Uint8Array | undefined {
    assert(!this.#isClosed, 'A closed catalog must not be read')
    const row = this.#rows.get(key)
    return row === undefined ? undefined : unseal(this.#directory, key, row)
  }
}

/** Returns the value of a stored row of the catalog in `directory`. @throws CATALOG_CORRUPT */
export function unseal(directory: string, key: string, row: Buffer): Uint8Array {
  const value = new Uint8Array(row.subarray(checksumBytes))
  if (row.length < checksumBytes || row.readUInt32LE(0) !== checksumOf(key, value)) {
    throw corrupt(directory, `the checksum of row "${key}" is wrong; restore a backup`)
  }
  return value
}

function checkKey(key: string): void {
  assert(
    /^[!-~ ]{1,500}$/.test(key) && !key.startsWith('#'),
    'A catalog key must be 1 to 500 printable ASCII characters and not start with #',
  )
}

function checksumOf(key: string, value: Uint8Array): number {
  return crc32(value, crc32(`${key}\0`))
}

function seal(key: string, value: Uint8Array): Buffer {
  const row = Buffer.alloc(checksumBytes + value.length)
  row.writeUInt32LE(checksumOf(key, value), 0)
  row.set(value, checksumBytes)
  return row
}

function corrupt(directory: string, why: string): SunwiseError {
  return new SunwiseError('CATALOG_CORRUPT', `Cannot use the catalog "${directory}": ${why}`)
}

function openEnvironment(directory: string): RootDatabase<Buffer, string> {
  // Load LMDB only now, while the shard threads load their code. Its ES module consists of many
  // files and would take 40 ms longer.
  const { open }: typeof import('lmdb') = packageRequire()('lmdb')
  try {
    const database = open<Buffer, string>({
      path: directory,
      encoding: 'binary',
      mapSize: mapBytes,
      overlappingSync: false,
      noSync: skipsSyncs(),
      noSubdir: false,
      maxReaders: 32,
    })
    for (const name of [catalogFileName, 'lock.mdb']) inheritOwner(join(directory, name))
    return database
  } catch (cause) {
    throw new SunwiseError('CATALOG_CORRUPT', `Cannot open the catalog "${directory}": ${reasonOf(cause)}`, { cause })
  }
}

/**
 * Runs one LMDB transaction. Resolves after its sync. Awaits every promise that LMDB creates,
 * because a failed one would otherwise count as an unhandled rejection.
 */
async function applyEdits(
  database: RootDatabase<Buffer, string>,
  edits: readonly CatalogEdit[],
  isBlocking: boolean,
): Promise<void> {
  const parts: Promise<unknown>[] = []
  const apply = (): void => {
    for (const edit of edits) {
      parts.push(edit.op === 'put' ? database.put(edit.key, edit.value as Buffer) : database.remove(edit.key))
    }
  }
  const whole = isBlocking ? database.transactionSync(apply) : database.batch(apply)
  const results = await Promise.allSettled([whole, ...parts])
  for (const result of results) {
    if (result.status === 'fulfilled') continue
    const reason: unknown = result.reason
    // The actual reason is the rejection of another promise.
    if (reason instanceof Error && 'commitError' in reason) await reason.commitError
    throw reason
  }
}

async function createCatalog(directory: string, isBlocking: boolean): Promise<void> {
  const unfinished = `${directory}.new`
  rmSync(unfinished, { recursive: true, force: true })
  mkdirSync(unfinished, { mode: 0o700 })
  inheritOwner(unfinished)
  // LMDB must create the first two pages itself, because it considers a file of zeros damaged.
  // Space for the first commit is added after that.
  const database = openEnvironment(unfinished)
  try {
    const descriptor = openSync(join(unfinished, catalogFileName), 'r+')
    await extendFile(descriptor, pagesPerExtension * 4096).finally(() => closeSync(descriptor))
    await applyEdits(
      database,
      [{ op: 'put', key: formatKey, value: seal(formatKey, Buffer.from(formatVersion)) }],
      isBlocking,
    )
  } finally {
    await database.close()
  }
  syncDirectoryNow(unfinished)
  renameSync(unfinished, directory)
  syncDirectoryNow(dirname(directory))
}

/**
 * Waits while the file system is frozen, by writing zero bytes. LMDB's writer would wait in a page
 * fault of its lock file instead. Older kernels hold the lock of the address space during such a
 * fault, and that stops every thread that maps memory.
 */
async function untilThawed(descriptor: number): Promise<void> {
  await promisify(write)(descriptor, new Uint8Array(0), 0, 0, 0)
}

/** Extends a file with synced zeros to at least `bytes`. The file is unchanged after an error. */
function extendFile(descriptor: number, bytes: number): Promise<void> {
  return settled((done) => zeroFill(descriptor, bytes, done))
}
