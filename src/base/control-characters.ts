/** Keeps untrusted text from controlling a terminal, or from forging lines of a log. */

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
