/**
 * An in-process double of the peer network, for tests. Messages arrive a little later, unless an
 * address is cut off.
 */

import type { Peer, Respond } from '../../src/cluster/replica/peer-network.ts'
import type { OpenPeers } from '../../src/node/member/peers.ts'
import { PeerCounters } from '../../src/node/transport/peer-counters.ts'

type Received = Parameters<OpenPeers>[0]['received']

export class PeersDouble {
  readonly #byAddress = new Map<string, { readonly nodeId: string; readonly received: Received }>()
  /** Addresses that can neither send nor receive. */
  readonly cut = new Set<string>()
  /** Returns whether a message is lost. */
  isLost: (to: string, bytes: Uint8Array) => boolean = () => false
  /** Returns the extra delay of a message. */
  delayMsOf: (to: string, bytes: Uint8Array) => number = () => 0

  #carry(from: Peer, to: string, bytes: Uint8Array, respond: Respond | undefined): true {
    const copy = bytes.slice()
    const deliver = (): void => {
      if (this.cut.has(from.address) || this.cut.has(to) || this.isLost(to, copy)) return
      this.#byAddress.get(to)?.received(from, copy, respond)
    }
    const delayMs = this.delayMsOf(to, copy)
    if (delayMs > 0) setTimeout(deliver, delayMs)
    else setImmediate(deliver)
    return true
  }

  at(address: string): OpenPeers {
    return async ({ nodeId, received }) => {
      this.#byAddress.set(address, { nodeId, received })
      return {
        address,
        send: (to, bytes) => {
          this.#carry({ nodeId, address }, to, bytes, (response) => {
            const from = this.#byAddress.get(to)
            return from !== undefined && this.#carry({ nodeId: from.nodeId, address: to }, address, response, undefined)
          })
          return true
        },
        queueBytesOf: () => 0,
        versionWith: () => undefined,
        hasDuplicateAt: async () => false,
        traffic: () => ({ connected: 0, queueBytes: 0, counters: new PeerCounters() }),
        refusals: () => [],
        probe: () => {},
        setCluster: () => {},
        setVersions: () => {},
        close: async () => {
          this.#byAddress.delete(address)
        },
      }
    }
  }
}
