/**
 * Collects the operations of one event loop iteration into batches: one request per server, with
 * reads and writes separated so that reads can be retried and hedged. A single operation is sent
 * without a batch.
 *
 * The number of operations and the size of a batch are bounded. The client limits the operations in
 * progress. If an operation in a batch failed, it is sent once more on its own, within its
 * deadline. This applies to reads, and to writes that changed nothing.
 */
import type { SunwiseError } from '../base/errors.ts'
import { plantedBug } from '../base/planted-bug.ts'
import { Limits } from '../config.ts'
import type { ClientBatchOperation, HttpClient } from './http-client.ts'
import type { ClientEntry } from './http-response.ts'
import { bytesOfKey } from './key-bytes.ts'

/** Maximum size of the keys and values in a batch. In JSON, keys can be six times as large. */
const BATCH_BYTES_MAX = Limits.batchBytesMax / 8

type Gathered = {
  readonly operation: ClientBatchOperation
  readonly key: Uint8Array
  readonly deadline: number
  readonly resolve: (entry: ClientEntry | Promise<ClientEntry>) => void
  readonly reject: (error: unknown) => void
}

/** Returns the size that an operation adds to a request. */
function bytesOf({ key, operation }: Gathered): number {
  return key.length + (operation.op === 'put' ? operation.value.length : 0)
}

export class TickBatcher {
  readonly #client: HttpClient
  readonly #timeoutMs: number
  readonly #operationsMax: number
  #gathered: Gathered[] = []

  /** `timeoutMs` applies to each operation. `operationsMax` is the maximum size of a batch. */
  constructor(client: HttpClient, timeoutMs: number, operationsMax: number) {
    this.#client = client
    this.#timeoutMs = timeoutMs
    this.#operationsMax = Math.min(operationsMax, Limits.batchOperationsMax)
  }

  /**
   * Runs one operation, which must have no precondition. Returns its entry, without values for a
   * write. The caller must not change the operation's bytes until the promise settles.
   */
  add(operation: ClientBatchOperation): Promise<ClientEntry> {
    const key = bytesOfKey(operation.key)
    const { promise, resolve, reject } = Promise.withResolvers<ClientEntry>()
    if (this.#gathered.length === 0) setImmediate(() => this.#flush())
    this.#gathered.push({ operation, key, deadline: performance.now() + this.#timeoutMs, resolve, reject })
    return promise
  }

  #flush(): void {
    const groups = new Map<string, Gathered[]>()
    for (const gathered of this.#gathered) {
      const name = `${gathered.operation.op === 'get'} ${this.#client.endpointOf(gathered.key)}`
      const group = groups.get(name)
      if (group === undefined) groups.set(name, [gathered])
      else group.push(gathered)
    }
    this.#gathered = []
    for (const group of groups.values()) {
      let batch: Gathered[] = []
      let bytes = 0
      for (const gathered of group) {
        const added = bytesOf(gathered)
        if (batch.length === this.#operationsMax || (batch.length > 0 && bytes + added > BATCH_BYTES_MAX)) {
          void this.#send(batch)
          batch = []
          bytes = 0
        }
        batch.push(gathered)
        bytes += added
      }
      void this.#send(batch)
    }
  }

  async #send(batch: readonly Gathered[]): Promise<void> {
    const [first] = batch
    if (batch.length === 1) return first!.resolve(this.#alone(first!))
    try {
      const operations = batch.map(({ operation }) => operation)
      const results = await this.#client.batch(operations, { timeoutMs: leftMs(first!) })
      for (const [index, gathered] of batch.entries()) {
        const { entry, error } = results[index]!
        if (entry !== undefined) gathered.resolve(entry)
        else if (mayRepeat(gathered.operation, error) && leftMs(gathered) > 1) gathered.resolve(this.#alone(gathered))
        else gathered.reject(error)
      }
    } catch (error) {
      for (const { reject } of batch) reject(error)
    }
  }

  async #alone(gathered: Gathered): Promise<ClientEntry> {
    const { operation, key } = gathered
    const timeoutMs = leftMs(gathered)
    if (operation.op === 'get') return await this.#client.get(key, { timeoutMs })
    const { context } = operation
    const options = { timeoutMs, ...(context === undefined ? {} : { context }) }
    if (operation.op === 'delete') return { ...(await this.#client.delete(key, options)), values: [] }
    const { value, ttlMs, contentType } = operation
    const receipt = await this.#client.put(key, value, {
      ...options,
      ...(ttlMs === undefined ? {} : { ttlMs }),
      ...(contentType === undefined ? {} : { contentType }),
    })
    return { ...receipt, values: [] }
  }
}

function mayRepeat(operation: ClientBatchOperation, { retryable, outcome }: SunwiseError): boolean {
  BUG: if (plantedBug === 'repeats batch operations that may have been applied') return retryable
  return retryable && (operation.op === 'get' || outcome === 'none')
}

/**
 * Returns the whole milliseconds until the deadline, at least 1, which is the shortest valid
 * timeout.
 */
function leftMs({ deadline }: Gathered): number {
  return Math.max(1, Math.floor(deadline - performance.now()))
}
