import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { FoundRecord, KeptRecords } from '../../../src/engine/storage/found-record.ts'
import { encodeRecord } from '../../../src/engine/storage/record.ts'
import { emptyVersionSet } from '../../../src/model/versions/version-set.ts'

const toBytes = ({ u8, at, bytes }: FoundRecord): Uint8Array => u8.slice(at, at + bytes)

describe('KeptRecords', () => {
  it('keeps records from tables intact while later lookups overwrite their block', () => {
    const i32 = new Int32Array(256)
    const u8 = new Uint8Array(i32.buffer)
    const found = new FoundRecord()
    const kept = new KeptRecords()
    // The first command grows the buffer, and the second one reuses it.
    for (let command = 0; command < 2; command++) {
      kept.clear()
      const records = Array.from({ length: 20 }, (_, index) => {
        const key = Buffer.from(`key ${command} ${index}`)
        encodeRecord(u8, i32, 16, 0, 1, key, 0, key.length, emptyVersionSet)
        found.inBuffer(u8, i32, 16)
        return { expected: toBytes(found), copy: kept.keep(found) }
      })
      for (const { expected, copy } of records) assert.deepEqual(toBytes(copy), expected)
      assert.equal(
        kept.copiedBytes,
        records.reduce((sum, { expected }) => sum + expected.length, 0),
      )
    }
  })
})
