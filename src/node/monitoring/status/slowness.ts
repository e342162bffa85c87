/**
 * Reports a node that has declared itself slow (cluster/membership/slow-nodes.ts). The status and
 * `sunwise top` use the same words.
 */
import type { SlowCause } from '../../../cluster/membership/member-state.ts'

export const slowResources = {
  cpu: { noun: 'CPU', advice: 'Add cores, raise the CPU limit of the container, or move other programs away' },
  network: { noun: 'network', advice: 'Check the link of that machine for lost packets and for other traffic' },
  disk: { noun: 'disk', advice: 'Check the device, its IOPS limit, and other programs that use it' },
} as const satisfies Record<SlowCause, object>

/** A node with a newer release may report a cause that this one does not know. */
export function slowResourceOf(cause = ''): { readonly noun: string; readonly advice: string } {
  return Object.hasOwn(slowResources, cause)
    ? slowResources[cause as SlowCause]
    : { noun: cause, advice: 'Ask that node for its status' }
}

export function slownessText(who: string, cause: string): string {
  return `the ${slowResourceOf(cause).noun} of ${who} is much slower than that of the other nodes`
}

/**
 * A hiccup of two seconds makes a node slow for about seven, and a second hiccup for twelve. The
 * cluster handles those by itself, so they are no reason to warn an operator.
 */
const problemAfterMs = 20_000

/** Decides when a slow node becomes a problem of the status. */
export class LastingSlowness {
  #sinceMs: number | undefined

  /** Must be called regularly. Returns `cause` once the node has been slow for long, for any cause. */
  update(cause: SlowCause | undefined, nowMs: number): SlowCause | undefined {
    this.#sinceMs = cause && (this.#sinceMs ?? nowMs)
    return nowMs - (this.#sinceMs ?? nowMs) >= problemAfterMs ? cause : undefined
  }
}
