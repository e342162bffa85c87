/**
 * The latest progress (run-history.ts) that this node has seen of each other member. It is the
 * evidence by which a member learns that its files were rolled back, so it survives restarts.
 *
 *   catalog row `progress`, little-endian:
 *     u8 version (1)  { u64 node id  u32 run  u32 generation  u64 position }
 *
 * Changes are stored in the background. A crash loses those of the last `saveIntervalMs`.
 */
import { ByteReader, ByteWriter } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { readId, writeId } from '../../base/hex-id.ts'
import type { Catalog } from '../../env.ts'
import { noRunProgress, type RunProgress, readRunProgress, writeRunProgress } from './run-history.ts'

const rowKey = 'progress'
const version = 1
/** Minimum time between two commits. */
export const saveIntervalMs = 250

export class PeerProgress {
  readonly #catalog: Catalog
  readonly #seen = new Map<string, { -readonly [Field in keyof RunProgress]: number }>()
  #isChanged = false
  #isSaving = false
  #nextSaveMs = 0

  /** @throws CATALOG_CORRUPT */
  constructor(catalog: Catalog) {
    this.#catalog = catalog
    const row = catalog.get(rowKey)
    if (row === undefined) return
    const reader = new ByteReader(row)
    const isKnown = reader.u8() === version
    while (!reader.failed && reader.remaining > 0) this.#seen.set(readId(reader), readRunProgress(reader))
    if (isKnown && !reader.failed) return
    throw new SunwiseError('CATALOG_CORRUPT', `Cannot read row "${rowKey}" of the catalog; restore a backup`)
  }

  of(nodeId: string): RunProgress {
    return this.#seen.get(nodeId) ?? noRunProgress
  }

  /** Notes a later generation of a member. Another run replaces all that was seen before. */
  noteGeneration(nodeId: string, run: number, generation: number): void {
    const before = this.of(nodeId)
    if (generation <= before.generation) return
    this.#seen.set(nodeId, { run, generation, position: run === before.run ? before.position : 0 })
    this.#isChanged = true
  }

  /** Notes the position in a member's message. Ignores runs that the member has not announced. */
  notePosition(nodeId: string, run: number, position: number): void {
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
    const writer = new ByteWriter()
    writer.u8(version)
    for (const [nodeId, progress] of this.#seen) {
      writeId(writer, nodeId)
      writeRunProgress(writer, progress)
    }
    this.#catalog.commit([{ op: 'put', key: rowKey, value: writer.toBytes() }], (error) => {
      this.#isSaving = false
      if (error !== undefined) this.#isChanged = true
    })
  }
}
