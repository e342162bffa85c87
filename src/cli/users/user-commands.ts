/** `user add|list|remove|password` and `token create|list|revoke`. */
import { SunwiseError } from '../../base/errors.ts'
import { bucketNameRule, isBucketName, isUserName, roles, userNameRule } from '../../model/names.ts'
import { type CommandContext, checkEndpointsEncrypted, clientOf, parsedOption, textOption } from '../command-context.ts'
import { type Row, rowsOf, show } from '../document.ts'
import { escapeCommands, note } from '../terminal.ts'
import { textTable } from '../text-table.ts'
import { readNewPassword } from './new-password.ts'

/** Adds a user, or changes an existing one. */
export async function userAddCommand(context: CommandContext, name: string): Promise<void> {
  checkName(name)
  const expected = 'monitor, read, write or admin'
  const role = parsedOption(context, 'role', (text) => roles.find((role) => role === text), expected)
  if (role === undefined) throw new SunwiseError('BAD_CONFIG', `The user needs a --role: ${expected}`)
  const given = textOption(context, 'buckets')
  const expectedBuckets = `'*' or comma-separated names of ${bucketNameRule}`
  const buckets = given === '*' ? null : parsedOption(context, 'buckets', parseBuckets, expectedBuckets)
  checkEndpointsEncrypted(context)
  const client = clientOf(context)
  const users = given === undefined ? rowsOf((await client.admin('GET', 'users')).document, 'users') : []
  const limit = users.find((user) => user['name'] === name)?.['buckets']
  if (Array.isArray(limit)) {
    const advice = `Add --buckets ${limit.join(',')} to keep that, or --buckets '*' to allow all buckets`
    throw new SunwiseError('BAD_CONFIG', `The user ${name} is limited to some buckets. ${advice}`)
  }
  const password = context.options['keepPassword'] === true ? undefined : await readNewPassword(context.terminal, name)
  const { isNew, document } = await client.admin('PUT', `users/${name}`, { role, buckets, password })
  await report(context, { ...document, created: isNew }, `user ${name} ${isNew ? 'added' : 'changed'}`)
}

export async function userListCommand(context: CommandContext): Promise<void> {
  const document = (await clientOf(context).admin('GET', 'users')).document
  await show(context, document, () => {
    const scopeOf = (buckets: unknown): string => (Array.isArray(buckets) ? buckets.join(',') : '*')
    const rows = rowsOf(document, 'users').map(({ name, role, buckets }) => [name, role, scopeOf(buckets)])
    return textTable(['name', 'role', 'buckets'], rows)
  })
}

export async function userRemoveCommand(context: CommandContext, name: string): Promise<void> {
  checkName(name)
  const { document } = await clientOf(context).admin('DELETE', `users/${name}`)
  await report(context, document, `user ${name} removed, and its tokens revoked`)
}

export async function userPasswordCommand(context: CommandContext, name: string): Promise<void> {
  checkName(name)
  checkEndpointsEncrypted(context)
  const client = clientOf(context)
  const password = await readNewPassword(context.terminal, name)
  const { document } = await client.admin('PUT', `users/${name}/password`, { password })
  await report(context, document, `password of ${name} changed; its tokens stay valid`)
}

/** Prints only the token on standard output, so that it can be redirected to a file. */
export async function tokenCreateCommand(context: CommandContext, user: string): Promise<void> {
  checkName(user)
  const description = textOption(context, 'description')
  const { document: result } = await clientOf(context).admin('POST', 'tokens', { user, description })
  const message = `token ${result['id']} created for ${user}; it is shown only once`
  await report(context, result, message, `${result['token']}\n`)
}

export async function tokenListCommand(context: CommandContext): Promise<void> {
  const document = (await clientOf(context).admin('GET', 'tokens')).document
  await show(context, document, () => {
    const rows = rowsOf(document, 'tokens').map(({ id, user, createdAtMs, description }) => [
      id,
      user,
      new Date(Number(createdAtMs)).toISOString().replace(/\.\d+Z$/, 'Z'),
      escapeCommands(String(description ?? '-')),
    ])
    return textTable(['id', 'user', 'created', 'description'], rows)
  })
}

export async function tokenRevokeCommand(context: CommandContext, id: string): Promise<void> {
  // The message does not repeat the argument, which may be the whole token.
  if (!/^[0-9a-f]{16}$/.test(id))
    throw new SunwiseError('BAD_USER', 'Give the id of the token: the 16 digits after "sunwise_". See "token list"')
  const { document } = await clientOf(context).admin('DELETE', `tokens/${id}`)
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
async function report(context: CommandContext, result: Row, done: string, output = ''): Promise<void> {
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
