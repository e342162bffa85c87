/** A shard with tables, for tests of lists. Writes and lists go through its coordinator. */
import assert from 'node:assert/strict'
import { SunwiseError } from '../../../src/base/errors.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import type { ReadPolicy } from '../../../src/engine/storage/tables/reads/inline-read-policy.ts'
import type { DiskFile } from '../../../src/env.ts'
import type {
  Callback,
  DataOperation,
  DataOperationResult,
  ListPage,
  ListRequestOptions,
} from '../../../src/model/requests.ts'
import { SimCatalog } from '../../sim/sim-catalog.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { SimJobs } from '../../sim/sim-jobs.ts'
import { textOf, toBytes } from '../../support/bytes.ts'
import { bucketOf, ShardFixture, send } from '../../support/engine/shard-fixture.ts'
import { tableJobs } from '../../support/engine/sim-store.ts'

const segmentBytes = 65536

/** Counts the reads of tables: those that block, and fetches. */
class WatchedDisk extends SimDisk {
  readsNow = 0
  bytesReadNow = 0
  fetches = 0
  bytesFetched = 0

  override openNow(path: string): DiskFile {
    const file = super.openNow(path)
    if (!path.startsWith('tables/')) return file
    const readNow = file.readNow.bind(file)
    file.readNow = (buffer, start, end, at) => {
      this.readsNow++
      this.bytesReadNow += end - start
      return readNow(buffer, start, end, at)
    }
    const read = file.read.bind(file)
    file.read = (buffer, start, end, at, done) => {
      this.fetches++
      this.bytesFetched += end - start
      read(buffer, start, end, at, done)
    }
    return file
  }
}

export type ListRange = Pick<ListRequestOptions, 'gt' | 'gte' | 'lt' | 'lte' | 'reverse'>

export type ListFixtureOptions = {
  readonly seed: number
  /** Memory for data, in segments of 64 KiB. */
  readonly segments: number
  readonly hasTables?: boolean
  readonly mayCompact?: boolean
  readonly readPolicy?: ReadPolicy | undefined
}

export class ListFixture {
  readonly random: SeededRandom
  readonly disk: WatchedDisk
  fixture: ShardFixture
  readonly #jobs: SimJobs
  #rounds = 0

  constructor({ seed, segments, hasTables = true, mayCompact = false, readPolicy }: ListFixtureOptions) {
    this.random = new SeededRandom(seed)
    this.disk = new WatchedDisk({ random: this.random.fork('disk') })
    const catalog = new SimCatalog({ random: this.random.fork('catalog'), completions: 'immediate' })
    this.#jobs = new SimJobs(this.disk, {
      ...tableJobs,
      compact: (input: never, world) => {
        if (!mayCompact) throw new SunwiseError('DISK_FULL', 'No space for a compaction')
        return tableJobs.compact(input, world)
      },
    })
    this.fixture = new ShardFixture({
      disk: this.disk,
      clock: new SimClock(),
      preallocate: false,
      segmentBytes,
      segments: segments + 12,
      budgetBytes: segments * segmentBytes,
      tables: hasTables ? { catalog, jobs: this.#jobs, random: this.random.fork('tables'), readPolicy } : undefined,
    }).open()
  }

  get store(): ShardFixture['shards'][number]['store'] {
    return this.fixture.store
  }

  /** Closes the shard, and recovers it from its disk. */
  restart(): void {
    for (let round = 0; round < 100; round++) this.step()
    this.fixture.close()
    this.fixture = new ShardFixture(this.fixture.options).open()
  }

  /** Starts a request, and runs iterations and jobs until it succeeds. */
  wait<Response>(start: (done: Callback<Response>) => void): Response {
    const result = send(start)
    for (let round = 0; result.calls === 0; round++) {
      assert.ok(round < 5000, 'A request gets a response')
      this.step()
    }
    if (result.error !== undefined) throw result.error
    return result.response!
  }

  /** Runs an iteration and the next job, and a tick on every eighth call. */
  step(): void {
    this.fixture.iterate()
    this.#jobs.runNext(this.random)
    if (this.#rounds++ % 8 !== 7) return
    this.fixture.options.clock.advance(20)
    this.fixture.tick()
  }

  /** Applies operations in batches of 1000. Retries those that were refused as overloaded. */
  write(operations: readonly DataOperation[]): void {
    let left = operations
    for (let rounds = 0; left.length > 0; rounds++) {
      assert.ok(rounds < 5000, 'Writes are admitted eventually')
      const some = left.slice(0, 1000)
      const result = send<readonly DataOperationResult[]>((done) =>
        this.fixture.router.batch(bucketOf(), some, { timeoutMs: 600_000 }, done),
      )
      for (let round = 0; result.calls === 0; round++) {
        assert.ok(round < 5000, 'Writes get responses')
        this.step()
      }
      const again = some.filter((_, index) => {
        const each = result.response![index]!
        if (!('error' in each)) return false
        assert.equal(each.error.code, 'OVERLOADED')
        return true
      })
      left = [...again, ...left.slice(1000)]
    }
  }

  put(keys: readonly string[], valueBytes = 8): void {
    this.write(keys.map((key) => ({ op: 'put', key: toBytes(key), value: new Uint8Array(valueBytes) })))
  }

  delete(keys: readonly string[]): void {
    this.write(keys.map((key) => ({ op: 'delete', key: toBytes(key) })))
  }

  /** Returns one page. Calls `meanwhile` between the iterations that it takes. */
  page(
    prefix: string,
    limit: number,
    cursor: Uint8Array | undefined,
    meanwhile: () => void = () => {},
    range: ListRange = {},
  ): { readonly keys: readonly string[]; readonly cursor: Uint8Array | undefined; readonly iterations: number } {
    const options = { ...range, prefix: toBytes(prefix), limit, values: false, cursor, timeoutMs: 600_000 }
    const result = send<ListPage>((done) => this.fixture.router.list(bucketOf(), options, done))
    let iterations = 0
    for (; result.calls === 0; iterations++) {
      assert.ok(iterations < 20_000, 'A list gets a response')
      this.step()
      if (result.calls === 0) meanwhile()
    }
    if (result.error !== undefined) throw result.error
    return { keys: result.response!.keys.map(({ key }) => textOf(key)), cursor: result.response!.cursor, iterations }
  }

  /** Returns the keys of all pages. */
  list(prefix: string, limit: number, range: ListRange = {}): string[] {
    const found: string[] = []
    let cursor: Uint8Array | undefined
    do {
      const page = this.page(prefix, limit, cursor, undefined, range)
      found.push(...page.keys)
      cursor = page.cursor
    } while (cursor !== undefined)
    return found
  }
}
