/** Deliberate bugs in authentication. */
import { Authenticator } from '../../src/server/auth/authenticator.ts'
import { sourceOf } from '../../src/server/auth/login-queue.ts'
import { matchesTokenHash } from '../../src/server/auth/tokens.ts'
import { runIfStillAllowed, runKeyOperation } from '../../src/server/http/routes/key-routes.ts'
import type { Bug, Catcher } from './bug.ts'
import { wrapFunction, wrapGetter } from './inject.ts'

const credentialsTest = (name: string): Catcher => ({ file: 'test/server/http/parsing/credentials.test.ts', name })

export const bugs: readonly Bug[] = [
  {
    name: 'accepts a token by its id alone',
    plant: () => wrapFunction(matchesTokenHash, () => true),
    test: credentialsTest('a token is known at its first use, and no longer once it is revoked'),
  },
  {
    name: 'keeps accepted headers after a change of users',
    plant: () => wrapGetter(Authenticator, 'version', () => 0),
    test: {
      file: 'test/process/security/auth.test.ts',
      name: 'revoking a token ends its use on open connections with pipelined requests',
    },
  },
  {
    name: 'runs a waiting request without a second check',
    plant: () => wrapFunction(runIfStillAllowed, (_, ...args) => runKeyOperation(...args)),
    test: {
      file: 'test/server/http/requests/access.test.ts',
      name: 'A pipelined request that waits for an earlier one does not outlast a change of its user',
    },
  },
  {
    name: 'lets every address test guesses against a verified password',
    plant: () => wrapFunction(sourceOf, () => ''),
    test: credentialsTest('a verified password gives another address no quick way to test guesses'),
  },
]
