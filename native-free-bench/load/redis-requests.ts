/** Redis commands for socket-load.ts. */
import type { Dataset } from './dataset.ts'
import type { Counter, LoadOptions } from './socket-load.ts'

/** Returns the key that `redis-benchmark -r` uses for a number. */
export const benchmarkKey = (index: number): string => `key:${String(index).padStart(12, '0')}`

function command(...args: readonly (string | Buffer)[]): Buffer {
  const parts = args.flatMap((arg) => [`$${arg.length}\r\n`, arg, '\r\n'])
  return Buffer.concat([`*${args.length}\r\n`, ...parts].map((part) => Buffer.from(part)))
}

/** Counts responses of one line each, and throws at an error. */
export class LineCounter implements Counter {
  readonly failures = 0
  #isAtLineStart = true

  push(chunk: Buffer): number {
    let lines = 0
    for (let at = 0; at < chunk.length; at++) {
      if (this.#isAtLineStart && chunk[at] === 0x2d) {
        throw new Error(`The server replied ${chunk.toString('latin1', at).split('\r')[0]}`)
      }
      this.#isAtLineStart = chunk[at] === 0x0a
      if (this.#isAtLineStart) lines++
    }
    return lines
  }
}

/** Returns SETs of random keys. */
export function redisSets(data: Dataset): Pick<LoadOptions, 'requests' | 'createCounter'> {
  const requests = Array.from(data.sample, (index) => command('SET', benchmarkKey(index), data.value(index)))
  return { requests, createCounter: () => new LineCounter() }
}
