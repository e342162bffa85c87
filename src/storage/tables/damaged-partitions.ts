/**
 * Partitions with replicas on other nodes that lost data on this one: through damaged tables, a
 * lost disk, or a disk restored from an older copy. Comparing such a partition with other replicas
 * skips its damaged blocks. This is safe because the partition's clock was reset first. Nothing
 * counts as known here, so missing data never looks deleted. Everyone else still gets
 * TABLE_CORRUPT.
 *
 *   found      a table is damaged, or a pass over the partition skipped new damage, or the node may
 *              lack data that it had (replication/repair/lost-partitions.ts)
 *   reset      the clock is emptied, and writes go on under another actor. The partition attests
 *              nothing and answers reads only for repair.
 *   learning   until the first full pass over the partition ends, skipped damage is recorded
 *   resynced   a complete exchange with every other replica has run since the reset. Reads are
 *              answered again.
 *   given up   reads also skip the damage. So does the merge that replaces the damaged tables.
 *   whole      the catalog lists no more damage of the partition
 *
 * Later damage may hide writes that the clock covers by then, so it resets the clock again before
 * the next comparison. The catalog lists damage until the merge is done, and other losses until the
 * data is back. After a restart, all of this therefore starts over.
 *
 * Why damaged blocks may be given up: the whole partition was compared while nothing in it counted
 * as known. A key whose newest record was damaged was missing here, or showed an older record. So
 * everything that another replica had was copied here. What others had replaced was replaced here
 * too, by a record in memory, which hides all tables. If an exchange found both sides equal without
 * the damaged block, nothing in that block is needed. A recorded block counts as damaged even if it
 * becomes readable again, since its content was never compared.
 */
import { SunwiseError } from '../../base/errors.ts'
import { plantedBug } from '../../base/planted-bug.ts'

type Damaged = {
  readonly blocks: Set<string>
  isLearning: boolean
  isResyncing: boolean
  generation: number
  /** The partition had data before its clock was reset. */
  readonly isTouched: boolean
  /** A damaged table may have data of the partition. */
  readonly isDamaged: boolean
}

export type DamagedPartitionsOptions = {
  /** Whether the partition's clock covers any write. */
  readonly isTouched: (partition: number) => boolean
  /** Empties the partition's clock. Returns false if the partition has no other replicas. */
  readonly reset: (partition: number) => boolean
  readonly setResyncing: (partition: number, isResyncing: boolean) => void
  /** Tells readers to leave damaged blocks to the owner, which skips them. */
  readonly setGivenUp: (partition: number, isGivenUp: boolean) => void
  /** Returns a number above 0 that it has not returned before. */
  readonly nextGeneration: () => number
}

export class DamagedPartitions {
  readonly #options: DamagedPartitionsOptions
  readonly #damaged = new Map<number, Damaged>()

  constructor(options: DamagedPartitionsOptions) {
    this.#options = options
  }

  has(partition: number): boolean {
    return this.#damaged.has(partition)
  }

  /** Returns the generation of the reset after which a partition is being repaired, or 0. */
  generationOf(partition: number): number {
    const damaged = this.#damaged.get(partition)
    return damaged?.isResyncing === true ? damaged.generation : 0
  }

  /** Whether the partition had data before its clock was reset. */
  wasTouched(partition: number): boolean {
    return this.#damaged.get(partition)?.isTouched ?? false
  }

  isDamaged(partition: number): boolean {
    return this.#damaged.get(partition)?.isDamaged ?? false
  }

  /**
   * Notes that a partition lost data, to table damage or otherwise. Returns true if its clock was
   * reset.
   */
  found(partition: number, isDamaged = true): boolean {
    const { reset, setResyncing, setGivenUp, nextGeneration } = this.#options
    const before = this.#damaged.get(partition)
    const isTouched = this.#options.isTouched(partition) || before?.isTouched === true
    if (!reset(partition)) return false
    this.#damaged.set(partition, {
      blocks: before?.blocks ?? new Set(),
      isLearning: true,
      isResyncing: true,
      generation: nextGeneration(),
      isTouched,
      isDamaged: isDamaged || before?.isDamaged === true,
    })
    setResyncing(partition, true)
    setGivenUp(partition, false)
    return true
  }

  /**
   * Skips a damaged block.
   * @throws TABLE_CORRUPT if the block may hide writes that the clock covers. The clock is then
   * reset.
   */
  readonly passOver = (partition: number, tableIdLow: number, block: number): void => {
    const damaged = this.#damaged.get(partition)
    const name = blockName(tableIdLow, block)
    BUG: if (plantedBug === 'ignores further damage') damaged?.blocks.add(name)
    if (damaged?.blocks.has(name) === true) return
    if (damaged?.isLearning === true) {
      damaged.blocks.add(name)
      return
    }
    this.found(partition)
    const message = `Partition ${partition} has lost data to damage since it was last compared: what it has is compared anew`
    throw new SunwiseError('TABLE_CORRUPT', message)
  }

  /** Notes the end of a pass over the whole partition. */
  lookedAt(partition: number): void {
    const damaged = this.#damaged.get(partition)
    if (damaged !== undefined) damaged.isLearning = false
  }

  /**
   * Returns the damaged blocks that are no longer needed, as named by `blockName`. Returns
   * undefined if data in them may still be needed.
   */
  givenUp(partition: number): ReadonlySet<string> | undefined {
    const damaged = this.#damaged.get(partition)
    BUG: if (plantedBug === 'forgets damage before the resync' && damaged?.isLearning === false) return damaged.blocks
    return damaged === undefined || damaged.isResyncing || damaged.isLearning ? undefined : damaged.blocks
  }

  /**
   * Forgets the damage of all other partitions, except those still being repaired. Returns the
   * partitions that it forgot.
   */
  keepOnly(partitions: ReadonlySet<number>): number[] {
    const whole = [...this.#damaged.keys()].filter(
      (partition) => !partitions.has(partition) && this.givenUp(partition) !== undefined,
    )
    for (const partition of whole) {
      this.#damaged.delete(partition)
      this.#options.setGivenUp(partition, false)
    }
    return whole
  }

  /**
   * Gives up the damaged data of a partition that other nodes hold instead of this one. A pass over
   * the partition must follow, to record its damage.
   */
  giveUp(partition: number): void {
    const blocks = this.#damaged.get(partition)?.blocks ?? new Set()
    const given = { isLearning: true, isResyncing: false, generation: 0, isTouched: false, isDamaged: true }
    this.#damaged.set(partition, { blocks, ...given })
    this.#options.setGivenUp(partition, true)
  }

  /**
   * No other node has data of the partition any more. What is readable here is all there is, and
   * the damage stays an error.
   */
  leftAlone(partition: number): void {
    if (!this.#damaged.delete(partition)) return
    this.#options.setResyncing(partition, false)
    this.#options.setGivenUp(partition, false)
  }

  /**
   * Notes that everything other replicas have was copied here since the reset of this generation.
   */
  resynced(partition: number, generation: number): void {
    const damaged = this.#damaged.get(partition)
    if (damaged === undefined || damaged.generation !== generation) return
    damaged.isResyncing = false
    this.#options.setGivenUp(partition, true)
    this.#options.setResyncing(partition, false)
  }
}

/** Returns the name of a table's block. Block -1 is the whole table. */
export function blockName(tableIdLow: number, block: number): string {
  return `${tableIdLow | 0} ${block}`
}
