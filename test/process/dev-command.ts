/** Runs a cluster with `sunwise dev`, for tests. */
import assert from 'node:assert/strict'
import { program, TestProcess } from '../support/test-process.ts'
import { until, within } from '../support/wait.ts'
import { type HttpResponse, pathOf, requestAt } from './server-process.ts'

type DevNode = {
  readonly name: string
  readonly site?: string
  readonly http: string
  readonly redis: string
  readonly peer: string
  readonly pid: number
}

export function isRunning(pid: number): boolean {
  try {
    process.kill(pid, 0)
    return true
  } catch {
    return false
  }
}

export class Dev extends TestProcess {
  nodes: readonly DevNode[] = []

  private constructor(directory: string, flags: readonly string[]) {
    const words = ['--data-dir', directory, '--http', '127.0.0.1:0', '-o', 'json', '--memory', '64mb', '--shards', '1']
    super([process.execPath, program, 'dev', ...words, ...flags], { detached: true })
  }

  static async start(directory: string, ...flags: readonly string[]): Promise<Dev> {
    const dev = new Dev(directory, flags)
    try {
      const line = await within('dev is ready', dev.nextLine(), dev.waiting())
      assert.ok(line !== undefined, dev.stderr)
      dev.nodes = (JSON.parse(line) as { nodes: DevNode[] }).nodes
      return dev
    } catch (error) {
      await dev[Symbol.asyncDispose]()
      throw error
    }
  }

  /** Sends SIGINT to all processes of the group, as a terminal does. */
  interrupt(): void {
    process.kill(-this.pid, 'SIGINT')
  }

  /** Waits until all nodes have ended. After a SIGKILL of `dev`, they must end by themselves. */
  async allEnded(): Promise<void> {
    await until('all nodes end', () => !this.nodes.some(({ pid }) => isRunning(pid)), this.waiting())
  }

  /** Sends a request, and retries while the status is 503 or higher. */
  async request(index: number, method: string, key: string, value?: string): Promise<HttpResponse> {
    const port = Number(new URL(this.nodes[index]!.http).port)
    let response: HttpResponse | undefined
    await until(
      `${method} ${key}`,
      async () => {
        response = await requestAt(port, false, method, pathOf(key), value)
        return response.status < 503
      },
      { explain: () => `${response?.body} ${this.stderr}` },
    )
    return response!
  }

  async write(index: number, key: string, value: string): Promise<void> {
    const response = await this.request(index, 'PUT', key, value)
    assert.equal(response.status, 204, response.body.toString())
  }

  async check(key: string, value: string): Promise<void> {
    for (const [index] of this.nodes.entries()) {
      const response = await this.request(index, 'GET', key)
      assert.equal(response.status, 200, `${key} at ${this.nodes[index]!.name}: ${response.body}`)
      assert.equal(response.body.toString(), value)
    }
  }

  override async [Symbol.asyncDispose](): Promise<void> {
    await this.kill()
    await this.allEnded()
  }
}
