/** Counts the writes that did not run because their client had gone (cluster/refusals.ts). */
import type { Args } from '../../model/redis/command.ts'
import { Refusal } from '../../model/redis/reply.ts'
import { callOf, namesCommand } from './calls.ts'
import type { Command, CommandCall, RedisClient } from './client.ts'
import { countDroppedWrite } from './counted-refusals.ts'
import { databaseCount, noDatabase } from './databases.ts'

/**
 * Follows the commands that a connection will never run, and counts their writes. Those of a
 * transaction count only when its EXEC comes, because Redis too discards a MULTI without one.
 */
export class DroppedCommands {
  readonly #client: RedisClient
  #database: number
  /** The number of writes since MULTI, by database and command. */
  #queued: Map<number, Map<Command, number>> | undefined = undefined
  #databaseAtMulti = 0
  #isSpoiled: boolean

  /** Continues the open transaction of the client, if it has one. */
  constructor(client: RedisClient) {
    const { database, transaction } = client
    this.#client = client
    this.#database = database
    this.#isSpoiled = transaction?.isSpoiled === true && transaction.queued !== undefined
    if (transaction?.queued === undefined) return
    if (transaction.isRunning) {
      // EXEC counts its own commands, but its last SELECT applies to those behind it.
      const select = transaction.queued.findLast(({ command }) => command.name === 'select')
      if (select !== undefined) this.add(select)
      return
    }
    this.#begin()
    for (const call of transaction.queued) this.add(call)
  }

  /** Takes a command from the input. Returns false if the later ones cannot be attributed, or would not have run. */
  addUnparsed(args: Args, isInline: boolean): boolean {
    if (args.length === 0) return true
    if (/^(?:quit|reset|auth)$/i.test(args[0]!)) return false
    const call = callOf(this.#client, args)
    if (call instanceof Refusal) return !isInline || namesCommand(this.#client, args)
    this.add(call)
    return true
  }

  add({ command, args }: CommandCall): void {
    if (command.name === 'select') this.#select(args[1]!)
    else if (command.name === 'multi') this.#begin()
    else if (command.name === 'exec' || command.name === 'discard') this.end(command.name === 'exec')
    else if (this.#queued === undefined) countDroppedWrite(this.#client, command, this.#database)
    else {
      const counts = this.#queued.get(this.#database) ?? new Map<Command, number>()
      this.#queued.set(this.#database, counts.set(command, (counts.get(command) ?? 0) + 1))
    }
  }

  /** Ends the transaction, with EXEC or with DISCARD. */
  end(isExec: boolean): void {
    if (this.#queued === undefined) return
    if (!isExec || this.#isSpoiled) this.#database = this.#databaseAtMulti
    else
      for (const [database, counts] of this.#queued)
        for (const [command, count] of counts) countDroppedWrite(this.#client, command, database, count)
    this.#queued = undefined
    this.#isSpoiled = false
  }

  #begin(): void {
    if (this.#queued !== undefined) return
    this.#queued = new Map()
    this.#databaseAtMulti = this.#database
  }

  #select(text: string): void {
    this.#database = /^\d+$/.test(text) && Number(text) < databaseCount ? Number(text) : noDatabase
  }
}
