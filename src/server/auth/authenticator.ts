/**
 * Turns credentials into a `Caller`, for one serving thread and any protocol.
 *
 * `known` is the quick check. It accepts tokens, sessions, and passwords that were already verified
 * for the same source, which is the client's address (login-queue.ts). `verify` sends all other
 * passwords through a queue to scrypt. If `known` accepted a verified password from any source, an
 * attacker could test guesses without waiting in that queue: a right guess would succeed at once.
 *
 * Both look up the user at each call, so a change of users needs no invalidation here.
 */
import { SunwiseError } from '../../base/errors.ts'
import type { UserAdmin } from '../../cluster/topology/users.ts'
import { ConnectionLimits } from '../../config.ts'
import { Caller } from './caller.ts'
import { LoginQueue, type QueuedLogin, sourceOf } from './login-queue.ts'
import { decoyHash, hasOuterSpace, matchesHash, shareHashLock, withHashLock } from './passwords.ts'
import { signSession, verifySession } from './sessions.ts'
import { createToken, matchesTokenHash, tokenIdOf } from './tokens.ts'
import { VerifiedPasswords } from './verified-passwords.ts'

/**
 * Limits the requests of one thread that wait for password checks. Beyond it, a request that would
 * join a pending check gets 429 TOO_MANY_LOGINS. It also limits the refusals that wait for their
 * delay. Further refusals are sent at once, so that a flood cannot accumulate timers.
 */
export const loginRequestsMax = 1024

export type UserLookup = Pick<UserAdmin, 'version' | 'isOpen' | 'find' | 'findToken'>

type Password = { readonly type: 'password'; readonly name: string; readonly password: string }
/** Only HTTP accepts sessions, because a Redis connection would stay logged in after the expiry. */
export type Secret = Password | { readonly type: 'token' | 'session'; readonly token: string }

export type VerifyCallback = (error: SunwiseError | undefined, caller: Caller | undefined) => void

export type AuthenticatorOptions = {
  readonly users: UserLookup
  /** Whether a store without users serves everybody: the listener is on loopback, or `--insecure`. */
  readonly allowsOpenStore: boolean
  /**
   * The caller of all requests, if reaching the listener already proves who the client is. That is
   * so for the socket in the data directory.
   */
  readonly soleCaller?: Caller | undefined
  /** From `createLoginMemory`. All threads of a node share it. */
  readonly memory: SharedArrayBuffer
  readonly clock: { monotonicMs(): number; epochMs(): number }
  /** Called for each request with wrong credentials. */
  readonly onFailure: () => void
}

/** One password from one source, and all requests that wait for its check. */
type Attempt = QueuedLogin & {
  readonly secret: Password
  /** The user's hash when the attempt arrived. */
  readonly hash: string
  readonly waiters: VerifyCallback[]
}

export const outerSpaceHint = 'The password that was sent begins or ends with white space'

const refusals = {
  token: 'The token is wrong or was revoked. Use a valid one',
  session: 'The session has expired, or its password or token is no longer valid. Log in again',
}

export class Authenticator {
  readonly #options: AuthenticatorOptions
  readonly #users: UserLookup
  readonly #verified: VerifiedPasswords
  readonly #queue: LoginQueue<Attempt>
  /** Attempts that wait or are being checked, by id. */
  readonly #attempts = new Map<string, Attempt>()
  /** Requests that wait for a check. */
  #waiting = 0
  /** Refusals that wait for the end of their delay. */
  #delayed = 0
  #isChecking = false

  constructor(options: AuthenticatorOptions) {
    this.#users = options.users
    this.#options = options
    this.#verified = new VerifiedPasswords(options.memory)
    this.#queue = new LoginQueue(() => options.clock.monotonicMs())
    shareHashLock(this.#verified.hashLock)
  }

  /** A number that changes whenever the users do. A `Caller` may be reused only while it stays the same. */
  get version(): number {
    return this.#users.version
  }

  /** The caller of all requests if no login is required. Any credentials are then ignored. */
  get anonymous(): Caller | undefined {
    const { soleCaller, allowsOpenStore } = this.#options
    return soleCaller ?? (allowsOpenStore && this.#users.isOpen ? Caller.anonymous : undefined)
  }

  /**
   * Returns an authenticator for the warm-up, in which a server sends itself requests so that V8
   * compiles its code. It accepts only a new token, for one bucket.
   */
  withSoleToken(bucketName: string): { readonly authenticator: Authenticator; readonly token: string } {
    const { id, hash, secret } = createToken()
    const user = { name: id, role: 'write', buckets: [bucketName], passwordHash: decoyHash } as const
    const token = { id, hash, user: id, description: undefined, createdAtMs: 0 }
    const users: UserLookup = {
      version: 0,
      isOpen: false,
      find: (name) => (name === id ? user : undefined),
      findToken: (other) => (other === id ? token : undefined),
    }
    return { authenticator: new Authenticator({ ...this.#options, users }), token: secret }
  }

  /** Returns the caller if no scrypt is needed. Otherwise the request must go to `verify`. */
  known(secret: Secret, remoteAddress: string | undefined): Caller | undefined {
    if (secret.type !== 'password') {
      if (secret.type === 'session') return this.#callerOfSession(secret.token)
      const token = this.#users.findToken(tokenIdOf(secret.token) ?? '')
      return token !== undefined && matchesTokenHash(secret.token, token.hash) ? this.#ownerOf(token.id) : undefined
    }
    const user = this.#users.find(secret.name)
    // An unknown user takes the same steps with `decoyHash`, here and in `verify`. Otherwise the
    // response time would tell an attacker which user names exist.
    const proof = this.#fingerprintOf(secret, user?.passwordHash ?? decoyHash, sourceOf(remoteAddress))
    return this.#verified.has(proof) && user !== undefined ? new Caller(user) : undefined
  }

  /** Returns a session with the caller's rights, or undefined if the caller is not a stored user. */
  createSession(caller: Caller): { readonly session: string; readonly expiresAtMs: number } | undefined {
    const { name, tokenId } = caller.requester
    const user = this.#users.find(name)
    const expiresAtMs = Math.floor(this.#options.clock.epochMs()) + ConnectionLimits.sessionMs
    return user && { session: signSession({ name, tokenId, expiresAtMs }, user.passwordHash), expiresAtMs }
  }

  #callerOfSession(session: string): Caller | undefined {
    // An unknown user's session is checked with `decoyHash`, so that it takes the same time. That
    // hash is no secret and anyone can sign with it, so the user must exist too.
    const claims = verifySession(session, (name) => this.#users.find(name)?.passwordHash ?? decoyHash)
    const user = claims && this.#users.find(claims.name)
    if (claims === undefined || user === undefined) return undefined
    if (claims.expiresAtMs <= this.#options.clock.epochMs()) return undefined
    if (claims.tokenId === undefined) return new Caller(user)
    // A session that was created with a token ends when that token is revoked.
    const owner = this.#ownerOf(claims.tokenId)
    return owner?.name === user.name ? owner : undefined
  }

  /** Returns the present rights of an earlier caller. Undefined if its token or password is no longer valid. */
  renew({ requester: { name, tokenId, passwordHash } }: Caller): Caller | undefined {
    if (tokenId !== undefined) return this.#ownerOf(tokenId)
    const user = this.#users.find(name)
    return user !== undefined && user.passwordHash === passwordHash ? new Caller(user) : undefined
  }

  #ownerOf(tokenId: string): Caller | undefined {
    const token = this.#users.findToken(tokenId)
    const owner = token && this.#users.find(token.user)
    return owner && new Caller({ name: owner.name, role: owner.role, buckets: owner.buckets, tokenId })
  }

  /**
   * Calls `done` once, possibly at once. Fails after a delay with UNAUTHENTICATED, or with
   * TOO_MANY_LOGINS if the password was not checked.
   */
  verify(secret: Secret, remoteAddress: string | undefined, done: VerifyCallback): void {
    const caller = this.known(secret, remoteAddress)
    if (caller !== undefined) return done(undefined, caller)
    const source = sourceOf(remoteAddress)
    if (secret.type !== 'password') {
      // `known` has already checked a token or session completely, so this one is wrong. The
      // failure counts against its source like a wrong password, but has no user name.
      const id = this.#verified.fingerprintOf(secret.token).toString('base64')
      const error = new SunwiseError('UNAUTHENTICATED', refusals[secret.type])
      this.#options.onFailure()
      return this.#refuse(done, error, this.#queue.fail({ id, source, nameId: '' }))
    }
    const hash = this.#users.find(secret.name)?.passwordHash ?? decoyHash
    const id = this.#fingerprintOf(secret, hash, source).toString('base64')
    const same = this.#attempts.get(id)
    // This limit applies only to requests that join an existing attempt. If it applied to all, an
    // attacker could reach it with copies of one guess and lock every other user out. The queue
    // limits the number of new attempts.
    if (same !== undefined && this.#waiting >= loginRequestsMax) return this.#refuseUnchecked(source, done)
    this.#waiting++
    if (same !== undefined) return void same.waiters.push(done)
    const nameId = this.#verified.fingerprintOf(secret.name).toString('base64')
    const attempt: Attempt = { id, source, nameId, secret, hash, waiters: [done] }
    // This source has just failed with the same password, so scrypt need not run again.
    if (this.#queue.isRepeatedFailure(attempt)) return this.#reject(attempt)
    this.#attempts.set(id, attempt)
    const dropped = this.#queue.add(attempt)
    if (dropped !== undefined) this.#drop(dropped)
    if (!this.#isChecking) void this.#checkAll()
  }

  async #checkAll(): Promise<void> {
    this.#isChecking = true
    // Choose the attempt only once the lock is held, because one with a higher priority may arrive
    // during the wait.
    while (this.#queue.length > 0) await withHashLock(() => this.#checkNext())
    this.#isChecking = false
  }

  async #checkNext(): Promise<void> {
    const queue = this.#queue
    for (let late = queue.takeExpired(); late !== undefined; late = queue.takeExpired()) this.#drop(late)
    const attempt = queue.takeFirst()
    if (attempt === undefined) return
    const { secret, hash, source } = attempt
    // The password may already be verified for another source or thread, which saves the hash.
    const proof = this.#fingerprintOf(secret, hash)
    try {
      if (!this.#verified.has(proof) && !(await matchesHash(secret.password, hash))) return this.#reject(attempt)
    } catch (cause) {
      const error = new SunwiseError('INTERNAL', 'The password could not be checked', { cause, outcome: 'none' })
      return this.#finish(attempt, (done) => this.#refuse(done, error, 0))
    }
    this.#verified.add(proof)
    this.#verified.add(this.#fingerprintOf(secret, hash, source))
    // The password may have been changed during the check, so each request is verified again.
    // `setImmediate` does that outside the lock, where an exception of `done` cannot stop the
    // queue.
    this.#finish(attempt, (done) => setImmediate(() => this.verify(secret, source, done)))
  }

  #reject(attempt: Attempt): void {
    const delayMs = this.#queue.fail(attempt)
    const advice = hasOuterSpace(attempt.secret.password) ? outerSpaceHint : 'Check both'
    const error = new SunwiseError('UNAUTHENTICATED', `The user name or the password is wrong. ${advice}`)
    this.#finish(attempt, (done) => {
      this.#options.onFailure()
      this.#refuse(done, error, delayMs)
    })
  }

  #drop(attempt: Attempt): void {
    this.#finish(attempt, (done) => this.#refuseUnchecked(attempt.source, done))
  }

  #finish({ id, waiters }: Attempt, respond: (done: VerifyCallback) => void): void {
    this.#attempts.delete(id)
    this.#waiting -= waiters.length
    for (const done of waiters) respond(done)
  }

  #refuseUnchecked(source: string, done: VerifyCallback): void {
    const error = new SunwiseError('TOO_MANY_LOGINS', 'Too many passwords wait for a check. Try again, or use a token')
    this.#refuse(done, error, this.#queue.delayMsOf(source))
  }

  #refuse(done: VerifyCallback, error: SunwiseError, delayMs: number): void {
    if (this.#delayed >= loginRequestsMax) return void setImmediate(done, error, undefined)
    this.#delayed++
    setTimeout(() => {
      this.#delayed--
      done(error, undefined)
    }, delayMs)
  }

  #fingerprintOf({ name, password }: Password, hash: string, ...source: [] | [string]): Buffer {
    return this.#verified.fingerprintOf(name, password, hash, ...source)
  }
}
