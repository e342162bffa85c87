/**
 * A driver is a small program that calls the unmodified libraries of one language. It reads lines
 * of JSON, `[name, ...arguments]`, and responds to each with `{ result }` or `{ error }`. The first
 * argument is a Redis URL, so one driver serves all nodes and databases.
 */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import type { SkipReason } from '../../support/facilities.ts'
import { compatSkip } from '../../support/sources.ts'
import { TestProcess } from '../../support/test-process.ts'
import { within } from '../../support/wait.ts'

export class Driver {
  readonly #command: readonly string[]
  readonly #probe: () => SkipReason
  #skip: SkipReason | undefined
  #process: TestProcess | undefined
  #lastCall: Promise<unknown> = Promise.resolve()

  constructor(program: string, file: string, probe: () => SkipReason) {
    this.#command = [program, join(import.meta.dirname, file)]
    this.#probe = probe
  }

  /** The option `skip` of a test that needs this driver. */
  get skip(): SkipReason {
    this.#skip ??= this.#probe()
    return this.#skip
  }

  /** Rejects with the library's error. Calls run one after another, and the first starts the program. */
  call<Result>(name: string, ...args: readonly unknown[]): Promise<Result> {
    const send = async (): Promise<Result> => {
      this.#process ??= new TestProcess(this.#command, { stdio: 'pipe' })
      const running = this.#process
      running.child.stdin!.write(`${JSON.stringify([name, ...args])}\n`)
      const line = await within(`${name} of ${this.#command[1]}`, running.nextLine(), running.waiting())
      assert.ok(line !== undefined, running.stderr)
      const { result, error } = JSON.parse(line)
      if (error !== undefined) throw new Error(error)
      return result
    }
    const call = this.#lastCall.then(send, send)
    this.#lastCall = call
    return call
  }

  async stop(): Promise<void> {
    await this.#process?.kill()
    this.#process = undefined
  }
}

const needs =
  (what: string, program: string, ...args: string[]) =>
  (): SkipReason =>
    spawnSync(program, args).status !== 0 && `${what} is not installed: run .ci/install-programs all`

const condaPython = join(import.meta.dirname, '../../../node_modules/.cache/django/bin/python')
const gems = '%w[activesupport rack-attack redis].each { gem _1 }'

export const python = new Driver(condaPython, 'driver.py', needs('Django', condaPython, '-c', 'import django'))
export const php = new Driver('php', 'driver.php', needs('phpredis', 'php', '--ri', 'redis'))
export const ruby = new Driver('ruby', 'driver.rb', needs('rack-attack or ActiveSupport', 'ruby', '-e', gems))
export const node = new Driver(process.execPath, 'driver-node.ts', () => compatSkip)
export const spring = new Driver(process.execPath, 'driver-spring.ts', () => false)

export const stopDrivers = () => Promise.all([python, php, ruby, node, spring].map((driver) => driver.stop()))
