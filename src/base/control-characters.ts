/**
 * Finds and escapes control characters. In untrusted text they could control a terminal, forge
 * lines of a log, or inflate JSON.
 */

/**
 * Characters that control a terminal instead of being shown: control characters, line separators,
 * and format characters such as U+202E, which reverses the text after it. The joiners U+200C and
 * U+200D are allowed, because words and emoji contain them.
 */
export const commanding = /(?![\u200c\u200d])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/u
const everyCommanding = new RegExp(commanding.source, 'gu')

/** Replaces control characters with JSON escapes, so that JSON stays valid. */
export function escapeLine(text: string): string {
  return text.replace(everyCommanding, (character) =>
    character === '\n'
      ? '\\n'
      : Array.from({ length: character.length }, (_, unit) => {
          return `\\u${character.charCodeAt(unit).toString(16).padStart(4, '0')}`
        }).join(''),
  )
}

// biome-ignore lint/suspicious/noControlCharactersInRegex: these are the characters to find
const longEscapes = /[\x00-\x08\x0b\x0c\x0e-\x1f]/

/**
 * Returns whether a value is sent as a JSON string instead of base64. JSON needs six bytes for a
 * control character other than a tab or a line break. Without them, a text at most doubles.
 */
export function isPlainText(text: string): boolean {
  return !longEscapes.test(text)
}
