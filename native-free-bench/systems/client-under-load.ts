/** Measures a server through its client library, as one application process uses it. */
import type { Measurement, System } from '../harness/case.ts'
import { closedLoop } from '../load/calls.ts'
import { Dataset, keyText } from '../load/dataset.ts'
import type { Processes } from './processes.ts'
import { serverCpu } from './server-under-load.ts'

export type ClientLoad = {
  readonly directory: string
  readonly keys: number
  readonly operation: 'get' | 'put'
  readonly inFlight: number
  readonly roundMs: number
  readonly warmUpMs: number
}

type Client = {
  get(key: string): Promise<Uint8Array | null | undefined>
  put(key: string, value: Buffer): Promise<unknown>
  close(): unknown
}

/** Loads the keys and warms up. Closing the system closes the client and stops the server. */
export async function clientUnderLoad(client: Client, server: Processes, load: ClientLoad): Promise<System> {
  const { keys, operation, inFlight, roundMs, warmUpMs } = load
  const data = new Dataset(keys)
  await closedLoop({ calls: keys }, 64, (index) => client.put(keyText(index), data.value(index)))
  const nextKey = data.textKeys()
  const put = (index: number) => client.put(nextKey(), data.value(index))
  const get = async () => data.checkLength((await client.get(nextKey()))?.length)
  const call = { get, put }[operation]
  await closedLoop({ durationMs: warmUpMs }, inFlight, call)
  const run = async (): Promise<Measurement> => {
    const before = server.cpuMicros()
    const { calls, perSecond } = await closedLoop({ durationMs: roundMs }, inFlight, call)
    return { value: perSecond, metrics: { [serverCpu]: (server.cpuMicros() - before) / calls } }
  }
  const work = async (durationMs: number): Promise<number> => (await closedLoop({ durationMs }, inFlight, call)).calls
  const close = async (): Promise<void> => {
    await client.close()
    await server.close()
  }
  return { run, work, close }
}
