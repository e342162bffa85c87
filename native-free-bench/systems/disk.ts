/** The disk itself: the least work that any store must do to write or read records. */
import { closeSync, fdatasyncSync, fsyncSync, openSync, read, writeSync } from 'node:fs'
import { join } from 'node:path'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import type { Measurement, Settings, System } from '../harness/case.ts'
import { closedLoop, measureReads } from '../load/calls.ts'
import { defaultValueBytes, keyBytes } from '../load/dataset.ts'
import type { RandomReadOptions } from './library-options.ts'

const fileBytes = 16 * 2 ** 20
const pageBytes = 4096

/** Appends records to a preallocated file, with one write and one fdatasync per record. */
export function append({ directory, roundMs }: Settings): System {
  const file = openSync(join(directory, `append-${process.pid}`), 'w')
  writeSync(file, Buffer.alloc(fileBytes))
  fsyncSync(file)
  const record = Buffer.alloc(keyBytes + defaultValueBytes, 7)
  let offset = 0
  const commit = (): void => {
    if (offset + record.length > fileBytes) offset = 0
    offset += writeSync(file, record, 0, record.length, offset)
    fdatasyncSync(file)
  }
  const run = async (): Promise<Measurement> => ({
    value: (await closedLoop({ durationMs: roundMs }, 1, commit)).perSecond,
  })
  return { run, close: () => closeSync(file) }
}

/** Reads random pages of a file as large as the data. The reads use Node's thread pool. */
export function randomRead({ directory, keys, valueBytes, reads, inFlight }: RandomReadOptions): System {
  const file = openSync(join(directory, `read-${process.pid}`), 'w+')
  const random = new SeededRandom('pages')
  const chunk = Buffer.alloc(2 ** 20)
  random.fill(chunk)
  let bytes = 0
  while (bytes < keys * valueBytes) bytes += writeSync(file, chunk)
  fsyncSync(file)
  const nextOffset = (): number => random.below(Math.floor(bytes / pageBytes)) * pageBytes
  const readOnPool = (): Promise<void> =>
    new Promise((resolve, reject) => {
      read(file, chunk, 0, pageBytes, nextOffset(), (error) => (error === null ? resolve() : reject(error)))
    })
  return {
    run: () => measureReads(reads, inFlight, readOnPool),
    close: () => closeSync(file),
  }
}
