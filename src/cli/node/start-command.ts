/**
 * `start` and `dev` run one server in the foreground. One line on stdout says that it is ready, and
 * where. Its log goes to stderr. The first SIGTERM or SIGINT drains the server and ends it
 * with exit code 0. The second ends it at once.
 */

import { existsSync } from 'node:fs'
import { dirname, join as joinPath } from 'node:path'
import { SunwiseError } from '../../base/errors.ts'
import { stackOf } from '../../base/events.ts'
import { shellWord } from '../../base/suggestion.ts'
import type { CertificateFiles } from '../../config.ts'
import { EventLog } from '../../node/monitoring/event-log.ts'
import type { RunningServer, ServerOptions } from '../../node/server.ts'
import { formatAddress } from '../../node/transport/peer-address.ts'
import { build } from '../../os/version.ts'
import type { CommandContext } from '../command-context.ts'
import { type ExitCode, exitCodeOf, reportFailure } from '../failure.ts'
import { tlsFilesOf } from '../settings.ts'
import { note, printLine, styled } from '../terminal.ts'
import { devNodeDirectories, devRedisAddresses } from './dev-ports.ts'
import { logWriter } from './log-lines.ts'

/** Starts a server. Tests pass their own function, to run the commands without threads. */
export type StartServer = (options: ServerOptions) => Promise<RunningServer>

/** Only members warm up, because other nodes can serve their clients meanwhile. */
const memberWarmUpMs = 2000

function originOf({ settings }: CommandContext, server: RunningServer): string {
  return `${settings.tlsCert === '' ? 'http' : 'https'}://${formatAddress(server.address)}`
}

/** Returns the URL for Redis clients, or undefined if the server serves none. */
function redisUrlOf({ settings }: CommandContext, { redisAddress }: RunningServer): string | undefined {
  return redisAddress && `${settings.tlsCert === '' ? 'redis' : 'rediss'}://${formatAddress(redisAddress)}`
}

/** Log collectors often merge stdout and stderr, so a log in JSON makes the ready line JSON, too. */
export function printsJson({ output, settings }: CommandContext): boolean {
  return output === 'json' || settings.logFormat === 'json'
}

function readyLine(context: CommandContext, server: RunningServer, directory: string): string {
  const http = originOf(context, server)
  const redis = redisUrlOf(context, server)
  const { nodeId, shards, recoveredRecords, peerAddress } = server
  const { pid } = process
  if (printsJson(context)) {
    return JSON.stringify({
      event: 'ready',
      version: build,
      http,
      ...server.address,
      redis,
      redisPort: server.redisAddress?.port,
      nodeId,
      ...(peerAddress === undefined ? {} : { peer: peerAddress, memberStatus: server.memberStatus }),
      shards,
      recoveredRecords,
      dataDir: directory,
      pid,
    })
  }
  // The operator must know if the node was removed, evicted or forgotten.
  const member = server.memberStatus === 'member' ? undefined : server.memberStatus
  const node = { node: nodeId, peer: peerAddress, member, shards, recovered: recoveredRecords }
  const words = Object.entries({ http, redis, data: directory, ...node, pid })
  const pairs = words.filter(([, value]) => value !== undefined).map(([name, value]) => `${name}=${value}`)
  return `sunwise ${build} ready ${pairs.join(' ')}`
}

const isSet = (text: string): boolean => text !== ''

/** Returns the files for TLS between nodes. Either all of them are given or none. */
function certificatesOf({ peerCert, peerKey, peerCa }: CommandContext['settings']): CertificateFiles | undefined {
  const files = [peerCert, peerKey, peerCa]
  if (!files.some(isSet)) return undefined
  if (files.every(isSet)) return { certificate: peerCert, key: peerKey, authority: peerCa }
  throw new SunwiseError('BAD_CONFIG', '--peer-cert, --peer-key and --peer-ca must be used together: give all three')
}

/** Refuses the flags that this node would ignore. @throws BAD_CONFIG */
function checkMemberFlags(settings: CommandContext['settings'], isMember: boolean, hasCertificates: boolean): void {
  const { advertise, join, site, zone, weight, manualJoin, replaces } = settings
  const isForJoiners = manualJoin || isSet(replaces)
  const hasPlacement = weight !== undefined || [advertise, site, zone].some(isSet)
  if (!isMember && (isForJoiners || hasPlacement || hasCertificates))
    throw new SunwiseError(
      'BAD_CONFIG',
      '--manual-join, --replaces, --advertise, --site, --zone, --weight and --peer-cert are for members of a cluster: give --join or --peer, too',
    )
  if (isForJoiners && join.length === 0)
    throw new SunwiseError(
      'BAD_CONFIG',
      '--manual-join and --replaces are for nodes that join a cluster: give --join, too',
    )
}

/** Runs a server until it is stopped. Calls `hello` when the server is ready. */
export async function startCommand(
  context: CommandContext,
  startServer: StartServer,
  hello?: (server: RunningServer) => void,
): Promise<ExitCode> {
  const { terminal, settings } = context
  const { dataDir } = settings
  if (dataDir === undefined) {
    const message = 'start needs --data-dir (or SUNWISE_DATA_DIR, or "dataDir" in the --config file)'
    throw new SunwiseError('BAD_CONFIG', message)
  }
  const nodes = devNodeDirectories(dataDir)
  if (nodes.length > 0)
    throw new SunwiseError(
      'BAD_CONFIG',
      `"${dataDir}" has the data of ${nodes.length} nodes: run them with dev --nodes ${nodes.length}, or give another --data-dir`,
    )
  const { peer, advertise, join, name, site, zone, weight, manualJoin, replaces } = settings
  const certificates = certificatesOf(settings)
  const isMember = peer !== undefined || join.length > 0
  checkMemberFlags(settings, isMember, certificates !== undefined)
  terminal.serveOthers()
  const logger = new EventLog(logWriter(terminal, settings.logFormat), name === '' ? undefined : name)
  const logFailure = (error: unknown): void => {
    logger.flush()
    const code = error instanceof SunwiseError ? error.code : 'INTERNAL'
    logger.emit('node.failed', { code, error: code === 'INTERNAL' ? stackOf(error) : (error as Error).message })
  }
  const { promise: stopped, resolve: stop } = Promise.withResolvers<ExitCode>()
  let signals = 0
  const release = terminal.onSignal((signal) => {
    signals++
    if (signals > 1) terminal.exit(1)
    else {
      logger.emit('node.stopping', { signal })
      stop(0)
    }
  })
  context.cleanup.defer(release)
  const peerSecurity = { certificates, insecure: settings.insecure }
  const options: ServerOptions = {
    directory: dataDir,
    http: settings.http,
    redis: settings.redis,
    tls: tlsFilesOf(settings),
    behindTlsProxy: settings.behindTlsProxy,
    shards: settings.shards,
    memoryBytes: settings.memory,
    durability: settings.durability,
    syncIntervalMs: settings.syncInterval,
    valueBytesMax: settings.valueMax,
    compression: settings.compression,
    slowRequestMs: settings.slowRequest,
    scrubBytesPerSecond: settings.scrubRate,
    repairBytesPerSecond: settings.repairRate,
    adminFile: isSet(settings.adminFile) ? settings.adminFile : undefined,
    insecure: settings.insecure,
    allowedHosts: settings.allowedHosts,
    redisBucket: settings.redisBucket,
    salvage: settings.salvage,
    warmUpMs: isMember ? memberWarmUpMs : 0,
    cluster: !isMember
      ? undefined
      : {
          openPeers: async (options) => {
            const { tcpPeers } = await import('../../node/member/tcp-peers.ts')
            return tcpPeers({ listen: peer, listed: join, advertise, ...peerSecurity })(options)
          },
          peerSecurity,
          join,
          name: name === '' ? undefined : name,
          site: site === '' ? undefined : site,
          zone,
          weight,
          isManualJoin: manualJoin,
          replaces: replaces === '' ? undefined : replaces,
        },
    logger,
    onFatal: (error) => {
      logFailure(error)
      // With `-o json`, the last line on stderr is JSON.
      if (context.output === 'json' && settings.logFormat === 'text') reportFailure(terminal, error, 'json')
      stop(1)
    },
  }
  let server: RunningServer | undefined
  try {
    server = await startServer(options)
    // A joining node may have to wait. It can be stopped in the meantime.
    const hasJoined = await Promise.race([
      server.joined.then(
        () => true,
        () => false,
      ),
      stopped.then(() => false),
    ])
    // After a signal during the start, do not report that the server is ready.
    if (signals === 0 && hasJoined) {
      logger.emit('node.ready', { version: build, http: originOf(context, server), nodeId: server.nodeId })
      printLine(terminal.stdout, readyLine(context, server, dataDir))
      hello?.(server)
    }
    const code = await stopped
    if (code === 0) {
      const started = performance.now()
      await server.drain(settings.drainTimeout)
      await server.close()
      logger.flush()
      logger.emit('node.stopped', { tookMs: Math.round(performance.now() - started) })
    }
    return code
  } catch (error) {
    if (settings.logFormat === 'text') throw error
    logFailure(error)
    return exitCodeOf(error)
  }
}

/** The command that runs this program, from the repository or from an installed package. */
const program = import.meta.url.includes('/node_modules/') ? 'npx sunwise' : 'npm run -s sunwise --'

/**
 * Returns the file that clients must trust, or undefined without TLS. `sunwise cert` puts it beside
 * the certificate. Any other certificate for experiments is probably self-signed.
 */
function authorityOf({ tlsCert }: CommandContext['settings']): string | undefined {
  if (tlsCert === '') return undefined
  const beside = joinPath(dirname(tlsCert), 'ca.pem')
  return existsSync(beside) ? beside : tlsCert
}

/**
 * Prints example commands on stderr. They write to `writtenAt` and read from `readAt`. `expendable`
 * is the data directory of a node whose loss the cluster can heal.
 */
export function printExamples(
  context: CommandContext,
  writtenAt: string,
  readAt: string,
  redisUrl: string,
  expendable?: string,
): void {
  const { terminal } = context
  if (printsJson(context)) return
  const bold = (text: string): string => styled(terminal, terminal.stderr, 'bold', text)
  const authorityFile = authorityOf(context.settings)
  const authority = authorityFile && shellWord(authorityFile)
  const [curl, ca] = authority === undefined ? ['curl', ''] : [`curl --cacert ${authority}`, ` --ca ${authority}`]
  const endpointOf = (http: string): string => (http === 'http://127.0.0.1:7070' ? '' : ` --endpoint ${http}${ca}`)
  const [write, read] = [endpointOf(writtenAt), endpointOf(readAt)]
  note(terminal, '')
  note(terminal, `  ${bold('console')}  ${writtenAt}/`)
  note(terminal, `  ${bold('write')}    ${curl} -X PUT --data-binary 'hello' ${writtenAt}/v1/kv/default/greeting`)
  note(terminal, `  ${bold('read')}     ${curl} -i ${readAt}/v1/kv/default/greeting`)
  note(terminal, `  ${bold('or')}       ${program} put greeting hello${write} && ${program} get greeting${read}`)
  const trust = authority === undefined ? '' : ` --cacert ${authority}`
  note(terminal, `  ${bold('redis')}    redis-cli -u ${redisUrl}${trust} incr visits`)
  if (expendable !== undefined) {
    const destroy = `kill -9 $(cat ${shellWord(`${expendable}.pid`)}) && rm -r ${shellWord(expendable)}`
    note(terminal, `  ${bold('heal')}     ${program} cluster heal-after 10s${write} && ${destroy}`)
  }
  note(terminal, `  ${bold('stop')}     Ctrl-C; the data stays in ${context.settings.dataDir}`)
  note(terminal, '')
}

/** Runs a server for experiments and prints examples on stderr. */
export async function devServerCommand(context: CommandContext, startServer: StartServer): Promise<ExitCode> {
  const [redis] = await devRedisAddresses(context.settings, 1)
  return startCommand({ ...context, settings: { ...context.settings, redis: redis! } }, startServer, (server) => {
    const http = originOf(context, server)
    printExamples(context, http, http, redisUrlOf(context, server)!)
  })
}
