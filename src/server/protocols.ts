/** Lists the client protocols. A thread loads the code of a protocol only if it serves that protocol. */
import type { ProtocolServer, Services } from './services.ts'

export const protocols = {
  http: () => import('./http/start.ts'),
  redis: () => import('./redis/start.ts'),
} satisfies Record<string, () => Promise<{ createServer(services: Services): ProtocolServer }>>

export type ProtocolName = keyof typeof protocols

/** Settings that give each protocol its address. A protocol without an address is off. */
export type Addresses<Address> = { readonly [Name in ProtocolName]?: Address | undefined }

/** Returns the listeners that the settings ask for, in the order of the table. */
export function listenersOf<Address>(addresses: Addresses<Address>): (Address & { readonly protocol: ProtocolName })[] {
  return (Object.keys(protocols) as ProtocolName[]).flatMap((protocol) => {
    const address = addresses[protocol]
    return address === undefined ? [] : [{ ...address, protocol }]
  })
}
