/**
 * Decides what protects the addresses for clients. If other machines can reach one of them, all
 * need TLS and users, unless the operator gives `--insecure`. No flag turns off users that exist.
 */
import { SunwiseError } from '../base/errors.ts'
import { ConnectionLimits, type KeyPairFiles } from '../config.ts'
import type { Logger } from '../env.ts'
import { isLoopback } from '../os/address.ts'
import { HostClock } from '../os/clock.ts'
import { type Addresses, listenersOf } from '../server/protocols.ts'
import type { ServerCertificate } from '../server/tls-acceptor.ts'

export type ClientSecurity = Addresses<{ readonly host: string }> & {
  /** Turns on TLS for clients. */
  readonly tls?: KeyPairFiles | undefined
  /** Clients come through a proxy that ends TLS. The server then needs users, even on loopback. */
  readonly behindTlsProxy?: boolean | undefined
  /** Allows an address that other machines can reach without TLS, and without users. */
  readonly insecure: boolean
}

/** Returns the first host of a listener that other machines can reach. */
function exposedHostOf(security: ClientSecurity): string | undefined {
  return listenersOf(security).find(({ host }) => !isLoopback(host))?.host
}

/** Returns whether the server may serve everybody while its store has no users. */
export function allowsOpenStore(security: ClientSecurity): boolean {
  return security.insecure || (exposedHostOf(security) === undefined && security.behindTlsProxy !== true)
}

/** @throws SunwiseError `ADDRESS_REFUSED` if passwords and data would cross the network in clear */
export function checkEncryption(security: ClientSecurity): void {
  const { tls, behindTlsProxy, insecure } = security
  const host = exposedHostOf(security)
  if (insecure || host === undefined || tls !== undefined || behindTlsProxy === true) return
  const message = `Other machines can reach ${host}, so it needs TLS: give --tls-cert and --tls-key from "sunwise cert", or --behind-tls-proxy if a proxy ends TLS, or --insecure in a lab`
  throw new SunwiseError('ADDRESS_REFUSED', message)
}

/** Returns the error for a server that must not be open, and has no users. */
export function usersNeeded(security: ClientSecurity): SunwiseError {
  const host = exposedHostOf(security)
  const reach = host === undefined ? 'A proxy exposes this server' : `Other machines can reach ${host}`
  const message = `${reach}, so it needs users: give the first admin with --admin-file, or --insecure in a lab`
  return new SunwiseError('ADDRESS_REFUSED', message)
}

/** The certificate for clients. The node thread reads it for all serving threads. */
export type ClientCertificate = {
  readonly current: () => ServerCertificate
  readonly expiryMs: () => number
  /** Calls `changed` whenever other files take effect. Returns a function that stops this. */
  readonly watch: (changed: (certificate: ServerCertificate) => void) => () => void
}

/** Rejects with BAD_CONFIG if the files cannot be read, or do not match each other. */
export async function readClientCertificate(files: KeyPairFiles, logger: Logger): Promise<ClientCertificate> {
  const { alternativeNamesOf, ReloadingCertificate } = await import('../os/reloading-certificate.ts')
  const certificate = await ReloadingCertificate.read({ files, clock: new HostClock(), logger })
  const current = (): ServerCertificate => {
    const { cert, key } = certificate.options
    return { cert, key, hostNames: alternativeNamesOf(certificate.own, 'DNS') }
  }
  return {
    current,
    expiryMs: () => certificate.expiry.getTime(),
    watch: (changed) => {
      const timer = setInterval(async () => {
        if (!(await certificate.reload())) return
        changed(current())
        logger.emit('certificate.reloaded', { expires: certificate.expiry.toISOString() })
      }, ConnectionLimits.certificateReloadMs).unref()
      return () => clearInterval(timer)
    },
  }
}
