/**
 * Joins a full backup with its increment, so that a restore or an export gets each key once.
 *
 * Say the full backup has the carts of Ada, Bob and Eve, and the increment has Ada's new cart and a
 * deletion of Bob's. The content is then Eve's cart from the full backup, and the two rows of the
 * increment. Bob's old cart is never written, so no failure of a node can bring it back.
 *
 * The keys of the increment must be known first, so it has to be a file. The full backup may be a
 * pipe. Only its last checksum shows that the two belong together, so the increment's rows come last.
 */
import { statSync } from 'node:fs'
import { ByteWriter } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { EntryReader } from '../../engine/storage/page-entries.ts'
import { note, type Terminal } from '../terminal.ts'
import { recordCheck } from './backup-directory.ts'
import { type BackupHeader, type BucketSettings, kindOf, type Manifest } from './backup-format.ts'
import { damaged } from './backup-frame-reader.ts'
import { BackupReader, readManifest } from './backup-reader.ts'
import { type BackupSource, openFullBackup } from './backup-source.ts'
import { ChangedKeys } from './changed-keys.ts'
import { checkPair, type VerifiedBackup, verifyFile, wrongPair } from './verify-backup.ts'

/** Rows of a bucket. With an increment, a bucket may have two sections, which share no key. */
export type Section = {
  /** The latest settings of the bucket. */
  readonly settings: BucketSettings
  readonly pages: AsyncIterable<Uint8Array>
  /** Whether no further section adds to this bucket. */
  readonly isLast: boolean
  /** Whether the bucket was deleted while the backup read it. Known after the pages, and false after `verify` of a file. */
  isDiscarded(): boolean
}

/** A pipe had an increment after its full backup, whose rows have been passed on by then. */
export class LateIncrementError extends SunwiseError {
  /** The buckets of the full backup that the increment lacks, or has with another kind. */
  readonly goneBuckets: readonly string[]

  constructor(full: Manifest, { header, where }: BackupReader) {
    const what = 'an increment follows the full backup, but it must be known first'
    const advice = 'Save the increment as a file, name it with --increment, and pipe only the full backup'
    super('CONFLICT', `Cannot use the backup ${where}: ${what}. ${advice}`)
    const gone = full.buckets.filter(({ settings }) => sameBucketIn(header.buckets, settings) === undefined)
    this.goneBuckets = gone.map(({ settings }) => settings.name)
  }
}

export type ContentOptions = {
  /** Default: all buckets. */
  readonly bucket?: string
  /** Whether the increment's deletions are passed on. Otherwise they only hide rows of the full backup. */
  readonly withDeletions: boolean
}

/** What a restore reads. `losses` names what the backup has lost, and is known once `sections` has ended. */
export type RestoredContent = Disposable &
  Pick<BackupContent, 'header' | 'manifest' | 'bytes' | 'sizeOfFiles' | 'peekManifest' | 'verify' | 'sections'> & {
    losses?(): string[]
  }

type Increment = VerifiedBackup & { readonly reader: BackupReader }

export const sameBucketIn = (
  buckets: readonly BucketSettings[],
  settings: BucketSettings,
): BucketSettings | undefined =>
  buckets.find((other) => other.name === settings.name && kindOf(other) === kindOf(settings))

/** All methods throw the errors of `BackupReader`, or CONFLICT if the full backup and the increment are no pair. */
export class BackupContent {
  readonly #source: BackupSource
  readonly #options: ContentOptions
  readonly #full: BackupReader
  readonly #changed = new ChangedKeys()
  #verifiedFull: VerifiedBackup | undefined
  #increment: Increment | undefined
  #manifest: Manifest | undefined

  private constructor(source: BackupSource, options: ContentOptions, full: BackupReader) {
    this.#source = source
    this.#options = options
    this.#full = full
  }

  static async open(source: BackupSource, options: ContentOptions): Promise<BackupContent> {
    return new BackupContent(source, options, await openFullBackup(source))
  }

  /** Of the full backup. */
  get header(): BackupHeader {
    return this.#full.header
  }

  /** Of the increment, or else of the full backup. Known once `sections` has ended. */
  get manifest(): Manifest {
    return this.#manifest!
  }

  /** How much `sections` has read. */
  get bytes(): number {
    return this.#full.position + (this.#increment?.reader.position ?? 0)
  }

  /** The size of the files, or undefined for a pipe. */
  sizeOfFiles(): number | undefined {
    const { file, incrementFile } = this.#source
    if (file === undefined) return undefined
    return statSync(file).size + (incrementFile === undefined ? 0 : statSync(incrementFile).size)
  }

  /** Returns the last manifest without reading the keys, or undefined if only a pipe has it. */
  async peekManifest(): Promise<Manifest | undefined> {
    const file = this.#source.incrementFile ?? this.#source.file
    return file === undefined ? undefined : await readManifest(file)
  }

  /** Reads all that is in files, and returns its manifests. With an increment, this must come before `sections`. */
  async verify(terminal: Terminal): Promise<Manifest[]> {
    const { number, file, incrementFile } = this.#source
    const verified: VerifiedBackup[] = []
    for (const each of [file, incrementFile].filter((each) => each !== undefined)) {
      const check = verifyFile(terminal, each)
      verified.push(
        ...(await (number === undefined ? check : recordCheck(each, check, (line) => note(terminal, line)))),
      )
    }
    if (file !== undefined) {
      checkPair(verified)
      this.#verifiedFull = verified[0]
    }
    const last = verified.at(-1)
    if (last?.manifest.base !== undefined) {
      // Of a pipe, only the header is known so far.
      if (last.manifest.storeId !== this.header.storeId) throw wrongPair(this.header, last.manifest, last.where)
      const open = async (): Promise<Increment> => {
        const start = incrementFile === undefined ? verified[0]!.manifest.bytes : 0
        return { ...last, reader: await BackupReader.openFile(incrementFile ?? file!, start) }
      }
      await this.#changed.collect(bucketsOf(await open(), this.#options.bucket))
      // Once the file is open, it no longer matters if --keep removes it.
      this.#increment = await open()
    }
    return verified.map(({ manifest }) => manifest)
  }

  /** Reads the backup to its end. Call it once. */
  async *sections(): AsyncGenerator<Section, void> {
    const { bucket, withDeletions } = this.#options
    const [full, increment] = [this.#full, this.#increment]
    const latest = increment?.manifest.buckets.map(({ settings }) => settings)
    const isDiscarded = (): boolean => full.isDiscarded
    for (let old = await full.nextBucket(); old !== undefined; old = await full.nextBucket()) {
      const settings = latest === undefined ? old : sameBucketIn(latest, old)
      if (settings === undefined || (bucket ?? old.name) !== old.name) continue
      if (this.#verifiedFull?.discarded.has(full.sectionNumber)) continue
      const isChanged = increment && this.#changed.finderOf(old.name)
      const pages = isChanged === undefined ? full.rows() : filterRows(full.rows(), ({ key }) => !isChanged(key))
      yield { settings, pages, isLast: increment === undefined, isDiscarded }
    }
    const manifest = await full.end()
    const late = this.#verifiedFull === undefined ? full.increment : undefined
    if (late !== undefined)
      throw late.header.base === manifest.checksum
        ? new LateIncrementError(manifest, late)
        : wrongPair(manifest, late.header, late.where)
    this.#manifest = increment?.manifest ?? manifest
    if (increment === undefined) return
    if (increment.manifest.base !== manifest.checksum) throw wrongPair(manifest, increment.manifest, increment.where)
    for await (const { settings, pages } of bucketsOf(increment, bucket)) {
      const wanted = withDeletions ? pages : filterRows(pages, (row) => row.set.length > 0)
      yield { settings, pages: wanted, isLast: true, isDiscarded: () => false }
    }
  }

  [Symbol.dispose](): void {
    this.#full[Symbol.dispose]()
    this.#increment?.reader[Symbol.dispose]()
    this.#changed[Symbol.dispose]()
  }
}

/** Yields all buckets of an increment, or one, and closes its reader. */
async function* bucketsOf({ reader, manifest, discarded }: Increment, bucket: string | undefined) {
  using _ = reader
  for (let settings = await reader.nextBucket(); settings !== undefined; settings = await reader.nextBucket()) {
    const { name } = settings
    if ((bucket ?? name) === name && !discarded.has(reader.sectionNumber))
      yield { name, settings, pages: reader.rows() }
  }
  if ((await reader.end()).checksum !== manifest.checksum)
    throw damaged(reader.where, 'it has changed while it was read')
}

export async function* filterRows(
  pages: AsyncIterable<Uint8Array>,
  isKept: (row: EntryReader) => boolean,
): AsyncGenerator<Uint8Array, void> {
  for await (const page of pages) {
    const kept = new ByteWriter(page.length)
    for (const row = new EntryReader(page); row.next(); )
      if (isKept(row)) kept.raw(page, row.start, row.end - row.start)
    if (kept.length > 0) yield kept.written
  }
}
