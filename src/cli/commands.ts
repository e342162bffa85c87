/** The table of all commands, from the definitions of their groups. */
import { backupCommands } from './backup/backup-definitions.ts'
import { clusterCommands } from './cluster/cluster-definitions.ts'
import { dataCommands } from './data/data-definitions.ts'
import type { OptionsOf } from './definition.ts'
import { nodeCommands } from './node/node-definitions.ts'
import { userCommands } from './users/user-definitions.ts'

export const commands = { ...nodeCommands, ...clusterCommands, ...dataCommands, ...backupCommands, ...userCommands }
export type CommandName = keyof typeof commands
export type CommandOptions = { readonly [Name in CommandName]: OptionsOf<(typeof commands)[Name]['flags']> }
