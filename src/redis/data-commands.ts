/** All commands that depend on nothing but their keys, by name. */
import type { DataCommand } from './command.ts'
import { stringCommands } from './commands/strings.ts'

export const dataCommands: ReadonlyMap<string, DataCommand> = new Map(
  [...stringCommands].map((command) => [command.name, command]),
)
