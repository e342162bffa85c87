/**
 * A cluster of real processes for fault injection. Nodes can be killed, paused or stopped, lose
 * their disk, get an old copy of it, join and leave. Links between them can be cut. `recover` ends
 * all faults and waits until all replicas are equal.
 *
 * It only ends processes that it started, by their ids. All files are in one directory.
 */

import { appendFileSync, cpSync, existsSync, mkdirSync, mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { SeededRandom } from '../../src/base/seeded-random.ts'
import { PeerLinks } from '../../src/cli/node/peer-links.ts'
import type { ClusterStatus } from '../../src/cluster/status.ts'
import { faultEnvironment } from '../process/faults.ts'
import { isFounded } from '../process/found-cluster.ts'
import { type HttpResponse, requestAt, ServerProcess } from '../process/server-process.ts'
import { unusedPort } from '../support/unused-port.ts'
import { until } from '../support/wait.ts'

/** Maximum time until a started node serves requests. */
const startMsMax = 300_000
/** Maximum time of each wait for the whole cluster. */
const clusterMsMax = 600_000
const stopMsMax = 60_000

type Document = Readonly<Record<string, unknown>>

export class TorturedNode {
  readonly name: string
  /** Set at the first start. A node that lost its disk gets a new id. */
  nodeId = ''
  /** Undefined while the node is down. */
  server: ServerProcess | undefined
  isPaused = false
  /** True while a fault affects the node. */
  isBusy = false
  clockOffsetMs = 0
  boots = 0
  /** The program of the next start. Undefined: that of the cluster. */
  program: string | undefined
  readonly flags: readonly string[]
  readonly root: string
  readonly httpPort: number

  constructor(name: string, root: string, httpPort: number, flags: readonly string[]) {
    this.name = name
    this.root = root
    this.httpPort = httpPort
    this.flags = flags
  }

  get directory(): string {
    return join(this.root, 'data')
  }

  /** An earlier copy of its directory. */
  get snapshot(): string {
    return join(this.root, 'snapshot')
  }

  /** Whether clients can use the node. */
  get isUp(): boolean {
    return this.server !== undefined && this.nodeId !== ''
  }
}

export type ClusterOptions = {
  readonly random: SeededRandom
  /** The program to run. Undefined: the sources. */
  readonly program?: string
  /** Loads the hook that injects disk and clock faults. */
  readonly hasHook: boolean
  /** Time of a round trip between two sites. Default: 0. */
  readonly roundTripMs?: number
  /** Further flags of every node. */
  readonly flags?: readonly string[]
  readonly log: (line: string) => void
}

export class TorturedCluster implements AsyncDisposable {
  readonly directory = mkdtempSync(join(tmpdir(), 'sunwise-torture-'))
  readonly links: PeerLinks
  readonly nodes: TorturedNode[] = []
  /** Problems that clients do not see. */
  readonly wrong: string[] = []
  /** Keeps the directory for inspection. */
  isKept = false
  readonly #options: ClusterOptions

  constructor(options: ClusterOptions) {
    this.#options = options
    this.links = new PeerLinks(options.roundTripMs)
  }

  /** Founds a cluster of `count` nodes and waits until it is at rest. `zones` and `sites`: by node. */
  async begin(count: number, zones: readonly string[] = [], sites: readonly string[] = []): Promise<void> {
    for (let index = 0; index < count; index++) await this.add(`n${index + 1}`, zones[index], sites[index])
    const founders = this.nodes.map(({ name }) => this.links.addressOf(name)).join(',')
    const started = this.nodes.map((node) => this.start(node, ['--join', founders]))
    // A site that missed the founding would wait for an operator.
    for (const { name, httpPort } of this.nodes)
      await this.#until(`${name} responds`, () =>
        requestAt(httpPort, false, 'GET', '/healthz').then(Boolean, () => false),
      )
    await this.#until('the cluster is founded', () => isFounded(this.nodes[0]!.httpPort))
    await Promise.all(started)
    await this.untilWhole()
  }

  /** Adds a node without starting it. */
  async add(name: string, zone?: string, site?: string): Promise<TorturedNode> {
    const http = await unusedPort()
    await this.links.add({ name, port: await unusedPort(), site })
    const placement = zone === undefined ? [] : ['--zone', zone]
    const flags = [...this.links.flagsOf(name), '--http', `127.0.0.1:${http}`, ...placement]
    const node = new TorturedNode(name, join(this.directory, name), http, flags)
    this.nodes.push(node)
    return node
  }

  get up(): readonly TorturedNode[] {
    return this.nodes.filter(({ isUp }) => isUp)
  }

  /** Starts a node. `flags` apply to this start only. Resolves when the node serves requests or has exited. */
  async start(node: TorturedNode, flags: readonly string[] = []): Promise<void> {
    const { hasHook } = this.#options
    const program = node.program ?? this.#options.program
    mkdirSync(node.root, { recursive: true })
    const others = this.nodes.filter((other) => other !== node && other.nodeId !== '')
    const seeds = others.map(({ name }) => this.links.addressOf(name)).join(',')
    const orders = join(node.root, 'orders')
    // Removes an order that the previous process did not receive.
    rmSync(orders, { recursive: true, force: true })
    const { directory: data, clockOffsetMs } = node
    const faults = hasHook ? faultEnvironment({ data, orders, clockOffsetMs }) : {}
    const server = new ServerProcess(node.directory, {
      hasOwnSession: true,
      flags: [
        ...node.flags,
        ...(this.#options.flags ?? []),
        ...['--shards', '1', '--memory', '96mb', '--durability', 'interval', '--drain-timeout', '3s'],
        ...(seeds === '' ? [] : ['--join', seeds]),
        ...flags,
      ],
      ...(program === undefined ? {} : { program }),
      env: faults,
    })
    const boot = ++node.boots
    node.server = server
    server.exited.then(({ code, signal, stderr }) => {
      if (node.server === server) {
        node.server = undefined
        this.#note(`${node.name} ended by itself (${signal ?? `code ${code}`})`)
      }
      appendFileSync(join(node.root, 'log'), `--- boot ${boot}, ${signal ?? `code ${code}`}\n${stderr}`)
    })
    const isReady = await server
      .isReady(startMsMax)
      .catch((error: Error) => this.#note(`${node.name}: ${error.message}`))
    if (isReady === true && node.server === server) node.nodeId = server.ready.nodeId
  }

  async kill(node: TorturedNode): Promise<void> {
    const { server } = node
    node.server = undefined
    node.isPaused = false
    await server?.kill()
  }

  /** Sends SIGTERM. The node must exit with code 0. */
  async stop(node: TorturedNode): Promise<void> {
    const { server } = node
    node.server = undefined
    if (server === undefined) return
    try {
      const { code, signal } = await server.stop(stopMsMax)
      if (code !== 0) this.#note(`${node.name} stopped with ${signal ?? code}`)
    } catch (error) {
      this.#note(`${node.name}: ${(error as Error).message}`)
      await server.kill()
    }
  }

  pause(node: TorturedNode): void {
    node.isPaused = true
    node.server?.signal('SIGSTOP')
  }

  resume(node: TorturedNode): void {
    node.isPaused = false
    node.server?.signal('SIGCONT')
  }

  /** Sends an order to the fault hook of the only shard of a node. */
  order(node: TorturedNode, what: string): void {
    const orders = join(node.root, 'orders')
    mkdirSync(orders, { recursive: true })
    writeFileSync(join(orders, 'new'), what)
    renameSync(join(orders, 'new'), join(orders, 'shard-0'))
  }

  /** Deletes the data of a stopped node, which gets a new id at its next start. Returns the old id. */
  wipe(node: TorturedNode): string {
    rmSync(node.directory, { recursive: true, force: true })
    rmSync(node.snapshot, { recursive: true, force: true })
    const before = node.nodeId
    node.nodeId = ''
    return before
  }

  /** Copies the data of a stopped node, or restores the copy if there is one. Returns whether it restored the copy. */
  swapSnapshot(node: TorturedNode): boolean {
    if (!existsSync(node.snapshot)) {
      cpSync(node.directory, node.snapshot, { recursive: true, filter: (path) => !/\/(lock\.\d+|control)$/.test(path) })
      return false
    }
    rmSync(node.directory, { recursive: true, force: true })
    renameSync(node.snapshot, node.directory)
    return true
  }

  /** Sends a request to a node. Returns undefined if no complete response arrives. */
  async request(node: TorturedNode, method: string, path: string, body?: Document): Promise<HttpResponse | undefined> {
    const text = body === undefined ? undefined : JSON.stringify(body)
    const headers = text === undefined ? {} : { 'content-type': 'application/json' }
    try {
      return await node.server?.request(method, path, text, headers)
    } catch {
      // The node is unreachable or does not serve requests yet.
      return undefined
    }
  }

  /**
   * Makes a node leave the cluster. Resolves when it has handed over its data and is no longer a
   * member. Rejects on timeout.
   */
  async leave(node: TorturedNode): Promise<void> {
    const { nodeId } = node
    await this.#until(`${node.name} may leave`, async () => {
      const response = await this.request(node, 'POST', '/v1/cluster/leave', { nodeIds: [nodeId] })
      // 409: the node is already leaving, because an earlier response was lost.
      return response?.status === 200 || response?.status === 409
    })
    await this.#until(`${node.name} has left`, async () => {
      const seen = await Promise.all(this.nodes.map((other) => this.#read(other, '/v1/cluster')))
      const latest = seen
        .filter((cluster) => cluster !== undefined)
        .sort((a, b) => Number(b['epoch']) - Number(a['epoch']))[0]
      const members = latest?.['members'] as readonly Document[] | undefined
      return members?.every((member) => member['nodeId'] !== nodeId) === true
    })
  }

  /** Ends all faults. Resolves when every member serves requests and all replicas are equal. Rejects on timeout. */
  async recover(): Promise<void> {
    this.links.heal()
    for (const node of this.nodes) if (node.isPaused) this.resume(node)
    await this.#until('nothing is done to any node', () => this.nodes.every(({ isBusy }) => !isBusy))
    await Promise.all(this.nodes.map((node) => (node.server === undefined ? this.start(node) : undefined)))
    await this.untilWhole()
    await this.#untilEqual()
  }

  /** Resolves when all nodes serve requests and know each other, and no data moves. Rejects on timeout. */
  untilWhole(): Promise<void> {
    const count = this.nodes.length
    return this.#until(`${count} members are at rest`, async () => {
      const seen = await Promise.all(
        this.nodes.map(async (node) => {
          const cluster = await this.#read(node, '/v1/cluster')
          const members = (cluster?.['members'] ?? []) as readonly Document[]
          const isComplete = members.length === count && members.every(({ isAlive }) => isAlive === true)
          const isServing = (await this.request(node, 'GET', '/readyz'))?.status === 200
          return isComplete && isServing && cluster?.['isAtRest'] === true
        }),
      )
      return seen.every((isSo) => isSo)
    })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.nodes.map((node) => this.kill(node)))
    this.links[Symbol.dispose]()
    if (!this.isKept) rmSync(this.directory, { recursive: true, force: true })
  }

  #note(problem: string): void {
    this.#options.log(`WRONG: ${problem}`)
    this.wrong.push(problem)
  }

  async #read(node: TorturedNode, path: string): Promise<Document | undefined> {
    const response = await this.request(node, 'GET', path)
    return response?.status === 200 ? (JSON.parse(response.body.toString()) as Document) : undefined
  }

  #until(what: string, isDone: () => boolean | Promise<boolean>): Promise<void> {
    return until(what, isDone, { limitMs: clusterMsMax })
  }

  /** Runs a repair of all replicas. Resolves when it is complete and no writes are in transfer. */
  async #untilEqual(): Promise<void> {
    const [first] = this.nodes
    const isSilent = (document: Document): boolean => (document['silent'] as readonly string[]).length > 0
    await this.#until('a repair begins at all nodes', async () => {
      const response = await this.request(first!, 'POST', '/v1/repair')
      return response?.status === 200 && !isSilent(JSON.parse(response.body.toString()) as Document)
    })
    await this.#until('all replicas are equal', async () => {
      const status = (await this.#read(first!, '/v1/status')) as ClusterStatus | undefined
      // A replica that lost data must resync now: the next fault may remove the peer that it needs.
      return status?.tasks.length === 0 && status.nodes.every(({ liveness }) => liveness === 'up')
    })
  }
}
