/** Reads all bytes of a backup, and of its full backup if it is an increment. */
import type { CommandContext } from '../command-context.ts'
import { ProgressBar } from '../progress.ts'
import { type BucketSettings, kindOf, type Manifest } from './backup-format.ts'
import { BackupInput } from './backup-input.ts'
import type { BackupReader } from './backup-reader.ts'
import { type BackupSource, sizeOf } from './backup-source.ts'

export type VerifiedBackup = {
  /** Of the full backup, and then of the increment, if there is one. */
  readonly manifests: readonly Manifest[]
  /**
   * Tells a second pass whether the section at which `reader` is belongs to the final state. It
   * does not if its bucket was deleted while it was read, or before the increment.
   */
  counts(reader: BackupReader, settings: BucketSettings): boolean
}

const sectionOf = ({ header, sectionNumber }: BackupReader): string => `${header.base} ${sectionNumber}`

/** @throws the errors of `BackupInput` */
export async function verifyBackup({ terminal }: CommandContext, source: BackupSource): Promise<VerifiedBackup> {
  using input = await BackupInput.open(source)
  const state = { label: 'verify', count: 0, unit: 'buckets', bytesTotal: sizeOf(source) }
  using _progress = new ProgressBar(terminal, () => ({ ...state, bytes: input.bytes }))
  const discarded = new Set<string>()
  do {
    for (const { reader } = input; (await reader.nextBucket()) !== undefined; state.count++) {
      for await (const _ of reader.rows());
      if (reader.isDiscarded) discarded.add(sectionOf(reader))
    }
  } while (await input.next())
  const { manifests } = input
  const kinds = new Map(manifests.at(-1)!.buckets.map(({ settings }) => [settings.name, kindOf(settings)]))
  return {
    manifests,
    counts: (reader, settings) => !discarded.has(sectionOf(reader)) && kinds.get(settings.name) === kindOf(settings),
  }
}
