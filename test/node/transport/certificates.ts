/** Creates certificates for tests: X.509 version 3 (RFC 5280) with Ed25519 keys, in the minimal DER for that. */
import { generateKeyPairSync, type KeyObject, sign } from 'node:crypto'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { CertificateFiles } from '../../../src/config.ts'

const Tag = {
  boolean: 0x01,
  integer: 0x02,
  bits: 0x03,
  octets: 0x04,
  objectId: 0x06,
  text: 0x0c,
  time: 0x17,
  sequence: 0x30,
  set: 0x31,
  uri: 0x86,
  version: 0xa0,
  extensions: 0xa3,
} as const

function der(tag: number, ...contents: readonly Uint8Array[]): Buffer {
  const content = Buffer.concat(contents)
  const { length } = content
  const head = length < 128 ? [tag, length] : [tag, 0x82, length >> 8, length & 0xff]
  return Buffer.concat([Buffer.from(head), content])
}

const id = (hex: string): Buffer => der(Tag.objectId, Buffer.from(hex, 'hex'))
const ed25519 = der(Tag.sequence, id('2b6570'))
const yes = der(Tag.boolean, Buffer.of(0xff))
const nameOf = (commonName: string): Buffer =>
  der(Tag.sequence, der(Tag.set, der(Tag.sequence, id('550403'), der(Tag.text, Buffer.from(commonName)))))
const timeOf = (ms: number): Buffer =>
  der(Tag.time, Buffer.from(`${new Date(ms).toISOString().slice(2, 19).replace(/[-T:]/g, '')}Z`))
const extension = (objectId: string, ...content: readonly Uint8Array[]): Buffer =>
  der(Tag.sequence, id(objectId), der(Tag.octets, der(Tag.sequence, ...content)))

const dayMs = 86_400_000

export type Issued = { readonly certificate: string; readonly key: string }

export class Authority {
  readonly certificate: string
  readonly #name: string
  readonly #key: KeyObject
  #issued = 0

  /** With a `parent`, this is an intermediate authority. */
  constructor(name: string, endsMs = Date.now() + 365 * dayMs, parent?: Authority) {
    const { publicKey, privateKey } = generateKeyPairSync('ed25519')
    this.#name = name
    this.#key = privateKey
    this.certificate = (parent ?? this).#sign(name, publicKey, endsMs, extension('551d13', yes))
  }

  /**
   * Issues a certificate for nodes with these ids, or for any node if there are none. `names` are
   * further alternative names, as URIs. With only those, the certificate is for another service.
   */
  issue(nodeIds: readonly string[] = [], names: readonly string[] = [], endsMs = Date.now() + 30 * dayMs): Issued {
    const { publicKey, privateKey } = generateKeyPairSync('ed25519')
    const uris = [...names, ...nodeIds.map((nodeId) => `sunwise:node:${nodeId}`)]
    const alternatives = (uris.length === 0 ? ['sunwise:node'] : uris).map((uri) => der(Tag.uri, Buffer.from(uri)))
    const extensions = extension('551d11', ...alternatives)
    return {
      certificate: this.#sign(`node ${this.#issued}`, publicKey, endsMs, extensions),
      key: privateKey.export({ type: 'pkcs8', format: 'pem' }).toString(),
    }
  }

  #sign(subject: string, publicKey: KeyObject, endsMs: number, extensions: Uint8Array): string {
    const content = der(
      Tag.sequence,
      der(Tag.version, der(Tag.integer, Buffer.of(2))),
      der(Tag.integer, Buffer.of(1 + (this.#issued++ & 63))),
      ed25519,
      nameOf(this.#name),
      der(Tag.sequence, timeOf(Date.now() - 400 * dayMs), timeOf(endsMs)),
      nameOf(subject),
      publicKey.export({ type: 'spki', format: 'der' }),
      der(Tag.extensions, der(Tag.sequence, extensions)),
    )
    const signature = Buffer.concat([Buffer.of(0), sign(null, content, this.#key)])
    const bytes = der(Tag.sequence, content, ed25519, der(Tag.bits, signature))
    const lines = bytes.toString('base64').match(/.{1,64}/g)!
    return `-----BEGIN CERTIFICATE-----\n${lines.join('\n')}\n-----END CERTIFICATE-----\n`
  }
}

/** Writes or replaces the certificate files of a node. `authorities` are those that the node trusts. */
export function writeCertificates(
  directory: string,
  { certificate, key }: Issued,
  authorities: readonly Authority[],
): CertificateFiles {
  mkdirSync(directory, { recursive: true })
  const write = (name: string, text: string): string => {
    const path = join(directory, name)
    writeFileSync(path, text, { mode: 0o600 })
    return path
  }
  return {
    certificate: write('node.pem', certificate),
    key: write('node.key', key),
    authority: write('authority.pem', authorities.map((authority) => authority.certificate).join('')),
  }
}
