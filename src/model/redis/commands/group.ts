/** Shortens the declarations of data commands. */
import { type CommandGroup, type DataCommand, type KeyPositions, oneKey } from '../command.ts'

export type CommandEntry = Omit<DataCommand, 'group' | 'keys' | 'neverGrows'> & {
  readonly keys?: KeyPositions
  readonly neverGrows?: true
}

/** Marks a read that returns only a summary of its values (`DataCommand.needs`). */
export const summarizing = (entry: CommandEntry): CommandEntry => ({ ...entry, needs: 'summary' })

/** Returns the commands of a group. Without `keys`, the first argument is the only key. */
export function commandsOf(group: CommandGroup, entries: readonly CommandEntry[]): readonly DataCommand[] {
  return entries.map((entry) => {
    const { name, arity, role, keys = oneKey, syntax, summary, run, neverGrows = role === 'read', ...others } = entry
    // The common fields come first and in one order, so that V8 gives most commands the same shape.
    return { name, group, arity, role, keys, syntax, summary, run, neverGrows, ...others }
  })
}
