/**
 * Fails each file system call once. A short server run (start, writes over several log segments,
 * deletes, stop) counts the calls. It is then repeated with the n-th call failing, for each n. The
 * process must not end without an error message. No acknowledged write may be lost, neither before
 * nor after a restart.
 *
 * By default, a few random n are tested. With SUNWISE_TEST_SCALE of 20 or more, all are.
 */
import assert from 'node:assert/strict'
import { cpSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import type { ProcessExit } from '../../support/test-process.ts'
import { Witness } from '../../support/witness.ts'
import { scale, seed } from '../../tier.ts'
import { faultEnvironment } from '../faults.ts'
import { readBack, recordResponse } from '../load.ts'
import { pathOf, ServerProcess } from '../server-process.ts'

const runsOfScenario = Math.ceil(3 * scale)
const allFrom = 20

const root = temporaryDirectory()

type Scenario = {
  readonly name: string
  readonly flags: readonly string[]
  /** Directory to start from; a fresh one if undefined. */
  readonly from: string | undefined
  /** What `from` holds. */
  readonly witness: Witness
}

/** Writes over three log segments. Stops early if the server has ended. */
async function work(server: ServerProcess, witness: Witness): Promise<void> {
  const refusals = new Map<string, number>()
  const write = async (key: string, value: string | undefined, query = ''): Promise<void> => {
    if (server.isGone) return
    try {
      const response = await server.request(value === undefined ? 'DELETE' : 'PUT', pathOf(key) + query, value)
      recordResponse(witness, key, value, response, refusals)
    } catch {
      witness.unknown(key, value)
    }
  }
  for (let round = 0; round < 6; round++) {
    const writes: Promise<void>[] = []
    for (let key = 0; key < 8; key++) {
      const value = round % 3 === 2 && key < 3 ? undefined : `round ${round} of key ${key}`
      writes.push(write(`key ${key}`, value, key % 2 === 0 ? '' : '?durability=os'))
    }
    for (let key = 0; key < 4; key++) writes.push(write(`large ${key}`, `${round} `.padEnd(900_000, 'x')))
    await Promise.all(writes)
  }
}

/** Checks that the process exited with 0 or reported an error code. A signal must not end it. */
function checkEnding(ending: ProcessExit, what: string): void {
  assert.equal(ending.signal, null, `${what}: ended by ${ending.signal}: ${ending.stderr}`)
  if (ending.code === 0) return
  const failure = /^\{.*"code":"([A-Z_]+)".*\}$/m.exec(ending.stderr)?.[1]
  assert.ok(failure !== undefined, `${what}: ended with ${ending.code} and no coded message: ${ending.stderr}`)
  assert.notEqual(failure, 'INTERNAL', `${what}: ${ending.stderr}`)
}

/**
 * Reads all keys back. The fault may come only now, and end a shard or the process. If that was the
 * only problem, waits for the shard and reads again.
 */
async function readBackAroundFault(server: ServerProcess, witness: Witness): Promise<string[]> {
  const wrong = await readBack(server, witness).catch(() => undefined)
  if (wrong !== undefined) {
    const metRestart = wrong.length > 0 && wrong.every((problem) => problem.includes('"SHARD_UNAVAILABLE"'))
    if (!metRestart) return wrong
  }
  await server.untilServing()
  return server.isGone ? [] : await readBack(server, witness)
}

async function runWithFault(scenario: Scenario, nth: number, code: string): Promise<string> {
  const what = `${scenario.name}, call ${nth} failing with ${code} (seed ${seed})`
  const data = join(root, 'data')
  rmSync(data, { recursive: true, force: true })
  if (scenario.from !== undefined) cpSync(scenario.from, data, { recursive: true })
  const witness = scenario.witness.copy()
  const env = faultEnvironment({ data, failNth: nth, code })
  await using server = new ServerProcess(data, { flags: scenario.flags, env })
  if (await server.isReady()) {
    await work(server, witness)
    if (!server.isGone) await server.untilServing()
    if (!server.isGone) {
      const wrong = await readBackAroundFault(server, witness)
      assert.deepEqual(wrong, [], `${what}, still running: ${server.stderr}`)
    }
    server.signal('SIGTERM')
  }
  const ending = await server.end()
  checkEnding(ending, what)
  await using again = await ServerProcess.start(data, { flags: scenario.flags }).catch((error: unknown) =>
    assert.fail(`${what}: ${String(error)}; it had said: ${ending.stderr}`),
  )
  assert.deepEqual(await readBack(again, witness), [], `${what}: ${ending.stderr}`)
  assert.equal((await again.request('PUT', pathOf('afterwards'), 'value')).status, 204, what)
  return /fault hook: (\w+ of \S+ fails)/.exec(ending.stderr)?.[1] ?? 'not reached'
}

async function callsOf(scenario: Scenario): Promise<number> {
  const data = join(root, 'count')
  rmSync(data, { recursive: true, force: true })
  if (scenario.from !== undefined) cpSync(scenario.from, data, { recursive: true })
  await using server = await ServerProcess.start(data, { flags: scenario.flags, env: faultEnvironment({ data }) })
  const witness = scenario.witness.copy()
  await work(server, witness)
  const ending = await server.stop()
  assert.equal(ending.code, 0, ending.stderr)
  return Number(/fault hook: (\d+) calls/.exec(ending.stderr)?.[1])
}

/** Creates a directory with the data of one shard, for scenarios that start with data. */
async function prepared(): Promise<{ readonly from: string; readonly witness: Witness }> {
  const from = join(root, 'prepared')
  const witness = new Witness()
  await using server = await ServerProcess.start(from, { flags: ['--shards', '1', '--memory', '68mb'] })
  await work(server, witness)
  assert.equal((await server.stop()).code, 0)
  return { from, witness }
}

test('One failed file system call loses no acknowledged write and never ends the server silently (nightly)', {
  timeout: 240_000 * scale,
}, async (context) => {
  const random = new SeededRandom(seed)
  const { from, witness } = await prepared()
  const scenarios: Scenario[] = [
    {
      name: 'A first start',
      flags: ['--shards', '1', '--memory', '68mb'],
      from: undefined,
      witness: new Witness(),
    },
    { name: 'A start with another number of shards', flags: ['--shards', '2', '--memory', '160mb'], from, witness },
  ]
  const sites = new Map<string, number>()
  for (const scenario of scenarios) {
    const calls = await callsOf(scenario)
    assert.ok(calls > 30, `Only ${calls} calls were counted`)
    const all = Array.from({ length: calls }, (_, index) => index + 1)
    const chosen = scale >= allFrom ? all : random.shuffle(all).slice(0, runsOfScenario)
    for (const [index, nth] of chosen.entries()) {
      const site = await runWithFault(scenario, nth, index % 2 === 0 ? 'EIO' : 'ENOSPC')
      sites.set(site, (sites.get(site) ?? 0) + 1)
    }
  }
  context.diagnostic(`seed ${seed}: ${JSON.stringify(Object.fromEntries(sites))}`)
})
