/** Parses JSON without losing the **literals** of its numbers, which are their digits as they were written. */

/** A number that JSON.stringify writes with exactly these digits. */
export type RawNumber = { readonly rawJSON: string }

/** TypeScript has no declarations for these parts of the standard yet. */
const json = JSON as unknown as {
  parse(text: string, reviver: (name: string, value: unknown, context: { source: string }) => unknown): unknown
  rawJSON(text: string): RawNumber
  isRawJSON(value: unknown): value is RawNumber
}

export const rawNumberOf = (literal: string): RawNumber => json.rawJSON(literal)

export const isRawNumber = (value: unknown): value is RawNumber => json.isRawJSON(value)

export const isContainer = (value: unknown): value is Record<string, unknown> =>
  typeof value === 'object' && value !== null && !isRawNumber(value)

export const isUnsafe = (number: number): boolean => Math.abs(number) > Number.MAX_SAFE_INTEGER

/** Whether a literal is an integer beyond 2^53. With a fraction or an exponent, it is a decimal. */
export const isLongInteger = (literal: string): boolean => isUnsafe(Number(literal)) && /^-?\d+$/.test(literal)

/** Whether a literal needs care: it is a long integer, or JavaScript would write its number in another way. */
const isSpecial = (literal: string): boolean => String(Number(literal)) !== literal || isLongInteger(literal)

/** Finds the numbers that are long, are -0 or tiny, or have an exponent or a trailing zero. */
const suspects =
  /(?:^|[:,[])\s*(?=-0(?![.\d])|-?(?:[\d.]{16}|[\d.]+[eE]|\d+\.\d*0(?!\d)|0\.0{6}))([\d.eE+-]+)(?=[\s,\]}]|$)/g

/** Whether a JSON text may have a special literal. It can mistake a part of a string for one. */
export function hasSpecialLiteral(text: string): boolean {
  suspects.lastIndex = 0
  for (let match = suspects.exec(text); match !== null; match = suspects.exec(text))
    if (isSpecial(match[1]!)) return true
  return false
}

/** Returns a value in which each long integer is a bigint. @throws SyntaxError */
export const parseWithBigints = (text: string): unknown =>
  json.parse(text, (_, value, { source }) =>
    typeof value === 'number' && isUnsafe(value) && isLongInteger(source) ? BigInt(source) : value,
  )

/** Returns a value in which each special literal is a `RawNumber`. @throws SyntaxError */
export function parseWithLiterals(text: string): unknown {
  if (!hasSpecialLiteral(text)) return JSON.parse(text)
  return json.parse(text, (_, value, { source }) =>
    typeof value === 'number' && isSpecial(source) ? rawNumberOf(source) : value,
  )
}
