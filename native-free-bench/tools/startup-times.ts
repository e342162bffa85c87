/**
 * Measures how long a new user waits for the first correct response, and how fast a new cluster is.
 *
 *     node native-free-bench/tools/startup-times.ts [NAME ...] [--rounds N]
 *
 * Every round runs the built package in new processes, on an empty data directory.
 */
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { parseArgs } from 'node:util'
import { withDataDirectory } from '../harness/data-directory.ts'
import { root } from '../harness/machine.ts'
import { median } from '../harness/statistics.ts'
import { Dataset } from '../load/dataset.ts'
import { httpGets, httpPuts } from '../load/http-requests.ts'
import { sendLoad } from '../load/socket-load.ts'
import { waitUntilOk } from '../systems/processes.ts'

const program = join(root, 'dist', 'main.js')

/** Results of one round, by name and unit. */
type Figures = Readonly<Record<string, number>>

/** Runs a command until `use` has ended. `use` gets the first line of its output. */
async function whileRunning(command: readonly string[], use: (line: string) => Promise<Figures>): Promise<Figures> {
  const child = spawn(command[0]!, command.slice(1), { cwd: root, stdio: ['ignore', 'pipe', 'ignore'] })
  const closed = once(child, 'close')
  try {
    for await (const line of createInterface(child.stdout)) return await use(line)
    throw new Error(`${command.join(' ')} ended without output`)
  } finally {
    child.stdout.resume()
    child.kill()
    await closed
  }
}

const originsIn = (readyLine: string): string[] => /http=(\S+)/.exec(readyLine)![1]!.split(',')
const flagsOf = (directory: string): string[] => ['--data-dir', directory, '--http', '127.0.0.1:0']
const server = (directory: string): string[] => [process.execPath, program, 'start', ...flagsOf(directory)]
const cluster = (directory: string): string[] => ['npm', 'start', '-s', '--', ...flagsOf(directory)]

async function putAndGet(origins: readonly string[]): Promise<void> {
  await fetch(`${origins[0]}/v1/kv/default/greeting`, { method: 'PUT', body: 'hello' })
  assert.equal(await (await fetch(`${origins.at(-1)}/v1/kv/default/greeting`)).text(), 'hello')
}

function untilFirstResponse(command: readonly string[]): Promise<Figures> {
  const startMs = performance.now()
  return whileRunning(command, async (line) => {
    await putAndGet(originsIn(line))
    return { ms: performance.now() - startMs }
  })
}

function embedded(directory: string): Promise<Figures> {
  const code = `
    const { open } = await import('sunwise')
    const store = await open({ dir: ${JSON.stringify(directory)} })
    await store.put('greeting', 'hello')
    console.log(JSON.stringify({ text: (await store.get('greeting')).text(), ...process.cpuUsage() }))
    process.on('SIGTERM', () => {})
    await store.close()`
  const startMs = performance.now()
  return whileRunning([process.execPath, '--input-type=module', '-e', code], async (line) => {
    const { text, user, system } = JSON.parse(line)
    assert.equal(text, 'hello')
    return { ms: performance.now() - startMs, 'ms of CPU': (user + system) / 1000 }
  })
}

function timeNode(args: readonly string[], expected: string): Figures {
  const startMs = performance.now()
  assert.equal(execFileSync(process.execPath, args, { encoding: 'utf8' }), expected)
  return { ms: performance.now() - startMs }
}

async function commandLineGet(readyLine: string): Promise<Figures> {
  const origins = originsIn(readyLine)
  await putAndGet(origins)
  await untilReady(origins)
  return timeNode([program, 'get', 'greeting', '--endpoint', origins[0]!], 'hello')
}

async function untilReady(origins: readonly string[]): Promise<void> {
  for (const origin of origins) await waitUntilOk(`${origin}/readyz`)
}

/** Compares the first second after `/readyz` with the rate after 15 s. Half of the load writes. */
async function firstSecond(readyLine: string): Promise<Figures> {
  const origins = originsIn(readyLine)
  const data = new Dataset(10_000)
  const gets = httpGets(data)
  const requests = httpPuts(data).flatMap((put, index) => [put, gets[index]!])
  const ports = origins.map((origin) => Number(new URL(origin).port))
  const rateFor = async (durationMs: number): Promise<number> => {
    const { responses, failures, perSecond } = await sendLoad({ ports, inFlight: 64, requests }, durationMs)
    return perSecond * (1 - failures / responses)
  }
  await untilReady(origins)
  const first = await rateFor(1000)
  await rateFor(14_000)
  const steady = await rateFor(3000)
  return { 'op/s': first, 'op/s later': steady, '% of that': (100 * first) / steady }
}

const cases: Readonly<Record<string, (directory: string) => Promise<Figures>>> = {
  'empty-node': async () => timeNode(['-e', ''], ''),
  'npm-start': (directory) => untilFirstResponse(cluster(directory)),
  start: (directory) => untilFirstResponse(server(directory)),
  open: embedded,
  get: (directory) => whileRunning(server(directory), commandLineGet),
  'first-second': (directory) => whileRunning(cluster(directory), firstSecond),
}

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: { rounds: { type: 'string', default: '7' } },
})
execFileSync(process.execPath, [join(root, 'deploy', 'build.ts')], { stdio: 'inherit' })
for (const name of positionals.length > 0 ? positionals : Object.keys(cases)) {
  const measure = cases[name]
  assert.ok(measure !== undefined, `There is no case ${name}. Choose from: ${Object.keys(cases).join(', ')}`)
  const rounds: Figures[] = []
  while (rounds.length < Number(values.rounds)) rounds.push(await withDataDirectory(measure))
  const medians = Object.keys(rounds[0]!).map((unit) => {
    const sorted = rounds.map((round) => Math.round(round[unit]!)).sort((a, b) => a - b)
    return `${median(sorted)} ${unit} (${sorted[0]} to ${sorted.at(-1)})`
  })
  console.log(`${name}: ${medians.join(', ')}`)
}
