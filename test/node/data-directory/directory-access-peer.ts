/**
 * A process without root privileges. Opens each given directory and prints one line of JSON with
 * the result. Loads its modules before it drops root, because the new user may not be able to read
 * them.
 */
import { SunwiseError } from '../../../src/base/errors.ts'
import { makeDirectory } from '../../../src/node/data-directory/data-directory.ts'
import { holderOf } from '../../../src/node/data-directory/directory-lock.ts'
import { pinFiles } from '../../../src/node/data-directory/pinned-files.ts'

const nobody = 65_534
if (process.getuid?.() === 0) {
  process.setgroups?.([])
  process.setgid?.(nobody)
  process.setuid?.(nobody)
}

const openings = { makeDirectory, pinFiles, holderOf }
const [opening, ...directories] = process.argv.slice(2)
for (const directory of directories) {
  try {
    await openings[opening as keyof typeof openings](directory)
    console.log(JSON.stringify({ code: 'OK', message: '' }))
  } catch (error) {
    const code = error instanceof SunwiseError ? error.code : 'no code'
    console.log(JSON.stringify({ code, message: String(error) }))
  }
}
