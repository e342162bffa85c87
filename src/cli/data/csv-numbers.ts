/** Reads the numbers of a spreadsheet as JSON numbers with the same digits. */
import { quote } from '../../base/suggestion.ts'

export type DecimalMark = ',' | '.'

/** Digits may be grouped in threes by the other mark, a space or an apostrophe. */
const patternOf = (mark: DecimalMark, groups: string): RegExp =>
  new RegExp(
    `^([+-]?)(?=[${mark}]?\\d)(\\d*|[1-9]\\d{0,2}(?:[${groups}]\\d{3})+)(?:[${mark}](\\d*))?(e[+-]?\\d+)?$`,
    'i',
  )

const spaces = " \u00a0\u202f'\u2019"
const patterns = { plain: patternOf('.', spaces), '.': patternOf('.', `,${spaces}`), ',': patternOf(',', `.${spaces}`) }

export type NumberStyle = {
  readonly decimal: DecimalMark | undefined
  /** Whether the file may come from a country that writes a thousand as 1.000. */
  readonly mayGroupByPoints: boolean
}

/** Returns the JSON of a cell, which is `null` if the cell is empty. Returns undefined if it is not surely a number. */
export function numberJsonOf(cell: string, { decimal, mayGroupByPoints }: NumberStyle): string | undefined {
  const text = cell.trim()
  if (text === '') return 'null'
  const [all, sign, whole = '', fraction, exponent = ''] = patterns[decimal ?? 'plain'].exec(text) ?? []
  if (all === undefined || (decimal === undefined && mayGroupByPoints && /^[+-]?[1-9]\d{0,2}\.\d{3}$/.test(text)))
    return undefined
  const digits = whole.replace(/\D/g, '').replace(/^0+/, '') || '0'
  return `${sign === '-' ? sign : ''}${digits}${fraction ? `.${fraction}` : ''}${exponent}`
}

/** Says why `numberJsonOf` has refused a cell. */
export function numberProblemOf(cell: string, { decimal }: NumberStyle): string {
  const fits = (mark: DecimalMark): boolean => patterns[mark].test(cell.trim())
  if (decimal !== undefined || !(fits(',') || fits('.'))) return `${quote(cell)}, which is no number`
  return `${quote(cell)}. Name the decimal mark of the file: --decimal , or --decimal .`
}
