/** Processes of `sunwise start`, each with one shard. They sync every write before they respond. */
import type { ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync } from 'node:fs'
import { join } from 'node:path'
import { freePort } from '../../src/cli/dev-ports.ts'
import { connect } from '../../src/client/connect.ts'
import { root } from '../harness/machine.ts'
import { type Dataset, keyText } from '../load/dataset.ts'
import { Processes, waitUntil, waitUntilOk } from './processes.ts'
import type { Servers } from './server-under-load.ts'

export class SunwiseNode {
  readonly port: number
  readonly origin: string
  readonly #spawn: () => ChildProcess
  #process: ChildProcess

  private constructor(port: number, spawn: () => ChildProcess) {
    this.port = port
    this.origin = `http://127.0.0.1:${port}`
    this.#spawn = spawn
    this.#process = spawn()
  }

  /** Starts the process. Use `ready` to wait until it serves requests. */
  static async start(processes: Processes, directory: string, flags: readonly string[] = []): Promise<SunwiseNode> {
    const port = (await freePort())!
    const args = [
      ...['start', `--data-dir=${mkdtempSync(join(directory, 'sunwise-'))}`, `--http=127.0.0.1:${port}`],
      ...['--shards=1', '--durability=sync', ...flags],
    ]
    return new SunwiseNode(port, () => processes.spawnNode(join(root, 'src', 'main.ts'), args))
  }

  ready(): Promise<void> {
    return waitUntilOk(`${this.origin}/readyz`)
  }

  signal(signal: 'SIGSTOP' | 'SIGCONT'): void {
    this.#process.kill(signal)
  }

  async kill(): Promise<void> {
    this.#process.kill('SIGKILL')
    await once(this.#process, 'exit')
  }

  /** Starts a killed node again, with the same ports and data. */
  restart(): void {
    this.#process = this.#spawn()
  }
}

/** Starts one server that is in no cluster, and loads `data`. */
export function startServer(directory: string, data: Dataset): Promise<Servers> {
  return Processes.start(async (processes) => {
    const node = await SunwiseNode.start(processes, directory)
    await node.ready()
    await load(node, data)
    return { ports: [node.port], processes }
  })
}

const peerAddress = async (): Promise<string> => `127.0.0.1:${await freePort()}`

export class Cluster implements Servers {
  readonly nodes: SunwiseNode[] = []
  readonly processes: Processes
  readonly #directory: string
  /** The peer addresses of the first three nodes. */
  readonly #seeds: readonly string[]

  private constructor(processes: Processes, directory: string, seeds: readonly string[]) {
    this.processes = processes
    this.#seeds = seeds
    this.#directory = directory
  }

  /** Founds a cluster of three nodes, and loads `data`. */
  static start(directory: string, data: Dataset): Promise<Cluster> {
    return Processes.start(async (processes) => {
      const seeds = await Promise.all([peerAddress(), peerAddress(), peerAddress()])
      const cluster = new Cluster(processes, directory, seeds)
      for (const seed of seeds) await cluster.addNode(seed)
      const init = `${cluster.nodes[0]!.origin}/v1/cluster/init`
      await waitUntil('the cluster is founded', async () => (await fetch(init, { method: 'POST' })).ok)
      await cluster.balanced()
      await load(cluster.nodes[0]!, data)
      return cluster
    })
  }

  get ports(): number[] {
    return this.nodes.map(({ port }) => port)
  }

  /** Starts another node. Its share of the data moves to it without a rate limit. */
  async addNode(peer?: string): Promise<void> {
    const addresses = [`--peer=${peer ?? (await peerAddress())}`, `--join=${this.#seeds.join(',')}`]
    const flags = [...addresses, '--memory=288mb', '--repair-rate=1tb']
    this.nodes.push(await SunwiseNode.start(this.processes, this.#directory, flags))
  }

  /** Resolves when all nodes serve requests and no data moves. */
  async balanced(): Promise<void> {
    for (const node of this.nodes) await node.ready()
    await waitUntil('the cluster has finished moving data', async () => {
      const response = await fetch(`${this.nodes.at(-1)!.origin}/v1/cluster`)
      const { isAtRest, members } = (await response.json()) as { isAtRest: boolean; members: unknown[] }
      return isAtRest && members.length === this.nodes.length
    })
  }
}

/** Writes all records. Reads one back, because the load generator does not decode responses. */
async function load({ origin }: SunwiseNode, data: Dataset): Promise<void> {
  await using client = connect({ endpoints: [origin], timeoutMs: 30_000 })
  for (const indexes of data.batches(500)) {
    let puts = indexes.map((index) => ({ op: 'put' as const, key: keyText(index), value: data.value(index) }))
    // On a busy machine, a node that has just started may miss the time limit of some puts.
    await waitUntil('the records are written', async () => {
      const results = await client.batch(puts)
      puts = puts.filter((_, index) => results[index]!.error !== undefined)
      for (const { error } of results) if (error !== undefined) throw error
      return true
    })
  }
  const value = (await client.get(keyText(0)))?.value
  if (value === undefined || !data.value(0).equals(value)) {
    throw new Error('Sunwise did not return the value that was written')
  }
}
