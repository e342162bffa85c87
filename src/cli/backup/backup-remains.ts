/**
 * Works out what is left of a damaged backup: which bucket each intact frame of rows belongs to.
 *
 * Say a damaged block has destroyed the last rows of `carts` and the frame that begins `orders`. The
 * rows after that block name no bucket. But they reach the frame that begins `users`, and the trailer
 * lists `orders` just before that. Rows whose bucket stays in doubt are left out.
 */
import { tryParseJson } from '../../base/json.ts'
import { problemOf } from '../../base/shape.ts'
import { rowsPageBytes, visitRows } from '../../cluster/bulk/rows.ts'
import { keyJsonBytesMax } from '../../config.ts'
import { EntryReader } from '../../engine/storage/page-entries.ts'
import {
  BackupBytes,
  type BackupHeader,
  type BackupTrailer,
  type BucketSettings,
  FrameKind,
  headerShape,
  settingsShape,
  trailerShape,
} from './backup-format.ts'
import { damaged } from './backup-frame-reader.ts'
import type { DamagedFile, IntactFrame } from './damaged-file.ts'

/** An intact frame without its rows. `bytes` is their size. */
type Found = Omit<IntactFrame, 'content'> & { readonly bytes: number; readonly json: unknown }

export type BucketRemains = { readonly settings: BucketSettings; readonly frames: readonly Found[] }

export type BackupRemains = {
  readonly file: DamagedFile
  readonly header: BackupHeader | undefined
  readonly trailer: (BackupTrailer & { readonly base?: string; readonly checksum: string }) | undefined
  /** Also those that have lost all their rows. */
  readonly buckets: readonly BucketRemains[]
  /** Whether an intact frame follows damaged bytes. */
  readonly hasGaps: boolean
  /** The position after its footer, or the size of the file if the trailer is lost. */
  readonly end: number
}

const shapesByKind = new Map<number, Parameters<typeof problemOf>[0]>([
  [FrameKind.header, headerShape],
  [FrameKind.bucket, settingsShape],
  [FrameKind.trailer, trailerShape],
])

/** Reads a whole file. Returns the remains of its backup, and of the increment that may follow that. */
export async function remainsIn(file: DamagedFile, onProgress: (position: number) => void): Promise<BackupRemains[]> {
  const runs: Found[][] = []
  for await (const { content, ...frame } of file.frames()) {
    const shape = shapesByKind.get(frame.kind)
    const json = shape && tryParseJson(content.toString())
    const problem = shape && problemOf(shape, json)
    if (problem !== undefined) throw damaged(file.where, `a frame has an invalid field ${problem}`)
    if (runs.length === 0 || frame.gap !== 'none') runs.push([])
    runs.at(-1)!.push({ ...frame, bytes: content.length, json })
    onProgress(frame.end)
  }
  const second = runs.findIndex(([first]) => isInnerHeader(first!) && Object(first!.json).base !== undefined)
  const backups = second < 0 ? [runs] : [runs.slice(0, second), runs.slice(second)]
  return backups.map((own, index) => {
    // A header or a trailer in the middle is of another backup, such as one that was stored as a value.
    const isOwn = (run: readonly Found[], at: number): boolean =>
      (!isInnerHeader(run[0]!) || (index === 1 && at === 0)) &&
      (run.at(-1)!.kind !== FrameKind.trailer || at === own.length - 1 || run[0]!.kind === FrameKind.header)
    const frames = own.filter(isOwn).flat()
    const trailerIndex = frames.findIndex(({ kind }) => kind === FrameKind.trailer)
    return remainsOf(file, trailerIndex < 0 ? frames : frames.slice(0, trailerIndex + 1))
  })
}

const isInnerHeader = ({ kind, gap }: Found): boolean => kind === FrameKind.header && gap !== 'none'

/** The frames of rows from one intact frame of a bucket to the next, split at each gap that may hide such a frame. */
type Span = { readonly opener: BucketSettings | undefined; readonly stretches: Found[][]; isDiscarded: boolean }

function spansOf(frames: readonly Found[]): Span[] {
  const spans: Span[] = [{ opener: undefined, stretches: [[]], isDiscarded: false }]
  for (const frame of frames) {
    const span = spans.at(-1)!
    if (frame.gap === 'unknown') span.stretches.push([])
    if (frame.kind === FrameKind.rows) span.stretches.at(-1)!.push(frame)
    if (frame.kind === FrameKind.discard) span.isDiscarded = true
    if (frame.kind === FrameKind.bucket)
      spans.push({ opener: frame.json as BucketSettings, stretches: [[]], isDiscarded: false })
  }
  return spans
}

function remainsOf(file: DamagedFile, frames: readonly Found[]): BackupRemains {
  const header = frames.find(({ kind }) => kind === FrameKind.header)?.json as BackupHeader | undefined
  const last = frames.find(({ kind }) => kind === FrameKind.trailer)
  const trailer = last && { ...(last.json as BackupTrailer), checksum: last.checksum.toString('hex') }
  // The header has the order of the sections too, unless buckets were created or deleted meanwhile.
  const listed = trailer?.buckets ?? header?.buckets.map((settings) => ({ settings })) ?? []
  const buckets = bucketsOf(spansOf(frames), listed, trailer !== undefined)
  const hasGaps = frames.some(({ gap }) => gap !== 'none')
  return { file, header, trailer, buckets, hasGaps, end: last ? last.end + BackupBytes.footer : file.size }
}

/** `isFinal` says that `listed` is from the trailer, which has exactly the sections that count. */
function bucketsOf(spans: readonly Span[], listed: readonly Listed[], isFinal: boolean): BucketRemains[] {
  const indexOf = (opener?: BucketSettings): number =>
    listed.findIndex(({ settings }) => settings.name === opener?.name)
  const buckets = new Map(listed.map(({ settings }) => [settings.name, { settings, stretches: [] as Found[][] }]))
  for (const [at, { opener, stretches, isDiscarded }] of spans.entries()) {
    if (isDiscarded && stretches.length === 1) {
      if (!isFinal) buckets.delete(opener?.name ?? '')
      continue
    }
    // This replaces an earlier section of the same name, whose bucket was deleted.
    if (opener !== undefined && (!isFinal || buckets.has(opener.name)))
      buckets.set(opener.name, { settings: opener, stretches: [] })
    const [from, next] = [opener === undefined ? 0 : indexOf(opener), indexOf(spans[at + 1]?.opener)]
    const candidates = from < 0 || isDiscarded ? [] : listed.slice(from, next < 0 ? undefined : next)
    const isClosed = next >= 0 || (isFinal && at === spans.length - 1)
    const owners = ownersOf(stretches, opener, candidates, isClosed)
    for (const [index, frames] of stretches.entries()) buckets.get(owners[index] ?? '')?.stretches.push(frames)
  }
  return Array.from(buckets.values(), ({ settings, stretches }) => ({ settings, frames: stretches.flat() }))
}

/** Only the trailer has the size of a section. */
type Listed = { readonly settings: BucketSettings; readonly bytes?: number }

/**
 * Returns the bucket of each stretch of a span, or undefined if it is in doubt. `candidates` are the
 * sections that the span may cover. `isClosed` says that the last of them ends the span.
 */
function ownersOf(
  stretches: readonly (readonly Found[])[],
  opener: BucketSettings | undefined,
  candidates: readonly Listed[],
  isClosed: boolean,
): (string | undefined)[] {
  const certain = stretches.map((_, index) => {
    if (index === 0) return opener?.name
    return isClosed && index === stretches.length - 1 ? candidates.at(-1)?.settings.name : undefined
  })
  const bytesOf = (name: string): number =>
    stretches
      .flatMap((frames, index) => (certain[index] === name ? frames : []))
      .reduce((sum, { bytes }) => sum + bytes, 0)
  const incomplete = candidates.filter(({ settings, bytes = Infinity }) => bytesOf(settings.name) < bytes)
  return certain.map((name) => name ?? (incomplete.length === 1 ? incomplete[0]!.settings.name : undefined))
}

/** Yields the whole rows in some frames of a section, as pages. */
export async function* pagesIn(file: DamagedFile, frames: readonly Found[]): AsyncGenerator<Buffer, void> {
  let rest: Buffer = Buffer.alloc(0)
  let isAtRow = true
  for (const frame of frames) {
    // After a gap, a frame may begin in the middle of a large row, whose value must not be read as rows.
    if (frame.gap !== 'none') [rest, isAtRow] = [Buffer.alloc(0), false]
    const page = Buffer.concat([rest, await file.contentAt(frame)])
    isAtRow ||= isWholePage(page)
    const row = new EntryReader(page)
    while (isAtRow && row.next());
    const continues = frame.bytes === rowsPageBytes && page.length - row.end <= keyJsonBytesMax
    rest = continues ? page.subarray(row.end) : Buffer.alloc(0)
    if (row.end > 0) yield page.subarray(0, row.end)
  }
}

function isWholePage(page: Buffer): boolean {
  try {
    visitRows(page, () => {})
    return true
  } catch {
    return false
  }
}
