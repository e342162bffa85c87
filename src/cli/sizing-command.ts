/**
 * `bench sizing` estimates how many machines a load needs. It starts three nodes in a temporary
 * directory. A client then writes and reads one key per request. The CPU time of the nodes comes
 * from their `/metrics`. The rest is extrapolated (bench/sizing.ts), and the output says so.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { SunwiseError } from '../base/errors.ts'
import { SeededRandom } from '../base/seeded-random.ts'
import { type Client, connect } from '../client/connect.ts'
import type { BenchRecords } from './bench/bench-records.ts'
import type { BenchSettings } from './bench/bench-run.ts'
import { type Demand, type MeasuredCosts, needsOf, nodeShapes, nodesNeeded } from './bench/sizing.ts'
import type { CommandContext } from './command-context.ts'
import { DevProcess, type NodeReady } from './dev-process.ts'
import { Progress } from './progress.ts'
import { formatBytes, formatCount } from './quantity.ts'
import { note, print } from './terminal.ts'
import { textTable } from './text-table.ts'

/** Replicas of each key, and so the minimum number of nodes. */
const replicas = 3
/** Little memory, so that part of the data is in tables, as in a large store. */
const nodeFlags = ['--shards=1', '--memory=96mb', '--durability=sync', '--http=127.0.0.1:0', '--peer=127.0.0.1:0']
const timeoutMs = 30_000
const restWaitMs = 120_000
const pollMs = 200

/**
 * The peak load of a large shop: 120,000 reads and 12,000 writes per second, with a billion keys.
 */
export const usualDemand: Demand = { readsPerSecond: 120_000, writesPerSecond: 12_000, pairs: 1_000_000_000, replicas }

/** The measurements of one kind of operation. */
type Phase = { readonly perSecond: number; readonly cpuMicros: number }

type Figures = { readonly reads: Phase; readonly writes: Phase; readonly costs: MeasuredCosts }

class Trial implements AsyncDisposable {
  readonly #context: CommandContext
  readonly #directory = mkdtempSync(join(tmpdir(), 'sunwise-sizing-'))
  readonly #nodes: DevProcess[] = []
  readonly #offSignal: () => void
  #ready: readonly NodeReady[] = []

  constructor(context: CommandContext) {
    this.#context = context
    this.#offSignal = context.terminal.onSignal(() => {
      this.#remove()
      context.terminal.exit(130)
    })
  }

  async run(records: BenchRecords, settings: BenchSettings): Promise<Figures> {
    await this.#start()
    const endpoints = this.#ready.map(({ http }) => http)
    await using client = connect({ endpoints, timeoutMs, batchMax: 1, hedges: false })
    const random = new SeededRandom(`${settings.seed} sizing`)
    const writes = await this.#phase('writes', settings, async (record) => {
      await client.put(records.key(record), records.value(record, random.u32()))
    })
    const reads = await this.#phase('reads', settings, () => read(client, records, random.below(settings.num)))
    const sum = await this.#metrics()
    return {
      reads,
      writes,
      costs: {
        readMicros: reads.cpuMicros,
        writeMicros: writes.cpuMicros,
        pairBytes: sum('sunwise_shard_live_bytes') / sum('sunwise_shard_keys'),
        indexBytesPerByte: sum('sunwise_shard_table_index_bytes') / sum('sunwise_shard_table_bytes'),
      },
    }
  }

  async #start(): Promise<void> {
    const { terminal } = this.#context
    const say = (name: string) => (line: string) => note(terminal, `${name}: ${line}`)
    for (let index = 1; index <= replicas; index++) {
      const name = `n${index}`
      const seed = this.#ready[0] === undefined ? [] : [`--join=${this.#ready[0].peer}`]
      const node = new DevProcess(name, [...nodeFlags, `--data-dir=${join(this.#directory, name)}`, ...seed], say(name))
      this.#nodes.push(node)
      const ready = await node.ready
      if (ready === undefined)
        throw new SunwiseError('NOT_READY', `${name} exited before it was ready; see its output above`)
      this.#ready = [...this.#ready, ready]
    }
    const byMs = performance.now() + restWaitMs
    while (!(await this.#isAtRest())) {
      if (performance.now() > byMs)
        throw new SunwiseError('TIMEOUT', 'The nodes did not distribute their partitions in time')
      await delay(pollMs)
    }
  }

  async #isAtRest(): Promise<boolean> {
    const answer = await fetch(`${this.#ready[0]!.http}/v1/cluster`)
    const { isAtRest, members } = (await answer.json()) as { readonly isAtRest?: boolean; readonly members?: unknown[] }
    return isAtRest === true && members?.length === replicas
  }

  /** Runs `operate` once for each record, `concurrency` at a time. */
  async #phase(
    label: string,
    { num, concurrency }: BenchSettings,
    operate: (record: number) => Promise<void>,
  ): Promise<Phase> {
    let begun = 0
    let count = 0
    const cpuBefore = (await this.#metrics())('process_cpu_seconds_total')
    const start = performance.now()
    const state = () => ({
      label,
      count,
      countTotal: num,
      unit: 'operations',
      bytes: 0,
      bytesTotal: undefined,
      failures: 0,
      elapsedMs: performance.now() - start,
    })
    const progress = new Progress(this.#context.terminal, state)
    const lane = async (): Promise<void> => {
      while (begun < num) {
        await operate(begun++)
        count++
      }
    }
    try {
      await Promise.all(Array.from({ length: concurrency }, lane))
    } finally {
      begun = num
      progress.stop()
    }
    const elapsedMs = performance.now() - start
    const cpuSeconds = (await this.#metrics())('process_cpu_seconds_total') - cpuBefore
    return { perSecond: (num * 1000) / elapsedMs, cpuMicros: (cpuSeconds * 1e6) / num }
  }

  /**
   * Reads the metrics of all nodes. The returned function sums a metric over all nodes and shards.
   */
  async #metrics(): Promise<(name: string) => number> {
    const texts = await Promise.all(this.#ready.map(async ({ http }) => (await fetch(`${http}/metrics`)).text()))
    const lines = texts.flatMap((text) => text.split('\n'))
    return (name) =>
      lines.reduce((sum, line) => (/^[a-z_]+/.exec(line)?.[0] === name ? sum + Number(line.split(' ').at(-1)) : sum), 0)
  }

  #remove(): void {
    for (const node of this.#nodes) node.signal('SIGKILL')
    rmSync(this.#directory, { recursive: true, force: true })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#offSignal()
    for (const node of this.#nodes) node.signal('SIGKILL')
    await Promise.all(this.#nodes.map(({ ended }) => ended))
    this.#remove()
  }
}

async function read(client: Client, records: BenchRecords, record: number): Promise<void> {
  const value = (await client.get(records.key(record)))?.value
  const fault = value === undefined ? 'is gone' : records.fault(record, Buffer.from(value), value.length)
  if (fault !== undefined)
    throw new SunwiseError('INTERNAL', `The value of record ${record} ${fault}: the store is at fault`)
}

/** Runs the measurement and prints what `demand` needs. */
export async function sizingCommand(
  context: CommandContext,
  demand: Demand,
  records: BenchRecords,
  settings: BenchSettings,
): Promise<void> {
  await using trial = new Trial(context)
  const { reads, writes, costs } = await trial.run(records, settings)
  if (!Number.isFinite(costs.indexBytesPerByte))
    throw new SunwiseError(
      'BAD_CONFIG',
      'Cannot measure table indexes because no node wrote a table: give a higher --num',
    )
  const needs = needsOf(demand, costs)
  const machines = nodeShapes.map((shape) => ({ nodes: nodesNeeded(needs, shape, demand.replicas), ...shape }))
  const { stdout } = context.terminal
  if (context.output === 'json') {
    const document = {
      name: 'sizing',
      isExtrapolated: true,
      demand,
      measured: { reads, writes, ...costs },
      needs,
      machines,
    }
    return print(stdout, `${JSON.stringify(document)}\n`)
  }
  const measuredRow = (what: string, { perSecond, cpuMicros }: Phase): string[] => [
    what,
    formatCount(perSecond),
    `${formatCount(cpuMicros)} us`,
    formatCount(1e6 / cpuMicros),
  ]
  const { readsPerSecond, writesPerSecond } = demand
  const wanted = readsPerSecond + writesPerSecond
  const mixMicros = (readsPerSecond * reads.cpuMicros + writesPerSecond * writes.cpuMicros) / wanted
  const mixRow = ['requested mix', '', `${formatCount(mixMicros)} us`, formatCount(1e6 / mixMicros)]
  const rows = machines.map(({ nodes, cores, memoryBytes, diskBytes }) => [
    formatCount(nodes),
    formatCount(cores),
    formatBytes(memoryBytes),
    formatBytes(diskBytes),
  ])
  await print(
    stdout,
    [
      `Measured: ${replicas} nodes on this machine, ${formatBytes(records.valueSize)} per value, one key per request\n`,
      textTable(
        ['OPERATION', 'PER SECOND', 'PROCESSOR TIME', 'PER CORE AND SECOND'],
        [measuredRow('read', reads), measuredRow('write', writes), mixRow],
      ),
      `\nExtrapolated, not measured: ${formatCount(demand.readsPerSecond)} reads/s, ${formatCount(demand.writesPerSecond)} writes/s, `,
      `${formatCount(demand.pairs)} pairs x ${demand.replicas}\n`,
      `need ${formatCount(needs.cores)} cores, ${formatBytes(needs.memoryBytes)} of memory, ${formatBytes(needs.diskBytes)} of disk. Any of:\n`,
      textTable(['NODES', 'CORES', 'MEMORY', 'DISK'], rows),
    ].join(''),
  )
}
