/**
 * A node of `dev --nodes`. It runs `start` in a separate process, with the same program and Node
 * flags.
 *
 * The process has its own process group, so Ctrl-C reaches only `dev`, which then signals each node
 * once. A second signal would end a node at once. An IPC channel tells the node when `dev` has
 * ended for any reason (process.ts), so no node is left behind.
 */

import { type ChildProcess, spawn } from 'node:child_process'
import type { Readable } from 'node:stream'
import { tryParseJson } from '../../base/json.ts'
import type { DevLink } from '../../cluster/status.ts'
import { type DevLinkRequest, devLinkVariable } from './dev-link.ts'

/** The content of the node's ready line. */
export type NodeReady = {
  readonly http: string
  readonly redis: string
  readonly peer: string
  readonly nodeId: string
  readonly dataDir: string
  readonly pid: number
}

/** Longer lines are split. */
const lineCharactersMax = 65_536

/** Calls `take` for each line of a stream, including an unterminated last one. */
export function takeLines(stream: Readable, take: (line: string) => void): void {
  let text = ''
  stream.setEncoding('utf8').on('data', (part: string) => {
    const lines = (text + part).split('\n')
    text = lines.pop()!
    for (const line of lines) take(line)
    if (text.length < lineCharactersMax) return
    take(text)
    text = ''
  })
  stream.on('end', () => {
    if (text !== '') take(text)
  })
}

function readyOf(line: string): NodeReady | undefined {
  const { event, http, redis, peer, nodeId, dataDir, pid } = (tryParseJson(line) ?? {}) as Record<string, unknown>
  if (event !== 'ready' || typeof http !== 'string' || typeof peer !== 'string') return undefined
  return { http, redis: String(redis), peer, nodeId: String(nodeId), dataDir: String(dataDir), pid: Number(pid) }
}

export class DevProcess {
  readonly #child: ChildProcess
  /** Undefined if the node ended before it was ready. */
  readonly ready: Promise<NodeReady | undefined>
  /** The exit code or the signal, as text. */
  readonly ended: Promise<string>

  /**
   * `say` receives the node's log as JSON, and any other output except for its ready line. With
   * `serveLink`, the node's console controls the link between the sites.
   */
  constructor(words: readonly string[], say: (line: string) => void, serveLink?: (request: DevLinkRequest) => DevLink) {
    const command = ['start', ...words, '--log-format=json']
    this.#child = spawn(process.execPath, [...process.execArgv, process.argv[1]!, ...command], {
      stdio: ['ignore', 'pipe', 'pipe', 'ipc'],
      detached: true,
      env: { ...process.env, [devLinkVariable]: serveLink && '1' },
    })
    // A response cannot be sent if the node has ended, which `ended` reports.
    if (serveLink)
      this.#child.on('message', (request: DevLinkRequest) => this.#child.send(serveLink(request), () => {}))
    takeLines(this.#child.stderr!, say)
    this.ended = new Promise((resolve) => {
      this.#child.on('error', (error) => resolve(error.message))
      this.#child.on('close', (code, signal) => resolve(signal ?? `code ${code}`))
    })
    const ready = new Promise<NodeReady>((resolve) => {
      takeLines(this.#child.stdout!, (line) => {
        const said = readyOf(line)
        if (said === undefined) say(line)
        else resolve(said)
      })
    })
    this.ready = Promise.race([ready, this.ended.then(() => undefined)])
  }

  /** The process id, or 0 if the process could not be started. */
  get pid(): number {
    return this.#child.pid ?? 0
  }

  /** Sends a signal. Does nothing if the process has ended. */
  signal(signal: 'SIGTERM' | 'SIGKILL'): void {
    this.#child.kill(signal)
  }
}
