/**
 * The table of all settings. Each row has the parser, the default and the help text. Its name is
 * the key in the configuration file, and gives the flag and the environment variable. The command
 * line, errors and documentation tests use this table.
 *
 * Precedence: flag, environment, file, default. An unknown name is an error with a suggestion,
 * because a misspelled `SUNWISE_DURABILTY` must not silently mean the default. Other programs share
 * the environment, so a variable that resembles no setting only causes a warning. An empty value is
 * an error too: see `refuseEmpty`.
 */

import { durationExpected, parseDurationMs } from '../base/duration.ts'
import { SunwiseError } from '../base/errors.ts'
import { suggestionFor } from '../base/suggestion.ts'
import { secretVariables, withoutSecrets } from '../client/credentials.ts'
import { ClusterLimits, ConfigDefaults, type KeyPairFiles, Limits, ThreadLimits } from '../config.ts'
import { bucketNameRule, isBucketName, isMemberName, isSiteName, siteNameRule } from '../model/names.ts'
import { parsePeerAddress } from '../node/transport/peer-address.ts'
import { checkPath, refuseQuotes } from './paths.ts'
import { parseAddress, parseBytes } from './quantity.ts'

/** The format in which commands print results. */
export type OutputFormat = 'text' | 'json'

/** The parsed values of all settings. */
export type SettingValues = { readonly [Name in SettingName]: NonNullable<ReturnType<Rows[Name]['parse']>> }

/** The settings that a command line has as flags, unparsed, and `--config`. */
export type SettingFlags = { readonly config?: string } & {
  readonly [Name in SettingName]?: Rows[Name]['argument'] extends string ? string : true
}

/** The name of a setting, which is also its key in the configuration file. */
export type SettingName = keyof Rows
type Rows = typeof rows

/** A row of the table. `parse` receives the raw text. It returns the value, or undefined if the text is invalid. */
type Setting<Value = unknown> = {
  readonly short?: string
  /** Placeholder for the argument in the help text. Undefined for a flag without an argument. */
  readonly argument: string | undefined
  readonly help: string
  /** What `parse` accepts, for error messages. A function receives the invalid text. */
  readonly expected: string | ((text: string) => string)
  /** The default as text, or undefined if there is none. */
  readonly fallback: string | undefined
  readonly parse: (text: string) => Value | undefined
  /** Whether the text is a comma-separated list. A file may then have an array. */
  readonly isList?: true
}

/** The port that Redis clients use unless they are given another. */
export const redisPortDefault = 6379

const oneOf =
  <Choice extends string>(...choices: readonly Choice[]) =>
  (text: string): Choice | undefined =>
    choices.find((choice) => choice === text)

const between =
  (min: number, max: number, parse: (text: string) => number | undefined) =>
  (text: string): number | undefined => {
    const value = parse(text)
    return value !== undefined && value >= min && value <= max ? value : undefined
  }

const parseInteger = (text: string): number | undefined => (/^\d{1,15}$/.test(text) ? Number(text) : undefined)

/** Returns a parser of the integers from `min` to `max`. */
export const integerFrom = (min: number, max = Number.MAX_SAFE_INTEGER) => between(min, max, parseInteger)

function parseBoolean(text: string): boolean | undefined {
  // Tools that are written in Python render booleans as True and False.
  if (/^(true|1)$/i.test(text)) return true
  return /^(false|0)$/i.test(text) ? false : undefined
}

function parseWeight(text: string): number | undefined {
  const weight = /^\d{1,3}(\.\d{1,2})?$/.test(text) ? Number(text) : 0
  return weight >= 0.01 && weight <= 100 ? weight : undefined
}

/** Returns a parser of comma-separated lists. Only a default can be the empty list. */
const listWhere =
  (isValid: (item: string) => boolean) =>
  (text: string): readonly string[] | undefined => {
    const items = text.trim() === '' ? [] : text.split(',').map((item) => item.trim())
    return items.every(isValid) ? items : undefined
  }

function parseFile(text: string): string | undefined {
  return text.includes('\0') ? undefined : text
}

function parseEndpoint(text: string): URL | undefined {
  // With the default scheme before it, `redis://a` or `http:/a` would name the host "redis" or "http".
  const hasScheme = /^([\w+]+:\/\/|(https?|rediss?)(:?\/|:\D))/i.test(text)
  if (hasScheme && !/^https?:\/\//i.test(text)) return undefined
  const url = URL.parse(hasScheme ? text : `http://${text}`)
  if (url === null || url.search !== '' || url.hash !== '') return undefined
  // A URL allows quotes and `$` in its host.
  return /^[\w.:[\]-]+$/.test(url.hostname) ? url : undefined
}

function parseEndpoints(text: string): readonly URL[] | undefined {
  const endpoints = text.split(',').map((one) => parseEndpoint(one.trim()))
  return endpoints.every((one) => one !== undefined) ? endpoints : undefined
}

// What settings of the same kind have in common.
const path = { argument: '<file>', expected: 'the path of a file', fallback: '', parse: parseFile }
const toggle = { argument: undefined, expected: 'true or false', fallback: 'false', parse: parseBoolean }
const format = { argument: '<format>', expected: 'text or json', fallback: 'text', parse: oneOf('text', 'json') }

const rows = {
  dataDir: {
    argument: '<directory>',
    help: 'data directory of the node',
    expected: 'the path of a directory',
    fallback: undefined,
    parse: (text) => (text === '' || text.includes('\0') ? undefined : text),
  },
  http: {
    argument: '<host:port>',
    help: 'address for HTTP clients. Port 0 picks a free port',
    expected: 'host:port, with a port from 0 to 65535',
    fallback: '127.0.0.1:7070',
    parse: (text) => parseAddress(text, 7070),
  },
  redis: {
    argument: '<host:port>',
    help: 'address for Redis clients. Without it, start serves none, and dev takes 6379 or the next free port',
    expected: 'host:port, with a port from 0 to 65535',
    fallback: undefined,
    parse: (text) => parseAddress(text, redisPortDefault),
  },
  redisBucket: {
    argument: '<name>',
    help: 'bucket of Redis database 0, instead of db0, or strong in a store of 0.1. With a bucket that merges, every site accepts writes, even when isolated',
    expected: bucketNameRule,
    fallback: undefined,
    parse: (text) => (isBucketName(text) ? text : undefined),
  },
  tlsCert: {
    ...path,
    help: 'certificate that clients see, a PEM file with its chain. Turns on TLS for clients',
  },
  tlsKey: {
    ...path,
    help: 'private key of --tls-cert',
  },
  behindTlsProxy: {
    ...toggle,
    help: 'a proxy ends TLS for clients, so the server needs users but no certificate',
  },
  peer: {
    argument: '<host:port>',
    help: 'address for other nodes. With --join, the default is the address of this host that --join lists',
    expected: 'host:port, with a port from 0 to 65535',
    fallback: undefined,
    parse: (text) => parseAddress(text, 7071),
  },
  advertise: {
    argument: '<host:port>',
    help: 'address that other nodes connect to, if it differs from --peer',
    expected: 'host:port',
    fallback: '',
    parse: (text) => (text === '' || parsePeerAddress(text) !== undefined ? text : undefined),
  },
  join: {
    argument: '<addresses>',
    help: 'comma-separated addresses of the nodes of the cluster, the same on each host. This node joins them',
    expected: 'comma-separated host:port addresses',
    fallback: '',
    parse: listWhere((address) => parsePeerAddress(address) !== undefined),
    isList: true,
  },
  name: {
    argument: '<name>',
    help: 'name of this node in "sunwise status", and in commands that take a node',
    expected: `up to ${ClusterLimits.memberNameBytesMax} letters, digits, dots, dashes or underscores`,
    fallback: '',
    parse: (text) => (text === '' || isMemberName(text) ? text : undefined),
  },
  site: {
    argument: '<name>',
    help: 'data centre of this node when it joins. Each site has its own replicas of every key',
    expected: siteNameRule,
    fallback: '',
    parse: (text) => (text === '' || isSiteName(text) ? text : undefined),
  },
  zone: {
    argument: '<name>',
    help: 'failure domain of this node, such as its rack. Replicas of a key go to different zones',
    expected: `up to ${ClusterLimits.zoneBytesMax} letters, digits, dots, dashes or underscores`,
    fallback: '',
    parse: (text) => (/^[A-Za-z0-9._-]*$/.test(text) && text.length <= ClusterLimits.zoneBytesMax ? text : undefined),
  },
  weight: {
    argument: '<number>',
    help: 'share of the data when the node joins, relative to the other nodes. 1 if not set',
    expected: 'a number from 0.01 to 100, in hundredths',
    fallback: undefined,
    parse: parseWeight,
  },
  manualJoin: {
    ...toggle,
    help: 'with --join: wait until an operator runs "cluster add"',
  },
  replaces: {
    argument: '<node>',
    help: 'with --join: take the place of this lost member, given by its name or id',
    expected: 'the name or id of a node',
    fallback: '',
    parse: (text) => (text === '' || isMemberName(text) ? text : undefined),
  },
  peerCert: {
    ...path,
    help: 'certificate of this node, a PEM file. Turns on TLS between nodes',
  },
  peerKey: {
    ...path,
    help: 'private key of --peer-cert',
  },
  peerCa: {
    ...path,
    help: 'PEM file of the certificate authority. Its certificates need the URI sunwise:node, unless "sunwise cert" has made it',
  },
  shards: {
    argument: '<count>',
    help: 'number of worker threads. 0 means one per core, and one fewer in a cluster. It can change at each start',
    expected: `a number from 0 to ${ThreadLimits.shardsMax}`,
    fallback: String(ConfigDefaults.shards),
    parse: integerFrom(0, ThreadLimits.shardsMax),
  },
  memory: {
    argument: '<size>',
    help: 'memory for data, caches and queues. max is as much as the machine or the container allows. If not set, 1gb or max, whichever is less',
    expected: 'a size of at least 16mb such as 512mb or 1gb, or max',
    fallback: undefined,
    parse: (text: string) => oneOf('max')(text) ?? between(16 * 1024 ** 2, Number.MAX_SAFE_INTEGER, parseBytes)(text),
  },
  durability: {
    argument: '<level>',
    help: 'when a write is acknowledged: when it is on disk (sync), or when the kernel has it (interval, os)',
    expected: 'sync, interval or os',
    fallback: ConfigDefaults.durability,
    parse: oneOf('sync', 'interval', 'os'),
  },
  syncInterval: {
    argument: '<duration>',
    help: 'time between syncs with --durability interval',
    expected: (text) => durationExpected(text, ' from 1ms to 1m'),
    fallback: `${ConfigDefaults.syncIntervalMs}ms`,
    parse: between(1, 60_000, parseDurationMs),
  },
  valueMax: {
    argument: '<size>',
    help: 'maximum size of a value',
    expected: 'a size from 1b to 16mb',
    fallback: '1mb',
    parse: between(1, Limits.valueBytesMax, parseBytes),
  },
  compression: {
    argument: '<kind>',
    help: 'compression of tables on disk. zstd saves space and makes reads from disk slower',
    expected: 'none or zstd',
    fallback: ConfigDefaults.compression,
    parse: oneOf('none', 'zstd'),
  },
  slowRequest: {
    argument: '<duration>',
    help: 'a request that takes this long enters the log of slow requests',
    expected: (text) => durationExpected(text, ' from 1ms to 10m'),
    fallback: `${ConfigDefaults.slowRequestMs}ms`,
    parse: between(1, Limits.timeoutMsMax, parseDurationMs),
  },
  scrubRate: {
    argument: '<size>',
    help: 'bytes of tables checked for damage per second. 0 turns the check off',
    expected: 'a size from 0 to 1gb',
    fallback: '4mb',
    parse: between(0, 1024 ** 3, parseBytes),
  },
  repairRate: {
    argument: '<size>',
    help: 'bytes per second for repairing replicas and moving data to other nodes. 0 means 32mb, and 128mb for moves while requests stay fast',
    expected: 'a size from 1mb to 1tb, or 0',
    fallback: '0',
    parse: (text) => (text === '0' ? 0 : between(1024 ** 2, 1024 ** 4, parseBytes)(text)),
  },
  adminFile: {
    ...path,
    help: 'file with the first admin as NAME:PASSWORD. It is ignored once the store has users',
  },
  insecure: {
    ...toggle,
    help: 'for labs: let a server have addresses other than loopback without TLS and users, and users without --peer-cert. Let a command send credentials without TLS',
  },
  allowedHosts: {
    argument: '<names>',
    help: 'comma-separated host names that clients may use, besides localhost, the address and the names in --tls-cert',
    expected: 'comma-separated host names',
    fallback: '',
    parse: listWhere((name) => /^(\[[0-9a-fA-F:.]+\]|[A-Za-z0-9._-]+)$/.test(name)),
    isList: true,
  },
  salvage: {
    ...toggle,
    help: 'start with a damaged log or table. Data that cannot be read is lost',
  },
  drainTimeout: {
    argument: '<duration>',
    help: 'time for running requests to finish when the server stops',
    expected: (text) => durationExpected(text, ' up to 1h'),
    fallback: '10s',
    parse: between(0, 3_600_000, parseDurationMs),
  },
  logFormat: {
    ...format,
    help: 'format of the log on stderr: text or json',
  },
  endpoint: {
    argument: '<url,...>',
    help: 'comma-separated URLs of servers of one cluster. The first that responds is used',
    expected: (text) =>
      `comma-separated URLs such as http://127.0.0.1:7070${/(^|,)\s*(?!https?:)[\w+]+:\/\//i.test(text) ? '. Commands speak only HTTP, so give the address of --http' : ''}`,
    fallback: 'http://127.0.0.1:7070',
    parse: parseEndpoints,
    isList: true,
  },
  tokenFile: {
    ...path,
    help: 'file that holds a token. SUNWISE_TOKEN takes the token itself',
  },
  user: {
    argument: '<name>',
    help: 'user to log in as, with --password-file or SUNWISE_PASSWORD',
    expected: 'the name of a user',
    fallback: '',
    parse: (text) => text,
  },
  passwordFile: {
    ...path,
    help: 'file that holds the password of --user',
  },
  ca: {
    ...path,
    help: 'PEM file of the authority that signed the certificates of https endpoints',
  },
  bucket: {
    short: '-b',
    argument: '<name>',
    help: 'bucket to use',
    expected: bucketNameRule,
    fallback: 'default',
    parse: (text) => (isBucketName(text) ? text : undefined),
  },
  timeout: {
    argument: '<duration>',
    help: 'time limit of each request',
    expected: (text) => durationExpected(text, ' from 1ms to 10m'),
    fallback: `${Limits.timeoutMsDefault / 1000}s`,
    parse: between(1, Limits.timeoutMsMax, parseDurationMs),
  },
  output: {
    short: '-o',
    ...format,
    help: 'format of the results: text or json',
  },
} satisfies Record<string, Setting>

export const settingNames = Object.keys(rows) as SettingName[]

/** Returns the flag of a setting or an option: `--data-dir` for `dataDir`. */
export const flagOf = (name: string): string => `--${name.replace(/[A-Z]/g, '-$&').toLowerCase()}`

/** Returns the environment variable of a setting: `SUNWISE_DATA_DIR` for `dataDir`. */
const variableOf = (name: string): string => `SUNWISE_${name.replace(/[A-Z]/g, '_$&').toUpperCase()}`

export const SettingTable = Object.fromEntries(
  settingNames.map((name) => [name, { ...rows[name], flag: flagOf(name), env: variableOf(name) }]),
) as { readonly [Name in SettingName]: Setting<SettingValues[Name]> & { readonly flag: string; readonly env: string } }

/** The variable with the path of the configuration file. It is not a setting, so it is not in the table. */
export const configVariable = 'SUNWISE_CONFIG'

/** Variables of other programs that begin with our prefix. They are ignored without a warning. */
const foreignVariables = [
  // Kubernetes and Docker links set these for a service whose name begins with sunwise.
  /^SUNWISE_(\w+_)?(SERVICE_(HOST|PORT)(_\w+)?|PORT_\d+_(TCP|UDP|SCTP)\w*|ENV_\w+)=/,
  /^SUNWISE_(\w+_)?(PORT=(tcp|udp|sctp):\/\/|NAME=\/)/,
  // Dockerfiles and install scripts describe the package with these.
  /^SUNWISE_(VERSION|RELEASE|TAG|IMAGE|HOME|GROUP|UID|GID|SHA\d*|CHECKSUM|DOWNLOAD_\w+)=/,
  /^SUNWISE_TEST_/,
]

/** The sources of settings. */
export type SettingSources = {
  /** Unparsed values of flags, by setting name. `true` for a flag without an argument. */
  readonly flags: Readonly<Record<string, unknown>>
  readonly environment: Readonly<Record<string, string | undefined>>
  /** The parsed configuration file, with its path for error messages. Undefined if there is none. */
  readonly file?: { readonly path: string; readonly content: unknown } | undefined
  /** Defaults of this command that differ from the table. */
  readonly fallbacks?: Partial<Record<SettingName, string>> | undefined
}

/** The values of all settings. A value is undefined if it was not given and has no default. */
export type ResolvedSettings = {
  readonly values: Partial<SettingValues> & Omit<SettingValues, 'dataDir' | 'redis' | 'peer' | 'weight' | 'memory'>
  /** The settings that come from a flag, a variable or the file, and not from their default. */
  readonly given: ReadonlySet<SettingName>
  readonly warnings: readonly string[]
}

function textOf(value: unknown, isList: boolean): string | undefined {
  if (isList && Array.isArray(value))
    return value.every((item) => typeof item === 'string') ? value.join(',') : undefined
  if (typeof value === 'string') return value
  return typeof value === 'number' || typeof value === 'boolean' ? String(value) : undefined
}

function quoted(value: unknown): string {
  const text = JSON.stringify(value) ?? String(value)
  return text.length > 80 ? `${text.slice(0, 77)}...` : text
}

/**
 * Refuses a value that is empty or only white space, and a list with such an item. A script passes
 * `--join "$PEERS"` also when its variable is unset. If that meant the default, each host would
 * start a separate store.
 *
 * @throws SunwiseError `BAD_CONFIG`
 */
export function refuseEmpty(source: string, value: unknown, isList = false): void {
  const items = [value].flat().flatMap((item) => (isList && typeof item === 'string' ? item.split(',') : [item]))
  const empty = items.filter((item) => item === null || (typeof item === 'string' && item.trim() === ''))
  if (empty.length === items.length)
    throw new SunwiseError('BAD_CONFIG', `${source} is empty; give it a value, or leave it out`)
  if (empty.length > 0) throw new SunwiseError('BAD_CONFIG', `${source} has an empty item; fill it in, or remove it`)
}

/** Returns the variables that name a setting, and a warning for each unknown one. */
function ownVariablesOf(environment: SettingSources['environment']): {
  readonly variables: Readonly<Record<string, string>>
  readonly warnings: readonly string[]
} {
  const known: string[] = [configVariable, ...secretVariables, ...settingNames.map((name) => SettingTable[name].env)]
  const variables: Record<string, string> = {}
  const warnings: string[] = []
  for (const [name, raw] of Object.entries(environment)) {
    if (!name.startsWith('SUNWISE_') || raw === undefined) continue
    // A file of variables with Windows line ends leaves a carriage return in each value.
    const value = raw.replace(/[\r\n]+$/, '')
    // Kubernetes sets the zone from a label of the pod, and to the empty text if there is none.
    if (value === '' && (name === SettingTable.zone.env || !known.includes(name))) continue
    if (foreignVariables.some((pattern) => pattern.test(`${name}=${value}`))) continue
    if (known.includes(name)) {
      variables[name] = value
      continue
    }
    const suggestion = suggestionFor(name, known)
    if (suggestion !== '') throw new SunwiseError('BAD_CONFIG', `Unknown environment variable ${name}${suggestion}`)
    warnings.push(`the environment variable ${name} is not a setting, and is ignored`)
  }
  return { variables, warnings }
}

function checkKeys(sources: SettingSources): Readonly<Record<string, unknown>> {
  if (sources.file === undefined) return {}
  const { path, content } = sources.file
  if (typeof content !== 'object' || content === null || Array.isArray(content)) {
    throw new SunwiseError('BAD_CONFIG', `${path} must hold one JSON object`)
  }
  for (const key of Object.keys(content)) {
    if (Object.hasOwn(SettingTable, key)) continue
    throw new SunwiseError('BAD_CONFIG', `Unknown key ${quoted(key)} in ${path}${suggestionFor(key, settingNames)}`)
  }
  return content as Record<string, unknown>
}

/**
 * Determines the value of every setting.
 *
 * @throws SunwiseError `BAD_CONFIG` with the source, the value and what was expected, or with the
 *   unknown name and the most similar known one
 */
export function resolveSettings(sources: SettingSources): ResolvedSettings {
  const { variables, warnings } = ownVariablesOf(sources.environment)
  const file = checkKeys(sources)
  const values: Record<string, unknown> = {}
  const givenNames = new Set<SettingName>()
  for (const name of settingNames) {
    const setting = SettingTable[name]
    const candidates: [source: string, raw: unknown][] = [
      [setting.flag, sources.flags[name]],
      [setting.env, variables[setting.env]],
      [`"${name}" in ${sources.file?.path}`, Object.hasOwn(file, name) ? file[name] : undefined],
    ]
    const given = candidates.find(([, raw]) => raw !== undefined)
    if (given !== undefined) {
      refuseEmpty(...given, setting.isList)
      givenNames.add(name)
    }
    const [source, raw] = given ?? [`default of ${setting.flag}`, sources.fallbacks?.[name] ?? setting.fallback]
    if (raw === undefined) continue
    checkPath(source, setting.argument, raw)
    refuseQuotes(source, raw)
    const text = textOf(raw, setting.isList === true)
    const value = text === undefined ? undefined : setting.parse(text)
    if (value === undefined) {
      const expected = typeof setting.expected === 'string' ? setting.expected : setting.expected(text ?? '')
      const shown = name === 'endpoint' ? withoutSecrets(text ?? JSON.stringify(raw)) : raw
      throw new SunwiseError('BAD_CONFIG', `${source} is ${quoted(shown)}; expected ${expected}`)
    }
    values[name] = value
  }
  return { values: values as ResolvedSettings['values'], given: givenNames, warnings }
}

/** Returns the files for TLS with clients, if they are set. @throws SunwiseError `BAD_CONFIG` */
export function tlsFilesOf({ tlsCert, tlsKey }: ResolvedSettings['values']): KeyPairFiles | undefined {
  if (tlsCert === '' && tlsKey === '') return undefined
  if (tlsCert !== '' && tlsKey !== '') return { certificate: tlsCert, key: tlsKey }
  throw new SunwiseError('BAD_CONFIG', '--tls-cert and --tls-key must be used together: give both')
}
