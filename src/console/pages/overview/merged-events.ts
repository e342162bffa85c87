import { isSummed } from '../../../base/events.ts'
import type { StatusEvent } from '../../../cluster/status.ts'

/** `count`: how often a summed event has occurred, on all its nodes together. Otherwise 1. */
export type MergedEvent = StatusEvent & { readonly nodes: string[]; readonly count: number }

const sameEventMs = 5000
/** The end of a line that sums up repeats (node/monitoring/event-log.ts). */
const repeatsNote = / \((\d+) more in the last \d+ s\)$/

/**
 * Returns the events of all nodes, newest first. An event that several nodes logged appears once.
 * So do all repeats of a summed event, at the time of the latest.
 */
export function mergeEvents(events: readonly StatusEvent[]): MergedEvent[] {
  const merged = new Set<MergedEvent>()
  const lastByMessage = new Map<string, MergedEvent>()
  for (const event of events.toSorted((a, b) => a.atMs - b.atMs)) {
    const message = event.message.replace(repeatsNote, '')
    const last = lastByMessage.get(message)
    const add = (nodes: string[], count: number): void => {
      const added = { ...event, message, nodes, count }
      merged.add(added)
      lastByMessage.set(message, added)
    }
    if (isSummed(event.event)) {
      if (last !== undefined) merged.delete(last)
      const count = Number(repeatsNote.exec(event.message)?.[1] ?? 1)
      add([...new Set([...(last?.nodes ?? []), event.node])], (last?.count ?? 0) + count)
    } else if (last !== undefined && event.atMs - last.atMs <= sameEventMs && !last.nodes.includes(event.node)) {
      last.nodes.push(event.node)
    } else add([event.node], 1)
  }
  return [...merged].reverse()
}

/**
 * Chooses `count` of the merged events, in their order. Half of the places go to the latest
 * warnings and errors, so that the consequences of a fault do not hide it. Of each summed event,
 * such as slow requests or failed connections, all but the latest are chosen last.
 */
export function chooseEvents(events: readonly MergedEvent[], count: number): MergedEvent[] {
  const isLatest = (event: MergedEvent): boolean => events.find((other) => other.event === event.event) === event
  const news = events.filter((event) => !isSummed(event.event) || isLatest(event))
  const problems = news.filter(({ level }) => level !== 'info').slice(0, count / 2)
  const ranked = new Set([...problems, ...news, ...events])
  const chosen = new Set([...ranked].slice(0, count))
  return events.filter((event) => chosen.has(event))
}
