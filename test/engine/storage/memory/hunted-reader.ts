/** Creates the reader that a hunt tests, with delays at its race windows or with a deliberate bug. */
import assert from 'node:assert/strict'
import { MemtableReader } from '../../../../src/engine/storage/memory/memtable-reader.ts'
import type { ShardMemory } from '../../../../src/engine/storage/shard-memory.ts'
import { type Patch, patchOnLoad, urlOf } from '../../../bugs/patch.ts'

/** A delay is a number of spins. 200 spins take about a microsecond. */
export type ReaderFaults = {
  /** A deliberate bug in the reader. */
  readonly bug?: { readonly name: string; readonly patch: Patch }
  /** Delay between finding a chunk in the directory and reading it. */
  readonly chunkSpins?: number
  /** Delay before each load of a segment's generation. */
  readonly generationSpins?: number
}

export const widenedRaces: ReaderFaults = { chunkSpins: 200, generationSpins: 200 }
/** A split takes longer than a read, so the reader must wait until the split is over. */
export const slowerThanSplits: ReaderFaults = { chunkSpins: 10_000 }

const file = 'src/engine/storage/memory/memtable-reader.ts'
export const brokenReaders = {
  generation: {
    bug: {
      name: 'does not check the generation after its copy',
      patch: { file, find: '#isUnchanged(partition: number): boolean {', replace: '$& this.#segment = -1;' },
    },
  },
  structure: {
    bug: {
      name: 'does not check the structure version after its probe',
      patch: {
        file,
        find: '#isUnchanged(partition: number): boolean {',
        replace: '$& this.#structureVersion = this.#partitions[partition * 4];',
      },
    },
    ...slowerThanSplits,
  },
  entry: {
    bug: {
      name: 'does not read the entry again after the generation',
      patch: { file, find: 'if (this.#load(view, entryWord) !==', replace: 'address = view[entryWord]; $&' },
    },
    ...widenedRaces,
  },
} as const satisfies Record<string, ReaderFaults>

const { load } = Atomics
const spinWord = new Int32Array(new SharedArrayBuffer(4))

/** Returns the class of the reader, with the bug if there is one. Call this once per thread. */
export async function loadReader({ bug }: ReaderFaults): Promise<typeof MemtableReader> {
  if (bug === undefined) return MemtableReader
  patchOnLoad(bug.patch)
  // The correct module is loaded already. The query makes Node load the file again.
  return (await import(`${urlOf(bug.patch)}?patched`)).MemtableReader
}

export class HuntedReader {
  readonly reader: MemtableReader
  /** The delays that were requested and have not happened yet. */
  readonly #unused = new Set<string>()

  /** Changes `Atomics` for the whole thread. */
  constructor(Reader: typeof MemtableReader, memory: ShardMemory, { chunkSpins, generationSpins }: ReaderFaults) {
    if (generationSpins !== undefined) delayLoads(memory.arena.generations, this.#delay('generation', generationSpins))
    const { index } = memory
    const chunks = chunkSpins === undefined ? index.chunks : delayViews(index.chunks, this.#delay('chunk', chunkSpins))
    this.reader = new Reader({ ...memory, index: { ...index, chunks } }, process.arch === 'arm64')
  }

  /** Fails if the reader never met one of the delays. Call this after it has found keys. */
  assertDelayed(): void {
    assert.deepEqual([...this.#unused], [], 'The reader passes the places where it is delayed')
  }

  #delay(name: string, spins: number): () => void {
    this.#unused.add(name)
    return () => {
      this.#unused.delete(name)
      for (let spin = spins; spin > 0; spin--) load(spinWord, 0)
    }
  }
}

function delayLoads(buffer: SharedArrayBuffer, delay: () => void): void {
  Atomics.load = ((view: Int32Array, word: number): number => {
    if (view.buffer === buffer) delay()
    return load(view, word)
  }) as typeof Atomics.load
}

/** The reader maps the slabs to views. Each access to one of these views is delayed. */
function delayViews(slabs: readonly SharedArrayBuffer[], delay: () => void): readonly SharedArrayBuffer[] {
  const map = <View>(viewOf: (slab: SharedArrayBuffer) => View): View[] =>
    new Proxy(slabs.map(viewOf), {
      get: (views, index) => {
        delay()
        return Reflect.get(views, index)
      },
    })
  return Object.assign([...slabs], { map })
}
