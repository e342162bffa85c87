/**
 * A process that competes for a directory: `node directory-lock-peer.ts DIRECTORY`. It reads
 * commands from standard input. `take` prints `held`, or the code and message of the refusal.
 * `release` prints `released`. The process ends with its input.
 */
import { createInterface } from 'node:readline'
import { SunwiseError } from '../../../src/base/errors.ts'
import { acquireDirectoryLock, type DirectoryLock } from '../../../src/node/data-directory/directory-lock.ts'

const directory = process.argv[2] ?? ''
let lock: DirectoryLock | undefined

for await (const line of createInterface({ input: process.stdin })) {
  if (line === 'take') {
    try {
      lock = await acquireDirectoryLock(directory)
      console.log('held')
    } catch (error) {
      console.log(error instanceof SunwiseError ? `${error.code} ${error.message}` : String(error))
    }
  } else if (line === 'release') {
    await lock?.release()
    console.log('released')
  } else if (line === 'ready') {
    console.log('ready')
  }
}
