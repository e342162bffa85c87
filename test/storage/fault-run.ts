/**
 * Runs a small workload on a node whose simulated disk fails, and checks it against a model. The
 * workload has groups of puts and deletes, constant recycling, a clean stop and a kill. After each
 * failure of a shard, a new one starts on the same files. Tests use it to fail each disk call once.
 *
 * The model keeps the writes of each key in order: sent, acknowledged, unknown or refused. A
 * refused write must never be visible. After a stop or a kill, a key has its last acknowledged
 * write, or a later one that may have succeeded. After a power cut, it may have any write since the
 * last one that was acknowledged or read as durable.
 */
import assert from 'node:assert/strict'
import type { ErrorCode } from '../../src/base/errors.ts'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import { type Durability, Limits } from '../../src/config.ts'
import type { ReadResponse, WriteOptions, WriteResponse } from '../../src/replication/requests.ts'
import { SimClock } from '../sim/sim-clock.ts'
import { type DiskCallKind, SimCrash, SimDisk } from '../sim/sim-disk.ts'
import { bytesOf, textOf } from '../support/bytes.ts'
import { bucketOf, type Result, ShardFixture, send } from '../support/shard-fixture.ts'
import { closeStore } from '../support/sim-store.ts'

/** One write of a key. `text` undefined: a delete. */
type Write = {
  readonly number: number
  readonly text: string | undefined
  status: 'sent' | 'acknowledged' | 'unknown' | 'refused'
}

class KeyModel {
  /** The first entry is the state at the start of the current run. */
  writes: Write[] = [{ number: 0, text: undefined, status: 'acknowledged' }]
  /** Number of the last write that must survive a power cut. */
  durable = 0

  get present(): Write {
    return this.writes.findLast(({ status }) => status === 'acknowledged')!
  }

  /** Returns the writes that may be visible after a restart. */
  allowedAfter(end: End): readonly Write[] {
    const first = end === 'power' ? this.durable : this.present.number
    return this.writes.filter(({ number, status }) => number >= first && status !== 'refused')
  }
}

type End = 'stop' | 'kill' | 'power'
type Sent = { readonly key: string; readonly write: Write; readonly result: Result<WriteResponse> }

export type FaultRunOptions = {
  readonly seed: number | string
  readonly durabilities: readonly Durability[]
  readonly completions: 'immediate' | 'queued'
  readonly preallocate: boolean
  /** Default: 8 KiB. */
  readonly segmentBytes?: number
  /** Error codes that requests and starts may fail with. */
  readonly codes: readonly ErrorCode[]
  /** Whether a failing shard drops cached pages whose sync failed. */
  readonly dropsCaches?: boolean
  /** Number of the sync that fails. The run checks that its file is not used again. */
  readonly failingSync?: number
  /** Number of the disk change during which the power is cut. */
  readonly crashAtChange?: number
}

/** Iterations before the clean stop, before the kill, and after it. */
const iterations = [36, 24, 16] as const
const keyCount = 12

/** One run of the workload. */
export class FaultRun {
  readonly options: FaultRunOptions
  readonly disk: SimDisk
  readonly clock = new SimClock()
  readonly #random: SeededRandom
  readonly #keys = new Map<string, KeyModel>()
  #fixture: ShardFixture | undefined
  #actor = 1
  #writes = 0
  #sent: Sent[] = []
  #syncs = 0
  #failedPath: string | undefined
  readonly tally = { acknowledged: 0, refused: 0, unknown: 0, shardsFailed: 0, startsFailed: 0, recycled: 0, starts: 0 }

  constructor(options: FaultRunOptions) {
    this.options = options
    this.#random = new SeededRandom(options.seed)
    this.disk = new SimDisk({
      random: this.#random.fork('disk'),
      completions: options.completions,
      onCall: (kind, path) => this.#watch(kind, path),
    })
    for (let index = 0; index < keyCount; index++) this.#keys.set(`{${'ab'[index % 2]}}${index}`, new KeyModel())
    this.#planCrash()
  }

  get fixture(): ShardFixture {
    assert.ok(this.#fixture !== undefined, 'The node has started')
    return this.#fixture
  }

  /** Runs the whole workload. Throws `SimCrash` at a planned power cut: then call `powerCut`. */
  run(): void {
    this.#start('kill')
    this.work(iterations[0])
    this.stop()
    this.work(iterations[1])
    this.kill()
    this.work(iterations[2])
  }

  /** Cuts the power, restarts, and checks that all durable data is there. */
  powerCut(): void {
    this.#countRecycled()
    this.disk.crash(this.#random)
    // Writes below `sync` may be lost. A new actor prevents reuse of their dots.
    if (this.options.durabilities.some((durability) => durability !== 'sync')) this.#actor++
    this.#start('power')
  }

  /** Heals the disk. Checks that every key can be written, and that all data survives a stop. */
  goOn(): void {
    this.disk.heal()
    // An operation that began before may still fail.
    for (let attempt = 0; attempt < 2; attempt++) {
      this.disk.drain(this.#random)
      this.clock.advance(200)
      this.tick()
    }
    this.work(4)
    const fixture = this.fixture
    for (const key of this.#keys.keys()) {
      const write = this.#next(key, 'x'.repeat(this.#random.below(100)))
      const result = send<WriteResponse>((done) =>
        fixture.coordinator.mutate(
          bucketOf(),
          { op: 'put', key: bytesOf(key), value: bytesOf(write.text!), options: { durability: 'sync' } },
          done,
        ),
      )
      this.#sent.push({ key, write, result })
      this.#settle()
      assert.equal(write.status, 'acknowledged', `A healthy disk accepts every write: ${result.error?.message}`)
    }
    this.stop()
  }

  work(count: number): void {
    for (let iteration = 0; iteration < count; iteration++) this.#iterate()
  }

  tick(): void {
    this.clock.advance(20)
    this.fixture.tick()
    this.#collect()
  }

  /** Stops cleanly, if the disk allows it, and restarts. */
  stop(): void {
    const fixture = this.fixture
    for (let round = 0; !fixture.shards.every((shard) => shard.isIdle) && fixture.failures.length === 0; round++) {
      assert.ok(round < 3000, 'The shard becomes idle')
      this.#carry()
    }
    if (fixture.failures.length > 0) return this.#restart()
    const error = closeStore(fixture.store, () => this.disk.drain(this.#random))
    this.#countRecycled()
    if (error !== undefined) {
      this.#expectCode(error)
      this.tally.shardsFailed++
      return this.#startAnew()
    }
    for (const model of this.#keys.values()) model.durable = model.present.number
    this.disk.kill(this.#random)
    this.#start('stop')
  }

  kill(): void {
    this.#countRecycled()
    this.#startAnew()
  }

  /** Reads all keys and compares them with the model. */
  readAll(): void {
    for (const [key, model] of this.#keys) {
      const { number, text } = this.#seen(key, [model.present])
      assert.equal(number, model.present.number)
      assert.equal(text, model.present.text)
    }
  }

  #watch(kind: DiskCallKind, path: string): void {
    if (this.#failedPath === path) {
      assert.ok(kind !== 'sync' && kind !== 'write', `"${path}" is not used again after its sync failed: ${kind}`)
    }
    if (kind === 'sync' && ++this.#syncs === this.options.failingSync) this.#failedPath = path
  }

  /** A kill clears the planned crash of the disk, so it is planned again. */
  #planCrash(): void {
    const left = (this.options.crashAtChange ?? 0) - this.disk.changesTotal
    if (left > 0) this.disk.crashAtChange(left)
  }

  #startAnew(): void {
    this.disk.kill(this.#random)
    this.#actor++
    this.#start('kill')
  }

  #start(end: End): void {
    this.#failedPath = undefined
    this.#planCrash()
    for (let attempt = 0; ; attempt++) {
      assert.ok(attempt < 20, 'The node starts eventually')
      const { segmentBytes = 8192 } = this.options
      const fixture = new ShardFixture({
        disk: this.disk,
        clock: this.clock,
        preallocate: this.options.preallocate,
        segmentBytes,
        segments: 20,
        budgetBytes: 12 * segmentBytes,
        actor: { low: this.#actor, high: 7 },
        unsyncedNoted: this.options.durabilities.some((durability) => durability !== 'sync'),
      })
      this.#fixture = fixture
      try {
        fixture.open(() => this.disk.drain(this.#random))
        break
      } catch (error) {
        // `SimCrash` has no code and is rethrown. After other errors, the start is retried.
        this.#expectCode(error)
        this.tally.startsFailed++
        this.disk.kill(this.#random)
        this.#planCrash()
        this.#failedPath = undefined
        this.#actor++
        if (attempt > 2) this.disk.heal()
      }
    }
    this.tally.starts++
    this.#sent = []
    for (const [key, model] of this.#keys) {
      const seen = this.#seen(key, model.allowedAfter(end), `After ${end}`)
      model.writes = [{ ...seen, status: 'acknowledged' }]
      model.durable = seen.number
    }
  }

  /** Returns the allowed write that the key shows now. Fails if there is none. */
  #seen(key: string, allowed: readonly Write[], when = 'Now'): Write {
    const result = send<ReadResponse>((done) => this.fixture.coordinator.get(bucketOf(), bytesOf(key), {}, done))
    assert.equal(result.calls, 1, 'A read of memory gets a response at once')
    if (result.error !== undefined) throw result.error
    const { values, receipt } = result.response!
    assert.ok(values.length <= 1, 'Blind writes make no siblings')
    const text = values[0] === undefined ? undefined : textOf(values[0].value)
    const seen = allowed.findLast((write) => write.text === text)
    const names = allowed.map((write) => `${write.number}:${write.text?.slice(0, 10)}`)
    assert.ok(seen !== undefined, `${when}, ${key} holds ${text?.slice(0, 10)}, which is none of ${names}`)
    const model = this.#keys.get(key)!
    // A read that reports `durable` is a promise, too. If several writes match, the oldest is
    // promised.
    const promised = allowed.find((write) => write.text === text)!
    if (receipt.durable) model.durable = Math.max(model.durable, promised.number)
    return seen
  }

  #next(key: string, filling: string | undefined): Write {
    const number = ++this.#writes
    const text = filling === undefined ? undefined : `${number} ${filling}`
    const write: Write = { number, text, status: 'sent' }
    this.#keys.get(key)!.writes.push(write)
    return write
  }

  #iterate(): void {
    const random = this.#random
    for (let left = random.between(1, 4); left > 0; left--) this.#send()
    if (random.chance(1, 2)) this.#readOne()
    this.#settle()
    this.#readOne()
    this.tick()
    this.#settle()
    if (this.fixture.failures.length > 0) this.#restart()
  }

  #send(): void {
    const random = this.#random
    const key = random.pick([...this.#keys.keys()])
    const isDelete = random.chance(1, 5)
    const length = random.chance(1, 4) ? random.between(400, 900) : random.below(300)
    // Zeros look like a file that was never written.
    const write = this.#next(key, isDelete ? undefined : (random.chance(1, 4) ? '\0' : 'v').repeat(length))
    const options: WriteOptions = { durability: random.pick(this.options.durabilities), timeoutMs: Limits.timeoutMsMax }
    const { coordinator } = this.fixture
    const result = send<WriteResponse>((done) =>
      isDelete
        ? coordinator.mutate(bucketOf(), { op: 'delete', key: bytesOf(key), options }, done)
        : coordinator.mutate(bucketOf(), { op: 'put', key: bytesOf(key), value: bytesOf(write.text!), options }, done),
    )
    this.#sent.push({ key, write, result })
  }

  #readOne(): void {
    const key = this.#random.pick([...this.#keys.keys()])
    const model = this.#keys.get(key)!
    const { present } = model
    const candidates = model.writes.filter(
      ({ number, status }) => number >= present.number && (number === present.number || status === 'sent'),
    )
    this.#seen(key, candidates)
  }

  /** Runs one iteration of the shard, and some disk operations if they are queued. */
  #carry(): void {
    this.fixture.iterate()
    if (this.options.completions === 'queued') {
      for (let left = this.#random.below(4); left > 0 && this.disk.step(this.#random); left--);
      this.fixture.deliverResponses()
    }
    this.#collect()
  }

  #settle(): void {
    for (let round = 0; this.fixture.front.pendingCount > 0; round++) {
      assert.ok(round < 3000, 'Every request completes eventually')
      this.#carry()
      if (round % 8 === 7) this.tick()
    }
    this.#collect()
  }

  #collect(): void {
    // A dead process sends no responses, even if its objects still do.
    if (this.disk.hasCrashed) throw new SimCrash('The power is cut')
    this.#sent = this.#sent.filter((sent) => {
      if (sent.result.calls === 0) return true
      this.#verify(sent)
      return false
    })
  }

  #verify({ key, write, result }: Sent): void {
    const { error, response } = result
    if (error === undefined) {
      write.status = 'acknowledged'
      this.tally.acknowledged++
      const model = this.#keys.get(key)!
      if (response!.receipt.durable) model.durable = Math.max(model.durable, write.number)
      if (this.options.durabilities.every((durability) => durability === 'sync')) {
        assert.ok(response!.receipt.durable, 'A write in sync mode is acknowledged when it is on stable storage')
      }
      return
    }
    this.#expectCode(error)
    assert.notEqual(error.outcome, 'partial')
    write.status = error.outcome === 'none' ? 'refused' : 'unknown'
    this.tally[write.status]++
  }

  #expectCode(error: unknown): void {
    const { code } = error as { code?: ErrorCode }
    if (code === undefined || !(this.options.codes satisfies readonly ErrorCode[]).includes(code)) throw error
  }

  /** The shard has failed. It refuses writes and serves reads until a new one replaces it. */
  #restart(): void {
    this.tally.shardsFailed++
    this.#send()
    this.#settle()
    assert.notEqual(
      this.#keys.values().find(({ writes }) => writes.at(-1)!.number === this.#writes),
      undefined,
    )
    this.readAll()
    this.#countRecycled()
    if (this.options.dropsCaches === true) this.disk.dropCaches()
    this.#startAnew()
  }

  #countRecycled(): void {
    for (const shard of this.#fixture?.shards ?? []) this.tally.recycled += shard.store.recycler.segments
  }
}
