/**
 * Stores the latest progress (run-history.ts) that this node has seen of each other member: its
 * run, which is the life of one process, its generation, which counts its starts and votes, and its
 * log position. A member compares it with its own files to learn whether they were rolled back
 * (rollback-check.ts). It is in the catalog, so that a restart of this node does not erase that
 * evidence.
 *
 * Changes are stored in the background. A crash loses those of the last `saveIntervalMs`.
 */
import * as v from 'valibot'
import { Codec } from '../../base/codec.ts'
import { hex64 } from '../../base/shape.ts'
import type { Catalog } from '../../env.ts'
import { noRunProgress, type RunProgress, runProgressShape } from './run-history.ts'

const rowKey = 'progress'
export const peerProgressCodec = new Codec(2, v.array(v.tuple([hex64, runProgressShape])))
/** Minimum time between two commits. */
export const saveIntervalMs = 250

export class PeerProgress {
  readonly #catalog: Catalog
  readonly #seen: Map<string, { -readonly [Field in keyof RunProgress]: number }>
  #isChanged = false
  #isSaving = false
  #nextSaveMs = 0

  /** @throws CATALOG_CORRUPT */
  constructor(catalog: Catalog) {
    this.#catalog = catalog
    this.#seen = new Map(peerProgressCodec.decodeRow(rowKey, catalog.get(rowKey)))
  }

  of(nodeId: string): RunProgress {
    return this.#seen.get(nodeId) ?? noRunProgress
  }

  /** Records a later generation of a member. If it is of a new process run, the position restarts at 0. */
  recordGeneration(nodeId: string, run: number, generation: number): void {
    const before = this.of(nodeId)
    if (generation <= before.generation) return
    this.#seen.set(nodeId, { run, generation, position: run === before.run ? before.position : 0 })
    this.#isChanged = true
  }

  /**
   * Records the position in a member's message. Ignores runs that the member has not announced, so
   * that a rolled-back member cannot change the evidence about its earlier process run.
   */
  recordPosition(nodeId: string, run: number, position: number): void {
    const seen = this.#seen.get(nodeId)
    if (seen === undefined || seen.run !== run || position <= seen.position) return
    seen.position = position
    this.#isChanged = true
  }

  /** Forgets all nodes but these. */
  retain(members: ReadonlySet<string>): void {
    for (const nodeId of this.#seen.keys()) if (!members.has(nodeId)) this.#seen.delete(nodeId)
  }

  /** Call this every 20 to 100 ms. */
  tick(nowMs: number): void {
    if (!this.#isChanged || this.#isSaving || nowMs < this.#nextSaveMs) return
    this.#nextSaveMs = nowMs + saveIntervalMs
    this.save()
  }

  /** Starts to store the changes now. */
  save(): void {
    if (!this.#isChanged) return
    this.#isChanged = false
    this.#isSaving = true
    this.#catalog.commit([{ op: 'put', key: rowKey, value: peerProgressCodec.encode([...this.#seen]) }], (error) => {
      this.#isSaving = false
      if (error !== undefined) this.#isChanged = true
    })
  }
}
