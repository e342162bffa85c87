/** The formats in which a value is shown and edited. */
import { isPlainText } from '../../../base/control-characters.ts'
import { type Bytes, decodeUtf8, hexLines, parseHex, utf8Of } from './bytes.ts'
import { compactJson, jsonProblem, parseJson, prettyJson } from './json.ts'

export type Format = 'json' | 'text' | 'hex'

/** Larger values are shown in part, and replaced from a file. The page would respond slowly. */
export const editableBytesMax = 256 * 1024

/** Returns the text of a value, or undefined if it is binary. */
export function textOf(bytes: Bytes): string | undefined {
  const text = decodeUtf8(bytes)
  return text !== undefined && isPlainText(text) ? text : undefined
}

/** Returns the formats that fit all values, the best one first. */
export function formatsOf(values: readonly Bytes[]): readonly Format[] {
  const texts = values.map(textOf)
  if (!texts.every((text) => text !== undefined)) return ['hex']
  const isJson = texts.every((text) => text.length <= editableBytesMax && parseJson(text) !== undefined)
  return isJson ? ['json', 'text', 'hex'] : ['text', 'hex']
}

const isJsonType = (contentType: string): boolean => /^[^;]*[/+]json\s*(;|$)/i.test(contentType)

/** Returns the format to begin with. A value that merely looks like JSON is shown as the text that it is. */
export function firstFormatOf(formats: readonly Format[], contentType: string): Format {
  return formats.find((format) => format !== 'json' || isJsonType(contentType))!
}

type Typed = { readonly bytes: Bytes; readonly contentType: string }

function isBrokenJson({ bytes, contentType }: Typed): boolean {
  return isJsonType(contentType) && jsonProblem(decodeUtf8(bytes) ?? '') !== undefined
}

/** Whether an edit leaves a value with the type of JSON that is none. It may have been so before. */
export function breaksJsonType(before: Typed | undefined, after: Typed): boolean {
  return isBrokenJson(after) && !(before !== undefined && isBrokenJson(before))
}

const hasOnlyCrLf = (text: string): boolean => text.includes('\r\n') && !/\r(?!\n)|(?<!\r)\n/.test(text)

/**
 * Returns the formats in which values can be edited. A text area turns every line break into LF, so
 * text with mixed line breaks would change where nobody has touched it.
 */
export function editFormatsOf(values: readonly Bytes[]): readonly Format[] {
  const texts = values.map((bytes) => textOf(bytes) ?? '')
  const keepsBreaks = texts.every(hasOnlyCrLf) || !texts.some((text) => text.includes('\r'))
  return formatsOf(values).filter((format) => format !== 'text' || keepsBreaks)
}

/** Returns the text for an editor. The format must be one of `editFormatsOf`. */
export function draftOf(bytes: Bytes, format: Format): string {
  if (format === 'hex') return hexLines(bytes, 16).join('\n')
  const text = textOf(bytes)!
  return format === 'json' ? prettyJson(parseJson(text)!) : text.replaceAll('\r\n', '\n')
}

/**
 * Returns the bytes of an editor's text, or why it is invalid. They follow the style of `original`:
 * JSON on one line stays compact, and CRLF stays CRLF.
 */
export function parseDraft(draft: string, format: Format, original: Bytes): Bytes | string {
  if (format === 'hex') return parseHex(draft) ?? 'Hex needs two digits for each byte, such as "ca fe 00"'
  const before = textOf(original) ?? ''
  if (format === 'json') {
    const problem = jsonProblem(draft)
    if (problem !== undefined) return `This is not JSON: ${problem}`
    const [node, nodeBefore] = [parseJson(draft), parseJson(before)]
    if (node !== undefined && nodeBefore !== undefined && draft === prettyJson(nodeBefore)) return original
    if (node !== undefined && !before.trim().includes('\n')) return utf8Of(compactJson(node))
  }
  return utf8Of(hasOnlyCrLf(before) ? draft.replaceAll('\n', '\r\n') : draft)
}
