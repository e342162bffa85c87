/** The table of all supported Redis commands. The replies of `COMMAND` and the reference page are generated from it. */
import { dataCommands } from '../../model/redis/data-commands.ts'
import type { Command } from './client.ts'
import { clientCommands } from './commands/clients.ts'
import { clusterCommands } from './commands/cluster.ts'
import { commandCommands } from './commands/command.ts'
import { connectionCommands } from './commands/connection.ts'
import { infoCommand } from './commands/info.ts'
import { pubsubCommands } from './commands/pubsub.ts'
import { scanCommands } from './commands/scan.ts'
import { scriptingCommands } from './commands/scripting.ts'
import { serverCommands } from './commands/server.ts'
import { slowlogCommands } from './commands/slowlog.ts'
import { transactionCommands } from './commands/transactions.ts'

const declared: readonly Command[] = [
  ...dataCommands.values(),
  ...transactionCommands,
  ...scriptingCommands,
  ...pubsubCommands,
  ...connectionCommands,
  ...clientCommands,
  infoCommand,
  ...serverCommands,
  ...slowlogCommands,
  ...commandCommands,
  ...scanCommands,
  ...clusterCommands,
]

export const commands: ReadonlyMap<string, Command> = new Map(declared.map((command) => [command.name, command]))
