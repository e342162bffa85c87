/**
 * Runs one workload against an open store. `concurrency` loops each start the next operation when
 * the previous one is done. Reads are synchronous on this thread, as in an application. Writes are
 * awaited.
 *
 * A read must return a value that was written for its record. If this command has successfully
 * written the record, the read must find a value. Any other result ends the run.
 */
import { setImmediate as nextTurn } from 'node:timers/promises'
import { SunwiseError } from '../../base/errors.ts'
import { Histogram } from '../../base/histogram.ts'
import { SeededRandom } from '../../base/seeded-random.ts'
import type { LocalStore } from '../../index.ts'
import type { BenchRecords } from './bench-records.ts'
import { type KeyChooser, LatestChooser, ScrambledChooser, UniformChooser } from './key-chooser.ts'
import { kindAt, type OperationKind, type Workload } from './workload.ts'

export type BenchSettings = {
  readonly num: number
  readonly concurrency: number
  readonly seed: number
}

/** The methods of a store that benchmarks use. */
export type BenchedStore = Pick<LocalStore, 'readInto' | 'put'> & {
  list(options: {
    readonly prefix: Uint8Array
  }): AsyncIterable<{ readonly keyBytes: Uint8Array; readonly value: Uint8Array }>
}

/** The result of one benchmark. */
export type BenchResult = {
  readonly name: string
  readonly operations: number
  readonly elapsedMs: number
  /** Size of the keys and values read or written. */
  readonly bytes: number
  readonly reads: number
  readonly found: number
  /** Latency of each operation in nanoseconds. */
  readonly histogram: Histogram
}

/** The progress of a run. */
export type BenchProgress = { done: number; bytes: number }

/** Tracks the number of records, and which of them this command has written. */
export class KnownRecords {
  count: number
  #written: Uint8Array

  constructor(count: number) {
    this.count = count
    this.#written = new Uint8Array((count >>> 3) + 1)
  }

  /** Records an acknowledged write. */
  add(record: number): void {
    const byte = record >>> 3
    if (byte >= this.#written.length) {
      const larger = new Uint8Array(2 * byte + 1)
      larger.set(this.#written)
      this.#written = larger
    }
    this.#written[byte]! |= 1 << (record & 7)
  }

  has(record: number): boolean {
    return ((this.#written[record >>> 3] ?? 0) & (1 << (record & 7))) !== 0
  }
}

const scanKeysMax = 100
/** Milliseconds of consecutive reads before other loops and the terminal get a turn. */
const sliceMs = 2
/** Concurrent puts of the extra writer. */
const writerPuts = 64

export class BenchRun {
  readonly #store: BenchedStore
  readonly #workload: Workload
  readonly #records: BenchRecords
  readonly #known: KnownRecords
  readonly #settings: BenchSettings
  readonly #random: SeededRandom
  readonly #chooser: KeyChooser
  readonly #histogram = new Histogram()
  readonly #key: Uint8Array
  /** Free buffers for reads. */
  readonly #intos: Buffer[] = []
  /** Buffer for reads of missing keys. */
  readonly #unwanted: Uint8Array
  readonly #operations: number
  readonly #progress: BenchProgress
  #started = 0
  #isDone = false
  #nextRecord = 0
  #reads = 0
  #found = 0
  #sliceEnd = 0

  constructor(
    store: BenchedStore,
    workload: Workload,
    records: BenchRecords,
    known: KnownRecords,
    settings: BenchSettings,
    progress: BenchProgress,
  ) {
    this.#store = store
    this.#workload = workload
    this.#records = records
    this.#known = known
    this.#settings = settings
    this.#progress = progress
    this.#operations = Math.max(1, Math.round(settings.num * workload.share))
    this.#random = new SeededRandom(`${settings.seed} ${workload.name}`)
    const draws = new SeededRandom(`${settings.seed} ${workload.name} records`)
    this.#chooser =
      workload.records === 'scrambled'
        ? new ScrambledChooser(draws, known.count)
        : workload.records === 'latest'
          ? new LatestChooser(draws, known.count)
          : new UniformChooser(draws, known.count)
    this.#key = new Uint8Array(records.keySize)
    this.#unwanted = new Uint8Array(records.valueSize)
  }

  /**
   * @throws INTERNAL if a read returns a wrong result, and the errors of refused writes
   */
  async run(): Promise<BenchResult> {
    const start = performance.now()
    this.#sliceEnd = start + sliceMs
    const loops = Array.from({ length: this.#settings.concurrency }, () => this.#loop())
    const writer = this.#workload.hasWriter ? this.#write() : undefined
    try {
      await Promise.all(loops)
    } finally {
      this.#isDone = true
    }
    const elapsedMs = performance.now() - start
    await writer
    return {
      name: this.#workload.name,
      operations: this.#operations,
      elapsedMs,
      bytes: this.#progress.bytes,
      reads: this.#reads,
      found: this.#found,
      histogram: this.#histogram,
    }
  }

  async #loop(): Promise<void> {
    const { mix } = this.#workload
    while (this.#started < this.#operations && !this.#isDone) {
      this.#started++
      const kind = kindAt(mix, this.#random.u32() / 2 ** 32)
      const start = performance.now()
      const waiting = this.#operate(kind)
      if (waiting !== undefined) await waiting
      const now = performance.now()
      this.#histogram.record((now - start) * 1e6)
      this.#progress.done++
      if (now < this.#sliceEnd) continue
      await nextTurn()
      this.#sliceEnd = performance.now() + sliceMs
    }
  }

  /**
   * Runs the extra writer until the readers are done. It only gets a turn between slices of reads,
   * so it starts many puts at once.
   */
  async #write(): Promise<void> {
    while (!this.#isDone) {
      const puts = Array.from({ length: writerPuts }, () => this.#put(this.#random.below(this.#known.count)))
      await Promise.all(puts)
    }
  }

  /** Returns undefined if the operation has completed synchronously. */
  #operate(kind: OperationKind): Promise<void> | undefined {
    switch (kind) {
      case 'read':
        return this.#read(this.#chooser.next())
      case 'missing':
        return this.#readMissing(this.#chooser.next())
      case 'update':
        return this.#put(this.#workload.records === 'sequence' ? this.#nextRecord++ : this.#chooser.next())
      case 'insert':
        return this.#insert()
      case 'modify': {
        const record = this.#chooser.next()
        const reading = this.#read(record)
        return reading === undefined ? this.#put(record) : reading.then(() => this.#put(record))
      }
      case 'scan':
        return this.#scan(this.#chooser.next(), 1 + this.#random.below(scanKeysMax))
      default:
        return kind satisfies never
    }
  }

  /** Returns undefined if the read has completed synchronously. */
  #read(record: number): Promise<void> | undefined {
    const mustBeThere = this.#known.has(record)
    this.#records.writeKey(record, this.#key)
    const into = this.#intos.pop() ?? Buffer.from(new ArrayBuffer((this.#records.valueSize + 7) & ~7))
    const length = this.#store.readInto(this.#key, into)
    if (typeof length === 'number') {
      this.#take(record, mustBeThere, length, into)
      return undefined
    }
    return length.then((known) => this.#take(record, mustBeThere, known, into))
  }

  #take(record: number, mustBeThere: boolean, length: number, into: Buffer): void {
    this.#reads++
    if (length === -1) {
      if (mustBeThere) throw this.#wrong(record, 'is gone although its write was acknowledged')
      this.#intos.push(into)
      return
    }
    this.#found++
    this.#progress.bytes += this.#key.length + this.#records.valueSize
    const fault = this.#records.fault(record, into, length < 0 ? -2 - length : length)
    if (fault !== undefined) throw this.#wrong(record, fault)
    this.#intos.push(into)
  }

  /** Reads a key that is one byte longer than all written keys. */
  #readMissing(record: number): Promise<void> | undefined {
    const key = Buffer.allocUnsafe(this.#key.length + 1)
    this.#records.writeKey(record, key)
    key[this.#key.length] = 46
    this.#reads++
    const judge = (length: number): void => {
      if (length !== -1) throw this.#wrong(record, 'was found under a key that was never written')
    }
    const length = this.#store.readInto(key, this.#unwanted)
    if (typeof length !== 'number') return length.then(judge)
    judge(length)
    return undefined
  }

  async #put(record: number): Promise<void> {
    const value = this.#records.value(record, this.#random.u32())
    const { isSynced } = this.#workload
    const key = this.#records.key(record)
    if (isSynced) await this.#store.put(key, value, { durability: 'sync' })
    else await this.#store.put(key, value)
    this.#known.add(record)
    this.#progress.bytes += key.length + value.length
  }

  async #insert(): Promise<void> {
    const record = this.#known.count++
    await this.#put(record)
    // The chooser must not return the record before it exists.
    this.#chooser.grow(record + 1)
  }

  /**
   * Lists up to `length` keys that differ from the record's key only in the last two digits. The
   * store orders keys by hash, so it cannot scan a range of keys.
   */
  async #scan(record: number, length: number): Promise<void> {
    const prefix = this.#records.key(record).subarray(0, this.#records.keySize - 2)
    let seen = 0
    for await (const { keyBytes: key, value } of this.#store.list({ prefix })) {
      const listed = Number(Buffer.from(key).toString('latin1'))
      const fault = this.#records.fault(listed, Buffer.from(value.buffer, value.byteOffset, value.length), value.length)
      if (fault !== undefined) throw this.#wrong(listed, fault)
      this.#progress.bytes += key.length + value.length
      if (++seen === length) break
    }
    this.#reads++
    if (seen > 0) this.#found++
    else if (this.#known.has(record)) throw this.#wrong(record, 'was not listed although its write was acknowledged')
  }

  #wrong(record: number, what: string): SunwiseError {
    const { name } = this.#workload
    return new SunwiseError(
      'INTERNAL',
      `${name}: the value of record ${record} ${what}; if this command wrote it with the same --value-size, the store is at fault`,
    )
  }
}
