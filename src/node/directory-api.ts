/** The HTTP API in the data directory, on one thread. Its code loads with the first command. */
import { SunwiseError } from '../base/errors.ts'
import type { ProtocolServer } from '../server/services.ts'
import type { ThreadListenersOptions } from './thread-listeners.ts'

export class DirectoryApi {
  #server: Promise<Pick<ProtocolServer, 'drain'>> | undefined
  #isClosed = false

  /** Starts to listen, unless it listens already. Rejects with a coded error. */
  async serve(options: Omit<ThreadListenersOptions, 'thread'>, directory: string): Promise<void> {
    if (this.#isClosed) throw new SunwiseError('NOT_READY', 'The node is stopping; try again when it is back')
    this.#server ??= import('./thread-listeners.ts')
      .then(({ listenInDirectory }) => listenInDirectory(options, directory))
      .catch((error: unknown) => {
        this.#server = undefined
        throw error
      })
    await this.#server
  }

  /** Stops for good. Resolves when the open requests have ended, or after `graceMs`. */
  async drain(graceMs: number): Promise<void> {
    this.#isClosed = true
    await (await this.#server?.catch(() => undefined))?.drain(graceMs)
  }
}
