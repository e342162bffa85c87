/** The two sites of docs/tutorials/redis-two-regions.md, started with its command. */
import assert from 'node:assert/strict'
import type { ClusterStatus } from '../../../src/cluster/status.ts'
import { Dev, isRunning } from '../../process/dev-command.ts'
import { RespClient } from '../../support/redis.ts'
import { program, runProcess } from '../../support/test-process.ts'
import { patient, until } from '../../support/wait.ts'
import { guide } from './packages.ts'

export const siteNames = ['east', 'west'] as const
export type Site = (typeof siteNames)[number]

const portOf = (address: string): string => address.split(':').at(-1)!

/** Returns the guide's command that starts with `prefix`. */
export const commandOf = (prefix: string): string => guide.split('\n').find((line) => line.startsWith(prefix))!

export async function clientOf(url: string): Promise<RespClient> {
  const { port, pathname } = new URL(url)
  const client = await RespClient.connect(Number(port))
  assert.equal(await client.call('SELECT', pathname.slice(1)), 'OK')
  return client
}

export class Sites {
  /** The nodes that clients use. */
  #nodes: Dev['nodes']

  private constructor({ nodes }: Dev) {
    this.#nodes = nodes
  }

  /** `held` ends the processes. */
  static async start(held: AsyncDisposableStack, directory: string, nodesPerSite: number): Promise<Sites> {
    const flags = commandOf('npm start').replace(':7380', ':0').split(' ').slice(3)
    const dev = held.use(await Dev.start(directory, '--nodes', String(nodesPerSite), '--memory', '256mb', ...flags))
    for (const { http } of dev.nodes) assert.ok((await fetch(`${http}/v1/buckets/db1`)).ok, `${http} lacks db1`)
    return new Sites(dev)
  }

  /** Runs a command of the guide with the ports of this cluster, and returns its output. */
  async shell(command: string): Promise<string> {
    const { http } = this.#nodes[0]!
    const local = command
      .replace('npm run -s sunwise --', `'${process.execPath}' '${program}'`)
      .replace('redis-cli', 'redis-cli --no-raw')
      .replace('http://127.0.0.1:7070', http)
      .replace(/(?<=-p )738(\d)/, (_, index) => portOf(this.#nodes[index]!.redis))
    const env = { SUNWISE_ENDPOINT: http, SUNWISE_TIMEOUT: `${patient.timeoutMs}ms` }
    const { code, stdout, stderr } = await runProcess(['sh', '-c', local], { env })
    assert.equal(code, 0, `${command}: ${stderr}`)
    return stdout.trim()
  }

  /** Returns `length` URLs, which name the nodes of a site in turn. Database 1 merges, and 0 is strong. */
  urls(site: Site, length: number, database = 1): string[] {
    const nodes = this.#nodes.filter((node) => node.site === site)
    return Array.from({ length }, (_, at) => `redis://127.0.0.1:${portOf(nodes[at % nodes.length]!.redis)}/${database}`)
  }

  url(site: Site, database = 1): string {
    return this.urls(site, 1, database)[0]!
  }

  async setLink(isCut: boolean): Promise<void> {
    const request = { method: 'PUT', headers: { 'content-type': 'application/json' }, body: JSON.stringify({ isCut }) }
    assert.ok((await fetch(`${this.#nodes[0]!.http}/dev/link`, request)).ok)
  }

  /** Waits until each site has all writes from before this call. */
  async untilSynced(): Promise<void> {
    const startMs = Date.now()
    await until('the sites have caught up', async () => {
      const elapsedMs = Date.now() - startMs
      const { sites } = (await (await fetch(`${this.#nodes[0]!.http}/v1/status`)).json()) as ClusterStatus
      return sites.every(({ lagMs = Number.POSITIVE_INFINITY }) => lagMs < elapsedMs)
    })
  }

  /** Kills the node of `url(site)`. Clients then use the others, as they would behind a proxy. */
  async kill(site: Site): Promise<void> {
    const { pid } = this.#nodes.find((node) => node.site === site)!
    this.#nodes = this.#nodes.filter((node) => node.pid !== pid)
    process.kill(pid, 'SIGKILL')
    await until('the node has ended', () => !isRunning(pid))
  }
}
