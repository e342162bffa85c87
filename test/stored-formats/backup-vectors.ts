/**
 * The content of the golden vectors in `vectors/`: one backup of each format, and one inventory of
 * each. Release 0.2.0 wrote them, except for inventory format 1, which is older. Never record them again.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { ByteWriter } from '../../src/base/bytes.ts'
import type { BackupHeader, BackupTrailer, BucketSettings } from '../../src/cli/backup/backup-format.ts'
import { BackupWriter } from '../../src/cli/backup/backup-writer.ts'
import { streamSink } from '../../src/cli/data/exporter.ts'
import { InventoryWriter } from '../../src/cli/data/inventory-writer.ts'
import { writeDeletion, writeRow } from '../../src/cluster/bulk/rows.ts'
import type { RowValue } from '../../src/model/requests.ts'
import { lastChecksumOf } from '../cli/backup/backup-parts.ts'
import { toBytes } from '../support/bytes.ts'
import { hashedRowsOf } from '../support/rows.ts'

export const backupPathOf = (version: number): string =>
  join(import.meta.dirname, 'vectors', `backup-${version}.sunwise`)
export const inventoryPathOf = (version: number): string =>
  join(import.meta.dirname, 'vectors', `inventory-${version}.inv`)

export type Row = { readonly key: Uint8Array; readonly values: readonly RowValue[] }
export type Section = {
  readonly settings: BucketSettings
  readonly rows: readonly Row[]
  readonly isDiscarded: boolean
}
export type Backup = {
  readonly header: BackupHeader
  readonly sections: readonly Section[]
  readonly trailer: BackupTrailer
}

const carts: BucketSettings = {
  name: 'carts',
  consistency: 'available',
  r: 2,
  w: 'prefer-quorum',
  conflict: 'siblings',
  durability: 'interval',
  ttl: '7d',
  valueBytesMax: 4096,
  nonAtomicMulti: true,
  nonExclusiveNx: false,
}
const locks: BucketSettings = {
  name: 'locks',
  consistency: 'strong',
  r: 'quorum',
  w: 'quorum',
  conflict: 'lww',
  durability: null,
  ttl: null,
  valueBytesMax: null,
  nonAtomicMulti: false,
  nonExclusiveNx: false,
}

const plain: RowValue = { value: toBytes('pear'), contentType: 'text/plain', expiresAtMs: undefined }
const expiring: RowValue = { value: Uint8Array.of(0, 255), contentType: 'image/x-own', expiresAtMs: 4_000_000_000_000 }
/** The keys of one partition, in order. The last one is not UTF-8. */
export const cartRows: readonly Row[] = [
  { key: toBytes('{a}1'), values: [plain] },
  { key: Uint8Array.of(...toBytes('{a}'), 255), values: [expiring, plain] },
]
const deletion: Row = { key: toBytes('{a}0'), values: [] }

const redisBucket = 'db0'
const cluster = { healAfterMs: 600_000, sites: ['east', 'west'], home: 'east', spans: true }
/** The optional fields of each full backup. The next version is its increment. */
const fieldsByVersion: Readonly<Record<number, Partial<BackupHeader>>> = {
  3: {},
  5: { redisBucket },
  7: { settings: { etagBase: 1_780_000_000_000_000, cluster: null } },
  9: { redisBucket, settings: { etagBase: 0, cluster } },
}
export const fullVersions: readonly number[] = Object.keys(fieldsByVersion).map(Number)

function pageOf(rows: readonly Row[]): Uint8Array {
  const writer = new ByteWriter()
  for (const { key, values } of rows) {
    if (values.length === 0) writeDeletion(writer, key)
    else writeRow(writer, key, values)
  }
  return writer.written
}

export function backupOf(version: number): Backup {
  const isFull = fullVersions.includes(version)
  const base = isFull ? {} : { base: lastChecksumOf(readFileSync(backupPathOf(version - 1))) }
  const rows = isFull ? cartRows : [deletion, ...cartRows]
  const deleted = (deletions: number): object => (isFull ? {} : { deletions })
  const bytes = pageOf(rows).length
  return {
    header: {
      createdMs: 1_790_000_000_000 + version,
      storeId: '0011223344556677',
      replicationFactor: 3,
      hasUsers: true,
      buckets: [carts, locks],
      ...fieldsByVersion[isFull ? version : version - 1],
      ...base,
    },
    sections: [
      { settings: carts, rows, isDiscarded: false },
      { settings: { ...carts, name: 'gone' }, rows: cartRows, isDiscarded: true },
      { settings: locks, rows: [], isDiscarded: false },
    ],
    trailer: {
      buckets: [
        { settings: carts, read: 'all', isStale: false, records: 2, largestValueBytes: 4, bytes, ...deleted(1) },
        { settings: locks, read: 'quorum', isStale: true, records: 0, largestValueBytes: 0, bytes: 0, ...deleted(0) },
      ],
      users: [
        { name: 'ada', role: 'admin', buckets: null, passwordHash: 'p' },
        { name: 'shop', role: 'write', buckets: ['carts'], passwordHash: 'q' },
      ],
      tokens: [{ id: '0123456789abcdef', user: 'shop', description: 'checkout', createdAtMs: 1, hash: 'h' }],
    },
  }
}

export async function writeBackup({ header, sections, trailer }: Backup): Promise<Buffer> {
  const chunks: Uint8Array[] = []
  const sink = streamSink(async (bytes) => void chunks.push(bytes))
  const writer = await BackupWriter.begin(sink, header)
  for (const { settings, rows, isDiscarded } of sections) {
    await (await (await writer.beginBucket(settings)).encode(pageOf(rows))).write()
    if (isDiscarded) await writer.discardBucket()
  }
  await writer.end(trailer)
  return Buffer.concat(chunks)
}

/** Each has one row of `cartRows`, and becomes one block of an inventory. */
export const hashedPages: readonly Uint8Array[] = cartRows.map((row) => hashedRowsOf(pageOf([row])))

export async function writeInventory(file: string): Promise<void> {
  using writer = new InventoryWriter(file)
  writer.beginBucket()
  for (const page of hashedPages) writer.add(page)
  writer.endBucket('carts', 'available siblings', true)
  writer.beginBucket()
  writer.endBucket('locks', null)
  writer.end({ storeId: '0011223344556677', backup: 'ab', prefix64: 'ew' })
  await writer.publish()
}
