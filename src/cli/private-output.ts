/**
 * Keeps other users of the machine from reading a token, a backup or an export that is redirected to
 * a file. The shell creates that file for `sunwise token create shop > shop.token`, and usually lets
 * all read it. Other output keeps its mode, because `sunwise get motd > site.conf` is meant to be read.
 */
import { fchmodSync, fstatSync } from 'node:fs'
import { note, type Terminal } from './terminal.ts'

/** The mode of the files that Sunwise creates. */
const privateMode = 0o600
const modeOfShell = 0o666
const othersBits = 0o007
const othersRead = 0o004

/** Whether a command prints a token, a backup or an export, by its name and its first operand. */
function printsSecrets(command: string, operand: string | undefined): boolean {
  if (command === 'export' || command === 'backup create') return operand === '-'
  return command === 'token create' || command === 'backup export'
}

/** Call this before `command`, such as `token create`, prints anything. */
export function protectOutput(terminal: Terminal, command: string, operand: string | undefined): void {
  const { fd } = terminal.stdout
  if (fd === undefined || !printsSecrets(command, operand)) return
  const stats = fstatSync(fd)
  if (!stats.isFile()) return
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
  if ((fstatSync(fd).mode & othersRead) !== 0)
    note(terminal, 'warning: all users can read the file that gets the output. Its owner can run: chmod 600 FILE')
}
