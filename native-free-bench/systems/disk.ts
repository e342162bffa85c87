/** The disk itself: the least work that any store must do to make records durable. */
import { closeSync, fdatasyncSync, fsyncSync, openSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import type { Measurement, System } from '../harness/case.ts'
import { closedLoop } from '../load/calls.ts'
import { defaultValueBytes, keyBytes } from '../load/dataset.ts'

type Options = { readonly directory: string; readonly roundMs: number; readonly recordsPerSync: number }

const fileBytes = 16 * 2 ** 20

/** Appends records to a preallocated file, with one write and one fdatasync per group. */
export function append({ directory, roundMs, recordsPerSync }: Options): System {
  const file = openSync(join(directory, `append-${process.pid}`), 'w')
  writeSync(file, Buffer.alloc(fileBytes))
  fsyncSync(file)
  const group = Buffer.alloc(recordsPerSync * (keyBytes + defaultValueBytes), 7)
  let offset = 0
  const commit = (): void => {
    if (offset + group.length > fileBytes) offset = 0
    offset += writeSync(file, group, 0, group.length, offset)
    fdatasyncSync(file)
  }
  const run = async (): Promise<Measurement> => ({
    value: recordsPerSync * (await closedLoop({ durationMs: roundMs }, 1, commit)).perSecond,
  })
  return { run, close: () => closeSync(file) }
}
