/** Notes the cells of a CSV file that are valid, but may not be what its author meant. */
import { formatCount } from '../quantity.ts'
import type { Header } from './csv-header.ts'

type Doubt = { readonly what: string; readonly advice: string }

const spaced: Doubt = { what: 'begin or end with a space', advice: 'To remove the spaces, add --trim' }
const escaped: Doubt = {
  what: 'have a backslash escape, such as \\N or \\n',
  advice: 'If the file has escapes, as the text format of psql does, export it as CSV instead',
}
const swallowing: Doubt = { what: 'seem to hold whole rows', advice: 'Check for a stray quote' }

export class CsvDoubts {
  readonly #header: Header
  readonly #found = new Map<Doubt, { count: number; readonly line: number }>()

  constructor(header: Header) {
    this.#header = header
  }

  check(line: number, cell: string): void {
    if (cell.startsWith(' ') || cell.endsWith(' ')) this.#count(spaced, line)
    if (this.#header.delimiter === '\t' && /^\\N$|\\[nt\\]/.test(cell)) this.#count(escaped, line)
    if (cell.includes('\n') && this.#holdsRows(cell)) this.#count(swallowing, line)
  }

  warnings(): string[] {
    return Array.from(
      this.#found,
      ([{ what, advice }, { count, line }]) =>
        `cells that ${what}, first in line ${line}: ${formatCount(count)}. They are kept as they are. ${advice}`,
    )
  }

  /** Between two stray quotes in one column, each line break comes with the delimiters of a row. */
  #holdsRows(cell: string): boolean {
    const { delimiter, columns } = this.#header
    const countOf = (text: string): number => cell.split(text).length - 1
    return countOf(delimiter) === countOf('\n') * (columns.length - 1)
  }

  #count(doubt: Doubt, line: number): void {
    const found = this.#found.get(doubt) ?? { count: 0, line }
    found.count++
    this.#found.set(doubt, found)
  }
}
