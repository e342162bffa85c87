/** Looks up a command, and checks that its client may send it. */
import { SunwiseError } from '../../base/errors.ts'
import { checkKey } from '../../cluster/checks.ts'
import { Limits } from '../../config.ts'
import type { Role } from '../../model/names.ts'
import { wrongArity } from '../../model/redis/arguments.ts'
import { toBytes } from '../../model/redis/binary-text.ts'
import { type Args, hasArity, keysOf } from '../../model/redis/command.ts'
import { Refusal } from '../../model/redis/reply.ts'
import type { Command, CommandCall, RedisClient } from './client.ts'
import { findMissing, type MissingCommand, unsupportedRefusalOf, versionRefusal } from './commands/unsupported.ts'
import { afterFailedSelect, bucketNameOf, noDatabase } from './databases.ts'
import { refusalOf } from './errors.ts'

const noLogin = new Refusal('NOAUTH Authentication required.')
const notSelected = afterFailedSelect('ERR no database is selected, because SELECT has failed; select one from 0 to 15')
/** Errors quote at most this much of a command. */
const quotedBytesMax = 128
/** No command has a longer name, so a longer first argument is not even lower-cased. */
const nameBytesMax = 32

/** Returns the command with its keys, or a Refusal that says why the client cannot run it. */
export function callOf(client: RedisClient, args: Args): CommandCall | Refusal {
  const command = commandOf(client, args)
  if (command instanceof Refusal) return client.caller === undefined ? noLogin : command
  if (!hasArity(command, args)) return wrongArity(command.name)
  const keys = keysOf(command, args)
  const refusal = permissionRefusal(client, command) ?? versionRefusal(command, client.server.services.clusterVersion())
  return refusal ?? longKeyRefusal(keys) ?? { command, args, keys }
}

/** Returns whether the arguments begin with the name of a command of Redis, supported or not. */
export function namesCommand(client: RedisClient, args: Args): boolean {
  if (!(commandOf(client, args) instanceof Refusal)) return true
  return unsupportedRefusalOf(args[0]!.toLowerCase(), args[1]?.toLowerCase()) !== undefined
}

/** Returns the canonical name of a supported or unsupported command, or undefined if it is unknown. */
export function knownNameOf(client: RedisClient, args: Args): string | undefined {
  const command = commandOf(client, args)
  if (!(command instanceof Refusal)) return command.name
  return findMissing(args[0]!.toLowerCase(), args[1]?.slice(0, nameBytesMax).toLowerCase())?.name
}

/**
 * Refuses keys that are too long. The store would refuse them too, but only after this thread had
 * put them into a hash table, which is slow for very long strings (model/redis/work.ts).
 */
function longKeyRefusal(keys: readonly string[]): Refusal | undefined {
  for (const key of keys) if (key.length > Limits.keyBytesMax) return refusalOf(checkKey(toBytes(key)))
  return undefined
}

/**
 * Returns a Refusal if the client's user may not run the command now. Call it again after each
 * wait, because the user may have lost its rights meanwhile.
 */
export function permissionRefusal(
  client: RedisClient,
  { name, role }: Pick<Command, 'name' | 'role'>,
): Refusal | undefined {
  const { caller, database } = client
  if (role === 'anyone') return undefined
  if (caller === undefined) return noLogin
  // Every user has the lowest role, and its commands need no database. SELECT is one of them, so a
  // client can recover from a failed SELECT.
  if (role === 'monitor') return undefined
  if (database === noDatabase) return notSelected
  if (caller.may(role, bucketNameOf(client))) return undefined
  const needs = `it needs the role ${role} in the bucket "${bucketNameOf(client)}"`
  return new Refusal(`NOPERM User ${caller.name} has no permissions to run the '${name}' command: ${needs}`)
}

/**
 * Called before each part of a long command.
 * @throws unless the client is still connected, and its user still has the role
 */
export function checkStillAllowed(client: RedisClient, role: Role, database = client.database): void {
  const { signal, caller } = client
  if (signal.aborted) throw new SunwiseError('ABORTED', 'The client has closed its connection', { outcome: 'none' })
  const bucket = bucketNameOf(client, database)
  if (caller?.may(role, bucket) === true) return
  throw new SunwiseError('FORBIDDEN', `The user has lost the role ${role} in the bucket "${bucket}"`)
}

/** Caches the latest data command under its name as the client spelled it. Most pipelines repeat one command. */
let latest: { readonly name: string; readonly command: Command } | undefined

function commandOf({ server: { commands } }: RedisClient, args: Args): Command | Refusal {
  if (latest !== undefined && latest.name === args[0]) return latest.command
  // The table lists subcommands under names such as `client|list`, which a client must not use
  // directly.
  const name = args[0]!.length > nameBytesMax || args[0]!.includes('|') ? '' : args[0]!.toLowerCase()
  const command = commands.get(name)
  if (command !== undefined && 'run' in command) {
    latest = { name: args[0]!, command }
    return command
  }
  const second = args[1]?.slice(0, quotedBytesMax)
  const subcommand = second === undefined ? undefined : commands.get(`${name}|${second.toLowerCase()}`)
  if (subcommand !== undefined) return subcommand
  if (command !== undefined) return command
  const unsupported = unsupportedRefusalOf(name, second?.toLowerCase())
  if (unsupported !== undefined) return unsupported
  if (!hasSubcommands(commands, name)) return unknownCommand(args, findMissing(name, undefined))
  if (second === undefined) return wrongArity(name)
  return new Refusal(`ERR unknown subcommand '${second}'. Try ${name.toUpperCase()} HELP.`)
}

const hasSubcommands = (commands: ReadonlyMap<string, Command>, name: string): boolean =>
  commands.keys().some((other) => other.startsWith(`${name}|`))

function unknownCommand([name, ...args]: Args, missing: MissingCommand | undefined): Refusal {
  let quoted = ''
  for (const arg of args)
    if (quoted.length < quotedBytesMax) quoted += `'${arg.slice(0, quotedBytesMax - quoted.length)}' `
  return new Refusal(
    `ERR unknown command '${name!.slice(0, quotedBytesMax)}', with args beginning with: ${quoted}`,
    missing?.reason,
    missing?.feature,
  )
}
