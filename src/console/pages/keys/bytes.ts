/** Converts keys and values between bytes and text. Every conversion keeps all bytes. */

export type Bytes = Uint8Array<ArrayBuffer>

const encoder = new TextEncoder()
const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

export function utf8Of(text: string): Bytes {
  return encoder.encode(text)
}

/** Returns undefined unless the bytes are UTF-8. */
export function decodeUtf8(bytes: Bytes): string | undefined {
  try {
    return decoder.decode(bytes)
  } catch {
    return undefined
  }
}

/** Decodes base64 or base64url. */
export function decodeBase64(text: string): Bytes {
  const binary = atob(text.replaceAll('-', '+').replaceAll('_', '/'))
  const bytes = new Uint8Array(binary.length)
  for (let index = 0; index < binary.length; index++) bytes[index] = binary.charCodeAt(index)
  return bytes
}

/** Encodes a key for `key64` and `prefix64`. No URL parser or proxy changes this form. */
export function key64Of(key: Bytes): string {
  return btoa(String.fromCharCode(...key))
    .replaceAll('+', '-')
    .replaceAll('/', '_')
    .replaceAll('=', '')
}

const hexOfByte = (byte: number): string => byte.toString(16).padStart(2, '0')

/** Control, format and unusual space characters, with which two keys could look the same. */
const invisible = /(?! )[\p{C}\p{Z}]/u

/** Returns the length of the UTF-8 sequence that begins with the byte `first`. */
function utf8LengthOf(first: number): number {
  if (first < 0xc0) return 1
  if (first < 0xe0) return 2
  return first < 0xf0 ? 3 : 4
}

/** Returns a key as text. `\xNN` stands for a byte that is not visible UTF-8, `\\` for a backslash. */
export function formatKey(key: Bytes): string {
  let text = ''
  for (let index = 0; index < key.length; ) {
    const first = key[index]!
    const length = utf8LengthOf(first)
    const character = first < 0x80 ? String.fromCharCode(first) : decodeUtf8(key.subarray(index, index + length))
    const isOuterSpace = character === ' ' && (index === 0 || index === key.length - 1)
    if (character === undefined || isOuterSpace || invisible.test(character)) {
      text += `\\x${hexOfByte(first)}`
      index++
    } else {
      text += character === '\\' ? '\\\\' : character
      index += length
    }
  }
  return text
}

/** Reverses `formatKey`. A backslash that starts no escape stands for itself. */
export function parseKey(text: string): Bytes {
  const parts = text.split(/(\\\\|\\x[0-9a-fA-F]{2})/)
  return Uint8Array.from(
    parts.flatMap((part, index) => {
      if (index % 2 === 0) return [...utf8Of(part)]
      return part === '\\\\' ? 0x5c : Number.parseInt(part.slice(2), 16)
    }),
  )
}

function rowsOf(bytes: Bytes, width: number): Bytes[] {
  return Array.from({ length: Math.ceil(bytes.length / width) }, (_, row) =>
    bytes.subarray(row * width, (row + 1) * width),
  )
}

/** Returns lines of `width` bytes each, such as `ca fe 00`. */
export function hexLines(bytes: Bytes, width: number): string[] {
  return rowsOf(bytes, width).map((row) => Array.from(row, hexOfByte).join(' '))
}

export function formatOffset(offset: number): string {
  return offset.toString(16).padStart(6, '0')
}

/** Returns lines of offset, bytes and ASCII, like `hexdump -C`. */
export function hexDump(bytes: Bytes, width: number): string {
  const ascii = (byte: number): string => (byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : '·')
  const hex = hexLines(bytes, width)
  return rowsOf(bytes, width)
    .map((row, at) => `${formatOffset(at * width)}  ${hex[at]!.padEnd(width * 3)} ${Array.from(row, ascii).join('')}`)
    .join('\n')
}

/** Parses pairs of hexadecimal digits with any white space between them. Undefined if invalid. */
export function parseHex(text: string): Bytes | undefined {
  const words = text.split(/\s+/)
  if (words.some((word) => word.length % 2 !== 0 || /[^0-9a-f]/i.test(word))) return undefined
  return Uint8Array.from(words.join('').match(/../g) ?? [], (pair) => Number.parseInt(pair, 16))
}
