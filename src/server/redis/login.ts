/**
 * Tracks the user of a Redis connection. A client logs in only once, so its rights are looked up
 * again whenever the users change. Otherwise a removed user would keep its access for as long as it
 * stays connected.
 *
 * `Authenticator.anonymous` is defined only while no login is required, as in a store without
 * users. It then applies to every client, and any credentials are ignored.
 */

import { isDeepStrictEqual } from 'node:util'
import { settled } from '../../os/settled.ts'
import type { Authenticator, Secret } from '../auth/authenticator.ts'
import type { Caller } from '../auth/caller.ts'

export class RedisLogin {
  readonly #authenticator: Authenticator
  readonly #remoteAddress: string | undefined
  readonly #onChange: () => void
  #caller: Caller | undefined
  /** The version of the users that `#caller` reflects. */
  #version: number

  /** `onChange` is called when `caller` finds that the user has other rights now, or none. */
  constructor(authenticator: Authenticator, remoteAddress: string | undefined, onChange: () => void) {
    this.#authenticator = authenticator
    this.#remoteAddress = remoteAddress
    this.#onChange = onChange
    this.#version = authenticator.version
    this.#caller = authenticator.anonymous
  }

  /** The user's rights at this moment. Undefined without a login, and once its credentials are revoked. */
  get caller(): Caller | undefined {
    if (this.#version === this.#authenticator.version) return this.#caller
    const before = this.#caller
    this.#version = this.#authenticator.version
    this.#caller = this.#authenticator.anonymous ?? (before && this.#authenticator.renew(before))
    if (before !== undefined && !isDeepStrictEqual(rightsOf(before), rightsOf(this.#caller))) this.#onChange()
    return this.#caller
  }

  /** Logs in. On failure, rejects with a SunwiseError and keeps the earlier login. */
  async logIn(secret: Secret): Promise<void> {
    const authenticator = this.#authenticator
    const { version, anonymous } = authenticator
    this.#caller =
      anonymous ?? (await settled<Caller>((done) => authenticator.verify(secret, this.#remoteAddress, done)))
    // This is the version from before the wait. If the users have changed during the check,
    // `caller` then looks up the rights again.
    this.#version = version
  }

  logOut(): void {
    this.#caller = this.#authenticator.anonymous
  }
}

const rightsOf = (caller: Caller | undefined): unknown => [caller?.name, caller?.role, caller?.requester.buckets]
