/**
 * The fields of a stored set or map (`Fields` in state.ts). Say a client adds a member to a set of
 * 2,000. Only that field is decoded, and the others are copied from the old bytes to the new ones.
 *
 * It keeps the order of a `Map`, so the new bytes do not depend on which fields were decoded.
 */
import type { FieldReader, FieldWriter } from './field-codec.ts'
import { FieldIndex } from './field-index.ts'
import { type Field, type Fields, type PackedSummary, typeOfField } from './state.ts'
import { VarintCursor } from './varint.ts'

export class PackedFields implements Fields {
  /** Undefined once all fields are decoded. */
  #index: FieldIndex | undefined
  #unpacked = new Map<string, Field>()
  /** The rows that are not packed, with their keys. */
  #keys = new Map<number, string>()
  /** The rows of the unpacked fields that have kept their place. The others follow the last row. */
  #rows = new Map<string, number>()
  #searched = new Set<string>()
  /** `PackedSummary.textBytes` of the packed fields. */
  #textBytes = 0

  /** Reads `count` fields. `reader` must end where `bytes` does, and fails if a field is malformed. */
  static read(reader: FieldReader, bytes: Uint8Array, count: number): Fields {
    const fields = new PackedFields()
    const index = new FieldIndex(bytes, reader.baseline, Math.min(count, reader.remaining))
    const cursor = new VarintCursor(bytes, bytes.length - reader.remaining)
    const catchUp = (): boolean => reader.skip(cursor.at - (bytes.length - reader.remaining))
    for (let row = 0; row < count; row++) {
      if (index.add(row, cursor)) continue
      catchUp()
      fields.#place(row, reader.key(), reader.field())
      if (reader.failed) break
      cursor.at = bytes.length - reader.remaining
    }
    catchUp()
    if (index.typeDigit === 0) return fields.#unpacked
    fields.#index = index
    fields.#textBytes = index.textBytes
    return fields
  }

  get unpacked(): ReadonlyMap<string, Field> {
    return this.#unpacked
  }

  get packed(): PackedSummary | undefined {
    const count = this.#packedCount
    if (count === 0) return undefined
    const { typeDigit, hasCounters } = this.#index!
    return { type: typeOfField(String.fromCharCode(typeDigit)), count, textBytes: this.#textBytes, hasCounters }
  }

  get #packedCount(): number {
    return this.#index === undefined ? 0 : this.#index.keyStarts.length - this.#keys.size
  }

  get size(): number {
    return this.#packedCount + this.#unpacked.size
  }

  /** Returns the packed fields as rows of their index, sorted by name. Undefined if all are decoded. */
  packedRows(): { readonly index: FieldIndex; readonly rows: readonly number[] } | undefined {
    const index = this.#index
    if (index === undefined) return undefined
    const rows = index.sortedRows()
    return { index, rows: rows.length === this.#packedCount ? rows : rows.filter((row) => !this.#keys.has(row)) }
  }

  get(key: string): Field | undefined {
    this.#unpack(key)
    return this.#unpacked.get(key)
  }

  set(key: string, field: Field): void {
    this.#unpack(key)
    this.#unpacked.set(key, field)
  }

  delete(key: string): void {
    this.#unpack(key)
    this.#unpacked.delete(key)
    this.#rows.delete(key)
  }

  keys(): MapIterator<string> {
    return this.#unpackAll().keys()
  }

  values(): MapIterator<Field> {
    return this.#unpackAll().values()
  }

  entries(): MapIterator<[string, Field]> {
    return this.#unpackAll().entries()
  }

  [Symbol.iterator](): MapIterator<[string, Field]> {
    return this.entries()
  }

  copy(): PackedFields {
    const copy = new PackedFields()
    copy.#index = this.#index
    copy.#unpacked = new Map(this.#unpacked)
    copy.#keys = new Map(this.#keys)
    copy.#rows = new Map(this.#rows)
    copy.#textBytes = this.#textBytes
    return copy
  }

  write(writer: FieldWriter): void {
    this.#visit(
      (index, first, end) => index.copy(first, end, writer),
      (key, field) => writer.field(key, field),
    )
  }

  /** Visits all fields in their order: the packed ones as ranges of rows, and the others one by one. */
  #visit(
    visitRows: (index: FieldIndex, first: number, end: number) => void,
    visitField: (key: string, field: Field) => void,
  ): void {
    const index = this.#index
    if (index !== undefined) {
      let first = 0
      for (const [row, key] of [...this.#keys].sort((a, b) => a[0] - b[0])) {
        visitRows(index, first, row)
        if (this.#rows.get(key) === row) visitField(key, this.#unpacked.get(key)!)
        first = row + 1
      }
      visitRows(index, first, index.keyStarts.length)
    }
    for (const [key, field] of this.#unpacked) if (!this.#rows.has(key)) visitField(key, field)
  }

  #place(row: number, key: string, field: Field): void {
    this.#keys.set(row, key)
    this.#rows.set(key, row)
    this.#unpacked.set(key, field)
  }

  #unpack(key: string): void {
    const index = this.#index
    if (index === undefined || this.#unpacked.has(key) || this.#searched.has(key)) return
    this.#searched.add(key)
    const row = index.find(key)
    if (row < 0 || this.#keys.has(row)) return
    const field = index.fieldAt(row)
    this.#textBytes -= key.length - 1 + (field.subtotals.length === 0 ? field.items[0]!.value.length : 0)
    this.#place(row, key, field)
  }

  #unpackAll(): Map<string, Field> {
    if (this.#index === undefined) return this.#unpacked
    const all = new Map<string, Field>()
    this.#visit(
      (index, first, end) => {
        for (let row = first; row < end; row++) all.set(index.keyAt(row), index.fieldAt(row))
      },
      (key, field) => all.set(key, field),
    )
    this.#index = undefined
    this.#unpacked = all
    this.#rows.clear()
    return all
  }
}
