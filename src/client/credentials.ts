/**
 * Finds the credentials of a client: in its options, in the URL of an endpoint, or else in the
 * environment. No error shows a secret.
 */

import { SunwiseError } from '../base/errors.ts'
import { isLocalDestination } from '../base/local-destination.ts'
import { decodeFile, pemText, readTextSync } from '../os/text.ts'

export type Credentials = {
  /** A token from `sunwise token create`. Default: `SUNWISE_TOKEN`. */
  readonly token?: string | undefined
  /** Path of a file that holds the token. Default: `SUNWISE_TOKEN_FILE`. */
  readonly tokenFile?: string | undefined
  /** Name of a user, who also needs a password. Default: `SUNWISE_USER`. */
  readonly user?: string | undefined
  /** Default: `SUNWISE_PASSWORD`. */
  readonly password?: string | undefined
  /** Path of a file that holds the password. Default: `SUNWISE_PASSWORD_FILE`. */
  readonly passwordFile?: string | undefined
  /**
   * The authority that signed the servers' certificates: PEM, or the path of a PEM file. Default:
   * `SUNWISE_CA`, or else the authorities that Node trusts.
   */
  readonly ca?: string | Uint8Array | undefined
  /** Allows credentials with an `http://` endpoint on another machine. Default: `SUNWISE_INSECURE`. */
  readonly insecure?: boolean | undefined
}

export type Environment = Readonly<Record<string, string | undefined>>

/** Variables that hold secrets. They have no flag, because `ps` shows flags to every user. */
export const secretVariables = ['SUNWISE_TOKEN', 'SUNWISE_PASSWORD'] as const

const pemStart = '-----BEGIN '

const refusal = (message: string): SunwiseError => new SunwiseError('BAD_CONFIG', message)

/** Files and variables often end in a line break that is not part of the secret. */
const withoutLineEnd = (text: string): string => text.replace(/[\r\n]+$/, '')

/** Copies the variables that a client reads. Deno may deny the access to some, which then count as unset. */
export function processEnvironment(): Environment {
  const copy: Record<string, string | undefined> = {}
  for (const name of ['TOKEN', 'TOKEN_FILE', 'USER', 'PASSWORD', 'PASSWORD_FILE', 'CA', 'INSECURE']) {
    try {
      copy[`SUNWISE_${name}`] = process.env[`SUNWISE_${name}`]
    } catch {}
  }
  return copy
}

/** Refuses an empty variable, because the client would otherwise use another login, or none. */
function variableOf(environment: Environment, name: string): string | undefined {
  const value = environment[name]
  if (value?.trim() === '') throw refusal(`${name} is empty; give it a value, or leave it out`)
  return value && withoutLineEnd(value)
}

/** The error leaves out the path, which may be a secret that was given in the wrong place. */
function textIn(path: string | undefined, what: string, format?: typeof pemText): string | undefined {
  if (path === undefined) return undefined
  try {
    return withoutLineEnd(readTextSync(path, { name: `the ${what} file`, code: 'BAD_CONFIG', ...format }))
  } catch (error) {
    if (error instanceof SunwiseError) throw error
    throw refusal(`Cannot read the ${what} file (${(error as NodeJS.ErrnoException).code}); check its path and owner`)
  }
}

function bearer(token: string): string {
  if (/^(?!["'])[\x21-\x7e]+$/.test(token)) return `Bearer ${token}`
  throw refusal('The token is empty, or has spaces, quotes or special characters; copy it again')
}

function basic(user: string, password: string | undefined): string {
  if (user === '' || user.includes(':')) throw refusal('The user name is empty or has a colon; give only the name')
  if (password === undefined) throw refusal('The user has no password; set SUNWISE_PASSWORD, or give a password file')
  return `Basic ${Buffer.from(`${user}:${password}`).toString('base64')}`
}

/** Decodes a part of a URL. A percent sign that starts no escape stands for itself. */
function decoded(text: string): string {
  try {
    return decodeURIComponent(text)
  } catch {
    return text
  }
}

/**
 * Returns the `Authorization` header for the server at `url`, or undefined without credentials.
 *
 * @throws SunwiseError `BAD_CONFIG`
 */
export function authorizationOf(url: URL, given: Credentials, environment: Environment): string | undefined {
  for (const name of ['token', 'tokenFile', 'user', 'password', 'passwordFile'] as const) {
    if (given[name] !== undefined && typeof given[name] !== 'string') throw refusal(`${name} must be a string`)
  }
  const variable = (name: string): string | undefined => variableOf(environment, name)
  const hasUserInUrl = url.username !== '' || url.password !== ''
  const identities = [given.token, given.tokenFile, given.user, hasUserInUrl || undefined]
  if (identities.filter((identity) => identity !== undefined).length > 1) {
    throw refusal('Several credentials were given; use one of a token, a token file, a user, or a user in the URL')
  }
  const token = given.token ?? textIn(given.tokenFile, 'token')
  if (token !== undefined) return bearer(token.trim())
  const givenPassword = decoded(url.password) || (given.password ?? textIn(given.passwordFile, 'password'))
  const password = (): string | undefined =>
    givenPassword ?? variable('SUNWISE_PASSWORD') ?? textIn(variable('SUNWISE_PASSWORD_FILE'), 'password')
  const user = hasUserInUrl ? decoded(url.username) : given.user
  if (user !== undefined) return basic(user, password())
  // With `token: tenant.token`, a tenant without a token must not get the login of the process.
  const inherit = (authorization: string): string => {
    const missing = ['token', 'tokenFile', 'user'].find((name) => name in given)
    if (missing === undefined) return authorization
    throw refusal(`The option '${missing}' is undefined; leave it out to use the login of the environment`)
  }
  if (givenPassword === undefined) {
    const inherited = variable('SUNWISE_TOKEN') ?? textIn(variable('SUNWISE_TOKEN_FILE'), 'token')
    if (inherited !== undefined) return inherit(bearer(inherited.trim()))
  }
  const inheritedUser = variable('SUNWISE_USER')
  if (inheritedUser === undefined) {
    if (givenPassword === undefined) return undefined
    throw refusal('A password was given without a user; give the name of the user too')
  }
  // Dockerfiles use SUNWISE_USER for the account of the process, so it counts only with a password.
  const found = password()
  return found === undefined ? undefined : inherit(basic(inheritedUser, found))
}

/** Returns whether secrets may cross the network in clear. @throws SunwiseError `BAD_CONFIG` */
export function isInsecure({ insecure }: Credentials, environment: Environment): boolean {
  if (insecure !== undefined && typeof insecure !== 'boolean') throw refusal('insecure must be true or false')
  return insecure ?? /^(true|1)$/i.test(variableOf(environment, 'SUNWISE_INSECURE') ?? '')
}

/** @throws SunwiseError `BAD_CONFIG` if a secret that is sent to `url` would cross the network in clear */
export function checkEncrypted(url: URL): void {
  if (url.protocol === 'https:' || isLocalDestination(url.hostname)) return
  const advice = 'Use https://. If you trust the network, set the option insecure, --insecure or SUNWISE_INSECURE=true'
  throw refusal(`Cannot send credentials to ${url.origin}: they would cross the network in clear. ${advice}`)
}

/**
 * Returns the authority for the server at `url` as PEM, or undefined if none applies.
 *
 * @throws SunwiseError `BAD_CONFIG`
 */
export function authorityOf(url: URL, given: Credentials, environment: Environment): string | undefined {
  if (url.protocol !== 'https:') {
    if (given.ca === undefined) return undefined
    throw refusal(`A certificate authority was given, but ${url.origin} does not use TLS; write https://${url.host}`)
  }
  const ca = given.ca ?? variableOf(environment, 'SUNWISE_CA')
  if (ca === undefined) return undefined
  let pem = ArrayBuffer.isView(ca) ? decodeFile(ca, { ...pemText, name: 'the authority' }) : String(ca)
  if (typeof ca === 'string' && !ca.includes(pemStart)) pem = textIn(ca, 'certificate authority', pemText)!
  if (pem.includes(`${pemStart}CERTIFICATE`)) return pem
  throw refusal('The certificate authority holds no certificate; give the PEM file of the authority, such as ca.pem')
}

/** Returns text that was meant as URLs, without the parts that may hold a secret. */
export function withoutSecrets(text: string): string {
  return text.replace(/^(\w+:\/\/)?.*@/s, '$1***@').replace(/([?#]).+/s, '$1***')
}
