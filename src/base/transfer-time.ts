/**
 * Says how much longer a large request may take before it is also sent elsewhere. Its size alone
 * can make a busy node late. It would do the same to the next one, and each copy would slow down
 * all replicas.
 */

/** The slowest expected transfer rate. */
export const bytesPerMs = 1000

/** Leaves most of `timeoutMs` for another attempt, because the node may really hang. */
export function transferTimeMs(bytes: number, timeoutMs: number): number {
  return Math.floor(Math.min(bytes / bytesPerMs, timeoutMs / 4))
}
