/** The input of every command: its process, the settings, and its own unparsed options. */
import { durationExpected, parseDurationMs } from '../base/duration.ts'
import { SunwiseError } from '../base/errors.ts'
import { checkEncrypted } from '../client/credentials.ts'
import { HttpClient } from '../client/http-client.ts'
import type { Durability } from '../config.ts'
import { levelNames } from '../model/names.ts'
import type { QuorumLevel } from '../model/requests.ts'
import type { CommandName, CommandOptions } from './commands.ts'
import { directoryClient } from './directory-client.ts'
import type { OutputFormat, ResolvedSettings, SettingFlags } from './settings.ts'
import { flagOf, integerFrom, SettingTable } from './settings.ts'
import type { Terminal } from './terminal.ts'

/** Name the commands to read their options. `CommandContext<'get' | 'list'>` has those that both declare. */
export type CommandContext<Name extends CommandName = CommandName> = {
  readonly terminal: Terminal
  readonly settings: ResolvedSettings['values']
  readonly givenSettings: ResolvedSettings['given']
  readonly settingFlags: SettingFlags
  readonly output: OutputFormat
  /** The command's own options, by their names in camel case. */
  readonly options: CommandOptions[Name]
  /** Is disposed when the command ends. */
  readonly cleanup: DisposableStack
}

/** Returns a new client, which is closed when the command ends. @throws SunwiseError `BAD_CONFIG` */
export function clientOf(context: CommandContext, connectionsMax = 8): HttpClient {
  return context.cleanup.adopt(createClient(context, connectionsMax), (client) => client.close())
}

/**
 * Returns a client for the node of `--data-dir`, or else for the server in the settings. Only the
 * flag counts, because containers set the variable for their own server.
 */
function createClient(context: CommandContext, connectionsMax: number): HttpClient {
  const { endpoint, bucket, timeout, insecure } = context.settings
  const directory = context.settingFlags.dataDir
  if (directory !== undefined) {
    if (context.settingFlags.endpoint !== undefined)
      throw new SunwiseError('BAD_CONFIG', '--endpoint and --data-dir each name a node: give only one of them')
    return directoryClient(directory, { bucket, timeoutMs: timeout, connectionsMax })
  }
  const { environment } = context.terminal
  // The client reads the variables itself, so that `--user` overrides a token in the environment.
  const given = (['tokenFile', 'user', 'passwordFile', 'ca'] as const)
    .filter((name) => context.settingFlags[name] !== undefined || environment[SettingTable[name].env] === undefined)
    .filter((name) => context.settings[name] !== '')
  const credentials = { ...Object.fromEntries(given.map((name) => [name, context.settings[name]])), insecure }
  return new HttpClient({ endpoint, bucket, timeoutMs: timeout, connectionsMax, credentials, environment })
}

/** Call this before a secret goes into a request's body. @throws SunwiseError `BAD_CONFIG` as for credentials */
export function checkEndpointsEncrypted(context: CommandContext): void {
  if (context.settingFlags.dataDir !== undefined || context.settings.insecure) return
  for (const url of context.settings.endpoint) checkEncrypted(url)
}

/** Calls `listener` for each signal until the command ends. See `Terminal.onSignal`. */
export function onSignal({ terminal, cleanup }: CommandContext, listener: Parameters<Terminal['onSignal']>[0]): void {
  cleanup.defer(terminal.onSignal(listener))
}

/** Returns whether a request of `clientOf` may go to any of several nodes. */
export function hasSeveralNodes(context: CommandContext): boolean {
  return context.settingFlags.dataDir === undefined && context.settings.endpoint.length > 1
}

/** The context of any command that declares these options, each with an argument. */
type WithText<Name extends string> = { readonly options: Readonly<Record<NoInfer<Name>, string | undefined>> }

/** Parses the option `name`. @throws SunwiseError `BAD_CONFIG` */
export function parsedOption<Name extends string, Value>(
  context: WithText<Name>,
  name: Name,
  parse: (text: string) => Value | undefined,
  expected: string,
): Value | undefined {
  const text = context.options[name]
  if (text === undefined) return undefined
  const value = parse(text)
  if (value !== undefined) return value
  throw new SunwiseError('BAD_CONFIG', `${flagOf(name)} is ${JSON.stringify(text)}; expected ${expected}`)
}

/** Returns the milliseconds of a positive duration. @throws SunwiseError `BAD_CONFIG` */
export function durationOption<Name extends string>(context: WithText<Name>, name: Name): number | undefined {
  const parse = (text: string): number | undefined => parseDurationMs(text) || undefined
  return parsedOption(context, name, parse, durationExpected(context.options[name] ?? ''))
}

/** Parses `--ttl`. `none` is Infinity. @throws SunwiseError `BAD_CONFIG` */
export function ttlOption(context: WithText<'ttl'>): number | undefined {
  const parse = (text: string): number | undefined => (text === 'none' ? Infinity : parseDurationMs(text) || undefined)
  return parsedOption(context, 'ttl', parse, `none, or ${durationExpected(context.options.ttl ?? '')}`)
}

/** Parses a level: its name, or a number of replicas. @throws SunwiseError `BAD_CONFIG` */
export function levelOption<Name extends string>(context: WithText<Name>, name: Name): QuorumLevel | undefined {
  const parse = (text: string): QuorumLevel | undefined =>
    levelNames.find((level) => level === text) ?? integerFrom(1)(text)
  return parsedOption(context, name, parse, `${levelNames.join(', ')} or a positive integer`)
}

/** Parses `--durability`. @throws SunwiseError `BAD_CONFIG` */
export function durabilityOption(context: WithText<'durability'>): Durability | undefined {
  return parsedOption(context, 'durability', SettingTable.durability.parse, 'sync, interval or os')
}
