/** The phases of large-node-run.ts. Each runs in a new process, which ends by a kill. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import type { Worker } from 'node:worker_threads'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import type { BatchOperation } from '../../src/client/api/store.ts'
import { ControlWord, type ShardMemory } from '../../src/engine/storage/shard-memory.ts'
import type { LocalStore } from '../../src/index.ts'
import { sumOverShards } from '../../src/node/monitoring/metrics/metric-table.ts'
import { applicationLogger } from '../../test/support/event-log.ts'
import { open } from '../harness/build.ts'
import { bytesIn } from '../harness/data-directory.ts'
import { bytesWritten, peakResidentBytes, procField } from '../harness/machine.ts'

export type Phase = {
  readonly name: 'load' | 'read' | 'delete'
  readonly directory: string
  readonly memoryBytes: number
  /** `load` writes the keys from `firstKey` on. Afterwards the store has `keys` keys. */
  readonly firstKey: number
  readonly keys: number
  readonly isSmoke: boolean
}

/** What all threads of the process have used. `reads` counts read system calls of any kind. */
type Cost = {
  readonly ms: number
  readonly cpuMs: number
  readonly reads: number
  readonly writtenBytes: number
}
export type Figures = { readonly [Name in Phase['name']]: Awaited<ReturnType<LargeStore[Name]>> }

export const valueBytes = 1024
export const shards = 2
export const keysPerUser = 10
const batchKeys = 500
const batchesInFlight = 4
const gets = 10_000
const lists = 3
/** Longer than a shard waits before it compacts an idle store, or counts deleted records again. */
const quietMs = { afterPuts: 12_000, afterDeletes: 30_000 }

/** The odd factor scatters the users without collisions, so keys do not arrive in order. */
const prefixOf = (user: number): string => `user:${(Math.imul(user, 0x9e3779b1) >>> 0).toString(16).padStart(8, '0')}:`
export const keyOf = (index: number): string => `${prefixOf(Math.floor(index / keysPerUser))}i${index % keysPerUser}`

const random = new SeededRandom('large')
const noise = Uint8Array.from({ length: 1 << 20 }, () => random.below(256))

function valueAt(index: number): Uint8Array {
  const start = index % (noise.length - valueBytes)
  return noise.subarray(start, start + valueBytes)
}

function used(): Cost {
  const { user, system } = process.cpuUsage()
  const io = { reads: procField(process.pid, 'io', 'syscr'), writtenBytes: bytesWritten() }
  return { ms: performance.now(), cpuMs: (user + system) / 1000, ...io }
}

/** Runs `work` several times in a row, and returns the mean cost. */
async function costOf(times: number, work: () => Promise<unknown>): Promise<Cost> {
  const before = used()
  for (let time = 0; time < times; time++) await work()
  const after = used()
  const mean = (name: keyof Cost): number => Number(((after[name] - before[name]) / times).toPrecision(5))
  return { ms: mean('ms'), cpuMs: mean('cpuMs'), reads: mean('reads'), writtenBytes: mean('writtenBytes') }
}

class LargeStore {
  readonly #phase: Phase
  #store!: LocalStore
  #controls: readonly ShardMemory['control'][] = []

  constructor(phase: Phase) {
    this.#phase = phase
    // The node thread sends the shared memory of its shards when it has started.
    process.on('worker', (worker: Worker) => {
      worker.on('message', (message: { type?: string; init?: { memories: readonly ShardMemory[] } }) => {
        if (message.type === 'started') this.#controls = message.init!.memories.map(({ control }) => control)
      })
    })
  }

  async load() {
    await this.#open()
    const put = (index: number): BatchOperation => ({ op: 'put', key: keyOf(index), value: valueAt(index) })
    const puts = await this.#write(this.#phase.firstKey, 1, put)
    return { puts, space: this.#space(), residentBytes: peakResidentBytes() }
  }

  async read() {
    const { keys } = this.#phase
    const start = await costOf(1, () => this.#open())
    // These writes were acknowledged just before the kill.
    for (let index = Math.max(0, keys - gets); index < keys; index++) await this.#check(index, true)
    const settle = await costOf(1, () => this.#settle(quietMs.afterPuts))
    const users = keys / keysPerUser
    const user = (): string => prefixOf(random.below(users))
    const absentUser = (): string => prefixOf(users + random.below(users))
    return {
      start,
      settle,
      space: this.#space(),
      get: await costOf(gets, () => this.#check(random.below(keys), true)),
      absentGet: await costOf(gets, () => this.#check(keys + random.below(keys), false)),
      // The first list also sorts the keys in memory.
      firstList: await costOf(1, () => this.#list(user(), keysPerUser)),
      list: await costOf(lists, () => this.#list(user(), keysPerUser)),
      emptyList: await costOf(lists, () => this.#list(absentUser(), 0)),
      unfilteredList: await costOf(lists, () => this.#list(absentUser().slice(0, -1), 0)),
      residentBytes: peakResidentBytes(),
    }
  }

  /** Deletes every second key. */
  async delete() {
    await this.#open()
    const deletes = await this.#write(0, 2, (index) => ({ op: 'delete', key: keyOf(index) }))
    const own: { ownHeapBytes?: number } = { ownHeapBytes: process.memoryUsage().heapTotal }
    const settle = await costOf(1, () => this.#settle(quietMs.afterDeletes))
    for (let count = 0; count < gets; count++) {
      const index = random.below(this.#phase.keys)
      await this.#check(index, index % 2 === 1)
    }
    return { deletes, settle, space: this.#space(), residentBytes: peakResidentBytes(), ...own }
  }

  async #open(): Promise<void> {
    const { directory: dir, memoryBytes } = this.#phase
    const logger = applicationLogger((line) => process.stderr.write(`${line}\n`))
    // The check for damage would add its reads to those of gets and lists.
    this.#store = await open({ dir, memoryBytes, shards, durability: 'os', scrubBytesPerSecond: 0, logger })
  }

  #total(metric: string): number {
    return sumOverShards(`sunwise_shard_${metric}`, this.#controls)
  }

  #space() {
    const { directory } = this.#phase
    return {
      directoryBytes: bytesIn(directory),
      tableBytes: bytesIn(join(directory, 'tables')),
      logBytes: bytesIn(join(directory, 'log')),
      indexBytes: this.#total('table_index_bytes'),
      keysInMemory: this.#total('index_entries'),
      tables: this.#total('tables'),
    }
  }

  /** Writes every `stride`th key from `first` on. Retries and counts writes that the store is too busy for. */
  async #write(first: number, stride: number, operationOf: (index: number) => BatchOperation) {
    let next = first
    let retries = 0
    let slowestBatchMs = 0
    const lane = async (): Promise<void> => {
      while (next < this.#phase.keys) {
        let batch: BatchOperation[] = []
        for (; batch.length < batchKeys && next < this.#phase.keys; next += stride) batch.push(operationOf(next))
        const beganMs = performance.now()
        while (batch.length > 0) {
          const results = await this.#store.batchSettled(batch)
          for (const { error } of results) {
            if (error !== undefined && error.code !== 'OVERLOADED' && error.code !== 'TIMEOUT') throw error
          }
          batch = batch.filter((_, at) => results[at]!.error !== undefined)
          retries += batch.length
          if (batch.length > 0) await delay(20)
        }
        slowestBatchMs = Math.max(slowestBatchMs, Math.round(performance.now() - beganMs))
      }
    }
    const cost = await costOf(1, () => Promise.all(Array.from({ length: batchesInFlight }, lane)))
    return { ...cost, retries, slowestBatchMs }
  }

  /** Waits until no compaction has run for `forMs`. */
  async #settle(forMs: number): Promise<void> {
    if (this.#phase.isSmoke) return
    const isCompacting = (): boolean =>
      this.#controls.some((control) => Atomics.load(new Int32Array(control), ControlWord.runningCompactions) > 0)
    for (let busyMs = performance.now(); performance.now() - busyMs < forMs; await delay(100)) {
      if (isCompacting()) busyMs = performance.now()
    }
  }

  async #check(index: number, exists: boolean): Promise<void> {
    const entry = await this.#store.get(keyOf(index))
    const isRight = entry === undefined ? !exists : exists && Buffer.compare(entry.value, valueAt(index)) === 0
    assert.ok(isRight, `Key ${index} must ${exists ? 'have its value' : 'be absent'}`)
  }

  async #list(prefix: string, matches: number): Promise<void> {
    assert.equal((await Array.fromAsync(this.#store.list({ prefix }))).length, matches, prefix)
  }
}

if (import.meta.main) {
  const phase = JSON.parse(process.argv[2]!) as Phase
  writeFileSync(process.argv[3]!, JSON.stringify(await new LargeStore(phase)[phase.name]()))
  process.kill(process.pid, 'SIGKILL')
}
