/** A load generator for a process of its own. One thread cannot keep a server with many shards busy. */
import type { System } from '../harness/case.ts'
import { Dataset, mixValueBytes } from '../load/dataset.ts'
import { httpMix } from '../load/http-requests.ts'
import { type Concurrency, type Servers, sendChecked } from './server-under-load.ts'

type GeneratorOptions = Concurrency &
  Pick<Servers, 'ports' | 'token'> & {
    readonly keys: number
    readonly roundMs: number
    /** From 0 to 1. Generators that started at the same request would write the same keys at once. */
    readonly startShare: number
  }

/** Sends the mix to servers that another process has started. */
export function sendMix({ keys, token, roundMs, startShare, ...load }: GeneratorOptions): System {
  const all = httpMix(new Dataset(keys, mixValueBytes), token)
  let sent = Math.floor(startShare * all.length)
  const send = (durationMs: number) => sendChecked({ ...load, requests: () => all[sent++ % all.length]! }, durationMs)
  return {
    run: async () => ({ value: (await send(roundMs)).perSecond }),
    work: async (durationMs) => (await send(durationMs)).responses,
    close() {},
  }
}
