/** Reads all bytes of a backup, and checks that an increment belongs to its full backup. */
import { statSync } from 'node:fs'
import { SunwiseError } from '../../base/errors.ts'
import { ProgressBar } from '../progress.ts'
import type { Terminal } from '../terminal.ts'
import { FrameKind, type Manifest } from './backup-format.ts'
import { BackupFrameReader, damaged } from './backup-frame-reader.ts'
import { BackupReader, readManifest, secondIncrement } from './backup-reader.ts'
import { deviceStream } from './device-stream.ts'

/** A full backup or an increment, whose checksums are all right. */
export type VerifiedBackup = {
  readonly manifest: Manifest
  /** As in `BackupReader`. */
  readonly where: string
  /** The numbers of the sections whose bucket was deleted while it was read. */
  readonly discarded: ReadonlySet<number>
}

/**
 * Reads a stream to its end, and closes it. Returns its backup, and the increment that may follow.
 *
 * @throws the errors of `BackupReader`
 */
export async function verifyStream(
  terminal: Terminal,
  first: BackupReader,
  bytesTotal: number | undefined,
): Promise<VerifiedBackup[]> {
  using _input = first
  const state = { label: 'verify', count: 0, unit: 'buckets', bytesTotal }
  using _progress = new ProgressBar(terminal, () => ({ ...state, bytes: first.position }))
  const verified: VerifiedBackup[] = []
  for (let reader: BackupReader | undefined = first; reader !== undefined; reader = reader.increment) {
    const discarded = new Set<number>()
    for (; (await reader.nextBucket()) !== undefined; state.count++) {
      for await (const _ of reader.rows());
      if (reader.isDiscarded) discarded.add(reader.sectionNumber)
    }
    verified.push({ manifest: await reader.end(), where: reader.where, discarded })
  }
  return verified
}

/** See `verifyStream`. */
export async function verifyFile(terminal: Terminal, file: string): Promise<VerifiedBackup[]> {
  const reader = await BackupReader.openFile(file)
  const bytesTotal = statSync(file, { throwIfNoEntry: false })?.size
  return await verifyStream(terminal, reader, bytesTotal)
}

/**
 * Checks that a file still has the bytes that were written for `manifest`. It compares only the
 * checksums, because `backup create` reads whole backups each night, and need not decompress them.
 *
 * @throws the errors of `BackupFrameReader`, or the reason of the signal
 */
export async function verifyChecksums(
  terminal: Terminal,
  file: string,
  manifest: Manifest,
  signal: AbortSignal,
): Promise<void> {
  using frames = new BackupFrameReader(deviceStream(file), `"${file}"`)
  const state = { label: 'verify', count: 0, unit: 'frames', bytesTotal: manifest.bytes }
  using _progress = new ProgressBar(terminal, () => ({ ...state, bytes: frames.position }))
  await frames.readPreamble()
  for (; (await frames.readCompressed()).kind !== FrameKind.trailer; state.count++) signal.throwIfAborted()
  // This checks the footer, and that nothing follows it.
  const { checksum } = await readManifest(file)
  if (checksum !== manifest.checksum || frames.checksum.toString('hex') !== checksum)
    throw damaged(frames.where, 'it has been replaced')
}

/** An increment was given with a full backup that is not its own. */
export class WrongPairError extends SunwiseError {}

type Dated = { readonly createdMs: number }

export function wrongPair(full: Dated, increment: Dated, where: string): WrongPairError {
  const timeOf = ({ createdMs }: Dated): string => new Date(createdMs).toISOString()
  const what = `the increment of ${timeOf(increment)} does not build on the full backup of ${timeOf(full)}`
  const advice = 'It needs the full backup that wrote its inventory'
  return new WrongPairError('CONFLICT', `Cannot use the backup ${where}: ${what}. ${advice}`)
}

/** Checks that at most one increment follows a full backup, and that it is its own. @throws CONFLICT, BACKUP_CORRUPT */
export function checkPair([full, increment, further]: readonly VerifiedBackup[]): void {
  if (further !== undefined) throw secondIncrement(further.where)
  if (increment !== undefined && increment.manifest.base !== full!.manifest.checksum)
    throw wrongPair(full!.manifest, increment.manifest, increment.where)
}
