/** The listeners that a cluster member runs on its node thread, instead of on its shard workers. */
import { assert } from '../../base/assert.ts'
import type { ServerCertificate } from '../../server/tls-acceptor.ts'
import type { ServingInit } from '../../threads/messages.ts'
import type { ThreadRuntime } from '../../threads/thread-runtime.ts'
import { DirectoryApi } from '../directory-api.ts'
import type { Node } from '../node.ts'
import type { ThreadListeners, ThreadListenersOptions } from '../thread-listeners.ts'

/**
 * One iteration of the node thread also serves all peers, and takes 200 ms on a node that has just
 * started on a busy machine. With one socket, the 30 connections of one client would wait 6 s.
 */
const listeningSockets = 16

export class MemberListeners {
  readonly #node: Node
  readonly #runtime: ThreadRuntime
  readonly #directoryApi = new DirectoryApi()
  /** Set if this thread listens for clients. */
  #clients: ThreadListeners | undefined

  constructor(node: Node, runtime: ThreadRuntime) {
    this.#node = node
    this.#runtime = runtime
  }

  /**
   * Serves clients on the node thread. With a single shard, a listening worker would pass most
   * requests to this thread anyway. Requests survive a crash of the shard, because other replicas
   * respond to them.
   */
  async listen(certificate: ServerCertificate | undefined): Promise<void> {
    const { serving } = this.#node
    assert(serving !== undefined, 'The node must serve clients')
    const { startListeners } = await import('../thread-listeners.ts')
    const mode = { certificate, reusePort: true, sockets: listeningSockets }
    this.#clients = await startListeners({ ...this.#optionsOf(serving), thread: 0 }, mode)
  }

  /** Serves HTTP on the socket in the data directory. */
  serveApi(serving: ServingInit): Promise<void> {
    return this.#directoryApi.serve(this.#optionsOf(serving), this.#node.directory.path)
  }

  /** Uses another certificate for new connections of clients. */
  setCertificate(certificate: ServerCertificate): void {
    this.#clients?.setCertificate(certificate)
  }

  /** Stops accepting requests. Resolves when the open ones have ended, or after `graceMs`. */
  async drain(graceMs: number): Promise<void> {
    await Promise.all([this.#clients?.drain(graceMs), this.#directoryApi.drain(graceMs)])
  }

  #optionsOf(serving: ServingInit): Omit<ThreadListenersOptions, 'thread'> {
    const { statusMemory, logger } = this.#node
    return { serving, runtime: this.#runtime, statusMemory, logger }
  }
}
