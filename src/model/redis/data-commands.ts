/** All commands that depend on nothing but their keys, by name. */
import type { DataCommand } from './command.ts'
import { counterCommands } from './commands/counters.ts'
import { expiryCommands } from './commands/expiry.ts'
import { hashCommands } from './commands/hashes.ts'
import { keyCommands } from './commands/keys.ts'
import { setCommands } from './commands/sets.ts'
import { stringCommands } from './commands/strings.ts'

export const dataCommands: ReadonlyMap<string, DataCommand> = new Map(
  [stringCommands, counterCommands, keyCommands, expiryCommands, hashCommands, setCommands]
    .flat()
    .map((command) => [command.name, command]),
)
