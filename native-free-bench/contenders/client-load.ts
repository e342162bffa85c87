/** The work of an application that uses one server through a client library. */
import type { Hosted } from '../isolate.ts'
import { KeySet, keyText } from '../key-set.ts'
import { timeInFlight } from '../timing.ts'

export type ClientLoadOptions = {
  readonly scratch: string
  readonly keys: number
  readonly operation: 'get' | 'put'
  readonly inFlight: number
  readonly roundMs: number
  /** Time for which the load runs before anything is measured. */
  readonly warmMs: number
}

export type ClientCalls = {
  get(key: string): Promise<Uint8Array | null | undefined>
  put(key: string, value: Buffer): Promise<unknown>
}

/** Writes all keys and warms up. Returns the function that measures one round. */
export async function prepareLoad(options: ClientLoadOptions, calls: ClientCalls): Promise<NonNullable<Hosted['run']>> {
  const { keys, operation, inFlight, roundMs, warmMs } = options
  const set = new KeySet(keys)
  let written = 0
  const writeRest = async (): Promise<void> => {
    while (written < keys) await calls.put(keyText(written), set.value(written++))
  }
  await Promise.all(Array.from({ length: inFlight }, writeRest))
  const probes = set.probeTexts()
  let next = 0
  const operate = async (): Promise<void> => {
    const probe = next++ % probes.length
    const value = set.value(set.probeIndices[probe]!)
    if (operation === 'put') await calls.put(probes[probe]!, value)
    else if ((await calls.get(probes[probe]!))?.length !== value.length) throw new Error('A read returned no value')
  }
  await timeInFlight(warmMs, inFlight, 1, operate)
  return () => timeInFlight(roundMs, inFlight, 1, operate)
}
