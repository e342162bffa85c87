/**
 * Cluster demo with three real processes and a real data set. While clients read and write, one
 * node is killed and restarted, and a fourth node joins. Then records are deleted while a node is
 * down, which must not bring them back. Finally every record is read through every node, from one
 * replica each. The demo prints "every record verified: N", or exits with code 1. It also fails if
 * a node is declared dead during the join.
 *
 *     node test/demo/cluster-demo.ts [--records N]
 */

import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { formatCount, formatDuration } from '../../src/cli/quantity.ts'
import { type Client, connect } from '../../src/client/connect.ts'
import type { ClusterStatus } from '../../src/cluster/status.ts'
import { ServerProcess } from '../process/server-process.ts'
import { forEachConcurrently, range } from '../support/concurrency.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { until } from '../support/wait.ts'
import { loadRows, type Row } from './cities.ts'

const lanes = 16
const batchRecords = 100
const timeoutMs = 30_000
const settleMsMax = 600_000
/** One record in this many is deleted. */
const deletesOneIn = 10
const progressMs = 2000
/** How long clients run before a node is killed. */
const calmMs = 2000

type DemoOptions = {
  readonly records: number
  readonly log: (line: string) => void
  /**
   * Breaks the check on purpose, to show that it can fail: this many records are reported as wrong.
   */
  readonly sabotage?: number
}

/** The expected value of each key. Undefined if the key was deleted. */
type Expected = Map<string, Buffer | undefined>

class ClusterDemo {
  readonly #options: DemoOptions
  readonly #rows: readonly Row[]
  readonly #directory = temporaryDirectory()
  readonly #nodes = new Map<string, ServerProcess>()
  readonly #peers = new Map<string, string>()
  readonly #expected: Expected = new Map()
  #isLoading = false
  #done = 0
  #failures = 0

  constructor(options: DemoOptions) {
    this.#options = options
    this.#rows = loadRows(options.records)
  }

  async run(): Promise<number> {
    try {
      for (const name of ['n1', 'n2', 'n3']) await this.#start(name)
      await this.#untilAtRest(3)
      this.#say(`three nodes: ${[...this.#nodes.values()].map(({ ready }) => ready.http).join(', ')}`)
      await this.#withClient((client) => this.#import(client))
      await this.#underLoad(async () => {
        await delay(calmMs)
        await this.#kill('n2')
        await delay(3000)
        await this.#start('n2')
        this.#say('n2 is back')
        const before = await this.#memberFailures()
        await this.#start('n4')
        this.#say('n4 joins')
        await this.#untilAtRest(4)
        const after = await this.#memberFailures()
        if (after.dead > before.dead) throw new Error('A running node was declared dead during the join')
        this.#say(`n4 has its share. No node was declared dead; suspicions: ${after.suspect - before.suspect}`)
      })
      await this.#kill('n3')
      await this.#withClient((client) => this.#delete(client))
      await this.#start('n3')
      this.#say('n3 is back, and was away while records were deleted')
      await this.#repair()
      const verified = await this.#verify()
      for (const [name, node] of this.#nodes) {
        const { code, signal } = await node.stop()
        if (code !== 0) throw new Error(`${name} did not stop cleanly: ${signal ?? `exit code ${code}`}`)
      }
      return verified
    } finally {
      await this.end()
    }
  }

  async end(): Promise<void> {
    await Promise.all([...this.#nodes.values()].map((node) => node.kill()))
  }

  #say(line: string): void {
    this.#options.log(line)
  }

  async #start(name: string): Promise<void> {
    const seeds = [...this.#peers].filter(([other]) => other !== name).map(([, peer]) => peer)
    const flags = ['--shards', '1', '--memory', '256mb', '--peer', this.#peers.get(name) ?? '127.0.0.1:0']
    if (seeds.length > 0) flags.push('--join', seeds.join(','))
    const node = await ServerProcess.start(join(this.#directory, name), { flags })
    this.#nodes.set(name, node)
    this.#peers.set(name, node.ready.peer!)
  }

  async #kill(name: string): Promise<void> {
    await this.#nodes.get(name)!.kill()
    this.#nodes.delete(name)
    this.#say(`${name} killed with SIGKILL`)
  }

  async #untilAtRest(members: number): Promise<void> {
    const byMs = performance.now() + settleMsMax
    const { ready } = [...this.#nodes.values()][0]!
    for (;;) {
      const state = (await (await fetch(`${ready.http}/v1/cluster`)).json()) as {
        readonly isAtRest: boolean
        readonly members: readonly unknown[]
      }
      if (state.isAtRest && state.members.length === members) return
      if (performance.now() > byMs) throw new Error('Data did not come to rest in time')
      await delay(100)
    }
  }

  /**
   * Waits until each node sees all nodes alive. Returns how often they have seen a member become
   * suspect or dead, in total.
   */
  async #memberFailures(): Promise<{ suspect: number; dead: number }> {
    const total = { suspect: 0, dead: 0 }
    for (const [name, { ready }] of this.#nodes) {
      let metrics = ''
      const read = (metric: string, state: string): number => {
        const found = new RegExp(`^${metric}\\{state="${state}"\\} (\\d+)$`, 'm').exec(metrics)
        if (found === null) throw new Error(`${name} does not report ${metric}`)
        return Number(found[1])
      }
      await until(`${name} sees all nodes alive`, async () => {
        metrics = await (await fetch(`${ready.http}/metrics`)).text()
        return read('sunwise_cluster_members', 'alive') === this.#nodes.size
      })
      for (const state of ['suspect', 'dead'] as const)
        total[state] += read('sunwise_cluster_member_failures_total', state)
    }
    return total
  }

  async #withClient(work: (client: Client) => Promise<void>): Promise<void> {
    const endpoints = [...this.#nodes.values()].map(({ ready }) => ready.http)
    await using client = connect({ endpoints, timeoutMs })
    await work(client)
  }

  async #import(client: Client): Promise<void> {
    const startedMs = performance.now()
    await inLanes(this.#rows, batchRecords, async (batch) => {
      const results = await client.batch(batch.map(({ key, value }) => ({ op: 'put', key, value })))
      for (const [index, { error }] of results.entries()) {
        if (error !== undefined) throw error
        this.#expected.set(batch[index]!.key.toString(), batch[index]!.value)
      }
    })
    const elapsedMs = performance.now() - startedMs
    const speed = formatCount((this.#rows.length / elapsedMs) * 1000)
    this.#say(`import: ${formatCount(this.#rows.length)} records in ${formatDuration(elapsedMs)}, ${speed}/s`)
  }

  /** Reads and writes until `work` has finished. Each lane has its own keys. */
  async #underLoad(work: () => Promise<void>): Promise<void> {
    this.#isLoading = true
    await this.#withClient(async (client) => {
      const running = Promise.all(Array.from({ length: lanes }, (_, lane) => this.#load(client, lane)))
      const shown = this.#showProgress()
      try {
        // A wrong response ends the race at once. Lanes that finish before `work` do not.
        await Promise.race([work(), running.then(() => new Promise<never>(() => {}))])
      } finally {
        this.#isLoading = false
        await Promise.allSettled([running, shown])
      }
      await running
    })
    this.#say(`${formatCount(this.#done)} reads and writes went on meanwhile, ${formatCount(this.#failures)} failed`)
  }

  async #load(client: Client, lane: number): Promise<void> {
    const own = this.#rows.filter((_, index) => index % lanes === lane)
    for (let round = 0; this.#isLoading; round++) {
      const row = own[round % own.length]!
      const key = row.key.toString()
      try {
        const value = (await client.get(row.key))?.value
        if (value === undefined || !this.#expected.get(key)!.equals(value)) throw new Error(`${key} is not as written`)
        this.#done++
      } catch (error) {
        this.#noteFailure(error)
        continue
      }
      const next = Buffer.from(`round ${round}: ${row.value}`)
      // After an unknown outcome, write again: a replica may have the value, and spread it later.
      for (let isWritten = false; !isWritten; ) {
        try {
          await client.put(row.key, next)
          isWritten = true
        } catch (error) {
          this.#noteFailure(error)
        }
      }
      this.#expected.set(key, next)
      this.#done++
    }
  }

  /** Counts errors that report an outcome. Any other error ends the demo. */
  #noteFailure(error: unknown): void {
    if (!(error instanceof Error) || !('outcome' in error)) throw error
    this.#failures++
  }

  /** Starts a comparison of all replicas, and waits until they are equal. */
  async #repair(): Promise<void> {
    const { ready } = [...this.#nodes.values()][0]!
    const byMs = performance.now() + settleMsMax
    for (let hasStarted = false; ; ) {
      if (!hasStarted) {
        const response = await fetch(`${ready.http}/v1/repair`, { method: 'POST' })
        hasStarted = ((await response.json()) as { readonly silent?: readonly string[] }).silent?.length === 0
      }
      const { tasks, nodes } = await this.#status()
      const isDone = tasks.every(({ kind }) => kind !== 'repair') && nodes.every(({ liveness }) => liveness === 'up')
      if (hasStarted && isDone) break
      if (performance.now() > byMs) throw new Error('Replicas did not become equal in time')
      await delay(200)
    }
    this.#say('all replicas are compared')
  }

  async #showProgress(): Promise<void> {
    let before = 0
    while (this.#isLoading) {
      await delay(progressMs)
      this.#say(`  ${formatCount(((this.#done - before) * 1000) / progressMs)} operations/s${await this.#tasks()}`)
      before = this.#done
    }
  }

  async #status(): Promise<ClusterStatus> {
    const { ready } = [...this.#nodes.values()][0]!
    return (await (await fetch(`${ready.http}/v1/status`)).json()) as ClusterStatus
  }

  /** Returns the background tasks of the cluster and their progress. */
  async #tasks(): Promise<string> {
    try {
      const { tasks } = await this.#status()
      return tasks
        .map(({ about, total, done, unit }) => `; ${about}: ${formatCount(total - done)} ${unit} left`)
        .join('')
    } catch {
      // This node was just killed.
      return ''
    }
  }

  async #delete(client: Client): Promise<void> {
    const deleted = this.#rows.filter((_, index) => index % deletesOneIn === 0)
    await inLanes(deleted, 1, async ([row]) => {
      await client.delete(row!.key)
      this.#expected.set(row!.key.toString(), undefined)
    })
    this.#say(`${formatCount(deleted.length)} records deleted`)
  }

  /** Reads every record through every node, from a single replica. */
  async #verify(): Promise<number> {
    let sabotage = this.#options.sabotage ?? 0
    for (const [name, { ready }] of this.#nodes) {
      await using client = connect({ endpoints: [ready.http], timeoutMs })
      const wrong: string[] = []
      await inLanes(this.#rows, batchRecords, async (batch) => {
        const results = await client.batch(
          batch.map(({ key }) => ({ op: 'get', key })),
          { r: 'one' },
        )
        for (const [index, { entry, error }] of results.entries()) {
          if (error !== undefined && error.code !== 'NOT_FOUND') throw error
          const key = batch[index]!.key.toString()
          const expected = this.#expected.get(key)
          const found = entry?.value
          const isRight = expected === undefined ? found === undefined : found !== undefined && expected.equals(found)
          if (!isRight || sabotage-- > 0) wrong.push(key)
        }
      })
      if (wrong.length > 0) {
        throw new Error(
          `${formatCount(wrong.length)} records are wrong at ${name}, such as ${wrong.slice(0, 3).join(', ')}`,
        )
      }
    }
    return this.#rows.length
  }
}

/** Runs `work` over `items` in batches, several at a time. */
async function inLanes<Item>(
  items: readonly Item[],
  size: number,
  work: (batch: readonly Item[]) => Promise<void>,
): Promise<void> {
  await forEachConcurrently(range(items.length, size), lanes, (at) => work(items.slice(at, at + size)))
}

/** Runs the demo and returns the number of verified records. Throws at the first error. */
export function runClusterDemo(options: DemoOptions): Promise<number> {
  return new ClusterDemo(options).run()
}

/** Runs the demo until it ends or a signal arrives. Leaves no node and no data behind. */
async function runUntilSignal(options: DemoOptions): Promise<number> {
  const demo = new ClusterDemo(options)
  const stopped = new Promise<never>((_, reject) => {
    for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => reject(new Error(`ended by ${signal}`)))
  })
  try {
    return await Promise.race([demo.run(), stopped])
  } finally {
    await demo.end()
  }
}

if (import.meta.main) {
  const { values } = parseArgs({ options: { records: { type: 'string' } } })
  const records = values.records === undefined ? Number.MAX_SAFE_INTEGER : Number(values.records)
  if (!Number.isInteger(records) || records < 100) {
    process.stderr.write('--records must be a number of at least 100\n')
    process.exit(2)
  }
  try {
    const verified = await runUntilSignal({ records, log: (line) => process.stdout.write(`${line}\n`) })
    process.stdout.write(`every record verified: ${formatCount(verified)}\n`)
  } catch (error) {
    process.stderr.write(`${error instanceof Error ? error.message : error}\n`)
    // Exits now, because lanes may still wait for nodes that are gone.
    process.exit(1)
  }
}
