/**
 * Hashes and checks passwords with scrypt. A stored hash is a PHC string, which names its
 * parameters, so that they can rise without a change of the format:
 *
 *     $scrypt$ln=15,r=8,p=1$SALT$KEY      N = 2^ln; SALT (16 bytes) and KEY (32 bytes) in base64
 *
 * A node stores it with `$SECRET` appended, 32 random bytes that sign the user's sessions
 * (sessions.ts). Backups leave the secret out, so that their readers cannot forge a session.
 *
 * scrypt runs in libuv's thread pool, which also syncs the log and reads tables. So all threads of
 * a node share one lock, and hashes never occupy more than one thread of that pool.
 */
import { randomBytes, scrypt, timingSafeEqual } from 'node:crypto'
import { setTimeout as delay } from 'node:timers/promises'
import { SunwiseError } from '../../base/errors.ts'
import { ConnectionLimits } from '../../config.ts'

/** Maximum memory of one scrypt call, whatever the parameters of the stored hash are. */
const passwordHashBytesMax = 160 * 1024 * 1024
/** Maximum number of new passwords that wait to be hashed on a thread. Further ones get OVERLOADED. */
export const passwordHashesWaitingMax = 16

type Cost = { readonly ln: number; readonly r: number; readonly p: number }

/** The cost of new hashes: 32 MiB, and about a tenth of a second. */
const currentCost: Cost = { ln: 15, r: 8, p: 1 }
const saltBytes = 16
const keyBytes = 32
const hashPattern = /^\$scrypt\$ln=(\d\d?),r=(\d\d?),p=(\d)\$([A-Za-z0-9+/]{22})\$([A-Za-z0-9+/]{43})$/

const lockPollMs = 4
/** The lock expires, because its holder may be a thread that has crashed. */
const lockLeaseNs = 10_000_000_000n

/**
 * When the current lease of the lock ends, in `process.hrtime`, or 0 if the lock is free. The lock
 * is global, like libuv's thread pool.
 */
let lock: BigInt64Array = new BigInt64Array(1)
let releasedAtMs = Number.NEGATIVE_INFINITY
/** New passwords are hashed one after another, so that only one of them competes with logins for the lock. */
let lastNewHash: Promise<unknown> = Promise.resolve()
let newHashes = 0

/** Makes this thread use a lock in shared memory. All threads of a node pass the same memory. */
export function shareHashLock(shared: BigInt64Array): void {
  lock = shared
}

/** Runs `work` while no other hash runs. */
export async function withHashLock<T>(work: () => Promise<T>): Promise<T> {
  const word = lock
  // Other threads poll for the lock. Without this delay, a thread with many attempts would take it
  // again before they see it free, and their logins would starve.
  if (performance.now() - releasedAtMs < 2 * lockPollMs) await delay(2 * lockPollMs)
  let lease = tryLock(word)
  for (; lease === undefined; lease = tryLock(word)) await delay(lockPollMs)
  try {
    return await work()
  } finally {
    // If the lease has expired, another thread may hold the lock now. Do not release its lease.
    Atomics.compareExchange(word, 0, lease, 0n)
    releasedAtMs = performance.now()
  }
}

function tryLock(word: BigInt64Array): bigint | undefined {
  const now = process.hrtime.bigint()
  const held = Atomics.load(word, 0)
  const lease = now + lockLeaseNs
  return held < now && Atomics.compareExchange(word, 0, held, lease) === held ? lease : undefined
}

/** Returns the hash to store for a new password. Rejects with BAD_USER or OVERLOADED. */
export async function hashPassword(password: string): Promise<string> {
  checkNewPassword(password)
  const salt = randomBytes(saltBytes)
  if (newHashes >= passwordHashesWaitingMax) {
    throw new SunwiseError('OVERLOADED', 'Too many passwords wait to be hashed; try again')
  }
  newHashes++
  const key = lastNewHash.then(() => withHashLock(() => deriveKey(password, salt, currentCost)))
  lastNewHash = Promise.allSettled([key]).then(() => newHashes--)
  return withSessionSecret(formatHash(salt, await key))
}

export const withSessionSecret = (hash: string): string => `${hash}$${base64Of(randomBytes(keyBytes))}`

export const withoutSessionSecret = (hash: string): string => hash.split('$', 5).join('$')

/** Such white space is invisible, and usually comes from a file or from the clipboard. */
export const hasOuterSpace = (password: string): boolean => password !== password.trim()

/**
 * @throws SunwiseError `BAD_USER` if the password is too short or too long, or has control characters
 *   or white space at an end
 */
export function checkNewPassword(password: string): void {
  const { passwordCharactersMin: least, passwordBytesMax: most } = ConnectionLimits
  if ([...password].length < least || Buffer.byteLength(password) > most) {
    throw new SunwiseError('BAD_USER', `A password needs at least ${least} characters and at most ${most} bytes`)
  }
  // RFC 7617 forbids control characters, and a lone surrogate has no form in UTF-8.
  if (/[\p{Cc}\p{Cs}]/u.test(password)) {
    throw new SunwiseError('BAD_USER', 'A password must be valid Unicode without control characters')
  }
  if (hasOuterSpace(password)) {
    throw new SunwiseError('BAD_USER', 'A password must not begin or end with white space. Remove it')
  }
}

/**
 * A hash that no password matches, used for unknown users. Checking it takes as long as checking a
 * real one, so the response time does not reveal whether a user exists.
 */
export const decoyHash = formatHash(Buffer.alloc(saltBytes), Buffer.alloc(keyBytes))

/** Returns whether a password has this hash. Call it inside `withHashLock`. */
export async function matchesHash(password: string, hash: string): Promise<boolean> {
  const [, ln, r, p, salt, key] = hashPattern.exec(withoutSessionSecret(hash)) ?? []
  if (salt === undefined || key === undefined) throw new Error('A stored password hash has an unknown format')
  const derived = await deriveKey(password, Buffer.from(salt, 'base64'), { ln: Number(ln), r: Number(r), p: Number(p) })
  return timingSafeEqual(derived, Buffer.from(key, 'base64'))
}

/**
 * Returns whether a hash from a backup has this format, and costs no more to check than a new one.
 * A costlier hash would hold the lock for longer at each attempt, and delay all other logins.
 */
export function isPasswordHash(hash: string): boolean {
  const [, ln, r, p] = hashPattern.exec(hash) ?? []
  const isUpTo = (text: string | undefined, most: number): boolean => Number(text) >= 1 && Number(text) <= most
  return isUpTo(ln, currentCost.ln) && isUpTo(r, currentCost.r) && isUpTo(p, currentCost.p)
}

function formatHash(salt: Buffer, key: Buffer): string {
  const { ln, r, p } = currentCost
  return `$scrypt$ln=${ln},r=${r},p=${p}$${base64Of(salt)}$${base64Of(key)}`
}

function base64Of(bytes: Buffer): string {
  return bytes.toString('base64').replaceAll('=', '')
}

function deriveKey(password: string, salt: Buffer, { ln, r, p }: Cost): Promise<Buffer> {
  const options = { N: 2 ** ln, r, p, maxmem: passwordHashBytesMax }
  return new Promise((resolve, reject) => {
    // One keyboard sends an accented letter as one code point, another as two. Normalizing makes
    // both match the same hash (RFC 8265).
    scrypt(password.normalize('NFC'), salt, keyBytes, options, (error, key) => (error ? reject(error) : resolve(key)))
  })
}
