import { mkdtempSync, realpathSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { TestContext } from 'node:test'

const remove = (directory: string): void => rmSync(directory, { recursive: true, force: true })

const removedAtExit: string[] = []
process.on('exit', () => removedAtExit.forEach(remove))

/**
 * Creates an empty directory, and returns its path without symbolic links. The directory is removed
 * when the test `t` ends, even if it fails. Without `t`, it is removed when the process exits.
 */
export function temporaryDirectory(t?: TestContext): string {
  const directory = realpathSync(mkdtempSync(join(tmpdir(), 'sunwise-')))
  if (t === undefined) removedAtExit.push(directory)
  else t.after(() => remove(directory))
  return directory
}

/** Returns a path that does not exist yet. It is removed when the process exits. */
export const temporaryPath = (): string => join(temporaryDirectory(), 'data')
