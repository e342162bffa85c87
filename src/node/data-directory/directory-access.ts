/**
 * Checks that this process may use a data directory and all Sunwise files in it. Otherwise a file
 * created by another user, such as root, would fail later with a misleading error.
 */
import { accessSync, lstatSync, constants as modes, readdirSync, readFileSync, statSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { SunwiseError } from '../../base/errors.ts'
import { shellWord } from '../../base/suggestion.ts'

/**
 * Names in a data directory that belong to Sunwise. Others are ignored: a mount point, for example,
 * has a `lost+found` owned by root.
 */
const ownName = /^(api|catalog|control|lock\..+|log|reserve|tables)$/

/**
 * @throws DIRECTORY_UNUSABLE with the first path that this process may not use, its owner, and what
 * to do
 */
export function checkAccess(directory: string): void {
  checkPath(directory, directory, true)
  for (const entry of readdirSync(directory, { withFileTypes: true })) {
    if (ownName.test(entry.name)) checkTree(directory, join(directory, entry.name), entry.isDirectory())
  }
}

function checkTree(directory: string, path: string, isDirectory: boolean): void {
  if (!checkPath(directory, path, isDirectory) || !isDirectory) return
  for (const entry of readdirSync(path, { withFileTypes: true }))
    checkTree(directory, join(path, entry.name), entry.isDirectory())
}

/** Returns false if the path no longer exists. A node running on the directory removes files. */
function checkPath(directory: string, path: string, isDirectory: boolean): boolean {
  try {
    accessSync(path, modes.R_OK | modes.W_OK | (isDirectory ? modes.X_OK : 0))
    return true
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return false
    throw accessError(directory, path, error)
  }
}

/** Returns the error for a path, in or above a data directory, to which the system refuses access. */
export function accessError(directory: string, path: string, cause: unknown): SunwiseError {
  const fail = (why: string): SunwiseError =>
    new SunwiseError('DIRECTORY_UNUSABLE', `Cannot use the data directory "${directory}": ${why}`, { cause })
  const { code, message } = cause as NodeJS.ErrnoException
  if (code === 'EROFS') {
    return fail(`"${path}" is on a read-only file system; mount it writable, or copy it elsewhere and use the copy`)
  }
  if (code !== 'EACCES' && code !== 'EPERM') return fail(message)
  const refused = refusedParent(resolve(path)) ?? path
  const stats = statSync(refused, { throwIfNoEntry: false })
  // Binding a socket in a missing directory also fails with EACCES.
  if (stats === undefined) return fail(`"${refused}" does not exist`)
  const { uid, mode } = stats
  const ownUid = process.getuid?.() ?? uid
  const self = userName(ownUid)
  const rights = modeText(mode)
  if (uid === ownUid) {
    return fail(
      `its owner, ${self}, may not use "${refused}" (mode ${rights}); run: chmod -R u+rwX ${shellWord(directory)}`,
    )
  }
  const isInside = `${resolve(refused)}/`.startsWith(`${resolve(directory)}/`)
  const advice = isInside
    ? `run as root: chown -R ${shellWord(self)} ${shellWord(directory)}`
    : `give ${self} access, or use another data directory`
  const who = `"${refused}" belongs to ${userName(uid)} (mode ${rights}), and this process runs as ${self}`
  return fail(`${who}; ${advice}`)
}

/**
 * Returns whether a path of a backup exists. `existsSync` would also say no without the permission.
 *
 * @throws DIRECTORY_UNUSABLE if this process cannot read the path
 */
export function existsReadable(path: string): boolean {
  try {
    accessSync(path, modes.R_OK)
    return true
  } catch (cause) {
    const { code, message } = cause as NodeJS.ErrnoException
    if (code === 'ENOENT' || code === 'ENOTDIR') return false
    const why = code === 'EACCES' || code === 'EPERM' ? whyRefused(path) : message
    throw new SunwiseError('DIRECTORY_UNUSABLE', `"${path}" is not readable: ${why}`, { cause })
  }
}

function whyRefused(path: string): string {
  const refused = refusedParent(resolve(path)) ?? path
  const { uid, mode } = lstatSync(refused)
  const ownUid = process.getuid?.() ?? uid
  const advice = uid === ownUid ? `Run: chmod -R u+rX ${shellWord(refused)}` : `Run the command as ${userName(uid)}`
  return `"${refused}" belongs to ${userName(uid)} (mode ${modeText(mode)}), and this process runs as ${userName(ownUid)}. ${advice}`
}

function modeText(mode: number): string {
  return (mode & 0o777).toString(8).padStart(3, '0')
}

/** Returns the highest directory above a path that this process may not enter. */
function refusedParent(path: string): string | undefined {
  const parent = dirname(path)
  if (parent === path) return undefined
  const higher = refusedParent(parent)
  if (higher !== undefined) return higher
  try {
    accessSync(parent, modes.X_OK)
    return undefined
  } catch {
    return parent
  }
}

/** Returns the name of a user, or its number if /etc/passwd does not list it. */
function userName(uid: number): string {
  let users = ''
  try {
    users = readFileSync('/etc/passwd', 'utf8')
  } catch {
    // Some containers have no such file.
  }
  const line = users.split('\n').find((user) => user.split(':')[2] === String(uid))
  return line === undefined ? String(uid) : line.split(':')[0]!
}
