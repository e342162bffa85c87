/** Options of `open` and `checkpoint`, and the checks of their names. */
import { SunwiseError } from '../../base/errors.ts'
import { OptionValidator } from '../../base/option-validator.ts'
import type { Compression, Durability } from '../../config.ts'
import type { CheckpointOptions } from '../data-directory/checkpoint.ts'
import type { LoggedEvent } from '../monitoring/event-log.ts'
import type { HttpOptions } from './embedded-http.ts'
import type { MemberOptions } from './embedded-member.ts'

/** Pino, winston, `console` or a similar logger. `fields` has `event`, the name of the event. */
export type ApplicationLogger = {
  info(fields: object, message: string): void
  warn(fields: object, message: string): void
  error(fields: object, message: string): void
}

/** The options of `open`. @interface */
export type OpenOptions = MemberOptions &
  HttpOptions & {
    /**
     * Data directory. It is created if absent. Only one process can use it at a time. It is
     * required, unless the store is `temporary`. `:memory:` is the same as `temporary: true`.
     */
    readonly dir?: string | undefined
    /**
     * Opens a new, empty store for a test. It never syncs, and its files are removed when it closes
     * or the process exits. It has one shard and 128 MiB of memory by default.
     */
    readonly temporary?: boolean | undefined
    /**
     * Number of shard worker threads. Default: one per core, and one fewer in a cluster. It can be
     * changed without losing data.
     */
    readonly shards?: number | undefined
    /**
     * Memory budget in bytes for data in memory, ring buffers, caches and queues. Default: 1 GiB,
     * or less in a small container, so that a quarter of its limit stays free for the application.
     */
    readonly memoryBytes?: number | undefined
    /** When a write is acknowledged. Default `sync`: after fdatasync. */
    readonly durability?: Durability | undefined
    /** Time between syncs with `interval` durability, in milliseconds. Default 100. */
    readonly syncIntervalMs?: number | undefined
    /** Maximum size of a value in bytes. Default 1 MiB, at most 16 MiB. */
    readonly valueBytesMax?: number | undefined
    /**
     * Compression of data on disk that does not fit in memory. Default `none`. `zstd` needs less
     * disk space, but makes reads slower.
     */
    readonly compression?: Compression | undefined
    /** Rate at which tables are checked for damage, in bytes per second. Default 4 MiB. 0 turns it off. */
    readonly scrubBytesPerSecond?: number | undefined
    /**
     * Rate at which a cluster member repairs and moves replicas, in bytes per second. Default 32 MiB,
     * and 128 MiB for moves while requests stay fast.
     */
    readonly repairBytesPerSecond?: number | undefined
    /** A request that takes this many milliseconds enters the log of slow requests. Default 100. */
    readonly slowRequestMs?: number | undefined
    /**
     * Receives the store's events, such as a full disk or a member that is down. Default: no log,
     * but a member that has to wait says so on stderr.
     */
    readonly logger?: ApplicationLogger | undefined
    /**
     * Time to wait while another process uses the directory, in milliseconds. Default 0: `open`
     * rejects at once with DIRECTORY_LOCKED.
     */
    readonly lockTimeoutMs?: number | undefined
    /** Aborts the start. */
    readonly signal?: AbortSignal | undefined
  }

/**
 * The options that must not be undefined. Without them the store would start, but outside its
 * cluster, in the wrong place of it, or unprotected.
 */
const guardedOptions = ['join', 'peer', 'site', 'replaces', 'peerCertificates', 'tls', 'adminFile']

export const optionsOfCheckpoint = new OptionValidator<CheckpointOptions>(
  { onProgress: true, signal: true },
  { timeoutMs: 'signal' },
)
export const optionsOfOpen = new OptionValidator<OpenOptions>(
  {
    dir: true,
    temporary: true,
    shards: true,
    memoryBytes: true,
    durability: true,
    syncIntervalMs: true,
    valueBytesMax: true,
    compression: true,
    scrubBytesPerSecond: true,
    repairBytesPerSecond: true,
    slowRequestMs: true,
    logger: true,
    lockTimeoutMs: true,
    signal: true,
    joinTimeoutMs: true,
    peer: true,
    join: true,
    advertise: true,
    name: true,
    site: true,
    zone: true,
    weight: true,
    manualJoin: true,
    replaces: true,
    peerCertificates: true,
    insecure: true,
    http: true,
    tls: true,
    behindTlsProxy: true,
    adminFile: true,
    allowedHosts: true,
  },
  {
    timeoutMs: 'joinTimeoutMs',
    log: 'logger',
    dataDir: 'dir',
    directory: 'dir',
    path: 'dir',
    inMemory: 'temporary',
    memory: 'memoryBytes',
    syncInterval: 'syncIntervalMs',
    valueMax: 'valueBytesMax',
    scrubRate: 'scrubBytesPerSecond',
    repairRate: 'repairBytesPerSecond',
    slowRequest: 'slowRequestMs',
    peerCert: 'peerCertificates',
    tlsCert: 'tls',
  },
  'BAD_CONFIG',
  Object.fromEntries(guardedOptions.map((name) => [name, 'give it a value, or leave it out'])),
)

/** Returns the data directory, or undefined for a temporary store. @throws BAD_CONFIG */
export function directoryOf({ dir, temporary }: OpenOptions): string | undefined {
  const fail = (why: string): never => {
    throw new SunwiseError('BAD_CONFIG', `Cannot open the store: ${why}`)
  }
  if (temporary !== undefined && typeof temporary !== 'boolean') fail("the option 'temporary' must be true or false")
  if (/^(https?|rediss?):\/\//.test(String(dir)))
    fail("its directory is a URL. For a server, use connect from 'sunwise/client'")
  if (String(dir).trim() === '') fail("the option 'dir' is only white space; give the path of a directory")
  if (dir === ':memory:' && temporary !== false) return undefined
  if (temporary !== true) return dir ?? fail("give its directory as 'dir', or set 'temporary: true' in a test")
  return dir === undefined
    ? undefined
    : fail("a temporary store creates and removes its own directory; leave out 'dir'")
}

/** Returns the function that passes an event to the application's logger. @throws BAD_CONFIG */
export function eventWriterOf(logger: ApplicationLogger | undefined): ((event: LoggedEvent) => void) | undefined {
  if (logger === undefined) return undefined
  if (![logger?.info, logger?.warn, logger?.error].every((method) => typeof method === 'function'))
    throw new SunwiseError('BAD_CONFIG', "The option 'logger' needs the methods info, warn and error, as pino has them")
  // Recognize Winston by its `transports`. Winston takes one object, with the message among the
  // fields.
  const isWinston = 'transports' in logger
  return ({ level, event, node, message, fields }) => {
    const all = { event, node, ...(fields as object) }
    // Other loggers may take their first argument for the message, and turn it into text.
    Object.defineProperty(all, 'toString', { value: () => message })
    try {
      const result: unknown = Reflect.apply(logger[level], logger, isWinston ? [{ ...all, message }] : [all, message])
      if (result instanceof Promise) result.catch(() => {})
    } catch {
      // A broken log must not stop the store, and there is no other place to report it.
    }
  }
}

/** Returns a time limit of `open`, which may be Infinity. @throws BAD_CONFIG */
export function timeLimitOf(name: string, limitMs: number): number {
  if (typeof limitMs === 'number' && limitMs >= 0) return limitMs
  throw new SunwiseError('BAD_CONFIG', `The option '${name}' is ${limitMs}; expected a number of milliseconds`)
}
