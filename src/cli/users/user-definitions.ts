/** Declares the commands of `user` and `token`. */
import { admin } from '../definition.ts'

const asks = 'Asks for the password, or reads standard input'

export const userCommands = {
  userAdd: admin('add <name>', `add a user. ${asks}`, {
    '--role <role>': 'monitor, read, write or admin',
    '--buckets <names>': 'comma-separated buckets that the role is limited to, or * (default for a new user: *)',
    '--replace': 'if the user exists, replace its password, role and buckets. Its tokens get the new rights',
    '--keep-password': 'replace only the role and buckets of an existing user',
  }),
  userList: admin('list', 'list the users and their roles'),
  userRemove: admin('remove|delete <name>', 'remove a user and revoke its tokens'),
  userPassword: admin('password|passwd <name>', `change the password of a user. ${asks}`),
  tokenCreate: admin('create <user>', 'create a token with the rights of a user, and print it once', {
    '--description <text>': 'what the token is for',
  }),
  tokenList: admin('list', 'list the tokens, without their secrets'),
  tokenRevoke: admin('revoke <id>', 'revoke a token, also on open connections'),
}
