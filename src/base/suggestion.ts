/** Suggests the name that a user probably meant. */
import { nearestName } from './edit-distance.ts'

/**
 * Returns the end of a sentence about an unknown name: `; did you mean 'ttl'?`, or the list of
 * known names. Does not compare names of more than 32 characters, which bounds the cost of hostile
 * input.
 */
export function suggest(unknown: string, known: readonly string[]): string {
  const isShort = unknown.length <= 32
  const candidates = known.filter((name) => name.length > 1)
  const nearest = isShort ? nearestName(unknown, candidates, Math.min(2, unknown.length - 1)) : undefined
  if (nearest !== undefined) return `; did you mean '${nearest}'?`
  return known.length === 0 ? '; none are accepted here' : `; valid names are ${known.join(', ')}`
}

/** Quotes a user's text for an error message and cuts it to 64 characters. */
export function quote(text: string): string {
  return `'${text.length > 64 ? `${text.slice(0, 64)}...` : text}'`
}
