/**
 * `cert` creates one certificate for each host, and an authority if the directory has none:
 *
 *     certs/ca.pem          the authority, which clients trust
 *     certs/ca-key.pem      signs certificates. No server needs it
 *     certs/HOST/cert.pem   with key.pem and a copy of ca.pem: all that one host needs
 *
 * The files of all hosts have the same names, so all hosts can use the same settings. No file is
 * ever overwritten.
 */

import { existsSync, mkdirSync, writeFileSync } from 'node:fs'
import { isIP } from 'node:net'
import { join } from 'node:path'
import type { JsonGeneralName } from '@peculiar/x509'
import { SunwiseError } from '../../base/errors.ts'
import { quote, shellWord } from '../../base/suggestion.ts'
import { certificateDaysDefault } from '../../config.ts'
import { pemText, readTextSync } from '../../os/text.ts'
import { type CommandContext, parsedOption } from '../command-context.ts'
import { integerFrom } from '../settings.ts'
import { jsonText, print } from '../terminal.ts'
import {
  authorityDays,
  authorityProblem,
  createAuthority,
  issueCertificate,
  type PemPair,
} from './certificate-authority.ts'

/** Every certificate has these names, so that commands and health checks on the host itself work. */
const loopbackNames = ['localhost', '127.0.0.1', '::1']
const hostName = /^(\*\.)?[a-z0-9_][a-z0-9_-]{0,62}(\.[a-z0-9_][a-z0-9_-]{0,62})*$/

function nameOf(text: string): JsonGeneralName {
  if (isIP(text) === 4) return { type: 'ip', value: text }
  // The URL parser rewrites a dotted IPv4 suffix, which the library does not read, and refuses zones.
  const address = isIP(text) === 6 ? URL.parse(`http://[${text}]`)?.hostname.slice(1, -1) : undefined
  if (address !== undefined) return { type: 'ip', value: address }
  if (/^sunwise:node(:[0-9a-f]{16})?$/.test(text)) return { type: 'url', value: text }
  // A name that ends in a number is a mistyped address.
  if (text.length <= 253 && hostName.test(text) && !/(^|\.)\d+$/.test(text)) return { type: 'dns', value: text }
  const message = `${quote(text)} is not a host name or an IP address. Give names such as db1.example.org,10.0.0.11, without ports`
  throw new SunwiseError('BAD_CONFIG', message)
}

/** Parses the comma-separated names of one host. The first also names its directory. */
function hostOf(operand: string, directory: string) {
  const given = operand.split(',').map((name) => name.trim().toLowerCase())
  const names = [...new Set([...given, ...loopbackNames])].map(nameOf)
  return { names, directory: join(directory, given[0]!.replace(/[*:]/g, '_')) }
}

function writeNew(path: string, text: string, mode: number): void {
  writeFileSync(path, text, { flag: 'wx', mode, flush: true })
}

/** Returns the authority in these files, or undefined if neither exists. */
function readAuthority(certificatePath: string, keyPath: string): PemPair | undefined {
  if (!existsSync(certificatePath) && !existsSync(keyPath)) return undefined
  let problem: string | undefined
  try {
    const read = (path: string): string => readTextSync(path, { ...pemText, name: `"${path}"` })
    const authority = { certificate: read(certificatePath), key: read(keyPath) }
    problem = authorityProblem(authority)
    if (problem === undefined) return authority
  } catch (error) {
    problem = (error as Error).message
  }
  const advice = `Restore it and "${keyPath}", or give another --dir for a new authority`
  throw new SunwiseError('BAD_CONFIG', `Cannot sign with the authority "${certificatePath}": ${problem}. ${advice}`)
}

/** Returns the flags of `start` for the files in a host's directory. */
function flagsOf(directory: string, isNode: boolean): string {
  const [cert, key, ca] = ['cert.pem', 'key.pem', 'ca.pem'].map((name) => shellWord(join(directory, name)))
  const forClients = `--tls-cert ${cert} --tls-key ${key}`
  return isNode ? `${forClients} --peer-cert ${cert} --peer-key ${key} --peer-ca ${ca}` : forClients
}

/** Creates the certificates, and prints the flags that use them. */
export async function certCommand(context: CommandContext<'cert'>, ...operands: string[]): Promise<void> {
  const directory = context.options.dir ?? 'certs'
  const isNode = context.options.clientsOnly !== true
  const days =
    parsedOption(context, 'days', integerFrom(1, authorityDays), `a number from 1 to ${authorityDays}`) ??
    certificateDaysDefault
  const [authorityPath, authorityKeyPath] = [join(directory, 'ca.pem'), join(directory, 'ca-key.pem')]
  const hosts = operands.map((operand) => hostOf(operand, directory))
  // Checks all hosts first, so that a refused command has written nothing.
  const taken = new Set([authorityPath, authorityKeyPath])
  for (const host of hosts) {
    if (taken.has(host.directory))
      throw new SunwiseError(
        'BAD_CONFIG',
        `"${host.directory}" would be written twice. Give each host its own first name`,
      )
    if (existsSync(host.directory))
      throw new SunwiseError('BAD_CONFIG', `"${host.directory}" exists. To renew its certificate, move it away first`)
    taken.add(host.directory)
  }
  const existing = readAuthority(authorityPath, authorityKeyPath)
  const authority = existing ?? (await createAuthority())
  const issued = await Promise.all(hosts.map(({ names }) => issueCertificate(authority, { names, isNode, days })))
  try {
    mkdirSync(directory, { recursive: true })
    if (existing === undefined) {
      writeNew(authorityKeyPath, authority.key, 0o600)
      writeNew(authorityPath, authority.certificate, 0o644)
    }
    for (const [index, host] of hosts.entries()) {
      mkdirSync(host.directory)
      writeNew(join(host.directory, 'key.pem'), issued[index]!.key, 0o600)
      writeNew(join(host.directory, 'cert.pem'), issued[index]!.certificate, 0o644)
      writeNew(join(host.directory, 'ca.pem'), authority.certificate, 0o644)
    }
  } catch (cause) {
    const message = `Cannot write to "${directory}": ${(cause as Error).message}. Give another --dir`
    throw new SunwiseError('BAD_CONFIG', message, { cause })
  }

  const certificates = hosts.map((host, index) => ({
    directory: host.directory,
    names: host.names.map(({ value }) => value),
    expires: issued[index]!.expires.toISOString(),
    flags: flagsOf(host.directory, isNode),
  }))
  const lines = [
    existing === undefined
      ? `created the authority ${authorityPath}. Keep ${authorityKeyPath} secret: no server needs it`
      : `signed by the authority ${authorityPath}`,
    ...certificates.map(
      (one) => `created ${one.directory} for ${one.names.join(', ')}, until ${one.expires.slice(0, 10)}`,
    ),
    '',
    'Copy each directory to its host, and start the server there with flags like these:',
    `  ${certificates[0]!.flags}`,
    'Clients trust the authority with:',
    `  --ca ${shellWord(authorityPath)}`,
  ]
  const json = { authority: authorityPath, isNewAuthority: existing === undefined, certificates }
  await print(context.terminal.stdout, `${context.output === 'json' ? jsonText(json) : lines.join('\n')}\n`)
}
