/**
 * Assertions detect bugs in Sunwise only: a false condition means that the program is wrong, and
 * the thread must stop. Never assert on bytes from a disk, a socket or a client. Those get a coded
 * error (errors.ts).
 */

/** Thrown by `assert`. It always means a bug in Sunwise, never an operational failure. */
export class AssertionError extends Error {
  override name = 'AssertionError'
}

/** Throws if `condition` is false. Pass a literal `message`: building one would cost time on hot paths. */
export function assert(condition: boolean, message: string): asserts condition {
  if (!condition) throw new AssertionError(message)
}

/**
 * Only tests and the simulator enable these checks. They are too slow for production, or would fail
 * on the data of a hostile peer.
 */
export const expensiveChecks = { areEnabled: false }
