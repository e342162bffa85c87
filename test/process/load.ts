/**
 * Generates write load over HTTP for process tests. Each client overwrites and deletes its own
 * keys, one request at a time, and reports the results to a witness. `readBack` reads all keys and
 * checks them with the witness.
 */

import { randomInt } from 'node:crypto'
import { forEachConcurrently } from '../support/concurrency.ts'
import { Load } from '../support/load.ts'
import type { Witness } from '../support/witness.ts'
import { type HttpResponse, pathOf, problemOf, type ServerProcess } from './server-process.ts'

/** What the clients write. */
export type LoadShape = {
  readonly clientKeys: number
  /** Maximum sizes of values, chosen with equal probability. */
  readonly sizesMax: readonly number[]
}

/** Mostly small values; the large ones fill log segments, so that some are recycled. */
const mixed: LoadShape = { clientKeys: 24, sizesMax: [10, 10, 10, 10, 3000, 3000, 3000, 3000, 3000, 300_000] }
/** More live data than fits into a small memory, so that tables are written and compacted. */
export const bulky: LoadShape = { clientKeys: 150, sizesMax: [10, 3000, 300_000, 300_000] }
let uniqueValues = 0

/**
 * Starts the clients. They end on `stop`, or when the server has ended. `refusals` counts the error
 * responses by code.
 */
export function startLoad(
  server: ServerProcess,
  witness: Witness,
  clients: number,
  { clientKeys, sizesMax }: LoadShape = mixed,
): { readonly stop: () => Promise<void>; readonly refusals: ReadonlyMap<string, number> } {
  const refusals = new Map<string, number>()
  const load = new Load(clients, async (client) => {
    const key = `client ${client} key ${randomInt(clientKeys)}`
    const isDelete = randomInt(4) === 0
    const value = isDelete
      ? undefined
      : `${++uniqueValues} ${'x'.repeat(randomInt(sizesMax[randomInt(sizesMax.length)]!))}`
    let response: HttpResponse
    try {
      response = await server.request(isDelete ? 'DELETE' : 'PUT', pathOf(key), value)
    } catch {
      witness.unknown(key, value)
      return server.isGone && 'done'
    }
    return recordResponse(witness, key, value, response, refusals)
  })
  return { refusals, stop: () => load.stop() }
}

/** Reports the response to a write to the witness. */
export function recordResponse(
  witness: Witness,
  key: string,
  value: string | undefined,
  response: HttpResponse,
  refusals: Map<string, number>,
): void {
  if (response.status >= 200 && response.status < 300) return witness.acknowledged(key, value)
  const { code, outcome } = problemOf(response)
  refusals.set(code, (refusals.get(code) ?? 0) + 1)
  if (outcome !== 'none') witness.unknown(key, value)
}

/** Reads every key that the witness knows. Returns the problems. */
export async function readBack(server: ServerProcess, witness: Witness): Promise<string[]> {
  const wrong: string[] = []
  await forEachConcurrently([...witness.keys], 8, async (key) => {
    const response = await server.request('GET', pathOf(key))
    if (response.status !== 200 && response.status !== 404) {
      wrong.push(`${key} returns ${response.status}: ${response.body.toString('utf8').slice(0, 500)}`)
      return
    }
    const problem = witness.verify(key, response.status === 200 ? response.body.toString('utf8') : undefined)
    if (problem !== undefined) wrong.push(problem)
  })
  return wrong
}
