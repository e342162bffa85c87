/**
 * Tests one store with far more records than fit into memory:
 *
 *   node test/soak/large.ts [--records N] [--memory MIB] [--seed S]
 *
 *   load      Writes records of 16 + 100 bytes in batches.
 *   settle    Waits until all compactions are done.
 *   reads     Reads random keys, existing and missing, and compares each value. Counts the file
 *             reads of this thread and those that the pool did for it.
 *   latency   Measures reads at half of the maximum load, first during flushes and compactions, and then
 *             with as many writes to a few keys, which cause almost no flushes and compactions. Most of
 *             both latencies is garbage collection of the writing thread. With compactions, reads may
 *             take at most three times as long.
 *   backup    Backs up the store while a writer overwrites the keys in order.
 *   restart   Opens the store again.
 *   compare   Checks every key of the store and of the restored backup. The backup must contain all
 *             writes from before it began, and none from after it ended.
 *   crash     Kills a server on the same data while clients write, and opens the store again.
 *
 * Appends one line of results to docs/evidence/runs.jsonl. Exit codes: 1 if a check failed (the
 * directory is kept), 2 for bad arguments.
 */
import { execFileSync } from 'node:child_process'
import { randomInt } from 'node:crypto'
import { appendFileSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import type { Worker } from 'node:worker_threads'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import { connect } from '../../src/client/connect.ts'
import { residentBytesMax } from '../../src/config.ts'
import { sumOverShards } from '../../src/host/metrics/metric-table.ts'
import type { BatchOperation, LocalStore } from '../../src/index.ts'
import type { ShardMemory } from '../../src/storage/shard-memory.ts'
import { ServerProcess } from '../process/server-process.ts'
import { sourceUnderTest } from '../source-under-test.ts'
import { applicationLogger } from '../support/event-log.ts'
import { SteadyLoad } from './steady-load.ts'

const MiB = 1024 * 1024
const valueBytes = 100
const batchOperations = 1000
const batchesUnderWay = 4
/** Number of batches that are overwritten before a backup begins, and after it ended. */
const leadBatches = 100
const wrongMax = 20
/** Maximum write rate beside reads at full speed. */
const putsPerMsMost = 50
const load = 0.5
const probeMs = 5_000
const latencyMs = 20_000
/** Number of keys that are written while there is nothing to compact. */
const hotKeys = 1000
/** Maximum factor by which compactions may slow down reads. */
const slowerMost = 3
/**
 * How long clients write before the server is killed, and how many other keys are read after that.
 */
const crashMs = 10_000
const crashReads = 1_000_000
const project = join(import.meta.dirname, '..', '..')

// Test the built package, like users install it. Threads that run TypeScript need about 10 MB more
// each.
execFileSync(process.execPath, [join(project, 'deploy', 'build.ts')], { stdio: 'inherit' })
const built = (name: string): string => join(project, 'dist', name)
const { open } = (await import(built('index.js'))) as typeof import('../../src/index.ts')
const { restoreBackup } = (await import(built('host/backup.js'))) as typeof import('../../src/host/backup/backup.ts')

type Plan = { readonly records: number; readonly memoryBytes: number; readonly seed: number }

const keyOf = (index: number): string => `key ${String(index).padStart(12, '0')}`

/**
 * Fills `into` with the value of a write of a key. Values can be recomputed, and no two are equal.
 */
function fillValue(into: Uint8Array, index: number, write: number): void {
  let state = (Math.imul(index + 1, 0x9e37_79b1) ^ Math.imul(write + 1, 0x85eb_ca6b)) >>> 0
  for (let at = 0; at < into.length; at++) {
    state = (Math.imul(state, 0x0001_9660d) + 0x3c6e_f35f) >>> 0
    into[at] = state >>> 24
  }
  new DataView(into.buffer, into.byteOffset).setUint32(0, index)
  new DataView(into.buffer, into.byteOffset).setUint32(4, write)
}

/** Compactions are done if they write nothing for `quietMs`. The test waits at most `settleMsMax`. */
const quietMs = 2000
const settleMsMax = 600_000
let memories: readonly ShardMemory[] = []
/** Sums a counter over all shards of the open store. */
const total = (name: string): number =>
  sumOverShards(
    `sunwise_shard_${name}`,
    memories.map(({ control }) => control),
  )
/** Number of read system calls of this thread, and of blocks that were read asynchronously. */
const readCalls = (): number =>
  Number(/syscr: (\d+)/.exec(readFileSync('/proc/thread-self/io', 'utf8'))![1]) + total('table_slow_reads_total')
/** Bytes that this process has read from the device for any reason. */
const deviceBytes = (): number => Number(/^read_bytes: (\d+)/m.exec(readFileSync('/proc/self/io', 'utf8'))![1])
const memoryBytesMost = (): number =>
  Number(/VmHWM:\s+(\d+)/.exec(readFileSync('/proc/self/status', 'utf8'))![1]) * 1024
const bytesIn = (directory: string): number =>
  (readdirSync(directory, { recursive: true }) as string[]).reduce(
    (sum, name) => sum + (statSync(join(directory, name), { throwIfNoEntry: false })?.size ?? 0),
    0,
  )

class LargeStore {
  readonly directory = mkdtempSync(join(tmpdir(), 'sunwise-large-'))
  readonly wrong: string[] = []
  readonly stats: Record<string, number> = {}
  readonly #plan: Plan
  readonly #random: SeededRandom
  readonly #started = performance.now()
  readonly #seen = new Uint8Array(valueBytes)
  readonly #wanted = new Uint8Array(valueBytes)
  /** Keys below `#acknowledged` were overwritten. Keys below `#begun` may have been. */
  #acknowledged = 0
  #begun = 0

  constructor(plan: Plan) {
    this.#plan = plan
    this.#random = new SeededRandom(plan.seed)
  }

  get seconds(): number {
    return Math.round((performance.now() - this.#started) / 1000)
  }

  say(text: string): void {
    process.stdout.write(`${String(this.seconds).padStart(6)} s  ${text}\n`)
  }

  async run(): Promise<void> {
    const { records } = this.#plan
    const backups = join(this.directory, 'backups')
    {
      await using store = await this.#open('data')
      await this.#timed('load', records, () => this.#write(store, 0, records, 0))
      this.stats['settleSeconds'] = await this.#settle()
      this.stats['diskBytes'] = bytesIn(join(this.directory, 'data'))
      await this.#timed('reads', 1_000_000, () => this.#read(store, 1_000_000, true))
      await this.#timed('absent', 1_000_000, () => this.#read(store, 1_000_000, false))
      await this.#measureLatency(store)
      this.#checkMemory()
      this.stats['servingBytesMost'] = this.stats['storeBytesMost']!
      await this.#backUp(store, backups)
      this.stats['memoryBytesMost'] = memoryBytesMost()
    }
    const begun = performance.now()
    {
      await using store = await this.#open('data')
      this.stats['restartMs'] = Math.round(performance.now() - begun)
      this.say(`open again after ${this.stats['restartMs']} ms, ${store.recoveredRecords} records of the log`)
      await this.#timed('compare', records, () => this.#compare(store, this.#acknowledged, this.#begun))
    }
    await this.#timed('restore', records, async () => {
      await restoreBackup(backups, this.stats['backupNumber']!, join(this.directory, 'restored'), () => {})
    })
    await using restored = await this.#open('restored')
    await this.#timed('compareRestored', records, () =>
      this.#compare(restored, this.stats['acknowledgedBefore']!, this.stats['begunAfter']!),
    )
    await this.#crash()
  }

  /**
   * Measures a start after a SIGKILL under load, and checks that all acknowledged writes are there.
   */
  async #crash(): Promise<void> {
    const flags = ['--memory', `${this.#plan.memoryBytes / MiB}mb`, '--durability', 'os']
    const server = await ServerProcess.start(join(this.directory, 'data'), { program: built('main.js'), flags })
    const late: string[] = []
    {
      await using client = connect({ endpoints: [server.ready.http], attemptsMax: 1 })
      let isOver = false
      const lane = async (_: unknown, number: number): Promise<void> => {
        for (let index = 0; !isOver; index++) {
          const key = `late ${number} ${index}`
          await client.put(key, key).then(
            () => late.push(key),
            () => {},
          )
        }
      }
      const lanes = Array.from({ length: 256 }, lane)
      await delay(crashMs)
      await server.kill()
      isOver = true
      await Promise.all(lanes)
    }
    const begun = performance.now()
    await using store = await this.#open('data')
    this.stats['crashRestartMs'] = Math.round(performance.now() - begun)
    this.stats['crashAcknowledged'] = late.length
    for (const key of late) if (store.getSync(key) === undefined) this.#note(`"${key}" was acknowledged, and is lost`)
    for (let reads = 0; reads < crashReads; reads++) {
      const index = this.#random.below(this.#plan.records)
      const read = store.readInto(keyOf(index), this.#seen)
      const length = typeof read === 'number' ? read : await read
      this.#verify(index, length, index < this.#acknowledged ? 1 : 0, index < this.#begun ? 1 : 0)
    }
    this.say(
      `killed behind ${late.length} acknowledged writes, open again after ${this.stats['crashRestartMs']} ms; ${this.wrong.length} wrong`,
    )
  }

  /** Waits until compactions are done. Returns the seconds that this took. */
  async #settle(): Promise<number> {
    const begun = performance.now()
    const written = (): number => total('flushed_bytes_total') + total('compacted_bytes_total')
    for (let before = -1; written() !== before; ) {
      before = written()
      if (performance.now() - begun > settleMsMax) this.#note(`Compactions do not end within ${settleMsMax / 1000} s`)
      if (this.wrong.length > 0) break
      await delay(quietMs)
    }
    return Math.round((performance.now() - begun) / 1000)
  }

  #open(name: string): Promise<LocalStore> {
    return open({
      dir: join(this.directory, name),
      memoryBytes: this.#plan.memoryBytes,
      durability: 'os',
      logger: applicationLogger((line) => this.say(line)),
    })
  }

  /**
   * Records the peak memory of the process without the heap of this thread, which belongs to the
   * application. Stops after the first store was closed, since its memory is freed while the next
   * one is open.
   */
  watchMemory(): void {
    if (this.stats['memoryBytesMost'] !== undefined) return
    const { rss, heapTotal } = process.memoryUsage()
    this.stats['storeBytesMost'] = Math.max(this.stats['storeBytesMost'] ?? 0, rss - heapTotal)
  }

  /**
   * Checks the memory limit of a node: its budget plus 10%, plus the overhead of threads and
   * engine.
   */
  #checkMemory(): void {
    const bound = residentBytesMax(this.#plan.memoryBytes)
    const most = this.stats['storeBytesMost']!
    if (most <= bound) return
    this.#note(`It had ${Math.round(most / MiB)} MiB in memory, and may have ${Math.round(bound / MiB)}`)
  }

  /** Runs a phase, and records its operations per second. */
  async #timed(phase: string, operations: number, work: () => Promise<void> | void): Promise<void> {
    const begun = performance.now()
    const callsBefore = readCalls()
    const loadsBefore = total('table_slow_reads_total')
    const deviceBefore = deviceBytes()
    await work()
    this.watchMemory()
    const seconds = (performance.now() - begun) / 1000
    this.stats[`${phase}PerSecond`] = Math.round(operations / seconds)
    const calls = ((readCalls() - callsBefore) / operations).toFixed(3)
    const memory = Math.round(memoryBytesMost() / MiB)
    const own = Math.round(this.stats['storeBytesMost']! / MiB)
    const loads = total('table_slow_reads_total') - loadsBefore
    const deviceMiB = Math.round((deviceBytes() - deviceBefore) / MiB)
    this.say(
      `${phase}: ${operations} in ${seconds.toFixed(1)} s, ${calls} read calls each, ${loads} of them asynchronous, ${deviceMiB} MiB from the device; at most ${memory} MiB resident, ${own} without this thread's heap; ${this.wrong.length} wrong`,
    )
    if (phase === 'reads' || phase === 'absent') this.stats[`${phase}Calls`] = Number(calls)
  }

  #note(problem: string): void {
    if (this.wrong.length < wrongMax) this.say(`WRONG: ${problem}`)
    this.wrong.push(problem)
  }

  /** Writes the keys from `first` up to, but not including, `end`, in that order. */
  async #write(store: LocalStore, first: number, end: number, write: number, signal?: AbortSignal): Promise<void> {
    let next = first
    const done = new Set<number>()
    const lane = async (): Promise<void> => {
      // Reuse one buffer for the values of all batches, so that the test itself creates no garbage.
      const values = new Uint8Array(batchOperations * valueBytes)
      while (next < end && signal?.aborted !== true) {
        const from = next
        next = Math.min(end, from + batchOperations)
        const batch: BatchOperation[] = []
        for (let index = from; index < next; index++) {
          const value = values.subarray((index - from) * valueBytes, (index - from + 1) * valueBytes)
          fillValue(value, index, write)
          batch.push({ op: 'put', key: keyOf(index), value })
        }
        if (write > 0) this.#begun = next
        for (let left = batch; left.length > 0; ) {
          const results = await store.batch(left)
          for (const { error } of results) {
            if (error !== undefined && error.code !== 'OVERLOADED') throw error
          }
          left = left.filter((_, at) => results[at]!.error !== undefined)
        }
        done.add(from)
        while (write > 0 && done.delete(this.#acknowledged)) this.#acknowledged += batchOperations
      }
    }
    await Promise.all(Array.from({ length: batchesUnderWay }, lane))
  }

  /** Reads random keys, one after the other. */
  async #read(store: LocalStore, reads: number, isThere: boolean): Promise<void> {
    for (let left = reads; left > 0; left--) {
      const index = this.#random.below(this.#plan.records)
      // The read returns a promise only if it needs the disk.
      const read = store.readInto(isThere ? keyOf(index) : `${keyOf(index)}?`, this.#seen)
      const length = typeof read === 'number' ? read : await read
      if (isThere) this.#verify(index, length, 0, 0)
      else if (length !== -1) this.#note(`Key ${index} followed by ? is not there, and has ${length} bytes`)
    }
  }

  /**
   * Measures read latency at half load, with and without flushes and compactions. Writes store the
   * values that the keys already have.
   */
  async #measureLatency(store: LocalStore): Promise<void> {
    const draw = (): number => this.#random.below(this.#plan.records)
    const read = (): Promise<unknown> | undefined => {
      const length = store.readInto(keyOf(draw()), this.#seen)
      return typeof length === 'number' ? undefined : length
    }
    let written = this.#plan.records
    const value = new Uint8Array(valueBytes)
    const put = (): Promise<unknown> => {
      const index = this.#random.below(written)
      fillValue(value, index, 0)
      return store.put(keyOf(index), value)
    }
    const steady = new SteadyLoad(read, put)
    const most = await steady.run({ durationMs: probeMs, putsPerMs: putsPerMsMost })
    const readsPerMs = (load * most.reads) / most.elapsedMs
    const compactions = total('compactions_total')
    const beside = await steady.run({ durationMs: latencyMs, putsPerMs: load * putsPerMsMost, readsPerMs })
    const p99Us = (): number => Math.round(steady.histogram.percentile(99) / 1000)
    this.stats['halfLoadReadsPerSecond'] = Math.round((1000 * beside.reads) / beside.elapsedMs)
    this.stats['halfLoadPutsPerSecond'] = Math.round((1000 * beside.puts) / beside.elapsedMs)
    this.stats['halfLoadCompactions'] = total('compactions_total') - compactions
    this.stats['compactingP99Us'] = p99Us()
    await this.#settle()
    written = hotKeys
    // Flush earlier writes from memory first.
    await steady.run({ durationMs: latencyMs, putsPerMs: load * putsPerMsMost, readsPerMs })
    await this.#settle()
    const compactionsBefore = total('compactions_total')
    await steady.run({ durationMs: latencyMs, putsPerMs: load * putsPerMsMost, readsPerMs })
    this.stats['calmP99Us'] = p99Us()
    this.stats['calmCompactions'] = total('compactions_total') - compactionsBefore
    this.watchMemory()
    const { halfLoadReadsPerSecond, halfLoadPutsPerSecond, halfLoadCompactions } = this.stats
    const { compactingP99Us = 0, calmP99Us = 0, calmCompactions } = this.stats
    this.say(
      `latency: p99 of ${halfLoadReadsPerSecond} reads a second beside ${halfLoadPutsPerSecond} puts a second ${compactingP99Us} us with ${halfLoadCompactions} compactions, ${calmP99Us} us with ${calmCompactions}`,
    )
    if (compactingP99Us > slowerMost * calmP99Us) {
      this.#note(`Compactions make the p99 of reads ${(compactingP99Us / calmP99Us).toFixed(1)} times as long`)
    }
  }

  /**
   * Checks that keys below `sure` have their second value, and keys from `maybe` on their first.
   * Keys in between may have either.
   */
  async #compare(store: LocalStore, sure: number, maybe: number): Promise<void> {
    for (let index = 0; index < this.#plan.records; index++) {
      const read = store.readInto(keyOf(index), this.#seen)
      const length = typeof read === 'number' ? read : await read
      this.#verify(index, length, index < sure ? 1 : 0, index < maybe ? 1 : 0)
    }
  }

  #verify(index: number, length: number, least: number, most: number): void {
    if (length !== valueBytes) return this.#note(`Key ${index} has ${length} bytes`)
    const write = new DataView(this.#seen.buffer).getUint32(4)
    fillValue(this.#wanted, index, write)
    if (Buffer.compare(this.#seen, this.#wanted) !== 0) return this.#note(`Key ${index} has the bytes of another write`)
    if (write < least || write > most) this.#note(`Key ${index} shows write ${write}, not one of ${least} to ${most}`)
  }

  /** Waits until the writer has finished this many more batches, or all of them. */
  async #acknowledgedAfter(batches: number, writing: Promise<void>): Promise<void> {
    const target = Math.min(this.#plan.records, this.#acknowledged + batches * batchOperations)
    // If the writer fails, its error ends the wait.
    while (this.#acknowledged < target) await Promise.race([new Promise(setImmediate), writing])
  }

  /** Backs up the store while a writer overwrites keys. */
  async #backUp(store: LocalStore, directory: string): Promise<void> {
    const ending = new AbortController()
    const writing = this.#write(store, 0, this.#plan.records, 1, ending.signal)
    await this.#acknowledgedAfter(leadBatches, writing)
    this.stats['acknowledgedBefore'] = this.#acknowledged
    const begun = performance.now()
    const summary = await store.backup(directory)
    const seconds = (performance.now() - begun) / 1000
    this.stats['begunAfter'] = this.#begun
    this.stats['backupNumber'] = summary.number
    this.stats['backupSeconds'] = Math.round(seconds)
    await this.#acknowledgedAfter(leadBatches, writing)
    ending.abort()
    await writing
    this.say(
      `backup in ${seconds.toFixed(1)} s beside ${this.stats['begunAfter'] - this.stats['acknowledgedBefore']} writes; ${JSON.stringify(summary)}`,
    )
    if (this.stats['begunAfter'] === this.stats['acknowledgedBefore'])
      this.#note('Nothing was written during the backup')
  }
}

/** Parses the arguments. Returns undefined if they are invalid. */
function planOf(): Plan | undefined {
  try {
    const { values } = parseArgs({
      options: {
        records: { type: 'string', default: '20000000' },
        memory: { type: 'string', default: '256' },
        seed: { type: 'string', default: String(randomInt(2 ** 31)) },
      },
    })
    const plan = {
      records: Number(values.records),
      memoryBytes: Number(values.memory) * MiB,
      seed: Number(values.seed),
    }
    // Acknowledged records are counted in whole batches.
    const isRight = plan.records > 0 && plan.records % batchOperations === 0 && plan.memoryBytes > 0
    return isRight && Number.isSafeInteger(plan.seed) ? plan : undefined
  } catch {
    return undefined
  }
}

const plan = planOf()
if (plan === undefined) {
  process.stderr.write('Usage: node test/soak/large.ts [--records N, in thousands] [--memory MIB] [--seed S]\n')
  process.exit(2)
}
// Read before the run, since the working tree may change during it.
const source = sourceUnderTest()
// The node thread of each store sends the shared memory of its shards when it has started.
process.on('worker', (worker: Worker) => {
  worker.on('message', (message: { type?: string; init?: { memories: readonly ShardMemory[] } }) => {
    if (message.type === 'started') memories = message.init!.memories
  })
})
const large = new LargeStore(plan)
large.say(`${plan.records} records in ${plan.memoryBytes / MiB} MiB; seed ${plan.seed}; ${large.directory}`)
const watch = setInterval(() => large.watchMemory(), 100)
try {
  await large.run()
} catch (error) {
  large.wrong.push(String(error))
  process.stderr.write(`${error instanceof Error ? error.stack : error}\n`)
}
clearInterval(watch)
const line = {
  run: 'large',
  at: new Date().toISOString(),
  ...source,
  ...plan,
  ...large.stats,
  failures: large.wrong.length,
  seconds: large.seconds,
}
mkdirSync(join(project, 'docs', 'evidence'), { recursive: true })
appendFileSync(join(project, 'docs', 'evidence', 'runs.jsonl'), `${JSON.stringify(line)}\n`)
large.say(JSON.stringify(line))
if (large.wrong.length === 0) rmSync(large.directory, { recursive: true, force: true })
else large.say(`${large.wrong.length} wrong; seed ${plan.seed}; the directory ${large.directory} is kept`)
process.exitCode = large.wrong.length === 0 ? 0 : 1
