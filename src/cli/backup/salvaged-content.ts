/** The content for `restore --salvage`: what backup-content.ts yields, but from the intact frames of damaged files. */
import { existsSync, statSync } from 'node:fs'
import { SunwiseError } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import { EntryReader } from '../../engine/storage/page-entries.ts'
import { redisBucketName } from '../../model/names.ts'
import { ProgressBar } from '../progress.ts'
import { counted, formatCount } from '../quantity.ts'
import type { Terminal } from '../terminal.ts'
import { type ContentOptions, filterRows, type RestoredContent, type Section, sameBucketIn } from './backup-content.ts'
import { type BackupHeader, headerShapes, type Manifest, manifestOf } from './backup-format.ts'
import { damaged, isDamage } from './backup-frame-reader.ts'
import { readHeaderOf, secondIncrement } from './backup-reader.ts'
import { type BackupRemains, type BucketRemains, pagesIn, remainsIn } from './backup-remains.ts'
import { type BackupSource, onlyIncrement } from './backup-source.ts'
import { ChangedKeys } from './changed-keys.ts'
import { DamagedFile } from './damaged-file.ts'
import { wrongPair } from './verify-backup.ts'

const baseOf = ({ header, trailer }: BackupRemains): string | undefined => header?.base ?? trailer?.base
const isBlank = ({ header, trailer, buckets }: BackupRemains): boolean => !header && !trailer && buckets.length === 0

/** Returns nothing for a file that is gone. @throws DIRECTORY_UNUSABLE for the format of a later release */
async function survey(terminal: Terminal, path: string | undefined, held: DisposableStack): Promise<BackupRemains[]> {
  if (path === undefined || !existsSync(path)) return []
  await readHeaderOf(path).catch((error: unknown) => {
    if (!isDamage(error)) throw error
  })
  const file = held.use(await DamagedFile.open(path))
  const state = { label: 'salvage', count: 0, unit: 'frames', bytes: 0, bytesTotal: file.size }
  using _progress = new ProgressBar(terminal, () => state)
  return await remainsIn(file, (bytes) => Object.assign(state, { bytes, count: state.count + 1 }))
}

/** @throws CONFLICT if the intact parts show that the two are no pair */
function checkPairOf({ header, trailer }: BackupRemains, increment: BackupRemains, dated: BackupHeader): void {
  const base = baseOf(increment)
  const isOther =
    trailer && base ? base !== trailer.checksum : header && increment.header && header.storeId !== dated.storeId
  if (isOther) throw wrongPair(header ?? dated, dated, increment.file.where)
}

/** Returns the header of a backup. If it is lost, builds one, with the file's time as the time of the backup. */
async function headerOf(last: BackupRemains, full: BackupRemains | undefined, path: string): Promise<BackupHeader> {
  const buckets = last.buckets.map(({ settings }) => settings)
  if (last.header !== undefined) return { ...last.header, buckets }
  const namesRedisBucket = 'redisBucket' in (headerShapes.get((await last.file.version()) ?? 0)?.entries ?? {})
  return {
    storeId: '',
    replicationFactor: Limits.replicationFactorDefault,
    // Unless the trailer says otherwise, assume that the data must not be open to all.
    hasUsers: true,
    ...(namesRedisBucket && { redisBucket: redisBucketName }),
    ...full?.header,
    createdMs: Math.round(statSync(path).mtimeMs),
    buckets,
  }
}

export class SalvagedContent implements RestoredContent {
  readonly header: BackupHeader
  readonly manifest: Manifest
  bytes = 0
  readonly #options: ContentOptions
  readonly #full: BackupRemains | undefined
  readonly #increment: BackupRemains | undefined
  readonly #held: DisposableStack
  readonly #changed: ChangedKeys
  /** The number of rows that were read of each bucket. */
  readonly #rows = new Map<BucketRemains, number>()

  private constructor(
    options: ContentOptions,
    header: BackupHeader,
    [full, increment]: readonly (BackupRemains | undefined)[],
    held: DisposableStack,
  ) {
    this.#options = options
    this.#full = full
    this.#increment = increment
    this.#held = held
    this.#changed = held.use(new ChangedKeys())
    const { trailer, buckets, file } = (increment ?? full)!
    // Without these two frames, nothing shows which buckets the increment has deleted.
    const unlisted = increment?.header || increment?.trailer ? [] : (full?.buckets ?? [])
    const all = new Map([...unlisted, ...buckets].map(({ settings }) => [settings.name, settings]))
    this.header = { ...header, buckets: [...all.values()] }
    const unknown = { read: 'all', isStale: false, records: 0, largestValueBytes: 0, bytes: 0 } as const
    const end = trailer ?? {
      buckets: [...all.values()].map((settings) => ({ settings, ...unknown })),
      users: [],
      tokens: [],
    }
    this.manifest = manifestOf(header, end, file.size, Buffer.from(trailer?.checksum ?? '', 'hex'))
  }

  /** Reads the files once. @throws BACKUP_CORRUPT if nothing is left, or CONFLICT if they are no pair */
  static async open(terminal: Terminal, source: BackupSource, options: ContentOptions): Promise<SalvagedContent> {
    const { file, incrementFile } = source
    if (file === undefined)
      throw new SunwiseError(
        'BAD_CONFIG',
        '--salvage reads a backup twice, so it cannot read a pipe. Save it as a file',
      )
    using held = new DisposableStack()
    const [full, appended] = await survey(terminal, file, held)
    const [separate, further] = await survey(terminal, incrementFile, held)
    if (further !== undefined || (appended && separate)) throw secondIncrement(`"${incrementFile}"`)
    const increment = separate ?? appended
    const [last, path] = incrementFile === undefined ? [appended ?? full, file] : [separate, incrementFile]
    if (last === undefined || isBlank(last)) throw damaged(`"${path}"`, 'nothing of it is intact')
    if (full !== undefined && baseOf(full) !== undefined) throw onlyIncrement(full.file.where)
    const header = await headerOf(last, full, path)
    if (full !== undefined && increment !== undefined) checkPairOf(full, increment, header)
    return new SalvagedContent(options, header, [full, increment], held.move())
  }

  sizeOfFiles(): number {
    const files = new Set([this.#full?.file, this.#increment?.file])
    return files.values().reduce((sum, file) => sum + (file?.size ?? 0), 0)
  }

  async peekManifest(): Promise<Manifest | undefined> {
    return (this.#increment ?? this.#full)!.trailer && this.manifest
  }

  async verify(): Promise<Manifest[]> {
    const increment = this.#increment
    if (increment === undefined) return []
    const changes = this.header.buckets.map(({ name }) => {
      const frames = increment.buckets.find(({ settings }) => settings.name === name)?.frames ?? []
      return { name, pages: pagesIn(increment.file, frames) }
    })
    await this.#changed.collect(changes)
    const end = this.#full?.trailer
    return end === undefined ? [] : [{ ...this.manifest, buckets: end.buckets }]
  }

  async *sections(): AsyncGenerator<Section, void> {
    const [full, increment] = [this.#full, this.#increment]
    const isDiscarded = (): boolean => false
    for (const bucket of full?.buckets ?? []) {
      const settings = sameBucketIn(this.header.buckets, bucket.settings)
      if (settings === undefined) continue
      const isChanged = increment && this.#changed.finderOf(settings.name)
      const pages = filterRows(this.#pagesOf(full!, bucket), ({ key }) => !isChanged?.(key))
      yield { settings, pages, isLast: increment === undefined, isDiscarded }
    }
    if (increment === undefined) return
    for (const settings of this.header.buckets) {
      const bucket = increment.buckets.find((each) => each.settings.name === settings.name) ?? { settings, frames: [] }
      const pages = filterRows(
        this.#pagesOf(increment, bucket),
        ({ set }) => this.#options.withDeletions || set.length > 0,
      )
      yield { settings, pages, isLast: true, isDiscarded }
    }
  }

  async *#pagesOf({ file }: BackupRemains, bucket: BucketRemains): AsyncGenerator<Buffer, void> {
    let rows = 0
    for await (const page of pagesIn(file, bucket.frames)) {
      for (const row = new EntryReader(page); row.next(); ) rows++
      yield page
    }
    this.bytes += bucket.frames.reduce((sum, { start, end }) => sum + end - start, 0)
    this.#rows.set(bucket, rows)
  }

  losses(): string[] {
    const [full, increment] = [this.#full, this.#increment]
    const last = (increment ?? full)!
    const ofFull = increment === undefined ? 'the backup' : 'the full backup'
    return [
      ...(full === undefined
        ? ['the file of the full backup, with all keys that have not changed']
        : this.#lostRows(full, ofFull)),
      ...(increment === undefined ? [] : this.#lostRows(increment, 'the increment')),
      ...(last.end < last.file.size ? ['the bytes after the end of the backup, which may have been an increment'] : []),
      ...(last.header === undefined ? ['the time of the backup, and the number of replicas of its store'] : []),
      ...(last.trailer === undefined && this.header.hasUsers ? ['the users and tokens'] : []),
    ]
  }

  #lostRows(remains: BackupRemains, name: string): string[] {
    const { trailer, buckets, hasGaps } = remains
    const isIncrement = remains === this.#increment
    const effect = isIncrement ? '. Those keys are missing, or are as in the full backup' : ''
    const restored = buckets.filter((bucket) => this.#rows.has(bucket))
    if (trailer === undefined) {
      // The sections before the last one with rows are whole, unless there is a gap.
      const whole = hasGaps
        ? 0
        : Math.max(
            0,
            restored.findLastIndex(({ frames }) => frames.length > 0),
          )
      const names = restored.slice(whole).map(({ settings }) => settings.name)
      // Only the header and the trailer list all buckets.
      const which = remains.header === undefined ? 'any bucket' : `these buckets: ${names.join(', ')}`
      return [`the end of ${name}, and so an unknown number of keys of ${which}${effect}`]
    }
    return restored.flatMap((bucket) => {
      const { records, deletions = 0 } = trailer.buckets.find(({ settings }) => settings.name === bucket.settings.name)!
      const lost = records + deletions - this.#rows.get(bucket)!
      const all = counted(records + deletions, isIncrement ? 'change' : 'key')
      return lost === 0
        ? []
        : `${formatCount(lost)} of the ${all} of bucket ${bucket.settings.name} in ${name}${effect}`
    })
  }

  [Symbol.dispose](): void {
    this.#held.dispose()
  }
}
