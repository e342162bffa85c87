/** Returns undefined if there is no text, or it is not JSON. No JSON has that value. */
export function tryParseJson(text: string | undefined): unknown {
  try {
    return text === undefined ? undefined : JSON.parse(text)
  } catch {
    return undefined
  }
}
