/** Deliberate bugs in Lua scripts. */
import type { Bug } from './bug.ts'

export const bugs: readonly Bug[] = [
  {
    name: 'commits a script without a condition',
    patch: {
      file: 'src/server/redis/scripts/slot-access.ts',
      find: 'unchangedSince(etag)',
      replace: '{}',
    },
    test: {
      file: 'test/server/redis/scripts/script-runner.test.ts',
      name: 'ScriptRunner: a script runs again if a key has changed since it was read',
    },
  },
]
