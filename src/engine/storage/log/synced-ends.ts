/**
 * Records in the catalog how far the log of each shard is on stable storage.
 *
 * Say a shard syncs its log up to byte 2000, and the process is killed a minute later. No header
 * in the log says 2000, because none was written after that sync. If a bit at byte 1990 flips, or
 * the file is cut at byte 1000, the log looks as if a crash had torn it. Only a position that is
 * stored outside the log shows recovery (log-recovery.ts) that this is damage:
 *
 *   synced   { generation, ends: [{ sequence, bytes } ...] }   one end for each shard
 *
 * The rule: **a position is recorded only after its sync has returned, and recovery never ends a
 * log before a recorded position.** The row is a lower bound, and a log only grows within its
 * generation. So the row stays true however old it is, even after a build that ignores it has
 * written the log, and it needs no cluster version. A rewritten log has a new generation.
 *
 * No write waits for the row. One commit covers all shards, and none is made while no end moves.
 */
import { badRow } from '../../../base/errors.ts'
import type { Catalog, CatalogEdit, Done } from '../../../env.ts'
import { ControlWord } from '../shard-memory.ts'
import { isBefore, type LogPosition } from './log-group.ts'

const rowKey = 'synced'
/** Minimum time between two commits. Each costs two syncs of the catalog. */
export const recordIntervalMs = 2000

type Row = { readonly generation: number; readonly ends: readonly LogPosition[] }

/** The synced end of a shard's log, in its control block. Other threads never read half of a change. */
export class SharedSyncedEnd {
  readonly #word: BigUint64Array

  constructor(control: SharedArrayBuffer) {
    this.#word = new BigUint64Array(control, 4 * ControlWord.syncedEnd, 1)
  }

  store({ sequence, bytes }: LogPosition): void {
    Atomics.store(this.#word, 0, (BigInt(sequence) << 32n) | BigInt(bytes))
  }

  /** Returns the start of the log until the shard has recovered. */
  load(): LogPosition {
    const word = Atomics.load(this.#word, 0)
    return { sequence: Number(word >> 32n), bytes: Number(word & 0xffff_ffffn) }
  }
}

/** Returns the recorded end of each shard's log, or undefined if this generation has none. @throws CATALOG_CORRUPT */
export function recordedEnds(catalog: Catalog, generation: number): readonly LogPosition[] | undefined {
  const bytes = catalog.get(rowKey)
  if (bytes === undefined) return undefined
  try {
    const row = JSON.parse(new TextDecoder().decode(bytes)) as Row
    return row.generation === generation ? row.ends : undefined
  } catch (cause) {
    throw badRow(rowKey, cause)
  }
}

export type SyncedEndsOptions = {
  readonly catalog: Catalog
  readonly generation: number
  /** Returns the current memory of each shard. */
  readonly memories: () => readonly { readonly control: SharedArrayBuffer }[]
}

/** Keeps the row up to date. There is one per node, on the thread that owns the catalog. */
export class SyncedEnds {
  readonly #options: SyncedEndsOptions
  #recorded: readonly LogPosition[] = []
  #isCommitting = false
  #dueMs = 0

  constructor(options: SyncedEndsOptions) {
    this.#options = options
  }

  /** Records the current ends, in one commit with `edits`. Call this once all shards have recovered. */
  record(edits: readonly CatalogEdit[], done: Done): void {
    const { catalog, generation } = this.#options
    const row: Row = { generation, ends: this.#currentEnds() }
    const value = new TextEncoder().encode(JSON.stringify(row))
    this.#isCommitting = true
    catalog.commit([...edits, { op: 'put', key: rowKey, value }], (error) => {
      this.#isCommitting = false
      if (error === undefined) this.#recorded = row.ends
      done(error)
    })
  }

  /** Records the ends if one has moved. `done` runs only after a commit. A later tick repeats one that has failed. */
  tick(nowMs: number, done: Done): void {
    if (this.#isCommitting || nowMs < this.#dueMs) return
    if (this.#currentEnds().every((end, shard) => end === this.#recorded[shard])) return
    this.#dueMs = nowMs + recordIntervalMs
    this.record([], done)
  }

  /** A shard that restarts has new memory. It keeps its recorded end until it has passed it. */
  #currentEnds(): LogPosition[] {
    return this.#options.memories().map(({ control }, shard) => {
      const end = new SharedSyncedEnd(control).load()
      const recorded = this.#recorded[shard]
      return recorded === undefined || isBefore(recorded, end) ? end : recorded
    })
  }
}
