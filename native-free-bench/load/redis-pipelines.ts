/** Pipelines of Redis commands for socket-load.ts. A whole pipeline is one request. */
import type { Dataset } from './dataset.ts'
import type { Counter, LoadOptions } from './socket-load.ts'

/** Returns the key that `redis-benchmark -r` uses for a number. */
export const benchmarkKey = (index: number): string => `key:${String(index).padStart(12, '0')}`

function command(...args: readonly (string | Buffer)[]): Buffer {
  const parts = args.flatMap((arg) => [`$${arg.length}\r\n`, arg, '\r\n'])
  return Buffer.concat([`*${args.length}\r\n`, ...parts].map((part) => Buffer.from(part)))
}

/** Counts responses with a fixed number of lines, and throws at an error. It supports no bulk strings. */
export class LineCounter implements Counter {
  readonly failures = 0
  readonly lastHeader = ''
  readonly #linesPerResponse: number
  #lines = 0
  #isAtLineStart = true

  constructor(linesPerResponse: number) {
    this.#linesPerResponse = linesPerResponse
  }

  push(chunk: Buffer): number {
    for (let at = 0; at < chunk.length; at++) {
      if (this.#isAtLineStart && chunk[at] === 0x2d) {
        // An error has fewer lines than an array, so the count would never be complete.
        throw new Error(`The server replied ${chunk.toString('latin1', at).split('\r')[0]}`)
      }
      this.#isAtLineStart = chunk[at] === 0x0a
      if (this.#isAtLineStart) this.#lines++
    }
    const responses = Math.floor(this.#lines / this.#linesPerResponse)
    this.#lines -= responses * this.#linesPerResponse
    return responses
  }
}

/** Counts pipelines of bulk strings that all have the same length, and throws at any other reply. */
export class BulkCounter implements Counter {
  readonly failures = 0
  readonly lastHeader = ''
  readonly #header: Buffer
  readonly #replyBytes: number
  readonly #pipelineBytes: number
  /** The bytes of the current pipeline that have arrived. */
  #received = 0

  constructor(depth: number, valueBytes: number) {
    this.#header = Buffer.from(`$${valueBytes}\r`)
    this.#replyBytes = this.#header.length + valueBytes + 3
    this.#pipelineBytes = depth * this.#replyBytes
  }

  push(chunk: Buffer): number {
    for (let start = -(this.#received % this.#replyBytes); start < chunk.length; start += this.#replyBytes) {
      const end = Math.min(start + this.#header.length, chunk.length)
      for (let at = Math.max(start, 0); at < end; at++) {
        if (chunk[at] !== this.#header[at - start])
          throw new Error(`The server replied ${chunk.toString('latin1', Math.max(start, 0)).split('\r')[0]}`)
      }
    }
    const received = this.#received + chunk.length
    this.#received = received % this.#pipelineBytes
    return Math.floor(received / this.#pipelineBytes)
  }
}

type Pipelines = Pick<LoadOptions, 'requests' | 'createCounter'>

function pipelinesOf(data: Dataset, depth: number, commandOf: (index: number) => Buffer, end: Buffer[] = []): Buffer[] {
  return Array.from({ length: Math.floor(data.sample.length / depth) }, (_, pipeline) => {
    const indexes = [...data.sample.subarray(pipeline * depth, (pipeline + 1) * depth)]
    return Buffer.concat([...indexes.map(commandOf), ...end])
  })
}

/** Returns pipelines of `depth` GETs of random keys. */
export function getPipelines(data: Dataset, depth: number): Pipelines {
  const requests = pipelinesOf(data, depth, (index) => command('GET', benchmarkKey(index)))
  return { requests, createCounter: () => new BulkCounter(depth, data.valueBytes) }
}

/**
 * Returns pipelines of `depth` SETs of random keys. With `waitsForReplica`, each ends with a command
 * that waits until the primary and one replica have synced them.
 */
export function setPipelines(data: Dataset, depth: number, waitsForReplica: boolean): Pipelines {
  const end = waitsForReplica ? [command('WAITAOF', '1', '1', '0')] : []
  const requests = pipelinesOf(data, depth, (index) => command('SET', benchmarkKey(index), data.value(index)), end)
  // The reply to WAITAOF is an array of two numbers.
  return { requests, createCounter: () => new LineCounter(depth + 3 * end.length) }
}
