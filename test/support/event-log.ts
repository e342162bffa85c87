/** Logs for tests. */
import { type EventName, messageOf } from '../../src/base/events.ts'
import type { Logger } from '../../src/env.ts'
import type { ApplicationLogger } from '../../src/node/embedded/open-options.ts'
import { EventLog } from '../../src/node/monitoring/event-log.ts'
import { appendToNodeLog } from './node-log.ts'

let logCount = 0

/** Returns the log of a node that passes each message to `take`, or appends it to an array. */
export function testLog(take: string[] | ((message: string) => void) = []): EventLog {
  const source = `node ${++logCount}`
  return new EventLog(({ message }) => {
    appendToNodeLog(source, message)
    if (Array.isArray(take)) take.push(message)
    else take(message)
  })
}

/** Returns a logger that sums up nothing, and uses no clock. */
export function plainLogger(take: (message: string, event: EventName) => void): Logger {
  return { emit: (name, fields) => take(messageOf(name, fields), name) }
}

/** Returns the option `logger` of `open`. */
export function applicationLogger(take: string[] | ((message: string) => void)): ApplicationLogger {
  const log = (_: object, message: string): void => void (Array.isArray(take) ? take.push(message) : take(message))
  return { info: log, warn: log, error: log }
}
