/**
 * Delays writes after this thread was paused or starved of CPU, so that an old write cannot replace
 * a newer one.
 *
 * Say a client sends x = 1 to node A, and A is paused. The client disconnects, and writes x = 2
 * through node B. When A resumes, the client's signal still says that it is waiting, until the
 * listeners have read their sockets (server/pause-detector.ts). If A gave x = 1 a new stamp now, it
 * would replace x = 2. So a write that began before the end of a pause takes no stamp, and goes to
 * no leader, until the listeners have had time to notice the disconnect.
 */
import type { Pause } from '../base/pause-monitor.ts'

/** The longest time that the listeners get after a pause to notice closed connections. */
const catchUpMsMax = 1000

/**
 * Whether a request that began at `beganMs` must wait. Poll the monitor before reading its last
 * pause. The wait lasts as long as the pause did, up to `catchUpMsMax`. A request that began after
 * the pause does not wait, because its client has not had that time to give up.
 */
export function holdsBack({ endedMs, durationMs }: Pause, beganMs: number, nowMs: number): boolean {
  return nowMs < endedMs + Math.min(durationMs, catchUpMsMax) && beganMs < Math.floor(endedMs)
}
