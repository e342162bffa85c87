/**
 * Certificates with which nodes authenticate each other: this node's certificate, its key, and the
 * authorities that sign the certificates of the cluster. Anyone with such a certificate counts as a
 * node of the cluster, unless its extended key usage allows only one side of a connection.
 *
 * A certificate may name the nodes that may use it, as URIs `sunwise:node:<id>` among its
 * alternative names. Without such a name any node may use it, because a node has no id before its
 * first start. Host names are ignored, because nodes move.
 */
import { constants, type X509Certificate } from 'node:crypto'
import type { CertificateFiles } from '../../config.ts'
import {
  alternativeNamesOf,
  ReloadingCertificate,
  type ReloadingCertificateOptions,
} from '../../os/reloading-certificate.ts'

/** The extended key usages serverAuth and clientAuth (RFC 5280). A node accepts and dials. */
const nodeUsages = ['1.3.6.1.5.5.7.3.1', '1.3.6.1.5.5.7.3.2']

/** Rejects with BAD_CONFIG if the files cannot be read, or do not match each other and the node. */
export function readPeerCertificates(
  files: CertificateFiles,
  nodeId: string,
  { clock, logger }: Pick<ReloadingCertificateOptions, 'clock' | 'logger'>,
): Promise<ReloadingCertificate> {
  const problemOf = (own: X509Certificate): string | undefined => {
    if (!isForNodes(own))
      return 'it cannot be used between nodes. Create one with "sunwise cert", without --clients-only'
    return isCertificateFor(own, nodeId) ? undefined : `it was not issued for this node, ${nodeId}`
  }
  // A resumed session would not present its certificate.
  const tls = { minVersion: 'TLSv1.3', secureOptions: constants.SSL_OP_NO_TICKET } as const
  return ReloadingCertificate.read({ files, tls, problemOf, clock, logger })
}

/**
 * Returns whether a certificate allows both sides of a connection. OpenSSL checks only the side
 * that the holder has in this connection. The holder of a server certificate meant for clients
 * could then receive the data of every node that dials it.
 */
function isForNodes({ keyUsage }: X509Certificate): boolean {
  return keyUsage === undefined || nodeUsages.every((usage) => keyUsage.includes(usage))
}

/** Returns whether a certificate is meant for nodes, and names this node or no node at all. */
export function isCertificateFor(certificate: X509Certificate, nodeId: string): boolean {
  const nodes = alternativeNamesOf(certificate, 'URI').filter((name) => name.startsWith('sunwise:node:'))
  return isForNodes(certificate) && (nodes.length === 0 || nodes.includes(`sunwise:node:${nodeId}`))
}
