/** Suggests the name that a user probably meant. */

/**
 * Returns `; did you mean 'ttl'?` for the most similar known name, or an empty string if none is
 * similar. At most 2 mistakes are allowed, in at most half of the letters. Ignores names of
 * more than 32 characters, which bounds the cost of hostile input.
 */
export function suggestionFor(unknown: string, known: Iterable<string>): string {
  if (unknown.length > 32) return ''
  const nearest = nearestName(unknown, known, Math.min(2, Math.floor(unknown.length / 2)))
  return nearest === undefined ? '' : `; did you mean '${nearest}'?`
}

/** Like `suggestionFor`, but lists the known names if none is similar. */
export function suggest(unknown: string, known: readonly string[]): string {
  if (known.length === 0) return '; none are accepted here'
  return suggestionFor(unknown, known) || `; valid names are ${known.join(', ')}`
}

/** Quotes a user's text for an error message and cuts it to 64 characters. */
export function quote(text: string): string {
  return `'${text.length > 64 ? `${text.slice(0, 64)}...` : text}'`
}

/**
 * Returns the Damerau-Levenshtein distance (optimal string alignment), in which a swapped pair
 * counts as one mistake. Time grows with the product of the lengths, so callers must bound
 * untrusted input.
 */
export function editDistance(a: string, b: string): number {
  let before: number[] = []
  let previous = Array.from({ length: b.length + 1 }, (_, index) => index)
  for (let i = 1; i <= a.length; i++) {
    const row = [i]
    for (let j = 1; j <= b.length; j++) {
      const cost = a[i - 1] === b[j - 1] ? 0 : 1
      let best = Math.min(previous[j]! + 1, row[j - 1]! + 1, previous[j - 1]! + cost)
      if (i > 1 && j > 1 && a[i - 1] === b[j - 2] && a[i - 2] === b[j - 1]) best = Math.min(best, before[j - 2]! + 1)
      row.push(best)
    }
    before = previous
    previous = row
  }
  return previous[b.length]!
}

/**
 * Returns the known name with the fewest mistakes, ignoring case, if it has at most `mistakesMax`.
 * The first one wins a tie.
 */
function nearestName(name: string, known: Iterable<string>, mistakesMax: number): string | undefined {
  let nearest: string | undefined
  let fewest = mistakesMax + 1
  for (const candidate of known) {
    const mistakes = editDistance(name.toLowerCase(), candidate.toLowerCase())
    if (mistakes >= fewest) continue
    nearest = candidate
    fewest = mistakes
  }
  return nearest
}

/** Quotes an argument of a suggested command, if a shell would split or expand it. */
export function shellWord(text: string): string {
  return /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`
}
