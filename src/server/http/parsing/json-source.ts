/**
 * Finds the source text of the members of a JSON object. Batches, transactions and imports store a
 * JSON value as it was written, because `JSON.parse` would change numbers such as 9007199254740993.
 */

/** Returns the position of the quote that closes the JSON string at `start`, or a position past the text. */
export function closingQuoteAt(text: string, start: number): number {
  let at = start + 1
  for (; at < text.length && text.charCodeAt(at) !== 0x22; at++) if (text.charCodeAt(at) === 0x5c) at++
  return at
}

/** Returns the position of the comma or the brace that follows the member's value at `start`. */
function valueEndAt(text: string, start: number): number {
  let depth = 0
  for (let at = start; at < text.length; at++) {
    const character = text[at]
    if (character === '"') at = closingQuoteAt(text, at)
    else if (character === '{' || character === '[') depth++
    else if (depth === 0 && (character === ',' || character === '}')) return at
    else if (character === '}' || character === ']') depth--
  }
  return text.length
}

/** Yields the name and the source text of each member in `text`, which must be a valid JSON object. */
export function* sourcesOfMembers(text: string): Generator<[name: string, source: string]> {
  for (let nameStart = text.indexOf('"'); nameStart !== -1; ) {
    const nameEnd = closingQuoteAt(text, nameStart) + 1
    const valueStart = text.indexOf(':', nameEnd) + 1
    const valueEnd = valueEndAt(text, valueStart)
    yield [JSON.parse(text.slice(nameStart, nameEnd)), text.slice(valueStart, valueEnd).trim()]
    nameStart = text.indexOf('"', valueEnd)
  }
}

/** Returns the source text of the last member `name` in `text`, which must be a valid JSON object. */
export function sourceOfMember(text: string, name: string): string {
  let found = ''
  for (const [other, source] of sourcesOfMembers(text)) if (other === name) found = source
  return found
}
