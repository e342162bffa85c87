/** Conversions between text and bytes. */

const encoder = new TextEncoder()
const decoder = new TextDecoder()

export const toBytes = (text: string): Uint8Array => encoder.encode(text)

export function textOf(bytes: Uint8Array): string
export function textOf(bytes: Uint8Array | undefined): string | undefined
export function textOf(bytes: Uint8Array | undefined): string | undefined {
  return bytes === undefined ? undefined : decoder.decode(bytes)
}

/** Joins the fields of a golden vector, which are hexadecimal digits and spaces. */
export const hex = (...fields: string[]): string => fields.join('').replaceAll(' ', '')

export const toHex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex')

/** Throws unless `text` is pairs of hexadecimal digits. */
export function fromHex(text: string): Uint8Array {
  const bytes = Buffer.from(text, 'hex')
  if (2 * bytes.length !== text.length) throw new SyntaxError(`"${text}" is not hexadecimal`)
  return new Uint8Array(bytes)
}
