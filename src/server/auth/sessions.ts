/**
 * Creates and checks sessions: credentials that expire, so that a browser need not keep a password
 * or a token. No node stores them, so a login needs no majority.
 *
 *     sunwise_session.NAME.TOKEN_ID.EXPIRES.SIGNATURE     NAME and SIGNATURE in base64url
 *
 * The signature is an HMAC whose key is the user's stored hash (passwords.ts). So every node
 * accepts the session, also after a restart, and a new password ends it.
 */
import { createHmac, timingSafeEqual } from 'node:crypto'

export const sessionPrefix = 'sunwise_session.'

export type SessionClaims = {
  readonly name: string
  /** The token with which the user has logged in. Undefined after a login with the password. */
  readonly tokenId: string | undefined
  readonly expiresAtMs: number
}

export function signSession({ name, tokenId = '', expiresAtMs }: SessionClaims, passwordHash: string): string {
  const signed = `${sessionPrefix}${Buffer.from(name).toString('base64url')}.${tokenId}.${expiresAtMs}`
  return `${signed}.${createHmac('sha256', passwordHash).update(signed).digest('base64url')}`
}

/** Returns the claims of a session if its signature is right. Does not check its expiry. */
export function verifySession(session: string, passwordHashOf: (name: string) => string): SessionClaims | undefined {
  const [, encodedName = '', tokenId, expires] = session.split('.')
  const name = Buffer.from(encodedName, 'base64url').toString()
  const claims = { name, tokenId: tokenId || undefined, expiresAtMs: Number(expires) }
  const [given, expected] = [Buffer.from(session), Buffer.from(signSession(claims, passwordHashOf(name)))]
  return given.length === expected.length && timingSafeEqual(given, expected) ? claims : undefined
}
