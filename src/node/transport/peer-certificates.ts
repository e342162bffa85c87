/**
 * Certificates with which nodes authenticate each other: this node's certificate, its key, and the
 * authorities that sign the certificates of the cluster.
 *
 * A company's authority also signs for its web servers, so a signature alone does not make a node.
 * A certificate must have the URI `sunwise:node` among its alternative names, or `sunwise:node:<id>`
 * for each node that may use it. Only an authority of `sunwise cert` signs for nothing else, so its
 * certificates need neither. Host names are ignored, because nodes move.
 */
import { constants, type X509Certificate } from 'node:crypto'
import type { CertificateFiles } from '../../config.ts'
import {
  alternativeNamesOf,
  anchorsOf,
  isSignedBy,
  ReloadingCertificate,
  type ReloadingCertificateOptions,
} from '../../os/reloading-certificate.ts'

/** The alternative name of a certificate that any node may use. */
export const nodeUri = 'sunwise:node'
/** `sunwise cert` names an authority with these words and eight hexadecimal digits. */
export const ownAuthorityName = 'Sunwise authority'

const ownAuthoritySubject = new RegExp(`^CN=${ownAuthorityName} [0-9a-f]{8}$`)
/** The extended key usages serverAuth and clientAuth (RFC 5280). A node accepts and dials. */
const nodeUsages = ['1.3.6.1.5.5.7.3.1', '1.3.6.1.5.5.7.3.2']

/**
 * Rejects with BAD_CONFIG if the files cannot be read, do not match each other, or would be refused
 * by other nodes. `nodeId` is undefined before the node's first start.
 */
export function readPeerCertificates(
  files: CertificateFiles,
  nodeId: string | undefined,
  { clock, logger }: Pick<ReloadingCertificateOptions, 'clock' | 'logger'>,
): Promise<ReloadingCertificate> {
  // A resumed session would not present its certificate.
  const tls = { minVersion: 'TLSv1.3', secureOptions: constants.SSL_OP_NO_TICKET } as const
  const problemOf: ReloadingCertificateOptions['problemOf'] = (own, trusted) => whyNotForNode(own, trusted, nodeId)
  return ReloadingCertificate.read({ files, tls, problemOf, clock, logger })
}

/** Returns why a node may not use a certificate of the `trusted` authorities, or undefined if it may. */
export function whyNotForNode(
  certificate: X509Certificate,
  trusted: readonly X509Certificate[],
  nodeId: string | undefined,
): string | undefined {
  // OpenSSL checks only the side that the holder has in this connection. The holder of a server
  // certificate meant for clients could then receive the data of every node that dials it.
  const { keyUsage = nodeUsages } = certificate
  if (!nodeUsages.every((usage) => keyUsage.includes(usage)))
    return 'it cannot be used between nodes. Create one with "sunwise cert", without --clients-only'
  const uris = alternativeNamesOf(certificate, 'URI')
  if (uris.some((uri) => uri.startsWith(`${nodeUri}:`))) {
    const isNamed = nodeId === undefined || uris.includes(`${nodeUri}:${nodeId}`)
    return isNamed ? undefined : `it was not issued for this node, ${nodeId}`
  }
  const isOwnAuthority = (authority: X509Certificate): boolean => ownAuthoritySubject.test(authority.subject)
  if (uris.includes(nodeUri) || trusted.some((each) => isOwnAuthority(each) && isSignedBy(certificate, each)))
    return undefined
  return (
    'it does not name itself a node, and its authority may also sign for other services. Issue the certificates ' +
    `of all nodes with the URI ${nodeUri} among their alternative names, or create them with "sunwise cert"`
  )
}

/**
 * Returns whether a peer's certificate depends on an authority that has expired. OpenSSL does not
 * check the dates of an intermediate at which it ends a chain.
 */
export function hasExpiredAnchor(certificate: X509Certificate, trusted: readonly X509Certificate[]): boolean {
  const isExpired = ({ validToDate }: X509Certificate): boolean => validToDate.getTime() < Date.now()
  if (!trusted.some(isExpired)) return false
  const chain = new Set([certificate])
  for (const { issuerCertificate } of chain) if (issuerCertificate !== undefined) chain.add(issuerCertificate)
  return anchorsOf([...chain], trusted).every(isExpired)
}
