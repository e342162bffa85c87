/** Validates the options with which an application makes its store serve HTTP. */
import { resolve } from 'node:path'
import { SunwiseError } from '../../base/errors.ts'
import type { KeyPairFiles } from '../../config.ts'
import { parsePeerAddress } from '../transport/peer-address.ts'
import type { EmbeddedHttp } from './embedded-messages.ts'

/**
 * `http` makes the store serve what a server does: the console, `/metrics`, health checks and the
 * API. An address that other machines can reach needs TLS and users, or `insecure`.
 */
export type HttpOptions = {
  /** Address to listen on, `host:port`. Port 0 takes a free one. Default: no HTTP. */
  readonly http?: string | undefined
  /** PEM files with which `http` serves TLS. */
  readonly tls?: KeyPairFiles
  /** Clients of `http` come through a proxy that ends TLS. */
  readonly behindTlsProxy?: boolean | undefined
  /** File with the first admin, `NAME:PASSWORD`. It is read only while the store has no users. */
  readonly adminFile?: string
  /** Host names that clients may use, besides localhost, IP addresses and those in `tls`. */
  readonly allowedHosts?: readonly string[] | undefined
}

/** @internal Returns undefined if the store serves no HTTP. @throws BAD_CONFIG */
export function httpOf(options: HttpOptions & { readonly insecure?: boolean | undefined }): EmbeddedHttp | undefined {
  const { http, tls, behindTlsProxy, adminFile, allowedHosts, insecure = false } = options
  const fail = (what: string): never => {
    throw new SunwiseError('BAD_CONFIG', `Cannot serve HTTP: ${what}`)
  }
  if (http === undefined) {
    const hasOthers = [tls, behindTlsProxy, adminFile, allowedHosts].some((option) => option !== undefined)
    return hasOthers ? fail('`tls`, `behindTlsProxy`, `adminFile` and `allowedHosts` require `http`') : undefined
  }
  const address = parsePeerAddress(String(http), 0) ?? fail(`http ${JSON.stringify(http)} is not host:port`)
  if (allowedHosts !== undefined && !Array.isArray(allowedHosts)) fail('`allowedHosts` must be a list of names')
  const fileOf = (path: string, option: string): string =>
    typeof path === 'string' ? resolve(path) : fail(`\`${option}\` must be the path of a file`)
  return {
    http: address,
    tls: tls && { certificate: fileOf(tls.certificate, 'tls.certificate'), key: fileOf(tls.key, 'tls.key') },
    behindTlsProxy,
    adminFile: adminFile === undefined ? undefined : fileOf(adminFile, 'adminFile'),
    allowedHosts,
    insecure,
  }
}
