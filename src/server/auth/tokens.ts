/**
 * Creates and checks tokens. The prefix lets secret scanners recognise them:
 *
 *     sunwise_ID_RANDOM      ID: 16 hex digits, not secret. RANDOM: 32 bytes in base64url
 *
 * The store keeps the SHA-256 of the whole text, in hex. A fast hash is enough, because 256 random
 * bits cannot be guessed.
 */
import { createHash, randomBytes, timingSafeEqual } from 'node:crypto'

const tokenPattern = /^sunwise_([0-9a-f]{16})_[A-Za-z0-9_-]{43}$/

/** The store keeps `id` and `hash`. `secret` is shown to the user once, and never stored. */
export type NewToken = { readonly id: string; readonly hash: string; readonly secret: string }

export function createToken(): NewToken {
  const id = randomBytes(8).toString('hex')
  const secret = `sunwise_${id}_${randomBytes(32).toString('base64url')}`
  return { id, hash: digestOf(secret).toString('hex'), secret }
}

/** Returns the id in a token, or undefined if the text is not a token. */
export function tokenIdOf(secret: string): string | undefined {
  return tokenPattern.exec(secret)?.[1]
}

/** Returns whether a token has this hash. Compares in constant time, against timing attacks. */
export function matchesTokenHash(secret: string, hash: string): boolean {
  const stored = Buffer.from(hash, 'hex')
  const digest = digestOf(secret)
  return stored.length === digest.length && timingSafeEqual(stored, digest)
}

function digestOf(secret: string): Buffer {
  return createHash('sha256').update(secret).digest()
}
