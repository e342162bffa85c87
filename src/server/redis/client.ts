/**
 * Defines the types that the handlers of Redis commands work with: the client's connection, the
 * state that the connections of a thread share, and the commands themselves.
 */

import type { Args, DataCommand, Declaration } from '../../model/redis/command.ts'
import type { Reply, RespVersion } from '../../model/redis/reply.ts'
import type { ClientSignal, ReadOptions } from '../../model/requests.ts'
import type { Secret } from '../auth/authenticator.ts'
import type { Caller } from '../auth/caller.ts'
import type { BodyMemory } from '../body-memory.ts'
import type { FairQueue } from '../fair-queue.ts'
import type { Listener } from '../listener.ts'
import type { RecordedList } from '../load/load-format.ts'
import type { ScheduledConnection } from '../scheduler.ts'
import type { Services } from '../services.ts'
import type { SharedBudget } from '../shared-budget.ts'
import type { HeavyWork } from './heavy-work.ts'
import type { KeyEstimates } from './key-estimates.ts'
import type { ScanCursors } from './scan-cursors.ts'
import type { ScriptCache } from './scripts/script-cache.ts'
import type { ScriptRunner } from './scripts/script-runner.ts'
import type { SubscriberCounts } from './subscriber-counts.ts'
import type { Subscriptions } from './subscriptions.ts'
import type { WatchedKey } from './watched-keys.ts'

/** The state that the Redis connections of one thread share. */
export type RedisServer = {
  readonly services: Services
  readonly listener: Listener
  readonly clients: Set<RedisClient>
  readonly subscriptions: Subscriptions
  readonly subscriberCounts: SubscriberCounts
  /** Every command and subcommand by its name. */
  readonly commands: ReadonlyMap<string, Command>
  readonly scriptCache: ScriptCache
  readonly scriptRunner: ScriptRunner
  readonly scanCursors: ScanCursors
  readonly keyEstimates: KeyEstimates
  readonly heavyWork: HeavyWork
  /** Each user's large atomic reads, one at a time. The connections limit their number. */
  readonly largeReads: FairQueue
  /**
   * Bytes of published messages that the other threads have not acknowledged yet. It is divided
   * among the users, so that one user cannot fill the queues between the threads.
   */
  readonly publishing: SharedBudget
}

/** One connection. */
export type RedisClient = ScheduledConnection & {
  readonly server: RedisServer
  /** Unique in this process. */
  readonly id: number
  readonly socket: Pick<
    import('node:net').Socket,
    'localAddress' | 'localPort' | 'remoteAddress' | 'remotePort' | 'destroy'
  >
  /** Aborts when the running commands must stop. EXEC may replace it (commands/transactions.ts). */
  signal: ClientSignal
  /** Whether the client has closed its side. It may still read, unless the connection `isLost`. */
  readonly hasEnded: boolean
  readonly isLost: boolean
  /** Whether the connection has ended, and its remaining commands are dropped (close-signal.ts). */
  readonly isGone: boolean
  /** Calls `act` at once, or when the thread has read all that arrived during its pause. */
  whenCaughtUp(act: () => void): void
  /** Describes the running command for the slow log and the samples of the load. */
  readonly recorded: { list: RecordedList | undefined; refusedCalls: Set<CommandCall> | undefined }
  /** Aborts when the connection has ended. */
  readonly closed: AbortSignal
  readonly bodyMemory: BodyMemory
  /**
   * The time limit of requests to the store, while the oldest command is one that has waited for
   * capacity. The commands behind it have waited too.
   */
  timeoutMs: number | undefined
  /** When the client connected, on the monotonic clock. */
  readonly connectedAtMs: number
  readonly activeAtMs: number
  version: RespVersion
  database: number
  name: string
  libraryName: string
  libraryVersion: string
  /** The user, with its current rights. Undefined until the client has logged in, if the store has users. */
  readonly caller: Caller | undefined
  /**
   * Number of subscribed channels and patterns. While there are any, RESP2 allows only the commands
   * with `isForSubscribers`.
   */
  subscriptions: number
  /** Undefined unless the client has sent MULTI or WATCH. */
  transaction: QueuedTransaction | undefined
  /** Checks a secret, and then uses it for all further commands. Rejects with a SunwiseError. */
  logIn(secret: Secret): Promise<void>
  logOut(): void
  /**
   * Sends a pub/sub message after the finished replies, if the user may read channels. Closes the
   * connection if its client reads too slowly.
   */
  push(message: Reply): void
  /**
   * Like `push`, but waits for the connection's turn in the scheduler. Until then the message
   * counts as `bytes` of the connection's memory.
   */
  pushLater(message: Reply, bytes: number): void
  /** Makes messages wait until the reply to the running command is written. */
  holdMessages(): void
  /** Closes the connection after the reply to the running command. */
  dismiss(): void
  /** Called when the connection closes, and by RESET. */
  readonly resets: Set<() => void>
}

export type QueuedTransaction = {
  /** The commands since MULTI. Undefined before it. */
  queued: CommandCall[] | undefined
  /** A command was refused, so EXEC must fail. */
  isSpoiled: boolean
  /** EXEC has begun. It ends the transaction itself, even if the connection closes first. */
  isRunning: boolean
  readonly watched: Watched[]
  /** The memory of the transaction, which its client's `bodyMemory` keeps. */
  bytes: number
  /** Discards the transaction. This function is registered in the client's `resets`. */
  readonly reset: () => void
}

/** A key as WATCH saw it. */
export type Watched = WatchedKey & { readonly database: number }

/**
 * A command that needs the connection or the server, and not just the values of its keys. If it has
 * no keys, it runs alone: after all earlier commands of its connection, and before all later ones.
 * If it has keys, it is ordered among the commands of their slot. A slot is one of the 16,384
 * groups into which keys are hashed, as in Redis Cluster.
 */
export type ServerCommand = Declaration & {
  /** Whether the command runs at once or is refused within MULTI. By default it is queued. */
  readonly inTransaction?: 'runs' | 'refused'
  readonly isForSubscribers?: true
  /**
   * Set if such commands on one slot apply in the order in which `serve` was called. A pipeline can
   * then start one without waiting for the previous one.
   */
  readonly keepsOrder?: true
  /**
   * Runs the command, whose arity and role are already checked. May throw or reject with a Refusal
   * or a SunwiseError.
   */
  readonly serve: (client: RedisClient, args: Args) => Reply | Promise<Reply>
}

export type Command = DataCommand | ServerCommand

/** A command with its arguments, checked for arity and role. */
export type CommandCall<Kind extends Command = Command> = {
  readonly command: Kind
  readonly args: Args
  readonly keys: readonly string[]
  /** Set if the command reads several keys, and can run again if their values find no memory. */
  readonly reserve?: ReadOptions['reserve']
}
