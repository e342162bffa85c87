// biome-ignore lint/suspicious/noControlCharactersInRegex: these are the characters to find
const longEscapes = /[\x00-\x08\x0b\x0c\x0e-\x1f]/

/**
 * Returns whether a value is sent as a JSON string instead of base64. JSON needs six bytes for a
 * control character other than a tab or a line break. Without them, a text at most doubles.
 */
export function isPlainText(text: string): boolean {
  return !longEscapes.test(text)
}
