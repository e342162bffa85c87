/**
 * Generates the parts of README.md and docs/ that must match the code.
 *
 *     node docs/scripts/readme.ts [--tables | PAGE...]
 *
 * A section is the text between `<!-- NAME:begin -->` and `<!-- NAME:end -->`. Most sections are
 * tables. A `session` section has shell commands: this script runs them against a new cluster and
 * records their output. `--tables` skips the sessions.
 *
 * test/readme.test.ts generates the same sections and compares them with the pages.
 */

import assert from 'node:assert/strict'
import { type ChildProcess, spawn } from 'node:child_process'
import { randomInt } from 'node:crypto'
import { globSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, dirname, join } from 'node:path'
import { PassThrough } from 'node:stream'
import { type LimitName, limitGroups } from '../../deploy/limit-groups.ts'
import { callCostTable } from '../../native-free-bench/report/call-costs.ts'
import { charts, drawChart } from '../../native-free-bench/report/charts.ts'
import { movingDataTables, stageTable, terabyteTable } from '../../native-free-bench/report/moving-data.ts'
import { microTable, questionSections, readmeSummary, setupTable } from '../../native-free-bench/report/pages.ts'
import { readPublished } from '../../native-free-bench/report/published.ts'
import { signUpText } from '../../native-free-bench/report/sign-up.ts'
import { ifRatesMeasured, machinesTable, sizingTable } from '../../native-free-bench/report/sizing.ts'
import { drawRunChart } from '../../native-free-bench/soak/chart.ts'
import { evidencePath, readPublishedRun, runNames, runSection } from '../../native-free-bench/soak/report.ts'
import { type ErrorCode, ErrorTable, ErrorTitles } from '../../src/base/errors.ts'
import { EventTable } from '../../src/base/events.ts'
import { freePort } from '../../src/cli/node/dev-ports.ts'
import { runCommandLine } from '../../src/cli/program.ts'
import { formatBytes } from '../../src/cli/quantity.ts'
import { configVariable, type SettingName, SettingTable } from '../../src/cli/settings.ts'
import type { Terminal } from '../../src/cli/terminal.ts'
import type { CommandGroup } from '../../src/model/redis/command.ts'
import { metricTable } from '../../src/node/monitoring/metrics/metric-table.ts'
import { routes } from '../../src/server/http/routes/routes.ts'
import { commands as redisCommands } from '../../src/server/redis/command-table.ts'
import { unsupportedCommands } from '../../src/server/redis/commands/unsupported.ts'
import { program } from '../../test/support/test-process.ts'
import { evidenceTable, readEvidence } from './evidence.ts'
import { readFailures } from './failures.ts'
import { indexPlanText } from './index-sizing.ts'
import {
  coverageTable,
  healingTable,
  readCoverage,
  readHealing,
  readRepair,
  readScale,
  repairTable,
  scaleTables,
} from './scale.ts'
import { billionTable, containerTable, deploymentTable, largeTable, readLarge } from './storage-sizing.ts'

const root = join(import.meta.dirname, '..', '..')

/** Returns the text of every page, by its path from the project's root. */
export function readPages(): ReadonlyMap<string, string> {
  const paths = [
    'README.md',
    'CONTRIBUTING.md',
    'SECURITY.md',
    'native-free-bench/README.md',
    ...globSync(['docs/**/*.md', 'examples/*/*.md'], { cwd: root, exclude: ['**/node_modules'] }).sort(),
  ]
  return new Map(paths.map((path) => [path, readFileSync(join(root, path), 'utf8')]))
}

/** Returns the page that has this section. Throws unless exactly one page has it. */
export function pageWith(name: string): string {
  const found = [...readPages().values()].filter((page) => page.includes(`<!-- ${name}:begin -->`))
  if (found.length !== 1) throw new Error(`${found.length} pages have a section ${name}`)
  return found[0]!
}

/** Returns the trimmed text of a section. Throws if the page has no such section. */
export function sectionOf(page: string, name: string): string {
  const [from, to] = sectionBounds(page, name)
  return page.slice(from, to).replace(/^\n+|\n+$/g, '')
}

function withSection(document: string, name: string, text: string): string {
  const [from, to] = sectionBounds(document, name)
  return `${document.slice(0, from)}\n${text}\n${document.slice(to)}`
}

function sectionBounds(document: string, name: string): [number, number] {
  const begin = `<!-- ${name}:begin -->`
  const from = document.indexOf(begin)
  const to = document.indexOf(`<!-- ${name}:end -->`)
  if (from < 0 || to < from) throw new Error(`The document has no section ${name}`)
  return [from + begin.length, to]
}

/** Returns the rows of a Markdown table without its header, as trimmed and unescaped cells. */
export function tableRows(text: string): string[][] {
  return text
    .split('\n')
    .filter((line) => line.startsWith('|'))
    .slice(2)
    .map((line) =>
      line
        .slice(1, -1)
        .split(/(?<!\\)\|/)
        .map((cell) => cell.trim().replaceAll('\\|', '|')),
    )
}

function table(head: readonly string[], rows: readonly (readonly string[])[]): string {
  const line = (cells: readonly string[]): string =>
    `| ${cells.map((cell) => cell.replaceAll('|', '\\|')).join(' | ')} |`
  return [line(head), line(head.map(() => '---')), ...rows.map(line)].join('\n')
}

// Errors.

/** Returns the error codes that are defined but never thrown. */
export function reservedErrorCodes(): readonly ErrorCode[] {
  const folder = join(root, 'src')
  const names = (readdirSync(folder, { recursive: true }) as string[]).filter((name) => name.endsWith('.ts'))
  const text = names
    .filter((name) => name !== 'base/errors.ts')
    .map((name) => readFileSync(join(folder, name), 'utf8'))
    .join('\n')
  return (Object.keys(ErrorTable) as ErrorCode[]).filter((code) => !text.includes(`'${code}'`))
}

/** Returns one row per error code, sorted by HTTP status. The rare outcome `unknown` follows the meaning. */
export function errorTable(): string {
  const unused = reservedErrorCodes()
  const codes = (Object.keys(ErrorTable) as ErrorCode[]).sort((a, b) => ErrorTable[a].status - ErrorTable[b].status)
  return table(
    ['Code', 'Status', 'Retry', 'Exit', 'Meaning'],
    codes.map((code) => {
      const { status, outcome, retryable, exit } = ErrorTable[code]
      const title = outcome === 'none' ? ErrorTitles[code] : `${ErrorTitles[code]} (\`${outcome}\`)`
      const meaning = unused.includes(code) ? `${title} (reserved: never returned yet)` : title
      return [`\`${code}\``, String(status), retryable ? 'yes' : 'no', String(exit), meaning]
    }),
  )
}

// Events.

/** Each kind of task logs the same four events, which get one row. */
const tasks = {
  moves: 'a move of data',
  resync: 'the resync of a node that may lack data',
  repair: 'a requested repair',
}

function eventTable(): string {
  const events = Object.entries(EventTable)
  const isOfTask = (name: string): boolean => Object.hasOwn(tasks, name.split('.')[0]!)
  const rows = events
    .filter(([name]) => !isOfTask(name))
    .map(([name, { level, isSummed, isReminder, summary }]) => [
      `\`${name}\``,
      isSummed && !isReminder ? `${level}, summed` : level,
      summary,
    ])
  const taskRows = Object.entries(tasks).map(([task, what]) => {
    const own = events.filter(([name]) => name.startsWith(`${task}.`))
    const names = own.map(([name, { level }]) => `\`${name}\`${level === 'info' ? '' : ` (${level})`}`)
    return [names.join(', '), 'info', `the progress of ${what}`]
  })
  return table(['Event', 'Level', 'Meaning'], [...rows, ...taskRows])
}

// Redis commands.

const groupTitles: Readonly<Record<CommandGroup, string>> = {
  string: 'Strings',
  generic: 'Keys',
  hash: 'Hashes',
  set: 'Sets',
  transactions: 'Transactions',
  scripting: 'Scripts',
  pubsub: 'Pub/sub',
  connection: 'Connection',
  server: 'Server',
  cluster: 'Cluster',
}

const typedName = (name: string): string => name.replace('|', ' ').toUpperCase()

type RedisCommand = NonNullable<ReturnType<typeof redisCommands.get>>

/** Groups whose commands are listed by whether they read, write or merge. The others are listed by role. */
const dataGroups: readonly string[] = ['string', 'generic', 'hash', 'set']

/** Commands of the other groups that do what they do in Redis, and so need no note. */
const asInRedis: readonly string[] = [
  ...['discard', 'exec', 'unwatch', 'eval_ro', 'psubscribe', 'punsubscribe', 'subscribe'],
  ...['sunsubscribe', 'unsubscribe', 'acl|whoami', 'client|getname', 'client|id', 'client|setinfo'],
  ...['client|setname', 'echo', 'hello', 'quit', 'reset', 'command', 'command|count', 'command|docs'],
  ...['command|getkeys', 'command|info', 'command|list', 'slowlog|reset', 'time', 'cluster|keyslot'],
]

const mergingOf = (command: RedisCommand) => ('merging' in command ? command.merging : undefined)

function kindOf(command: RedisCommand): string {
  if (command.role === 'read') return 'Reads'
  const isMove = 'acrossSlots' in command && command.acrossSlots === 'move'
  return mergingOf(command) === undefined && !isMove ? 'Other writes' : 'Writes that merge'
}

/** Returns how a command differs from Redis. A summary says that after its first sentence. */
function differencesOf(command: RedisCommand): string {
  const merging = mergingOf(command)
  const sentences = command.summary.split(/(?<=\.) /)
  // "Them" refers to the first sentence.
  const notes = /\bthem\b/.test(sentences[1] ?? '') ? sentences : sentences.slice(1)
  if (merging?.except !== undefined) notes.push(`It does not merge with ${merging.except.options}.`)
  if (merging?.ifAbsent !== undefined) notes.push('In a merging bucket, NX needs `nonExclusiveNx`, and is not a lock.')
  return notes.join(' ')
}

const namesOf = (commands: readonly RedisCommand[]): string =>
  commands.map(({ name }) => `\`${typedName(name)}\``).join(', ')

function dataCommandText(commands: readonly RedisCommand[]): string {
  const kinds = ['Reads', 'Writes that merge', 'Other writes'].map(
    (kind) => `- **${kind}:** ${namesOf(commands.filter((command) => kindOf(command) === kind))}`,
  )
  const rows = [...Map.groupBy(commands, differencesOf)].flatMap(([note, same]) =>
    note ? [[namesOf(same), note]] : [],
  )
  return `${kinds.join('\n')}\n\n${table(['Command', 'Note'], rows)}`
}

/** Has a row for each command that differs from Redis, and one for the others of each role. */
function otherCommandText(commands: readonly RedisCommand[]): string {
  const textOf = ({ name, summary }: RedisCommand): string => (asInRedis.includes(name) ? 'As in Redis.' : summary)
  const groups = Map.groupBy(commands, (command) => `${command.role} ${textOf(command)}`)
  const rows = [...groups.values()].map((same) => [namesOf(same), same[0]!.role, textOf(same[0]!)])
  return table(['Command', 'Role', 'Meaning'], rows)
}

function redisCommandTables(): string {
  const sorted = [...redisCommands.values()].sort((a, b) => (a.name < b.name ? -1 : 1))
  const sections = Object.entries(groupTitles).map(([group, title]) => {
    const commands = sorted.filter((command) => command.group === group)
    return `## ${title}\n\n${dataGroups.includes(group) ? dataCommandText(commands) : otherCommandText(commands)}`
  })
  return sections.join('\n\n')
}

/** The features of Redis whose names say which commands they have. */
const dataTypes: readonly string[] = [
  'lists',
  'sorted sets',
  'streams',
  'geospatial indexes',
  'HyperLogLogs',
  'bitmaps',
]

function unsupportedTable(): string {
  const features = Object.entries(unsupportedCommands).filter(([feature]) => !dataTypes.includes(feature))
  const rows = features.map(([feature, names]) => [feature, names.map((name) => `\`${typedName(name)}\``).join(', ')])
  return table(['Feature', 'Commands'], [[dataTypes.join(', '), 'all'], ...rows])
}

// Limits.

/** Describes each limit and its error. Limits that users never reach are left out. */
const limitTexts: { readonly [Name in LimitName]?: string } = {
  replicasMax: 'Replicas of a key in one site: the highest number for `sunwise cluster replicas`',
  bucketLabelsMax: 'Buckets with their own label in the metrics of a node. Further ones count as `(other)`',
  shownKeyBytesMax: 'The part of a key that `sunwise top` and `SLOWLOG` show',
  slowRequestsKeptMax: 'Slow requests that a node keeps. A further one replaces the oldest',
  replicasInAllSitesMax: 'Replicas of a key in all sites',
  siteNameBytesMax: 'Length of the name of a site',
  clusterMembersMax: 'Members of a cluster',
  healAfterMsMin: 'Shortest time for `sunwise cluster heal-after`',
  healAfterMsMax: 'The longest',
  rejoinMsMax:
    'Time in which an evicted or removed node may [return with its data](../operations/healing.md#when-the-node-returns)',
  evictedNodesMax:
    'Evicted nodes that a cluster remembers, and likewise removed ones with data. It forgets the earliest',
  removedNodesMax: 'The same for removed nodes that have handed over their data',
  zoneBytesMax: 'Length of the name of a zone',
  memberNameBytesMax: 'Length of the name of a node',
  countedKeysMax: 'Keys that `DBSIZE` counts exactly. For a larger database, it returns an estimate',
  patternBytesMax: 'Pattern of a Redis scan',
  workUnitsMax:
    'Work of one Redis command, transaction or script. A byte is 1 to 5 units, a member 50 to 250. Beyond it: an error, and nothing changes',
  keyBytesMax: 'Length of a key. An empty or longer key: `BAD_KEY`',
  valueBytesDefault: 'Size of a value, unless `--value-max` or the bucket sets another (`VALUE_TOO_LARGE`)',
  valueBytesMax: 'Highest `--value-max`',
  contentTypeBytesMax: 'Length of a content type (`BAD_REQUEST`)',
  ifMatchETagsMax: 'ETags in one `If-Match` header (`BAD_REQUEST`)',
  idempotencyMs: 'Time for which a strong bucket remembers an idempotency key and its response',
  repeatMsMax: 'Time after its first attempt in which a client may repeat a numbered write',
  transactionOperationsMax: 'Checks and operations of a transaction (`REQUEST_TOO_LARGE`)',
  separateReadsMax: 'Keys that the function of a transaction reads without `tx` before it writes (`REQUEST_TOO_LARGE`)',
  transactionBytesDefault:
    'Keys and values that one transaction, Redis command or script writes. With values above 1 MiB: four times the largest value of the bucket, up to 16 MiB (`REQUEST_TOO_LARGE`)',
  transactionResponseBytesMax:
    'Values that one transaction or script reads, or a Redis command that returns values of one slot (`RESPONSE_LIMIT`)',
  storedResponseBytesMax:
    'Response that the repeat of a transaction without an idempotency key can get (`RESPONSE_LIMIT`)',
  recentWritersMax:
    'Clients that count as recent writers of a strong key: see [retries](../guides/strong-buckets.md#retries-count-once)',
  recentResponsesBytesMax:
    'Responses that a strong key stores for its recent writers. Above it, for one client: `OVERLOADED`',
  olderResponsesBytesMax: 'Responses that a strong key stores for other clients. It forgets the oldest',
  siblingsMax: 'Siblings of a key. A write that would add one more: `TOO_MANY_SIBLINGS`',
  contextBytesMax: 'Length of a context (`BAD_CONTEXT`)',
  ttlMsMax: 'Time to live (`BAD_TTL`)',
  dedupIdsMax:
    'Writes with a context that were sent twice, and that a key still remembers. At it, a write with a context: `TOO_MANY_WRITERS`',
  mergingValueBytesMax:
    'Size to which edits may grow a value of a merging bucket: its names and values, and 16 bytes for each field (`VALUE_TOO_LARGE`)',
  mergingPutBytesMax: 'The same for a put, so that values which merges have made larger can be restored',
  recentWritesBytesMax:
    'Unconfirmed writes that a key of a merging bucket remembers, at 32 bytes for an increment. Above it, a write with a `writeId`: `TOO_MANY_WRITERS`',
  mergingWritersMax: 'Writers of those writes. At it, a write with a further `writeId`: `TOO_MANY_WRITERS`',
  bucketsMax: 'Buckets of a cluster (`TOO_MANY_BUCKETS`)',
  usersMax: 'Users of a cluster (`CONFLICT`)',
  tokensMax: 'Tokens of all users together (`CONFLICT`)',
  ownTokensMax: 'Tokens up to which a user without the role `admin` can create its own (`CONFLICT`)',
  userBucketsMax: 'Buckets that one user is limited to (`BAD_USER`)',
  userNameBytesMax: 'Length of a user name (`BAD_USER`)',
  tokenDescriptionBytesMax: 'Length of the description of a token (`BAD_USER`)',
  bucketNameBytesMax: 'Length of a bucket name (`BAD_BUCKET`)',
  batchOperationsMax: 'Operations in one batch (`REQUEST_TOO_LARGE`)',
  batchBytesMax: 'Size of the body of a batch or a transaction (`REQUEST_TOO_LARGE`)',
  responseBytesMax:
    'Size of all values in the response to a batch. Reads beyond it, except the first: `RESPONSE_LIMIT` each',
  listLimitDefault: 'Keys per page of a list, unless `limit` says otherwise',
  listLimitMax: 'Highest `limit` of a list (`BAD_REQUEST`)',
  listWholeKeysMax: 'Keys per partition that a streamed list of a single node shows as of one moment',
  timeoutMsDefault: 'Time limit of a request that sets none. After it: `TIMEOUT`',
  timeoutMsMax: 'Highest time limit (`BAD_TIMEOUT`)',
  callWaitMsMax:
    'Wait of a call without `timeoutMs` [for its turn](../guides/library.md#make-many-calls-at-once). After it: `TIMEOUT`',
  waitingCallsBytesMax: 'Calls that wait in one store or client, at 1 KiB each plus their data (`OVERLOADED`)',
  arenaBytesMax: 'Memory for the records of one shard',
  shardsMax: 'Shards of a node (`BAD_CONFIG`)',
  pendingRequestsMax: 'Requests that a thread runs, and that a member coordinates. Further ones wait',
  tableIndexShare:
    'Share of `--memory` for the indexes and filters of tables. Above it, writes that add data: `STORE_FULL`',
  partitionBytesWarn: 'Size of [a partition](#size-of-a-partition) above which the status reports `partitionLarge`',
  compactionBytesPerKey: 'Memory that a compaction needs for each key of its partition, in addition to `--memory`',
  watchBytesMax:
    'Memory of the watchers of one thread. Near it they reset more often, and a further one gets `OVERLOADED`',
  watchChangedKeysMax: 'Changed keys that wait for a slow watcher. Beyond that, it lists its keys again',
  broadcastBytesMax: 'Size of a message of pub/sub with its channel (`REQUEST_TOO_LARGE`)',
  channelBytesMax: 'Length of a Redis channel, or of a pattern for channels',
  scriptMsMax: 'Time of a Lua script. A slower one is stopped, and changes nothing',
  scriptBytesMax: 'Size of a Lua script',
  scriptCacheBytesMax:
    'Lua scripts that a node keeps for `EVALSHA`. Above it, the user with the most loses its least recently used',
  scriptMessagesBytesMax: 'Messages that one Lua script publishes',
  subscriptionBytesMax: 'Memory for the subscriptions of a Redis connection',
  connectionsMax: 'Connections of one thread. A further one replaces the oldest without a login, or is closed at once',
  targetCharactersMax: 'Length of the path and query of a request (`URI_TOO_LONG`)',
  headerBytesMax: 'Size of the request line and headers (`HEADERS_TOO_LARGE`)',
  passwordCharactersMin: 'Shortest password, in characters. Below it: `BAD_USER`',
  passwordBytesMax: 'Longest password (`BAD_USER`)',
  sessionMs: 'Lifetime of a session, such as a login to the console. After it: `UNAUTHENTICATED`',
  loginWaitMsMax: 'Time that a password waits for its check. After it: `TOO_MANY_LOGINS`',
  jsonDepthMax: 'Nesting of JSON (`BAD_REQUEST`)',
  jsonValueDepthMax: 'Nesting of a JSON `value` in a batch or a transaction (`BAD_REQUEST`)',
  execMsMax: 'Time in which an `EXEC` that is not atomic starts commands. The rest fail with `TRYAGAIN`',
  nameBytesMax: 'Length of the name of a Redis connection',
  requestBytesMax: 'Size of a Redis command, or of a transaction',
  replyBytesMax: 'Size of what a Redis command reads or returns',
}

function durationText(ms: number): string {
  const units = [
    [86_400_000, 'd'],
    [60_000, 'min'],
    [1_000, 's'],
  ] as const
  const unit = units.find(([size]) => ms >= size && ms % size === 0)
  return unit === undefined ? `${ms} ms` : `${ms / unit[0]} ${unit[1]}`
}

/** Formats a share as a fraction. Its denominator must be a power of two. */
function shareText(value: number): string {
  let parts = 1
  while (!Number.isInteger(value * parts)) parts *= 2
  return `${value * parts}/${parts}`
}

function limitValue(name: string, value: number): string {
  if (name.endsWith('Share')) return shareText(value)
  if (name.includes('Bytes')) return formatBytes(value).replace(/\.0(?= )/, '')
  return /Ms(Min|Max|Default)?$/.test(name) ? durationText(value) : String(value)
}

const limitTitles: { readonly [Group in keyof typeof limitGroups]: string } = {
  Limits: 'Keys, values and requests',
  BucketLimits: 'Siblings, strong buckets and merging buckets',
  ClusterLimits: 'Members, buckets and users',
  ConnectionLimits: 'Connections and logins',
  RedisLimits: 'The Redis protocol',
  StorageLimits: 'Memory and disk',
  ThreadLimits: 'Threads and queues',
  LoadLimits: 'Load and slow requests',
  RepairLimits: 'Repair',
  PeerLimits: 'Connections between nodes',
}

/** Returns a table for each group of limits, with one row per limit that a user can reach. */
export function limitTable(): string {
  const sections = Object.entries(limitTitles).flatMap(([group, title]) => {
    const rows = Object.entries(limitGroups[group as keyof typeof limitGroups]).flatMap(([name, value]) => {
      const text = limitTexts[name as LimitName]
      return text === undefined ? [] : [[`\`${name}\``, limitValue(name, value), text]]
    })
    return rows.length === 0 ? [] : `## ${title}\n\n${table(['Limit', 'Value', 'What it bounds'], rows)}`
  })
  return sections.join('\n\n')
}

// Settings and commands.

/** Returns one row per setting. Throws unless its variable and its key follow from its flag, as the page says. */
export function settingTable(): string {
  const names = Object.keys(SettingTable) as SettingName[]
  const rows = names.map((name) => {
    const { flag, short, argument, env, fallback, help } = SettingTable[name]
    const words = flag.slice(2)
    assert.equal(env, `SUNWISE_${words.toUpperCase().replaceAll('-', '_')}`)
    assert.equal(name.replace(/[A-Z]/g, '-$&').toLowerCase(), words)
    const flags = [...(short === undefined ? [] : [`\`${short}\``]), `\`${flag}${argument ? ` ${argument}` : ''}\``]
    const shown = fallback === undefined || fallback === '' ? 'none' : `\`${fallback}\``
    return [flags.join(', '), shown, help]
  })
  const config = ['`--config <file>`', 'none', `the configuration file, which \`${configVariable}\` can name too`]
  return table(['Flag', 'Default', 'What'], [...rows, config])
}

/** Returns the output of `sunwise WORDS --help`. Runs it in this process. */
export async function helpText(...words: string[]): Promise<string> {
  const stdout = new PassThrough()
  let text = ''
  stdout.setEncoding('utf8').on('data', (part: string) => {
    text += part
  })
  const terminal: Terminal = {
    environment: {},
    stdin: new PassThrough(),
    stdout,
    stderr: new PassThrough().resume(),
    onSignal: () => () => {},
    serveOthers: () => {},
    exit: () => {},
  }
  const code = await runCommandLine([...words, '--help'], terminal, {
    startServer: () => Promise.reject(new Error('Help starts no server')),
  })
  if (code !== 0) throw new Error(`Help for "${words.join(' ')}" ended with ${code}`)
  stdout.end()
  await new Promise((resolve) => stdout.on('end', resolve))
  return text
}

/** Returns the terms and descriptions under `title` in a help text. Joins wrapped lines. */
function helpEntries(help: string, title: string): [string, string][] {
  const lines = help
    .slice(help.indexOf(`${title}:\n`))
    .split('\n')
    .slice(1)
  const entries: [string, string][] = []
  for (const line of lines) {
    const match = /^ {2}(\S.*?)(?: {2,}(\S.*))?$/.exec(line)
    if (match !== null) entries.push([match[1]!, match[2] ?? ''])
    else if (line.startsWith('   ') && entries.length > 0) {
      const last = entries.at(-1)!
      last[1] = `${last[1]} ${line.trim()}`.trim()
    } else break
  }
  return entries
}

/** Returns true for `--help`, `--data-dir` and the options that the table of settings describes. */
const isShared = ([option, what]: readonly [string, string]): boolean =>
  ['--help', '--data-dir'].includes(flagOf(option)) || what.includes('env: SUNWISE_')

const flagOf = (term: string): string => /--[a-z0-9-]+/.exec(term)?.[0] ?? term

/** Returns the names of the top-level commands, in the order of the help text. */
export async function commandNames(): Promise<string[]> {
  const names = helpEntries(await helpText(), 'Commands').map(([term]) => term.split(/[ |]/)[0]!)
  return names.filter((name) => name !== 'help')
}

/** The pages that explain the options of a command, so that its row only names them. */
const optionPages: Readonly<Record<string, string>> = {
  dev: '../tutorials/redis-two-regions.md',
  edit: '#edit-sets-and-maps',
  import: '../guides/load-your-data.md',
  export: '#import-and-export',
  'backup create': 'backups.md',
  'backup restore': 'backups.md#what-a-restore-does',
  'cluster remove': '../operations/change-nodes.md#remove-a-dead-node',
  'cluster home': '../operations/two-sites.md',
  'cluster add': '../operations/change-nodes.md',
  'user add': '../operations/secure-a-cluster.md#manage-users',
}

/** Returns one row per command, with its options. Repeated options get a second table. */
export async function commandTable(): Promise<string> {
  const commands = await commandRows()
  const uses = Map.groupBy(
    commands.flatMap(({ options }) => options),
    (option) => option.join(' '),
  )
  const isRepeated = (option: Option): boolean => uses.get(option.join(' '))!.length > 2
  const rows = commands.map(({ usage, text, options }) => {
    const page = optionPages[usage.replace(/ [<[].*/, '')]
    if (page !== undefined) {
      const flags = options.map(([term]) => `\`${flagOf(term)}\``)
      return [`\`${usage}\``, `${text}<br>[Options](${page}): ${flags.join(', ')}`]
    }
    const own = options.filter((option) => !isRepeated(option)).map(([term, what]) => `\`${term}\` ${what}`)
    const flags = options.filter(isRepeated).map(([term]) => `\`${flagOf(term)}\``)
    return [`\`${usage}\``, [text, ...own, flags.join(', ')].filter(Boolean).join('<br>')]
  })
  const repeated = [...uses.values()].map(([option]) => option!).filter(isRepeated)
  const optionRows = repeated.map(([term, what]) => [`\`${term}\``, what])
  return `${table(['Command', 'What'], rows)}\n\n${table(['Option', 'What'], optionRows)}`
}

type Option = readonly [term: string, what: string]
type CommandRow = { readonly usage: string; readonly text: string; readonly options: readonly Option[] }

/** Returns the rows of the subcommands of `parents`. A group such as `cluster` gets no row. */
async function commandRows(...parents: string[]): Promise<CommandRow[]> {
  const rows: CommandRow[] = []
  for (const [term, text] of helpEntries(await helpText(...parents), 'Commands')) {
    const [name, ...operands] = term.replace(' [options]', '').replace(/\|\S+/, '').split(' ')
    if (name === 'help') continue
    const words = [...parents, name!]
    const below = await commandRows(...words)
    const options = helpEntries(await helpText(...words), 'Options').filter((entry) => !isShared(entry))
    if (below.length === 0) rows.push({ usage: [...words, ...operands].join(' '), text, options })
    rows.push(...below)
  }
  return rows
}

/** Returns the flags of each command, such as `cluster add`. The key '' is the program itself. */
export async function commandFlags(): Promise<ReadonlyMap<string, ReadonlySet<string>>> {
  const flags = new Map<string, ReadonlySet<string>>()
  const commands = (await commandRows()).map(({ usage }) => usage.replace(/ [<[].*/, ''))
  for (const command of ['', ...commands]) {
    const options = helpEntries(await helpText(...command.split(' ').filter(Boolean)), 'Options')
    flags.set(command, new Set(options.map(([term]) => flagOf(term))))
  }
  return flags
}

// Routes.

/** Returns the routes of each role. The OpenAPI document has their details. */
function routeTable(): string {
  const rows = ['public', 'monitor', 'read', 'write', 'admin'].map((role) => [
    role === 'public' ? 'none' : `\`${role}\``,
    routes
      .filter(({ access }) => access === role)
      .map(({ method, path }) => `\`${method} ${path}\``)
      .join(', '),
  ])
  return table(['Role', 'Routes'], rows)
}

// Metrics.

/** The type that the page derives from the name of a metric. */
const typeOf = (name: string): string =>
  name.endsWith('_total') ? 'counter' : name.endsWith('_duration_seconds') ? 'histogram' : 'gauge'

function metricTables(): string {
  const sections = Object.entries(metricTable).map(([section, metrics]) => {
    for (const { name, type } of metrics) assert.equal(type, typeOf(name), `The name ${name} implies another type`)
    const rows = metrics.map(({ name, labelNames, help }) => [
      labelNames.length === 0 ? `\`${name}\`` : `\`${name}{${labelNames.join(',')}}\``,
      help.replace(/--[a-z-]+/g, '`$&`'),
    ])
    return `## ${section}\n\n${table(['Metric', 'What'], rows)}`
  })
  return sections.join('\n\n')
}

function alertTable(): string {
  const meanings: Record<string, string> = {
    critical: 'Let **critical** alerts wake you, because requests fail or soon will, or data is at risk:',
    warning: 'A **warning** means that the cluster still serves, but may not survive another failure:',
  }
  return [...Map.groupBy(readFailures(root), ({ severity }) => severity)]
    .flatMap(([severity, failures]) => [
      meanings[severity]!,
      table(
        ['Failure', 'Alert', 'After'],
        failures.map(({ name, alert, afterMinutes }) => [name, `\`${alert}\``, `${afterMinutes}m`]),
      ),
    ])
    .join('\n\n')
}

// Shell sessions.

/** One shell command and its output. */
type Step = { readonly command: string; readonly output: string }

function stepsOf(block: string): Step[] {
  const steps: { command: string; output: string }[] = []
  let isOpen = false
  for (const line of block.split('\n')) {
    if (isOpen) steps.at(-1)!.command += `\n${line}`
    else if (line.startsWith('$ ')) steps.push({ command: line.slice(2), output: '' })
    else steps.at(-1)!.output += `${line}\n`
    isOpen = (isOpen || line.startsWith('$ ')) && line.endsWith('\\')
  }
  return steps
}

const consoleBlock = /(```console\n)([\s\S]*?)\n(```)/g

/** Returns the commands of a page's session, each with the output that the page shows. */
export function sessionSteps(page: string): Step[] {
  return [...sectionOf(page, 'session').matchAll(consoleBlock)].flatMap((match) => stepsOf(match[2]!))
}

/** Headers that every response has. The recording omits them, and the page says so. */
const commonFields =
  /^(Date|Connection|Keep-Alive|Cache-Control|Cross-Origin-Resource-Policy|X-Frame-Options|Sunwise-Request-Id): .*\n/gm

/** The progress that a command reports only when it is slow. The recording omits it. */
const progressLines = /^import [\d,]+ records? · .*\n/gm

const started = /^sunwise \S+ ready nodes=\d+ http=(\S+) .*\bpid=(\d+)$/m

/** The ports on the pages. A recording replaces them with consecutive free ports. */
const documentedPorts = [7070, 7071, 7072, 7073, 7074, 7075, 6379, 6380, 6381, 6382, 6383, 6384]
const portsTried = 100

async function freePorts(): Promise<readonly number[]> {
  for (let tried = 0; tried < portsTried; tried++) {
    // Below the ephemeral ports, or another socket could get one before its node starts.
    const first = randomInt(20_000, 32_000)
    const ports = documentedPorts.map((_, index) => first + index)
    const found = await Promise.all(ports.map((port) => freePort(port)))
    if (found.every((port) => port !== undefined)) return ports
  }
  throw new Error(`There are no ${documentedPorts.length} free ports in a row`)
}

/** Returns the command that starts the cluster of a page. */
export const startCommandOf = (page: string): string => /^\$ (npm start.*)$/m.exec(page)?.[1] ?? 'npm start'

/** Starts the cluster of an `npm start` command in `directory`. */
async function startCluster(
  command: string,
  directory: string,
  ports: readonly number[],
): Promise<{ child: ChildProcess; line: string }> {
  const [http, redis] = [7070, 6379].map((port) => `127.0.0.1:${ports[documentedPorts.indexOf(port)]}`)
  const flags = command.split(' -- ')[1]?.split(' ') ?? []
  const words = [...npmStart(), ...flags, `--http=${http}`, `--redis=${redis}`, '--memory=128mb']
  const child = spawn(process.execPath, [program, ...words], {
    cwd: directory,
    env: cleanEnvironment(),
    stdio: ['ignore', 'pipe', 'pipe'],
  })
  let log = ''
  child.stderr!.setEncoding('utf8').on('data', (part: string) => {
    log = (log + part).slice(-2000)
  })
  const line = await new Promise<string>((resolve, reject) => {
    let text = ''
    child.stdout!.setEncoding('utf8').on('data', (part: string) => {
      text += part
      if (started.test(text)) resolve(text.trim())
    })
    child.on('exit', (code) => reject(new Error(`The cluster ended with ${code} before it was ready:\n${log}`)))
  })
  await untilAtRest(`http://${http}`)
  return { child, line }
}

/** Waits until every key has three replicas. A reader who types the commands is slower than that. */
async function untilAtRest(origin: string): Promise<void> {
  const deadlineMs = performance.now() + 180_000
  for (;;) {
    const state = (await (await fetch(`${origin}/v1/cluster`)).json()) as { isAtRest: boolean; members: unknown[] }
    if (state.isAtRest && state.members.length >= 3) return
    if (performance.now() > deadlineMs) throw new Error('The cluster did not finish moving data')
    await new Promise((resolve) => setTimeout(resolve, 200))
  }
}

/** Returns the arguments that `npm start` passes to the program. */
function npmStart(): readonly string[] {
  const { scripts } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as {
    readonly scripts: { readonly start: string }
  }
  return scripts.start.split(' dist/main.js ')[1]!.split(' ')
}

function cleanEnvironment(): Record<string, string | undefined> {
  const kept = Object.entries(process.env).filter(([name]) => !name.startsWith('SUNWISE_'))
  return Object.fromEntries(kept)
}

/** Time limit for all commands of a session. */
const sessionTimeoutMs = 240_000

function runShell(script: string, environment: Record<string, string | undefined>): Promise<string> {
  const shell = spawn('bash', ['--noprofile', '--norc', '-c', script], {
    cwd: root,
    env: environment,
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  const chunks: Buffer[] = []
  shell.stdout.on('data', (chunk: Buffer) => chunks.push(chunk))
  const output = (): string => Buffer.concat(chunks).toString('utf8')
  return new Promise((resolve, reject) => {
    const deadline = setTimeout(() => {
      shell.kill('SIGTERM')
      const step = output().split('\u001e').length - 2
      reject(
        new Error(
          `The session did not end within ${sessionTimeoutMs / 1000} s. It reached command ${step}, counted from 0`,
        ),
      )
    }, sessionTimeoutMs)
    shell.on('error', reject)
    shell.on('close', () => {
      clearTimeout(deadline)
      resolve(output())
    })
  })
}

/** Replaces the first string of each pair with the second. */
function replaced(text: string, pairs: readonly (readonly [string, string])[]): string {
  return pairs.reduce((changed, [from, to]) => changed.replaceAll(from, to), text)
}

/** The line with which a tutorial gets the command `sunwise` in a clone. */
export const sunwiseFunction = 'sunwise() { npm run -s sunwise -- "$@"; }'

/** Resumes the nodes that a failed session has left paused, because they would never stop. */
function resumeNodes(directory: string): void {
  for (const file of globSync('data/*/*.pid', { cwd: directory })) {
    try {
      process.kill(Number(readFileSync(join(directory, file), 'utf8')), 'SIGCONT')
    } catch {
      // The node has ended.
    }
  }
}

/** Runs the commands of a page in one shell against a new cluster. Returns its ready line and their output. */
export async function recordSession(page: string): Promise<{ readyLine: string; steps: Step[] }> {
  const commands = sessionSteps(page).map(({ command }) => command)
  const directory = mkdtempSync(join(tmpdir(), 'sunwise-readme-'))
  const ports = await freePorts()
  const toActual = [
    ...documentedPorts.map((port, index) => [`127.0.0.1:${port}`, `127.0.0.1:${ports[index]}`] as const),
    // The shell runs in the project's root, so the data needs an absolute path.
    ['data/', `${directory}/data/`] as const,
  ]
  const toDocumented = toActual.map(([documented, actual]) => [actual, documented] as const)
  try {
    // curl prints a progress meter when its output is not a terminal.
    writeFileSync(join(directory, '.curlrc'), 'silent\nshow-error\n')
    const { child, line } = await startCluster(startCommandOf(page), directory, ports)
    try {
      // A guide assumes that the program is installed. A tutorial must define the command itself.
      const sunwise = page.includes(sunwiseFunction) ? '' : `sunwise() { node ${program} "$@"; }`
      const parts = commands.map((command, index) => `printf '\\036${index}\\n'\n${replaced(command, toActual)}\n`)
      const endpoint = `http://127.0.0.1:${ports[0]}`
      const environment = {
        ...cleanEnvironment(),
        // The commands must use the same Node as this script.
        PATH: `${dirname(process.execPath)}${delimiter}${process.env['PATH']}`,
        CURL_HOME: directory,
        SUNWISE_ENDPOINT: endpoint,
        NO_COLOR: '1',
      }
      // The trap stops the shell's background jobs when it exits.
      const script = `exec 2>&1\n${sunwise}\ntrap 'kill $(jobs -p) 2> /dev/null; wait' EXIT\n${parts.join('')}`
      const output = await runShell(script, environment)
      const outputs = output
        .split('\u001e')
        .slice(1)
        .map((part) => part.slice(part.indexOf('\n') + 1))
      const steps = commands.map((command, index) => ({
        command,
        output: textOf(replaced(outputs[index] ?? '', toDocumented)),
      }))
      return { readyLine: replaced(line, toDocumented), steps }
    } finally {
      const ended = new Promise((resolve) => child.on('exit', resolve))
      resumeNodes(directory)
      child.kill('SIGTERM')
      await ended
    }
  } finally {
    rmSync(directory, { recursive: true, force: true })
  }
}

function textOf(output: string): string {
  const plain = output.replaceAll('\r', '').replace(commonFields, '').replace(progressLines, '')
  return plain === '' || plain.endsWith('\n') ? plain : `${plain}\n`
}

/** Returns `document` with the output of its session replaced by a new recording. */
function withSession(document: string, steps: readonly Step[]): string {
  let next = 0
  const section = sectionOf(document, 'session').replace(
    consoleBlock,
    (_, open: string, block: string, close: string) => {
      const taken = steps.slice(next, next + stepsOf(block).length)
      next += taken.length
      return `${open}${taken.map(({ command, output }) => `$ ${command}\n${output}`).join('')}${close}`
    },
  )
  return withSection(document, 'session', section)
}

const sortedLines = (text: string): string => `${text.trimEnd().split('\n').sort().join('\n')}\n`

/** Sorts the rows of `cluster explain` and numbers their ETags, so that equal ETags stay equal. */
function maskedReplicas(rows: string): string {
  const sorted = sortedLines(rows)
  const etags = [...new Set(sorted.match(/[0-9a-f]{16}$/gm))]
  return sorted.replace(/[0-9a-f]{16}$/gm, (etag) => `ETAG${etags.indexOf(etag)}`)
}

/** Hides which shard has which value, and the size of each value, but not whether it is zero. */
function maskedShards(lines: string): string {
  return sortedLines(lines.replace(/shard="\d+"/g, 'shard').replace(/ [1-9]\d*$/gm, ' POSITIVE'))
}

/** Replaces values that differ between runs, such as ETags and times, with placeholders. */
export function masked(text: string): string {
  return (
    text
      .replace(/(ETag: |"etag":)"(?:[0-9a-f]{16}){1,2}"/g, '$1ETAG')
      .replace(/(Sunwise-Context: |"context":")[A-Za-z0-9_-]+/g, '$1CONTEXT')
      .replace(/"cursor":"[A-Za-z0-9_-]+"/g, '"cursor":CURSOR')
      .replace(/"requestId":"[^"]*"/g, '"requestId":ID')
      .replace(/("(?:expires|modified)AtMs":|Sunwise-(?:Expires|Modified): )\d{13}/g, '$1TIME')
      .replace(/Content-Length: \d+/g, 'Content-Length: BYTES')
      // One more replica may have responded at the same moment.
      .replace(/(Sunwise-Acks: |"acks":")[123]\/3/g, '$1ACKS')
      .replace(/\b(node|shards|pid)=\S+/g, '$1=VALUE')
      // Each cluster places its partitions differently.
      .replace(/^partition \d+/gm, 'partition NUMBER')
      .replace(/(?<=^node +values +etag\n)(?:n\d .*\n)+/gm, maskedReplicas)
      .replace(/(?:^sunwise_shard_.*\n)+/gm, maskedShards)
      .replace(/(?<= records stored; .*) in .*/g, ' in TIME')
  )
}

/** Returns the generated tables, by the names of their sections. */
export async function generatedSections(): Promise<Readonly<Record<string, string>>> {
  const benchmarks = readPublished()
  return {
    'bench-summary': readmeSummary(benchmarks),
    'bench-results': questionSections(benchmarks),
    'bench-calls': callCostTable(benchmarks),
    'bench-micro': microTable(benchmarks),
    'bench-setups': setupTable(benchmarks),
    deployments: ifRatesMeasured(benchmarks, () => deploymentTable(benchmarks, readLarge(root))),
    container: containerTable(),
    sizing: ifRatesMeasured(benchmarks, () => sizingTable(benchmarks)),
    machines: machinesTable(benchmarks),
    terabyte: terabyteTable(benchmarks),
    'copy-stages': stageTable(benchmarks),
    'moving-data': movingDataTables(benchmarks),
    'sign-up': signUpText(benchmarks),
    'index-plan': indexPlanText(),
    large: largeTable(readLarge(root)),
    billion: billionTable(readLarge(root)),
    ...Object.fromEntries(runNames.map((name) => [name, runSection(name)])),
    errors: errorTable(),
    events: eventTable(),
    limits: limitTable(),
    settings: settingTable(),
    commands: await commandTable(),
    routes: routeTable(),
    'redis-commands': redisCommandTables(),
    'redis-unsupported': unsupportedTable(),
    metrics: metricTables(),
    alerts: alertTable(),
    evidence: evidenceTable(readEvidence(root)),
    scale: scaleTables(readScale(root)),
    repair: repairTable(readRepair(root)),
    'sim-coverage': coverageTable(readCoverage(root)),
    'healing-cost': healingTable(readHealing(root)),
  }
}

/** Updates the charts and the tables. Also records the sessions of the pages that `words` name, by default all. */
async function rewrite(words: readonly string[]): Promise<void> {
  for (const chart of charts) {
    const svg = drawChart(chart, readPublished())
    if (svg !== undefined) writeFileSync(join(root, chart.path), svg)
  }
  for (const name of runNames) {
    const recording = readPublishedRun(name)
    if (recording !== undefined) writeFileSync(evidencePath(name, 'svg'), drawRunChart(recording))
  }
  const sections = Object.entries(await generatedSections())
  for (const [path, before] of readPages()) {
    let page = before
    for (const [name, text] of sections) {
      if (page.includes(`<!-- ${name}:begin -->`)) page = withSection(page, name, text)
    }
    const isRecorded = words.length === 0 || words.includes(path)
    if (isRecorded && page.includes('<!-- session:begin -->')) page = await withNewRecording(page)
    if (page !== before) writeFileSync(join(root, path), page)
  }
}

async function withNewRecording(page: string): Promise<string> {
  const { readyLine, steps } = await recordSession(page)
  const recorded = withSession(page, steps)
  if (!page.includes('<!-- start:begin -->')) return recorded
  return withSection(recorded, 'start', `\`\`\`console\n$ ${startCommandOf(page)}\n${readyLine}\n\`\`\``)
}

if (import.meta.main) await rewrite(process.argv.slice(2))
