/** Which addresses are local, and the exclusive first bind. */
import { type AddressInfo, connect, createServer, isIPv4 } from 'node:net'
import { SunwiseError } from '../base/errors.ts'

/** Removes brackets and zone from an address and converts it to lower case, for comparison. */
export function normalAddress(host: string): string {
  const bare = host.startsWith('[') && host.endsWith(']') ? host.slice(1, -1) : host
  const zone = bare.indexOf('%')
  return (zone === -1 ? bare : bare.slice(0, zone)).toLowerCase()
}

/** Returns whether an address is reachable only from this machine. */
export function isLoopback(host: string): boolean {
  const address = normalAddress(host)
  if (address === 'localhost' || address === '::1') return true
  const mapped = address.startsWith('::ffff:') ? address.slice(7) : address
  return isIPv4(mapped) && mapped.startsWith('127.')
}

/** Returns the error for a failed bind of `host:port`. */
export function bindErrorOf(host: string, port: number, error: NodeJS.ErrnoException): SunwiseError {
  if (error.code === 'EADDRINUSE') {
    const message = `${host}:${port} is in use by another process. Stop that process, or choose another port`
    return new SunwiseError('ADDRESS_IN_USE', message, { cause: error })
  }
  if (error.code === 'EADDRNOTAVAIL') {
    const message = `${host}:${port} cannot be bound: this machine does not currently have the address`
    return new SunwiseError('ADDRESS_UNAVAILABLE', message, { cause: error })
  }
  if (error.code === 'EAI_AGAIN' || error.code === 'ENOTFOUND') {
    const message = `${host}:${port} cannot be bound: the name does not currently resolve`
    return new SunwiseError('ADDRESS_UNAVAILABLE', message, { cause: error })
  }
  return new SunwiseError('BAD_CONFIG', `${host}:${port} cannot be bound: ${error.code ?? 'unknown reason'}`, {
    cause: error,
  })
}

/**
 * Binds `host:port` exclusively, releases it and returns the port. For port 0 that is the one the
 * system chose, which Linux keeps reserved for a minute. With `reusePort` alone, a second process
 * could silently receive half of the first one's requests. So probe first, then let the workers
 * share the port. Rejects with an error of `bindErrorOf`.
 */
export function probeBind(host: string, port: number): Promise<number> {
  return new Promise((resolve, reject) => {
    const server = createServer((socket) => socket.destroy())
    server.once('error', (error) => reject(bindErrorOf(host, port, error)))
    server.listen({ host, port, exclusive: true }, () => {
      const bound = server.address() as AddressInfo
      const release = () => server.close(() => resolve(bound.port))
      if (port === 0) reservePort(bound, release)
      else release()
    })
  })
}

/**
 * Connects to a server that hangs up first, which leaves its port in TIME_WAIT. For a minute, Linux
 * then chooses the port for nobody else, but still lets a server bind it by number. If the
 * connection fails, or a firewall drops it, the port is merely not reserved.
 */
function reservePort({ address, port }: AddressInfo, done: () => void): void {
  const socket = connect({ host: address, port, timeout: 1000 })
  socket.on('timeout', () => socket.destroy())
  socket.on('error', () => {})
  socket.on('close', done)
}

/** Probes several addresses like `probeBind`, and returns them with ports that differ. */
export async function probeBinds<Address extends { readonly host: string; readonly port: number }>(
  addresses: readonly Address[],
): Promise<Address[]> {
  const ports = addresses.map(({ port }) => port)
  const repeated = ports.find((port, index) => port !== 0 && ports.indexOf(port) !== index)
  if (repeated !== undefined)
    throw new SunwiseError('BAD_CONFIG', `Port ${repeated} is given for two protocols. Give each its own port`)
  for (const [index, { host, port: wanted }] of addresses.entries()) {
    let port = await probeBind(host, wanted)
    // The system may choose a port that is given for another protocol, or that it did not reserve.
    while (wanted === 0 && ports.includes(port)) port = await probeBind(host, 0)
    ports[index] = port
  }
  return addresses.map((address, index) => ({ ...address, port: ports[index]! }))
}
