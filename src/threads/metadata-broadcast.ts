/**
 * Sends the metadata to all threads. A change gets a response only when every serving worker has
 * it. A worker with old buckets would show deleted data, and accept writes that no reader finds. One
 * with old users would accept a revoked token. The front end receives its messages in order, so it
 * gets the metadata before the response.
 */
import type { ThreadMetadata, ToThread } from './messages.ts'

/**
 * A worker and the version of its metadata. A worker that is not up takes the metadata before it
 * serves. A crashed worker no longer counts.
 */
type Listener = { readonly isUp: boolean; readonly metadataTaken: number }

export class MetadataBroadcast {
  readonly #listeners: readonly Listener[]
  readonly #broadcast: (message: ToThread) => void
  readonly #waiting: { readonly version: number; readonly resolve: () => void }[] = []
  #version = 0

  constructor(listeners: readonly Listener[], broadcast: (message: ToThread) => void) {
    this.#listeners = listeners
    this.#broadcast = broadcast
  }

  /** Version of the latest metadata. */
  get version(): number {
    return this.#version
  }

  /** Sends new metadata. Resolves when every serving worker uses it. */
  broadcast(metadata: ThreadMetadata): Promise<void> {
    const version = ++this.#version
    this.#broadcast({ type: 'metadata', version, ...metadata })
    return new Promise((resolve) => {
      this.#waiting.push({ version, resolve })
      this.settle()
    })
  }

  /** Called when a worker has taken metadata or has ended. */
  settle(): void {
    const serving = this.#listeners.filter(({ isUp }) => isUp)
    const taken = Math.min(this.#version, ...serving.map(({ metadataTaken }) => metadataTaken))
    while (this.#waiting.length > 0 && this.#waiting[0]!.version <= taken) this.#waiting.shift()!.resolve()
  }
}
