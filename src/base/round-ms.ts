/**
 * Rounds a duration to whole milliseconds, as protocols need it, but never to zero. Applications
 * compute durations such as `deadline - performance.now()`, which have fractions. Returns anything
 * that is not a positive number unchanged, for the caller to refuse.
 */
export function roundMs(durationMs: number): number {
  return typeof durationMs === 'number' && durationMs > 0 ? Math.max(1, Math.round(durationMs)) : durationMs
}
