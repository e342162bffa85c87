/** Users and tokens in memory, for tests of servers without a node. */
import assert from 'node:assert/strict'
import { anonymous } from '../../../src/cluster/topology/requester.ts'
import { errorOfRefusal } from '../../../src/cluster/topology/topology.ts'
import { noUsers, type Role, type UserAdmin, type UserChange, usersAfter } from '../../../src/cluster/topology/users.ts'
import { Authenticator, type AuthenticatorOptions, type UserLookup } from '../../../src/server/auth/authenticator.ts'
import { decoyHash } from '../../../src/server/auth/passwords.ts'
import { createToken } from '../../../src/server/auth/tokens.ts'
import { createLoginMemory } from '../../../src/server/auth/verified-passwords.ts'

export class FakeUsers implements UserAdmin {
  version = 0
  #set = noUsers

  get isOpen(): boolean {
    return this.#set.users.length === 0
  }

  find = (name: string) => this.#set.users.find((user) => user.name === name)
  findToken = (id: string) => this.#set.tokens.find((token) => token.id === id)
  all = () => this.#set.users
  tokens = () => this.#set.tokens

  change: UserAdmin['change'] = (change, _requester, done) => {
    const after = usersAfter(this.#set, change)
    if ('refused' in after) return done(errorOfRefusal(after), undefined)
    const created = after.users.length > this.#set.users.length
    this.#set = after
    this.version++
    done(undefined, { created, unconfirmed: [] })
  }

  /** Makes a change that must succeed. */
  apply(change: UserChange): void {
    this.change(change, anonymous, (error) => assert.ifError(error))
  }

  /** Adds a user without a usable password, and returns a token. The first must be an admin. */
  add(name: string, role: Role, buckets?: readonly string[]): { readonly id: string; readonly secret: string } {
    this.apply({ type: 'putUser', name, role, buckets, passwordHash: decoyHash })
    const { id, hash, secret } = createToken()
    this.apply({ type: 'createToken', token: { id, hash, user: name, description: undefined, createdAtMs: 0 } })
    return { id, secret }
  }
}

export function authenticatorOf(users: UserLookup, options: Partial<AuthenticatorOptions> = {}): Authenticator {
  const clock = { monotonicMs: () => performance.now(), epochMs: Date.now }
  const memory = createLoginMemory()
  return new Authenticator({ users, allowsOpenStore: true, memory, clock, onFailure: () => {}, ...options })
}

export function basic(name: string, password: string): string {
  return `Basic ${Buffer.from(`${name}:${password}`).toString('base64')}`
}
