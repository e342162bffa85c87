/**
 * `doctor` checks a server's environment for common problems and suggests fixes. It changes
 * nothing. A check that fails with an error reports that as its verdict, so the other checks still
 * run.
 *
 * `DeepCheck` checks the content of logs and tables.
 */

import { accessSync, constants, existsSync, readdirSync, readFileSync, statSync } from 'node:fs'
import type { IncomingMessage } from 'node:http'
import { freemem, totalmem } from 'node:os'
import { join, resolve } from 'node:path'
import { json } from 'node:stream/consumers'
import { reasonOf, type SunwiseError } from '../../base/errors.ts'
import { messageOf } from '../../base/events.ts'
import { shellWord } from '../../base/suggestion.ts'
import { ConfigDefaults } from '../../config.ts'
import { type ClientSecurity, checkEncryption } from '../../node/client-security.ts'
import { ControlClient } from '../../node/data-directory/control-socket.ts'
import { accessError, checkAccess } from '../../node/data-directory/directory-access.ts'
import { holderOf } from '../../node/data-directory/directory-lock.ts'
import { NodeRecord } from '../../node/data-directory/node-record.ts'
import { type MemorySetting, memoryWarningOf } from '../../node/memory-limit.ts'
import { shardsForCores, sizesOf } from '../../node/node-config.ts'
import { type Address, formatAddress } from '../../node/transport/peer-address.ts'
import { isLoopback, probeBind } from '../../os/address.ts'
import { HostCatalog } from '../../os/catalog.ts'
import { HostClock } from '../../os/clock.ts'
import { spaceOf } from '../../os/disk/free-space.ts'
import { existingParent } from '../../os/disk/make-directory.ts'
import { machineCores, machineMemoryBytes } from '../../os/machine.ts'
import { checkPlatform } from '../../os/platform.ts'
import { ReloadingCertificate } from '../../os/reloading-certificate.ts'
import { listenersOf, type ProtocolName } from '../../server/protocols.ts'
import { residentBytesMax, segmentBytesOf } from '../../threads/memory-plan.ts'
import type { CommandContext } from '../command-context.ts'
import { show } from '../document.ts'
import type { ExitCode } from '../failure.ts'
import { formatBytes, formatCount } from '../quantity.ts'
import { tlsFilesOf } from '../settings.ts'
import { styled } from '../terminal.ts'
import { devNodeDirectories } from './dev-ports.ts'

/** The result of a check. `bad` prevents a server from working. `warning` can cause problems later. */
export type Verdict = {
  readonly check: string
  readonly state: 'ok' | 'warning' | 'bad'
  readonly detail: string
  /** How to fix the problem. */
  readonly advice?: string
}

/** A verdict without the name of its check. */
type Finding = Omit<Verdict, 'check'>

/** Checks the log and the tables of a data directory that no process uses. */
export type DeepCheck = (directory: string) => Promise<readonly Verdict[]>

const lockIsFree = 'free'
/** Time limit for the response of the process that has the HTTP address. */
const probeMs = 2000
const openFilesMin = 1024
/** Space for a few log segments and compactions. */
const freeBytesMin = 1024 ** 3

function checkDirectory(directory: string): Finding {
  const path = resolve(directory)
  if (!existsSync(path)) {
    const parent = existingParent(path)
    try {
      accessSync(parent, constants.W_OK | constants.X_OK)
    } catch (cause) {
      throw accessError(directory, parent, cause)
    }
    return { state: 'ok', detail: `${path} does not exist yet; ${parent} is writable` }
  }
  const stats = statSync(path)
  if (!stats.isDirectory()) return { state: 'bad', detail: `${path} is not a directory` }
  checkAccess(path)
  const mode = (stats.mode & 0o777).toString(8)
  if ((stats.mode & 0o022) !== 0) {
    const advice = `chmod go-w ${shellWord(path)}`
    return { state: 'warning', detail: `${path} can be changed by other users (mode ${mode})`, advice }
  }
  return { state: 'ok', detail: `${path} (mode ${mode})` }
}

async function checkLock(directory: string): Promise<Finding> {
  const holder = existsSync(directory) ? await holderOf(directory) : undefined
  if (holder === undefined) return { state: 'ok', detail: lockIsFree }
  const client = await ControlClient.connect(directory)
  client?.close()
  if (client !== undefined) return { state: 'ok', detail: `held by a running node, process ${holder}` }
  return { state: 'warning', detail: `held by process ${holder}`, advice: 'a second server cannot use this directory' }
}

function checkContent(directory: string): Finding {
  if (!existsSync(directory)) return { state: 'ok', detail: 'no data yet' }
  const names = readdirSync(directory)
  if (names.length === 0) return { state: 'ok', detail: 'empty' }
  const nodes = devNodeDirectories(directory)
  if (nodes.length > 0) {
    const advice = `check each node separately: sunwise doctor --data-dir ${shellWord(nodes[0]!)}`
    return { state: 'ok', detail: `the data of ${nodes.length} nodes, created by npm start`, advice }
  }
  if (!names.includes('catalog')) {
    const advice = 'use an empty directory, or the one that the server used before'
    return { state: 'bad', detail: `not empty, and without a catalog (${names.slice(0, 3).join(', ')})`, advice }
  }
  let segments = 0
  let bytes = 0
  // DeepCheck knows which logs should exist.
  const entries = names.includes('log')
    ? readdirSync(join(directory, 'log'), { withFileTypes: true, recursive: true })
    : []
  for (const entry of entries) {
    if (!entry.isFile()) continue
    segments++
    bytes += statSync(join(entry.parentPath, entry.name)).size
  }
  const detail = `catalog and ${formatCount(segments)} log files (${formatBytes(bytes)})`
  return { state: 'ok', detail }
}

/** Queries the running server for known damage. Its reads, compactions and scrubs record what they find. */
async function checkRunning(directory: string): Promise<Finding> {
  const client = await ControlClient.connect(directory)
  if (client === undefined) return { state: 'ok', detail: 'not known: the server does not respond yet' }
  try {
    const damage = await client.damage()
    if (damage.length === 0) return { state: 'ok', detail: 'no damage is known; "sunwise verify" checks them in full' }
    const advice = 'a cluster repairs this from other replicas; on a single node, restore a backup'
    return { state: 'bad', detail: `${damage.length} damaged: ${damage[0]}`, advice }
  } finally {
    client.close()
  }
}

/** Opens the catalog and reads the identity of the node. No server may use the directory, but other readers may. */
async function checkFormat(directory: string): Promise<Finding> {
  await using catalog = await HostCatalog.open(join(directory, 'catalog'))
  const { identity, log, version } = NodeRecord.open(catalog, directory)
  if (identity === undefined) return { state: 'ok', detail: 'no server has finished its first start here' }
  const detail = `cluster version ${version.active}, node ${identity.nodeId}, ${log?.shards ?? 0} shards`
  return { state: 'ok', detail }
}

function checkSpace(directory: string): Finding {
  const path = resolve(directory)
  const { freeBytes: bytes, type } = spaceOf(existsSync(path) ? path : existingParent(path))
  // File systems on a network or in memory: nfs, smb2, tmpfs.
  const kind = { 26985: 'NFS', [0xfe534d42]: 'SMB', 16914836: 'tmpfs' }[type]
  if (bytes < freeBytesMin) {
    const advice = `free some space: at least ${formatBytes(freeBytesMin)} should be free`
    return { state: bytes < freeBytesMin / 16 ? 'bad' : 'warning', detail: formatBytes(bytes), advice }
  }
  if (kind !== undefined) {
    const advice = 'use a local disk: syncs here are slow or not durable'
    return { state: 'warning', detail: `${formatBytes(bytes)} on ${kind}`, advice }
  }
  return { state: 'ok', detail: formatBytes(bytes) }
}

/**
 * Checks the addresses for clients. Only the HTTP port can tell which node is listening, so other
 * ports in use are attributed to the same node.
 */
async function checkAddresses(settings: Examined): Promise<Verdict[]> {
  const verdicts: Verdict[] = []
  let node: string | undefined
  for (const { protocol, ...address } of listenersOf<Address>(settings)) {
    const verdict = await verdictOf(`${protocol} address`, () => checkPort(protocol, address))
    const isTaken = verdict.state === 'warning'
    if (isTaken && protocol === 'http') node = await nodeAt(address, settings.tls !== undefined)
    const detail = `${formatAddress(address)} is served by ${node}`
    verdicts.push(isTaken && node !== undefined ? { check: verdict.check, state: 'ok', detail } : verdict)
  }
  return verdicts
}

/** Names the Sunwise node that listens at an address, if there is one. */
async function nodeAt({ host, port }: Address, isTls: boolean): Promise<string | undefined> {
  const reachable = { '0.0.0.0': '127.0.0.1', '::': '::1' }[host] ?? host
  const { get } = isTls ? await import('node:https') : await import('node:http')
  // The request has no secret, and the certificate need not name this address.
  const options = { host: reachable, port, path: '/version', agent: false, rejectUnauthorized: false }
  try {
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      get({ ...options, signal: AbortSignal.timeout(probeMs) }, resolve).on('error', reject)
    })
    const { name, nodeId, code } = (await json(response)) as Readonly<Record<string, unknown>>
    if (code === 'UNAUTHENTICATED') return 'a node that has users'
    return name === 'sunwise' ? `node ${nodeId}` : undefined
  } catch {
    return undefined
  }
}

/** Throws if `start` would refuse the address or the certificate. */
async function checkTls(settings: Examined): Promise<Finding> {
  const { tls, behindTlsProxy, insecure = false } = settings
  checkEncryption({ ...settings, insecure })
  if (tls === undefined) {
    if (behindTlsProxy === true) return { state: 'ok', detail: 'ends at a proxy' }
    if (listenersOf<Address>(settings).every(({ host }) => isLoopback(host)))
      return { state: 'ok', detail: 'not needed on loopback' }
    const advice = 'give --tls-cert and --tls-key from "sunwise cert"'
    return { state: 'warning', detail: 'off: data and passwords cross the network unencrypted', advice }
  }
  const warnings: string[] = []
  const { expiry } = await ReloadingCertificate.read({
    files: tls,
    clock: new HostClock(),
    logger: { emit: (name, fields) => warnings.push(messageOf(name, fields)) },
  })
  if (warnings.length === 0) return { state: 'ok', detail: `valid until ${expiry.toISOString()}` }
  return { state: expiry.getTime() < Date.now() ? 'bad' : 'warning', detail: warnings.join('. ') }
}

async function checkPort(protocol: ProtocolName, address: Address): Promise<Finding> {
  const advice = `choose another --${protocol}`
  const detail = formatAddress(address)
  try {
    await probeBind(address.host, address.port)
    return { state: 'ok', detail: `${detail} is free` }
  } catch (error) {
    const { code, cause } = error as SunwiseError
    if (code !== 'ADDRESS_IN_USE') return { state: 'bad', detail: `${detail}: ${reasonOf(cause)}`, advice }
    return {
      state: 'warning',
      detail: `${detail} is in use`,
      advice: `stop the process that listens there, or ${advice}`,
    }
  }
}

function checkOpenFiles(): Finding {
  // Only Linux has the limit in a file, and Node has no API for it.
  if (!existsSync('/proc/self/limits')) return { state: 'ok', detail: 'limit not known on this system' }
  const limit = /^Max open files\s+(\S+)/m.exec(readFileSync('/proc/self/limits', 'utf8'))?.[1] ?? 'unknown'
  if (Number(limit) >= openFilesMin || limit === 'unlimited') return { state: 'ok', detail: `limit ${limit}` }
  return { state: 'warning', detail: `limit ${limit}`, advice: `raise it to ${openFilesMin} or more: ulimit -n` }
}

/** The settings that `doctor` checks. */
type Examined = Partial<Omit<ClientSecurity, ProtocolName>> & {
  readonly dataDir: string
  readonly http: Address
  readonly redis?: Address | undefined
  readonly memory?: MemorySetting
  readonly shards: number
  readonly valueMax?: number
  readonly peer?: Address | undefined
  readonly join?: readonly unknown[]
}

const isMemberIn = ({ peer, join: seeds = [] }: Examined): boolean => peer !== undefined || seeds.length > 0

/** Returns the settings that determine the threads and the memory, as `start` would complete them. */
function layoutOf(settings: Examined) {
  const { memory, shards, valueMax = ConfigDefaults.valueBytesMax } = settings
  const isMember = isMemberIn(settings)
  return { ...sizesOf({ memoryBytes: memory, shards, valueBytesMax: valueMax }, { isMember }), isMember }
}

/** A running node already has its memory, so free memory says nothing about it. */
function checkMemory(settings: Examined, isRunning: boolean): Finding {
  const layout = layoutOf(settings)
  const { memoryBytes: budgetBytes, isMember } = layout
  // Throws if `start` would refuse the budget as too small.
  segmentBytesOf({ ...layout, segmentBytes: 0 })
  const total = machineMemoryBytes()
  const needed = residentBytesMax(budgetBytes, layout)
  const detail = `budget ${formatBytes(budgetBytes)}, up to ${formatBytes(needed)} resident, of ${formatBytes(total)}`
  const warning = memoryWarningOf(layout, { isMember })
  if (warning !== undefined) return { state: 'bad', detail, advice: warning.advice }
  if (!isRunning && total === totalmem() && needed > freemem() + freeBytesMin / 4) {
    const advice = `only ${formatBytes(freemem())} are free now; lower --memory if other programs need the rest`
    return { state: 'warning', detail, advice }
  }
  return { state: 'ok', detail }
}

function checkShards(settings: Examined): Finding {
  const isMember = isMemberIn(settings)
  const shards = settings.shards || layoutOf(settings).shards
  const cores = machineCores()
  const detail = `${shards} ${shards === 1 ? 'shard' : 'shards'}, ${cores} ${cores === 1 ? 'core' : 'cores'}`
  const advised = shardsForCores({ isMember, cores })
  if (isMember && shards > advised)
    return {
      state: 'warning',
      detail,
      advice: `use --shards ${advised}, because a member also needs a core for replication`,
    }
  if (shards <= 2 * cores) return { state: 'ok', detail }
  return { state: 'warning', detail, advice: `use at most ${2 * cores} shards; more would compete for the cores` }
}

async function verdictOf(check: string, run: () => Finding | Promise<Finding>): Promise<Verdict> {
  try {
    return { check, ...(await run()) }
  } catch (error) {
    return { check, state: 'bad', detail: reasonOf(error) }
  }
}

/** Runs all checks. `deepCheck` runs last, and only if the directory exists and no process uses it. */
export async function examine(settings: Examined, deepCheck: DeepCheck | undefined): Promise<readonly Verdict[]> {
  try {
    checkPlatform()
  } catch (error) {
    // The other checks would give advice that cannot help.
    return [{ check: 'system', state: 'bad', detail: reasonOf(error) }]
  }
  const { dataDir } = settings
  const lock = await verdictOf('lock', () => checkLock(dataDir))
  const isFree = lock.detail === lockIsFree
  const verdicts = [
    await verdictOf('data directory', () => checkDirectory(dataDir)),
    lock,
    await verdictOf('content', () => checkContent(dataDir)),
    await verdictOf('free space', () => checkSpace(dataDir)),
    ...(await checkAddresses(settings)),
    await verdictOf('client tls', () => checkTls(settings)),
    await verdictOf('open files', () => checkOpenFiles()),
    await verdictOf('memory', () => checkMemory(settings, !isFree)),
    await verdictOf('threads', () => checkShards(settings)),
  ]
  const isUsable = verdicts.every(
    ({ check, state }) => !['data directory', 'content'].includes(check) || state !== 'bad',
  )
  if (!isFree && isUsable) return [...verdicts, await verdictOf('tables', () => checkRunning(dataDir))]
  if (!isFree || !isUsable || !existsSync(join(dataDir, 'catalog'))) return verdicts
  verdicts.push(await verdictOf('format', () => checkFormat(dataDir)))
  if (deepCheck === undefined || verdicts.at(-1)?.state === 'bad') return verdicts
  try {
    return [...verdicts, ...(await deepCheck(dataDir))]
  } catch (error) {
    return [...verdicts, { check: 'log', state: 'bad', detail: reasonOf(error) }]
  }
}

/** Prints the verdicts. Returns 1 if one of them is bad. */
export async function doctorCommand(context: CommandContext, deepCheck: DeepCheck | undefined): Promise<ExitCode> {
  const { terminal, settings } = context
  const dataDir = settings.dataDir!
  const verdicts = await examine({ ...settings, dataDir, tls: tlsFilesOf(settings) }, deepCheck)
  const isWell = verdicts.every(({ state }) => state !== 'bad')
  const styles = { ok: 'green', warning: 'yellow', bad: 'red' } as const
  const width = Math.max(...verdicts.map(({ check }) => check.length))
  const lineOf = ({ check, state, detail, advice }: Verdict): string => {
    const shown = styled(terminal, terminal.stdout, styles[state], state.padEnd(7))
    return `${shown}  ${check.padEnd(width)}  ${detail}${advice === undefined ? '' : `; ${advice}`}\n`
  }
  await show(context, { ok: isWell, verdicts }, () => verdicts.map(lineOf).join(''))
  return isWell ? 0 : 1
}
