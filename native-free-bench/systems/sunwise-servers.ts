/** Processes of `sunwise start`, with one shard unless a case decides otherwise. */
import type { ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Readable } from 'node:stream'
import type { ConnectOptions } from '../../src/client/connect.ts'
import { unusedPort } from '../../test/support/unused-port.ts'
import { builtFile, connect } from '../harness/build.ts'
import { type Dataset, keyText } from '../load/dataset.ts'
import { putAll } from './fill.ts'
import { Processes, runProgram, waitUntil, waitUntilOk } from './processes.ts'
import { loadRecords } from './redis.ts'
import type { Servers } from './server-under-load.ts'

const exitMsMax = 120_000

/** Flags that replace default settings. */
export type Tuning = readonly string[]

export const noTuning: Tuning = []
/** Makes a result independent of the number of cores. */
export const oneShard: Tuning = ['--shards=1']
const smallMember: Tuning = [...oneShard, '--memory=288mb', '--repair-rate=1tb']

export class SunwiseNode {
  readonly directory: string
  readonly port: number
  readonly origin: string
  readonly #spawn: () => ChildProcess
  #process: ChildProcess

  private constructor(directory: string, port: number, spawn: () => ChildProcess) {
    this.directory = directory
    this.port = port
    this.origin = `http://127.0.0.1:${port}`
    this.#spawn = spawn
    this.#process = spawn()
  }

  /** Starts the process. Use `ready` to wait until it serves requests. */
  static async start(
    processes: Processes,
    directory: string,
    flags: readonly string[] = [],
    env?: NodeJS.ProcessEnv,
    program = builtFile('main.js'),
  ): Promise<SunwiseNode> {
    const port = await unusedPort()
    const own = mkdtempSync(join(directory, 'sunwise-'))
    const args = ['start', `--data-dir=${own}`, `--http=127.0.0.1:${port}`, ...flags]
    return new SunwiseNode(own, port, () => processes.spawnNode(program, args, env))
  }

  get pid(): number {
    return this.#process.pid!
  }

  get isRunning(): boolean {
    return this.#process.exitCode === null && this.#process.signalCode === null
  }

  get log(): Readable {
    return this.#process.stderr!
  }

  ready(): Promise<void> {
    return waitUntilOk(`${this.origin}/readyz`)
  }

  /** Resolves when the process has ended. SIGTERM lets it stop cleanly. */
  async kill(signal: 'SIGKILL' | 'SIGTERM' = 'SIGKILL'): Promise<void> {
    if (!this.isRunning) throw new Error(`The node at ${this.origin} has already ended`)
    this.#process.kill(signal)
    await once(this.#process, 'exit', { signal: AbortSignal.timeout(exitMsMax) })
  }

  async nodeId(): Promise<string> {
    return ((await (await fetch(`${this.origin}/v1/cluster`)).json()) as { nodeId: string }).nodeId
  }

  /** Starts to hand over the node's data to the other members, as `sunwise cluster leave` does. */
  async leave(): Promise<void> {
    await this.changeCluster('leave', await this.nodeId())
  }

  async changeCluster(change: 'leave' | 'remove', nodeId: string): Promise<true> {
    const response = await fetch(`${this.origin}/v1/cluster/${change}`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify({ nodeIds: [nodeId] }),
    })
    if (!response.ok) throw new Error(`The node at ${this.origin} refuses "${change}": ${await response.text()}`)
    return true
  }

  /** Starts a killed node again, with the same ports and data. */
  restart(): void {
    this.#process = this.#spawn()
  }
}

export type Security = 'token' | 'token and TLS'

/** Runs a command of `sunwise`, and returns its output. */
export function runCommand(args: readonly string[], input?: string): Promise<string> {
  return runProgram(process.execPath, [builtFile('main.js'), ...args], input)
}

/** Starts one server that is in no cluster. Returns its port, and what a client needs to use it. */
export async function startAlone(
  processes: Processes,
  directory: string,
  security: Security,
  tuning = oneShard,
): Promise<{ port: number; clientOptions: ConnectOptions & Pick<Servers, 'token' | 'ca'> }> {
  let ca: string | undefined
  const flags = [...tuning]
  if (security === 'token and TLS') {
    const certs = mkdtempSync(join(directory, 'certs-'))
    await runCommand(['cert', 'localhost', `--dir=${certs}`])
    flags.push(`--tls-cert=${join(certs, 'localhost', 'cert.pem')}`, `--tls-key=${join(certs, 'localhost', 'key.pem')}`)
    ca = readFileSync(join(certs, 'ca.pem'), 'utf8')
  }
  const { port, directory: own } = await SunwiseNode.start(processes, directory, flags)
  const open = { endpoints: [`${ca === undefined ? 'http' : 'https'}://127.0.0.1:${port}`], ...(ca && { ca }) }
  await waitUntil('the server responds', async () => {
    await using client = connect(open)
    return (await client.get('ready')) === undefined
  })
  await runCommand(['user', 'add', 'bench', '--role=admin', `--data-dir=${own}`], 'only for the benchmark\n')
  const { token } = JSON.parse(await runCommand(['token', 'create', 'bench', `--data-dir=${own}`, '--output=json']))
  return { port, clientOptions: { ...open, token } }
}

/** Starts one server that is in no cluster, and loads `data`. */
export function startServer(directory: string, data: Dataset, security: Security, tuning = oneShard): Promise<Servers> {
  return Processes.start(async (processes) => {
    const { port, clientOptions } = await startAlone(processes, directory, security, tuning)
    await load(clientOptions, data)
    return { ports: [port], processes, token: clientOptions.token, ca: clientOptions.ca }
  })
}

/** Starts one server that is in no cluster, and loads `data`. Returns its Redis port. */
export function startRedisServer(
  directory: string,
  data: Dataset,
  { tuning = oneShard, env, program }: { tuning?: Tuning; env?: NodeJS.ProcessEnv; program?: string | undefined } = {},
): Promise<Servers> {
  return Processes.start(async (processes) => {
    const port = await unusedPort()
    const node = await SunwiseNode.start(processes, directory, [...tuning, `--redis=127.0.0.1:${port}`], env, program)
    await node.ready()
    await loadRecords(port, data)
    return { ports: [port], processes }
  })
}

const peerAddress = async (): Promise<string> => `127.0.0.1:${await unusedPort()}`

export type ClusterOptions = {
  /** The number of nodes that found the cluster. Default 3. */
  readonly size?: number
  /** Their peer addresses, instead of `size`. */
  readonly seeds?: readonly string[]
  /** By default one shard, 288 MiB of memory, and no limit on the rate of repair. */
  readonly tuning?: Tuning
  /** Returns flags that override the tuning of a node, given by its index. */
  readonly flagsOf?: (node: number) => readonly string[]
  readonly environmentOf?: (node: number) => NodeJS.ProcessEnv
  /** Replaces the built program. */
  readonly program?: string | undefined
}

export class Cluster implements Servers {
  readonly nodes: SunwiseNode[] = []
  readonly processes: Processes
  readonly #directory: string
  /** The peer addresses of the nodes that founded the cluster. */
  readonly #seeds: readonly string[]
  readonly #options: ClusterOptions

  private constructor(processes: Processes, directory: string, seeds: readonly string[], options: ClusterOptions) {
    this.processes = processes
    this.#seeds = seeds
    this.#options = options
    this.#directory = directory
  }

  /** Founds a cluster, and loads `data` into a bucket. */
  static async start(directory: string, data: Dataset, bucket = 'default', options?: ClusterOptions): Promise<Cluster> {
    const cluster = await Cluster.found(directory, options)
    await cluster.load(data, bucket)
    return cluster
  }

  /** Founds a cluster without data. */
  static found(directory: string, options: ClusterOptions = {}): Promise<Cluster> {
    return Processes.start(async (processes) => {
      const seeds = options.seeds ?? (await Promise.all(Array.from({ length: options.size ?? 3 }, peerAddress)))
      const cluster = new Cluster(processes, directory, seeds, options)
      for (const seed of seeds) await cluster.addNode(seed)
      // A node that misses the founding has to join, which takes far longer.
      for (const { origin } of cluster.nodes) await waitUntilOk(`${origin}/healthz`)
      const init = `${cluster.nodes[0]!.origin}/v1/cluster/init`
      await waitUntil('the cluster is founded', async () => (await fetch(init, { method: 'POST' })).ok)
      await cluster.balanced()
      return cluster
    })
  }

  get ports(): number[] {
    return this.nodes.map(({ port }) => port)
  }

  get origins(): string[] {
    return this.nodes.map(({ origin }) => origin)
  }

  /** Loads `data` into a bucket, which it first creates if it gets `settings`. Stops the nodes if that fails. */
  async load(data: Dataset, bucket: string, settings?: { conflict: 'merge' }): Promise<void> {
    try {
      await using store = connect({ endpoints: this.origins, timeoutMs: 30_000 })
      if (settings !== undefined) await store.putBucket(bucket, settings)
      await load({ endpoints: [this.nodes[0]!.origin] }, data, bucket)
    } catch (error) {
      await this.processes.close()
      throw error
    }
  }

  /** Creates a merging bucket with a counter for each key of `data`. Stops the nodes if that fails. */
  async loadCounters(data: Dataset, name: string): Promise<void> {
    try {
      await using store = connect({ endpoints: this.origins, timeoutMs: 30_000 })
      await store.putBucket(name, { conflict: 'merge' })
      for (const indexes of data.batches(500)) {
        await store.bucket(name).batch(indexes.map((index) => ({ op: 'increment', key: keyText(index) })))
      }
    } catch (error) {
      await this.processes.close()
      throw error
    }
  }

  /** Starts another node, to which its share of the data then moves. */
  async addNode(peer?: string): Promise<void> {
    const addresses = [`--peer=${peer ?? (await peerAddress())}`, `--join=${this.#seeds.join(',')}`]
    const [{ tuning = smallMember, flagsOf, environmentOf, program }, index] = [this.#options, this.nodes.length]
    const flags = [...addresses, ...tuning, ...(flagsOf?.(index) ?? [])]
    this.nodes.push(await SunwiseNode.start(this.processes, this.#directory, flags, environmentOf?.(index), program))
  }

  /** Removes a node that has died, as soon as the others have noticed that. */
  async remove(nodeId: string): Promise<void> {
    await waitUntil('the dead node is removed', () => this.nodes[0]!.changeCluster('remove', nodeId))
  }

  /** Resolves when all nodes serve requests and no data moves. */
  async balanced(): Promise<void> {
    for (const node of this.nodes) await node.ready()
    await waitUntil('the cluster has finished moving data', () => this.isBalanced())
  }

  /** Returns whether all nodes are members and no data moves. */
  async isBalanced(): Promise<boolean> {
    const response = await fetch(`${this.nodes.at(-1)!.origin}/v1/cluster`)
    const { isAtRest, members } = (await response.json()) as { isAtRest: boolean; members: unknown[] }
    return isAtRest && members.length === this.nodes.length
  }
}

/** Writes all records. Reads one back, because the load generator does not decode responses. */
async function load(options: ConnectOptions, data: Dataset, bucket = 'default'): Promise<void> {
  await using store = connect({ ...options, timeoutMs: 30_000 })
  for (const indexes of data.batches(500)) await putAll(store, bucket, data, indexes)
  const value = (await store.bucket(bucket).get(keyText(0)))?.value
  if (value === undefined || !data.value(0).equals(value)) {
    throw new Error('Sunwise did not return the value that was written')
  }
}
