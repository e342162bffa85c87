/** The processes of a cluster on this machine: started, asked until they answer, ended. */
import { type ChildProcess, spawn } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import type { Totals } from '../counts.ts'

const readyWaitMs = 60_000
const pollMs = 50
/** Resolution of the processor times in /proc. */
const tickMicros = 10_000
/** A profile is written when a process ends by itself. */
const isProfiled = process.execArgv.some((flag) => flag.startsWith('--cpu-prof'))

export class NodeProcesses {
  readonly #children: ChildProcess[] = []

  start(command: string, words: readonly string[]): ChildProcess {
    const child = spawn(command, words, { stdio: ['ignore', 'ignore', 'pipe'] })
    let said = ''
    child.stderr!.setEncoding('utf8').on('data', (text: string) => {
      said = (said + text).slice(-4000)
    })
    child.once('exit', (code) => {
      if (code !== null && code !== 0) process.stderr.write(`${command} ended with code ${code}: ${said}\n`)
    })
    this.#children.push(child)
    return child
  }

  /** Returns the processor time of the running processes so far. */
  totals(): Totals {
    return { 'nodes cpu us': this.#children.reduce((sum, { pid }) => sum + cpuMicrosOf(pid!), 0) }
  }

  async close(): Promise<void> {
    const running = this.#children.filter((child) => child.exitCode === null && child.signalCode === null)
    const ended = running.map((child) => new Promise((resolve) => child.once('exit', resolve)))
    for (const child of running) child.kill(isProfiled ? 'SIGTERM' : 'SIGKILL')
    await Promise.all(ended)
  }
}

/** Settles when `isReady` says so; what it throws counts as no. */
export async function until(isReady: () => Promise<boolean>, what: string): Promise<void> {
  const endMs = performance.now() + readyWaitMs
  for (;;) {
    if (await isReady().catch(() => false)) return
    if (performance.now() > endMs) throw new Error(`${what} did not become ready`)
    await delay(pollMs)
  }
}

/** Returns the processor time of a process in microseconds. 0 without /proc. */
export function cpuMicrosOf(processId: number): number {
  try {
    // The times are fields 14 and 15. The program's name before them may contain spaces.
    const fields = readFileSync(`/proc/${processId}/stat`, 'latin1')
      .replace(/^.*\) /s, '')
      .split(' ')
    return (Number(fields[11]) + Number(fields[12])) * tickMicros
  } catch {
    return 0
  }
}
