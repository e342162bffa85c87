/** A cluster of `sunwise start` processes on this machine. Each key has up to three replicas. */
import { mkdtempSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { freePort } from '../../src/cli/dev-ports.ts'
import type { Totals } from '../counts.ts'
import type { Hosted } from '../isolate.ts'
import { KeySet } from '../key-set.ts'
import { cpuMicrosOf, NodeProcesses, until } from './node-processes.ts'
import { load } from './sunwise-server.ts'

type Options = {
  readonly scratch: string
  readonly keys: number
  /** Size of each value. Default: as in all rows. */
  readonly valueBytes?: number | undefined
  readonly nodes?: number
}

const program = join(import.meta.dirname, '..', '..', 'src', 'main.ts')
const nodesDefault = 3
export const nodeMemoryBytes = 288 * 2 ** 20
/** Nodes update their cluster metrics four times per second. */
const countersMs = 300

export type ClusterNode = {
  readonly port: number
  readonly origin: string
  /** Where other nodes reach it. */
  readonly peerAddress: string
  /** Kills the process. `start` restarts it with the same ports and data. */
  kill(): void
  start(): void
  /** Stops the process until `resume`. */
  pause(): void
  resume(): void
  /** Returns the processor time in microseconds, including before restarts. 0 without /proc. */
  cpuMicros(): number
}

/** Starts the nodes, waits until no data moves, and loads the keys. */
export async function startCluster(
  { scratch, keys, valueBytes, nodes = nodesDefault }: Options,
  processes: NodeProcesses,
): Promise<readonly ClusterNode[]> {
  const cluster: ClusterNode[] = []
  while (cluster.length < nodes) cluster.push(await startNode(scratch, cluster, processes))
  await until(() => hasSettled(cluster[0]!.origin, nodes), 'The cluster')
  await load(cluster[0]!.origin, new KeySet(keys, { valueBytes }))
  return cluster
}

/** Starts another node and waits until it serves. Data moves to it without a rate limit. */
export async function startNode(
  scratch: string,
  present: readonly ClusterNode[],
  processes: NodeProcesses,
): Promise<ClusterNode> {
  const [http, peer] = [(await freePort())!, (await freePort())!]
  const words = [
    ...process.execArgv,
    program,
    'start',
    `--data-dir=${mkdtempSync(join(scratch, 'cluster-'))}`,
    `--http=127.0.0.1:${http}`,
    `--peer=127.0.0.1:${peer}`,
    ...(present[0] === undefined ? [] : [`--join=${present[0].peerAddress}`]),
    '--shards=1',
    `--memory=${nodeMemoryBytes / 2 ** 20}mb`,
    '--durability=sync',
    '--repair-rate=1tb',
  ]
  let child = processes.start(process.execPath, words)
  let killedCpuMicros = 0
  const origin = `http://127.0.0.1:${http}`
  await until(async () => (await fetch(`${origin}/readyz`)).ok, 'A node')
  return {
    port: http,
    origin,
    peerAddress: `127.0.0.1:${peer}`,
    kill: () => {
      killedCpuMicros += cpuMicrosOf(child.pid!)
      child.kill('SIGKILL')
    },
    start: () => {
      child = processes.start(process.execPath, words)
    },
    pause: () => child.kill('SIGSTOP'),
    resume: () => child.kill('SIGCONT'),
    cpuMicros: () => killedCpuMicros + cpuMicrosOf(child.pid!),
  }
}

/** Returns whether all nodes are members and no data moves. */
export async function hasSettled(origin: string, nodes: number): Promise<boolean> {
  const response = await fetch(`${origin}/v1/cluster`)
  const state = (await response.json()) as { readonly isAtRest: boolean; readonly members: readonly unknown[] }
  return state.members.length === nodes && state.isAtRest
}

export async function open(options: Options): Promise<Hosted> {
  const processes = new NodeProcesses()
  try {
    const cluster = await startCluster(options, processes)
    const facts = Object.fromEntries(
      cluster.map(({ port }, index) => [index === 0 ? 'port' : `port ${index + 1}`, port]),
    )
    return { facts, totals: () => totalsOf(cluster), close: () => processes.close() }
  } catch (error) {
    await processes.close()
    throw error
  }
}

/** Waits for fresh metrics, and returns the sums of all nodes. */
async function totalsOf(cluster: readonly ClusterNode[]): Promise<Totals> {
  await delay(countersMs)
  const messages = await Promise.all(
    cluster.map(async ({ origin }) => {
      const text = await (await fetch(`${origin}/metrics`)).text()
      return Number(/^sunwise_peer_messages_sent_total (\d+)$/m.exec(text)?.[1])
    }),
  )
  return { ...cpuTotalsOf(cluster), 'peer messages': messages.reduce((sum, count) => sum + count, 0) }
}

/** Returns the processor time of all nodes so far. */
export function cpuTotalsOf(cluster: readonly ClusterNode[]): Totals {
  return { 'nodes cpu us': cluster.reduce((sum, node) => sum + node.cpuMicros(), 0) }
}
