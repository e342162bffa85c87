/**
 * Keeps copies of a degraded write on other nodes: the sloppy quorum of Dynamo. Say the replicas
 * are A, B and C, and only A is left. Then the next nodes of the ring, D and E, each store the
 * record as a hint, one for B and one for C, and deliver it when that replica returns
 * (../repair/hint-store.ts).
 *
 * These **fallbacks** serve no reads, and do not count towards the level. They only keep the write
 * from being lost with the disk of A. So the write succeeds without them, if they fail or there are
 * none.
 */
import type { SunwiseError } from '../../base/errors.ts'
import type { RequestFrame } from '../../engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../engine/frames/response-frame.ts'
import type { ReceiptNode } from '../../model/requests.ts'
import { hintRequestOf } from '../replica/replica.ts'
import { type ReplicaMap, speedRanks } from '../replica/replica-map.ts'

/** A write asks at most this many fallbacks, however many refuse. */
const askedMax = 16

type Call = { readonly fallback: string; readonly replica: string }

export class Fallbacks {
  /** The fallbacks that have stored the record. */
  readonly holders: ReceiptNode[] = []
  /** The replicas for which a fallback has stored the record. */
  readonly covered: string[] = []
  /** Number of fallbacks that have not responded yet. */
  waiting = 0
  readonly #replicaMap: () => ReplicaMap
  readonly #frame: RequestFrame
  readonly #send: (node: string, hint: RequestFrame, index: number) => void
  readonly #calls: Call[] = []
  readonly #replaced = new Set<string>()

  /**
   * `frame` is the `replicate` request with the record. The caller must pass the response to each
   * hint that `send` sends to `receive`, with the same index.
   */
  constructor(
    replicaMap: () => ReplicaMap,
    frame: RequestFrame,
    send: (node: string, hint: RequestFrame, index: number) => void,
  ) {
    this.#replicaMap = replicaMap
    this.#frame = frame
    this.#send = send
  }

  /** Asks a fallback for each of these replicas, unless one was sought for it before. */
  replace(replicas: readonly string[]): void {
    for (const replica of replicas) {
      if (this.#replaced.has(replica)) continue
      this.#replaced.add(replica)
      this.#askFor(replica)
    }
  }

  #askFor(replica: string): void {
    const replicaMap = this.#replicaMap()
    // No node is asked twice: it has either failed, or a second copy on its disk would add no
    // safety.
    const unused = replicaMap
      .fallbacksOf(this.#frame.partition, replica)
      .filter((node) => replicaMap.isAlive(node) && !this.#calls.some(({ fallback }) => fallback === node))
    const fallback = unused.sort((a, b) => speedRanks[replicaMap.speedOf(a)] - speedRanks[replicaMap.speedOf(b)])[0]
    if (fallback === undefined || this.#calls.length === askedMax) return
    const hint = hintRequestOf(this.#frame, replica)
    this.waiting++
    this.#send(fallback, hint, this.#calls.push({ fallback, replica }) - 1)
    hint.release()
  }

  /**
   * Records a response. If the fallback has failed and `triesNext` is set, asks the next one. The
   * caller sets it only until the write has responded. After that, the coordinator stores the hint
   * itself.
   */
  receive(response: ResponseFrame | SunwiseError, index: number, triesNext: boolean): void {
    const { fallback, replica } = this.#calls[index]!
    this.waiting--
    if (response instanceof ResponseFrame) {
      this.holders.push({ node: fallback, isFallback: true, isDurable: response.has(ResponseFlag.durable) })
      this.covered.push(replica)
    } else if (triesNext) this.#askFor(replica)
  }
}
