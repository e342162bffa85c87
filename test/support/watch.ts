import type { WatchEvent } from '../../src/client/api/store.ts'
import { within } from './wait.ts'

/** Returns the next events as lines such as `put key value`. A degraded one ends with `?`. */
export async function nextLines(events: AsyncIterator<WatchEvent>, count = 1): Promise<string[]> {
  const lines: string[] = []
  while (lines.length < count) {
    const { value, done } = await within(`event ${lines.length + 1} of ${count}`, events.next())
    if (done) return [...lines, 'end']
    lines.push(`${value.type} ${value.key}${value.entry ? ` ${value.entry.text()}` : ''}${value.degraded ? '?' : ''}`)
  }
  return lines
}
