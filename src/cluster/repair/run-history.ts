/**
 * Stores the latest runs of this node, and how far each got. A run is the life of one process.
 * Other members report what they have seen of this node (peer-progress.ts). If that is not in the
 * history, the files were rolled back (rollback-check.ts).
 *
 * The position of a process run is stored by the next process run, which reads it from the logs.
 */
import * as v from 'valibot'
import { Codec } from '../../base/codec.ts'
import { type Infer, list, u32, uint } from '../../base/shape.ts'
import type { Catalog, Done } from '../../env.ts'

/**
 * Number of its own past runs that a node remembers. A member that was down for more restarts
 * than this cannot help the node detect that its disk was rolled back.
 */
export const runHistoryMax = 64

/** How far a node got in one process run. */
export const runProgressShape = v.object({
  /** Random id of the process run, never 0. Runs that start from the same snapshot have different ids. */
  run: u32,
  /** Grows with each start and each vote of the node. */
  generation: uint,
  /** Sum of the positions up to which the node's logs were on stable storage. */
  position: uint,
})
export type RunProgress = Infer<typeof runProgressShape>

export const noRunProgress: RunProgress = { run: 0, generation: 0, position: 0 }

const rowKey = 'runs'
/** The catalog row, oldest run first. */
export const runsCodec = new Codec(2, list(runProgressShape, runHistoryMax))

export class RunHistory {
  readonly #catalog: Catalog
  /** Id of the current process run. */
  readonly run: number
  #earlier: readonly RunProgress[]
  #generation: number
  /**
   * The latest generation of this process run that is durable, or 0. Only this one may be sent:
   * after a crash, a higher one would make intact files look old.
   */
  storedGeneration = 0

  /** @throws CATALOG_CORRUPT */
  constructor(catalog: Catalog, run: number) {
    this.#catalog = catalog
    this.run = run
    this.#earlier = runsCodec.decodeRow(rowKey, catalog.get(rowKey)) ?? []
    this.#generation = this.#earlier.at(-1)?.generation ?? 0
  }

  /** Records the log position at which the previous process run ended. Call it once, before other methods. */
  endPrevious(position: number): void {
    const previous = this.#earlier.at(-1)
    if (previous !== undefined) this.#earlier = this.#earlier.with(-1, { ...previous, position })
  }

  /** Returns whether the files contain everything that another member has seen of this node. */
  includes({ run, generation, position }: RunProgress): boolean {
    // Run 0 means that the member has seen nothing of this node. The current process run cannot
    // have been rolled back, because its process is still alive.
    if (run === 0 || run === this.run) return true
    const known = this.#earlier.find((earlier) => earlier.run === run)
    if (known !== undefined) return generation <= known.generation && position <= known.position
    // A full history drops its oldest runs. A run from before the oldest one that is left is
    // therefore no sign of a rollback.
    return this.#earlier.length === runHistoryMax && generation < this.#earlier[0]!.generation
  }

  /** Stores a generation of this process run that is higher than all earlier ones, and than `above`. */
  advance(above: number, done: Done): void {
    const generation = Math.max(this.#generation, above) + 1
    this.#generation = generation
    // The position is a placeholder, which the next process run replaces in `endPrevious`.
    const runs = [...this.#earlier, { run: this.run, generation, position: 0 }]
    const value = runsCodec.encode(runs.slice(-runHistoryMax))
    this.#catalog.commit([{ op: 'put', key: rowKey, value }], (error) => {
      if (error === undefined) this.storedGeneration = generation
      done(error)
    })
  }
}
