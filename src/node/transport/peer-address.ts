/**
 * Parses addresses of nodes as in the topology: `host:port` or `[ipv6]:port`, in ASCII. Each
 * connection resolves names again.
 */
import { isIPv6 } from 'node:net'
import { ClusterLimits } from '../../config.ts'

export type Address = { readonly host: string; readonly port: number }

/**
 * Returns undefined if the text is not an address. It may come from an untrusted source. `portMin`
 * 0 allows port 0, which stands for any free port.
 */
export function parsePeerAddress(text: string, portMin = 1): Address | undefined {
  if (text.length > ClusterLimits.memberAddressBytesMax) return undefined
  const colon = text.lastIndexOf(':')
  const port = text.slice(colon + 1)
  if (colon <= 0 || !/^(0|[1-9][0-9]{0,4})$/.test(port) || Number(port) < portMin || Number(port) > 65535)
    return undefined
  const host = text.slice(0, colon)
  if (host.startsWith('[') && host.endsWith(']')) {
    const bare = host.slice(1, -1)
    return isIPv6(bare) && /^[0-9a-fA-F:.]+$/.test(bare) ? { host: bare, port: Number(port) } : undefined
  }
  return /^[A-Za-z0-9._-]+$/.test(host) ? { host, port: Number(port) } : undefined
}

export function formatAddress({ host, port }: Address): string {
  return `${host.includes(':') ? `[${host}]` : host}:${port}`
}
