/**
 * Lets the console cut and heal the link between the sites of `dev --sites`. `dev` owns the link,
 * and its nodes serve the console. So a node passes each request to `dev` over their IPC channel,
 * and `dev` responds in order. A node with another parent gets no such function, and has no route.
 */
import type { DevLink } from '../../cluster/status.ts'
import type { DevLinkControl } from '../../node/monitoring/status/status-monitor.ts'

/** `dev --sites` sets this variable for its nodes. It is not a setting. */
export const devLinkVariable = '_SUNWISE_DEV_LINK'

/** Without `isCut`, the node only asks for the state. */
export type DevLinkRequest = { readonly isCut?: boolean | undefined }

/** Returns the control of the link, or undefined unless `dev --sites` started this process. */
export function devLinkOfParent(): DevLinkControl | undefined {
  if (process.env[devLinkVariable] === undefined || process.channel === undefined) return undefined
  const waiting: ((link: DevLink) => void)[] = []
  process.on('message', (link: DevLink) => waiting.shift()?.(link))
  return (isCut) =>
    new Promise((resolve) => {
      waiting.push(resolve)
      // If this fails, `dev` has ended, and this process ends too (process.ts).
      process.send!({ isCut } satisfies DevLinkRequest, () => {})
    })
}
