/**
 * Lets many calls listen to one AbortSignal. A signal searches all its listeners whenever one is
 * added or removed, so 100,000 calls that share it would take minutes. Here they share one
 * listener.
 */

const listenersOf = new WeakMap<AbortSignal, Set<() => void>>()

function notify(this: AbortSignal): void {
  for (const listener of listenersOf.get(this)!) listener()
}

/** Calls `listener` when `signal` aborts. The caller must remove it again, also after an abort. */
export function addAbortListener(signal: AbortSignal, listener: () => void): void {
  const listeners = listenersOf.get(signal) ?? new Set()
  if (listeners.size === 0) {
    listenersOf.set(signal, listeners)
    signal.addEventListener('abort', notify)
  }
  listeners.add(listener)
}

export function removeAbortListener(signal: AbortSignal, listener: () => void): void {
  const listeners = listenersOf.get(signal)
  if (listeners?.delete(listener) && listeners.size === 0) signal.removeEventListener('abort', notify)
}
