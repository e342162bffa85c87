/** Turns a page of rows into hashed rows (cluster/bulk/hashed-rows.ts), a slice at a time. */
import { createHash, hash } from 'node:crypto'
import { ByteWriter, noBytes, plainBytes } from '../../../base/bytes.ts'
import { rowHashBytes, writeHashedRow } from '../../../cluster/bulk/hashed-rows.ts'
import { EntryReader } from '../../../engine/storage/page-entries.ts'

/** A slice takes about a millisecond. Each row counts as `rowCostBytes` more than it has. */
const sliceBytes = 256 * 1024
const rowCostBytes = 512
const hashesPerSlice = 4096

/**
 * Returns each row with its hash, and without its values if `knownHashes` has that hash. Yields
 * after each slice, so that the caller can serve other clients.
 */
export function* hashRows(page: Uint8Array, knownHashes: Uint8Array): Generator<void, Uint8Array> {
  const known = new Set<string>()
  const text = Buffer.from(knownHashes.buffer, knownHashes.byteOffset, knownHashes.length).toString('latin1')
  for (let at = 0, count = 1; at < text.length; at += rowHashBytes, count++) {
    known.add(text.slice(at, at + rowHashBytes))
    if (count % hashesPerSlice === 0) yield
  }
  const rows = plainBytes(page)
  const hashed = new ByteWriter()
  let spentBytes = 0
  for (const row = new EntryReader(rows); row.next(); ) {
    const bytes = rows.subarray(row.start, row.end)
    const digest = bytes.length > sliceBytes ? yield* digestInSlices(bytes) : hash('sha256', bytes, 'binary')
    const rowHash = digest.slice(0, rowHashBytes)
    writeHashedRow(hashed, row.key, rowHash, known.has(rowHash) ? noBytes : row.set)
    spentBytes += bytes.length + rowCostBytes
    if (spentBytes < sliceBytes) continue
    spentBytes = 0
    yield
  }
  return hashed.written
}

function* digestInSlices(bytes: Uint8Array): Generator<void, string> {
  const sha256 = createHash('sha256')
  for (let start = 0; start < bytes.length; start += sliceBytes) {
    sha256.update(bytes.subarray(start, start + sliceBytes))
    yield
  }
  return sha256.digest('binary')
}
