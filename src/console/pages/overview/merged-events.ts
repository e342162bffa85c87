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

/**
 * Chooses `count` of the merged events, in their order. Half of the places go to the latest
 * warnings and errors, so that the consequences of a fault do not hide it. Of the events about slow
 * requests, all but the latest are chosen last.
 */
export function chooseEvents(events: readonly MergedEvent[], count: number): MergedEvent[] {
  const problems = events.filter(({ level }) => level !== 'info').slice(0, count / 2)
  const repeats = new Set(events.filter(({ event }) => event === 'request.slow').slice(1))
  const ranked = new Set([...problems, ...events.filter((event) => !repeats.has(event)), ...repeats])
  const chosen = new Set([...ranked].slice(0, count))
  return events.filter((event) => chosen.has(event))
}
