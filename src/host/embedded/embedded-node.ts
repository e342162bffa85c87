/**
 * Entry point of the node thread of an embedded store. It is a separate thread because the
 * application may block its own. Supervision and cluster membership must continue meanwhile.
 */
import { parentPort, workerData } from 'node:worker_threads'
import { assert } from '../../base/assert.ts'
import { SunwiseError } from '../../base/errors.ts'
import type { Config } from '../../config.ts'
import { EventLog } from '../event-log.ts'
import type { ClusterMember } from '../member/cluster-member.ts'
import { NodeHost } from '../node-host.ts'
import { errorMessageOf } from '../threads/thread-errors.ts'
import type { EmbeddedData, EmbeddedMember, FromNode, Started, ToNode } from './embedded-messages.ts'

assert(parentPort !== null, 'The node of an embedded store must run in a worker thread')
const port = parentPort
const post = (message: FromNode): void => port.postMessage(message)
const data = workerData as EmbeddedData
const logger = new EventLog((event) => post({ type: 'logged', event }), data.cluster?.name)
const onFatal = (error: unknown): void => post({ type: 'fatal', error: errorMessageOf(error) })

const pollIntervalMs = 100
const firstNoteMs = 5_000
const noteEveryMs = 30_000

type Mailbox = Parameters<NodeHost['attachFrontEnd']>[0]
type Running = { readonly node: NodeHost; readonly member: ClusterMember | undefined }

async function begin({ config, cluster }: EmbeddedData): Promise<Running> {
  const isMember = cluster !== undefined
  const node = await NodeHost.start({ config, frontEnd: true, isMember, salvage: false, logger, onFatal })
  try {
    return { node, member: isMember ? await beginMember(node, config, cluster) : undefined }
  } catch (error) {
    await node.close()
    throw error
  }
}

async function beginMember(host: NodeHost, config: Config, cluster: EmbeddedMember): Promise<ClusterMember> {
  const { ClusterMember } = await import('../member/cluster-member.ts')
  const { tcpPeers } = await import('../member/tcp-peers.ts')
  const { peers, ...placement } = cluster
  const openPeers = tcpPeers(peers)
  const initCommand = `sunwise cluster init --data-dir ${config.directory}`
  return ClusterMember.start({ host, config, openPeers, initCommand, ...placement, onFatal })
}

let ending: Promise<void> | undefined

/** Closes the node once, however often it is called. */
function end({ node, member }: Running): Promise<void> {
  ending ??= (member?.close() ?? Promise.resolve()).then(() => node.close()).finally(() => logger.flush())
  return ending
}

function postStarted({ node, member }: Running): void {
  const mailbox: Mailbox = { post: (message, ports) => port.postMessage(message, [...ports]) }
  const { init, transfer } = member === undefined ? node.attachFrontEnd(mailbox) : node.attachApplication(mailbox)
  const { identity, recoveredRecords, directory } = node
  const started: Started = { init, directory, nodeId: identity.nodeId, recoveredRecords, peerAddress: member?.address }
  port.postMessage({ type: 'started', ...started }, [...transfer])
}

/** Resolves when the member serves. Until then it regularly says what it waits for. */
function whenJoined(member: ClusterMember, limitMs: number): Promise<void> {
  const beganMs = performance.now()
  let noteMs = firstNoteMs
  const { promise: late, reject } = Promise.withResolvers<never>()
  const timer = setInterval(() => {
    const waitedMs = performance.now() - beganMs
    if (waitedMs >= limitMs) {
      const message = `Cannot open the store within ${limitMs} ms: ${member.waitsFor}. To wait longer, set joinTimeoutMs`
      reject(new SunwiseError('TIMEOUT', message))
    } else if (waitedMs >= noteMs) {
      noteMs = waitedMs + noteEveryMs
      post({ type: 'waiting', line: member.waitsFor })
    }
  }, pollIntervalMs)
  return Promise.race([member.joined, late]).finally(() => clearInterval(timer))
}

const starting = begin(data)
let isStopped = false

port.on('message', (message: ToNode) => {
  if (message.type === 'stop') {
    isStopped = true
    starting.then(end).then(
      () => post({ type: 'stopped', error: undefined }),
      (error: unknown) => post({ type: 'stopped', error: errorMessageOf(error) }),
    )
    return
  }
  if (message.type === 'metadataTaken') {
    void starting.then(({ node }) => node.applicationTookMetadata(message.version))
    return
  }
  const { id, request } = message
  starting
    .then(({ node }) => node.admin(request))
    .then(
      (result) => post({ type: 'adminResponse', id, error: undefined, result }),
      (error: unknown) => post({ type: 'adminResponse', id, error: errorMessageOf(error), result: undefined }),
    )
})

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
