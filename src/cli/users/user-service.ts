/** The two ways from a command to the users of a store: HTTP, or the control socket of a node. */
import { SunwiseError } from '../../base/errors.ts'
import type { HttpClient } from '../../client/http-client.ts'
import type { Role } from '../../cluster/names.ts'
import type { UserChange } from '../../cluster/topology/users.ts'
import type { ControlClient } from '../../host/directory/control-socket.ts'
import { hashPassword } from '../../server/auth/passwords.ts'
import { createToken } from '../../server/auth/tokens.ts'
import { type CommandContext, clientOf, textOption } from '../command-context.ts'
import type { Row } from '../document.ts'

export type UserFields = {
  readonly role: Role
  readonly buckets: readonly string[] | undefined
  /** Undefined keeps the password of an existing user. */
  readonly password: string | undefined
}

/** Both ways return the same documents. That of a change lists the `unconfirmed` members. */
export type UserService = AsyncDisposable & {
  list(kind: 'users' | 'tokens'): Promise<Row>
  putUser(name: string, fields: UserFields): Promise<Row>
  deleteUser(name: string): Promise<Row>
  setPassword(name: string, password: string): Promise<Row>
  createToken(user: string, description: string | undefined): Promise<Row>
  revokeToken(id: string): Promise<Row>
}

/** Uses the control socket if the command has `--data-dir`. */
export async function userServiceOf(context: CommandContext): Promise<UserService> {
  const directory = textOption(context, 'dataDir')
  if (directory === undefined) return overHttp(clientOf(context))
  const { ControlClient } = await import('../../host/directory/control-socket.ts')
  const node = await ControlClient.connect(directory)
  if (node !== undefined) return overSocket(node)
  const advice = 'Start it, and run this command as its user. A new node can take its first admin from --admin-file'
  throw new SunwiseError('NOT_READY', `Cannot reach a node in "${directory}". ${advice}`)
}

function overHttp(client: HttpClient): UserService {
  const call = async (...request: Parameters<HttpClient['users']>): Promise<Row> =>
    (await client.users(...request)).document
  return {
    list: (kind) => call('GET', kind),
    putUser: async (name, fields) => {
      const { isNew, document } = await client.users('PUT', `users/${name}`, fields)
      return { ...document, created: isNew }
    },
    deleteUser: (name) => call('DELETE', `users/${name}`),
    setPassword: (name, password) => call('PUT', `users/${name}/password`, { password }),
    createToken: (user, description) => call('POST', 'tokens', { user, description }),
    revokeToken: (id) => call('DELETE', `tokens/${id}`),
    [Symbol.asyncDispose]: () => client[Symbol.asyncDispose](),
  }
}

/** Hashes in this process, so the node sees no secret. */
function overSocket(node: ControlClient): UserService {
  const change = async (wanted: UserChange): Promise<Row> => ({
    unconfirmed: (await node.changeUsers(wanted)).unconfirmed,
  })
  return {
    list: async (kind) => ({ [kind]: (await node.users())[kind] }),
    putUser: async (name, { role, buckets, password }) => {
      const passwordHash = password === undefined ? undefined : await hashPassword(password)
      const result = await node.changeUsers({ type: 'putUser', name, role, buckets, passwordHash })
      return { name, role, buckets: buckets ?? null, ...result }
    },
    deleteUser: (name) => change({ type: 'deleteUser', name }),
    setPassword: async (name, password) =>
      change({ type: 'setPassword', name, passwordHash: await hashPassword(password) }),
    createToken: async (user, description) => {
      const { id, hash, secret } = createToken()
      const createdAtMs = Date.now()
      const result = await change({ type: 'createToken', token: { id, user, description, createdAtMs, hash } })
      return { id, user, description: description ?? null, createdAtMs, token: secret, ...result }
    },
    revokeToken: (id) => change({ type: 'revokeToken', id }),
    [Symbol.asyncDispose]: async () => node.close(),
  }
}
