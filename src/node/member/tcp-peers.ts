/** Connects a cluster member to other nodes over the network. */

import { HostClock } from '../../os/clock.ts'
import { HostRandom } from '../../os/random.ts'
import type { PeerSecurity } from '../peer-security.ts'
import { findAdvertisedAddress } from '../transport/advertised-address.ts'
import type { Address } from '../transport/peer-address.ts'
import { PeerTransport } from '../transport/peer-transport.ts'
import type { OpenPeers } from './peers.ts'

export type TcpPeersOptions = PeerSecurity & {
  /** Listening address. If undefined, advertised-address.ts determines it from `listed`, which is then required. */
  readonly listen: Address | undefined
  /** Address where other nodes reach this one. Empty if it is the listening address. */
  readonly advertise?: string
  /** Addresses of the cluster's nodes, possibly including this one. */
  readonly listed?: readonly string[]
}

export function tcpPeers(options: TcpPeersOptions): OpenPeers {
  const { listed = [], certificates, insecure = false } = options
  return async ({ received, ...member }) => {
    const { listen, advertise } = await findAdvertisedAddress(options.listen, options.advertise ?? '', listed)
    return await PeerTransport.listen({
      ...member,
      ...listen,
      ...(advertise === '' ? {} : { advertised: advertise }),
      certificates,
      insecure,
      clock: new HostClock(),
      random: new HostRandom(),
      receive: received,
    })
  }
}
