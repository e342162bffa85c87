/**
 * Sends the mix through `sunwise/client`, which moves to another node when one fails, as it does in
 * an application. Keys are chosen uniformly, so most reads need a table.
 *
 * Each write gives its record a new value. So every read can check that it got the latest
 * acknowledged value, or that of a write in progress. Requests demand a quorum, because a degraded
 * one may be stale.
 */
import { SeededRandom } from '../../src/base/seeded-random.ts'
import type { Client, SunwiseError } from '../../src/client/connect.ts'
import { closedLoop } from '../load/calls.ts'
import { Dataset, isWriteOfMix, keyText, mixValueBytes } from '../load/dataset.ts'
import type { Failure, Sender } from '../load/sustained-load.ts'

/** The methods of a client that the mix uses. */
export type MixClient = Pick<Client, 'get' | 'put' | 'close'>

const readBackInFlight = 64

export class ClientMix implements Sender {
  /** The client refuses requests beyond its own limit, and these count as failures. */
  readonly hasCapacity = true
  readonly #connect: (ports: readonly number[]) => MixClient
  readonly #ports: number[]
  /** New requests use the last one. The others may still have requests in progress. */
  readonly #clients: MixClient[]
  readonly #data = new Dataset(1, mixValueBytes)
  readonly #random = new SeededRandom('client mix')
  /** For each record, the number of writes since the fill that have started, and that were acknowledged. */
  readonly #started: Uint32Array
  readonly #acknowledged: Uint32Array
  /** The records with an acknowledged write, in the order of their first one. */
  readonly #overwritten: number[] = []
  #requests = 0

  constructor(records: number, ports: readonly number[], connect: (ports: readonly number[]) => MixClient) {
    this.#connect = connect
    this.#ports = [...ports]
    this.#clients = [connect(ports)]
    this.#started = new Uint32Array(records)
    this.#acknowledged = new Uint32Array(records)
  }

  send(done: (failure?: Failure) => void): void {
    const index = this.#random.below(this.#started.length)
    // A write whose outcome is unknown could overtake the next one, so its record is only read.
    const isWrite = isWriteOfMix(this.#requests++) && this.#started[index] === this.#acknowledged[index]
    const request = isWrite ? this.#write(index) : this.#read(index)
    request.then(
      () => done(),
      ({ code, message }: SunwiseError) => done({ operation: isWrite ? 'put' : 'get', code, message }),
    )
  }

  /** A client contacts only its endpoints, so an application needs a new one to use a new node. */
  addServer(port: number): void {
    this.#ports.push(port)
    this.#clients.push(this.#connect(this.#ports))
  }

  /**
   * Reads up to `count` overwritten records, spread over the whole run, and as many others of the
   * fill. Returns a sentence for the report, or throws if a read fails or has a wrong value.
   */
  async readBack(count: number): Promise<string> {
    const spread = (length: number): number[] => {
      const taken = Math.min(count, length)
      return Array.from({ length: taken }, (_, at) => Math.floor((at * length) / taken))
    }
    const overwritten = spread(this.#overwritten.length).map((at) => this.#overwritten[at]!)
    const indexes = [...new Set([...overwritten, ...spread(this.#started.length)])]
    const errors: Error[] = []
    await closedLoop({ calls: indexes.length }, readBackInFlight, (at) =>
      this.#read(indexes[at]!).catch((error) => errors.push(error)),
    )
    const [all, written] = [indexes.length, overwritten.length].map((length) => length.toLocaleString('en'))
    if (errors.length > 0)
      throw new Error(`${errors.length} of ${all} records did not read back. ${errors[0]!.message}`)
    return `All of ${all} records had their latest acknowledged value. ${written} were chosen from the writes under load.`
  }

  [Symbol.dispose](): void {
    for (const client of this.#clients) void client.close()
  }

  /** Returns the value of a record after this number of writes. The fill wrote the first one. */
  #valueOf(index: number, writes: number): Buffer {
    return this.#data.value(index + writes)
  }

  async #write(index: number): Promise<void> {
    const writes = ++this.#started[index]!
    await this.#clients.at(-1)!.put(keyText(index), this.#valueOf(index, writes), { w: 'quorum' })
    this.#acknowledged[index] = writes
    if (writes === 1) this.#overwritten.push(index)
  }

  async #read(index: number): Promise<void> {
    const acknowledged = this.#acknowledged[index]!
    const value = (await this.#clients.at(-1)!.get(keyText(index), { r: 'quorum' }))?.value
    for (let writes = acknowledged; writes <= this.#started[index]!; writes++) {
      if (value !== undefined && this.#valueOf(index, writes).equals(value)) return
    }
    const message = `The key ${keyText(index)} ${value === undefined ? 'is missing' : 'has an old or a wrong value'}.`
    throw Object.assign(new Error(message), { code: 'WRONG_VALUE' })
  }
}
