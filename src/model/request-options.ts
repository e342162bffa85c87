/**
 * Declares each option of a request once, in a table. These parts derive from the table: the
 * library's checks, the queries and JSON operations that the client sends, the server's parsers for
 * both, and the OpenAPI document. The texts of that document are in
 * server/http/schemas/option-descriptions.ts. Hot paths copy options by name, because a loop over
 * the table is slower. Each such copy has the type `WithAll`, so it cannot forget a new option.
 */
import type { WriteMutationKind } from './versions/mutation.ts'

/** A call of the library, or the HTTP route for it. */
export type CallName = (typeof dataCalls)[number] | 'watch' | 'status' | 'inspect' | 'scan'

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
}

const writes = ['put', 'delete', 'touch', 'increment', 'edit'] as const
/** An edit needs a merging bucket, which has neither conditions nor idempotency keys. */
const strongWrites = ['put', 'delete', 'touch', 'increment'] as const
const dataCalls = ['get', ...writes, 'update', 'resolve', 'batch', 'transaction', 'list', 'count', 'clear'] as const

const callsAndRoutes = <const Calls extends readonly CallName[]>(...calls: Calls) => ({ calls, routes: calls })

const ofQuorumWrites = callsAndRoutes(...writes, 'resolve', 'batch', 'clear')
const ofExpiry = {
  calls: ['put', 'increment', 'edit', 'update', 'resolve'],
  routes: ['put', 'touch', 'increment', 'edit'],
  operations: ['put', 'touch', 'increment', 'edit'],
} as const
const ofIncrement = { type: 'counter', ...callsAndRoutes('increment'), operations: ['increment'] } as const
const ofRange = { type: 'key', ...callsAndRoutes('list', 'count', 'clear', 'watch') } as const
// These are query parameters and not headers, because they change with every write. The server's
// fast path must parse a connection's headers again whenever they change.
const ofIdentity = { type: 'identity', routes: [...writes, 'transaction'], operations: writes } as const

const table = {
  timeoutMs: { type: 'timeout', http: 'timeout', calls: [...dataCalls, 'watch'], routes: dataCalls },
  signal: { type: 'signal', calls: [...dataCalls, 'watch'] },

  // Replicas.
  r: { type: 'quorum', ...callsAndRoutes('get', 'resolve', 'batch', 'list', 'count', 'clear') },
  w: { type: 'quorum', ...ofQuorumWrites },
  onDegraded: { type: 'callback', calls: ['get', 'touch', 'resolve', 'batch', 'list', 'count', 'clear', 'watch'] },
  durability: { type: 'durability', ...ofQuorumWrites },

  // Contexts and conditions.
  context: { type: 'context', calls: ['put', 'delete'], operations: ['put', 'delete'] },
  ifMatch: { type: 'etags', calls: strongWrites, operations: [...strongWrites, 'check'] },
  ifNoneMatch: { type: 'star', calls: strongWrites, operations: [...strongWrites, 'check'] },
  ifUnchanged: { type: 'entry', calls: strongWrites },

  // Values.
  ttlMs: { type: 'ttl', http: 'ttl', ...ofExpiry },
  expiresAtMs: { type: 'expiry', ...ofExpiry },
  contentType: { type: 'contentType', calls: ['put', 'update', 'resolve'], operations: ['put'] },
  increment: { type: 'counter', routes: ['increment'] },
  by: { type: 'counter', operations: ['increment'] },
  min: ofIncrement,
  max: ofIncrement,

  // Repeated writes.
  idempotencyKey: { type: 'idempotencyKey', calls: [...strongWrites, 'transaction'], operations: strongWrites },
  writeId: ofIdentity,
  sequence: ofIdentity,
  openFrom: ofIdentity,
  issuedAtMs: ofIdentity,
  isRepeat: { type: 'flag', http: 'repeat', routes: [...writes, 'batch', 'transaction'] },

  // Lists and watches.
  key: { type: 'escapedKey', ...callsAndRoutes('watch') },
  onReady: { type: 'callback', calls: ['watch'] },
  prefix: { type: 'key', ...callsAndRoutes('list', 'count', 'clear', 'watch') },
  all: { type: 'flag', ...callsAndRoutes('clear') },
  gt: ofRange,
  gte: ofRange,
  lt: ofRange,
  lte: ofRange,
  reverse: { type: 'flag', ...callsAndRoutes('list') },
  limit: { type: 'limit', ...callsAndRoutes('list') },
  values: { type: 'boolean', calls: ['list', 'watch'], routes: ['get', 'list', 'watch'] },
  localFallback: { type: 'flag', routes: ['scan'] },
  cursor: { type: 'cursor', routes: ['list', 'count', 'clear'] },

  // The form of HTTP requests and responses.
  siblings: { type: 'siblings', routes: ['get'] },
  key64: { type: 'flag', routes: ['get', ...writes, 'inspect'] },
  receipt: { type: 'flag', routes: ['get', ...writes, 'batch', 'transaction', 'watch'] },
  sinceMs: { type: 'time', http: 'since', routes: ['status'] },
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

/** The options of a call, without those that the library acts on before it makes a request. */
export type CallOption<Call> = Exclude<OptionNameIn<'calls', Call>, 'onDegraded' | 'onReady' | 'ifUnchanged'>

/** The options of a route, from its query or its headers, without those that only HTTP has. */
export type RouteOption<Call> = Exclude<CallOption<Call> | OptionNameIn<'routes', Call>, 'signal' | 'key64' | 'receipt'>

/** The options that make up the identity of a write. */
export type IdentityOption = 'writeId' | 'sequence' | 'openFrom' | 'issuedAtMs' | 'isRepeat'

/** A `Target` that declares and sets each of `Names`, even if to undefined. Other code handles `Except`. */
export type WithAll<Target, Names extends OptionName, Except extends OptionName = never> = Target & {
  readonly [Name in Exclude<Names, Except>]: Name extends keyof Target ? Target[Name] : never
}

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
