/** Who a connection is. A client logs in once, so its rights must follow later changes of the users. */
import { isDeepStrictEqual } from 'node:util'
import type { Authenticator, Secret } from '../auth/authenticator.ts'
import type { Caller } from '../auth/caller.ts'
import { settled } from './data-calls.ts'

export class Login {
  caller: Caller | undefined
  readonly #authenticator: Authenticator
  readonly #remoteAddress: string | undefined
  #secret: Secret | undefined
  /** The version of the users that `caller` reflects. */
  #version: number

  constructor(authenticator: Authenticator, remoteAddress: string | undefined) {
    this.#authenticator = authenticator
    this.#remoteAddress = remoteAddress
    this.#version = authenticator.version
    this.caller = authenticator.anonymous
  }

  /** Whether `refresh` must run before the next command. */
  get isStale(): boolean {
    return this.#version !== this.#authenticator.version
  }

  /** Rejects with a SunwiseError, and then the earlier login stays. */
  async logIn(secret: Secret): Promise<void> {
    const { version } = this.#authenticator
    this.caller = await this.#verify(secret)
    // The copy does not keep the input alive that the secret arrived in.
    this.#secret = structuredClone(secret)
    this.#version = version
  }

  logOut(): void {
    this.#secret = undefined
    this.caller = this.#authenticator.anonymous
  }

  /** Looks the user up again. Returns whether its rights have changed. */
  async refresh(): Promise<boolean> {
    const before = this.caller
    try {
      if (this.#secret !== undefined) await this.logIn(this.#secret)
    } catch {
      this.#secret = undefined
    }
    if (this.#secret === undefined) {
      this.#version = this.#authenticator.version
      this.logOut()
    }
    return before !== undefined && !isDeepStrictEqual(rightsOf(before), this.caller && rightsOf(this.caller))
  }

  async #verify(secret: Secret): Promise<Caller> {
    const authenticator = this.#authenticator
    return authenticator.anonymous ?? settled<Caller>((done) => authenticator.verify(secret, this.#remoteAddress, done))
  }
}

const rightsOf = ({ name, role, requester }: Caller): unknown => [name, role, requester.buckets]
