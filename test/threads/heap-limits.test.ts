/** The limits rely on flags of V8, so this test shows when a version of Node ignores them. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { test } from 'node:test'
import { promisify } from 'node:util'

/** Returns the largest young generation of a process whose objects often survive a collection. */
async function youngMiBWith(memoryMiB: number): Promise<number> {
  const script = `
    import { setImmediate } from 'node:timers/promises'
    import { getHeapSpaceStatistics } from 'node:v8'
    import { limitMainHeap } from '${new URL('../../src/threads/heap-limits.ts', import.meta.url)}'
    limitMainHeap(${memoryMiB} * 2 ** 20)
    const inFlight = []
    let most = 0
    for (let turn = 0; turn < 1000; turn++) {
      inFlight[turn % 30] = Array.from({ length: 20 }, () => Array(600).fill(turn))
      await setImmediate()
      const young = getHeapSpaceStatistics().find((space) => space.space_name === 'new_space')
      most = Math.max(most, young.space_used_size)
    }
    console.log(String(most / 2 ** 20))`
  const flags = ['--no-allocation-site-pretenuring', '--input-type=module']
  const { stdout, stderr } = await promisify(execFile)(process.execPath, [...flags, '--eval', script])
  assert.equal(stderr, '')
  return Number(stdout)
}

test('limitMainHeap() lets the young generation grow in proportion to the memory (slow)', async () => {
  const [small, large] = await Promise.all([youngMiBWith(256), youngMiBWith(2048)])
  assert.ok(small > 2 && small < 7 && large > 12, `${small} and ${large} MiB`)
})
