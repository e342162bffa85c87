/** The form in which each group declares its commands, and the types of the options that follow from their flags. */
import type { SettingName, SettingSources } from './settings.ts'

type Flag = string | { readonly help: string; readonly repeats?: true; readonly isRequired?: true }

/** The help of each flag, by its usage in the syntax of Commander, such as `-f, --file <file>` or `--no-wait`. */
export type Flags = Readonly<Record<string, Flag>>

export type Definition<Own extends Flags = Flags> = Pick<SettingSources, 'fallbacks'> & {
  /** The name, its aliases and the operands, such as `put|set <key> [value]`. */
  readonly usage: string
  readonly description: string
  readonly settings: readonly SettingName[]
  readonly flags: Own
}

type CamelCase<Text> = Text extends `${infer Head}-${infer Tail}` ? `${Head}${Capitalize<CamelCase<Tail>>}` : Text
type LongName<Usage extends string> = `${Usage} ` extends `${string}--${infer Name} ${string}` ? Name : never
type OptionName<Usage extends string> = CamelCase<LongName<Usage> extends `no-${infer Name}` ? Name : LongName<Usage>>

/** What Commander passes for these flags. No property is optional, so only a command with the flag has it. */
export type OptionsOf<Own extends Flags> = {
  readonly [Usage in keyof Own & string as OptionName<Usage>]:
    | (Own[Usage] extends { repeats: true } ? readonly string[] : Usage extends `${string}>` ? string : boolean)
    | undefined
}

/** Returns a function that defines commands with these settings, and with the `shared` flags before their own. */
export const definer =
  <Shared extends Flags>(settings: readonly SettingName[], shared: Shared, fallbacks: Definition['fallbacks'] = {}) =>
  <Own extends Flags = Shared>(usage: string, description: string, own?: Own): Definition<Shared & Own> => {
    return { usage, description, settings, fallbacks, flags: Object.assign({}, shared, own) }
  }

const connectionSettings = ['endpoint', 'tokenFile', 'user', 'passwordFile', 'ca', 'insecure', 'timeout'] as const
export const clientSettings: readonly SettingName[] = [...connectionSettings, 'bucket']

/** Define commands that need no server, those that connect to one, and those that also take `--bucket`. */
export const [local, admin, client] = [definer([], {}), definer(connectionSettings, {}), definer(clientSettings, {})]
