/**
 * Finds the address where other nodes reach this one, so that all hosts can have the same settings.
 * It is the source address of this machine's route to the listed nodes. If the list contains this
 * machine, that entry is used unchanged. A host name in that entry stays valid when the machine
 * gets another address.
 */

import { createSocket } from 'node:dgram'
import { lookup } from 'node:dns/promises'
import { once } from 'node:events'
import { SunwiseError } from '../../base/errors.ts'
import { isLoopback } from '../../os/address.ts'
import { type Address, formatAddress, parsePeerAddress } from './peer-address.ts'

export type AdvertisedAddress = { readonly listen: Address; readonly advertise: string }

/**
 * How this machine reaches a listed node: its own address on that route, and whether the route ends
 * at this machine.
 */
type View = { readonly entry: string; readonly port: number; readonly ownHost: string; readonly isHere: boolean }

const isWildcard = (host: string): boolean => /^(0\.0\.0\.0|\[?::\]?)$/.test(host)

/**
 * Returns where to listen and what to advertise. `listen` and `advertise` are the settings,
 * undefined or empty if not set. Rejects with ADDRESS_UNAVAILABLE.
 */
export async function findAdvertisedAddress(
  listen: Address | undefined,
  advertise: string,
  listed: readonly string[],
): Promise<AdvertisedAddress> {
  const isKnown = listen !== undefined && (advertise !== '' || !isWildcard(listen.host) || listed.length === 0)
  if (isKnown) return { listen, advertise }
  const views = (await Promise.all(listed.map(viewOf))).filter((view) => view !== undefined)
  const own = views.find(({ isHere, port }) => isHere && port === (listen?.port ?? port)) ?? views[0]
  if (own === undefined) {
    const message = `Cannot find the address of this host: none of ${listed.join(', ')} can be looked up or reached. Try again, or set --peer`
    throw new SunwiseError('ADDRESS_UNAVAILABLE', message)
  }
  const { entry, port, ownHost, isHere } = own
  // Several nodes on one machine cannot share a port, so take a free one.
  if (listen === undefined && isLoopback(ownHost)) return { listen: { host: ownHost, port: 0 }, advertise }
  const where = listen ?? { host: ownHost, port }
  const found = isHere && where.port === port ? entry : formatAddress({ host: ownHost, port: where.port })
  return { listen: where, advertise: advertise === '' ? found : advertise }
}

async function viewOf(entry: string): Promise<View | undefined> {
  const { host, port } = parsePeerAddress(entry)!
  try {
    const { address, family } = await lookup(host)
    const socket = createSocket(family === 6 ? 'udp6' : 'udp4')
    try {
      // This sends nothing. The system only chooses a route.
      socket.connect(port, address)
      await once(socket, 'connect')
      const ownHost = socket.address().address
      return { entry, port, ownHost, isHere: ownHost === address }
    } finally {
      socket.close()
    }
  } catch {
    return undefined
  }
}
