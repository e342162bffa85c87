/**
 * Certificates with which nodes authenticate each other: this node's certificate, its key, and the
 * authorities that sign the certificates of the cluster. These authorities must sign for nothing
 * else, because anyone with such a certificate counts as a node of the cluster.
 *
 * A certificate may name the nodes that may use it, as URIs `sunwise:node:<id>` among its
 * alternative names. Without such a name any node may use it, because a node has no id before its
 * first start. Host names are ignored, because nodes move.
 *
 * The files are read again regularly. Changed files take effect once they match each other.
 */
import { constants, X509Certificate } from 'node:crypto'
import { readFile, stat } from 'node:fs/promises'
import { createSecureContext, type SecureContext, type SecureContextOptions } from 'node:tls'
import { SunwiseError } from '../../base/errors.ts'
import type { CertificateFiles } from '../../config.ts'

type Loaded = {
  readonly texts: readonly Buffer[]
  readonly options: SecureContextOptions
  readonly context: SecureContext
  readonly own: X509Certificate
}

export class PeerCertificates {
  readonly #files: CertificateFiles
  readonly #nodeId: string
  #loaded: Loaded

  private constructor(files: CertificateFiles, nodeId: string, loaded: Loaded) {
    this.#files = files
    this.#nodeId = nodeId
    this.#loaded = loaded
  }

  /**
   * Rejects with BAD_CONFIG if the files cannot be read, or do not match each other and the node.
   */
  static async read(files: CertificateFiles, nodeId: string): Promise<PeerCertificates> {
    return new PeerCertificates(files, nodeId, load(files, nodeId, await textsOf(files)))
  }

  /** TLS options for a server. */
  get options(): SecureContextOptions {
    return this.#loaded.options
  }

  /** TLS context for one outgoing connection. */
  get context(): SecureContext {
    return this.#loaded.context
  }

  /** Time at which this node's certificate expires. */
  get endsMs(): number {
    return this.#loaded.own.validToDate.getTime()
  }

  /**
   * Reads the files again and returns whether they have changed. Rejects with BAD_CONFIG if they
   * are unusable. The previous certificates then stay in use.
   */
  async renew(): Promise<boolean> {
    const texts = await textsOf(this.#files)
    if (texts.every((text, index) => text.equals(this.#loaded.texts[index]!))) return false
    this.#loaded = load(this.#files, this.#nodeId, texts)
    return true
  }

  /** Returns whether every user of this machine can read the key. */
  async isKeyOpen(): Promise<boolean> {
    return ((await stat(this.#files.key)).mode & 0o004) !== 0
  }
}

/** Returns whether a certificate names this node, or no node at all. */
export function isCertificateFor({ subjectAltName = '' }: X509Certificate, nodeId: string): boolean {
  // Names with a comma are quoted. Names of nodes have none, so quoted names can be removed.
  const names = subjectAltName.replace(/"(?:[^"\\]|\\.)*"/g, '').split(', ')
  const nodes = names.filter((name) => name.startsWith('URI:sunwise:node:'))
  return nodes.length === 0 || nodes.includes(`URI:sunwise:node:${nodeId}`)
}

async function textsOf({ certificate, key, authority }: CertificateFiles): Promise<readonly Buffer[]> {
  const texts: Buffer[] = []
  for (const path of [certificate, key, authority]) {
    try {
      texts.push(await readFile(path))
    } catch (error) {
      const why = (error as NodeJS.ErrnoException).code
      throw new SunwiseError('BAD_CONFIG', `Cannot read "${path}": ${why}`, { cause: error })
    }
  }
  return texts
}

function load(files: CertificateFiles, nodeId: string, texts: readonly Buffer[]): Loaded {
  const [cert, key, ca] = texts as [Buffer, Buffer, Buffer]
  // A resumed session would not present its certificate.
  const secureOptions = constants.SSL_OP_NO_TICKET
  const options: SecureContextOptions = { cert, key, ca, minVersion: 'TLSv1.3', secureOptions }
  const { certificate, authority } = files
  try {
    const chain = certificatesOf(cert)
    const authorities = certificatesOf(ca)
    const isSigned = chain.some((one) => authorities.some((by) => one.checkIssued(by) && one.verify(by.publicKey)))
    if (!isSigned) throw new Error(`"${certificate}" is not signed by "${authority}"`)
    const own = chain[0]!
    if (!isCertificateFor(own, nodeId)) throw new Error(`it was not issued for this node, ${nodeId}`)
    return { texts, options, context: createSecureContext(options), own }
  } catch (error) {
    const why = error instanceof Error ? error.message : String(error)
    const message = `Cannot use the certificate "${certificate}" with the key "${files.key}": ${why}`
    throw new SunwiseError('BAD_CONFIG', message, { cause: error })
  }
}

function certificatesOf(text: Buffer): X509Certificate[] {
  const blocks = text.toString('latin1').match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g) ?? []
  return blocks.map((block) => new X509Certificate(block))
}
