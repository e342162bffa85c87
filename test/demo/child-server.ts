/** Runs `sunwise start` as a child process for the demos. Can kill it or stop it cleanly. */
import { type ChildProcess, spawn } from 'node:child_process'
import { join } from 'node:path'
import { within } from '../support/wait.ts'

const program = join(import.meta.dirname, '..', '..', 'src', 'main.ts')

/** Content of the ready line. */
export type ReadyLine = {
  readonly http: string
  readonly pid: number
  readonly shards: number
  readonly recoveredRecords: number
  /** Address for other nodes. Only set for members of a cluster. */
  readonly peer?: string
}

/** A running server process. */
export class ChildServer {
  readonly ready: ReadyLine
  /** Milliseconds from the start of the process to its ready line. */
  readonly startMs: number
  readonly #child: ChildProcess
  readonly #exited: Promise<string>

  constructor(child: ChildProcess, exited: Promise<string>, ready: ReadyLine, startMs: number) {
    this.#child = child
    this.#exited = exited
    this.ready = ready
    this.startMs = startMs
  }

  /**
   * Starts a server on a free loopback port. Rejects with its output if it ends before it is ready.
   */
  static async start(directory: string, flags: readonly string[]): Promise<ChildServer> {
    const started = performance.now()
    const words = ['start', '--data-dir', directory, '--http', '127.0.0.1:0', '-o', 'json', ...flags]
    const child = spawn(process.execPath, [program, ...words], { stdio: ['ignore', 'pipe', 'pipe'] })
    let said = ''
    child.stderr.setEncoding('utf8').on('data', (text: string) => {
      said = (said + text).slice(-4_000)
    })
    const exited = new Promise<string>((resolve) => {
      child.on('exit', (code, signal) => resolve(`${signal ?? `exit code ${code}`}`))
    })
    const ready = new Promise<string>((resolve, reject) => {
      let text = ''
      child.stdout.setEncoding('utf8').on('data', (part: string) => {
        text += part
        if (text.includes('\n')) resolve(text)
      })
      exited.then((how) => reject(new Error(`The server ended before it was ready (${how}): ${said}`)))
    })
    const line = await within('the server is ready', ready, { explain: () => said })
    return new ChildServer(child, exited, JSON.parse(line) as ReadyLine, performance.now() - started)
  }

  /** Sends SIGKILL, so that the process cannot write anything more. */
  async kill(): Promise<void> {
    this.#child.kill('SIGKILL')
    await within('the killed server ends', this.#exited)
  }

  /** Sends SIGTERM. Returns the exit code or the signal. */
  stop(): Promise<string> {
    this.#child.kill('SIGTERM')
    return within('the server stops', this.#exited)
  }
}
