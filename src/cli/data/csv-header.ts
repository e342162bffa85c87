/**
 * Finds the delimiter and the columns of a CSV file. The header is the first row that is not empty,
 * and has every column that the flags name. That also decides the delimiter: `id;name, first` has
 * the column `id` only with semicolons.
 */
import { SunwiseError } from '../../base/errors.ts'
import { quote, shellWord, suggestionFor } from '../../base/suggestion.ts'
import { CsvRows } from './csv-rows.ts'

export type Header = {
  readonly line: number
  readonly delimiter: string
  /** Whether a space follows each delimiter, as in a typed file. */
  readonly isSpaced: boolean
  /** A column without a name has an empty one. */
  readonly columns: readonly string[]
}

/** The rows that are searched for the header below a title. */
const rowsSearched = 20
const columnsShown = 20

/** Returns -1 if no column has that name. The case matters only if it tells two columns apart. */
export function indexOfColumn(columns: readonly string[], name: string): number {
  const similar = columns.filter((column) => column.toLowerCase() === name.toLowerCase())
  return columns.indexOf(similar.length === 1 ? similar[0]! : name)
}

const widthOf = ({ columns }: Header): number => columns.filter(Boolean).length

/** Returns the first rows, as each delimiter splits them. */
function candidatesIn(head: string): Header[][] {
  // Excel reads and writes this line.
  const named = /^"?sep=(.)"?\r?\n/.exec(head)?.[1]
  // A quote opens a cell only directly behind the delimiter. Of two with the same columns, the first counts.
  const delimiters = [', ', '; '].filter((spaced) => head.includes(`${spaced}"`)).concat(',', ';', '\t')
  return (named === undefined ? delimiters : [named]).map((delimiter) => {
    const rows = new CsvRows(delimiter)
    return [...rows.push(head), ...rows.end()]
      .filter(({ line }) => named === undefined || line > 1)
      .slice(0, rowsSearched)
      .map(({ line, cells = [] }) => ({
        line,
        delimiter,
        isSpaced: cells.length > 1 && (delimiter.endsWith(' ') || cells.slice(1).every((cell) => cell.startsWith(' '))),
        columns: cells.map((cell) => cell.trim()),
      }))
  })
}

const widest = (headers: readonly Header[]): Header | undefined =>
  headers.toSorted((a, b) => widthOf(b) - widthOf(a))[0]

/**
 * Returns the header in `head`, the beginning of the file `name`, or undefined if it has only empty rows.
 * @throws BAD_REQUEST
 */
export function headerOf(
  head: string,
  name: string,
  needed: readonly string[],
  hasKeyFlag: boolean,
): Header | undefined {
  const refuse = (why: string): never => {
    throw new SunwiseError('BAD_REQUEST', `Cannot import ${name}: ${why}`)
  }
  const candidates = candidatesIn(head)
  if (candidates.some((rows) => rows.length === 0)) return undefined
  const fits = ({ columns }: Header): boolean => needed.every((column) => indexOfColumn(columns, column) >= 0)
  const firsts = candidates.map(([first]) => first!)
  const header = widest(firsts.filter(fits))
  if (header !== undefined) {
    const seen = new Set<string>()
    const repeated = header.columns.find((column) => column !== '' && seen.size === seen.add(column).size)
    return repeated === undefined
      ? header
      : refuse(`line ${header.line} has two columns ${quote(repeated)}. Rename one`)
  }
  const first = widest(firsts)!
  const later = candidates.flat().sort((a, b) => a.line - b.line)
  const below = later.find(fits) ?? (widthOf(first) === 1 ? later.find((row) => widthOf(row) > 2) : undefined)
  if (below !== undefined)
    return refuse(
      `line ${first.line} is not a header, but line ${below.line} looks like one. Remove the lines above it`,
    )
  if (widthOf(first) === 0) return refuse(`the quotes in line ${first.line} do not match`)
  return refuse(missingColumnOf(first, needed, hasKeyFlag))
}

function missingColumnOf({ line, columns }: Header, needed: readonly string[], hasKeyFlag: boolean): string {
  const named = columns.filter(Boolean)
  const missing = needed.find((column) => indexOfColumn(named, column) < 0)!
  const listed = named.slice(0, columnsShown).map(quote).join(', ') + (named.length > columnsShown ? ' and more' : '')
  const fact = `the header in line ${line} has no column ${quote(missing)}, but ${listed}`
  if (hasKeyFlag || missing !== 'key')
    return (
      fact +
      suggestionFor(
        missing,
        named.slice(0, 1000).map((each) => each.slice(0, 64)),
      )
    )
  return `${fact}. Say how to build the keys, for example with --key ${shellWord(`<${named[0]!.slice(0, 64)}>`)}`
}
