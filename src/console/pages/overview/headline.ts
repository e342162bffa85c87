import { noActionNeeded } from '../../../cluster/status.ts'

/**
 * Splits the summary of the status. The headline has the impact and its cause, and the rest is
 * advice. If the problems end by themselves, the headline says how and when, and the rest names them.
 */
export function splitSummary(summary: string): { headline: string; rest: string } {
  const sentences = summary.split(/(?<=\.) /)
  const lastAt = sentences.findIndex((text) => text === noActionNeeded || text.startsWith('Since '))
  const rest = sentences.splice(1 + Math.max(0, lastAt))
  return { headline: sentences.join(' '), rest: rest.join(' ') }
}
