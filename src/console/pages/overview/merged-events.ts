import type { StatusEvent } from '../../../cluster/status.ts'

export type MergedEvent = StatusEvent & { readonly nodes: string[] }

const sameEventMs = 5000

/** Returns the events of all nodes, newest first. An event that several nodes logged appears once. */
export function mergeEvents(events: readonly StatusEvent[]): MergedEvent[] {
  const merged: MergedEvent[] = []
  const lastByMessage = new Map<string, MergedEvent>()
  for (const event of events.toSorted((a, b) => a.atMs - b.atMs)) {
    const last = lastByMessage.get(event.message)
    if (last !== undefined && event.atMs - last.atMs <= sameEventMs && !last.nodes.includes(event.node)) {
      last.nodes.push(event.node)
    } else {
      merged.push({ ...event, nodes: [event.node] })
      lastByMessage.set(event.message, merged.at(-1)!)
    }
  }
  return merged.reverse()
}
