/**
 * Runs a server with far more data than memory under mixed load. The server is stopped, killed and
 * restarted with other numbers of shards. At the end, all data is read back by get and by list.
 *
 *   fill:    writes keys until the live data is `times` the memory of the server
 *   lives:   starts the server, reads some keys, runs mixed load, sends SIGKILL or SIGTERM
 *   verify:  reads every key by get, and lists all keys
 *
 * The load has puts, overwrites, deletes, expiring puts, gets and lists. The test also fails if the
 * server uses more memory than `residentBytesMax`.
 *
 * Each client writes only its own keys. So the writes of a key are ordered, and a `Witness`
 * knows the allowed results. Keys of a group share a hash tag, which keeps the list of a group
 * short.
 */

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { bytesIn } from '../../native-free-bench/harness/data-directory.ts'
import { peakResidentBytes } from '../../native-free-bench/harness/machine.ts'
import type { SeededRandom } from '../../src/base/seeded-random.ts'
import { residentBytesMax } from '../../src/threads/memory-plan.ts'
import { type HttpResponse, problemOf, ServerProcess } from '../process/server-process.ts'
import { forEachConcurrently, range } from '../support/concurrency.ts'
import { Load } from '../support/load.ts'
import { type Interval, Witness } from '../support/witness.ts'
import { NumberedValues } from './numbered-values.ts'
import type { RunOptions } from './torture-run.ts'

const MiB = 1024 * 1024
const clients = 16
const groupKeys = 16
/** Mean value size, used to choose the number of keys. At any time, about a tenth of the keys has no value. */
const valueBytesMean = 5200
const memoryOfShard = 70 * MiB
/** Tolerance between the clock that is read around a request and the clock of the server. */
const clockSlackMs = 20
const violationsMax = 20
const durabilities = ['sync', 'interval', 'os'] as const

type RestartOptions = Pick<RunOptions, 'random' | 'say'> & {
  /** A build, because threads that run TypeScript would exceed the limit on memory. */
  readonly program: string
  readonly shardsMax: number
  /** The live data, as a multiple of the server's memory. */
  readonly times: number
}

export class RestartRun implements AsyncDisposable {
  readonly directory = mkdtempSync(join(tmpdir(), 'sunwise-restarts-'))
  readonly violations: string[] = []
  readonly refusals = new Map<string, number>()
  readonly witness = new Witness<number, number>()
  readonly stats = { lives: 0, kills: 0, stops: 0, puts: 0, deletes: 0, expiring: 0, gets: 0, lists: 0 }
  readonly keys: number
  memoryBytesMost = 0
  diskBytesMost = 0
  readonly #options: RestartOptions
  readonly #random: SeededRandom
  readonly #values: NumberedValues
  readonly #started = performance.now()
  #writes = 0
  #server: ServerProcess | undefined

  constructor(options: RestartOptions) {
    this.#options = options
    this.#random = options.random
    this.#values = new NumberedValues((into) => this.#random.fill(into))
    const groups = Math.ceil((this.memoryBytes * options.times) / valueBytesMean / groupKeys / clients)
    this.keys = groups * groupKeys * clients
  }

  /** Memory of the server in bytes, shared by all shards. */
  get memoryBytes(): number {
    return this.#options.shardsMax * memoryOfShard
  }

  /** The figures of the run, for docs/evidence/runs.jsonl. */
  get figures(): object {
    const { keys, memoryBytes, memoryBytesMost, diskBytesMost, stats } = this
    const { acknowledgedWrites, unknownWrites } = this.witness
    return { keys, memoryBytes, memoryBytesMost, diskBytesMost, ...stats, acknowledgedWrites, unknownWrites }
  }

  /** Fills the server, and then restarts it for `durationMs`, or until the first violation. */
  run(durationMs: number): Promise<void> {
    return this.#run(durationMs).catch((error: Error) => this.#note(error.stack ?? String(error)))
  }

  /** Ends the server. Keeps the directory only after a violation. */
  async [Symbol.asyncDispose](): Promise<void> {
    const isRight = this.violations.length === 0
    await this.#server?.kill()
    if (isRight) rmSync(this.directory, { recursive: true, force: true })
  }

  async #run(durationMs: number): Promise<void> {
    await using first = await this.#start(this.#options.shardsMax, 'os')
    await this.#fill(first)
    await this.#end(first, false)
    const byMs = performance.now() + durationMs
    while (performance.now() < byMs && this.violations.length === 0) {
      await using server = await this.#start(
        this.#random.between(1, this.#options.shardsMax),
        this.#random.pick(durabilities),
      )
      await this.#poll(server, 400)
      const uptimeMs = Math.min(byMs - performance.now(), this.#random.between(3000, 20_000))
      await this.#load(server, Math.max(1000, uptimeMs), this.#random.chance(2, 3))
    }
    if (this.violations.length > 0) return
    await using last = await this.#start(this.#options.shardsMax, 'sync')
    await this.#verify(last)
    await this.#end(last, false)
  }

  say(text: string): void {
    this.#options.say(`${((performance.now() - this.#started) / 1000).toFixed(1).padStart(8)} s  ${text}`)
  }

  async #start(shards: number, durability: string): Promise<ServerProcess> {
    const begun = performance.now()
    const flags = ['--shards', String(shards), '--durability', durability, '--memory', `${this.memoryBytes / MiB}mb`]
    const server = new ServerProcess(this.directory, { flags, program: this.#options.program })
    this.#server = server
    if (!(await server.isReady())) throw new Error(`The server did not start: ${server.stderr}`)
    await server.untilServing()
    this.stats.lives++
    const { recoveredRecords } = server.ready
    const tookMs = Math.round(performance.now() - begun)
    this.say(
      `start ${this.stats.lives}: ${shards} shards, ${durability}; ${recoveredRecords} records of the log, ${tookMs} ms`,
    )
    return server
  }

  async #end(server: ServerProcess, isKill: boolean): Promise<void> {
    this.#measure(server)
    if (isKill) {
      this.stats.kills++
      await server.kill()
      return
    }
    this.stats.stops++
    const { code, stderr } = await server.stop()
    if (code !== 0) this.#note(`A clean stop ended with ${code}: ${stderr.slice(-2000)}`)
  }

  #measure(server: ServerProcess): void {
    const [bytes, bound] = [peakResidentBytes(server.pid), residentBytesMax(this.memoryBytes)]
    if (bytes > bound) this.#note(`The server had ${bytes} bytes in memory, but may have only ${bound}`)
    this.memoryBytesMost = Math.max(this.memoryBytesMost, bytes)
    this.diskBytesMost = Math.max(this.diskBytesMost, bytesIn(this.directory))
  }

  #note(problem: string): void {
    if (this.violations.length < violationsMax) this.say(`WRONG: ${problem}`)
    this.violations.push(problem)
  }

  /** Writes every key once. */
  async #fill(server: ServerProcess): Promise<void> {
    await forEachConcurrently(range(this.keys), clients, async (key) => {
      if (key % 50_000 === 0) this.say(`fill: key ${key} of ${this.keys}`)
      while (!(await this.#put(server, key, 0))) {
        if (server.isGone) throw new Error(`The server ended during the fill: ${server.stderr.slice(-2000)}`)
        await sleep(5)
      }
    })
  }

  /** Runs mixed load for `uptimeMs`, then kills or stops the server under load. */
  async #load(server: ServerProcess, uptimeMs: number, isKill: boolean): Promise<void> {
    const before = this.witness.acknowledgedWrites
    const random = this.#random.fork(`life ${this.stats.lives}`)
    const randoms = Array.from({ length: clients }, (_, client) => random.fork(`client ${client}`))
    const load = new Load(clients, async (client) =>
      server.isGone || this.violations.length > 0 ? 'done' : this.#operate(server, client, randoms[client]!),
    )
    await Promise.race([sleep(uptimeMs), server.exited])
    if (server.isGone) this.#note(`The server ended under load: ${server.stderr.slice(-2000)}`)
    // A kill interrupts requests. A clean stop responds to them and refuses new ones.
    await this.#end(server, isKill)
    await load.stop()
    const writes = this.witness.acknowledgedWrites - before
    this.say(
      `${isKill ? 'killed' : 'stopped'} after ${Math.round(uptimeMs / 1000)} s: ${writes} writes; disk ${Math.round(bytesIn(this.directory) / MiB)} MiB`,
    )
  }

  async #operate(server: ServerProcess, client: number, random: SeededRandom): Promise<void> {
    const groups = this.keys / groupKeys / clients
    // Half of the requests go to a twentieth of the groups.
    const group = random.chance(1, 2) ? random.below(Math.ceil(groups / 20)) : random.below(groups)
    const key = (client * groups + group) * groupKeys + random.below(groupKeys)
    const draw = random.below(100)
    if (draw < 40) await this.#put(server, key, 0)
    else if (draw < 48) await this.#put(server, key, random.between(500, 30_000))
    else if (draw < 56) await this.#delete(server, key)
    else if (draw < 96) await this.#get(server, key)
    else await this.#list(server, Math.floor(key / groupKeys))
  }

  /** Returns whether the write was acknowledged. */
  async #put(server: ServerProcess, key: number, ttlMs: number): Promise<boolean> {
    const write = ++this.#writes
    const value = this.#values.of(write)
    const fromMs = Date.now() - clockSlackMs
    const path = ttlMs === 0 ? pathOf(key) : `${pathOf(key)}?ttl=${ttlMs}ms`
    const response = await server.request('PUT', path, value).catch(() => undefined)
    this.stats.puts++
    if (ttlMs > 0) this.stats.expiring++
    const expiry = ttlMs === 0 ? undefined : { fromMs: fromMs + ttlMs, toMs: Date.now() + clockSlackMs + ttlMs }
    return this.#recorded(key, response, write, expiry)
  }

  async #delete(server: ServerProcess, key: number): Promise<void> {
    const response = await server.request('DELETE', pathOf(key)).catch(() => undefined)
    this.stats.deletes++
    this.#recorded(key, response)
  }

  /** Records the outcome of a write in the witness. Returns whether it was acknowledged. */
  #recorded(key: number, response: HttpResponse | undefined, write?: number, expiry?: Interval): boolean {
    if (response === undefined) this.witness.unknown(key, write, expiry)
    else if (response.status < 300) {
      this.witness.acknowledged(key, write, expiry)
      return true
    } else if (this.#refused(response)) this.witness.unknown(key, write, expiry)
    return false
  }

  /** Counts a refusal. Returns whether the request may have taken effect. */
  #refused(response: HttpResponse): boolean {
    const { code, outcome, detail } = problemOf(response)
    this.refusals.set(code, (this.refusals.get(code) ?? 0) + 1)
    if (!/^(OVERLOADED|TIMEOUT|CLOSED|SHARD_STARTING)$/.test(code))
      this.#note(`A healthy server returns ${code}: ${detail}`)
    return outcome !== 'none'
  }

  async #get(server: ServerProcess, key: number): Promise<boolean> {
    const fromMs = Date.now() - clockSlackMs
    const response = await server.request('GET', pathOf(key)).catch(() => undefined)
    if (response === undefined) return false
    this.stats.gets++
    const toMs = Date.now() + clockSlackMs
    if (response.status !== 200 && response.status !== 404) {
      if (response.status === 300)
        this.#note(`${nameOf(key)} has siblings, though each write of it followed the one before`)
      else this.#refused(response)
      return false
    }
    const write = response.status === 404 ? undefined : this.#values.writeOf(response.body)
    const problem = this.witness.verify(key, write, { fromMs, toMs })
    if (problem !== undefined) this.#note(`${nameOf(key)}: key ${problem}`)
    return true
  }

  /** Lists the keys of one group with values. Only the calling client writes to them. */
  async #list(server: ServerProcess, group: number): Promise<void> {
    const fromMs = Date.now() - clockSlackMs
    const path = `/v1/kv/default?prefix=${encodeURIComponent(`{${group}}`)}&limit=${2 * groupKeys}&values=1`
    const response = await server.request('GET', path).catch(() => undefined)
    if (response === undefined) return
    this.stats.lists++
    const toMs = Date.now() + clockSlackMs
    if (response.status !== 200) {
      this.#refused(response)
      return
    }
    const page = JSON.parse(response.body.toString('utf8')) as ListedPage
    // Pages with large values end early. An incomplete page is not checked.
    if (!page.complete) return
    const shown = new Map(page.keys.map((row) => [row.key, row]))
    for (let key = group * groupKeys; key < (group + 1) * groupKeys; key++) {
      const row = shown.get(nameOf(key))
      shown.delete(nameOf(key))
      const write = row === undefined ? undefined : this.#values.writeOf(toBytes(row))
      const problem = this.witness.verify(key, write, { fromMs, toMs })
      if (problem !== undefined) this.#note(`In a list, ${nameOf(key)}: key ${problem}`)
    }
    for (const name of shown.keys()) this.#note(`A list shows ${name}, which was never written`)
  }

  /** Reads some keys of a server that has just started. */
  async #poll(server: ServerProcess, count: number): Promise<void> {
    const keys = Array.from({ length: count }, () => this.#random.below(this.keys))
    await forEachConcurrently(keys, clients, async (key) => void (await this.#get(server, key)))
  }

  /** Reads every key by get, then lists all keys. */
  async #verify(server: ServerProcess): Promise<void> {
    const keys = range(this.keys)
    await forEachConcurrently(keys, clients, async (key) => {
      if (key % 50_000 === 0) this.say(`verify: key ${key} of ${this.keys}`)
      while (!(await this.#get(server, key))) {
        if (server.isGone || this.violations.length > violationsMax) return void keys.return(undefined)
        await sleep(5)
      }
    })
    const listed = new Set<string>()
    const fromMs = Date.now() - clockSlackMs
    for (let cursor: string | undefined = ''; cursor !== undefined; ) {
      const path = `/v1/kv/default?limit=1000${cursor === '' ? '' : `&cursor=${encodeURIComponent(cursor)}`}`
      const response = await server.request('GET', path)
      if (response.status !== 200)
        return this.#note(`The list returns ${response.status}: ${response.body.toString('utf8')}`)
      const page = JSON.parse(response.body.toString('utf8')) as ListedPage
      for (const { key } of page.keys) {
        if (listed.has(key)) this.#note(`The list shows ${key} twice`)
        listed.add(key)
      }
      cursor = page.complete ? undefined : page.cursor
    }
    const shown = listed.size
    for (const key of this.witness.surelyLive(Date.now() + clockSlackMs)) {
      if (!listed.delete(nameOf(key))) this.#note(`The list lacks ${nameOf(key)}`)
    }
    // The remaining keys may have expired since they were listed. Any other key is an error.
    const names = new Map(Array.from({ length: this.keys }, (_, key) => [nameOf(key), key]))
    for (const name of listed) {
      const key = names.get(name)
      if (key === undefined) this.#note(`The list shows ${name}, which was never written`)
      else if (!this.witness.mayBeLive(key, fromMs)) this.#note(`The list shows ${name}, which has no value`)
    }
    this.say(`verified: ${this.keys} keys by get, ${shown} by list`)
  }
}

type ListedRow = { readonly key: string; readonly value?: string; readonly value64?: string }
type ListedPage = { readonly keys: readonly ListedRow[]; readonly complete: boolean; readonly cursor?: string }

const toBytes = ({ value, value64 }: ListedRow): Buffer =>
  value64 === undefined ? Buffer.from(value ?? '') : Buffer.from(value64, 'base64url')
const nameOf = (key: number): string => `{${Math.floor(key / groupKeys)}}${key % groupKeys}`
const pathOf = (key: number): string => `/v1/kv/default/${encodeURIComponent(nameOf(key))}`
