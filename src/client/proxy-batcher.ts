/**
 * Combines the small gets, puts and deletes of two event loop iterations into batches, but only
 * behind a proxy. A proxy does not pipeline, and each request costs it more than the operation
 * costs the server.
 *
 * A batch must not fail a call that would succeed alone. So it stays below the default body limit
 * of nginx, and each operation that fails without effect is sent once more on its own.
 */
import type { Found, WriteResponse } from '../api/results.ts'
import type { Key } from '../api/store.ts'
import {
  type BatchRequest,
  type Committed,
  Operation,
  type OperationResult,
  type Page,
  type PageRequest,
  type ReadRequest,
  type TransactionRequest,
  type TransactionStep,
  type Transport,
  unchanged,
  type WriteKind,
  type WriteRequest,
} from '../api/transport.ts'
import type { SunwiseError } from '../base/errors.ts'
import { ownBytesOfKey } from '../base/to-bytes.ts'
import { bytesOfKey } from './key-bytes.ts'

/** Maximum operations of a batch, and their size. JSON can be six times as large. */
const BATCH_MAX = { operations: 128, bytes: 128 * 1024 } as const
/** Larger operations are sent alone, because encoding them costs more than a request. */
const OPERATION_BYTES_MAX = 8 * 1024
/** The options that each operation of a batch can have. */
const batchedOptions: ReadonlySet<string> = new Set(['context', 'ttlMs', 'expiresAtMs', 'contentType'])

type Gathered = {
  readonly operation: Operation
  readonly bytes: number
  readonly deadlineMs: number
  readonly resolve: (response: Found | WriteResponse | Promise<Found | WriteResponse>) => void
  readonly reject: (error: unknown) => void
}

export class ProxyBatcher implements Transport {
  readonly #transport: Transport
  readonly #sender: { readonly isBehindProxy: boolean }
  readonly #timeoutMs: number
  #gathered: Gathered[] = []

  constructor(transport: Transport, sender: { readonly isBehindProxy: boolean }, timeoutMs: number) {
    this.#transport = transport
    this.#sender = sender
    this.#timeoutMs = timeoutMs
  }

  get<Result>(key: Key, request: ReadRequest, resultOf: (found: Found, key: Key) => Result): Promise<Result> {
    if (!this.#gathers(request)) return this.#transport.get(key, request, resultOf)
    return this.#add('get', key, undefined, request).then((found) => resultOf(found as Found, key))
  }

  write<Result>(
    op: WriteKind,
    key: Key,
    value: Uint8Array | undefined,
    request: WriteRequest,
    resultOf: (response: WriteResponse) => Result,
  ): Promise<Result> {
    if (!this.#gathers(request)) return this.#transport.write(op, key, value, request, resultOf)
    return this.#add(op, key, value, request).then((response) => resultOf(response as WriteResponse))
  }

  has(key: Key, request: ReadRequest): Promise<boolean> {
    return this.#transport.has(key, request)
  }

  batch(operations: readonly Operation[], request: BatchRequest): Promise<readonly OperationResult[]> {
    return this.#transport.batch(operations, request)
  }

  transaction(steps: readonly TransactionStep[], request: TransactionRequest): Promise<Committed> {
    return this.#transport.transaction(steps, request)
  }

  list(request: PageRequest): Promise<Page> {
    return this.#transport.list(request)
  }

  #gathers(request: WriteRequest): boolean {
    if (!this.#sender.isBehindProxy) return false
    for (const name in request) {
      const value = request[name as keyof WriteRequest]
      if (value !== undefined && !batchedOptions.has(name)) return false
    }
    return true
  }

  #add(op: Operation['op'], key: Key, value: Uint8Array | undefined, write: WriteRequest): Promise<unknown> {
    const own = bytesOfKey(ownBytesOfKey(key))
    const operation = new Operation(op, typeof key === 'string' ? key : own, value, write)
    const bytes = own.length + (value?.length ?? 0) + (write.context?.length ?? 0) + (write.contentType?.length ?? 0)
    // Responses that have arrived meanwhile are read in the next iteration. Their callers join the
    // batch. Without this wait, batches break into ever smaller ones, which cost the server more.
    if (this.#gathered.length === 0) setImmediate(() => setImmediate(() => this.#flush()))
    return new Promise((resolve, reject) => {
      this.#gathered.push({ operation, bytes, deadlineMs: performance.now() + this.#timeoutMs, resolve, reject })
    })
  }

  /** Sends reads and writes apart, so that reads never wait for writes. */
  #flush(): void {
    const reads = this.#gathered.filter(({ operation }) => operation.op === 'get')
    const writes = this.#gathered.filter(({ operation }) => operation.op !== 'get')
    this.#gathered = []
    for (const batch of batchesOf(reads)) void this.#send(batch)
    let batches = batchesOf(writes)
    if (batches.length > 1) {
      // Only the sender keeps the writes of a key in order across requests.
      const nameOf = ({ operation }: Gathered) => Buffer.from(bytesOfKey(operation.key)).toString('latin1')
      const byKey = [...Map.groupBy(writes, nameOf).values()]
      const repeated = byKey.filter(({ length }) => length > 1).flat()
      batches = [...repeated.map((one) => [one]), ...batchesOf(byKey.filter(({ length }) => length === 1).flat())]
    }
    for (const batch of batches) void this.#send(batch)
  }

  async #send(batch: readonly Gathered[]): Promise<void> {
    const first = batch[0]!
    if (batch.length === 1) return first.resolve(this.#alone(first))
    const operations = batch.map(({ operation }) => operation)
    const results = await this.#transport
      .batch(operations, { timeoutMs: leftMs(first) })
      .catch((error: SunwiseError) => batch.map(() => ({ error })))
    for (const [index, gathered] of batch.entries()) {
      const result = results[index]!
      if ('response' in result) gathered.resolve(result.response)
      else if (this.#mayRepeat(gathered, result.error)) gathered.resolve(this.#alone(gathered))
      else gathered.reject(result.error)
    }
  }

  #mayRepeat(gathered: Gathered, { code, outcome }: SunwiseError): boolean {
    // A late attempt would only replace a known failure with a timeout. A repeated login would count
    // as one more failed attempt.
    if (leftMs(gathered) < this.#timeoutMs / 2 || code === 'UNAUTHENTICATED') return false
    return gathered.operation.op === 'get' || outcome === 'none'
  }

  async #alone(gathered: Gathered): Promise<Found | WriteResponse> {
    const { op, key, value, write } = gathered.operation
    const request = { ...write, timeoutMs: leftMs(gathered) }
    if (op === 'get') return await this.#transport.get(key, request, unchanged)
    return await this.#transport.write(op, key, value, request, unchanged)
  }
}

function batchesOf(all: readonly Gathered[]): Gathered[][] {
  const batches: Gathered[][] = []
  let batch: Gathered[] = []
  let bytes = 0
  for (const gathered of all) {
    if (gathered.bytes > OPERATION_BYTES_MAX) {
      batches.push([gathered])
      continue
    }
    if (batch.length === BATCH_MAX.operations || bytes + gathered.bytes > BATCH_MAX.bytes) {
      batch = []
      bytes = 0
    }
    if (batch.length === 0) batches.push(batch)
    batch.push(gathered)
    bytes += gathered.bytes
  }
  return batches
}

const leftMs = ({ deadlineMs }: Gathered): number => Math.max(1, Math.floor(deadlineMs - performance.now()))
