/**
 * Keeps writes back after this thread was paused or starved. A client may have gone meanwhile, and
 * written its key through another node. Its signal says so only once the listeners have caught up with
 * their sockets (server/pause-detector.ts). So a write that began before the end of a pause takes no
 * stamp and goes to no leader until then.
 */
import type { Pause } from '../base/pause-monitor.ts'

/** The longest time that the listeners get after a pause to notice closed connections. */
const catchUpMsMax = 1000

/** Whether a request that began at `beganMs` must wait. Poll the monitor before reading its last pause. */
export function holdsBack({ endedMs, durationMs }: Pause, beganMs: number, nowMs: number): boolean {
  return nowMs < endedMs + Math.min(durationMs, catchUpMsMax) && beganMs < Math.floor(endedMs)
}
