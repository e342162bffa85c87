/**
 * Keeps other users of the machine from reading the file to which standard output is redirected. The
 * shell creates that file for `sunwise token create shop > shop.token`, and usually lets all read it.
 */
import { fchmodSync, fstatSync } from 'node:fs'
import { note, type Terminal } from './terminal.ts'

/** The mode of the files that Sunwise creates. */
const privateMode = 0o600
const modeOfShell = 0o666
const othersBits = 0o007
const othersRead = 0o004

/** `secrets`: a token or whole buckets. `values`: the keys and values that a user has asked for. */
type Content = 'secrets' | 'values'

/** What a command prints, by its name and its first operand. Undefined if that is not confidential. */
function contentOf(command: string, operand: string | undefined): Content | undefined {
  if (command === 'token create' || command === 'backup export') return 'secrets'
  if (command === 'export' || command === 'backup create') return operand === '-' ? 'secrets' : undefined
  return ['get', 'list', 'watch', 'transaction'].includes(command) ? 'values' : undefined
}

/** Call this before `command`, such as `token create`, prints anything. */
export function protectOutput(terminal: Terminal, command: string, operand: string | undefined): void {
  const content = contentOf(command, operand)
  const { fd } = terminal.stdout
  if (content === undefined || fd === undefined) return
  const stats = fstatSync(fd)
  // A script that gets a key may share its log, or append to a file for others.
  if (!stats.isFile() || (content === 'values' && stats.size > 0)) return
  const mode = stats.mode & 0o777
  // A mode such as 640 that the umask does not explain was chosen for a group of readers.
  if (mode === privateMode || ((mode & othersBits) === 0 && mode !== (modeOfShell & ~process.umask()))) return
  // With sudo, the shell of the original user has opened the file.
  const isOwn = [process.geteuid?.(), Number(terminal.environment['SUDO_UID'])].includes(stats.uid)
  try {
    if (isOwn) fchmodSync(fd, privateMode)
  } catch {
    // The file system may have no modes, or the process no right to change this one.
  }
  if (content === 'secrets' && (fstatSync(fd).mode & othersRead) !== 0)
    note(terminal, 'warning: all users can read the file that gets the output. Its owner can run: chmod 600 FILE')
}
