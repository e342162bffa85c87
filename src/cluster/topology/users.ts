/**
 * The rules for changing users and their tokens. topology-shapes.ts declares the records. They hold
 * only hashes (server/auth/): no password and no secret of a token gets this far.
 *
 * A store that has a user always has a full admin. So it never becomes open again.
 */
import type { SunwiseError } from '../../base/errors.ts'
import { type Infer, isEqual, problemOf } from '../../base/shape.ts'
import { ClusterLimits } from '../../config.ts'
import type { Role } from '../../model/names.ts'
import type { MetadataCondition, Requester } from '../../model/requests.ts'
import { refusal, type TopologyRefusal } from './topology.ts'
import { tokenShape, userShape } from './topology-shapes.ts'

export type { Role }
export type User = Infer<typeof userShape>
export type Token = Infer<typeof tokenShape>

/** All users ordered by name, and all tokens in the order of their creation. */
export type UserSet = { readonly users: readonly User[]; readonly tokens: readonly Token[] }

export const noUsers: UserSet = { users: [], tokens: [] }

export type UserChange =
  /** Creates a user, or replaces its role and buckets. Only a new user needs `passwordHash`. */
  | {
      readonly type: 'putUser'
      readonly name: string
      readonly role: Role
      readonly buckets?: readonly string[] | undefined
      readonly passwordHash?: string | undefined
    }
  /** Also revokes the user's tokens. */
  | { readonly type: 'deleteUser'; readonly name: string }
  /** The user's tokens stay valid. */
  | { readonly type: 'setPassword'; readonly name: string; readonly passwordHash: string }
  /** `isSelfService`: a user who is not a full admin creates the token, so `ownTokensMax` applies. */
  | { readonly type: 'createToken'; readonly token: Token; readonly isSelfService?: boolean }
  | { readonly type: 'revokeToken'; readonly id: string }

export type UserChangeResult = {
  /** Whether `putUser` made a new user. */
  readonly created: boolean
  /** Names of the members that did not confirm the change. They apply it when they return. */
  readonly unconfirmed: readonly string[]
}

/** Users and tokens as a serving thread sees them. Lookups come from memory, without I/O. */
export type UserAdmin = {
  /** Incremented at each change. Code that caches a user or a token must then look it up again. */
  readonly version: number
  /** Whether there is no user, so that requests need no credentials. */
  readonly isOpen: boolean
  find(name: string): User | undefined
  findToken(id: string): Token | undefined
  all(): readonly User[]
  tokens(): readonly Token[]
  /**
   * Makes a change. `done` runs when all serving threads of every reachable member apply it. Fails
   * with BAD_USER, USER_NOT_FOUND, TOKEN_NOT_FOUND or CONFLICT. An open store refuses all changes:
   * its first admin comes from the control socket or from a file. The caller checks permissions.
   * `condition` applies to the user that `subjectOf` names.
   */
  change(
    change: UserChange,
    requester: Requester,
    done: (error: SunwiseError | undefined, result: UserChangeResult | undefined) => void,
    condition?: MetadataCondition,
  ): void
}

/** Whether a user may manage users and the cluster: an admin that is not limited to buckets. */
export function isFullAdmin({ role, buckets }: Pick<User, 'role' | 'buckets'>): boolean {
  return role === 'admin' && buckets === undefined
}

/** Returns a user as responses show it: without its hash. */
export function describeUser({ name, role, buckets }: Pick<User, 'name' | 'role' | 'buckets'>) {
  return { name, role, buckets: buckets ?? null }
}

/** Returns a token as responses show it: without its hash. */
export function describeToken({ id, user, description, createdAtMs }: Token) {
  return { id, user, description: description ?? null, createdAtMs }
}

/** Returns the name of the user that a change is about. A revocation names none, and gives an empty text. */
export function subjectOf(change: UserChange): string {
  if (change.type === 'revokeToken') return ''
  return change.type === 'createToken' ? change.token.user : change.name
}

/** Returns the users and tokens after a change. */
export function usersAfter(before: UserSet, change: UserChange): UserSet | TopologyRefusal {
  switch (change.type) {
    case 'putUser':
      return withUser(before, change)
    case 'deleteUser':
      return withoutUser(before, change.name)
    case 'setPassword': {
      const user = before.users.find(({ name }) => name === change.name)
      if (user === undefined) return unknownUser('set the password of', change.name)
      return withUser(before, { ...user, passwordHash: change.passwordHash })
    }
    case 'createToken':
      return withToken(before, change.token, change.isSelfService === true)
    case 'revokeToken':
      return withoutToken(before, change.id)
  }
}

/** Returns whether two sets have the same users and tokens. */
export function isSameUsers(a: UserSet, b: UserSet): boolean {
  const isSame = <Item>(shape: typeof userShape | typeof tokenShape, x: readonly Item[], y: readonly Item[]): boolean =>
    x === y || (x.length === y.length && x.every((item, index) => isEqual(shape, item, y[index])))
  return isSame(userShape, a.users, b.users) && isSame(tokenShape, a.tokens, b.tokens)
}

/** Returns which rules between the records a set violates. */
export function userProblems({ users, tokens }: UserSet): readonly string[] {
  const problems: string[] = []
  const names = new Set(users.map(({ name }) => name))
  if (users.some(({ name }, index) => index > 0 && users[index - 1]!.name >= name))
    problems.push('The users are out of order')
  if (users.length > 0 && !users.some(isFullAdmin)) problems.push('No user is an admin of all buckets')
  if (new Set(tokens.map(({ id }) => id)).size !== tokens.length) problems.push('Two tokens have the same id')
  if (!tokens.every(({ user }) => names.has(user))) problems.push('A token belongs to no user')
  return problems
}

function withUser(
  { users, tokens }: UserSet,
  { name, role, buckets, passwordHash }: Omit<UserChange & { type: 'putUser' }, 'type'>,
): UserSet | TopologyRefusal {
  const present = users.find((user) => user.name === name)
  const hash = passwordHash ?? present?.passwordHash
  if (hash === undefined) return refusal('BAD_USER', 'Cannot add a user without a password')
  const requested = { name, role, buckets, passwordHash: hash }
  const problem = problemOf(userShape, requested)
  if (problem !== undefined) return refusal('BAD_USER', `Invalid user ${problem}`)
  const user = { ...requested, buckets: buckets && [...new Set(buckets)].sort() }
  if (present !== undefined && isEqual(userShape, user, present))
    return refusal('NO_CHANGE', `Cannot change user "${name}": it already has this role`)
  if (present === undefined && users.length >= ClusterLimits.usersMax)
    return refusal(
      'TOO_MANY_USERS',
      `Cannot add user "${name}": the limit of ${ClusterLimits.usersMax} users is reached`,
    )
  const after = [...users.filter((other) => other !== present), user].sort((a, b) => (a.name < b.name ? -1 : 1))
  if (after.some(isFullAdmin)) return { users: after, tokens }
  return present === undefined
    ? refusal('ADMIN_NEEDED', `Cannot add user "${name}": the first user must be an admin of all buckets`)
    : lastAdmin('limit', name)
}

function withoutUser({ users, tokens }: UserSet, name: string): UserSet | TopologyRefusal {
  const after = users.filter((user) => user.name !== name)
  if (after.length === users.length) return unknownUser('remove', name)
  if (!after.some(isFullAdmin)) return lastAdmin('remove', name)
  return { users: after, tokens: tokens.filter(({ user }) => user !== name) }
}

function withToken({ users, tokens }: UserSet, requested: Token, isSelfService: boolean): UserSet | TopologyRefusal {
  const { id, user, description, createdAtMs, hash } = requested
  const token = { id, user, description, createdAtMs, hash }
  const problem = problemOf(tokenShape, token)
  if (problem !== undefined) return refusal('BAD_USER', `Invalid token ${problem}`)
  if (!users.some(({ name }) => name === user)) return unknownUser('create a token for', user)
  const present = tokens.find((other) => other.id === id)
  if (present !== undefined)
    return refusal(isEqual(tokenShape, present, token) ? 'NO_CHANGE' : 'BAD_USER', `Token ${id} already exists`)
  const owned = tokens.filter((other) => other.user === user).length
  if (isSelfService && owned >= ClusterLimits.ownTokensMax)
    return refusal('TOO_MANY_TOKENS', `Cannot create a token: you have ${owned}. Revoke one, or ask an admin`)
  if (tokens.length >= ClusterLimits.tokensMax)
    return refusal(
      'TOO_MANY_TOKENS',
      `Cannot create a token: the limit of ${ClusterLimits.tokensMax} is reached. Revoke one`,
    )
  return { users, tokens: [...tokens, token] }
}

function withoutToken({ users, tokens }: UserSet, id: string): UserSet | TopologyRefusal {
  const after = tokens.filter((token) => token.id !== id)
  if (after.length < tokens.length) return { users, tokens: after }
  // The message does not repeat the id, because a caller may have passed the secret by mistake.
  return refusal('TOKEN_UNKNOWN', 'Cannot revoke the token: no token has this id. See "sunwise token list"')
}

function unknownUser(action: string, name: string): TopologyRefusal {
  return refusal(
    'USER_UNKNOWN',
    `Cannot ${action} user "${name.slice(0, ClusterLimits.userNameBytesMax)}": it does not exist`,
  )
}

function lastAdmin(action: string, name: string): TopologyRefusal {
  return refusal(
    'ADMIN_NEEDED',
    `Cannot ${action} user "${name}": it is the last admin of all buckets. Add another one first`,
  )
}
