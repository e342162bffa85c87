/** Authenticates requests by their `Authorization` header: `Basic` (RFC 7617) or `Bearer`. */
import { isUtf8 } from 'node:buffer'
import { SunwiseError } from '../../../base/errors.ts'
import { ConnectionLimits } from '../../../config.ts'
import type { Authenticator, Secret, VerifyCallback } from '../../auth/authenticator.ts'
import type { Caller } from '../../auth/caller.ts'
import { sessionPrefix } from '../../auth/sessions.ts'

/** Maximum size of a thread's cache of accepted Authorization headers. */
const acceptedHeadersMax = 4096
/** The cache keeps a header for at most this long. */
export const acceptedHeaderMs = 2000

/** The `WWW-Authenticate` header of a response with status 401. */
export const challenge = 'Basic realm="Sunwise", charset="UTF-8", Bearer realm="Sunwise"'

/**
 * An accepted header. `addresses` are the addresses from which its password was verified. From any
 * other address it must pass the slow, queued check again, or an attacker could test guesses at
 * full speed: a right one would succeed at once. Undefined for a token or a session, which is valid
 * from any address.
 */
type Accepted = { readonly caller: Caller; readonly addresses: Set<string | undefined> | undefined }

export class HttpCredentials {
  readonly #authenticator: Authenticator
  /**
   * Caches the headers that were accepted recently. They contain secrets, so a timer removes them
   * from memory. Any change of users clears the whole cache, because a revoked token would
   * otherwise stay valid. That is cheap: accepting a header again costs a digest, not scrypt.
   */
  readonly #accepted = new Map<string, Accepted>()
  /** Size of the cache. A password counts once for each of its addresses. */
  #entries = 0
  /** The version of the users for which the cache is valid. */
  #version = -1
  #timer: NodeJS.Timeout | undefined

  constructor(authenticator: Authenticator) {
    this.#authenticator = authenticator
  }

  /** The caller of all requests in a store that needs no login. */
  get anonymous(): Caller | undefined {
    return this.#authenticator.anonymous
  }

  /**
   * Returns the caller of a request whose credentials need no slow check, or the anonymous caller
   * in a store that needs no login. If it returns undefined, call `verify` with the same address.
   * Allocates nothing for a cached header.
   */
  known(authorization: string | undefined, remoteAddress: string | undefined): Caller | undefined {
    const authenticator = this.#authenticator
    const { anonymous, version } = authenticator
    if (anonymous !== undefined || authorization === undefined) return anonymous
    if (version !== this.#version) {
      this.#version = version
      this.#clear()
    }
    const accepted = this.#accepted.get(authorization)
    if (accepted !== undefined && (accepted.addresses?.has(remoteAddress) ?? true)) return accepted.caller
    return this.#accept(authorization, remoteAddress)
  }

  /**
   * Calls `done` once, possibly at once. Fails with UNAUTHENTICATED, whose response needs
   * `challenge`, or with TOO_MANY_LOGINS. No error repeats any part of the header.
   */
  verify(authorization: string | undefined, remoteAddress: string | undefined, done: VerifyCallback): void {
    const caller = this.known(authorization, remoteAddress)
    if (caller !== undefined) return done(undefined, caller)
    const secret = authorization === undefined ? undefined : secretOf(authorization)
    if (secret !== undefined) return this.#authenticator.verify(secret, remoteAddress, done)
    const detail =
      authorization === undefined
        ? 'The request has no credentials. Send a token, or a user name and a password'
        : 'The Authorization header is malformed. Send "Bearer TOKEN", or "Basic" with NAME:PASSWORD in base64'
    done(new SunwiseError('UNAUTHENTICATED', detail), undefined)
  }

  #accept(authorization: string, remoteAddress: string | undefined): Caller | undefined {
    const secret = secretOf(authorization)
    const caller = secret && this.#authenticator.known(secret, remoteAddress)
    if (secret === undefined || caller === undefined) return undefined
    if (this.#entries >= acceptedHeadersMax) this.#clear()
    this.#entries++
    const addresses =
      secret.type !== 'password' ? undefined : (this.#accepted.get(authorization)?.addresses ?? new Set())
    addresses?.add(remoteAddress)
    // Copy the header. It may be a V8 substring, which would keep the text of all headers in
    // memory.
    this.#accepted.set(structuredClone(authorization), { caller, addresses })
    this.#timer ??= setTimeout(() => {
      this.#timer = undefined
      this.#clear()
    }, acceptedHeaderMs).unref()
    return caller
  }

  #clear(): void {
    this.#accepted.clear()
    this.#entries = 0
  }
}

/**
 * Returns the credentials in a header, or undefined if it is malformed. It uses no regular
 * expression, because V8 keeps the input of the latest match, and a password would stay in the
 * heap.
 */
export function secretOf(authorization: string): Secret | undefined {
  if (authorization.length > ConnectionLimits.authorizationCharactersMax) return undefined
  const [scheme = '', value, more] = authorization.split(' ').filter((part) => part !== '')
  if (value === undefined || more !== undefined) return undefined
  if (scheme.toLowerCase() === 'bearer')
    return { type: value.startsWith(sessionPrefix) ? 'session' : 'token', token: value }
  if (scheme.toLowerCase() !== 'basic') return undefined
  const bytes = Buffer.from(value, 'base64')
  const colon = bytes.indexOf(':')
  // Node's decoder skips characters that are not base64, so encode the bytes again and compare.
  const isValid = colon !== -1 && isUtf8(bytes) && bytes.toString('base64').startsWith(value)
  const name = bytes.toString('utf8', 0, colon)
  const password = bytes.toString('utf8', colon + 1)
  // Erase the password, because the bytes are part of Node's long-lived buffer pool.
  bytes.fill(0)
  return isValid ? { type: 'password', name, password } : undefined
}
