/**
 * Which addresses are local, which names clients may use for a node, and the exclusive first bind.
 *
 * A node without users serves only on loopback addresses. A web page can still reach it if the
 * page's own host name resolves to 127.0.0.1 (DNS rebinding). Requests with an unknown name in the
 * Host field are therefore refused. IP addresses in that field are always allowed, because no
 * attacker can redirect them.
 */
import { createServer, isIP, isIPv4, isIPv6 } from 'node:net'
import { SunwiseError } from '../../base/errors.ts'
import { quote } from '../../base/suggestion.ts'

/** Removes brackets and zone from an address and converts it to lower case, for comparison. */
function normalAddress(host: string): string {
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
 * system chose. With `reusePort` alone, a second process could silently receive half of the first
 * one's requests. So probe first, then let the workers share the port. Rejects with an
 * error of `bindErrorOf`.
 */
export function probeBind(host: string, port: number): Promise<number> {
  return new Promise((resolve, reject) => {
    const server = createServer()
    server.once('error', (error) => reject(bindErrorOf(host, port, error)))
    server.listen({ host, port, exclusive: true }, () => {
      const address = server.address()
      const bound = typeof address === 'object' && address !== null ? address.port : port
      server.close(() => resolve(bound))
    })
  })
}

/** The host names that requests may use for a node, with any port. */
export class HostList {
  readonly #names = new Set(['localhost'])
  #certificateNames = new Set<string>()
  /** The latest allowed field. Most requests of a connection repeat it. */
  #latest = ''

  constructor(names: readonly string[]) {
    for (const name of names) this.add(name)
  }

  add(name: string): void {
    this.#names.add(normalAddress(name))
  }

  /** Replaces the names from the node's certificate. `*.example.org` stands for one label. */
  setCertificateNames(names: readonly string[]): void {
    this.#certificateNames = new Set(names.map(normalAddress))
    this.#latest = ''
  }

  /** Returns whether a Host field names this node. */
  allows(host: string | undefined): boolean {
    if (host === undefined || host.length === 0) return false
    if (host === this.#latest) return true
    const name = hostNameOf(host)
    if (name === undefined || (isIP(name) === 0 && !this.#has(name))) return false
    this.#latest = host
    return true
  }

  #has(name: string): boolean {
    const certified = this.#certificateNames
    return this.#names.has(name) || certified.has(name) || certified.has(name.replace(/^[^.]+(?=\.)/, '*'))
  }
}

/** Returns the error for a Host field that `HostList` does not allow. */
export function badHost(host: string | undefined): SunwiseError {
  if (host === undefined) return new SunwiseError('BAD_HOST', 'The request has no Host header, which HTTP/1.1 requires')
  const name = hostNameOf(host)
  if (!name) return new SunwiseError('BAD_HOST', `The Host header ${quote(host)} is not a name or an address`)
  const advice = 'If a client or a proxy should use this name, add it to --allowed-hosts of every node'
  return new SunwiseError('BAD_HOST', `The Host header has the unknown name '${name.slice(0, 253)}'. ${advice}`)
}

/** Returns the name in a Host field without its port, or undefined if the field is malformed. */
function hostNameOf(host: string): string | undefined {
  const bracket = host.startsWith('[') ? host.indexOf(']') : -1
  if (host.startsWith('[') && bracket === -1) return undefined
  const colon = bracket === -1 ? host.indexOf(':') : host.indexOf(':', bracket)
  const name = colon === -1 ? host : host.slice(0, colon)
  if (colon !== -1) {
    const port = host.slice(colon + 1)
    if (port.length === 0 || port.length > 5 || !/^[0-9]+$/.test(port)) return undefined
  } else if (bracket !== -1 && bracket !== host.length - 1) return undefined
  if (bracket !== -1 && (name !== host.slice(0, bracket + 1) || !isIPv6(name.slice(1, -1)))) return undefined
  // Only an address in brackets can have a zone.
  if (bracket === -1 && name.includes('%')) return undefined
  return normalAddress(name)
}
