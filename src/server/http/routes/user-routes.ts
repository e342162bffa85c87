/**
 * The routes that manage users, tokens and sessions. An admin of all buckets may manage every user.
 * Other users may manage only their own password and tokens. Only the backup routes return hashes,
 * and only the response that creates a token contains its secret.
 */
import { type ErrorCode, SunwiseError } from '../../../base/errors.ts'
import { flag, integer, listOf, named, objectOf, orNull, text } from '../../../base/json-schema.ts'
import {
  confirmation,
  type TokenJson,
  tokenMembers,
  type UserJson,
  userETag,
  userMembers,
  userSchema,
} from '../../../cluster/metadata-documents.ts'
import {
  describeToken,
  describeUser,
  type Token,
  type UserChange,
  type UserChangeResult,
} from '../../../cluster/topology/users.ts'
import { ConnectionLimits } from '../../../config.ts'
import type { Role } from '../../../model/names.ts'
import { Caller } from '../../auth/caller.ts'
import { hashPassword, isPasswordHash, withoutSessionSecret, withSessionSecret } from '../../auth/passwords.ts'
import { createToken } from '../../auth/tokens.ts'
import { etagOfUser } from '../../metadata-conditions.ts'
import { secretOf } from '../parsing/credentials.ts'
import { metadataConditionOf } from '../parsing/request-fields.ts'
import { authorize, forbidden, withCaller } from '../requests/access.ts'
import { bodySchema, ignored } from '../requests/json-body.ts'
import type { NodeHttpRequest } from '../requests/node-request.ts'
import { jsonResponse, type Route, responding, respondWith } from '../route.ts'

const errors: readonly ErrorCode[] = ['BAD_USER', 'CONFLICT', 'NOT_READY', 'OVERLOADED', 'QUORUM_NOT_MET', 'TIMEOUT']

const password = {
  ...text,
  writeOnly: true,
  description: `a text of at least ${ConnectionLimits.passwordCharactersMin} characters`,
}
const changed = named('UsersChanged', objectOf(confirmation))
const changedUser = named('ChangedUser', objectOf({ ...userMembers, ...confirmation }))

const usersOf = (request: NodeHttpRequest) => request.httpContext.services.users

/** Makes a change under the request's condition, and responds with `document` and the members that have not applied it. */
function change(request: NodeHttpRequest, change: UserChange, document: object = {}): void {
  const respond = ({ created, unconfirmed }: UserChangeResult): void => {
    const status = created || change.type === 'createToken' ? 201 : 200
    request.respondJson(status, [], JSON.stringify({ ...document, unconfirmed }))
  }
  usersOf(request).change(change, request.requester, responding(request, respond), metadataConditionOf(request.fields))
}

const credentialTypeOf = (request: NodeHttpRequest) => secretOf(request.fields.authorization ?? '')?.type

/**
 * Checks that the caller may give a user a new password or token. A caller who is not an admin must
 * have sent its password. Otherwise the thief of a token could create new credentials, which would
 * stay valid after that token is revoked.
 * @throws SunwiseError `FORBIDDEN`
 */
function checkMayIssue(request: NodeHttpRequest, caller: Caller, user: string): void {
  if (caller.may('admin')) return
  if (caller.name !== user) throw forbidden(caller, 'admin', undefined)
  if (credentialTypeOf(request) === 'password') return
  const detail = 'Only the token of an admin can set a password or create a token. Log in with your password'
  throw new SunwiseError('FORBIDDEN', detail)
}

/**
 * Calls `use` with the hash of a password. `use` must check access again, because the caller may
 * have lost its rights while the password waited to be hashed.
 */
function withHash(request: NodeHttpRequest, password: string, use: (passwordHash: string) => void): void {
  hashPassword(password)
    .then(use)
    .catch((thrown) => request.crash(thrown))
}

const getMe: Route = {
  operationId: 'getMe',
  method: 'GET',
  path: '/v1/me',
  access: 'monitor',
  summary: 'Returns your own user and role',
  responses: {
    200: jsonResponse(
      'The user of the credentials',
      objectOf({
        ...userMembers,
        etag: orNull(userETag),
        isOpen: { ...flag, description: 'The store has no users, so every caller is an admin' },
      }),
    ),
  },
  handle: (request) =>
    withCaller(request, (caller) => {
      const user = usersOf(request).find(caller.name)
      const etag = user === undefined ? null : etagOfUser(user)
      respondWith(request, { ...describeUser(caller.requester), etag, isOpen: caller === Caller.anonymous })
    }),
}

const postSession: Route = {
  operationId: 'createSession',
  method: 'POST',
  path: '/v1/sessions',
  access: 'monitor',
  summary: 'Exchanges your password or token for a session, which expires',
  responses: {
    201: jsonResponse('Created. Send it as `Bearer SESSION`', objectOf({ session: text, expiresAtMs: integer })),
  },
  errors: ['USER_NOT_FOUND'],
  handle: (request) =>
    withCaller(request, (caller) => {
      // If a session could create another one, a stolen session would never have to expire.
      if (credentialTypeOf(request) === 'session')
        throw new SunwiseError('FORBIDDEN', 'A session cannot be extended. Log in with your password or token')
      const created = request.httpContext.services.authenticator.createSession(caller)
      if (created === undefined)
        throw new SunwiseError('USER_NOT_FOUND', 'Cannot create a session: requests need no login here')
      request.respondJson(201, ['Cache-Control', 'no-store'], JSON.stringify(created))
    }),
}

const listUsers: Route = {
  operationId: 'listUsers',
  method: 'GET',
  path: '/v1/users',
  access: 'admin',
  summary: 'Lists users and their roles',
  responses: { 200: jsonResponse('All users', objectOf({ users: listOf(userSchema) })) },
  handle: (request) =>
    respondWith(request, {
      users: usersOf(request)
        .all()
        .map((user): UserJson => ({ ...describeUser(user), etag: etagOfUser(user) })),
    }),
}

const putUser: Route<{
  readonly role: Role
  readonly buckets?: string[] | null
  readonly password?: string
  readonly etag?: string
}> = {
  operationId: 'putUser',
  method: 'PUT',
  path: '/v1/users/{name}',
  access: 'admin',
  summary: 'Creates a user, or replaces its role and buckets. Only a new user needs a password',
  headers: ['If-Match', 'If-None-Match'],
  body: bodySchema({ role: userMembers.role, buckets: userMembers.buckets, password, ...ignored({ etag: userETag }) }, [
    'role',
  ]),
  responses: { 200: jsonResponse('Changed', changedUser), 201: jsonResponse('Created', changedUser) },
  errors: [...errors, 'PRECONDITION_FAILED'],
  handle(request, { params: { name }, body }) {
    const limit = usersOf(request).find(name)?.buckets
    const mustBeNew = metadataConditionOf(request.fields)?.ifNoneMatch !== undefined
    if (limit !== undefined && body.buckets === undefined && !mustBeNew) {
      const advice = `Send "buckets":${JSON.stringify(limit)} to keep that, or "buckets":null to allow all buckets`
      throw new SunwiseError('BAD_USER', `The user ${name} is limited to some buckets. ${advice}`)
    }
    const user = { name, role: body.role, buckets: body.buckets ? [...new Set(body.buckets)].sort() : undefined }
    // Check access again, because the caller may have lost its role while the password was hashed.
    const put = (passwordHash?: string): void =>
      authorize(request, 'admin', undefined, () =>
        change(request, { type: 'putUser', ...user, passwordHash }, describeUser(user)),
      )
    if (body.password === undefined) put()
    else withHash(request, body.password, put)
  },
}

const deleteUser: Route = {
  operationId: 'deleteUser',
  method: 'DELETE',
  path: '/v1/users/{name}',
  access: 'admin',
  summary: 'Removes a user and revokes its tokens',
  headers: ['If-Match'],
  responses: { 200: jsonResponse('Removed', changed) },
  errors: [...errors, 'PRECONDITION_FAILED', 'USER_NOT_FOUND'],
  handle: (request, { params: { name } }) => change(request, { type: 'deleteUser', name }),
}

const setPassword: Route<{ readonly password: string }> = {
  operationId: 'setPassword',
  method: 'PUT',
  path: '/v1/users/{name}/password',
  access: 'monitor',
  summary: 'Sets your own password. An admin sets that of any user',
  headers: ['If-Match'],
  body: bodySchema({ password }, ['password']),
  responses: { 200: jsonResponse('Set', changed) },
  errors: [...errors, 'PRECONDITION_FAILED', 'USER_NOT_FOUND'],
  handle(request, { params: { name }, body }) {
    const ifAllowed = (act: () => void): void =>
      withCaller(request, (caller) => {
        checkMayIssue(request, caller, name)
        act()
      })
    const set = (passwordHash: string): void =>
      ifAllowed(() => change(request, { type: 'setPassword', name, passwordHash }))
    // Check before hashing too, so that a forbidden request cannot occupy the queue of hashes.
    ifAllowed(() => withHash(request, body.password, set))
  },
}

const listTokens: Route = {
  operationId: 'listTokens',
  method: 'GET',
  path: '/v1/tokens',
  access: 'monitor',
  summary: 'Lists your own tokens. An admin gets those of all users',
  responses: {
    200: jsonResponse('The tokens, without their secrets', objectOf({ tokens: listOf(objectOf(tokenMembers)) })),
  },
  handle: (request) =>
    withCaller(request, (caller) => {
      const tokens = usersOf(request)
        .tokens()
        .filter(({ user }) => caller.may('admin') || user === caller.name)
      respondWith(request, { tokens: tokens.map<TokenJson>(describeToken) })
    }),
}

const postToken: Route<{ readonly user?: string; readonly description?: string }> = {
  operationId: 'createToken',
  method: 'POST',
  path: '/v1/tokens',
  access: 'monitor',
  summary: 'Creates a token for yourself. An admin creates one for any user. If-Match applies to that user',
  headers: ['If-Match'],
  body: bodySchema({
    user: { ...text, description: 'the name of a user' },
    description: { ...text, description: 'a text that says what the token is for' },
  }),
  responses: {
    201: jsonResponse(
      'Created. No other response has the secret',
      objectOf({ ...tokenMembers, token: text, ...confirmation }),
    ),
  },
  errors: [...errors, 'PRECONDITION_FAILED', 'USER_NOT_FOUND'],
  handle: (request, { body }) =>
    withCaller(request, (caller) => {
      const { clock } = request.httpContext
      const { user = caller.name, description } = body
      checkMayIssue(request, caller, user)
      const { id, hash, secret } = createToken()
      const token = { id, user, description, createdAtMs: Math.floor(clock.epochMs()), hash }
      // A user who is not an admin may have only `ownTokensMax` tokens, so that it cannot use up
      // the store's limit on tokens.
      const isSelfService = !caller.may('admin')
      change(request, { type: 'createToken', token, isSelfService }, { ...describeToken(token), token: secret })
    }),
}

const revokeToken: Route = {
  operationId: 'revokeToken',
  method: 'DELETE',
  path: '/v1/tokens/{id}',
  access: 'monitor',
  summary: 'Revokes one of your own tokens. An admin revokes any token',
  responses: { 200: jsonResponse('Revoked', changed) },
  errors: [...errors, 'TOKEN_NOT_FOUND'],
  handle: (request, { params: { id } }) =>
    withCaller(request, (caller) => {
      // An unknown id is forbidden too, so a user who is not an admin cannot learn which tokens exist.
      const isAllowed = caller.may('admin') || usersOf(request).findToken(id)?.user === caller.name
      if (!isAllowed) throw forbidden(caller, 'admin', undefined)
      change(request, { type: 'revokeToken', id })
    }),
}

const passwordHash = { ...text, description: 'the hash of a password, as in a backup' }
const tokenHash = { ...text, pattern: '^[0-9a-f]{64}$', description: 'the hash of a token, as in a backup' }

const backUpUsers: Route = {
  operationId: 'backUpUsers',
  method: 'GET',
  path: '/v1/backup/users',
  access: 'admin',
  summary: 'Returns all users and tokens with their hashes',
  responses: {
    200: jsonResponse(
      'Keep this secret: passwords can be guessed against their hashes',
      objectOf({
        users: listOf(objectOf({ ...userMembers, passwordHash })),
        tokens: listOf(objectOf({ ...tokenMembers, hash: tokenHash })),
      }),
    ),
  },
  handle(request) {
    const users = usersOf(request)
      .all()
      // A stored hash ends with the secret that signs the user's sessions. With that secret, a
      // reader of the backup could forge a session.
      .map((user) => ({ ...describeUser(user), passwordHash: withoutSessionSecret(user.passwordHash) }))
    const tokens = usersOf(request)
      .tokens()
      .map((token) => ({ ...describeToken(token), hash: token.hash }))
    request.respondJson(200, ['Cache-Control', 'no-store'], JSON.stringify({ users, tokens }))
  },
}

const restoreUser: Route<{ readonly role: Role; readonly buckets?: string[] | null; readonly passwordHash: string }> = {
  operationId: 'restoreUser',
  method: 'PUT',
  path: '/v1/backup/users/{name}',
  access: 'admin',
  summary: 'Creates or replaces a user with the hash of its password',
  body: bodySchema({ role: userMembers.role, buckets: userMembers.buckets, passwordHash }, ['role', 'passwordHash']),
  responses: { 200: jsonResponse('Replaced', changed), 201: jsonResponse('Created', changed) },
  errors,
  handle(request, { params: { name }, body: { role, buckets, passwordHash } }) {
    if (!isPasswordHash(passwordHash))
      throw new SunwiseError('BAD_USER', 'Cannot restore the user: the hash of its password has an unknown format')
    // A backup omits the secret that signs the user's sessions, so the user gets a new one.
    const user = { name, role, buckets: buckets ?? undefined, passwordHash: withSessionSecret(passwordHash) }
    change(request, { type: 'putUser', ...user })
  },
}

const restoreToken: Route<Pick<Token, 'user' | 'createdAtMs' | 'hash'> & { readonly description?: string | null }> = {
  operationId: 'restoreToken',
  method: 'PUT',
  path: '/v1/backup/tokens/{id}',
  access: 'admin',
  summary: 'Creates a token with the hash of its secret',
  body: bodySchema(
    {
      user: { ...text, description: 'the name of a user' },
      description: { ...tokenMembers.description, description: 'a text or null' },
      createdAtMs: { ...integer, description: 'milliseconds since 1970' },
      hash: tokenHash,
    },
    ['user', 'createdAtMs', 'hash'],
  ),
  responses: { 201: jsonResponse('Created, or it exists already', changed) },
  errors: [...errors, 'USER_NOT_FOUND'],
  handle: (request, { params: { id }, body }) =>
    change(request, { type: 'createToken', token: { ...body, id, description: body.description ?? undefined } }),
}

export const userRoutes: readonly Route[] = [
  getMe,
  postSession,
  listUsers,
  putUser,
  deleteUser,
  setPassword,
  listTokens,
  postToken,
  revokeToken,
  backUpUsers,
  restoreUser,
  restoreToken,
]
