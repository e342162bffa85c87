/**
 * The actor under which this process run assigns dots, and the catalog's flag that acknowledged
 * writes may not be on stable storage.
 */

import type { ActorId } from '../../model/versions/version-set.ts'
import type { ToThread } from '../../threads/messages.ts'
import { randomWords } from './data-directory.ts'
import type { ActorRow, NodeRecord } from './node-record.ts'

export class RunActor {
  readonly #record: NodeRecord
  readonly #broadcast: (message: ToThread) => void
  readonly row: ActorRow
  #isUnsyncedRecorded: boolean
  #recording: Promise<void> | undefined
  #mayBeStale: boolean
  /** The change in progress. */
  #change: Promise<void> | undefined

  constructor(record: NodeRecord, row: ActorRow, mayBeStale: boolean, broadcast: (message: ToThread) => void) {
    this.#mayBeStale = mayBeStale
    this.#record = record
    this.#broadcast = broadcast
    this.row = row
    this.#isUnsyncedRecorded = record.isUnsynced
  }

  /** Whether the catalog durably records that unsynced writes may exist. */
  get isUnsyncedRecorded(): boolean {
    return this.#isUnsyncedRecorded
  }

  /**
   * Whether the files may have been rolled back, so that other nodes have later writes by this
   * actor.
   */
  get mayBeStale(): boolean {
    return this.#mayBeStale
  }

  /** Keeps the actor, because no other node has later writes by it. */
  trust(): void {
    this.#mayBeStale = false
  }

  /**
   * Records in the catalog that unsynced writes may exist, and resolves when that is durable. All
   * calls share one commit.
   */
  recordUnsynced(): Promise<void> {
    this.#recording ??= this.#storeUnsynced()
    return this.#recording
  }

  async #storeUnsynced(): Promise<void> {
    if (this.#isUnsyncedRecorded) return
    await this.#record.recordUnsynced(Date.now())
    this.#isUnsyncedRecorded = true
    this.#broadcast({ type: 'unsyncedRecorded' })
  }

  /** Changes the actor, unless `stale` was already replaced. */
  async replace(stale: ActorId): Promise<void> {
    if (stale.low === this.row.low && stale.high === this.row.high) await this.change()
  }

  /** Takes a new actor. Resolves when it is in use. Concurrent calls share one change. */
  change(): Promise<void> {
    this.#change ??= this.#take().finally(() => {
      this.#change = undefined
    })
    return this.#change
  }

  async #take(): Promise<void> {
    const row = { ...this.row, ...randomWords() }
    await this.#record.putActor(row)
    Object.assign(this.row, row)
    this.#mayBeStale = false
    this.#broadcast({ type: 'actor', low: row.low, high: row.high })
  }
}
