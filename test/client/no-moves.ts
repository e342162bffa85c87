import { mock } from 'node:test'
import { StallLimit } from '../../src/client/stall-limit.ts'

/**
 * Keeps each request of all clients at its server, until the result is disposed. On a busy machine
 * a healthy server can look stalled, and its request would then also arrive at another one.
 */
export function withoutMoves(): Disposable {
  const limitMs = mock.method(StallLimit.prototype, 'limitMs', () => Number.POSITIVE_INFINITY)
  return { [Symbol.dispose]: () => limitMs.mock.restore() }
}
