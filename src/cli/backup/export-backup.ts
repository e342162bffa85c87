/** Reads the rows of one bucket from a backup, for `backup export`. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { ByteWriter, noBytes } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { rowHashBytes, writeHashedRow } from '../../cluster/bulk/hashed-rows.ts'
import { compareKeys } from '../../engine/shard/key-range.ts'
import { EntryReader } from '../../engine/storage/page-entries.ts'
import { partitionOfKey } from '../../model/slots.ts'
import type { CommandContext } from '../command-context.ts'
import { type InventoryBucket, InventoryReader } from '../data/inventory-reader.ts'
import { InventoryWriter } from '../data/inventory-writer.ts'
import { note } from '../terminal.ts'
import type { Manifest } from './backup-format.ts'
import { BackupInput } from './backup-input.ts'
import { readManifest } from './backup-reader.ts'
import type { BackupSource } from './backup-source.ts'
import { type VerifiedBackup, verifyBackup } from './verify-backup.ts'

const noHash = '\0'.repeat(rowHashBytes)

/**
 * Yields pages of rows with each key once, and returns the manifest. A full backup is read once, so
 * the rows before any damage are yielded.
 *
 * @throws the errors of `BackupInput`, or BAD_CONFIG if a pipe turns out to have an increment
 */
export async function* rowsOfBucket(
  context: CommandContext,
  source: BackupSource,
  bucket: string,
): AsyncGenerator<Uint8Array, Manifest> {
  if (await hasIncrement(source)) return yield* mergedRows(source, await verifyBackup(context, source), bucket)
  using input = await BackupInput.open(source)
  const { reader } = input
  for (let settings = await reader.nextBucket(); settings !== undefined; settings = await reader.nextBucket()) {
    if (settings.name !== bucket) continue
    yield* reader.rows()
    const warning = `warning: bucket ${bucket} was deleted during the backup, but some of its old keys may be printed`
    if (reader.isDiscarded) note(context.terminal, warning)
  }
  if (!(await input.next())) return input.manifests[0]!
  const advice = 'The lines so far are those of the full backup. Store both in one file, and name that'
  throw new SunwiseError('BAD_CONFIG', `Cannot export an increment that can be read only once. ${advice}`)
}

async function hasIncrement({ files = [] }: BackupSource): Promise<boolean> {
  if (files.length !== 1) return files.length > 1
  // The pass over the rows reports the damage when it gets there.
  return (await readManifest(files[0]!).catch(() => undefined))?.base !== undefined
}

/**
 * Yields the rows of the increment, and then those of the full backup for all other keys. The keys
 * of the increment wait in a temporary inventory, because they may not fit into memory.
 */
async function* mergedRows(
  source: BackupSource,
  verified: VerifiedBackup,
  bucket: string,
): AsyncGenerator<Uint8Array, Manifest> {
  async function* pagesOf(which: 'full' | 'increment'): AsyncGenerator<Uint8Array, void> {
    using input = await BackupInput.open(source)
    if (which === 'increment') await input.next()
    const { reader } = input
    for (let settings = await reader.nextBucket(); settings !== undefined; settings = await reader.nextBucket())
      if (settings.name === bucket && verified.counts(reader, settings)) yield* reader.rows()
  }
  using held = new DisposableStack()
  const directory = held.adopt(mkdtempSync(join(tmpdir(), 'sunwise-')), (path) => rmSync(path, { recursive: true }))
  const file = join(directory, 'changed')
  const writer = held.use(new InventoryWriter(file))
  writer.beginBucket()
  for await (const page of pagesOf('increment')) {
    const keys = new ByteWriter()
    for (const row = new EntryReader(page); row.next(); ) writeHashedRow(keys, row.key, noHash, noBytes)
    writer.add(keys.written)
    yield filtered(page, (row) => row.set.length > 0)
  }
  writer.endBucket(bucket, null)
  writer.end({ backup: null, prefix64: '' })
  await writer.publish()
  const isChanged = finderIn(held.use(new InventoryReader(file)).bucket(bucket)!)
  for await (const page of pagesOf('full')) yield filtered(page, ({ key }) => !isChanged(key))
  return verified.manifests.at(-1)!
}

function filtered(page: Uint8Array, isKept: (row: EntryReader) => boolean): Uint8Array {
  const kept = new ByteWriter(page.length)
  for (const row = new EntryReader(page); row.next(); ) if (isKept(row)) kept.raw(page, row.start, row.end - row.start)
  return kept.written
}

/** Returns a test for whether `keys` has a key. Within each partition, it must get ascending keys. */
function finderIn(keys: InventoryBucket): (key: Uint8Array) => boolean {
  /** The last key that was tested in each partition that was left. */
  const positions = new Map<number, Uint8Array>()
  let current: { partition: number; next: ReturnType<InventoryBucket>; last: Uint8Array } | undefined
  let listed: Uint8Array | undefined
  return (key) => {
    const partition = partitionOfKey(key)
    if (current?.partition !== partition) {
      if (current !== undefined) positions.set(current.partition, Uint8Array.from(current.last))
      current = { partition, next: keys(partition, positions.get(partition)), last: key }
      listed = current.next()?.key
    }
    current.last = key
    while (listed !== undefined && compareKeys(listed, key) < 0) listed = current.next()?.key
    return listed !== undefined && compareKeys(listed, key) === 0
  }
}
