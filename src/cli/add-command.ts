/** Turns a definition into a command of Commander, which resolves its settings, runs it and reports its failure. */
import { type Command, Option } from 'commander'
import { checkArguments } from './argument-checks.ts'
import type { CommandContext } from './command-context.ts'
import { type CommandName, commands } from './commands.ts'
import { readConfig } from './config-file.ts'
import type { Definition } from './definition.ts'
import { type ExitCode, exitCodeOf, explainFullDisk, reportFailure } from './failure.ts'
import { checkPath } from './paths.ts'
import { protectOutput } from './private-output.ts'
import { configVariable, refuseEmpty, resolveSettings, type SettingFlags, SettingTable } from './settings.ts'
import { note, type Terminal } from './terminal.ts'

/** A command that returns no exit code succeeded. */
type Result = Promise<ExitCode> | Promise<void>
type Run<Name extends CommandName> = (context: CommandContext<Name>, ...operands: string[]) => Result

/** A module that implements these commands: `get` is its function `getCommand`. */
type Module<Names extends CommandName> = { readonly [Name in Names as `${Name}Command`]: Run<Name> }

function addFlags(command: Command, { settings, flags }: Definition): void {
  for (const name of [...settings, 'output'] as const) {
    const { flag, short, argument, env, help, fallback } = SettingTable[name]
    const usage = `${short === undefined ? '' : `${short}, `}${flag}${argument === undefined ? '' : ` ${argument}`}`
    command.option(usage, `${help} (${fallback ? `default: ${fallback}, ` : ''}env: ${env})`)
  }
  const dataDirHelp = 'reach the node that runs on this directory, instead of --endpoint. Needs no login'
  if (settings.includes('endpoint')) command.option('--data-dir <directory>', dataDirHelp)
  const configHelp = `JSON file with settings. Their names are in camel case, such as dataDir (env: ${configVariable})`
  command.option('--config <file>', configHelp)
  for (const [usage, flag] of Object.entries(flags)) {
    const { help, repeats, isRequired = false } = typeof flag === 'string' ? { help: flag } : flag
    const option = new Option(usage, help).makeOptionMandatory(isRequired)
    command.addOption(repeats ? option.argParser((value, earlier: string[] = []) => [...earlier, value]) : option)
  }
}

function contextOf(terminal: Terminal, flags: SettingFlags, { fallbacks }: Definition) {
  const { environment } = terminal
  const configPath = flags.config ?? environment[configVariable]?.trimEnd()
  refuseEmpty(flags.config === undefined ? configVariable : '--config', configPath)
  checkPath('The configuration file', '<file>', configPath)
  const { values, given, warnings } = resolveSettings({ flags, environment, file: readConfig(configPath), fallbacks })
  for (const warning of warnings) note(terminal, `warning: ${warning}`)
  if (flags.endpoint !== undefined && values.endpoint.some(({ password }) => password !== ''))
    note(terminal, 'warning: other users can see a password in --endpoint; use --user with --password-file')
  return { terminal, settings: values, givenSettings: given, settingFlags: flags, output: values.output }
}

/** Returns the functions that add commands to a parent. `done` receives the exit code of the command that ran. */
export function commandAdders(terminal: Terminal, done: (code: ExitCode) => void) {
  function addWith<Name extends CommandName>(parent: Command, key: Name, run: Run<NoInfer<Name>>): Command {
    const definition: Definition = commands[key]
    const [name, ...aliases] = definition.usage.split(' ', 1)[0]!.split('|')
    const command = parent.command(definition.usage.replace(/\S+/, name!)).aliases(aliases)
    addFlags(command, definition)
    return command.description(definition.description).action(async () => {
      const operands: string[] = command.processedArgs.flat()
      const options = command.opts<SettingFlags>()
      // Errors in the settings themselves need a format too.
      let isJson = (options.output ?? terminal.environment[SettingTable.output.env]) === 'json'
      try {
        using cleanup = new DisposableStack()
        const context = { ...contextOf(terminal, options, definition), options, cleanup }
        isJson = context.output === 'json'
        checkArguments(command)
        protectOutput(terminal, parent.parent === null ? name! : `${parent.name()} ${name}`, operands[0])
        done((await run(context as CommandContext<Name>, ...operands)) ?? 0)
      } catch (caught) {
        const what = 'Cannot write the output or the inventory of the command'
        const error = explainFullDisk(caught, what, 'Free some space, and run it again')
        reportFailure(terminal, error, isJson ? 'json' : 'text')
        done(exitCodeOf(error))
      }
    })
  }
  /** Adds commands whose module is loaded only when one of them runs. */
  function add<Name extends CommandName>(parent: Command, names: Name[], load: () => Promise<Module<NoInfer<Name>>>) {
    const runOf = async (name: Name) => Reflect.get(await load(), `${name}Command`) as Run<Name>
    return names.map((name) => addWith(parent, name, async (...passed) => (await (await runOf(name))(...passed)) ?? 0))
  }
  return { add, addWith }
}
