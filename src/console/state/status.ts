/** Polls the status of the cluster for all pages, while the tab is visible. */
import type { ClusterStatus } from '../../cluster/status.ts'
import { type ApiError, getJson } from '../api.ts'
import { type ClusterHistory, extendHistory, sinceMsOf } from './history.ts'
import { pause } from './requests.ts'
import { Shared, useShared } from './shared.ts'

const pollMs = 1000
/** Timeout of a poll. A paused node accepts connections, but never responds. */
const timeoutMs = 4000
/** The first response has ten minutes of samples, which takes a while on a slow network. */
const firstTimeoutMs = 15_000

export type Feed = {
  /** The last status that arrived. */
  readonly status?: ClusterStatus | undefined
  readonly history: ClusterHistory
  /** Why the last poll failed. */
  readonly error?: ApiError
}

export const feed = new Shared<Feed>({ history: new Map() })

/** Whether the node has stopped sending its status. All that a page shows is then out of date. */
export const isLost = new Shared(false)
feed.subscribe(() => {
  const { status, error } = feed.value
  const isNowLost = status !== undefined && error !== undefined
  if (isNowLost !== isLost.value) isLost.set(isNowLost)
})

/** Returns the last status, or undefined before the first one. The component renders once a second. */
export const useStatus = (): ClusterStatus | undefined => useShared(feed).status

async function poll(signal: AbortSignal): Promise<void> {
  const { status: last, history } = feed.value
  const since = sinceMsOf(history, last)
  try {
    const options = { query: { since }, signal, timeoutMs: since === 0 ? firstTimeoutMs : timeoutMs }
    const status = await getJson<ClusterStatus>('/v1/status', options)
    feed.set({ status, history: extendHistory(history, status, since) })
  } catch (error) {
    if (!signal.aborted) feed.set({ status: last, history, error: error as ApiError })
  }
}

/** Starts to poll. Returns a function that stops it, and forgets what this user has seen. */
export function watchStatus(): () => void {
  const controller = new AbortController()
  const loop = async (): Promise<void> => {
    while (!controller.signal.aborted) await Promise.all([poll(controller.signal), pause(pollMs)])
  }
  void loop()
  return () => {
    controller.abort()
    feed.set({ history: new Map() })
  }
}
