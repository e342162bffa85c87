/**
 * A certificate and its key from PEM files, for connections of clients or between nodes.
 *
 * The files are read again regularly. Changed files take effect once they match each other, so they
 * can be replaced one by one. Until then the previous certificate stays in use.
 */
import { createPrivateKey, X509Certificate } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { createSecureContext, type SecureContext, type SecureContextOptions } from 'node:tls'
import { reasonOf, SunwiseError } from '../base/errors.ts'
import { ConnectionLimits, type KeyPairFiles } from '../config.ts'
import type { Clock, Logger } from '../env.ts'
import { pemText, readText } from './text.ts'

export type ReloadingCertificateOptions = {
  /** If there is an `authority`, it must have signed the certificate. */
  readonly files: KeyPairFiles & { readonly authority?: string }
  /** Further options of the TLS context. */
  readonly tls?: Omit<SecureContextOptions, keyof Pem>
  /** Returns why this node must not use a certificate, or undefined if it may. */
  readonly problemOf?: (certificate: X509Certificate, trusted: readonly X509Certificate[]) => string | undefined
  readonly clock: Pick<Clock, 'epochMs' | 'monotonicMs'>
  readonly logger: Logger
}

type Pem = { readonly cert: string; readonly key: string; readonly ca?: string }

type Loaded = {
  readonly pem: Pem
  readonly options: SecureContextOptions & Pem
  readonly context: SecureContext
  readonly own: X509Certificate
  readonly trusted: readonly X509Certificate[]
}

/** A certificate, and the file that holds it. */
type Link = { readonly certificate: X509Certificate; readonly path: string }

/** Where `sunwise cert` and Kubernetes put the authority, beside a certificate. */
const authorityNames = ['ca.pem', 'ca.crt']
const warningIntervalMs = 3_600_000
/** OpenSSL's trust settings in DER: SEQUENCE { SEQUENCE { serverAuth, clientAuth } }. */
const trustSettings = Buffer.from('3016301406082b0601050507030106082b06010505070302', 'hex')

export class ReloadingCertificate {
  readonly #options: ReloadingCertificateOptions
  #loaded: Loaded
  #authorities: readonly Link[]
  #firstToExpire: Link
  #isReloading = false
  readonly #latestWarnings = new Map<'unusable' | 'expiry', { readonly text: string; readonly atMs: number }>()

  private constructor(options: ReloadingCertificateOptions, loaded: Loaded, authorities: readonly Link[]) {
    this.#options = options
    this.#loaded = loaded
    this.#authorities = authorities
    this.#firstToExpire = this.#firstToExpireOf(loaded)
  }

  /** Rejects with BAD_CONFIG if the files cannot be read, or do not match each other. */
  static async read(options: ReloadingCertificateOptions): Promise<ReloadingCertificate> {
    const { files, logger } = options
    const certificate = new ReloadingCertificate(
      options,
      load(options, await readPem(files)),
      await readAuthorities(files),
    )
    if (((await stat(files.key)).mode & 0o004) !== 0) logger.emit('certificate.exposed', { path: files.key })
    certificate.#warnOfExpiry()
    return certificate
  }

  /** TLS options for a server. */
  get options(): SecureContextOptions & Pem {
    return this.#loaded.options
  }

  /** TLS context for one outgoing connection. */
  get context(): SecureContext {
    return this.#loaded.context
  }

  /** The certificate in use. */
  get own(): X509Certificate {
    return this.#loaded.own
  }

  /** The certificates in the file `authority`. */
  get trusted(): readonly X509Certificate[] {
    return this.#loaded.trusted
  }

  /** When the first certificate of the chain expires: this one, an intermediate or the authority. */
  get expiry(): Date {
    return this.#firstToExpire.certificate.validToDate
  }

  /**
   * Reads the files again, and resolves to whether another certificate is now in use. Never
   * rejects: it logs unusable files, and an expiry that is near. Call it every
   * `ConnectionLimits.certificateReloadMs`.
   */
  async reload(): Promise<boolean> {
    // Reads must not pile up while the file system hangs.
    if (this.#isReloading) return false
    this.#isReloading = true
    try {
      const pem = await readPem(this.#options.files)
      this.#authorities = await readAuthorities(this.#options.files)
      const { cert, key, ca } = this.#loaded.pem
      const isChanged = pem.cert !== cert || pem.key !== key || pem.ca !== ca
      if (isChanged) this.#replace(load(this.#options, pem))
      this.#firstToExpire = this.#firstToExpireOf(this.#loaded)
      this.#latestWarnings.delete('unusable')
      return isChanged
    } catch (error) {
      this.#warn('unusable', (error as Error).message)
      return false
    } finally {
      this.#isReloading = false
      this.#warnOfExpiry()
    }
  }

  #replace(next: Loaded): void {
    const { files, clock } = this.#options
    const nowMs = clock.epochMs()
    const isValid = (from: Date, to: Date): boolean => from.getTime() <= nowMs && nowMs <= to.getTime()
    const period = [next.own.validFromDate, this.#firstToExpireOf(next).certificate.validToDate] as const
    if (isValid(this.own.validFromDate, this.expiry) && !isValid(...period)) {
      const [from, to] = period.map((date) => date.toISOString())
      throw new Error(`The certificate "${files.certificate}" is valid only from ${from} to ${to}`)
    }
    this.#loaded = next
  }

  /** Ignores authorities that have not signed the chain, such as an old one that is still in the file. */
  #firstToExpireOf({ options }: Loaded): Link {
    const path = this.#options.files.certificate
    const chain = new Set(certificatesOf(options.cert).map((certificate): Link => ({ certificate, path })))
    for (const { certificate } of chain) {
      // A renewed authority keeps its key, so its latest certificate counts.
      const issuers = this.#authorities.filter((authority) => isSignedBy(certificate, authority.certificate))
      if (issuers.length > 0) chain.add(issuers.sort(byExpiry).at(-1)!)
    }
    return [...chain].sort(byExpiry)[0]!
  }

  #warnOfExpiry(): void {
    const { clock } = this.#options
    const { certificate, path } = this.#firstToExpire
    const expires = this.expiry
    const leftMs = expires.getTime() - clock.epochMs()
    if (leftMs >= ConnectionLimits.certificateWarningMs) return
    const when = `${leftMs < 0 ? 'expired' : 'expires'} at ${expires.toISOString()}`
    const advice = `Replace its files: they are read every ${ConnectionLimits.certificateReloadMs / 1000} s`
    const isOwn = certificate.fingerprint256 === this.own.fingerprint256
    const which = isOwn ? 'certificate' : `authority "${certificate.subject.replaceAll('\n', ', ')}" in`
    this.#warn('expiry', `The ${which} "${path}" ${when}. ${advice}`)
  }

  #warn(kind: 'unusable' | 'expiry', text: string): void {
    const atMs = this.#options.clock.monotonicMs()
    const latest = this.#latestWarnings.get(kind)
    if (latest?.text === text && atMs - latest.atMs < warningIntervalMs) return
    this.#latestWarnings.set(kind, { text, atMs })
    const { logger } = this.#options
    if (kind === 'expiry') logger.emit('certificate.expiring', { reason: text })
    else logger.emit('certificate.unusable', { error: text })
  }
}

async function readPem({ certificate, key, authority }: ReloadingCertificateOptions['files']): Promise<Pem> {
  const pair = { cert: await readPemFile(certificate), key: await readPemFile(key) }
  return authority === undefined ? pair : { ...pair, ca: await readPemFile(authority) }
}

/** A server needs no authority to serve clients, so files that are missing or unusable are skipped. */
async function readAuthorities({ certificate, authority }: ReloadingCertificateOptions['files']): Promise<Link[]> {
  const paths = authority === undefined ? authorityNames.map((name) => join(dirname(certificate), name)) : [authority]
  const read = async (path: string): Promise<Link[]> =>
    certificatesOf(await readPemFile(path)).map((certificate) => ({ certificate, path }))
  return (await Promise.all(paths.map((path) => read(path).catch(() => [])))).flat()
}

function byExpiry(a: Link, b: Link): number {
  return a.certificate.validToDate.getTime() - b.certificate.validToDate.getTime()
}

export function isSignedBy(certificate: X509Certificate, issuer: X509Certificate): boolean {
  return certificate.checkIssued(issuer) && certificate.verify(issuer.publicKey)
}

async function readPemFile(path: string): Promise<string> {
  try {
    return await readText(createReadStream(path), { ...pemText, name: `"${path}"` })
  } catch (error) {
    if (error instanceof SunwiseError) throw error
    const why = (error as NodeJS.ErrnoException).code
    throw new SunwiseError('BAD_CONFIG', `Cannot read "${path}": ${why}`, { cause: error })
  }
}

function load({ files, tls, problemOf }: ReloadingCertificateOptions, pem: Pem): Loaded {
  try {
    const chain = certificatesOf(pem.cert)
    const [own] = chain
    if (own === undefined) throw new Error('the file has no certificate in PEM format')
    const trusted = certificatesOf(pem.ca ?? '')
    if (pem.ca !== undefined && anchorsOf(chain, trusted).length === 0)
      throw new Error(`it is not signed by "${files.authority}". Put any intermediate authority after the certificate`)
    // OpenSSL would accept an empty key, or one of another type, and then fail every handshake.
    if (!own.checkPrivateKey(createPrivateKey(pem.key))) throw new Error('the key belongs to another certificate')
    const problem = problemOf?.(own, trusted)
    if (problem !== undefined) throw new Error(problem)
    const options = { ...tls, ...pem, ...(pem.ca !== undefined && { ca: trusted.map(asTrustAnchor).join('') }) }
    return { pem, options, context: createSecureContext(options), own, trusted }
  } catch (error) {
    const message = `Cannot use the certificate "${files.certificate}" with the key "${files.key}": ${reasonOf(error)}`
    throw new SunwiseError('BAD_CONFIG', message, { cause: error })
  }
}

/** Returns the `trusted` authorities that have signed the first certificate of `chain`, directly or through the others. */
export function anchorsOf(chain: readonly X509Certificate[], trusted: readonly X509Certificate[]): X509Certificate[] {
  const linked = new Set(chain.slice(0, 1))
  for (const certificate of linked) {
    const anchors = trusted.filter((authority) => isSignedBy(certificate, authority))
    if (anchors.length > 0) return anchors
    for (const issuer of chain) if (issuer.ca && isSignedBy(certificate, issuer)) linked.add(issuer)
  }
  return []
}

/**
 * Returns an authority as PEM. OpenSSL ends a chain only at a root, or at a certificate with trust
 * settings, so an intermediate gets those. A TLS server of Node ignores `allowPartialTrustChain`.
 */
function asTrustAnchor(authority: X509Certificate): string {
  if (isSignedBy(authority, authority)) return authority.toString()
  const lines = Buffer.concat([authority.raw, trustSettings])
    .toString('base64')
    .replace(/.{1,64}/g, '$&\n')
  return `-----BEGIN TRUSTED CERTIFICATE-----\n${lines}-----END TRUSTED CERTIFICATE-----\n`
}

function certificatesOf(text: string): X509Certificate[] {
  const blocks = text.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g) ?? []
  return blocks.map((block) => new X509Certificate(block))
}

/** Returns the alternative names of one kind in a certificate, such as its host names. */
export function alternativeNamesOf({ subjectAltName = '' }: X509Certificate, kind: 'DNS' | 'URI'): string[] {
  // Names with a comma are quoted. Names of hosts and nodes have none, so quoted names can be removed.
  const names = subjectAltName.replace(/"(?:[^"\\]|\\.)*"/g, '').split(', ')
  return names.filter((name) => name.startsWith(`${kind}:`)).map((name) => name.slice(kind.length + 1))
}
