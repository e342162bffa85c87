/**
 * Defines the commands with their arguments and help, and runs them. Each command is implemented in
 * its own file. settings.ts has the table of settings.
 */
import { Command, CommanderError } from 'commander'
import { SunwiseError } from '../base/errors.ts'
import { certificateDaysDefault } from '../config.ts'
import { levelNames } from '../model/names.ts'
import { checkPlatform } from '../os/platform.ts'
import { readTextSync } from '../os/text.ts'
import { version } from '../os/version.ts'
import type { CommandContext } from './command-context.ts'
import { type ExitCode, exitCodeOf, explainFullDisk, reportFailure } from './failure.ts'
import { devNodesMax } from './node/dev-ports.ts'
import type { DeepCheck } from './node/doctor-command.ts'
import type { StartServer } from './node/start-command.ts'
import { checkPath } from './paths.ts'
import { protectOutput } from './private-output.ts'
import {
  configVariable,
  type OutputFormat,
  refuseEmpty,
  resolveSettings,
  type SettingName,
  SettingTable,
  settingNames,
} from './settings.ts'
import { note, type Terminal } from './terminal.ts'

/** Dependencies of the command line on lower layers. */
export type Machinery = {
  readonly startServer: StartServer
  /** Checks the log and the tables for `doctor`. Optional. */
  readonly deepCheck?: DeepCheck
}

const connectionSettings = ['endpoint', 'tokenFile', 'user', 'passwordFile', 'ca', 'insecure', 'timeout'] as const
const clientSettings: readonly SettingName[] = [...connectionSettings, 'bucket']
const serverSettings = settingNames.filter(
  (name) => name === 'insecure' || (name !== 'output' && !clientSettings.includes(name)),
)

/** Default data directory of commands that work with the data of `dev`. */
const devDirectory: Partial<Record<SettingName, string>> = { dataDir: './data/dev' }

type Action = (context: CommandContext, ...operands: string[]) => Promise<ExitCode>

/** A command that returns no exit code succeeded. */
type Run = (context: CommandContext, ...operands: string[]) => Promise<ExitCode> | Promise<void>

/** Returns the commands of a module by name. The module is loaded when one of them runs. */
const commandsOf =
  <Name extends string>(load: () => Promise<Record<Name, Run>>) =>
  (name: Name): Action =>
  async (context, ...operands) => {
    const module = await load()
    return (await module[name](context, ...operands)) ?? 0
  }

const ofBackups = commandsOf(() => import('./backup/backup-commands.ts'))
const ofBuckets = commandsOf(() => import('./data/bucket-commands.ts'))
const ofChanges = commandsOf(() => import('./cluster/cluster-changes.ts'))
const ofClusters = commandsOf(() => import('./cluster/cluster-commands.ts'))
const ofData = commandsOf(() => import('./data/data-commands.ts'))
const ofDirectories = commandsOf(() => import('./node/directory-commands.ts'))
const ofUsers = commandsOf(() => import('./users/user-commands.ts'))

/** Collects the values of an option that may be given several times. */
const repeated = (value: string, earlier: readonly string[] = []): string[] => [...earlier, value]

const editExamples = `
Repeat --add, --set, --increment and --remove for several changes. They apply together or not at all.

Examples:
  sunwise bucket create shop --conflict merge
  sunwise edit tags:7 --add red --add green --remove blue --bucket shop
  sunwise edit cart:ada --set note=gift --increment pear=2 --ttl 7d --bucket shop`

function addSettings(command: Command, names: readonly SettingName[]): void {
  for (const name of [...names, 'output'] as const) {
    const { flag, short, argument, env, help, fallback } = SettingTable[name]
    const flags = `${short === undefined ? '' : `${short}, `}${flag}${argument === undefined ? '' : ` ${argument}`}`
    command.option(flags, `${help} (${fallback ? `default: ${fallback}, ` : ''}env: ${env})`)
  }
  if (names.includes('endpoint'))
    command.option(
      '--data-dir <directory>',
      'reach the node that runs on this directory, instead of --endpoint. Needs no login',
    )
  command.option(
    '--config <file>',
    `JSON file with settings. Their names are in camel case, such as dataDir (env: ${configVariable})`,
  )
}

function readConfig(path: string | undefined): { path: string; content: unknown } | undefined {
  if (path === undefined) return undefined
  let text: string
  try {
    text = readTextSync(path, { name: `the configuration file ${path}`, code: 'BAD_CONFIG' })
  } catch (cause) {
    if (cause instanceof SunwiseError) throw cause
    throw new SunwiseError('BAD_CONFIG', `Cannot read the configuration file ${path}: ${(cause as Error).message}`, {
      cause,
    })
  }
  try {
    return { path, content: JSON.parse(text) }
  } catch (cause) {
    // The parser quotes the text around the mistake, which may be a password in a URL.
    const reason = (cause as Error).message.replace(/, (\.\.\.)?".*/s, '')
    throw new SunwiseError('BAD_CONFIG', `${path} is not JSON: ${reason}`)
  }
}

/** Determines the format for errors in the settings themselves, before they are resolved. */
function outputOf(options: Readonly<Record<string, unknown>>, terminal: Terminal): OutputFormat {
  const wanted = options['output'] ?? terminal.environment[SettingTable.output.env]
  return wanted === 'json' ? 'json' : 'text'
}

function contextOf(
  terminal: Terminal,
  options: Readonly<Record<string, unknown>>,
  fallbacks: Partial<Record<SettingName, string>>,
): Omit<CommandContext, 'cleanup'> {
  const configPath = options['config'] ?? terminal.environment[configVariable]?.trimEnd()
  refuseEmpty(options['config'] === undefined ? configVariable : '--config', configPath)
  checkPath('The configuration file', '<file>', configPath)
  const file = readConfig(typeof configPath === 'string' ? configPath : undefined)
  const { values, given, warnings } = resolveSettings({
    flags: options,
    environment: terminal.environment,
    file,
    fallbacks,
  })
  for (const warning of warnings) note(terminal, `warning: ${warning}`)
  if (options['endpoint'] !== undefined && values.endpoint.some(({ password }) => password !== '')) {
    note(terminal, 'warning: other users can see a password in --endpoint; use --user with --password-file')
  }
  return { terminal, settings: values, givenSettings: given, output: values.output, options }
}

/** Operands and flags that are data, so they may be empty. An empty `key` fails later, with BAD_KEY. */
const mayBeEmpty = ['key', 'value', 'add', 'remove']
/** Parts of keys, in which white space counts like any other character. */
const keyParts = ['prefix', 'gt', 'gte', 'lt', 'lte']

/** Refuses operands and flags that are empty, and mistaken paths in those that the help calls a file or a directory. */
function checkWords(command: Command): void {
  const check = (source: string, name: string, usage: string, value: unknown): void => {
    checkPath(source, usage, value)
    if (mayBeEmpty.includes(name) || (keyParts.includes(name) && value !== '')) return
    // The placeholder of a comma-separated list is a plural, such as <hosts>.
    for (const word of [value].flat()) refuseEmpty(source, word, usage.endsWith('s>'))
  }
  for (const [index, operand] of command.registeredArguments.entries())
    check(`The ${operand.name()} argument`, operand.name(), `<${operand.name()}>`, command.processedArgs[index])
  for (const option of command.options)
    check(`--${option.name()}`, option.name(), option.flags, command.getOptionValue(option.attributeName()))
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

  /** Returns a function that adds commands with these settings to `parent`. */
  const adderOf =
    (parent: Command, settings: readonly SettingName[], fallbacks: typeof devDirectory = {}) =>
    (name: string, description: string, action: Action): Command => {
      const command = parent.command(name).description(description)
      // Commander passes the operands first, then the options and the command.
      command.action(async (...passed: unknown[]) => {
        const operands = passed.slice(0, -2).flat() as string[]
        const options = passed.at(-2) as Readonly<Record<string, unknown>>
        let output = outputOf(options, terminal)
        try {
          using cleanup = new DisposableStack()
          const context = { ...contextOf(terminal, options, fallbacks), cleanup }
          output = context.output
          checkWords(command)
          protectOutput(terminal, `${parent === program ? '' : `${parent.name()} `}${command.name()}`, operands[0])
          done(await action(context, ...operands))
        } catch (caught) {
          const error = explainFullDisk(
            caught,
            'Cannot write the output or the inventory of the command',
            'Free some space, and run it again',
          )
          reportFailure(terminal, error, output)
          done(exitCodeOf(error))
        }
      })
      addSettings(command, settings)
      return command
    }
  const addLocal = adderOf(program, [])
  const addDev = adderOf(program, serverSettings, devDirectory)
  const addDirectory = adderOf(program, ['dataDir'], devDirectory)
  const addAdmin = adderOf(program, connectionSettings)
  const addData = adderOf(program, clientSettings)
  const addKeyed: typeof addData = (...command) =>
    addData(...command).option('--key64', 'the keys are in base64url, for keys that are not text')

  adderOf(program, serverSettings)('start', 'run a server', async (context) => {
    checkPlatform()
    const { startCommand } = await import('./node/start-command.ts')
    return startCommand(context, machinery.startServer)
  })
  addDev('dev', 'run a server or a small cluster on this machine, to try things out', async (context) => {
    checkPlatform()
    const { devClusterCommand, devLayoutOf } = await import('./node/dev-cluster.ts')
    const { devCommand } = await import('./node/start-command.ts')
    const layout = devLayoutOf(context)
    if (layout.count === 1) return devCommand(context, machinery.startServer)
    // Nodes cannot change their site, so a cluster with sites gets another default directory.
    const dataDir = context.settings.dataDir!
    const isDefault = context.options['dataDir'] === undefined && dataDir === devDirectory.dataDir
    const settings = { ...context.settings, dataDir: layout.sites && isDefault ? `${dataDir}-sites` : dataDir }
    return devClusterCommand({ ...context, settings }, layout)
  })
    .option(
      '--nodes <count>',
      `number of nodes, 1 to ${devNodesMax} (default: 1). With --sites: in each site (default: 3)`,
    )
    .option('--sites <count>', 'run 2 or 3 sites, which you can disconnect in the console')
    .option(
      '--merging-db <number>',
      'with --sites: a Redis database that all sites can write. Its SET NX is not a lock, and its MULTI is not atomic',
    )
  addAdmin(
    'status',
    'say whether all is well, and show each node and all work in progress',
    commandsOf(() => import('./cluster/status-command.ts'))('statusCommand'),
  )
    .alias('info')
    .option('--wait <duration>', 'wait at most this long until all is well and no work is left')
    .option('--watch', 'show each change, until Ctrl-C')
  addAdmin(
    'top',
    'show the busiest buckets, users and keys of the last minute, why requests were slow, and what was refused',
    commandsOf(() => import('./cluster/top-command.ts'))('topCommand'),
  )
  const levels = `${levelNames.join(', ')} or a number`
  addKeyed('get <key>', 'print a value', ofData('getCommand'))
    .option('--all', 'print all values of the key, as JSON')
    .option('--r <level>', `replicas that must respond: ${levels}`)
  const addWrite: typeof addData = (...command) =>
    addKeyed(...command)
      .option('--w <level>', `replicas that must confirm: ${levels}`)
      .option('--durability <level>', 'when a replica confirms: sync, interval or os')
  addWrite('put <key> [value]', 'write a value. Use - to read it from standard input', ofData('putCommand'))
    .alias('set')
    .option('-f, --file <file>', 'read the value from a file')
    .option('--ttl <duration>', 'time until the value expires, such as 30s or 7d, or none')
    .option('--expires-at <time>', 'when the value expires, such as 2030-01-31T12:00:00Z')
    .option('--content-type <type>', 'content type of the value. Default: text for an argument, else bytes')
    .option('--context <context>', 'context of an earlier read. Only the values of that read are replaced')
    .option('--if-match <etag>', 'write only if the key has this etag. Needs a strong bucket')
    .option('--if-none-match', 'write only if the key has no value. Needs a strong bucket')
    .option('--idempotency-key <text>', 'in a strong bucket, a repeat with the same text counts once')
  addWrite('delete <key>', 'delete a key', ofData('deleteCommand'))
    .alias('del')
    .option('--prefix', 'delete all keys that begin with this key, and print their number')
    .option('--all', 'with --prefix, allow the empty prefix')
    .option('--context <context>', 'context of an earlier read. Only the values of that read are deleted')
    .option('--if-match <etag>', 'delete only if the key has this etag. Needs a strong bucket')
    .option('--idempotency-key <text>', 'in a strong bucket, a repeat with the same text counts once')
  addWrite('touch <key>', 'give a key of a strong or merging bucket a new time to live', ofData('touchCommand'))
    .requiredOption('--ttl <duration>', 'time until the value expires, such as 30s or 7d, or none')
    .option('--if-match <etag>', 'change the key only if it has this etag. Needs a strong bucket')
    .option('--idempotency-key <text>', 'in a strong bucket, a repeat with the same text counts once')
  addWrite(
    'incr <key> [by]',
    'add to an integer in a strong or merging bucket, and print the total. Default: 1',
    ofData('incrementCommand'),
  )
    .alias('increment')
    .option('--min <integer>', 'fail instead of lowering the total below this. Needs a strong bucket')
    .option('--max <integer>', 'fail instead of raising the total above this. Needs a strong bucket')
    .option('--ttl <duration>', 'time until the key expires, if this command creates it')
    .option('--if-match <etag>', 'change the key only if it has this etag. Needs a strong bucket')
    .option('--idempotency-key <text>', 'in a strong bucket, a repeat with the same text counts once')
  addWrite('edit <key>', 'change a set or a map in a merging bucket, and print the new totals', ofData('editCommand'))
    .option('--add <member>', 'add a member to a set', repeated)
    .option('--set <field=value>', 'set a field of a map', repeated)
    .option('--increment <field[=by]>', 'add an integer to a field of a map. Default: 1', repeated)
    .option('--remove <name>', 'remove a member or a field', repeated)
    .option('--ttl <duration>', 'time until the whole key expires, such as 30s or 7d, or none')
    .addHelpText('after', editExamples)
  addData(
    'transaction [file]',
    'apply a JSON array of operations to a strong bucket, all or none. Default: standard input',
    commandsOf(() => import('./data/transaction-command.ts'))('transactionCommand'),
  )
    .alias('txn')
    .option('--idempotency-key <text>', 'a repeat with the same text counts once')
  const addRanged: typeof addKeyed = (...command) =>
    addKeyed(...command)
      .option('--gt <key>', 'only keys after this one. Each bound needs a prefix with a {tag}')
      .option('--gte <key>', 'only keys from this one on')
      .option('--lt <key>', 'only keys before this one')
      .option('--lte <key>', 'only keys up to this one')
  addRanged('list [prefix]', 'list keys', ofData('listCommand'))
    .aliases(['ls', 'keys'])
    .option('--limit <count>', 'maximum number of keys')
    .option('--values', 'also print the values')
    .option('--r <level>', `replicas that must respond: ${levels}`)
    .option('--reverse', 'list the greatest key first. It needs a prefix with a {tag} too')
  addRanged('count [prefix]', 'count keys', ofData('countCommand')).option(
    '--r <level>',
    `replicas that must respond: ${levels}`,
  )
  addRanged('watch [prefix]', 'print the keys with a prefix, and then each change', ofData('watchCommand'))
    .option('--key', 'watch only the key that is exactly the argument')
    .option('--values', 'also print the values')
  addData(
    'import <source>',
    'write records from a file, from standard input (-), or from redis://host:port/db. A file has CSV, TSV, JSON, or an export of DynamoDB, Consul or etcd, also in gzip',
    commandsOf(() => import('./data/import-command.ts'))('importCommand'),
  )
    .option(
      '--key <template>',
      "how to build each key, such as 'user:<id>' or '{<user>}:<atMs:iso>'. The whole record is the value",
    )
    .option(
      '--key-field <names>',
      'field that contains the key, such as id or user.id, or two with a comma, instead of --key',
    )
    .option('--numbers <columns>', 'columns of a CSV file that are numbers, comma-separated. Other cells stay text')
    .option('--decimal <mark>', 'decimal mark of those numbers: "," or ".". The other one may group the digits')
    .option('--trim', 'remove the white space around each cell of a CSV file')
    .option('--encoding <label>', 'encoding of a file without a byte order mark, such as windows-1252 (default: UTF-8)')
    .option('--ttl <duration>', 'time to live of the records that have no expiry of their own, or none')
    .option('--ttl-field <name>', 'field with the expiry of each record, in seconds since 1970')
    .option('--dry-run', 'check the whole input and show its first records, but write nothing')
    .option('--overwrite', 'import into a bucket that has keys, and replace those that are in the input')
    .option('--allow-loss', 'exit with 0 although data was skipped, lost its expiry or flags, or had a repeated key')
    .option('--skip <count>', 'records to skip at the beginning, to resume an import')
    .option('--cluster-hosts <hosts>', 'other hosts of a Redis Cluster that may be read, comma-separated')
    .option('--concurrency <count>', 'batches in progress at a time (default: 8)')
  const oneSite = [
    '--one-site',
    'read a majority in one site only. Recent writes of other sites may be missing, also in strong buckets',
  ] as const
  addData(
    'export <file>',
    'write all records of a bucket to a file, as NDJSON. Use - for standard output',
    commandsOf(() => import('./data/export-command.ts'))('exportCommand'),
  )
    .option('--prefix <prefix>', 'only keys with this prefix')
    .option('--inventory <file>', 'also write an inventory of the keys, for a later --since')
    .option('--since <file>', 'only keys that have changed or were deleted since this inventory was written')
    .option('--allow-empty', 'replace a file that has values although the bucket has no keys')
    .option('--allow-other-store', 'accept an inventory of another store, as after a restore into a new cluster')
    .option(...oneSite)
  addDev('doctor', 'check the machine and the data directory for common problems', async (context) => {
    const { doctorCommand } = await import('./node/doctor-command.ts')
    return doctorCommand(context, machinery.deepCheck)
  })
  addLocal(
    'cert <hosts...>',
    'create a TLS certificate for each host, and an authority if there is none. A host is its comma-separated names and IP addresses',
    commandsOf(() => import('./node/cert-command.ts'))('certCommand'),
  )
    .option('--dir <directory>', 'directory of the authority and the certificates (default: certs)')
    .option('--days <count>', `days until the certificates expire (default: ${certificateDaysDefault})`)
    .option('--clients-only', 'the certificates can serve clients, such as at a proxy, but cannot join a cluster')
  const backup = program.command('backup').description('back up a running cluster or server, and restore it')
  const addBackup = adderOf(backup, connectionSettings)
  const addOffline = adderOf(backup, [])
  addBackup(
    'create <directory>',
    'add a backup of all buckets and users to a directory. With "-", write it to standard output',
    ofBackups('backupCreateCommand'),
  )
    .option(
      '--keep <count>',
      'keep this many backups, and remove older ones once the new one is read back (default: keep all)',
    )
    .option('--incremental', 'save only what has changed since the last full backup in the directory, if that pays')
    .option('--full', 'make a full backup that later increments build on, even with --incremental')
    .option('--inventory <file>', 'with "-": also write an inventory of the keys, for a later --since')
    .option('--since <file>', 'with "-": save only what has changed since the full backup that wrote this inventory')
    .option(...oneSite)
  addBackup(
    'check-inventory <file>',
    'check that the inventory of a backup to "-" is intact, and of this store',
    commandsOf(() => import('./data/inventory-command.ts'))('checkInventoryCommand'),
  )
  addOffline('list <directory>', 'list the backups in a directory', ofBackups('backupListCommand'))
  const number = (otherwise: string) =>
    ['--number <number>', `number of the backup in "backup list" (default: ${otherwise})`] as const
  const increment = ['--increment <file>', 'an increment of the full backup that the path names'] as const
  const paths = 'The path is a directory of backups, a file, or "-" for standard input'
  addOffline('verify <path>', `check backups for damage. ${paths}`, ofBackups('backupVerifyCommand'))
    .option(...number('all'))
    .option(...increment)
  addBackup(
    'restore <path>',
    `restore a backup into a running cluster or server. ${paths}`,
    ofBackups('backupRestoreCommand'),
  )
    .option(...number('the latest'))
    .option(...increment)
    .option(
      '--overwrite',
      'restore although the store has keys: replace those of the backup, and delete those that its increment deletes',
    )
    .option('--users', 'restore users and tokens even if this store may have removed them since the backup')
    .option('--no-users', 'leave out users and tokens')
    .option('--salvage', 'restore the intact parts of a damaged backup, name what is lost, and then exit with 1')
  addOffline(
    'export <path> <bucket>',
    `print one bucket of a backup in the format of "export". ${paths}`,
    ofBackups('backupExportCommand'),
  )
    .option(...number('the latest'))
    .option(...increment)
  addDirectory(
    'checkpoint <directory>',
    'copy the store in --data-dir to a new data directory, also while it runs. Not for members of a cluster',
    ofDirectories('checkpointCommand'),
  )
  addDirectory('verify', 'check all tables and logs of a data directory for damage', ofDirectories('verifyCommand'))
  const bucket = program.command('bucket').description('list, create, change and delete buckets')
  const addBucket = adderOf(bucket, connectionSettings)
  addBucket('list', 'list the buckets with their properties and estimated sizes', ofBuckets('bucketListCommand'))
  addBucket('create <name>', 'create a bucket, or change its properties', ofBuckets('bucketCreateCommand'))
    .alias('put')
    .option(
      '--consistency <kind>',
      'available (default), or strong for locks, counters and transactions. It cannot be changed later',
    )
    .option('--r <level>', `replicas that must respond to a read: ${levels}`)
    .option('--w <level>', 'replicas that must confirm a write')
    .option(
      '--conflict <kind>',
      'siblings (default) keeps concurrent writes, lww only the last one, and merge adds up counters, sets and maps. It cannot be changed later',
    )
    .option('--durability <level>', 'when a write is acknowledged: sync, interval or os')
    .option('--server-durability', 'use the durability of the server again (default)')
    .option('--ttl <duration>', 'default time to live of values, or none')
    .option('--value-max <size>', 'maximum size of a value')
    .option('--non-atomic-multi', 'allow a Redis MULTI, MSET or RENAME that cannot be atomic, as across slots')
    .option('--no-non-atomic-multi', 'refuse such a command (default)')
    .option(
      '--non-exclusive-nx',
      'allow SET NX in a merging bucket. It is not a lock: two clients can both win. Keep locks in a strong bucket',
    )
    .option('--no-non-exclusive-nx', 'a merging bucket refuses SET NX (default)')
  addBucket('delete <name>', 'delete a bucket with all its keys', ofBuckets('bucketDeleteCommand'))
    .alias('remove')
    .option('--yes', 'do not ask for confirmation')
  const user = program.command('user').description('manage users and their roles')
  const token = program.command('token').description('manage the tokens of users')
  const addUser = adderOf(user, connectionSettings)
  const addToken = adderOf(token, connectionSettings)
  const asks = 'Asks for the password, or reads standard input'
  addUser('add <name>', `add a user. ${asks}`, ofUsers('userAddCommand'))
    .option('--role <role>', 'monitor, read, write or admin')
    .option(
      '--buckets <names>',
      'comma-separated buckets that the role is limited to, or * (default for a new user: *)',
    )
    .option('--replace', 'if the user exists, replace its password, role and buckets. Its tokens get the new rights')
    .option('--keep-password', 'replace only the role and buckets of an existing user')
  addUser('list', 'list the users and their roles', ofUsers('userListCommand'))
  addUser('remove <name>', 'remove a user and revoke its tokens', ofUsers('userRemoveCommand')).alias('delete')
  addUser('password <name>', `change the password of a user. ${asks}`, ofUsers('userPasswordCommand')).alias('passwd')
  addToken(
    'create <user>',
    'create a token with the rights of a user, and print it once',
    ofUsers('tokenCreateCommand'),
  ).option('--description <text>', 'what the token is for')
  addToken('list', 'list the tokens, without their secrets', ofUsers('tokenListCommand'))
  addToken('revoke <id>', 'revoke a token, also on open connections', ofUsers('tokenRevokeCommand'))
  const cluster = program.command('cluster').description('show a cluster, and change its members')
  const addCluster = adderOf(cluster, clientSettings)
  const addSetup = adderOf(cluster, connectionSettings)
  // Users of other stores try `cluster status`. Without this hidden command, Commander would
  // suggest `stay`.
  cluster
    .command('status', { hidden: true })
    .helpOption(false)
    .allowUnknownOption()
    .allowExcessArguments()
    .action(() => cluster.error(`error: unknown command 'status'. Use "sunwise status"`))
  addCluster(
    'members',
    'show the ids, addresses, weights and votes of the members, and the waiting and evicted nodes',
    ofClusters('clusterMembersCommand'),
  )
  addCluster(
    'ring',
    'show the replicas of the partitions. -o json lists each partition',
    ofClusters('clusterRingCommand'),
  )
  addCluster(
    'explain <key>',
    'show where a key is stored, and what each replica has',
    ofClusters('clusterExplainCommand'),
  )
  addSetup('init', 'found a cluster. Run this once, at one of the waiting nodes', ofChanges('clusterInitCommand'))
  addSetup(
    'recover',
    'give barred voters their votes back while another member is down. Keeps all members',
    ofChanges('clusterRecoverCommand'),
  )
  addSetup(
    'upgrade',
    'switch to the newest formats that all nodes support, also on a single node. No node can be rolled back after that',
    ofChanges('clusterUpgradeCommand'),
  )
  const addChange = (name: string, description: string, run: Action): Command =>
    addCluster(name, description, run)
      .option('--dry-run', 'show what would move and the risks, and change nothing')
      .option('--yes', 'accept the risks without asking')
  addChange(
    'add [nodes...]',
    'add waiting nodes. Without a name, add the node at --endpoint',
    ofChanges('clusterAddCommand'),
  )
    .alias('join')
    .option('--site <name>', 'add this site, with all its waiting nodes')
  addChange(
    'leave <nodes...>',
    'remove running nodes after they have sent their data to the others',
    ofChanges('clusterLeaveCommand'),
  )
  addChange('stay <node>', 'cancel the removal or replacement of a node', ofChanges('clusterStayCommand'))
  addChange('replace <node> <by>', 'replace a node with a waiting one', ofChanges('clusterReplaceCommand'))
  addChange('adjust <node>', 'change the weight or the zone of a node', ofChanges('clusterAdjustCommand'))
    .option('--weight <number>', 'share of the data, relative to the other nodes')
    .option('--zone <name>', 'failure domain of the node, such as its rack')
    .option('--without-zone', 'take the node out of its zone')
  addChange(
    'remove [nodes...]',
    'remove nodes that are down and will not come back, or evicted or waiting nodes; a running node leaves',
    ofChanges('clusterRemoveCommand'),
  )
    .option('--site <name>', 'remove all nodes of this site, after they have handed over their data')
    .option('--force', 'remove lost nodes or a lost site at once, even if they had the only copy of some writes')
  addChange('home [site]', 'show or move the home site of strong buckets', ofChanges('clusterHomeCommand')).option(
    '--span',
    'let their quorums span all sites, so that they survive the loss of one. Needs three sites',
  )
  addChange('replicas [count]', 'show or set the number of replicas of each key', ofChanges('clusterReplicasCommand'))
  addSetup(
    'heal-after [duration]',
    'show or set how long a member is down before the others rebuild its replicas, such as 10m, or off',
    ofChanges('clusterHealAfterCommand'),
  )
  addAdmin(
    'repair',
    'compare all replicas, repair differences, and wait until that is done',
    commandsOf(() => import('./cluster/repair-command.ts'))('repairCommand'),
  ).option('--no-wait', 'return at once')
  addLocal('version', 'print versions', commandsOf(() => import('./version-command.ts'))('versionCommand'))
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
    if (error instanceof CommanderError) {
      // Commander has printed the error. `--help` is a success, but help shown for a missing
      // command is an error.
      return error.exitCode === 0 ? 0 : 2
    }
    reportFailure(terminal, error, 'text')
    return exitCodeOf(error)
  }
}
