/**
 * Measures how long a new user waits for the first correct answer, and how fast a new cluster is.
 *
 *     node native-free-bench/waiting-times.ts [NAME ... --rounds N]
 *
 * Every round runs the built package in new processes, on an empty data directory.
 */
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as delay } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { LoadGenerator } from './load-generator.ts'
import { getRequests, putRequests } from './rows/http-requests.ts'

const root = join(import.meta.dirname, '..')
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
const placeOf = (directory: string): string[] => ['--data-dir', directory, '--http', '127.0.0.1:0']
const server = (directory: string): string[] => [process.execPath, program, 'start', ...placeOf(directory)]
const cluster = (directory: string): string[] => ['npm', 'start', '-s', '--', ...placeOf(directory)]

async function putAndGet(origins: readonly string[]): Promise<void> {
  await fetch(`${origins[0]}/v1/kv/default/greeting`, { method: 'PUT', body: 'hello' })
  assert.equal(await (await fetch(`${origins.at(-1)}/v1/kv/default/greeting`)).text(), 'hello')
}

function untilFirstAnswer(command: readonly string[]): Promise<Figures> {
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

function timeNode(words: readonly string[], expected: string): Figures {
  const startMs = performance.now()
  assert.equal(execFileSync(process.execPath, words, { encoding: 'utf8' }), expected)
  return { ms: performance.now() - startMs }
}

async function commandLineGet(readyLine: string): Promise<Figures> {
  const origins = originsIn(readyLine)
  await putAndGet(origins)
  await untilReady(origins)
  return timeNode([program, 'get', 'greeting', '--endpoint', origins[0]!], 'hello')
}

async function untilReady(origins: readonly string[]): Promise<void> {
  const signal = AbortSignal.timeout(30_000)
  for (const origin of origins) while (!(await fetch(`${origin}/readyz`, { signal })).ok) await delay(50)
}

/** Compares the first second after `/readyz` with the rate after 15 seconds. Half of the load writes. */
async function firstSecond(readyLine: string): Promise<Figures> {
  const origins = originsIn(readyLine)
  const gets = getRequests(10_000)
  const requests = putRequests(10_000).flatMap((put, index) => [put, gets[index]!])
  const ports = origins.map((origin) => Number(new URL(origin).port))
  const load = await LoadGenerator.connect({ ports, connections: 64, threads: 1, requests, replies: 'scanned' })
  const rateFor = async (durationMs: number): Promise<number> => {
    const { replies, failures, repliesPerSecond } = await load.run({ durationMs })
    return repliesPerSecond * (1 - failures / replies)
  }
  try {
    await untilReady(origins)
    const first = await rateFor(1000)
    await rateFor(14_000)
    const steady = await rateFor(3000)
    return { 'op/s': first, 'op/s later': steady, '% of that': (100 * first) / steady }
  } finally {
    await load.close()
  }
}

const cases: Readonly<Record<string, (directory: string) => Promise<Figures>>> = {
  'empty-node': async () => timeNode(['-e', ''], ''),
  'npm-start': (directory) => untilFirstAnswer(cluster(directory)),
  start: (directory) => untilFirstAnswer(server(directory)),
  open: embedded,
  get: (directory) => whileRunning(server(directory), commandLineGet),
  'first-second': (directory) => whileRunning(cluster(directory), firstSecond),
}

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: { rounds: { type: 'string', default: '7' } },
})
execFileSync(process.execPath, [join(root, 'deploy', 'build.ts')], { stdio: 'inherit' })
// Not in the system's temporary directory: that may be memory, where syncs cost nothing.
const results = join(import.meta.dirname, 'results', 'latest')
mkdirSync(results, { recursive: true })
for (const name of positionals.length > 0 ? positionals : Object.keys(cases)) {
  const measure = cases[name]
  assert.ok(measure !== undefined, `There is no case ${name}. Choose from: ${Object.keys(cases).join(', ')}`)
  const rounds: Figures[] = []
  while (rounds.length < Number(values.rounds)) {
    const directory = mkdtempSync(join(results, 'scratch-'))
    rounds.push(await measure(directory).finally(() => rmSync(directory, { recursive: true })))
  }
  const medians = Object.keys(rounds[0]!).map((unit) => {
    const sorted = rounds.map((round) => Math.round(round[unit]!)).sort((a, b) => a - b)
    return `${sorted[sorted.length >> 1]} ${unit} (${sorted[0]} to ${sorted.at(-1)})`
  })
  console.log(`${name}: ${medians.join(', ')}`)
}
