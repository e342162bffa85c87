/** The npm package classic-level (LevelDB). By default it does not sync its writes. */
import { mkdtempSync } from 'node:fs'
import { join } from 'node:path'
import { ClassicLevel } from 'classic-level'
import type { System } from '../harness/case.ts'
import { closedLoop } from '../load/calls.ts'
import { Dataset, keyBuffer } from '../load/dataset.ts'
import type { BatchOptions } from './library-options.ts'

export async function batchPut({ directory, keys, roundMs, batchSize }: BatchOptions): Promise<System> {
  const database = new ClassicLevel<Buffer, Buffer>(mkdtempSync(join(directory, 'level-')), {
    keyEncoding: 'buffer',
    valueEncoding: 'buffer',
    compression: false,
  })
  await database.open()
  const data = new Dataset(keys)
  const putAll = (indexes: readonly number[]): Promise<void> =>
    database.batch(indexes.map((index) => ({ type: 'put', key: keyBuffer(index), value: data.value(index) })))
  for (const indexes of data.batches(batchSize)) await putAll(indexes)
  const write = (): Promise<void> => putAll(Array.from({ length: batchSize }, () => data.nextIndex()))
  return {
    run: async () => ({ value: batchSize * (await closedLoop({ durationMs: roundMs }, 1, write)).perSecond }),
    close: () => database.close(),
  }
}
