/** Splits CSV text into rows while it arrives, and knows the line of each. Papa Parse finds the cells. */
import Papa from 'papaparse'
import { Limits } from '../../config.ts'

/** A row has no `cells` if its quotes are wrong. It is then the last one, because its end is unknown. */
export type CsvRow = { readonly line: number; readonly cells: string[] | undefined }

/** A longer row could not be stored. Most likely its closing quote is missing. */
const rowLengthMax = Limits.valueBytesMax

function linesIn(text: string, start: number, end: number): number {
  let count = 0
  for (let at = start; at < end; count++) at = text.indexOf('\n', at) + 1 || end
  return count
}

/** Call `push` for each chunk and then `end`. Each call returns the rows that it completed, except for empty ones. */
export class CsvRows {
  readonly #delimiter: string
  #line = 1
  /** The unfinished row. It is parsed again when it has doubled, so that a long one takes linear time. */
  #rest = ''
  #parsedLength = 0
  #isStopped = false

  constructor(delimiter: string) {
    this.#delimiter = delimiter
  }

  push(chunk: string): CsvRow[] {
    this.#rest += chunk
    return this.#rest.length < 2 * this.#parsedLength ? [] : this.#parse(false)
  }

  end(): CsvRow[] {
    this.#rest += '\n'
    return this.#parse(true)
  }

  #parse(isLast: boolean): CsvRow[] {
    const rows: CsvRow[] = []
    const text = this.#isStopped ? '' : this.#rest
    let start = 0
    const stop = (): void => {
      this.#isStopped = true
      rows.push({ line: this.#line, cells: undefined })
    }
    Papa.parse<string[]>(text, {
      delimiter: this.#delimiter,
      newline: '\n',
      step: ({ data: cells, errors, meta: { cursor: end } }) => {
        // The next chunk may continue the last row.
        if (this.#isStopped || (end >= text.length && !isLast)) return
        if (errors.length > 0) return stop()
        // Lines may end in both ways. The parser leaves the CR of a CRLF in a cell without quotes.
        const last = cells.at(-1)!
        if (last.endsWith('\r') && text.endsWith(last, end - 1)) cells[cells.length - 1] = last.slice(0, -1)
        if (cells.some((cell) => cell.trim() !== '')) rows.push({ line: this.#line, cells })
        this.#line += linesIn(text, start, end)
        start = end
      },
    })
    this.#rest = text.slice(start)
    this.#parsedLength = this.#rest.length
    if (!this.#isStopped && this.#rest.length > rowLengthMax) stop()
    return rows
  }
}
