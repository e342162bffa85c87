/** Helpers for the tests of the simulated disk. */
import assert from 'node:assert/strict'
import { SunwiseError } from '../../src/base/errors.ts'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import type { DiskFile } from '../../src/env.ts'
import { textOf, toBytes } from '../support/bytes.ts'
import { SimCrash, SimDisk, type SimDiskOptions, sectorBytes } from './sim-disk.ts'

export const fail = (): never => assert.fail('The callback must not run')

export function write(file: DiskFile, text: string, at = 0): void {
  file.writeNow(toBytes(text), 0, text.length, at)
}

/** Returns the error code of an operation on a disk with immediate callbacks. */
export function resultOf(start: (done: (error: SunwiseError | undefined) => void) => void): string | undefined {
  const results: (string | undefined)[] = []
  start((error) => results.push(error?.code))
  assert.equal(results.length, 1)
  return results[0]
}

export function codeOf(run: () => void): string {
  try {
    run()
  } catch (error) {
    if (error instanceof SunwiseError) return error.code
    if (error instanceof SimCrash) return 'SimCrash'
    throw error
  }
  return 'done'
}

/** Returns a disk with one durable file `a` with this content. */
export function diskWith(text: string, options: SimDiskOptions = {}): { disk: SimDisk; file: DiskFile } {
  const disk = new SimDisk(options)
  const file = disk.createNow('a')
  write(file, text)
  assert.equal(
    resultOf((done) => file.sync(done)),
    undefined,
  )
  assert.equal(
    resultOf((done) => disk.syncDirectory('', done)),
    undefined,
  )
  return { disk, file }
}

/** Crashes the disk with many seeds. Returns all resulting contents of `path`, with `-` for a missing file. */
export function fatesOf(prepare: () => SimDisk, path: string, seeds = 200): Set<string> {
  const fates = new Set<string>()
  for (let seed = 0; seed < seeds; seed++) {
    const disk = prepare()
    disk.crash(new SeededRandom(seed))
    fates.add(disk.paths().includes(path) ? textOf(disk.contentsOf(path)) : '-')
  }
  return fates
}

export const sectors = (...letters: string[]): string => letters.map((letter) => letter.repeat(sectorBytes)).join('')
