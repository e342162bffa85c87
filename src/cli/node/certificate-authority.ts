/**
 * Issues X.509 certificates. Only `sunwise cert` and `dev` load this file and its library.
 *
 * Keys are ECDSA on P-256, because browsers do not accept Ed25519.
 */
// The library needs this polyfill before it loads.
import 'reflect-metadata'
import { createPrivateKey, KeyObject, X509Certificate as NodeCertificate, randomBytes, webcrypto } from 'node:crypto'
import {
  AuthorityKeyIdentifierExtension,
  BasicConstraintsExtension,
  ExtendedKeyUsage,
  ExtendedKeyUsageExtension,
  type JsonGeneralName,
  KeyUsageFlags,
  KeyUsagesExtension,
  SubjectAlternativeNameExtension,
  SubjectKeyIdentifierExtension,
  X509Certificate,
  X509CertificateGenerator,
} from '@peculiar/x509'
import { nodeUri, ownAuthorityName } from '../../node/transport/peer-certificates.ts'

/** A certificate and its private key, as PEM. */
export type PemPair = { readonly certificate: string; readonly key: string }

export type CertificateRequest = {
  readonly names: readonly JsonGeneralName[]
  /** Whether the holder may connect to other nodes. Otherwise it can only serve clients. */
  readonly isNode: boolean
  readonly days: number
}

/** A program must refuse a certificate if it does not know one of its critical extensions. */
const isCritical = true

const basicConstraints = ({ isAuthority, pathLengthMax }: { isAuthority: boolean; pathLengthMax?: number }) =>
  new BasicConstraintsExtension(isAuthority, pathLengthMax, isCritical)

export const authorityDays = 3650
const dayMs = 86_400_000
/** Certificates are backdated, so that a host whose clock is behind accepts them. */
const backdateMs = 3_600_000
const commonNameLengthMax = 64
const algorithm = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' } as const

const newKeys = () => webcrypto.subtle.generateKey(algorithm, true, ['sign', 'verify'])

function pemOf(certificate: X509Certificate, key: webcrypto.CryptoKey): PemPair {
  return {
    certificate: `${certificate.toString('pem').trimEnd()}\n`,
    key: KeyObject.from(key).export({ type: 'pkcs8', format: 'pem' }).toString(),
  }
}

/** Creates a self-signed authority. */
export async function createAuthority(): Promise<PemPair> {
  const keys = await newKeys()
  const certificate = await X509CertificateGenerator.createSelfSigned({
    // Trust stores find an authority by its name, so two authorities must not share one.
    name: [{ CN: [`${ownAuthorityName} ${randomBytes(4).toString('hex')}`] }],
    notBefore: new Date(Date.now() - backdateMs),
    notAfter: new Date(Date.now() + authorityDays * dayMs),
    signingAlgorithm: algorithm,
    keys,
    extensions: [
      basicConstraints({ isAuthority: true, pathLengthMax: 0 }),
      new KeyUsagesExtension(KeyUsageFlags.keyCertSign | KeyUsageFlags.cRLSign, isCritical),
      await SubjectKeyIdentifierExtension.create(keys.publicKey),
    ],
  })
  return pemOf(certificate, keys.privateKey)
}

/** Returns why an authority cannot sign, or undefined if it can. Throws if the files are not PEM. */
export function authorityProblem(authority: PemPair): string | undefined {
  const certificate = new NodeCertificate(authority.certificate)
  const key = createPrivateKey(authority.key)
  if (!certificate.ca) return 'its certificate is not that of an authority'
  if (!certificate.checkPrivateKey(key)) return 'its key does not match its certificate'
  if (key.asymmetricKeyDetails?.namedCurve !== 'prime256v1') return 'its key is not an ECDSA key on P-256'
  return certificate.validToDate.getTime() < Date.now() ? 'it has expired' : undefined
}

/** Issues a certificate with a new key. It expires no later than the authority. */
export async function issueCertificate(
  authority: PemPair,
  { names, isNode, days }: CertificateRequest,
): Promise<PemPair & { readonly expires: Date }> {
  const issuer = new X509Certificate(authority.certificate)
  const issuerKey = createPrivateKey(authority.key).export({ type: 'pkcs8', format: 'der' })
  const issuerKeyId = issuer.getExtension(SubjectKeyIdentifierExtension)?.keyId
  const keys = await newKeys()
  const needsUri = isNode && !names.some(({ type }) => type === 'url')
  const purposes = [ExtendedKeyUsage.serverAuth, ...(isNode ? [ExtendedKeyUsage.clientAuth] : [])]
  const certificate = await X509CertificateGenerator.create({
    subject: [{ CN: [names[0]!.value.slice(0, commonNameLengthMax)] }],
    issuer: issuer.subjectName,
    notBefore: new Date(Date.now() - backdateMs),
    notAfter: new Date(Math.min(Date.now() + days * dayMs, issuer.notAfter.getTime())),
    signingAlgorithm: algorithm,
    publicKey: keys.publicKey,
    signingKey: await webcrypto.subtle.importKey('pkcs8', issuerKey, algorithm, false, ['sign']),
    extensions: [
      basicConstraints({ isAuthority: false }),
      new KeyUsagesExtension(KeyUsageFlags.digitalSignature, isCritical),
      new ExtendedKeyUsageExtension(purposes),
      new SubjectAlternativeNameExtension([...names, ...(needsUri ? [{ type: 'url', value: nodeUri } as const] : [])]),
      await SubjectKeyIdentifierExtension.create(keys.publicKey),
      ...(issuerKeyId === undefined ? [] : [new AuthorityKeyIdentifierExtension(issuerKeyId)]),
    ],
  })
  return { ...pemOf(certificate, keys.privateKey), expires: certificate.notAfter }
}
