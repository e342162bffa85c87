/** The table of all Redis commands. It also gives `COMMAND` and the reference page. */
import { dataCommands } from '../../redis/data-commands.ts'
import type { Command } from './client.ts'
import { pubsubCommands } from './commands/pubsub.ts'
import { scriptingCommands } from './commands/scripting.ts'
import { transactionCommands } from './commands/transactions.ts'

const declared: readonly Command[] = [
  ...dataCommands.values(),
  ...transactionCommands,
  ...scriptingCommands,
  ...pubsubCommands,
]

export const commands: ReadonlyMap<string, Command> = new Map(declared.map((command) => [command.name, command]))
