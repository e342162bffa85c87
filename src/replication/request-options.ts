/**
 * The options of requests, each declared once. These parts derive from the table: the library's
 * checks, the queries and JSON operations that the client sends, the server's parsers for both, and
 * the OpenAPI document.
 */
import { formatDurationMs } from '../base/duration.ts'
import { Limits } from '../config.ts'
import { amountRule, integerRule } from '../versions/counter.ts'
import type { WriteMutationKind } from '../versions/mutation.ts'

/** A call of the library, or the HTTP route for it. */
export type CallName = (typeof dataCalls)[number] | 'watch' | 'status' | 'inspect'

/** An operation of a batch or a transaction. */
export type OperationName = 'get' | 'check' | WriteMutationKind

type OptionRow = {
  /** The kind of value. It selects the server's parser and schema, and the client's format. */
  readonly type: string
  /** The name in a query and in JSON, if it differs from the name in the library. */
  readonly http?: string
  /** The calls of the library that take the option. */
  readonly calls?: readonly CallName[]
  /** The HTTP routes that take the option as a query parameter. Routes declare their own headers. */
  readonly routes?: readonly CallName[]
  /** The operations that take the option as a field. */
  readonly operations?: readonly OperationName[]
  /** The text for the OpenAPI document. */
  readonly description?: string
}

const writes = ['put', 'delete', 'touch', 'increment', 'edit'] as const
/** An edit needs a merging bucket, which has neither conditions nor idempotency keys. */
const strongWrites = ['put', 'delete', 'touch', 'increment'] as const
const dataCalls = ['get', ...writes, 'update', 'merge', 'batch', 'transaction', 'list', 'clear'] as const

const callsAndRoutes = <const Calls extends readonly CallName[]>(...calls: Calls) => ({ calls, routes: calls })

const ofQuorumWrites = callsAndRoutes(...writes, 'merge', 'batch', 'clear')
const ofExpiry = {
  calls: ['put', 'increment', 'edit', 'update', 'merge'],
  routes: ['put', 'touch', 'increment', 'edit'],
  operations: ['put', 'touch', 'increment', 'edit'],
} as const
const ofIncrement = { type: 'counter', ...callsAndRoutes('increment'), operations: ['increment'] } as const
const ofRange = { type: 'key', ...callsAndRoutes('list', 'clear') } as const
// These are not headers, because the fast path parses a connection's headers again when they change.
const ofIdentity = { type: 'identity', routes: [...writes, 'transaction'], operations: writes } as const

const boundRule = 'this percent-encoded key. It needs a prefix with a whole {tag}'

const table = {
  timeoutMs: {
    type: 'timeout',
    http: 'timeout',
    calls: [...dataCalls, 'watch'],
    routes: dataCalls,
    description: `Time limit with its unit; the default is ${formatDurationMs(Limits.timeoutMsDefault)}`,
  },
  signal: { type: 'signal', calls: [...dataCalls, 'watch'] },

  // Replicas.
  r: {
    type: 'quorum',
    ...callsAndRoutes('get', 'merge', 'batch', 'list', 'clear'),
    description: 'Replicas that must respond to a read',
  },
  w: { type: 'quorum', ...ofQuorumWrites, description: 'Replicas that must acknowledge a write' },
  onDegraded: { type: 'callback', calls: ['get', 'merge', 'batch', 'list', 'clear'] },
  durability: {
    type: 'durability',
    ...ofQuorumWrites,
    description:
      'When the write is acknowledged. sync: after fdatasync. interval: after write, with a periodic fdatasync. os: after write',
  },

  // Contexts and conditions.
  context: { type: 'context', calls: ['put', 'delete'], operations: ['put', 'delete'] },
  ifMatch: { type: 'etags', calls: strongWrites, operations: [...strongWrites, 'check'] },
  ifNoneMatch: { type: 'star', calls: ['put'], operations: [...strongWrites, 'check'] },

  // Values.
  ttlMs: {
    type: 'ttl',
    http: 'ttl',
    ...ofExpiry,
    description:
      'Time to live with its unit (250ms, 30s, 5m, 2h, 7d); none disables expiry, even if the bucket has a default',
  },
  expiresAtMs: {
    type: 'expiry',
    ...ofExpiry,
    description: 'When the value expires, in milliseconds since 1970; an alternative to ttl',
  },
  contentType: { type: 'contentType', calls: ['put', 'update', 'merge'], operations: ['put'] },
  increment: { type: 'counter', routes: ['increment'], description: `The amount of an increment: ${amountRule}` },
  by: { type: 'counter', operations: ['increment'], description: `The amount of an increment: ${amountRule}` },
  min: {
    ...ofIncrement,
    description: `An increment that would lower the total below this fails with OUT_OF_BOUNDS. It is ${integerRule}`,
  },
  max: {
    ...ofIncrement,
    description: `An increment that would raise the total above this fails with OUT_OF_BOUNDS. It is ${integerRule}`,
  },

  // Repeated writes.
  idempotencyKey: { type: 'idempotencyKey', calls: [...strongWrites, 'transaction'], operations: strongWrites },
  writeId: {
    ...ofIdentity,
    description: 'A random id of this write, or with sequence of its client. The same in all attempts',
  },
  sequence: { ...ofIdentity, description: 'The number of this write among those with the same writeId' },
  openFrom: {
    ...ofIdentity,
    description:
      'The client no longer waits for its writes to this key with lower sequences. In a merging bucket, each of ' +
      'them must have been sent once, and have had a response without Sunwise-Hedged',
  },
  issuedAtMs: { ...ofIdentity, description: "The time of the first attempt by the client's clock, in ms since 1970" },
  isRepeat: {
    type: 'flag',
    http: 'repeat',
    routes: [...writes, 'batch', 'transaction'],
    description: 'An earlier attempt with the same writeId and sequence may have been applied',
  },

  // Lists and watches.
  key: { type: 'escapedKey', ...callsAndRoutes('watch'), description: 'Only this percent-encoded key' },
  onReady: { type: 'callback', calls: ['watch'] },
  prefix: {
    type: 'key',
    ...callsAndRoutes('list', 'clear', 'watch'),
    description: 'Only keys that begin with these percent-encoded bytes',
  },
  gt: { ...ofRange, description: `Only keys after ${boundRule}` },
  gte: { ...ofRange, description: `Only keys from ${boundRule}` },
  lt: { ...ofRange, description: `Only keys before ${boundRule}` },
  lte: { ...ofRange, description: `Only keys up to ${boundRule}` },
  reverse: {
    type: 'flag',
    ...callsAndRoutes('list'),
    description: 'Lists the greatest key first. It needs a prefix with a whole {tag}',
  },
  limit: {
    type: 'limit',
    ...callsAndRoutes('list'),
    description: `Maximum number of keys; the default is ${Limits.listLimitDefault} for a page, and unlimited for a stream`,
  },
  values: {
    type: 'boolean',
    calls: ['list', 'watch'],
    routes: ['get', 'list', 'watch'],
    description:
      'With 1, a list or a watch also returns values, etags and contexts. With 0, a read returns only its headers',
  },
  wholeTransactions: {
    type: 'boolean',
    routes: ['list'],
    description: 'With 1, a list shows each transaction with all its keys or with none',
  },
  cursor: {
    type: 'cursor',
    routes: ['list', 'clear'],
    description: 'Cursor of the previous page. Repeat the other parameters with it',
  },

  // The form of HTTP requests and responses.
  siblings: {
    type: 'siblings',
    routes: ['get'],
    description:
      'winner returns only the deterministic winner among siblings; all always returns a list, with status 200',
  },
  key64: {
    type: 'flag',
    routes: ['get', ...writes, 'inspect'],
    description: 'The key in the path is base64url. Use it for keys that a client or a proxy may rewrite',
  },
  receipt: {
    type: 'flag',
    routes: ['get', ...writes, 'batch', 'transaction', 'watch'],
    description: 'Reports which nodes responded, as JSON in the Sunwise-Receipt header or in each result of a batch',
  },
  sinceMs: {
    type: 'time',
    http: 'since',
    routes: ['status'],
    description: 'Adds the samples and events after this time, in milliseconds since 1970',
  },
} as const satisfies Readonly<Record<string, OptionRow>>

export type OptionTable = typeof table
export type OptionName = keyof OptionTable
type Column = 'calls' | 'routes' | 'operations'

/** The names of the options whose column has `Entry`. */
export type OptionNameIn<Of extends Column, Entry = string> = {
  [Name in OptionName]: OptionTable[Name] extends Record<Of, readonly (infer Listed)[]>
    ? Listed extends Entry
      ? Name
      : never
    : never
}[OptionName]

/** A row of the table with its names. */
export type RequestOption<Name extends OptionName = OptionName> = Omit<OptionRow, 'type'> & {
  readonly name: Name
  readonly http: string
  readonly type: OptionTable[Name]['type']
}

const rows = Object.entries<OptionRow>(table).map(([name, row]) => ({ name, http: name, ...row }))

/** Returns the options whose column has `entry`, or any entry. Call this once, not for each request. */
export function optionsIn<Of extends Column>(
  column: Of,
  entry?: NonNullable<OptionRow[Of]>[number],
): readonly RequestOption<OptionNameIn<Of>>[] {
  const isIn = (entries: readonly string[] = []): boolean => entries.some((each) => each === (entry ?? each))
  return rows.filter((row: OptionRow) => isIn(row[column])) as RequestOption<OptionNameIn<Of>>[]
}
