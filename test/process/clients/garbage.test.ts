/**
 * Limits the bytes that a pipelined request allocates in all threads of all nodes, including
 * buffers and background work. `node native-free-bench/tools/profile.ts LOAD` shows which functions
 * allocate them.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withBuild } from '../../../native-free-bench/harness/build.ts'
import { withDataDirectory } from '../../../native-free-bench/harness/data-directory.ts'
import { countedLoads } from '../../../native-free-bench/systems/counted-loads.ts'
import { CountedServers, garbage } from '../../../native-free-bench/systems/counted-servers.ts'
import { buildOnce } from '../../support/built-program.ts'

const limits = [
  { load: 'set', request: 'Redis SET on one node', bytesMax: 1000 },
  { load: 'get', request: 'read on three nodes', bytesMax: 1000 },
  { load: 'put', request: 'write on three nodes', bytesMax: 4000 },
  { load: 'strong-put', request: 'strong write on three nodes', bytesMax: 4000 },
]
const roundMs = 1000
const roundsMax = 100

async function leastGarbage(directory: string, load: string, bytesMax: number): Promise<number> {
  const servers = await CountedServers.start(countedLoads[load]!, { directory, roundMs, isSmoke: true })
  try {
    // Code allocates more until V8 has optimized it, so the load continues until a round keeps the limit.
    let leastBytes = Number.POSITIVE_INFINITY
    for (let round = 0; round < roundsMax && leastBytes > bytesMax; round++)
      leastBytes = Math.min(leastBytes, (await servers.count(roundMs))[garbage]!)
    return leastBytes
  } finally {
    await servers.close()
  }
}

for (const { load, request, bytesMax } of limits) {
  test(`A pipelined ${request} allocates at most ${bytesMax} bytes (nightly)`, async (t) => {
    const bytes = await withBuild(buildOnce(), () =>
      withDataDirectory((directory) => leastGarbage(directory, load, bytesMax)),
    )
    t.diagnostic(`${Math.round(bytes)} bytes per request`)
    assert.ok(bytes > 0 && bytes <= bytesMax)
  })
}
