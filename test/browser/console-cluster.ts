/** Three server processes with users, for the browser tests and the screenshots. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { ClusterStatus } from '../../src/cluster/status.ts'
import { requestAt, ServerProcess } from '../process/server-process.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { unusedPort } from '../support/unused-port.ts'
import { until } from '../support/wait.ts'

export type Login = { readonly user: string; readonly password: string }

export const admin: Login = { user: 'admin', password: 'password of the admin' }

export const authorizationOf = ({ user, password }: Login): string => `Basic ${btoa(`${user}:${password}`)}`

/** A node keeps its ports and its directory when it restarts. */
export class ConsoleNode {
  readonly name: string
  readonly port: number
  readonly #start: () => ServerProcess
  process: ServerProcess

  constructor(name: string, port: number, start: () => ServerProcess) {
    this.name = name
    this.port = port
    this.#start = start
    this.process = start()
  }

  get origin(): string {
    return `http://127.0.0.1:${this.port}`
  }

  /** Sends a request as the admin. An object is sent as JSON. */
  request(method: string, path: string, body?: string | Uint8Array | object, headers: Record<string, string> = {}) {
    const isJson = typeof body === 'object' && !(body instanceof Uint8Array)
    return requestAt(this.port, false, method, path, isJson ? JSON.stringify(body) : body, {
      authorization: authorizationOf(admin),
      ...(isJson && { 'content-type': 'application/json' }),
      ...headers,
    })
  }

  /** Like `request`, but fails unless the status is below 300. Returns the JSON of the response. */
  async json<Result>(...request: Parameters<ConsoleNode['request']>): Promise<Result> {
    const { status, body } = await this.request(...request)
    assert.ok(status < 300, `${request[0]} ${request[1]}: ${status} ${body}`)
    return body.length === 0 ? (undefined as Result) : JSON.parse(body.toString())
  }

  untilServing(): Promise<void> {
    const isServing = async () => (await this.request('GET', '/readyz').catch(() => undefined))?.status === 200
    return until(`${this.name} serves`, isServing, this.process.waiting())
  }

  /** Starts the node again after `process.kill()`. */
  restart(): Promise<void> {
    this.process = this.#start()
    return this.untilServing()
  }
}

export class ConsoleCluster implements AsyncDisposable {
  /** Named db1, db2 and so on. */
  readonly nodes: ConsoleNode[] = []
  readonly #directory = temporaryDirectory()
  readonly #adminFile = join(this.#directory, 'admin')
  #peers: readonly string[] = []

  /** `flagsOf` returns further flags for the node with this index. */
  static async start(flagsOf: (index: number) => readonly string[] = () => []): Promise<ConsoleCluster> {
    const cluster = new ConsoleCluster()
    try {
      await cluster.#found(flagsOf)
      return cluster
    } catch (error) {
      await cluster[Symbol.asyncDispose]()
      throw error
    }
  }

  async #found(flagsOf: (index: number) => readonly string[]): Promise<void> {
    writeFileSync(this.#adminFile, `${admin.user}:${admin.password}\n`, { mode: 0o600 })
    this.#peers = await Promise.all([0, 1, 2].map(unusedAddress))
    for (const [index, peer] of this.#peers.entries()) await this.addNode(flagsOf(index), peer)
    // A node that misses the founding has to join, which takes far longer.
    for (const node of this.nodes) {
      const responds = async () => (await node.request('GET', '/healthz').catch(() => undefined))?.status === 200
      await until(`${node.name} responds`, responds, node.process.waiting())
    }
    const first = this.nodes[0]!
    const isFounded = async () => (await first.request('POST', '/v1/cluster/init')).status === 200
    await until('the cluster is founded', isFounded, first.process.waiting())
    for (const node of this.nodes) await node.untilServing()
    await this.untilHealthy()
  }

  /** Waits until the first node knows all nodes by their names, and reports no problem and no task. */
  async untilHealthy(): Promise<void> {
    let status: ClusterStatus | undefined
    const isHealthy = async (): Promise<boolean> => {
      status = await this.nodes[0]!.json<ClusterStatus>('GET', '/v1/status')
      const names = status.nodes.map(({ name }) => name)
      return status.health === 'ok' && this.nodes.every(({ name }) => names.includes(name))
    }
    await until('the cluster is healthy', isHealthy, { explain: () => status?.summary ?? '' })
  }

  /** Starts one more node, which joins the others. Does not wait for it. */
  async addNode(
    flags: readonly string[] = [],
    peer?: string,
    name = `db${this.nodes.length + 1}`,
  ): Promise<ConsoleNode> {
    const port = await unusedPort()
    const all = [
      ...['--name', name, '--http', `127.0.0.1:${port}`, '--admin-file', this.#adminFile, '--shards', '1'],
      ...['--peer', peer ?? (await unusedAddress()), '--join', this.#peers.join(','), '--insecure', ...flags],
    ]
    const node = new ConsoleNode(name, port, () => new ServerProcess(join(this.#directory, name), { flags: all }))
    this.nodes.push(node)
    return node
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.process.kill()))
  }
}

const unusedAddress = async (): Promise<string> => `127.0.0.1:${await unusedPort()}`
