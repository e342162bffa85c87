/** Cluster members in this process, with their own threads and directories, on a test double of the network. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type RunningServer, type ServerOptions, startServer } from '../../../src/node/server.ts'
import { type HttpResponse, requestAt } from '../../process/server-process.ts'
import { testLog } from '../../support/event-log.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { PeersDouble } from '../peers-double.ts'

const MiB = 1024 * 1024

export class MemberFixture implements AsyncDisposable {
  readonly root = temporaryDirectory()
  readonly peers = new PeersDouble()
  /** Lines of all members, each after the member's name. */
  readonly log: string[] = []
  readonly #servers = new Map<string, RunningServer>()

  /** Starts a member at the peer address `NAME:1`. `seeds` are names. */
  async start(name: string, seeds: readonly string[], options: Partial<ServerOptions> = {}): Promise<RunningServer> {
    const server = await startServer({
      directory: join(this.root, name),
      http: { host: '127.0.0.1', port: 0 },
      shards: 1,
      memoryBytes: 96 * MiB,
      durability: 'os',
      syncIntervalMs: 100,
      valueBytesMax: MiB,
      insecure: false,
      cluster: {
        openPeers: this.peers.at(`${name}:1`),
        join: seeds.map((seed) => `${seed}:1`),
        zone: '',
        tuning: {
          exchangePauseMs: 5,
          stabilityPauseMs: { busy: 10, idle: 320 },
          membership: { probeIntervalMs: 200, probeTimeoutMs: 100, smallClusterSuspicionMs: 500 },
        },
      },
      logger: testLog((line) => this.log.push(`${name}: ${line}`)),
      onFatal: (error) => this.log.push(`${name}: fatal: ${error.message}`),
      ...options,
    })
    this.#servers.set(name, server)
    return server
  }

  /** Starts members and founds a cluster of them. `options`: by name. */
  async found(names: readonly string[], options: Record<string, Partial<ServerOptions>> = {}): Promise<void> {
    const servers = await Promise.all(names.map((name) => this.start(name, names, options[name])))
    assert.equal((await this.request(names[0]!, 'POST', '/v1/cluster/init')).status, 200)
    await Promise.all(servers.map(({ joined }) => joined))
  }

  server(name: string): RunningServer {
    return this.#servers.get(name)!
  }

  async stop(name: string): Promise<void> {
    const server = this.server(name)
    this.#servers.delete(name)
    await server.close()
  }

  request(name: string, method: string, path: string, body?: string): Promise<HttpResponse> {
    const headers = body?.startsWith('{') === true ? { 'content-type': 'application/json' } : {}
    return requestAt(this.server(name).address.port, false, method, path, body, headers)
  }

  async read<Document>(name: string, path: string): Promise<Document> {
    return JSON.parse((await this.request(name, 'GET', path)).body.toString()) as Document
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([...this.#servers.keys()].map((name) => this.stop(name)))
  }
}
