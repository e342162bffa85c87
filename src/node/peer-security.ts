/**
 * Decides what protects the peer port. Roles apply only to clients, so a process that the port
 * accepts can read everything. A member therefore never has both users and an *open* port, which is
 * one without certificates and without `--insecure`, not even on loopback:
 *
 * - It does not start with users in its directory, or with `--admin-file`.
 * - A cluster refuses its first user while a member reports an open port.
 * - It stops if it learns of users anyway, because it joins their cluster or missed the first one.
 */
import { SunwiseError } from '../base/errors.ts'
import type { CertificateFiles } from '../config.ts'
import { HostClock } from '../os/clock.ts'
import type { NodeRecord } from './data-directory/node-record.ts'

export type PeerSecurity = {
  /** Undefined: connections are neither encrypted nor authenticated. */
  readonly certificates?: CertificateFiles | undefined
  /** Allows users, and addresses other than loopback, without certificates. */
  readonly insecure?: boolean
}

/** A member with an open port has this figure in its reports (cluster/reports.ts). */
export const openPortFigure = 'openPeerPort'

const risk = 'without certificates, any process could join and read every key without a login'

/** `security` is undefined if the node has no peer port. */
export function hasOpenPort(security: PeerSecurity | undefined): boolean {
  return security !== undefined && security.certificates === undefined && security.insecure !== true
}

/** Returns the error that keeps a member with an open port from running with users. */
export function openPortRefused(): SunwiseError {
  const advice =
    'Give all nodes --peer-cert, --peer-key and --peer-ca from "sunwise cert", or add --insecure to accept that'
  return new SunwiseError('ADDRESS_REFUSED', `Cannot use the peer port of a store with users: ${risk}. ${advice}`)
}

/** Returns the error for a first user. `names` are the nodes with an open port. */
export function firstUserRefused(names: readonly string[]): SunwiseError {
  const problem = `Cannot add the first user, because the peer port of ${names.join(', ')} is open: ${risk}`
  const advice = 'Restart all nodes with the certificates of "sunwise cert", or these with --insecure to accept that'
  return new SunwiseError('CONFLICT', `${problem}. ${advice}`)
}

/**
 * Rejects with ADDRESS_REFUSED or BAD_CONFIG if a member must not start with these settings. Call
 * it before the directory changes, so that the operator can still start the previous release.
 */
export async function checkPeerSecurity(security: PeerSecurity, record: NodeRecord): Promise<void> {
  if (hasOpenPort(security) && record.metadata().users.length > 0) throw openPortRefused()
  if (security.certificates === undefined) return
  const { readPeerCertificates } = await import('./transport/peer-certificates.ts')
  // The transport reads the files again, and logs their warnings.
  const silent = { clock: new HostClock(), logger: { emit: () => {} } }
  await readPeerCertificates(security.certificates, record.identity?.nodeId, silent)
}
