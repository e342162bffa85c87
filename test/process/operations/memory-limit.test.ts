/**
 * With default settings, a node stays below the memory limit of its container while it stores twice
 * that much data. The processes only believe in the limit, so that the test needs no privileges and
 * can report a peak above it.
 */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { peakResidentBytes } from '../../../native-free-bench/harness/machine.ts'
import { connect } from '../../../src/client/connect.ts'
import { ConfigDefaults } from '../../../src/config.ts'
import type { Store } from '../../../src/index.ts'
import { leastLimitBytes, type MemoryUse } from '../../../src/node/memory-limit.ts'
import { buildOnce, builtProgram } from '../../support/built-program.ts'
import { lacksFile } from '../../support/facilities.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { TestProcess } from '../../support/test-process.ts'
import { patient } from '../../support/wait.ts'
import { foundCluster } from '../found-cluster.ts'
import { ServerProcess } from '../server-process.ts'

const MiB = 2 ** 20
const options = { timeout: 900_000, skip: lacksFile('/proc/self/status') }

/** Returns the options for a container without a CPU limit on a host of 16 cores. */
function containerOf(limitMiB: number) {
  const code = `
    import os from "node:os"
    import { syncBuiltinESMExports } from "node:module"
    process.constrainedMemory = () => ${limitMiB * MiB}
    os.availableParallelism = () => 16
    syncBuiltinESMExports()`
  const env = { NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(code)}` }
  return { env, program: builtProgram(), hasDefaultMemory: true }
}

/** Writes values of 4 KB, and reads every tenth batch back. An application runs its source text. */
async function fill(store: Pick<Store, 'batch' | 'getMany'>, bytes: number): Promise<void> {
  const value = randomBytes(4000)
  const batches = Array.from({ length: Math.ceil(bytes / value.length / 100) }, (_, batch) => batch)
  const keysOf = (batch: number): string[] => Array.from({ length: 100 }, (_, index) => `${batch}-${index}`)
  const unwritten = batches.values()
  const write = async (): Promise<void> => {
    for (const batch of unwritten) {
      const puts = keysOf(batch).map((key) => ({ op: 'put', key, value }) as const)
      await store.batch(puts, patient)
    }
  }
  await Promise.all(Array.from({ length: 8 }, write))
  for (const batch of batches.filter((each) => each % 10 === 0))
    for (const entry of await store.getMany(keysOf(batch), patient)) assert.ok(value.equals(entry!.value))
}

function assertBelow(t: TestContext, peakBytes: number, limitMiB: number): void {
  const text = `a peak of ${Math.round(peakBytes / MiB)} of ${limitMiB} MiB`
  t.diagnostic(text)
  assert.ok(peakBytes > 0 && peakBytes < limitMiB * MiB, text)
}

async function assertServersFit(t: TestContext, servers: readonly ServerProcess[], limitMiB: number): Promise<void> {
  await using store = await connect(servers[0]!.ready.http)
  await fill(store, 2 * limitMiB * MiB)
  for (const { pid, stderr } of servers) {
    assertBelow(t, peakResidentBytes(pid), limitMiB)
    assert.doesNotMatch(stderr, /may kill the node/)
  }
}

const leastMiB = (use: MemoryUse): number => Math.ceil(leastLimitBytes({ ...ConfigDefaults, shards: 1 }, use) / MiB)

for (const limitMiB of [leastMiB({}), 512, 1024]) {
  test(`A server stays below a limit of ${limitMiB} MiB (nightly)`, options, async (t) => {
    await using server = await ServerProcess.start(temporaryDirectory(t), containerOf(limitMiB))
    await assertServersFit(t, [server], limitMiB)
  })
}

for (const limitMiB of [leastMiB({ isEmbedded: true }), 512, 1024]) {
  test(`An embedded store stays below a limit of ${limitMiB} MiB (nightly)`, options, async (t) => {
    const code = `
      import assert from 'node:assert/strict'
      import { randomBytes } from 'node:crypto'
      import { open } from ${JSON.stringify(join(buildOnce(), 'index.js'))}
      const patient = ${JSON.stringify(patient)}
      const store = await open(${JSON.stringify(temporaryDirectory(t))})
      await (${fill})(store, ${2 * limitMiB * MiB})
      await store.close()
      process.stdout.write(String(1024 * process.resourceUsage().maxRSS))`
    const { env } = containerOf(limitMiB)
    await using application = new TestProcess([process.execPath, '--input-type=module', '-e', code], { env })
    assert.equal((await application.exited).code, 0, application.stderr)
    assertBelow(t, Number(application.stdout), limitMiB)
  })
}

const memberLimitMiBMin = leastMiB({ isMember: true })

for (const limitMiB of [memberLimitMiBMin, 1024]) {
  test(`Three members each stay below a limit of ${limitMiB} MiB (nightly)`, options, async (t) => {
    await using held = new AsyncDisposableStack()
    const founders = [1, 2, 3].map(() => ({ directory: temporaryDirectory(t), ...containerOf(limitMiB) }))
    await assertServersFit(t, await foundCluster(held, founders), limitMiB)
  })
}

test('A member refuses a limit of 512 MiB, and names the least one (slow)', async (t) => {
  await using server = new ServerProcess(temporaryDirectory(t), {
    ...containerOf(512),
    flags: ['--peer', '127.0.0.1:0'],
  })
  assert.equal(await server.isReady(), false)
  assert.match((await server.exited).stderr, new RegExp(`a limit of at least ${memberLimitMiBMin}mb`))
})

test('A server warns if the plan of its settings exceeds the limit (slow)', async (t) => {
  const flags = ['--memory', '409mb']
  await using server = await ServerProcess.start(temporaryDirectory(t), { ...containerOf(512), flags })
  await server.kill()
  assert.match(server.stderr, /more than the 512mb.*may kill the node, so use at most --memory \d+mb/)
})
