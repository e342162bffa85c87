/** Starts, measures and stops the server processes of one system. */
import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { setTimeout as delay } from 'node:timers/promises'
import { promisify } from 'node:util'
import { cpuMicrosOf } from '../harness/machine.ts'

const waitMsMax = 120_000
const pollMs = 50
const outputBytesMax = 64 * 2 ** 20

/** Node flags for child processes. With `node --cpu-prof`, every thread writes a profile. */
export const profilerFlags = process.execArgv.filter((flag) => flag.startsWith('--cpu-prof'))

export class Processes {
  readonly #running = new Set<ChildProcess>()
  readonly #killAll = (): void => {
    for (const child of this.#running) child.kill('SIGKILL')
  }

  private constructor() {
    // Before the listener that removes their data.
    process.prependOnceListener('exit', this.#killAll)
  }

  /** Calls `start` with a new group of processes. Stops them if `start` fails. */
  static async start<Started>(start: (processes: Processes) => Promise<Started>): Promise<Started> {
    const processes = new Processes()
    try {
      return await start(processes)
    } catch (error) {
      await processes.close()
      throw error
    }
  }

  /** Starts a program. Its last output on stderr is shown if it fails. */
  spawn(program: string, args: readonly string[], env: NodeJS.ProcessEnv = {}): ChildProcess {
    const child = spawn(program, args, { stdio: ['ignore', 'ignore', 'pipe'], env: { ...process.env, ...env } })
    let output = ''
    child.stderr.setEncoding('utf8').on('data', (text: string) => {
      output = (output + text).slice(-4000)
    })
    child.once('exit', (code) => {
      this.#running.delete(child)
      if (code !== null && code !== 0) process.stderr.write(`${program} exited with code ${code}: ${output}\n`)
    })
    this.#running.add(child)
    return child
  }

  spawnNode(script: string, args: readonly string[], env?: NodeJS.ProcessEnv): ChildProcess {
    return this.spawn(process.execPath, [...profilerFlags, script, ...args], env)
  }

  get pids(): number[] {
    return [...this.#running].map(({ pid }) => pid!)
  }

  /** Returns the CPU time that the running processes have used. */
  cpuMicros(): number {
    return this.pids.reduce((sum, pid) => sum + cpuMicrosOf(pid), 0)
  }

  async close(): Promise<void> {
    process.off('exit', this.#killAll)
    const exits = [...this.#running].map((child) => once(child, 'exit'))
    // Node writes its profile only when it exits normally.
    for (const child of this.#running) child.kill(profilerFlags.length > 0 ? 'SIGTERM' : 'SIGKILL')
    await Promise.all(exits)
  }
}

/** Runs a program to its end, and returns its output. Rejects if it fails. */
export async function runProgram(program: string, args: readonly string[], input?: string): Promise<string> {
  const result = promisify(execFile)(program, args, { maxBuffer: outputBytesMax })
  result.child.stdin!.end(input)
  return (await result).stdout
}

/** Polls until `isTrue` resolves to true. A rejection counts as false. */
export async function waitUntil(condition: string, isTrue: () => Promise<boolean>, limitMs = waitMsMax): Promise<void> {
  const deadlineMs = performance.now() + limitMs
  let cause: unknown
  while (performance.now() < deadlineMs) {
    try {
      if (await isTrue()) return
    } catch (error) {
      cause = error
    }
    await delay(pollMs)
  }
  throw new Error(`Timed out waiting until ${condition}`, { cause })
}

export function waitUntilOk(url: string): Promise<void> {
  return waitUntil(`${url} responds`, async () => (await fetch(url)).ok)
}
