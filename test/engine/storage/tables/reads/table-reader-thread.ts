/**
 * A thread that looks up keys while tables are replaced. Every table has every key, so each lookup
 * must succeed and return the value of one of the tables.
 */
import { parentPort, workerData } from 'node:worker_threads'
import { decodeRecord } from '../../../../../src/engine/storage/record.ts'
import { Seek, TableFinder } from '../../../../../src/engine/storage/tables/reads/table-finder.ts'
import type { TableMemory } from '../../../../../src/engine/storage/tables/reads/table-view.ts'
import { HostDisk } from '../../../../../src/os/disk/disk.ts'
import { nativeCrc32 } from '../../../../../src/os/native-codecs.ts'

export const partitionOfTables = 5
export const keysOfTable: readonly Uint8Array[] = Array.from({ length: 200 }, (_, index) =>
  Buffer.from(`key ${String(index).padStart(4, '0')}`),
)

export type ReaderThreadInit = {
  readonly memory: TableMemory
  readonly reader: number
  /** An Int32Array. Element 0 stops all threads when set to 1. Element N counts the lookups of reader N. */
  readonly stop: SharedArrayBuffer
  readonly tables: number
}

export type ReaderReport = { readonly finds: number; readonly wrong: readonly string[] }

function read({ memory, reader, stop, tables }: ReaderThreadInit): ReaderReport {
  const finder = new TableFinder({ disk: new HostDisk('/'), memory, crc32: nativeCrc32, codec: undefined, reader })
  const stopped = new Int32Array(stop)
  const wrong: string[] = []
  let finds = 0
  while (Atomics.load(stopped, 0) === 0 && wrong.length < 5) {
    const key = keysOfTable[finds++ % keysOfTable.length]!
    Atomics.store(stopped, reader, finds)
    try {
      const result = finder.seek(partitionOfTables, 1, key, 0, key.length)
      // The writer lost its CPU during a change. A real reader then queries the shard thread.
      if (result === Seek.changing) finds--
      else if (result !== Seek.found) wrong.push(`${key} is not found`)
      else {
        const { value } = decodeRecord(finder.u8, finder.i32, finder.at).versions[0]!
        if (value.length !== 50 || value[0]! >= tables || value.some((byte) => byte !== value[0])) {
          wrong.push(`${key} holds ${value}`)
        }
      }
    } catch (error) {
      wrong.push(String(error))
    }
  }
  return { finds, wrong }
}

if (parentPort !== null && (workerData as ReaderThreadInit | null)?.memory !== undefined) {
  parentPort.postMessage(read(workerData as ReaderThreadInit))
}
