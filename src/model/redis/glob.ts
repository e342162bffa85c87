/** Redis's patterns: `*`, `?`, `[abc]`, `[^a-c]`, and `\` before a byte that stands for itself. */
import { WorkCost, type WorkMeter } from './work.ts'

/**
 * Whether a pattern matches all of a binary text. It takes at most the product of their lengths in
 * comparisons. @throws Refusal if `work` is exhausted.
 */
export function matchesGlob(pattern: string, text: string, work: Pick<WorkMeter, 'spend'>): boolean {
  let patternAt = 0
  let textAt = 0
  // Backtrack only to the latest `*`, which can match any text that an earlier `*` could.
  let afterStar = -1
  let starEnd = 0
  while (textAt < text.length) {
    if (pattern[patternAt] === '*') {
      afterStar = ++patternAt
      if (afterStar === pattern.length) break
      starEnd = textAt
      continue
    }
    const end = matchByte(pattern, patternAt, text[textAt]!)
    if (end > 0) {
      patternAt = end
      textAt++
      continue
    }
    work.spend(WorkCost.comparison * (1 - end - afterStar))
    if (afterStar < 0) return false
    patternAt = afterStar
    textAt = ++starEnd
  }
  while (pattern[patternAt] === '*') patternAt++
  work.spend(WorkCost.comparison * patternAt)
  return patternAt === pattern.length
}

/** Returns where the element at `start` ends, negated if it does not match `byte`. */
function matchByte(pattern: string, start: number, byte: string): number {
  const first = pattern[start]
  if (first === '[') return matchClass(pattern, start + 1, byte)
  const at = first === '\\' && start + 1 < pattern.length ? start + 1 : start
  return first === '?' || pattern[at] === byte ? at + 1 : -(at + 1)
}

/** A class without its closing bracket ends with the pattern. */
function matchClass(pattern: string, start: number, byte: string): number {
  const isNegated = pattern[start] === '^'
  let isListed = false
  let at = isNegated ? start + 1 : start
  for (; at < pattern.length && pattern[at] !== ']'; at++) {
    const isEscape = pattern[at] === '\\' && at + 1 < pattern.length
    if (isEscape) at++
    const from = pattern[at]!
    if (!isEscape && pattern[at + 1] === '-' && at + 2 < pattern.length) at += 2
    const to = pattern[at]!
    isListed ||= (byte >= from && byte <= to) || (byte >= to && byte <= from)
  }
  const end = Math.min(at + 1, pattern.length)
  return isListed === isNegated ? -end : end
}
