/** Takes the first admin from the file of `--admin-file`. It has one line: `NAME:PASSWORD`. */
import { createReadStream } from 'node:fs'
import { SunwiseError } from '../base/errors.ts'
import { isUserName, userNameRule } from '../model/names.ts'
import { readText } from '../os/text.ts'
import { checkNewPassword, hashPassword } from '../server/auth/passwords.ts'
import type { Node } from './node.ts'

/**
 * Reads the file only if the node has no users, or still waits for a cluster, where no command can
 * correct a password. So an old file undoes no later change. `joins`: the node has `--join`.
 */
export async function applyAdminFile(node: Node, path: string, joins: boolean): Promise<void> {
  const waitsForCluster = joins && !node.record.isMember && node.isEmpty
  if (node.metadata.hasUsers && !waitsForCluster) return
  const { name, password } = await readAdminFile(path)
  await node.metadata.putFirstAdmin(name, await hashPassword(password))
}

/** Rejects with BAD_CONFIG. No message quotes the file, because any part may be the password. */
export async function readAdminFile(path: string): Promise<{ readonly name: string; readonly password: string }> {
  try {
    const text = await readText(createReadStream(path), { name: 'the file', code: 'BAD_CONFIG' })
    const line = text.replace(/[\r\n]+$/, '')
    const colon = line.indexOf(':')
    if (colon < 0 || line.includes('\n')) throw new Error('It must have one line, NAME:PASSWORD')
    const [name, password] = [line.slice(0, colon), line.slice(colon + 1)]
    if (!isUserName(name)) throw new Error(`The name must have ${userNameRule}`)
    checkNewPassword(password)
    return { name, password }
  } catch (cause) {
    throw new SunwiseError('BAD_CONFIG', `Cannot use --admin-file ${path}. ${(cause as Error).message}`, { cause })
  }
}
