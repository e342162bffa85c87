/**
 * Reads the rows of a CSV or TSV file as JSON objects. Cells stay text, unless `--numbers` names
 * their column. Without a flag for the key, the column `key` has it.
 *
 *     id,name,qty        --key 'item:<id>' --numbers qty
 *     007,Ada,2          item:007    {"id":"007","name":"Ada","qty":2}
 */
import { SunwiseError } from '../../base/errors.ts'
import { quote } from '../../base/suggestion.ts'
import { counted } from '../quantity.ts'
import { CsvDoubts } from './csv-doubts.ts'
import { type Header, headerOf, indexOfColumn } from './csv-header.ts'
import { type NumberStyle, numberJsonOf, numberProblemOf } from './csv-numbers.ts'
import { type CsvRow, CsvRows } from './csv-rows.ts'
import { peek, type TextInput } from './file-input.ts'
import type { FileOptions } from './import-options.ts'
import { isExpiryName, type ParsedRecord, problem } from './import-record.ts'
import type { FileRecords } from './import-source.ts'
import { KeyTemplate } from './key-template.ts'
import { WholeRecords } from './whole-record.ts'

/** Enough for a title, and for the header of a wide table. */
const headLength = 256 * 1024

const wrongQuotes =
  'a cell in quotes has no closing quote, or text behind it, so the rest is not read. Write a quote within a cell as ""'

/** Older spreadsheets on a Mac end their lines with a CR alone. */
async function* withNewlines(chunks: AsyncIterable<string>): AsyncGenerator<string> {
  let held = ''
  for await (const chunk of chunks) {
    const text = held + chunk
    held = text.endsWith('\r') ? '\r' : ''
    yield text.slice(0, text.length - held.length).replace(/\r\n?/g, '\n')
  }
}

/** @throws BAD_REQUEST if the header lacks a column that the options name */
export async function openCsvRecords(name: string, input: TextInput, options: FileOptions): Promise<FileRecords> {
  const endsWithCr = /^[^\r\n]*\r[^\n]/.test(input.head)
  const { head, chunks } = await peek(endsWithCr ? withNewlines(input.chunks) : input.chunks, headLength)
  const key = options.key ?? KeyTemplate.ofFields(['key'])
  const needed = [...key.fields, ...options.numbers, ...(options.ttlField === undefined ? [] : [options.ttlField])]
  const header = headerOf(head, name, needed, options.key !== undefined)
  const table = header && new CsvTable(header, key, options)
  return {
    async *records() {
      if (header === undefined) return
      const rows = new CsvRows(header.delimiter)
      const convert = (some: readonly CsvRow[]): ParsedRecord[] => some.flatMap((row) => table!.recordOf(row) ?? [])
      for await (const chunk of chunks) {
        const some = rows.push(chunk)
        yield convert(some)
        if (some.length > 0 && some.at(-1)!.cells === undefined) return
      }
      yield convert(rows.end())
    },
    warnings: () => table?.warnings() ?? [],
    mayRepeatKeys: true,
  }
}

class CsvTable {
  readonly #header: Header
  readonly #names: ReadonlySet<string>
  readonly #records: WholeRecords
  /** The columns that have names. `start` is the JSON before the value. */
  readonly #members: readonly { readonly at: number; readonly start: string; readonly isNumber: boolean }[]
  readonly #unnamed: readonly number[]
  readonly #keyColumns: readonly number[]
  readonly #ttlColumn: number
  readonly #expiryName: string | undefined
  readonly #style: NumberStyle
  readonly #trims: boolean
  readonly #doubts: CsvDoubts
  /** Defined while the latest row looks like the totals of a spreadsheet. */
  #totalsLine: number | undefined

  constructor(header: Header, key: KeyTemplate, options: FileOptions) {
    const { columns, delimiter } = header
    this.#header = header
    this.#doubts = new CsvDoubts(header)
    this.#names = new Set(columns)
    this.#records = new WholeRecords(key, options)
    const numbers = options.numbers.map((name) => indexOfColumn(columns, name))
    this.#members = [...columns.entries()]
      .filter(([, name]) => name !== '')
      .map(([at, name], index) => ({
        at,
        start: `${index === 0 ? '{' : ','}${JSON.stringify(name)}:`,
        isNumber: numbers.includes(at),
      }))
    this.#unnamed = [...columns.keys()].filter((at) => columns[at] === '')
    this.#keyColumns = key.fields.map((field) => indexOfColumn(columns, field))
    this.#ttlColumn = options.ttlField === undefined ? -1 : indexOfColumn(columns, options.ttlField)
    this.#expiryName = columns.find(isExpiryName)
    this.#style = { decimal: options.decimal, mayGroupByPoints: !delimiter.startsWith(',') }
    this.#trims = options.trims || header.isSpaced
  }

  /** Returns undefined for a header. @throws BAD_REQUEST */
  recordOf({ line, cells }: CsvRow): ParsedRecord | undefined {
    if (line <= this.#header.line) return undefined
    if (this.#header.isSpaced && cells?.some((cell) => /^ +"/.test(cell)))
      return problem(`line ${line}: has a space before the opening quote of a cell; remove it`)
    const trimmed = this.#trims ? cells?.map((cell) => cell.trim()) : cells
    if (trimmed !== undefined && this.#isHeader(line, trimmed)) return undefined
    const parsed = trimmed === undefined ? problem(wrongQuotes) : this.#convert(line, trimmed)
    return parsed.kind === 'problem' ? problem(`line ${line}: ${parsed.problem}`) : parsed
  }

  warnings(): string[] {
    const warnings = [...this.#records.warnings(), ...this.#doubts.warnings()]
    if (this.#totalsLine !== undefined)
      warnings.push(`line ${this.#totalsLine} looks like a row of totals, and counts as a record`)
    return warnings
  }

  /** Whether a row is the header of a joined file. @throws BAD_REQUEST if that is not sure, or it differs */
  #isHeader(line: number, cells: readonly string[]): boolean {
    const { columns } = this.#header
    if (!cells.every((cell) => this.#names.has(cell.trim())) || new Set(cells).size !== this.#names.size) return false
    if (columns.length > 1 && cells.every((cell, at) => cell.trim() === columns[at])) return true
    const advice = columns.length > 1 ? 'Import each file by itself' : 'Remove it, or rename the column'
    throw new SunwiseError('BAD_REQUEST', `Cannot import line ${line}: it looks like another header. ${advice}`)
  }

  #convert(line: number, cells: readonly string[]): ParsedRecord {
    const { columns } = this.#header
    const wrong = this.#problemOf(cells)
    if (wrong !== undefined) return problem(wrong)
    let json = ''
    for (const { at, start, isNumber } of this.#members) {
      const cell = cells[at]!
      const value = isNumber ? numberJsonOf(cell, this.#style) : JSON.stringify(cell)
      if (value === undefined) return problem(`${quote(columns[at]!)} is ${numberProblemOf(cell, this.#style)}`)
      if (!isNumber) this.#doubts.check(line, cell)
      json += start + value
    }
    const expiry = cells[this.#ttlColumn] ?? ''
    const seconds = expiry === '' ? Number.NaN : Number(numberJsonOf(expiry, this.#style))
    // As in DynamoDB, any other text means no expiry. But a date is surely meant as one.
    if (Number.isNaN(seconds) && /\d/.test(expiry))
      return problem(`${quote(columns[this.#ttlColumn]!)} is ${quote(expiry)}; expected seconds since 1970`)
    const texts = this.#keyColumns.map((at) => cells[at]!)
    this.#totalsLine = /^(grand )?(total|sum)s?:?$/i.test(texts[0]!) ? line : undefined
    return this.#records.of(`${json}}`, texts, Number.isNaN(seconds) ? undefined : seconds, this.#expiryName)
  }

  #problemOf(cells: readonly string[]): string | undefined {
    const { columns } = this.#header
    if (cells.length !== columns.length)
      return `has ${counted(cells.length, 'cell')}, but the header has ${columns.length}`
    const stray = this.#unnamed.find((at) => cells[at]!.trim() !== '')
    if (stray !== undefined) return `column ${stray + 1} has a value, but no name in the header; give it one`
    for (const at of this.#keyColumns) {
      const cell = cells[at]!
      if (cell !== '' && cell === cell.trim()) continue
      const what = cell === '' ? 'is empty' : 'begins or ends with white space; add --trim'
      return `the key needs ${quote(columns[at]!)}, which ${what}`
    }
    return undefined
  }
}
