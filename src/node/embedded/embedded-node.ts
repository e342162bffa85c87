/**
 * Entry point of the node thread of an embedded store. It is a separate thread because the
 * application may block its own. Supervision and cluster membership must continue meanwhile.
 */
import { parentPort, workerData } from 'node:worker_threads'
import { assert } from '../../base/assert.ts'
import { SunwiseError } from '../../base/errors.ts'
import { initCommandIn } from '../../member/lifecycle/bootstrap-messages.ts'
import { skipSyncs } from '../../os/disk/syncs.ts'
import type { CallMessage, MetadataHandlers } from '../../threads/messages.ts'
import { ThreadCalls } from '../../threads/thread-calls.ts'
import { errorMessageOf } from '../../threads/thread-errors.ts'
import { removeAbandonedDirectories } from '../data-directory/temporary-directory.ts'
import type { MemberRunner } from '../member/member-runner.ts'
import { EventLog } from '../monitoring/event-log.ts'
import { Node } from '../node.ts'
import type { ClusterOptions } from '../server.ts'
import { formatAddress } from '../transport/peer-address.ts'
import type { EmbeddedData, EmbeddedHandlers, EmbeddedMember, FromNode, Started } from './embedded-messages.ts'

assert(parentPort !== null, 'The node of an embedded store must run in a worker thread')
const port = parentPort
const post = (message: FromNode): void => port.postMessage(message)
const data = workerData as EmbeddedData
const logger = new EventLog((event) => post({ type: 'logged', event }), data.cluster?.name)
const onFatal = (error: unknown): void => post({ type: 'fatal', error: errorMessageOf(error) })

const pollIntervalMs = 100
const firstReportMs = 5_000
const reportEveryMs = 30_000
/** At a close, HTTP requests in progress get this long to end. */
const drainMs = 1_000

type Mailbox = Parameters<Node['attachFrontEnd']>[0]
type Running = {
  readonly node: Node
  readonly member: MemberRunner | undefined
  readonly url: string | undefined
  readonly close: () => Promise<void>
}

async function begin(data: EmbeddedData): Promise<Running> {
  const { config, http } = data
  const cluster = data.cluster && (await clusterOptionsOf(data.cluster))
  if (http !== undefined) {
    const { startListeningNode } = await import('../server.ts')
    const server = await startListeningNode({ ...config, ...http, cluster, logger, onFatal }, { isEmbedded: true })
    const close = (): Promise<void> => server.drain(drainMs).finally(() => server.close())
    const url = `${http.tls === undefined ? 'http' : 'https'}://${formatAddress(server.address)}`
    return { node: server.node, member: server.member, url, close }
  }
  const isMember = cluster !== undefined
  const joins = Boolean(cluster?.join.length)
  const peerSecurity = cluster?.peerSecurity
  const node = await Node.start({
    config,
    frontEnd: true,
    isMember,
    joins,
    peerSecurity,
    salvage: false,
    logger,
    onFatal,
  })
  let member: MemberRunner | undefined
  const close = async (): Promise<void> => {
    await member?.close()
    await node.close()
  }
  try {
    if (isMember) {
      const { MemberRunner } = await import('../member/member-runner.ts')
      const initCommand = initCommandIn(config.directory)
      member = await MemberRunner.start({ ...cluster, node, config, initCommand, onFatal })
    }
    return { node, member, url: undefined, close }
  } catch (error) {
    await close()
    throw error
  }
}

async function clusterOptionsOf({ peers, ...placement }: EmbeddedMember): Promise<ClusterOptions> {
  const { tcpPeers } = await import('../member/tcp-peers.ts')
  return { ...placement, openPeers: tcpPeers(peers), peerSecurity: peers }
}

let ending: Promise<void> | undefined

/** Closes the node once, however often it is called. */
function end({ close }: Running): Promise<void> {
  ending ??= close().finally(() => logger.flush())
  return ending
}

function postStarted({ node, member, url }: Running): void {
  const mailbox: Mailbox = {
    post: (message, ports) => port.postMessage(message, [...ports]),
    setMetadata: (metadata) => calls.call('setMetadata', metadata),
  }
  const { init, transfer } = member === undefined ? node.attachFrontEnd(mailbox) : node.attachApplication(mailbox)
  const { identity, recoveredRecords, directory } = node
  const started: Started = {
    init,
    directory,
    nodeId: identity.nodeId,
    recoveredRecords,
    peerAddress: member?.address,
    url,
  }
  port.postMessage({ type: 'started', ...started }, [...transfer])
}

/** Resolves when the member serves. Until then it regularly says what it waits for. */
function whenJoined(member: MemberRunner, limitMs: number): Promise<void> {
  const beganMs = performance.now()
  let nextReportMs = firstReportMs
  const { promise: late, reject } = Promise.withResolvers<never>()
  const timer = setInterval(() => {
    const waitedMs = performance.now() - beganMs
    if (waitedMs >= limitMs) {
      const message = `Cannot open the store within ${limitMs} ms: ${member.waitsFor}. To wait longer, set joinTimeoutMs`
      reject(new SunwiseError('TIMEOUT', message))
    } else if (waitedMs >= nextReportMs) {
      nextReportMs = waitedMs + reportEveryMs
      post({ type: 'waiting', line: member.waitsFor })
    }
  }, pollIntervalMs)
  return Promise.race([member.joined, late]).finally(() => clearInterval(timer))
}

if (data.isTemporary) skipSyncs()
const starting = begin(data)
const cleaning = data.isTemporary ? removeAbandonedDirectories(data.config.directory) : undefined
let isStopped = false

const calls = new ThreadCalls<MetadataHandlers, EmbeddedHandlers>(post, {
  admin: (request) => starting.then(({ node }) => node.admin(request)),
  stop: () => {
    isStopped = true
    return starting.then(end).finally(() => cleaning)
  },
})
port.on('message', (message: CallMessage) => calls.receive(message))

try {
  const running = await starting
  try {
    if (running.member !== undefined) await whenJoined(running.member, data.joinTimeoutMs)
    if (!isStopped) postStarted(running)
  } catch (error) {
    if (!isStopped) await end(running)
    throw error
  }
} catch (error) {
  if (!isStopped) post({ type: 'startFailed', error: errorMessageOf(error) })
}
