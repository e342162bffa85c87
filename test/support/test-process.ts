/** Starts child processes for tests, collects their output, and waits for them with a deadline. */
import { type ChildProcess, type SpawnOptions, spawn } from 'node:child_process'
import { join } from 'node:path'
import { sharedBuild } from './built-program.ts'
import { appendToNodeLog } from './node-log.ts'
import { type WaitOptions, within } from './wait.ts'

export const sourceProgram = join(import.meta.dirname, '..', '..', 'src', 'main.ts')
/** The `sunwise` program: the runner's build, or else the sources. */
export const program = sharedBuild === undefined ? sourceProgram : join(sharedBuild, 'main.js')

const stderrCharactersMax = 100_000

export type ProcessExit = {
  readonly code: number | null
  readonly signal: NodeJS.Signals | null
  readonly stdout: string
  readonly stderr: string
}

/** A child process. Hold it with `await using`, so that it is killed even if the test fails. */
export class TestProcess implements AsyncDisposable {
  readonly child: ChildProcess
  /** Resolves whenever the process ends, however long it runs. To wait for that, call `end`. */
  readonly exited: Promise<ProcessExit>
  stdout = ''
  /** The latest output on stderr. */
  stderr = ''
  #hasExited = false
  #lineStart = 0
  #onOutput = (): void => {}

  /** `command` is the executable and its arguments. `env` adds to the variables of this process. */
  constructor(command: readonly string[], { env, ...options }: SpawnOptions = {}) {
    this.child = spawn(command[0]!, command.slice(1), {
      stdio: ['ignore', 'pipe', 'pipe'],
      env: { ...process.env, ...env },
      ...options,
    })
    const log = (text: string): void => appendToNodeLog(String(this.child.pid), text)
    log(`started: ${command.join(' ')}`)
    this.child.stdout?.setEncoding('utf8').on('data', (text: string) => {
      this.stdout += text
      this.#onOutput()
    })
    this.child.stderr?.setEncoding('utf8').on('data', (text: string) => {
      this.stderr = (this.stderr + text).slice(-stderrCharactersMax)
      log(text)
    })
    this.exited = new Promise((resolve) => {
      this.child.on('close', (code, signal) => {
        log(`ended with ${signal ?? `code ${code}`}`)
        this.#hasExited = true
        this.#onOutput()
        resolve({ code, signal, stdout: this.stdout, stderr: this.stderr })
      })
    })
  }

  get pid(): number {
    return this.child.pid!
  }

  /** Whether the process has ended, or was sent a signal. */
  get isGone(): boolean {
    return this.#hasExited || this.child.killed
  }

  /** Returns options for a wait whose failure shows the output of the process. */
  waiting(limitMs?: number): WaitOptions {
    return { limitMs, explain: () => this.stderr }
  }

  /**
   * Returns the next line of stdout, or undefined if the process ends first. It has no deadline,
   * and allows one call at a time.
   */
  async nextLine(): Promise<string | undefined> {
    for (;;) {
      const end = this.stdout.indexOf('\n', this.#lineStart)
      if (end >= 0) {
        const line = this.stdout.slice(this.#lineStart, end)
        this.#lineStart = end + 1
        return line
      }
      if (this.#hasExited) return undefined
      await new Promise<void>((resolve) => {
        this.#onOutput = resolve
      })
    }
  }

  /** Waits for the process to end by itself. */
  end(limitMs?: number): Promise<ProcessExit> {
    return within(`process ${this.pid} ends`, this.exited, this.waiting(limitMs))
  }

  signal(signal: NodeJS.Signals): void {
    this.child.kill(signal)
  }

  /** Sends SIGKILL. Resolves when the process has ended. */
  kill(): Promise<ProcessExit> {
    this.signal('SIGKILL')
    return this.end()
  }

  /** Sends SIGTERM. Resolves when the process has ended. */
  stop(limitMs?: number): Promise<ProcessExit> {
    this.signal('SIGTERM')
    return this.end(limitMs)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.kill()
  }
}

/** Runs a command to its end, and kills it if that takes too long. */
export async function runProcess(command: readonly string[], options?: SpawnOptions): Promise<ProcessExit> {
  await using started = new TestProcess(command, options)
  return await started.end()
}
