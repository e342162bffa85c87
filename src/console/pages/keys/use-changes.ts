/** Watches the open key. It reads the stream with `fetch`, because an `EventSource` cannot send credentials. */
import { useEffect, useState } from 'preact/hooks'
import { request } from '../../api.ts'
import { parseKey } from './bytes.ts'
import type { KeyTarget } from './key-api.ts'

/** A hot key is shown at most this often. */
const showMs = 250
const reconnectMs = 2000
/** A stream that has died silently is replaced after this time. */
const streamMsMax = 300_000

const pause = (durationMs: number) => new Promise((resolve) => setTimeout(resolve, durationMs))

async function watch({ bucket, key }: KeyTarget, signal: AbortSignal, onChange: () => void): Promise<void> {
  const escaped = Array.from(parseKey(key), (byte) => `%${byte.toString(16).padStart(2, '0')}`).join('')
  const { body } = await request('GET', `/v1/watch/${bucket.name}?key=${escaped}`, { signal, timeoutMs: streamMsMax })
  const reader = body!.pipeThrough(new TextDecoderStream()).getReader()
  for (let read = await reader.read(); !read.done; read = await reader.read()) {
    // Anything but a heartbeat may mean a change.
    if (!/[^:\n]/.test(read.value)) continue
    onChange()
    await pause(showMs)
  }
}

/** Returns a number that grows when the key may have changed. */
export function useChanges(target: KeyTarget): number {
  const [changes, setChanges] = useState(0)
  useEffect(() => {
    let controller = new AbortController()
    // A browser has only six connections to a node, so a hidden tab gives its own up.
    const restart = async (): Promise<void> => {
      controller.abort()
      controller = new AbortController()
      const { signal } = controller
      while (!signal.aborted && !document.hidden) {
        // The page shows a lost node by itself.
        await watch(target, signal, () => setChanges((count) => count + 1)).catch(() => {})
        await pause(reconnectMs)
      }
    }
    void restart()
    document.addEventListener('visibilitychange', restart)
    return () => {
      document.removeEventListener('visibilitychange', restart)
      controller.abort()
    }
  }, [target.bucket.name, target.key])
  return changes
}
