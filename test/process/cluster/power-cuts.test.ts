/**
 * All nodes of a cluster lose power at once, on real file systems, while clients write and delete.
 * Each node has its own disk, and so do the backups, so that no sync saves another program's data.
 *
 * To cut the power during a job, the test stops the job's process with SIGSTOP, and checks that the
 * job is still under way. All other processes run until after the cut.
 */
import assert from 'node:assert/strict'
import { randomBytes, randomInt } from 'node:crypto'
import { globSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { expectCoverage } from '../../runner/quotas.ts'
import { forEachConcurrently } from '../../support/concurrency.ts'
import { Load } from '../../support/load.ts'
import { type FileSystem, LoopDisks, lacksLoopDisks } from '../../support/loop-disks.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { program, TestProcess } from '../../support/test-process.ts'
import { unusedPort } from '../../support/unused-port.ts'
import { until } from '../../support/wait.ts'
import { Witness } from '../../support/witness.ts'
import { cases, isFullSize } from '../../tier.ts'
import { foundCluster } from '../found-cluster.ts'
import { type HttpResponse, problemOf, ServerProcess, type StartOptions } from '../server-process.ts'

const buckets = ['default', 'strong']
const clients = 16
/** With these sizes the data exceeds the memory of a node, so it flushes and compacts. */
const [clientKeys, valueBytesMax, memory] = [40, 100_000, '64mb']
const noise = randomBytes(valueBytesMax).toString('base64')
const founders = ['n1', 'n2', 'n3']
const hook = import.meta.resolve('../table-job-hook.ts')

type Node = { readonly name: string; readonly peer: string; server: ServerProcess }
type Backup = { readonly number: number; readonly witness: Witness }

/** A key begins with its bucket. The time limit is for a busy machine. */
const pathOf = (key: string): string => `/v1/kv/${key}?timeout=25s`
const jsonOf = ({ body }: HttpResponse) => JSON.parse(body.toString())

/** Reads every key of `witness`, and returns the problems. */
async function readBack(server: ServerProcess, witness: Witness): Promise<string[]> {
  // A write with an unknown outcome may be on one replica, and appear only in a later read.
  const once = witness.copy()
  const problems: string[] = []
  await forEachConcurrently(witness.keys, clients, async (key) => {
    let response!: HttpResponse
    const responds = async (): Promise<boolean> => {
      response = await server.request('GET', pathOf(key))
      return response.status !== 503 && response.status !== 504
    }
    await until(`${key} can be read`, responds, server.waiting())
    const problem = once.verify(key, response.status === 404 ? undefined : response.body.toString())
    if (problem !== undefined) problems.push(problem)
  })
  return problems
}

/** Stops `process` at a moment at which `holds` is true. Returns false, and lets it run, if this is none. */
async function stopWhile(process: TestProcess, holds: () => boolean | Promise<boolean>): Promise<boolean> {
  if (!(await holds())) return false
  process.signal('SIGSTOP')
  const isStopped = (stat: string): boolean => /\) [TZ] /.test(readFileSync(stat, 'utf8'))
  await until('all threads have stopped', () => globSync(`/proc/${process.pid}/task/*/stat`).every(isStopped))
  if (await holds()) return true
  process.signal('SIGCONT')
  return false
}

class PoweredCluster {
  readonly counts: Record<string, number> = {}
  readonly #t: TestContext
  readonly #disks: LoopDisks
  readonly #held: AsyncDisposableStack
  readonly #jobs: string
  readonly #nodes: Node[] = []
  readonly #witness = new Witness()
  /** Keys with a write whose outcome is unknown. It could outlive a later delete, so none is sent. */
  readonly #uncertainKeys = new Set<string>()
  #load: Load | undefined
  #serial = 0
  /** The latest backup whose command has ended with 0. */
  #backup: Backup | undefined
  /** What the running backup may contain. */
  #backupWitness: Witness | undefined

  constructor(t: TestContext, held: AsyncDisposableStack, disks: LoopDisks) {
    this.#t = t
    this.#held = held
    this.#disks = disks
    this.#jobs = temporaryDirectory(t)
  }

  get #first(): ServerProcess {
    return this.#nodes[0]!.server
  }

  async found(): Promise<void> {
    const options = founders.map((name) => ({ directory: this.#dataOf(name), ...this.#optionsOf(name) }))
    for (const [index, server] of (await foundCluster(this.#held, options)).entries())
      this.#nodes.push({ name: founders[index]!, peer: server.ready.peer!, server })
    const headers = { 'content-type': 'application/json' }
    const created = await this.#first.request('PUT', '/v1/buckets/strong', '{"consistency":"strong"}', headers)
    assert.ok(created.status < 300, created.body.toString())
    for (const { server } of this.#nodes)
      await until('the bucket is known', async () => (await server.request('GET', '/v1/buckets/strong')).status === 200)
  }

  async cutDuringJob(job: 'flush' | 'compact'): Promise<void> {
    await this.#startLoad('heavy')
    const isCaught = async (): Promise<boolean> => {
      // The pauses of `until` grow longer than a flush takes.
      for (let polls = 0; polls < 500; polls++, await sleep(2)) {
        for (const { name, server } of this.#nodes) {
          const isWriting = (): boolean => readdirSync(join(this.#jobs, name)).some((mark) => mark.startsWith(job))
          if (await stopWhile(server, isWriting)) return true
        }
      }
      return false
    }
    await until(`a node runs ${job}()`, isCaught, this.#first.waiting())
    await this.#cut(`in ${job}()`)
  }

  async cutAtAnyTime(): Promise<void> {
    await this.#startLoad('heavy')
    await sleep(randomInt(3000))
    await this.#cut('at any time')
  }

  async cutAfterBackup(): Promise<void> {
    await this.#startLoad('light')
    await this.#finishBackup(this.#startBackup())
    await this.#cut('right after a backup')
    await this.#checkRestore()
  }

  /** The command would replace the earlier backup, which must still restore. */
  async cutDuringBackup(): Promise<void> {
    await this.#startLoad('light')
    const cwd = join(this.#disks.outsidePathOf('backups'), 'daily')
    const partsOf = (): string[] => globSync('*.part/backup.sunwise.part', { cwd })
    const abandoned = partsOf()
    const bytesOf = (part: string): number => statSync(join(cwd, part), { throwIfNoEntry: false })?.size ?? 0
    const hasData = (): boolean => partsOf().some((part) => !abandoned.includes(part) && bytesOf(part) > valueBytesMax)
    let command = this.#startBackup('--full')
    await until('a backup has written data', async () => {
      if (command.child.exitCode === null) return stopWhile(command, hasData)
      await this.#finishBackup(command)
      command = this.#startBackup('--full')
      return false
    })
    await this.#cut('in a backup', command)
    await this.#checkRestore()
  }

  /** The join must end after the restart. */
  async cutDuringJoin(name: string): Promise<void> {
    await this.#startLoad('light')
    const peer = `127.0.0.1:${await unusedPort()}`
    const server = this.#start(name, peer)
    assert.ok(await server.isReady(), server.stderr)
    this.#nodes.push({ name, peer, server })
    let movesMax = 0
    const isPartlyMoved = async (): Promise<boolean> => {
      const metrics = (await this.#first.request('GET', '/metrics')).body.toString()
      const moves = Number(/^sunwise_cluster_moves_left (\d+)/m.exec(metrics)![1])
      movesMax = Math.max(movesMax, moves)
      assert.ok(moves > 0 || movesMax === 0, 'The join has ended before the power could be cut')
      return moves > 0 && moves < movesMax
    }
    await until('some partitions have moved', () => stopWhile(server, isPartlyMoved), server.waiting())
    await this.#cut('in a join')
    const hasJoined = async (): Promise<boolean> => jsonOf(await this.#first.request('GET', '/v1/cluster')).isAtRest
    await until('the join ends', hasJoined, this.#first.waiting(600_000))
    assert.deepEqual(await readBack(this.#nodes.at(-1)!.server, this.#witness), [], 'After the join')
  }

  #count(what: string): void {
    this.counts[what] = (this.counts[what] ?? 0) + 1
  }

  #dataOf(name: string): string {
    return join(this.#disks.pathOf(name), 'data')
  }

  /** Also removes the marks that the node's last process has left. */
  #optionsOf(name: string, ...flags: string[]): StartOptions {
    const jobs = join(this.#jobs, name)
    rmSync(jobs, { recursive: true, force: true })
    mkdirSync(jobs)
    return {
      flags: ['--name', name, '--shards', '1', '--memory', memory, ...flags],
      env: { SUNWISE_TEST_JOBS: jobs, NODE_OPTIONS: `${process.env['NODE_OPTIONS'] ?? ''} --import=${hook}` },
      wrapper: this.#disks.wrapper,
    }
  }

  #start(name: string, peer: string): ServerProcess {
    const options = this.#optionsOf(name, '--peer', peer, '--join', this.#nodes.map((node) => node.peer).join())
    return this.#held.use(new ServerProcess(this.#dataOf(name), options))
  }

  #command(...words: string[]): TestProcess {
    return this.#held.use(new TestProcess([...this.#disks.wrapper, process.execPath, program, ...words, '-o', 'json']))
  }

  /**
   * Returns once writes and deletes have been acknowledged in each bucket. A light load leaves the
   * processor to a backup or a join.
   */
  async #startLoad(weight: 'heavy' | 'light'): Promise<void> {
    const missing = new Set(buckets.flatMap((bucket) => [`PUT ${bucket}`, `DELETE ${bucket}`]))
    this.#load = this.#held.use(
      new Load(weight === 'heavy' ? clients : buckets.length, async (client) => {
        const { server } = this.#nodes[client % founders.length]!
        const bucket = buckets[client % buckets.length]!
        let key = `${bucket}/${client}-${randomInt(clientKeys)}`
        while (this.#uncertainKeys.has(key)) key += 'x'
        const value = randomInt(5) === 0 ? undefined : `${++this.#serial} ${noise.slice(0, randomInt(valueBytesMax))}`
        const method = value === undefined ? 'DELETE' : 'PUT'
        for (const witness of [this.#witness, this.#backupWitness]) witness?.unknown(key, value)
        const response = await server.request(method, pathOf(key), value).catch(() => undefined)
        if (response === undefined || response.status >= 300) {
          this.#uncertainKeys.add(key)
          this.#count(response === undefined ? 'writes that a cut interrupted' : problemOf(response).code)
          return server.child.signalCode !== null ? 'done' : sleep(20)
        }
        this.#witness.acknowledged(key, value)
        this.#count(`${method} ${bucket}`)
        missing.delete(`${method} ${bucket}`)
        return weight === 'light' && sleep(20)
      }),
    )
    await until('writes are acknowledged', () => missing.size === 0, this.#first.waiting())
  }

  /** Cuts the power, starts all nodes again, and checks the keys and the backups. */
  async #cut(when: string, ...others: TestProcess[]): Promise<void> {
    for (const { server } of this.#nodes) assert.equal(server.child.exitCode, null, server.stderr)
    this.#disks.cutPower()
    await Promise.all([...this.#nodes.map(({ server }) => server), ...others].map((each) => each.kill()))
    await this.#load!.stop()
    this.#backupWitness = undefined
    await this.#disks.restorePower()
    this.#count(when)

    for (const node of this.#nodes) node.server = this.#start(node.name, node.peer)
    for (const { server } of this.#nodes) {
      assert.ok(await server.isReady(), `A node does not start after a power cut ${when}: ${server.stderr}`)
      await server.untilServing()
    }
    assert.deepEqual(await readBack(this.#first, this.#witness), [], `After a power cut ${when}`)
    // Other replicas would hide that one node has lost data.
    for (const { server } of this.#nodes) assert.doesNotMatch(server.stderr, /storage\.damaged|_CORRUPT/)
  }

  #startBackup(flag: '--incremental' | '--full' = '--incremental'): TestProcess {
    this.#backupWitness = this.#witness.copy()
    return this.#backupCommand('create', this.#first, flag, '--keep', '1')
  }

  #backupCommand(name: string, { ready }: ServerProcess, ...flags: string[]): TestProcess {
    const directory = join(this.#disks.pathOf('backups'), 'daily')
    const endpoint = `http://127.0.0.1:${ready.port}`
    return this.#command('backup', name, directory, '--endpoint', endpoint, '--timeout', '60s', ...flags)
  }

  async #finishBackup(command: TestProcess): Promise<void> {
    const { code, stdout, stderr } = await command.end(600_000)
    assert.equal(code, 0, stderr)
    const { number, increment } = JSON.parse(stdout)
    this.#count(increment === undefined ? 'full backups' : 'increments')
    this.#backup = { number, witness: this.#backupWitness! }
    this.#backupWitness = undefined
  }

  /** Restores the latest finished backup into a new server, and checks its keys. */
  async #checkRestore(): Promise<void> {
    const { number, witness } = this.#backup!
    await using server = await ServerProcess.start(temporaryDirectory(this.#t), { flags: ['--shards', '1'] })
    const { code, stderr } = await this.#backupCommand('restore', server, '--number', `${number}`).end()
    assert.equal(code, 0, stderr)
    assert.deepEqual(await readBack(server, witness), [], `In backup ${number}`)
    this.#count('restores')
  }
}

const marks: Record<FileSystem, string> = { ext4: 'slow', xfs: 'nightly' }
const rounds = cases(4)

for (const [fileSystem, mark] of Object.entries(marks)) {
  test(`A cluster on ${fileSystem} loses no acknowledged write and no backup when all nodes lose power (${mark})`, {
    skip: lacksLoopDisks(),
    // A round restarts the cluster up to six times, so all rounds can exceed the runner's limit for one test.
    timeout: rounds * 300_000,
  }, async (t) => {
    const joiners = ['n4', 'n5'].slice(0, cases(2))
    await using held = new AsyncDisposableStack()
    const disks = held.use(await LoopDisks.create(fileSystem as FileSystem, [...founders, ...joiners, 'backups']))
    const cluster = new PoweredCluster(t, held, disks)
    await cluster.found()
    for (let round = 0; round < rounds; round++) {
      if (round > 0) await cluster.cutAtAnyTime()
      await cluster.cutDuringJob('flush')
      await cluster.cutAfterBackup()
      await cluster.cutDuringBackup()
      if (round < joiners.length) await cluster.cutDuringJoin(joiners[round]!)
      await cluster.cutDuringJob('compact')
    }
    t.diagnostic(JSON.stringify(cluster.counts))
    const eachRound = ['in flush()', 'in compact()', 'right after a backup', 'in a backup', 'restores']
    expectCoverage(t, cluster.counts, {
      ...Object.fromEntries(eachRound.map((name) => [name, rounds])),
      'in a join': joiners.length,
      'full backups': 1,
      increments: isFullSize ? 1 : 0,
      'writes that a cut interrupted': rounds,
    })
  })
}
