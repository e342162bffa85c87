/** The run `large-node` of the benchmarks, with a quarter of its memory and with smaller values. */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { stripTypeScriptTypes } from 'node:module'
import { join } from 'node:path'
import { test } from 'node:test'
import { residentBytesMax } from '../../../src/threads/memory-plan.ts'
import { buildOnce } from '../../support/built-program.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { TestProcess } from '../../support/test-process.ts'
import type { Peak, Phase } from './memory-plan-peer.ts'

test('A store that is filled, killed, and then loses half of its keys stays within its memory plan (nightly)', {
  timeout: 1_200_000,
}, async (t) => {
  const directory = temporaryDirectory(t)
  // Node's own removal of types would add its memory to that of the store.
  const peer = join(directory, 'peer.mjs')
  writeFileSync(peer, stripTypeScriptTypes(readFileSync(join(import.meta.dirname, 'memory-plan-peer.ts'), 'utf8')))
  const options = { dir: join(directory, 'data'), memoryBytes: 256 * 2 ** 20, shards: 2, durability: 'os' } as const
  const bytesMax = residentBytesMax(options.memoryBytes)
  for (const op of ['put', 'delete'] as const) {
    const phase: Phase = { library: join(buildOnce(), 'index.js'), options, op, keys: 4_000_000 }
    await using child = new TestProcess([process.execPath, peer, JSON.stringify(phase)])
    const line = await child.nextLine()
    assert.ok(line !== undefined, child.stderr)
    const { peakBytes, applicationBytes } = JSON.parse(line) as Peak
    const [store, plan, application] = [peakBytes - applicationBytes, bytesMax, applicationBytes].map((bytes) =>
      Math.round(bytes / 1e6),
    )
    const text = `${op}: ${store} of ${plan} MB resident, beside ${application} MB of the application's heap`
    t.diagnostic(text)
    assert.ok(peakBytes - applicationBytes <= bytesMax, text)
  }
})
