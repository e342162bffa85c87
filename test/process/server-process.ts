/**
 * Runs `sunwise start` as a process for tests. Keeps its stderr output for assertions, and for the
 * error message of a failed start.
 */
import { Agent, type OutgoingHttpHeaders, request } from 'node:http'
import { program as defaultProgram, TestProcess } from '../support/test-process.ts'
import { until, within } from '../support/wait.ts'

/** Contents of the ready line. */
export type Ready = {
  readonly version: string
  readonly http: string
  readonly port: number
  /** The URL and the port for Redis clients, if the server has `--redis`. */
  readonly redis?: string
  readonly redisPort?: number
  readonly pid: number
  readonly shards: number
  readonly nodeId: string
  /** Address for other nodes, if the server is a member of a cluster. */
  readonly peer?: string
  readonly recoveredRecords: number
}

/** A complete HTTP response. */
export type HttpResponse = {
  readonly status: number
  readonly headers: NodeJS.Dict<string | string[]>
  readonly body: Buffer
}

export type StartOptions = {
  readonly flags?: readonly string[]
  readonly env?: Readonly<Record<string, string>>
  /** Lets the server choose its memory. Otherwise it gets a small budget, unless `flags` has one. */
  readonly hasDefaultMemory?: boolean
  /** Program to run. Default: the sources. */
  readonly program?: string
  /** Executable of Node. Default: the one that runs the test. */
  readonly node?: string
  /**
   * Starts the process in its own session. Otherwise, the system ends a paused process when the
   * shell that started the tests exits.
   */
  readonly hasOwnSession?: boolean
  /** Maximum number of file descriptors of the process. */
  readonly descriptorsMax?: number
  /** A command that replaces itself by the words after it, such as `unshare` with its flags. */
  readonly wrapper?: readonly string[]
}

/** Flags that give a server a free port for Redis clients. */
export const redisFlags = ['--redis', '127.0.0.1:0'] as const

/** A child process that runs the server, ready or not. */
export class ServerProcess extends TestProcess {
  readonly #agent = new Agent({ keepAlive: true, maxSockets: 64 })
  readonly #firstLine = this.nextLine()
  #ready: Ready | undefined

  /** Does not wait, for tests that expect the server to end or kill it before it is ready. */
  constructor(
    directory: string,
    {
      flags = [],
      env = {},
      hasDefaultMemory = false,
      program = defaultProgram,
      node = process.execPath,
      hasOwnSession = false,
      descriptorsMax,
      wrapper = [],
    }: StartOptions = {},
  ) {
    const words = ['start', '--data-dir', directory, '-o', 'json', ...flags]
    if (!flags.includes('--http')) words.push('--http', '127.0.0.1:0')
    if (!hasDefaultMemory && !flags.includes('--memory')) words.push('--memory', '288mb')
    const command = [...wrapper, node, program, ...words]
    if (descriptorsMax !== undefined) command.unshift('/bin/sh', '-c', `ulimit -n ${descriptorsMax}; exec "$@"`, 'sh')
    super(command, { env, detached: hasOwnSession })
    this.exited.then(() => this.#agent.destroy())
  }

  /** Starts a server, and waits until it is ready. Rejects with its output if it ends before. */
  static async start(directory: string, options: StartOptions = {}): Promise<ServerProcess> {
    const server = new ServerProcess(directory, options)
    try {
      if (await server.isReady()) return server
      const { code, signal, stderr } = await server.exited
      throw new Error(`The server ended before it was ready (${signal ?? `code ${code}`}): ${stderr}`)
    } catch (error) {
      await server.kill()
      throw error
    }
  }

  /** Throws if the server has not reported that it is ready. */
  get ready(): Ready {
    if (this.#ready === undefined) {
      const end = this.stdout.indexOf('\n')
      if (end < 0) throw new Error('The server has not reported that it is ready')
      this.#ready = JSON.parse(this.stdout.slice(0, end)) as Ready
    }
    return this.#ready
  }

  /** Throws if the server was started without `--redis`. */
  get redisPort(): number {
    const { redisPort } = this.ready
    if (redisPort === undefined) throw new Error('The server has no Redis port: start it with `redisFlags`')
    return redisPort
  }

  /** Waits for the ready line. Returns false if the process ends before. */
  async isReady(limitMs?: number): Promise<boolean> {
    return (await within('the server is ready', this.#firstLine, this.waiting(limitMs))) !== undefined
  }

  /** Waits until /readyz says that all shards serve, or the process has ended. */
  untilServing(): Promise<void> {
    const isServing = async (): Promise<boolean> =>
      this.isGone || (await this.request('GET', '/readyz').catch(() => undefined))?.status === 200
    return until('all shards serve', isServing, this.waiting())
  }

  /**
   * Sends one request over a kept connection. Rejects if no complete response arrives. The error
   * then includes the server's output, which usually has the reason.
   */
  async request(
    method: string,
    path: string,
    body?: Uint8Array | string,
    headers?: OutgoingHttpHeaders,
  ): Promise<HttpResponse> {
    try {
      return await requestAt(this.ready.port, this.#agent, method, path, body, headers)
    } catch (error) {
      if (error instanceof Error)
        error.message += ` (${method} ${path}). Output of the server: ${this.stderr.slice(-2000)}`
      throw error
    }
  }
}

/** Sends one request to a local port. Rejects if no complete response arrives, or after `patienceMs` without data. */
export function requestAt(
  port: number,
  agent: Agent | false,
  method: string,
  path: string,
  body?: Uint8Array | string,
  headers: OutgoingHttpHeaders = {},
  patienceMs = 30_000,
): Promise<HttpResponse> {
  return new Promise((resolve, reject) => {
    const length = body === undefined ? {} : { 'content-length': Buffer.byteLength(body) }
    const sent = request(
      { host: '127.0.0.1', port, agent, method, path, headers: { ...length, ...headers }, timeout: patienceMs },
      (response) => {
        const parts: Buffer[] = []
        response.on('data', (part: Buffer) => parts.push(part))
        response.on('error', reject)
        response.on('end', () => {
          if (!response.complete) return reject(new Error('The response was cut'))
          resolve({ status: response.statusCode!, headers: response.headers, body: Buffer.concat(parts) })
        })
      },
    )
    sent.on('timeout', () => sent.destroy(new Error(`No response within ${patienceMs} ms`)))
    sent.on('error', reject)
    sent.end(body)
  })
}

/** Returns code, outcome and detail of a problem document. */
export function problemOf(response: HttpResponse): {
  readonly code: string
  readonly outcome: string
  readonly detail: string
} {
  return JSON.parse(response.body.toString('utf8')) as { code: string; outcome: string; detail: string }
}

/** The path of a key in the bucket `default`. */
export function pathOf(key: string): string {
  return `/v1/kv/default/${encodeURIComponent(key)}`
}
