/**
 * Checks the Host header against the node's names, to prevent DNS rebinding.
 *
 * A node without users serves only on loopback addresses. A web page can still reach it if the
 * attacker makes the page's own host name resolve to 127.0.0.1. The browser then sends that name in
 * the Host field, so requests with an unknown name are refused. IP addresses are always allowed,
 * because they involve no DNS lookup that an attacker could redirect.
 */
import { isIP, isIPv6 } from 'node:net'
import { SunwiseError } from '../../../base/errors.ts'
import { quote } from '../../../base/suggestion.ts'
import { normalAddress } from '../../../os/address.ts'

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
  // Only an address in brackets can have colons, or a zone after a `%`.
  const name = /^(\[[^\]]*\]|[^:%]*)(?::\d{1,5})?$/.exec(host)?.[1]
  if (name === undefined || (name.startsWith('[') && !isIPv6(name.slice(1, -1)))) return undefined
  return normalAddress(name)
}
