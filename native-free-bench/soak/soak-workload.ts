/**
 * The requests of the soak. The records are a sliding window: a new one is inserted for each old
 * one that is deleted. So the live data keeps its size, and the deletes hit tables.
 */
import { SeededRandom } from '../../src/base/seeded-random.ts'
import { Dataset, isWriteOfMix, keyText, mixValueBytes } from '../load/dataset.ts'
import { httpRequest } from '../load/http-requests.ts'
import type { Operation } from '../load/socket-sender.ts'

/** Records near the ends of the window are not used: their insert or delete may be in flight. */
const marginShare = 0.02
const recentSessions = 1000
const incrementsPerCounter = 4

const buckets = ['default', 'strong'] as const
export const bucketOf = (index: number): string => buckets[index % 2]!

export class SoakWorkload {
  readonly #data = new Dataset(1, mixValueBytes)
  readonly #random = new SeededRandom('soak')
  readonly #records: number
  #requests = 0
  #writes = 0
  #deleted = 0
  #inserted = 0
  #sessions = 0
  #increments = 0

  /** `records` is the number that the fill has written. */
  constructor(records: number) {
    this.#records = records
  }

  readonly next = (): Operation => (isWriteOfMix(this.#requests++) ? this.#write() : this.#read())

  #read(): Operation {
    if (this.#random.below(10) > 0) return this.#operation('GET', 'record', this.#anyRecord())
    const session = Math.max(0, this.#sessions - this.#random.below(recentSessions))
    return { ...this.#operation('GET', 'session', session), mayBeAbsent: true }
  }

  #write(): Operation {
    const turn = this.#writes++ % 10
    if (turn < 4) return this.#operation('PUT', 'record', this.#anyRecord())
    if (turn === 4) return this.#operation('PUT', 'record', this.#records + this.#inserted++)
    if (turn === 5) return this.#operation('DELETE', 'record', this.#deleted++)
    if (turn < 8) return this.#operation('PUT', 'session', this.#sessions++, '?ttl=30s')
    const path = `/v1/kv/strong/counter:${Math.floor(this.#increments++ / incrementsPerCounter)}?increment=1&ttl=5s`
    return { name: 'POST counter in strong', request: httpRequest('POST', path) }
  }

  #anyRecord(): number {
    const margin = Math.ceil(marginShare * this.#records)
    return this.#deleted + margin + this.#random.below(this.#records - 2 * margin)
  }

  #operation(method: string, kind: 'record' | 'session', index: number, query = ''): Operation {
    const name = `${method} ${kind} in ${bucketOf(index)}`
    const path = `/v1/kv/${bucketOf(index)}/${kind === 'record' ? keyText(index) : `session:${index}`}${query}`
    const value = this.#data.value(index)
    const request = httpRequest(method, path, method === 'PUT' ? value : undefined)
    return method === 'GET' ? { name, request, expected: value } : { name, request }
  }
}
