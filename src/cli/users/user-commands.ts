/** `user add|list|remove|password` and `token create|list|revoke`. */
import { SunwiseError } from '../../base/errors.ts'
import type { HttpClient } from '../../client/http-client.ts'
import type { TokenJson, UserJson, UsersChangedJson } from '../../cluster/metadata-documents.ts'
import { bucketNameRule, isBucketName, isUserName, roles, userNameRule } from '../../model/names.ts'
import { type CommandContext, checkEndpointsEncrypted, clientOf, parsedOption } from '../command-context.ts'
import { rowsOf, show } from '../document.ts'
import { escapeCommands, note } from '../terminal.ts'
import { textTable } from '../text-table.ts'
import { readNewPassword } from './new-password.ts'

type ChangedUser = UsersChangedJson & Omit<UserJson, 'etag'>
type NewToken = UsersChangedJson & TokenJson & { readonly token: string }

/** Adds a user. Changes an existing one only if a flag asks for that. */
export async function userAddCommand(context: CommandContext<'userAdd'>, name: string): Promise<void> {
  checkName(name)
  const expected = 'monitor, read, write or admin'
  const role = parsedOption(context, 'role', (text) => roles.find((role) => role === text), expected)
  if (role === undefined) throw new SunwiseError('BAD_CONFIG', `The user needs a --role: ${expected}`)
  const given = context.options.buckets
  const expectedBuckets = `'*' or comma-separated names of ${bucketNameRule}`
  const buckets = given === '*' ? null : parsedOption(context, 'buckets', parseBuckets, expectedBuckets)
  checkEndpointsEncrypted(context)
  const client = clientOf(context)
  const keepsPassword = context.options.keepPassword === true
  // Only a user that exists has a password to keep.
  const mayReplace = keepsPassword || context.options.replace === true
  const before = await userNamed(client, name)
  if (before !== undefined && !mayReplace) throw userExists(name)
  const limit = before?.buckets
  if (given === undefined && limit) {
    const advice = `Add --buckets ${limit.join(',')} to keep that, or --buckets '*' to allow all buckets`
    throw new SunwiseError('BAD_CONFIG', `The user ${name} is limited to some buckets. ${advice}`)
  }
  const user = { role, buckets, password: keepsPassword ? undefined : await readNewPassword(context.terminal, name) }
  const tokens = before === undefined ? [] : await tokenIdsOf(client, name)
  const { isNew, document } = await (mayReplace
    ? client.admin<ChangedUser>('PUT', `users/${name}`, user)
    : addNew(client, name, user))
  await report(context, { ...document, created: isNew }, `user ${name} ${isNew ? 'added' : 'changed'}`)
  const hasOtherRights = before?.role !== role || String(limit) !== String(document.buckets)
  if (hasOtherRights && tokens.length > 0 && context.output !== 'json')
    note(context.terminal, `its tokens have the new rights too: ${tokens.join(', ')}; see "sunwise token revoke"`)
}

async function userNamed(client: HttpClient, name: string): Promise<UserJson | undefined> {
  return rowsOf(await client.logins('users'), 'users').find((user) => user.name === name)
}

async function tokenIdsOf(client: HttpClient, name: string): Promise<string[]> {
  const tokens = rowsOf(await client.logins('tokens'), 'tokens')
  return tokens.filter(({ user }) => user === name).map(({ id }) => id)
}

/** Fails if another admin has added the name meanwhile, for example while the password was typed. */
async function addNew(client: HttpClient, name: string, user: Readonly<Record<string, unknown>>) {
  try {
    return await client.admin<ChangedUser>('PUT', `users/${name}`, user, { 'if-none-match': '*' })
  } catch (error) {
    throw error instanceof SunwiseError && error.code === 'PRECONDITION_FAILED' ? userExists(name) : error
  }
}

function userExists(name: string): SunwiseError {
  const advice = 'Choose another name, or add --replace to change its password and its rights, which its tokens get too'
  return new SunwiseError('CONFLICT', `Cannot add user "${name}": it exists already. ${advice}`)
}

export async function userListCommand(context: CommandContext): Promise<void> {
  const document = await clientOf(context).logins('users')
  await show(context, document, () => {
    const rows = rowsOf(document, 'users').map(({ name, role, buckets }) => [name, role, buckets?.join(',') ?? '*'])
    return textTable(['name', 'role', 'buckets'], rows)
  })
}

export async function userRemoveCommand(context: CommandContext, name: string): Promise<void> {
  checkName(name)
  const { document } = await clientOf(context).admin<UsersChangedJson>('DELETE', `users/${name}`)
  await report(context, document, `user ${name} removed, and its tokens revoked`)
}

export async function userPasswordCommand(context: CommandContext, name: string): Promise<void> {
  checkName(name)
  checkEndpointsEncrypted(context)
  const client = clientOf(context)
  const password = await readNewPassword(context.terminal, name)
  const { document } = await client.admin<UsersChangedJson>('PUT', `users/${name}/password`, { password })
  await report(context, document, `password of ${name} changed; its tokens stay valid`)
}

/** Prints only the token on standard output, so that it can be redirected to a file. */
export async function tokenCreateCommand(context: CommandContext<'tokenCreate'>, user: string): Promise<void> {
  checkName(user)
  const { description } = context.options
  const { document: result } = await clientOf(context).admin<NewToken>('POST', 'tokens', { user, description })
  const message = `token ${result.id} created for ${user}; it is shown only once`
  await report(context, result, message, `${result.token}\n`)
}

export async function tokenListCommand(context: CommandContext): Promise<void> {
  const document = await clientOf(context).logins('tokens')
  await show(context, document, () => {
    const rows = rowsOf(document, 'tokens').map(({ id, user, createdAtMs, description }) => [
      id,
      user,
      new Date(createdAtMs).toISOString().replace(/\.\d+Z$/, 'Z'),
      escapeCommands(description ?? '-'),
    ])
    return textTable(['id', 'user', 'created', 'description'], rows)
  })
}

export async function tokenRevokeCommand(context: CommandContext, id: string): Promise<void> {
  // The message does not repeat the argument, which may be the whole token.
  if (!/^[0-9a-f]{16}$/.test(id))
    throw new SunwiseError('BAD_USER', 'Give the id of the token: the 16 digits after "sunwise_". See "token list"')
  const { document } = await clientOf(context).admin<UsersChangedJson>('DELETE', `tokens/${id}`)
  await report(context, document, `token ${id} revoked`)
}

function checkName(name: string): void {
  // The message does not repeat the argument, which may be NAME:PASSWORD.
  if (!isUserName(name)) throw new SunwiseError('BAD_USER', `The name of a user must have ${userNameRule}`)
}

function parseBuckets(text: string): readonly string[] | undefined {
  const names = text.split(',').map((name) => name.trim())
  return names.every(isBucketName) ? [...new Set(names)].sort() : undefined
}

/** Says what was done, and which members do not apply it yet. */
async function report(
  context: CommandContext,
  result: UsersChangedJson & { readonly created?: boolean },
  done: string,
  output = '',
): Promise<void> {
  await show(context, result, () => output)
  if (context.output === 'json') return
  note(context.terminal, done)
  const unconfirmed = rowsOf(result, 'unconfirmed')
  if (unconfirmed.length > 0)
    note(
      context.terminal,
      `warning: these members did not confirm, and apply it when they return: ${unconfirmed.join(', ')}`,
    )
}
