/** Runs the microbenchmarks from their sources. smoke.test.ts runs their build. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { microKeys } from '../../native-free-bench/cases/micro.ts'
import { repeatSync } from '../../native-free-bench/load/calls.ts'
import * as paths from '../../native-free-bench/systems/hot-paths.ts'
import { type HotPath, systemOf } from '../../native-free-bench/systems/micro.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'

const sizes = { keys: microKeys, roundMs: 1 }

test('Each microbenchmark gets right results, and measures a time (slow)', async (t) => {
  for (const path of Object.keys(paths) as HotPath[]) {
    const { value } = await systemOf(paths, { ...sizes, path, directory: temporaryDirectory(t) }).run()
    assert.ok(value > 0 && Number.isFinite(value), path)
  }
})

test('A microbenchmark fails if a call has a wrong result', () => {
  let calls = 0
  const system = systemOf({ ...paths, ring: () => () => ++calls !== 500 }, { ...sizes, path: 'ring', directory: '' })
  assert.throws(system.run, /ring had a wrong result/)
})

test('repeatSync() counts every call, and divides by the time that they took', () => {
  let made = 0
  const startMs = performance.now()
  const { calls, perSecond } = repeatSync(5, () => void made++)
  const tookMs = (1000 * calls) / perSecond
  assert.equal(calls, made)
  assert.ok(tookMs > 4.99 && tookMs <= performance.now() - startMs, `${tookMs} ms`)
})
