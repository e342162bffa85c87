/**
 * Lets other processes of the same user talk to a running node, over the Unix socket `control` in
 * the data directory. Only its owner may connect (socket-file.ts). The holder of the
 * directory lock owns the name and replaces a socket left by a dead node.
 *
 *   request   one line of JSON, at most 8 KiB:
 *               { "op": "pin" | "releaseLogs" | "check" | "damage" | "serveApi" }
 *   response    one line of JSON:
 *               { "protocol": 6, "version": { active, prepared } of the data directory, "result": ... }
 *               or with "error": { code, message, outcome } instead of "result"
 *
 * A connection has at most one open request. A pin belongs to its connection and ends with it,
 * even if the client crashes.
 *
 * Commands use the HTTP API on the socket `api`. The node opens that one only after `serveApi`, so
 * that an embedded store loads no HTTP code until a command needs it.
 */

import { once } from 'node:events'
import { rmSync } from 'node:fs'
import { createConnection, createServer, type Socket } from 'node:net'
import { join } from 'node:path'
import { SunwiseError } from '../../base/errors.ts'
import { type DirectoryVersion, unsupportedDirectory } from '../../cluster/cluster-version.ts'
import type { PinnedShard } from '../../engine/storage/file-pin.ts'
import { checkPinned, type PinnedDirectory } from '../../os/disk/pinned-directory.ts'
import type { ErrorMessage } from '../../threads/messages.ts'
import { errorOf } from '../../threads/thread-errors.ts'
import { shortPathOf } from './directory-lock.ts'
import type { Identity, LogRow } from './node-record.ts'
import { listenAtName, socketNames } from './socket-file.ts'

/** Connections to the control socket of a node. Further ones are closed at once. */
const controlConnectionsMax = 8

const protocolVersion = 6
const requestBytesMax = 8 * 1024
/** Enough for the catalog rows of very many tables. */
const responseBytesMax = 256 * 1024 * 1024
const newline = 10
/** Long enough for a pin, which syncs every log. */
const responseTimeoutMs = 60_000

/** The parts of a node that a checkpoint copies. */
export type PinnedNode = {
  readonly identity: Identity
  readonly log: LogRow
  /** Whether the node is in a cluster, or is joining one. */
  readonly isMember: boolean
  /** The catalog rows with the buckets, the users and the store time. */
  readonly rows: readonly (readonly [string, Uint8Array])[]
  readonly shards: readonly PinnedShard[]
}

/** Keeps a node's files unchanged until it is released. */
export type NodePin = {
  readonly pinned: PinnedNode
  /** Throws if the files are no longer pinned. */
  check(): void
  /** Releases only the logs, or everything. Does nothing if that is released already. */
  release(what: 'log' | 'all'): void
}

/** The operations of the node behind the socket. */
export type ControlNode = {
  readonly version: DirectoryVersion
  /** Rejects if the node cannot pin its files, or if another pin exists. */
  pin(): Promise<NodePin>
  /** Returns known damage, one line each. */
  damage(): readonly string[]
  /** Resolves when the socket `api` accepts connections. */
  serveApi(): Promise<void>
}

export type ControlSocket = { close(): Promise<void> }

/** Listens in a directory whose lock this process holds. Rejects with DIRECTORY_UNUSABLE. */
export async function openControlSocket(pinned: PinnedDirectory, node: ControlNode): Promise<ControlSocket> {
  const directory = pinned.path
  const server = createServer()
  const open = new Set<Socket>()
  server.on('connection', (socket) => {
    if (open.size >= controlConnectionsMax) return void socket.destroy()
    open.add(socket)
    socket.on('close', () => open.delete(socket))
    new ControlConnection(socket, node, pinned)
  })
  try {
    await listenAtName(directory, socketNames.control, (path) => once(server.listen(path), 'listening'))
  } catch (error) {
    server.close()
    throw error
  }
  server.on('error', () => {})
  server.unref()
  return {
    close: () =>
      new Promise((resolve) => {
        server.close(() => resolve())
        try {
          if (checkPinned(pinned) === undefined)
            for (const name of Object.values(socketNames)) rmSync(join(directory, name), { force: true })
        } catch {
          // The next start replaces the sockets.
        }
        for (const socket of open) socket.destroy()
      }),
  }
}

/** Server side of one connection. */
class ControlConnection {
  readonly #socket: Socket
  readonly #node: ControlNode
  readonly #pinned: PinnedDirectory
  #request = ''
  #isBusy = false
  #pin: NodePin | undefined
  #isEnded = false

  constructor(socket: Socket, node: ControlNode, pinned: PinnedDirectory) {
    this.#socket = socket
    this.#pinned = pinned
    this.#node = node
    socket.unref()
    socket.on('error', () => socket.destroy())
    socket.on('close', () => this.#end())
    socket.on('data', (bytes) => this.#take(bytes.toString('latin1')))
  }

  #take(text: string): void {
    this.#request += text
    // Disconnect clients that send too much, or send a request before the last one got a response.
    if (this.#isBusy || this.#request.length > requestBytesMax) return void this.#socket.destroy()
    if (!this.#request.endsWith('\n')) return
    const request = this.#request
    this.#request = ''
    this.#isBusy = true
    this.#handle(request).then(
      (result) => this.#say({ result }),
      (error: unknown) => {
        const { code, message, outcome } =
          error instanceof SunwiseError ? error : new SunwiseError('INTERNAL', `The node failed: ${String(error)}`)
        this.#say({ error: { code, message, outcome } })
      },
    )
  }

  async #handle(request: string): Promise<unknown> {
    // A checkpoint reads by path. It must not mix the files of two stores.
    const moved = checkPinned(this.#pinned)
    if (moved !== undefined) throw moved
    const { op } = fieldsOf(request)
    switch (op) {
      case 'pin': {
        if (this.#pin !== undefined)
          throw new SunwiseError('BAD_REQUEST', 'This connection has pinned the files already')
        const pin = await this.#node.pin()
        if (this.#isEnded) pin.release('all')
        else this.#pin = pin
        return encodePinned(pin.pinned)
      }
      case 'releaseLogs':
        this.#checked().release('log')
        return null
      case 'check':
        this.#checked()
        return null
      case 'damage':
        return this.#node.damage()
      case 'serveApi':
        await this.#node.serveApi()
        return null
      default:
        throw new SunwiseError(
          'BAD_REQUEST',
          'Unknown control request; expected pin, releaseLogs, check, damage or serveApi',
        )
    }
  }

  /** Returns the connection's pin if it is still valid. Throws otherwise. */
  #checked(): NodePin {
    if (this.#pin === undefined) throw new SunwiseError('BAD_REQUEST', 'This connection has pinned no files')
    this.#pin.check()
    return this.#pin
  }

  #say(response: { readonly result: unknown } | { readonly error: ErrorMessage }): void {
    this.#isBusy = false
    const { active, prepared } = this.#node.version
    const line = JSON.stringify({ protocol: protocolVersion, version: { active, prepared }, ...response })
    if (!this.#isEnded) this.#socket.write(`${line}\n`)
  }

  #end(): void {
    this.#isEnded = true
    this.#pin?.release('all')
    this.#pin = undefined
  }
}

/** Parses a request whose characters are its bytes. A malformed one has no fields. */
function fieldsOf(request: string): { readonly op?: unknown } {
  try {
    return JSON.parse(Buffer.from(request, 'latin1').toString()) ?? {}
  } catch {
    return {}
  }
}

/** JSON form of `PinnedNode`, with bytes as base64 text. */
type PinnedJson = Omit<PinnedNode, 'rows' | 'shards'> & {
  readonly rows: readonly (readonly [string, string])[]
  readonly shards: readonly (Omit<PinnedShard, 'segments'> & {
    readonly segments: readonly { readonly segment: number; readonly bytes: number; readonly head: string | null }[]
  })[]
}

function encodePinned(pinned: PinnedNode): PinnedJson {
  return {
    ...pinned,
    rows: pinned.rows.map(([key, value]) => [key, Buffer.from(value).toString('base64')] as const),
    shards: pinned.shards.map((shard) => ({
      ...shard,
      segments: shard.segments.map(({ head, ...segment }) => ({
        ...segment,
        head: head === undefined ? null : Buffer.from(head).toString('base64'),
      })),
    })),
  }
}

function decodePinned(pinned: PinnedJson): PinnedNode {
  return {
    ...pinned,
    rows: pinned.rows.map(([key, value]) => [key, Buffer.from(value, 'base64')] as const),
    shards: pinned.shards.map((shard) => ({
      ...shard,
      segments: shard.segments.map(({ head, ...segment }) => ({
        ...segment,
        head: head === null ? undefined : Buffer.from(head, 'base64'),
      })),
    })),
  }
}

/** Client side: sends requests to a running node. */
export class ControlClient {
  readonly #socket: Socket
  readonly #directory: string
  #response: Buffer[] = []
  #responseBytes = 0
  #waiting: { readonly resolve: (line: string) => void; readonly reject: (error: SunwiseError) => void } | undefined
  #isClosed = false

  private constructor(socket: Socket, directory: string) {
    this.#socket = socket
    this.#directory = directory
    socket.on('data', (bytes: Buffer) => this.#take(bytes))
    socket.on('error', () => socket.destroy())
    socket.on('timeout', () => socket.destroy())
    socket.on('close', () => {
      this.#isClosed = true
      this.#waiting?.reject(this.#gone())
    })
  }

  /** Connects to the node that runs on a directory. Resolves to undefined if none listens there. */
  static async connect(directory: string): Promise<ControlClient | undefined> {
    using path = shortPathOf(directory)
    try {
      const socket = createConnection(join(path.directory, socketNames.control))
      await once(socket, 'connect')
      return new ControlClient(socket, directory)
    } catch {
      return undefined
    }
  }

  /** Makes the node pin its files until this connection ends. Rejects with the node's error. */
  async pin(): Promise<PinnedNode> {
    return decodePinned((await this.#sendRequest('pin')) as PinnedJson)
  }

  async releaseLogs(): Promise<void> {
    await this.#sendRequest('releaseLogs')
  }

  /** Rejects if the node no longer pins its files. */
  async check(): Promise<void> {
    await this.#sendRequest('check')
  }

  /** Returns the damage that the node knows of, one line each. */
  async damage(): Promise<readonly string[]> {
    return (await this.#sendRequest('damage')) as readonly string[]
  }

  /** Makes the node serve HTTP on the socket `api`. Rejects with the node's error. */
  async serveApi(): Promise<void> {
    await this.#sendRequest('serveApi')
  }

  close(): void {
    this.#socket.destroy()
  }

  async #sendRequest(op: string): Promise<unknown> {
    if (this.#isClosed) throw this.#gone()
    this.#socket.setTimeout(responseTimeoutMs)
    const line = await new Promise<string>((resolve, reject) => {
      this.#waiting = { resolve, reject }
      this.#socket.write(`${JSON.stringify({ op })}\n`)
    }).finally(() => {
      this.#waiting = undefined
      this.#socket.setTimeout(0)
    })
    const { protocol, version, result, error } = JSON.parse(line) as {
      readonly protocol: number
      readonly version: DirectoryVersion
      readonly result?: unknown
      readonly error?: ErrorMessage
    }
    if (protocol !== protocolVersion) {
      const message = `The node in "${this.#directory}" runs another version of Sunwise; use the program of that version`
      throw new SunwiseError('DIRECTORY_LOCKED', message)
    }
    const refusal = unsupportedDirectory(this.#directory, version)
    if (refusal !== undefined) throw refusal
    if (error !== undefined) throw errorOf(error)
    return result
  }

  #take(bytes: Buffer): void {
    this.#response.push(bytes)
    this.#responseBytes += bytes.length
    if (this.#responseBytes > responseBytesMax) return void this.#socket.destroy()
    if (bytes.at(-1) !== newline) return
    const line = Buffer.concat(this.#response).toString('utf8')
    this.#response = []
    this.#responseBytes = 0
    this.#waiting?.resolve(line)
  }

  #gone(): SunwiseError {
    const message = `The node in "${this.#directory}" stopped or closed the connection; check its log and try again`
    return new SunwiseError('NOT_READY', message)
  }
}
