import type { CommandContext } from '../command-context.ts'
import { note } from '../terminal.ts'

const risks = {
  read: 'The result may be old or incomplete',
  write: 'The write is lost if the disks that have it fail before the other replicas return',
  clear: 'Keys may remain, or return',
} as const

export const degradedWarning = (kind: keyof typeof risks): string =>
  `warning: degraded, because no majority of the replicas responded. ${risks[kind]}. See "sunwise status"`

/** Returns a function that prints the warning on stderr, at its first call only. */
export function degradedWarner({ terminal }: CommandContext, kind: keyof typeof risks): () => void {
  let hasWarned = false
  return () => {
    if (!hasWarned) note(terminal, degradedWarning(kind))
    hasWarned = true
  }
}
