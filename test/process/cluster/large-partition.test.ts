/**
 * Runs everything that visits stored data on one large partition, and bounds the bytes that the
 * nodes read for it. SUNWISE_TEST_PARTITION_MB sets the size. With a billion keys, each partition
 * has 1000.
 *
 * All keys have one tag, and four buckets have a quarter of them each. The steps build on each
 * other.
 */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import type { Bucket } from '../../../src/client/api/store.ts'
import { connect } from '../../../src/client/connect.ts'
import { StorageLimits } from '../../../src/config.ts'
import { residentBytesMax } from '../../../src/threads/memory-plan.ts'
import { succeed } from '../../cli/run-command.ts'
import { builtProgram } from '../../support/built-program.ts'
import { forEachConcurrently, range } from '../../support/concurrency.ts'
import { lacksFile } from '../../support/facilities.ts'
import { type Resp, RespClient } from '../../support/redis.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { patient } from '../../support/wait.ts'
import { foundCluster } from '../found-cluster.ts'
import { MeteredNodes, metricOf, type Work } from '../metered-nodes.ts'
import { redisFlags, ServerProcess, type StartOptions } from '../server-process.ts'

const megabytes = Number(process.env['SUNWISE_TEST_PARTITION_MB'] ?? 40)
const limitMs = 120_000 + 1000 * megabytes
const options = { timeout: 10 * limitMs, skip: lacksFile('/proc/self/io') }

const MiB = 2 ** 20
const memoryMiB = Math.max(64, Math.ceil(megabytes / 4))
const strongAsRedis = [...redisFlags, '--redis-bucket', 'strong']
const flags = [...strongAsRedis, '--shards', '1', '--memory', `${memoryMiB}mb`, '--scrub-rate', '0']
const threeHoursLater = { NODE_OPTIONS: `--import=${join(import.meta.dirname, '../fast-clock.ts')}` }

const buckets = ['default', 'strong', 'merging', 'expiring'] as const
/** A small run has fewer and larger values, because its time follows the number of keys. */
const valueBytes = megabytes < 100 ? 10_000 : 1000
const keys = (1e6 * megabytes) / valueBytes / buckets.length
const batchKeys = 250_000 / valueBytes
const value = randomBytes(valueBytes / 2).toString('hex')
const keyOf = (number: number): string => `{large}:${String(number).padStart(10, '0')}`
/** Multiplying by a prime permutes the numbers. */
const scattered = (number: number): number => (number * 1_000_003) % keys

/** Bytes of all records with their keys and versions, and of those of one bucket. */
const partitionBytes = 1.1e6 * megabytes
const bucketBytes = partitionBytes / buckets.length
/** What a node may read in any step, for gossip and for the code that it loads. */
const backgroundBytes = 5e6
/** A start reads the program and the log, and a small share of the tables. */
const startBytes = 40e6 + memoryMiB * MiB + 0.1 * partitionBytes

/**
 * The formula with a member's extra tenth, and what docs/reference/limits.md adds for the
 * compaction of a large partition.
 */
const peakBytesMax =
  residentBytesMax(memoryMiB * MiB, { isMember: true }) + StorageLimits.compactionBytesPerKey * buckets.length * keys

/** The site of a node is its name without the number. */
const identityOf = (name: string): string[] => ['--name', name, '--site', name.slice(0, -1)]

async function storedBytesOf(server: ServerProcess): Promise<number> {
  return (await metricOf(server, 'shard_table_bytes')) + (await metricOf(server, 'shard_live_bytes'))
}

class Trial implements AsyncDisposable {
  readonly nodes = new MeteredNodes(limitMs)
  readonly held = new AsyncDisposableStack()
  readonly #t: TestContext
  readonly #root: string
  /** The flags with which each node starts again. */
  readonly #flags = new Map<string, readonly string[]>()

  constructor(t: TestContext) {
    this.#t = t
    this.#root = temporaryDirectory(t)
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.held.disposeAsync()
  }

  async found(names: readonly string[]): Promise<void> {
    const founders = names.map((name) => ({
      directory: join(this.#root, name),
      flags: [...flags, ...identityOf(name)],
      program: builtProgram(),
    }))
    for (const [index, server] of (await foundCluster(this.held, founders)).entries()) this.#add(names[index]!, server)
  }

  /** Starts a node. A member that ran before gets its name and its address again. */
  async start(name: string, { flags: own = this.#flags.get(name) ?? [], env = {} }: StartOptions = {}) {
    const options = { flags: [...flags, ...own], env, program: builtProgram() }
    const server = this.held.use(await ServerProcess.start(join(this.#root, name), options))
    this.#add(name, server)
    await server.untilServing()
    return server
  }

  #add(name: string, server: ServerProcess): void {
    this.nodes.running.set(name, server)
    const { peer } = server.ready
    if (peer !== undefined) this.#flags.set(name, [...identityOf(name), '--peer', peer])
  }

  connect(server = this.nodes.all[0]!) {
    return connect({ endpoints: [server.ready.http], ...patient })
  }

  /** The bytes of all replicas of the partition. */
  get allBytes(): number {
    return this.nodes.running.size * partitionBytes
  }

  /**
   * Runs a step. `read` does not cover what compactions read to write it again. They run when a
   * node is idle, so some of one step's compactions count in the next.
   */
  async step(name: string, bytesMax: Partial<Work> & Pick<Work, 'read'>, run: () => Promise<void>): Promise<void> {
    const { read: readBytesMax, compacted: compactedBytesMax = 2 * this.allBytes } = bytesMax
    const beganMs = performance.now()
    const { read, compacted } = await this.nodes.measure(run)
    const mb = (bytes: number): string => `${Math.round(bytes / 1e6)} MB`
    const allowed = readBytesMax + backgroundBytes * this.nodes.running.size
    const report =
      `${name}: read ${mb(read - compacted)} of ${mb(allowed)}, compacted ${mb(compacted)} of ${mb(compactedBytesMax)}` +
      `, peak memory ${mb(this.nodes.peakBytes)}, ${Math.round((performance.now() - beganMs) / 1000)} s`
    this.#t.diagnostic(report)
    assert.ok(read - compacted <= allowed && compacted <= compactedBytesMax, report)
    assert.ok(this.nodes.peakBytes <= peakBytesMax, report)
  }

  /** Repeats the puts that fail, because a busy node may refuse some. */
  async put(bucket: Pick<Bucket, 'batchSettled'>, numbers: readonly number[], ttlMs?: number): Promise<void> {
    let left = numbers.map((number) => ({ op: 'put', key: keyOf(number), value, ttlMs }) as const)
    await this.nodes.until('the keys are written', async () => {
      const results = await bucket.batchSettled(left)
      left = left.filter((_, index) => 'error' in results[index]!)
      return left.length === 0
    })
  }

  async fill(): Promise<void> {
    await using store = this.connect()
    await store.putBucket('merging', { conflict: 'merge' })
    await store.putBucket('expiring', {})
    await forEachConcurrently(range(keys, batchKeys), 2, async (first) => {
      const numbers = Array.from({ length: batchKeys }, (_, index) => first + index)
      await this.put(store.bucket('default'), numbers)
      await this.put(store.bucket('strong'), numbers.map(scattered))
      await this.put(store.bucket('merging'), numbers.map(scattered))
      await this.put(store.bucket('expiring'), numbers, 7_200_000)
    })
    await this.nodes.untilSettled()
  }

  /** Sends the calls of one scan to all nodes in turn, as a proxy would. */
  async scan(): Promise<void> {
    using held = new DisposableStack()
    const clients: RespClient[] = []
    for (const { redisPort } of this.nodes.all) clients.push(held.use(await RespClient.connect(redisPort)))
    let [cursor, calls, count] = ['0', 0, 0]
    do {
      const client = clients[calls++ % clients.length]!
      const [next, found] = (await this.#call(client, 'SCAN', cursor, 'COUNT', batchKeys)) as [string, string[]]
      cursor = next
      count += found.length
      assert.ok(count <= keys, 'The scan repeats keys')
    } while (cursor !== '0')
    assert.equal(count, keys)
  }

  async redis(command: string): Promise<Resp> {
    using client = await RespClient.connect(this.nodes.all[0]!.redisPort)
    return await this.#call(client, command)
  }

  /** Repeats a command that fails, because its time limit may be too short for a busy machine. */
  async #call(client: RespClient, ...args: readonly (string | number)[]): Promise<Resp> {
    let reply: Resp = null
    const succeeds = async (): Promise<boolean> => {
      reply = await client.call(...args)
      return !Object.hasOwn(Object(reply), 'error')
    }
    await this.nodes.until(`${args[0]} succeeds`, succeeds, () => JSON.stringify(reply))
    return reply
  }

  async watch(): Promise<void> {
    await using store = this.connect()
    const ready = new AbortController()
    let count = 0
    const watched = { prefix: '{large}:', values: false, signal: ready.signal, onReady: () => ready.abort() } as const
    for await (const _ of store.watch(watched)) count++
    assert.equal(count, keys)
  }

  async backUp(): Promise<void> {
    const endpoint = this.nodes.all[0]!.ready.http
    const { output } = await succeed(`backup create ${this.#root}/backups --endpoint ${endpoint} --timeout 60s -o json`)
    assert.equal(JSON.parse(output).keys, buckets.length * keys, output)
  }

  /** Reads and overwrites fifty keys of each bucket that does not expire. */
  async touchFewKeys(): Promise<void> {
    await using store = this.connect()
    const numbers = [...range(keys, Math.ceil(keys / 50))]
    for (const name of ['default', 'strong', 'merging']) {
      assert.ok((await store.bucket(name).getMany(numbers.map(keyOf))).every(Boolean))
      await this.put(store.bucket(name), numbers)
    }
  }

  /** Waits until each node stores little more than this many buckets. */
  untilOnlyLeft(count: number): Promise<void> {
    return this.nodes.until(`the data of ${count} buckets is left`, async () => {
      const sizes = await Promise.all(this.nodes.all.map(storedBytesOf))
      return sizes.every((bytes) => bytes < (count + 0.6) * bucketBytes)
    })
  }

  /** Runs the steps that read the stored data on request. A list or a read uses `r` replicas. */
  async readAll(r: number): Promise<void> {
    await this.step('DBSIZE', { read: 2 * r * Math.min(bucketBytes, 220e6) }, async () => {
      const size = Number(await this.redis('DBSIZE'))
      assert.ok(Math.abs(size / keys - 1) < 0.1, `DBSIZE is ${size} instead of ${keys}`)
    })
    await this.step('SCAN', { read: 2 * r * bucketBytes }, () => this.scan())
    // A watch reads each listed key again, with its whole block.
    await this.step('a watch', { read: 8 * r * bucketBytes }, () => this.watch())
    await this.step('a backup', { read: 4 * this.allBytes }, () => this.backUp())
  }

  /** Runs the steps that remove the data of three buckets. */
  async removeMost(): Promise<void> {
    const names = [...this.nodes.running.keys()]
    const { allBytes } = this
    await this.step('the deletion of a bucket', { read: allBytes }, async () => {
      await using store = this.connect()
      await store.deleteBucket('merging')
      await this.untilOnlyLeft(3)
    })
    await this.step('FLUSHDB', { read: 6 * allBytes, compacted: 3 * allBytes }, async () => {
      assert.equal(await this.redis('FLUSHDB'), 'OK')
      assert.equal(await this.redis('DBSIZE'), 0)
    })
    await this.step('a restart, and the purge', { read: names.length * startBytes + 2 * allBytes }, async () => {
      for (const name of names) await this.nodes.kill(name)
      await Promise.all(names.map((name) => this.start(name, { env: threeHoursLater })))
      await this.untilOnlyLeft(1)
    })
  }
}

test('A large partition on one node costs what changes or is requested (nightly)', options, async (t) => {
  await using trial = new Trial(t)
  await trial.start('only')
  await trial.step('the fill', { read: 2 * trial.allBytes, compacted: 7 * trial.allBytes }, () => trial.fill())
  await trial.readAll(1)
  await trial.removeMost()
})

test('A large partition in two sites costs what changes or is requested (nightly)', options, async (t) => {
  await using trial = new Trial(t)
  const { nodes } = trial
  await trial.found(['east1', 'east2', 'east3', 'west1'])
  await trial.step('the fill', { read: 3 * trial.allBytes, compacted: 7 * trial.allBytes }, () => trial.fill())
  await trial.readAll(2)

  await trial.step('a new leader, and hints', { read: startBytes + 0.3 * partitionBytes + 30e6 }, async () => {
    await nodes.kill('east2')
    await trial.touchFewKeys()
    await trial.start('east2')
    await nodes.untilSettled()
  })

  // One node reads the partition, and the new one receives it.
  const replacement = { read: 40e6 + 3.5 * partitionBytes, compacted: 10 * partitionBytes }
  await trial.step('a replacement', replacement, async () => {
    const [old, seed] = [nodes.running.get('west1')!, nodes.all[0]!.ready.peer!]
    const added = await trial.start('west2', {
      flags: [...identityOf('west2'), '--peer', '127.0.0.1:0', '--join', seed, '--replaces', 'west1'],
    })
    await nodes.until('half has arrived', async () => (await storedBytesOf(added)) > partitionBytes / 2)
    // The pause outlasts the timeout of a chunk. The transfer must continue from its last table.
    old.signal('SIGSTOP')
    await delay(6000)
    old.signal('SIGCONT')
    await nodes.untilSettled()
    await nodes.until('the old node has dropped its data', async () => (await storedBytesOf(old)) < partitionBytes / 10)
    await nodes.kill('west1')
  })
  await trial.removeMost()
})
