/** Pairs the definition of each command with its implementation, in the order of the help, and runs a command line. */
import { Command, CommanderError } from 'commander'
import { checkPlatform } from '../os/platform.ts'
import { version } from '../os/version.ts'
import { commandAdders } from './add-command.ts'
import { editExamples } from './data/data-definitions.ts'
import { type ExitCode, exitCodeOf, reportFailure } from './failure.ts'
import type { DeepCheck } from './node/doctor-command.ts'
import type { StartServer } from './node/start-command.ts'
import type { Terminal } from './terminal.ts'

/** Dependencies of the command line on lower layers. */
export type Machinery = {
  readonly startServer: StartServer
  /** Checks the log and the tables for `doctor`. Optional. */
  readonly deepCheck?: DeepCheck
}

/** Builds the command tree. Calls `done` with the exit code of the command that ran. */
export function buildProgram(terminal: Terminal, machinery: Machinery, done: (code: ExitCode) => void): Command {
  const program = new Command('sunwise')
  program
    .description('A Dynamo-style key-value store: server, client and tools')
    .version(version, '-V, --version')
    // Otherwise `delete -Vx81k` would print the version, and succeed.
    .enablePositionalOptions()
    .showHelpAfterError('(use --help to see all commands and options)')
    .exitOverride()
    .configureOutput({
      writeOut: (text) => terminal.stdout.write(text),
      writeErr: (text) => terminal.stderr.write(text),
      // The value of an unknown option, such as --token=..., may be a secret. So may an extra argument.
      outputError: (text, write) =>
        write(
          text
            .replace(/(unknown option '[^=']*)=.*'/, "$1'")
            .replace(/unknown option '-[^-].*/, '$&. If that is a key or a value, put "--" before it')
            .replace(/(too many arguments.*? got \d+):.*/s, '$1.\n'),
        ),
      getOutHasColors: () => false,
      getErrHasColors: () => false,
    })

  const { add, addWith } = commandAdders(terminal, done)
  addWith(program, 'start', async (context) => {
    checkPlatform()
    return (await import('./node/start-command.ts')).startCommand(context, machinery.startServer)
  })
  addWith(program, 'dev', async (context) => {
    checkPlatform()
    return (await import('./node/dev-cluster.ts')).devCommand(context, machinery.startServer)
  })
  add(program, ['status'], () => import('./cluster/status-command.ts'))
  add(program, ['top'], () => import('./cluster/top-command.ts'))
  add(program, ['get', 'put', 'delete', 'touch', 'incr'], () => import('./data/data-commands.ts'))
  add(program, ['edit'], () => import('./data/data-commands.ts'))[0]!.addHelpText('after', editExamples)
  add(program, ['transaction'], () => import('./data/transaction-command.ts'))
  add(program, ['list', 'count', 'watch'], () => import('./data/data-commands.ts'))
  add(program, ['import'], () => import('./data/import-command.ts'))
  add(program, ['export'], () => import('./data/export-command.ts'))
  addWith(program, 'doctor', async (context) =>
    (await import('./node/doctor-command.ts')).doctorCommand(context, machinery.deepCheck),
  )
  add(program, ['cert'], () => import('./node/cert-command.ts'))
  const backup = program.command('backup').description('back up a running cluster or server, and restore it')
  const backups = () => import('./backup/backup-commands.ts')
  add(backup, ['backupCreate'], backups)
  add(backup, ['checkInventory'], () => import('./data/inventory-command.ts'))
  add(backup, ['backupList', 'backupVerify', 'backupRestore', 'backupExport'], backups)
  add(program, ['checkpoint', 'verify'], () => import('./node/directory-commands.ts'))
  const bucket = program.command('bucket').description('list, create, change and delete buckets')
  add(bucket, ['bucketList', 'bucketCreate', 'bucketDelete'], () => import('./data/bucket-commands.ts'))
  const user = program.command('user').description('manage users and their roles')
  add(user, ['userAdd', 'userList', 'userRemove', 'userPassword'], () => import('./users/user-commands.ts'))
  const token = program.command('token').description('manage the tokens of users')
  add(token, ['tokenCreate', 'tokenList', 'tokenRevoke'], () => import('./users/user-commands.ts'))
  const cluster = program.command('cluster').description('show a cluster, and change its members')
  // Users of other stores try `cluster status`. Without this hidden command, Commander would
  // suggest `stay`.
  cluster
    .command('status', { hidden: true })
    .helpOption(false)
    .allowUnknownOption()
    .allowExcessArguments()
    .action(() => cluster.error(`error: unknown command 'status'. Use "sunwise status"`))
  add(cluster, ['clusterMembers', 'clusterRing', 'clusterExplain'], () => import('./cluster/cluster-commands.ts'))
  const changes = () => import('./cluster/cluster-changes.ts')
  add(cluster, ['clusterInit', 'clusterRecover', 'clusterUpgrade', 'clusterAdd', 'clusterLeave'], changes)
  add(cluster, ['clusterStay', 'clusterReplace', 'clusterAdjust', 'clusterRemove', 'clusterHome'], changes)
  add(cluster, ['clusterReplicas', 'clusterHealAfter'], changes)
  add(cluster, ['clusterKeep'], () => import('./node/keep-command.ts'))
  add(program, ['repair'], () => import('./cluster/repair-command.ts'))
  add(program, ['compact'], () => import('./cluster/compact-command.ts'))
  add(program, ['version'], () => import('./version-command.ts'))
  return program
}

/** Runs one command line, without the names of node and the program. Returns its exit code and never rejects. */
export async function runCommandLine(
  commandLine: readonly string[],
  terminal: Terminal,
  machinery: Machinery,
): Promise<ExitCode> {
  let code: ExitCode = 0
  const program = buildProgram(terminal, machinery, (exitCode) => {
    code = exitCode
  })
  try {
    await program.parseAsync([...commandLine], { from: 'user' })
    return code
  } catch (error) {
    // Commander has printed its error. `--help` is a success, but help for a missing command is not.
    if (error instanceof CommanderError) return error.exitCode === 0 ? 0 : 2
    reportFailure(terminal, error, 'text')
    return exitCodeOf(error)
  }
}
