/** This thread's copy of the users and tokens. The node thread makes the changes. */

import type { Token, User, UserAdmin, UserChange, UserChangeResult } from '../cluster/topology/users.ts'
import type { Callback, MetadataCondition, Requester } from '../model/requests.ts'
import type { AdminCalls } from './admin-calls.ts'
import type { ThreadMetadata } from './messages.ts'

type Users = Pick<ThreadMetadata, 'users' | 'tokens' | 'usersVersion'>

export class UserTable implements UserAdmin {
  version = -1
  isOpen = false
  #users = new Map<string, User>()
  #tokens = new Map<string, Token>()
  readonly #calls: AdminCalls

  constructor(initial: Users, calls: AdminCalls) {
    this.#calls = calls
    this.replace(initial)
  }

  find(name: string): User | undefined {
    return this.#users.get(name)
  }

  findToken(id: string): Token | undefined {
    return this.#tokens.get(id)
  }

  all(): readonly User[] {
    return [...this.#users.values()]
  }

  tokens(): readonly Token[] {
    return [...this.#tokens.values()]
  }

  change(
    change: UserChange,
    requester: Requester,
    done: Callback<UserChangeResult>,
    condition?: MetadataCondition,
  ): void {
    this.#calls.send({ op: 'changeUsers', change, requester, condition }, done)
  }

  replace({ users, tokens, usersVersion }: Users): void {
    if (usersVersion === this.version) return
    this.version = usersVersion
    this.isOpen = users.length === 0
    this.#users = new Map(users.map((user) => [user.name, user]))
    this.#tokens = new Map(tokens.map((token) => [token.id, token]))
  }
}
