/**
 * Writes the events of a server to stderr, one line each:
 *
 *   text   2030-01-31T09:15:02.114Z INFO  n1 member.up: n2 is up again after 41 s
 *   json   {"time":"2030-01-31T09:15:02.114Z","level":"info","event":"member.up","node":"n1",
 *           "message":"n2 is up again after 41 s","member":"n2","downMs":41020}
 */

import { escapeLine } from '../../base/control-characters.ts'
import { EventTable } from '../../base/events.ts'
import { tryParseJson } from '../../base/json.ts'
import { type LoggedEvent, loggedEvent } from '../../node/monitoring/event-log.ts'
import type { OutputFormat } from '../settings.ts'
import { jsonText, printLine, styled, type Terminal } from '../terminal.ts'

type JsonLine = Omit<LoggedEvent, 'atMs' | 'fields'> & { readonly time: string }

const styles = { info: 'dim', warn: 'yellow', error: 'red' } as const

function lineOf(terminal: Terminal, format: OutputFormat, logged: LoggedEvent): string {
  const { atMs, level, event, node, message, fields } = logged
  const time = new Date(atMs).toISOString()
  if (format === 'json') return jsonText({ time, level, event, node, message, ...(fields as object) })
  const label = styled(terminal, terminal.stderr, styles[level], level.toUpperCase().padEnd(5))
  return `${time} ${label} ${escapeLine(node)} ${event}: ${message}`
}

/** Returns the event of a JSON line, or undefined if the line is something else. */
export function eventOfLine(line: string): LoggedEvent | undefined {
  const { time, level, event, node, message, ...fields } = (tryParseJson(line) ?? {}) as JsonLine
  return Object.hasOwn(EventTable, event) ? { atMs: Date.parse(time), level, event, node, message, fields } : undefined
}

/**
 * Returns a function that writes an event, and never waits for the reader. It drops lines while too
 * many wait, and says how many once the reader has caught up.
 */
export function logWriter(terminal: Terminal, format: OutputFormat): (event: LoggedEvent) => void {
  let count = 0
  const write = (logged: LoggedEvent): void => {
    if (printLine(terminal.stderr, lineOf(terminal, format, logged)) || count++ > 0) return
    terminal.stderr.once('drain', () => {
      const dropped = loggedEvent(logged.node, 'log.dropped', { count })
      count = 0
      write(dropped)
    })
  }
  return write
}
