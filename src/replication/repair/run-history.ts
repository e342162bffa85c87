/**
 * The latest runs of this node, and how far each got. Other members report what they have seen of
 * this node (peer-progress.ts). If that is not in the history, the files were rolled back.
 *
 *   catalog row `runs`, little-endian, oldest run first:
 *     u8 version (1)  { u32 run  u32 generation  u64 position }
 *
 * The position of a run is stored by the next run, which reads it from the logs.
 */
import { ByteReader, ByteWriter } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import type { Catalog, Done } from '../../env.ts'

/** How far a node got in one run. */
export type RunProgress = {
  /** Random id of the run, never 0. Runs that start from the same snapshot have different ids. */
  readonly run: number
  /** Grows with each start and each vote of the node. */
  readonly generation: number
  /** Sum of the positions up to which the node's logs were on stable storage. */
  readonly position: number
}

export const noRunProgress: RunProgress = { run: 0, generation: 0, position: 0 }

const rowKey = 'runs'
const version = 1

export function writeRunProgress(writer: ByteWriter, { run, generation, position }: RunProgress): void {
  writer.u32(run)
  writer.u32(generation)
  writer.u64(position)
}

export function readRunProgress(reader: ByteReader): RunProgress {
  return { run: reader.u32(), generation: reader.u32(), position: reader.u64() }
}

export class RunHistory {
  readonly #catalog: Catalog
  /** Id of the current run. */
  readonly run: number
  #earlier: readonly RunProgress[]
  #generation: number
  /**
   * The latest generation of this run that is durable, or 0. Only this one may be sent: after a
   * crash, a higher one would make intact files look old.
   */
  storedGeneration = 0

  /** @throws CATALOG_CORRUPT */
  constructor(catalog: Catalog, run: number) {
    this.#catalog = catalog
    this.run = run
    this.#earlier = storedRuns(catalog)
    this.#generation = this.#earlier.at(-1)?.generation ?? 0
  }

  /** Notes the log position at which the previous run ended. Call it once, before other methods. */
  endPrevious(position: number): void {
    const previous = this.#earlier.at(-1)
    if (previous !== undefined) this.#earlier = this.#earlier.with(-1, { ...previous, position })
  }

  /** Returns whether the files contain everything that another member has seen of this node. */
  includes({ run, generation, position }: RunProgress): boolean {
    if (run === 0 || run === this.run) return true
    const known = this.#earlier.find((earlier) => earlier.run === run)
    if (known !== undefined) return generation <= known.generation && position <= known.position
    // The run may have been dropped from a full history.
    return this.#earlier.length === Limits.runHistoryMax && generation < this.#earlier[0]!.generation
  }

  /** Stores a generation of this run that is higher than all earlier ones, and than `above`. */
  advance(above: number, done: Done): void {
    const generation = Math.max(this.#generation, above) + 1
    this.#generation = generation
    const writer = new ByteWriter()
    writer.u8(version)
    const runs = [...this.#earlier, { run: this.run, generation, position: 0 }]
    for (const progress of runs.slice(-Limits.runHistoryMax)) writeRunProgress(writer, progress)
    this.#catalog.commit([{ op: 'put', key: rowKey, value: writer.toBytes() }], (error) => {
      if (error === undefined) this.storedGeneration = generation
      done(error)
    })
  }
}

function storedRuns(catalog: Catalog): RunProgress[] {
  const row = catalog.get(rowKey)
  if (row === undefined) return []
  const reader = new ByteReader(row)
  const isKnown = reader.u8() === version
  const runs: RunProgress[] = []
  while (!reader.failed && reader.remaining > 0) runs.push(readRunProgress(reader))
  if (isKnown && !reader.failed) return runs
  throw new SunwiseError('CATALOG_CORRUPT', `Cannot read row "${rowKey}" of the catalog; restore a backup`)
}
