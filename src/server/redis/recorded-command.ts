/** Describes a Redis command to the counters of the load (../load/load-recorder.ts), without its values. */
import { toBytes } from '../../model/redis/binary-text.ts'
import type { RecordedRequest } from '../load/load-format.ts'
import { clientAddressOf } from '../load/load-recorder.ts'
import type { Command, CommandCall, RedisClient } from './client.ts'
import { bucketNameOf } from './databases.ts'
import type { KeyCall } from './key-call.ts'

/**
 * Returns whether a command may change data. The role alone does not tell, because EVAL and EXEC
 * need no write role themselves, but may contain writes.
 */
export function mayWrite(command: Command | undefined): boolean {
  if (command === undefined) return false
  const { name, role } = command
  return role === 'write' || role === 'admin' || name === 'exec' || name === 'eval' || name === 'evalsha'
}

/** Returns whether a command works on its database, as GET and SCAN do, and PUBLISH does not. */
function usesDatabase({ command: { name, group, role }, keys }: CommandCall): boolean {
  if (group === 'pubsub') return false
  if (group === 'scripting') return name.startsWith('eval')
  return keys.length > 0 || role === 'read' || name === 'flushdb'
}

/**
 * Returns the commands that EXEC runs in the selected database. Those after a SELECT are left out,
 * because their keys would be shown to the readers of the wrong bucket.
 */
function queuedCallsOf({ transaction }: RedisClient): readonly CommandCall[] {
  const queued = transaction?.isSpoiled ? [] : (transaction?.queued ?? [])
  const select = queued.findIndex(({ command }) => command.name === 'select')
  return queued.slice(0, select < 0 ? undefined : select).filter(usesDatabase)
}

/** What a command on the general path does in its database. */
export type CommandLoad = {
  readonly database: number
  readonly keys: readonly string[]
  readonly isRead: boolean
  /** Set for EXEC. */
  readonly calls?: readonly CommandCall[]
}

/**
 * Returns undefined if the command counts for no bucket. Call this before it runs, because EXEC
 * empties the queue of its transaction.
 */
export function loadOf(client: RedisClient, call: CommandCall): CommandLoad | undefined {
  const { database } = client
  const { command, keys } = call
  if (command.name !== 'exec') return usesDatabase(call) ? { database, keys, isRead: !mayWrite(command) } : undefined
  // Every user may send EXEC. If an empty one counted, any user could add load to any bucket.
  const calls = queuedCallsOf(client)
  return calls.length === 0 ? undefined : loadOfCalls(database, calls)
}

function loadOfCalls(database: number, calls: readonly CommandCall[]): CommandLoad {
  const isRead = !calls.some(({ command }) => mayWrite(command))
  const keys: string[] = []
  for (const call of calls) for (const key of call.keys) keys.push(key)
  return { database, keys, isRead, calls }
}

/**
 * Describes the command of a connection that has just ended. An object for each of thousands of
 * pipelined commands would cost cache misses at their start and their end.
 */
export class RecordedCommand implements RecordedRequest {
  bucket: RecordedRequest['bucket'] = undefined
  user = ''
  /** Set while a command lists keys. Such a command runs alone on its connection. */
  list: RecordedRequest['list'] = undefined
  /** The commands that EXEC has refused, if any. It runs alone too, or else sets them as it ends. */
  refusedCalls: Set<CommandCall> | undefined = undefined
  isRefused = false
  keyCount = 0
  /** How long the command waited in the input before it was parsed. */
  extraMs = 0
  /** How long it then waited for earlier commands. */
  waitedMs = 0
  readonly #client: RedisClient
  #command: Command | undefined = undefined
  /** One of these two is set. */
  #keyCall: KeyCall | undefined = undefined
  #load: CommandLoad | undefined = undefined

  constructor(client: RedisClient) {
    this.#client = client
  }

  /** Describes a command on the fast path. The description is valid until the call is cleared. */
  ofKeyCall(keyCall: KeyCall): this {
    this.#keyCall = keyCall
    this.keyCount = keyCall.hasKey ? 1 : 0
    this.bucket = keyCall.bucket ?? this.#bucketOf(this.#client.database)
    return this
  }

  /** Describes any other command. Its bucket is looked up only now, because the command may have created it. */
  of(command: Command | undefined, load: CommandLoad | undefined): this {
    this.#command = command
    this.#keyCall = undefined
    this.#load = this.refusedCalls === undefined ? load : this.#withoutRefused(load, this.refusedCalls)
    this.keyCount = this.#load?.keys.length ?? 0
    this.bucket = load && this.#bucketOf(load.database)
    return this
  }

  #withoutRefused(load: CommandLoad | undefined, refused: ReadonlySet<CommandCall>): CommandLoad | undefined {
    if (load?.calls === undefined) return load
    const calls = load.calls.filter((call) => !refused.has(call))
    this.isRefused = calls.length === 0
    return loadOfCalls(load.database, calls)
  }

  /** Releases the keys of a command, which may be many. */
  clear(): void {
    this.#load = this.list = this.refusedCalls = undefined
    this.isRefused = false
  }

  #bucketOf(database: number): RecordedRequest['bucket'] {
    return this.#client.server.services.buckets.find(bucketNameOf(this.#client, database))
  }

  keyAt(index: number): Uint8Array {
    return this.#keyCall?.key ?? toBytes(this.#load!.keys[index]!)
  }

  readsAt(): boolean {
    return this.#load?.isRead ?? this.#keyCall!.command.role === 'read'
  }

  details(): ReturnType<RecordedRequest['details']> {
    const command = (this.#keyCall?.command ?? this.#command!).name.toUpperCase()
    return { queueMs: this.extraMs + this.waitedMs, command, client: clientAddressOf(this.#client.socket) }
  }
}
