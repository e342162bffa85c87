/**
 * `dev --nodes N`: a cluster of N processes on this machine (dev-process.ts), for experiments.
 * Their data is in n1, n2, ... below the data directory.
 *
 * All nodes start at the same time and list each other as seeds. Their ports are chosen before any
 * node starts (dev-ports.ts). If there is no cluster yet, n1 founds one with all nodes.
 *
 * Without `--peer-cert` and `--insecure`, they get a certificate (dev-certificates.ts).
 *
 * A node that crashes or is killed is restarted after a few seconds, while the others keep serving.
 * If it keeps failing, or fails before the cluster is ready, all nodes stop with exit code 1.
 * `<data directory>/n1.pid` has the process id of n1, so that users can kill it. If they also
 * delete its directory, it restarts at once, and replaces its former self after `heal-after`.
 *
 * With `--sites`, the nodes reach each other through a proxy in this process (peer-links.ts). It
 * delays the traffic between sites, and the console can cut it (dev-link.ts).
 */

import { existsSync, mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { SunwiseError } from '../../base/errors.ts'
import type { HttpClient } from '../../client/http-client.ts'
import type { DevLink } from '../../cluster/status.ts'
import type { CertificateFiles } from '../../config.ts'
import { memoryWarningOf } from '../../node/memory-limit.ts'
import { EventLog, type LoggedEvent } from '../../node/monitoring/event-log.ts'
import { sizesOf } from '../../node/node-config.ts'
import { type Address, formatAddress } from '../../node/transport/peer-address.ts'
import { machineCores } from '../../os/machine.ts'
import { version } from '../../os/version.ts'
import { databaseCount } from '../../server/redis/databases.ts'
import { type CommandContext, onSignal, parsedOption } from '../command-context.ts'
import { directoryClient } from '../directory-client.ts'
import type { ExitCode } from '../failure.ts'
import { integerFrom, type SettingName, SettingTable } from '../settings.ts'
import { note, printLine } from '../terminal.ts'
import { devCertificates } from './dev-certificates.ts'
import type { DevLinkRequest } from './dev-link.ts'
import {
  consecutiveAddresses,
  devNodesMax,
  devRedisAddresses,
  freePort,
  peerHost,
  readDevSites,
  readPeerPorts,
  writePeerPorts,
} from './dev-ports.ts'
import { DevProcess, type NodeReady } from './dev-process.ts'
import { eventOfLine, logWriter } from './log-lines.ts'
import { devDirectory } from './node-definitions.ts'
import { PeerLinks } from './peer-links.ts'
import { devServerCommand, printExamples, printsJson, type StartServer } from './start-command.ts'

/** Pause before a restart. It gives users time to see how the others react. */
const restartMs = 5000
/** How often that pause looks for a deleted directory, which ends it. The new node waits for `heal-after` anyway. */
const deletionCheckMs = 250
/** The cluster stops if a node exits this many times in a row within `steadyMs` of starting. */
const endsMax = 3
const steadyMs = 30_000
const foundRetryMs = 50
/** Longest wait for the data to spread before the cluster is reported as ready. */
const spreadMsMax = 30_000

const siteNames = ['east', 'west', 'north']
const siteRoundTripMs = 80

export type DevLayout = {
  /** The number of nodes in all sites. */
  readonly count: number
  /** The site of each node. Undefined without `--sites`. */
  readonly sites: readonly string[] | undefined
  /** The bucket of `--merging-db`. */
  readonly mergingBucket?: string
}

/** Returns the nodes that `dev` should run. @throws SunwiseError `BAD_CONFIG` */
function devLayoutOf(context: CommandContext<'dev'>): DevLayout {
  const countOf = (option: 'sites' | 'nodes' | 'mergingDb', min: number, max: number): number | undefined =>
    parsedOption(context, option, integerFrom(min, max), `a number from ${min} to ${max}`)
  const siteCount = countOf('sites', 2, siteNames.length)
  const nodes = countOf('nodes', 1, Math.floor(devNodesMax / (siteCount ?? 1)))
  const database = countOf('mergingDb', 1, databaseCount - 1)
  if (siteCount === undefined && database !== undefined)
    throw new SunwiseError('BAD_CONFIG', '--merging-db needs --sites. Without sites, use "sunwise bucket create"')
  if (siteCount === undefined) return { count: nodes ?? 1, sites: undefined }
  const sites = siteNames.slice(0, siteCount).flatMap((site) => new Array<string>(nodes ?? 3).fill(site))
  return { count: sites.length, sites, ...(database && { mergingBucket: `db${database}` }) }
}

/** Settings that `dev` chooses for each node. */
const ownSettings: readonly SettingName[] = [
  'dataDir',
  'name',
  'http',
  'redis',
  'peer',
  'join',
  'output',
  'logFormat',
  'memory',
  'shards',
]

/** Returns the memory and the shards for each of `count` members, which share this machine. */
export function devSizes(settings: Pick<CommandContext['settings'], 'memory' | 'shards' | 'valueMax'>, count: number) {
  const options = { memoryBytes: settings.memory, shards: settings.shards, valueBytesMax: settings.valueMax }
  const use = { isMember: true, cores: Math.floor(machineCores() / count), nodes: count }
  const sizes = sizesOf(options, use)
  return { ...sizes, warning: memoryWarningOf(sizes, use) }
}

/** Returns the command-line options that all nodes share. They inherit the environment anyway. */
function commonWords({ settingFlags }: CommandContext): string[] {
  const words: string[] = []
  for (const name of Object.keys(SettingTable) as SettingName[]) {
    const value = settingFlags[name]
    if (value === undefined || ownSettings.includes(name)) continue
    const { flag } = SettingTable[name]
    words.push(value === true ? flag : `${flag}=${value}`)
  }
  if (settingFlags.config !== undefined) words.push(`--config=${settingFlags.config}`)
  return words
}

function peerFlagsOf(files: CertificateFiles | undefined): string[] {
  if (files === undefined) return []
  return [`--peer-cert=${files.certificate}`, `--peer-key=${files.key}`, `--peer-ca=${files.authority}`]
}

function checkSettings({ settings }: CommandContext, { count, sites }: DevLayout): void {
  const { peer, advertise, name, site, zone, manualJoin, replaces, dataDir } = settings
  const isOwn =
    settings.join.length > 0 || manualJoin || [advertise, name, site, zone, replaces].some((text) => text !== '')
  if (peer !== undefined || isOwn)
    throw new SunwiseError(
      'BAD_CONFIG',
      '--nodes and --sites cannot be combined with --peer, --join, --manual-join, --replaces, --advertise, --name, ' +
        '--site or --zone: use "sunwise start" for those',
    )
  if (sites !== undefined && settings.peerCert !== '')
    throw new SunwiseError(
      'BAD_CONFIG',
      '--sites cannot be combined with --peer-cert, because the simulated link decrypts the traffic: leave it out',
    )
  const kept = readDevSites(dataDir!)
  if (existsSync(join(dataDir!, nameOf(0))) && String(kept) !== String(sites)) {
    const siteCount = new Set(kept).size
    const flags =
      kept === undefined ? 'without --sites' : `with --sites ${siteCount} --nodes ${kept.length / siteCount}`
    const message = `The cluster in ${dataDir} has other sites: run it ${flags}, or give another --data-dir`
    throw new SunwiseError('BAD_CONFIG', message)
  }
  for (const protocol of ['http', 'redis'] as const) {
    const address = settings[protocol]
    if (address === undefined || address.port + count - 1 <= 65_535) continue
    const message = `--${protocol} ${formatAddress(address)} does not leave ${count} consecutive ports; choose a lower port`
    throw new SunwiseError('BAD_CONFIG', message)
  }
  if (existsSync(join(dataDir!, nameOf(count))))
    throw new SunwiseError(
      'BAD_CONFIG',
      `The cluster in ${dataDir} has more nodes than ${count}: give a higher --nodes, or another --data-dir`,
    )
}

const nameOf = (index: number): string => `n${index + 1}`

const portOf = (address: string): number => Number(address.slice(address.lastIndexOf(':') + 1))

async function freePortExcept(chosen: readonly number[]): Promise<number> {
  for (;;) {
    const port = await freePort()
    if (port !== undefined && !chosen.includes(port)) return port
  }
}

/** Cuts the first site off or heals the link, as a node asks. Returns the state of the link. */
function serveLink(links: PeerLinks, { isCut }: DevLinkRequest): DevLink {
  const site = siteNames[0]!
  if (isCut === true) links.cutOff(site)
  if (isCut === false) links.heal()
  return { site, isCut: links.isCut, roundTripMs: links.roundTripMs }
}

class DevCluster {
  readonly #context: CommandContext
  readonly #write: (event: LoggedEvent) => void
  /** For the events of this process. */
  readonly logger: EventLog
  readonly #directory: string
  readonly #words: readonly string[]
  readonly #sites: DevLayout['sites']
  /** Only with sites. */
  readonly #links: PeerLinks | undefined
  /** The ports at which the nodes reach each other. */
  readonly #ports: (number | undefined)[]
  /** Running nodes by index. */
  readonly #nodes: (DevProcess | undefined)[] = []
  /** Addresses for clients, by node. A node keeps its first ports after a restart. */
  readonly #addresses: Record<'http' | 'redis', Address[]> = { http: [], redis: [] }
  /** Number of early exits in a row, by node. */
  readonly #ends: number[] = []
  readonly #restarts = new Set<NodeJS.Timeout>()
  /** Resolves when no node runs and none will be restarted. */
  readonly #allEnded = Promise.withResolvers<void>()
  #isReady = false
  #isAnnounced = false
  #isStopping = false
  #hasFailed = false

  constructor(
    context: CommandContext,
    { count, sites }: DevLayout,
    links: PeerLinks | undefined,
    certificates: CertificateFiles | undefined,
  ) {
    this.#sites = sites
    this.#links = links
    this.#context = context
    this.#write = logWriter(context.terminal, context.settings.logFormat)
    this.logger = new EventLog(this.#write, 'dev')
    this.#directory = context.settings.dataDir!
    const { memoryBytes, shards, warning } = devSizes(context.settings, count)
    if (warning !== undefined) this.logger.emit('memory.overcommitted', warning)
    this.#words = [
      `--memory=${memoryBytes}`,
      `--shards=${shards}`,
      ...commonWords(context),
      ...peerFlagsOf(certificates),
    ]
    this.#ports = [...readPeerPorts(this.#directory)]
  }

  /**
   * Starts all nodes. Returns undefined if they were stopped or one of them ended in the meantime.
   * @throws SunwiseError
   */
  async start({ count, mergingBucket }: DevLayout): Promise<readonly NodeReady[] | undefined> {
    const ports = await this.#settledPorts(count)
    await this.#addLinks(ports)
    this.#addresses.http = consecutiveAddresses(this.#context.settings.http, count)
    this.#addresses.redis = await devRedisAddresses(this.#context.settings, count)
    if (this.#isStopping) return undefined
    this.#ports[0] = ports[0]!
    writePeerPorts(this.#directory, this.#ports, this.#sites)
    const seeds = ports.map((port) => formatAddress({ host: peerHost, port })).join(',')
    for (let index = 0; index < count; index++) this.#spawn(index, ports[index]!, seeds)
    const all = Promise.all(this.#nodes.map((node) => node?.ready))
    await this.#found(this.#nodes[0]!.ready)
    const ready = await all
    this.#isReady = !this.#isStopping && ready.every((node) => node !== undefined)
    if (!this.#isReady) return undefined
    await this.#untilSpread(count)
    if (mergingBucket !== undefined) await this.#createMergingBucket(mergingBucket)
    this.#isAnnounced = true
    return this.#isStopping ? undefined : (ready as readonly NodeReady[])
  }

  /** With sites, gives `ports` to the proxy, and chooses other ports for the nodes behind it. */
  async #addLinks(ports: readonly number[]): Promise<void> {
    const chosen = [...ports]
    for (const [index, site] of this.#sites?.entries() ?? []) {
      const port = await freePortExcept(chosen)
      chosen.push(port)
      await this.#links!.add({ name: nameOf(index), port, site }, ports[index])
    }
  }

  /**
   * Makes n1 found the cluster once all nodes respond. A site that missed the founding would wait
   * for an operator. n1 refuses if it is already in a cluster.
   */
  async #found(ready: DevProcess['ready']): Promise<void> {
    let isDone = false
    ready.then(() => {
      isDone = true
    })
    await using client = this.#clientOf(0)
    while (!isDone && !this.#isStopping) {
      try {
        for (const index of this.#nodes.keys()) await this.#ping(index)
        await client.changeCluster('init')
        return
      } catch {
        await delay(foundRetryMs)
      }
    }
  }

  /**
   * Rejects unless a node responds. Do not inline it: esbuild compiles `using` so that a block
   * which has thrown once throws in every later iteration.
   */
  async #ping(index: number): Promise<void> {
    await using client = this.#clientOf(index)
    await client.cluster('status')
  }

  /** Waits until every partition has all its replicas. Earlier writes would be on fewer nodes than users expect. */
  async #untilSpread(count: number): Promise<void> {
    const byMs = performance.now() + spreadMsMax
    await using client = this.#clientOf(0)
    while (!this.#isStopping && performance.now() < byMs) {
      try {
        const { isAtRest, members } = await client.cluster('cluster')
        if (isAtRest && members.length >= count) break
      } catch {
        // The node has ended or is busy. Both cases are handled elsewhere.
      }
      await delay(100)
    }
  }

  /** Creates a bucket that accepts what Redis libraries send. Stops the cluster if that fails. */
  async #createMergingBucket(name: string): Promise<void> {
    await using client = directoryClient(join(this.#directory, nameOf(0)), { timeoutMs: spreadMsMax })
    try {
      await client.putBucket(name, { conflict: 'merge', nonExclusiveNx: true, nonAtomicMulti: true })
    } catch (error) {
      if (!this.#isStopping) this.#fail(`cannot create the merging bucket ${name}`, error)
    }
  }

  /** Returns a client of a node that needs neither credentials nor an authority. */
  #clientOf(index: number): HttpClient {
    return directoryClient(join(this.#directory, nameOf(index)), { attemptsMax: 1 })
  }

  /** Stops all nodes. With SIGTERM, they finish their running requests first. */
  stop(signal: 'SIGTERM' | 'SIGKILL' = 'SIGTERM'): void {
    this.#isStopping = true
    for (const restart of this.#restarts) clearInterval(restart)
    this.#restarts.clear()
    for (const node of this.#nodes) node?.signal(signal)
    this.#settle()
  }

  #fail(what: string, error: unknown): void {
    this.logger.emit('node.error', { what, error: String(error) })
    this.#hasFailed = true
    this.stop()
  }

  #settle(): void {
    if (this.#isStopping && this.#nodes.every((node) => node === undefined)) this.#allEnded.resolve()
  }

  /** Resolves when all nodes have ended. Returns false if one of them failed. */
  async ended(): Promise<boolean> {
    await this.#allEnded.promise
    return !this.#hasFailed
  }

  /** Chooses the peer ports of all nodes before the first one starts, so that no node takes another's port. */
  async #settledPorts(count: number): Promise<number[]> {
    if (this.#ports[0] === undefined && existsSync(join(this.#directory, nameOf(1))))
      throw new SunwiseError(
        'DIRECTORY_UNUSABLE',
        `The nodes in ${this.#directory} cannot find each other: dev.json, which lists their ports, is missing or damaged`,
      )
    const ports: number[] = []
    const taken: number[] = []
    for (let index = 0; index < count; index++) {
      const kept = this.#ports[index]
      const port = await freePort(kept)
      if (port === undefined) taken.push(kept!)
      ports.push(port === undefined || ports.includes(port) ? await freePortExcept(ports) : port)
    }
    if (taken.length > 1)
      throw new SunwiseError(
        'ADDRESS_IN_USE',
        `Peer ports ${taken.join(', ')} of the nodes in ${this.#directory} are in use: check whether the nodes are already running`,
      )
    return ports
  }

  #spawn(index: number, peerPort: number, seeds: string): void {
    const name = nameOf(index)
    const links = this.#links
    const own = [
      // `join` would drop the "./" that allows a name such as `./~`.
      `--data-dir=${this.#directory}/${name}`,
      `--name=${name}`,
      `--http=${formatAddress(this.#addresses.http[index]!)}`,
      `--redis=${formatAddress(this.#addresses.redis[index]!)}`,
      ...(links?.flagsOf(name) ?? [`--peer=${formatAddress({ host: peerHost, port: peerPort })}`]),
      `--join=${seeds}`,
    ]
    const node = new DevProcess(
      [...this.#words, ...own],
      (line) => this.#relay(name, line),
      links && ((request) => serveLink(links, request)),
    )
    this.#nodes[index] = node
    const pidFile = join(this.#directory, `${name}.pid`)
    writeFileSync(pidFile, `${node.pid}\n`)
    const startedMs = performance.now()
    node.ready.then((ready) => this.#keepPort(index, ready))
    node.ended.then((how) => {
      rmSync(pidFile, { force: true })
      this.#nodes[index] = undefined
      this.#onEnd(index, how, performance.now() - startedMs)
      this.#settle()
    })
  }

  /** Logs a line of a node. The routine events of the start would only hide the examples. */
  #relay(name: string, line: string): void {
    const event = eventOfLine(line)
    if (event === undefined) this.logger.emit('dev.output', { line: `${name}: ${line}` })
    else if (!isRoutine(event) || this.#isAnnounced || this.#isStopping) this.#write(event)
  }

  #keepPort(index: number, ready: NodeReady | undefined): void {
    if (ready === undefined) return
    for (const protocol of ['http', 'redis'] as const) {
      const addresses = this.#addresses[protocol]
      addresses[index] = { host: addresses[index]!.host, port: portOf(ready[protocol]) }
    }
    this.#ports[index] = portOf(ready.peer)
    try {
      writePeerPorts(this.#directory, this.#ports, this.#sites)
    } catch (error) {
      this.#fail(`cannot save the port of ${nameOf(index)}`, error)
    }
  }

  #onEnd(index: number, how: string, ranMs: number): void {
    const name = nameOf(index)
    const log = (reason: string): void => this.logger.emit('dev.exited', { member: name, reason })
    if (this.#isStopping) {
      if (how !== 'code 0') log(`ended (${how})`)
      return
    }
    const ends = ranMs < steadyMs ? (this.#ends[index] ?? 0) + 1 : 1
    this.#ends[index] = ends
    if (!this.#isReady || ends >= endsMax) {
      log(`exited unexpectedly (${how}): stopping the other nodes`)
      this.#hasFailed = true
      return this.stop()
    }
    log(`exited unexpectedly (${how}): restarting it in ${restartMs / 1000} s`)
    const dueMs = performance.now() + restartMs
    const restart = setInterval(() => {
      if (performance.now() < dueMs && existsSync(join(this.#directory, name))) return
      clearInterval(restart)
      this.#restarts.delete(restart)
      this.#startAgain(index).catch((error: unknown) => this.#fail(`cannot restart ${name}`, error))
    }, deletionCheckMs)
    this.#restarts.add(restart)
  }

  /** Restarts a node on its known port if it is free, with any running node as the seed. */
  async #startAgain(index: number): Promise<void> {
    const port = this.#ports[index] ?? 0
    const isFree = port !== 0 && (await freePort(port)) !== undefined
    const other = this.#nodes.findIndex((node) => node !== undefined)
    const seed = formatAddress({ host: peerHost, port: this.#ports[Math.max(0, other)]! })
    if (!this.#isStopping) this.#spawn(index, isFree ? port : 0, seed)
  }
}

function readyLine(context: CommandContext, nodes: readonly NodeReady[], { sites }: DevLayout): string {
  const { settings } = context
  const { pid } = process
  if (printsJson(context)) {
    const named = nodes.map((node, index) => ({ name: nameOf(index), site: sites?.[index], ...node }))
    return JSON.stringify({ event: 'ready', version, nodes: named, dataDir: settings.dataDir, pid })
  }
  const http = nodes.map((node) => node.http).join(',')
  const redis = nodes.map((node) => node.redis).join(',')
  return `sunwise ${version} ready nodes=${nodes.length} http=${http} redis=${redis} data=${settings.dataDir} pid=${pid}`
}

/** Prints the addresses of each site on stderr, and how to cut the link. */
function printSites(context: CommandContext, nodes: readonly NodeReady[], { sites }: DevLayout): void {
  if (sites === undefined || printsJson(context)) return
  const { terminal } = context
  note(terminal, '')
  for (const [site, own] of Map.groupBy(nodes, (_, index) => sites[index]!))
    note(terminal, `  ${site.padEnd(9)}${own.map(({ http }) => http).join(' ')}`)
  note(terminal, `  link     ${siteRoundTripMs} ms for a round trip; disconnect the sites in the console`)
}

/** Runs one server in this process, or a cluster, until it is stopped or fails. */
export async function devCommand(given: CommandContext<'dev'>, startServer: StartServer): Promise<ExitCode> {
  const layout = devLayoutOf(given)
  if (layout.count === 1) return devServerCommand(given, startServer)
  // Nodes cannot change their site, so a cluster with sites gets another default directory.
  const isDefault = given.settingFlags.dataDir === undefined && given.settings.dataDir === devDirectory
  const settings = { ...given.settings, ...(layout.sites && isDefault && { dataDir: `${devDirectory}-sites` }) }
  const context = { ...given, settings }
  const { terminal } = context
  checkSettings(context, layout)
  mkdirSync(settings.dataDir!, { recursive: true })
  terminal.serveOthers()
  const isDecided =
    settings.insecure || [settings.peerCert, settings.peerKey, settings.peerCa].some((path) => path !== '')
  const certificates = isDecided ? undefined : await devCertificates(settings.dataDir!)
  using links = layout.sites && new PeerLinks(siteRoundTripMs, certificates)
  const cluster = new DevCluster(context, layout, links, certificates)
  let signals = 0
  onSignal(context, (signal) => {
    signals++
    if (signals > 1) {
      cluster.stop('SIGKILL')
      terminal.exit(1)
    } else {
      cluster.logger.emit('node.stopping', { signal })
      cluster.stop()
    }
  })
  const nodes = await cluster.start(layout)
  if (nodes !== undefined) {
    printLine(terminal.stdout, readyLine(context, nodes, layout))
    printSites(context, nodes, layout)
    // With fewer than three nodes in a site, only a forced removal gets rid of a lost one.
    const canHeal = layout.count >= 3 * new Set(layout.sites ?? ['']).size
    const expendable = canHeal ? join(settings.dataDir!, nameOf(layout.count - 1)) : undefined
    printExamples(context, nodes[0]!.http, nodes.at(-1)!.http, nodes[0]!.redis, expendable)
  }
  return (await cluster.ended()) ? 0 : 1
}

/**
 * Returns whether an event may be hidden. An event that ends a warning is always shown, or the
 * warning would seem to still apply.
 */
function isRoutine({ level, event, message }: LoggedEvent): boolean {
  // The proxy of `--sites` accepts a connection to a node that does not listen yet, and closes it.
  if (event === 'peer.failed') return true
  // This command founds the cluster itself, so the advice to do that would mislead.
  if (event === 'node.waiting' && message.includes('cluster init')) return true
  return level === 'info' && event !== 'member.up' && event !== 'problem.ended'
}
