/** Reads the server-sent events of a watch (server/http/routes/watch-route.ts). */

import type { Readable } from 'node:stream'
import { SunwiseError } from '../base/errors.ts'
import { tryParseJson } from '../base/json.ts'
import { lastExpiryOf } from '../base/key-state.ts'
import { keyJsonBytesMax, ThreadLimits } from '../config.ts'
import { clearTimeout, setTimeout, type Timer } from '../os/real-time.ts'
import type { StreamEvent, WatchRequest } from './api/transport.ts'
import { bytesIn, entryIn, errorOfProblem, isObject } from './http-response.ts'

/** A server that has sent nothing for this long is gone. */
const silentMsMax = 3 * ThreadLimits.watchHeartbeatMs

/**
 * Yields the events in a body, and destroys it. It ends with an error, except where a new request
 * may do better: another node may have a quorum, and the file with the token may have a new one.
 */
export async function* eventsIn(body: Readable, request: WatchRequest): AsyncGenerator<StreamEvent> {
  const { values, signal, degradedMsMax } = request
  const end = (code: SunwiseError['code'], message: string) => () =>
    body.destroy(new SunwiseError(code, message, { outcome: 'none' }))
  const onAbort = end('ABORTED', 'The caller aborted the watch')
  const onSilence = end('TIMEOUT', `The server of a watch has sent nothing for ${silentMsMax} ms`)
  signal?.addEventListener('abort', onAbort)
  if (signal?.aborted) onAbort()
  let timer = setTimeout(onSilence, silentMsMax)
  let leaveTimer: Timer | undefined
  let hasLeft = false
  const leave = (): void => {
    hasLeft = true
    body.destroy()
  }
  let rest = ''
  try {
    for await (const text of body.setEncoding('utf8') as AsyncIterable<string>) {
      clearTimeout(timer)
      // The end of an event may have begun in the previous text.
      const hasEnd = text.includes('\n')
      const blocks = hasEnd ? (rest + text).split('\n\n') : [rest + text]
      rest = blocks.pop()!
      if (rest.length > keyJsonBytesMax) throw unreadable()
      for (const block of blocks) {
        if (block.startsWith(':')) continue
        const event = eventOf(block, values)
        if (event.type === 'reset') clearTimeout(leaveTimer)
        if (event.type === 'ready' && event.isDegraded) leaveTimer = setTimeout(leave, degradedMsMax)
        yield event
      }
      timer = setTimeout(onSilence, silentMsMax)
    }
    throw new SunwiseError('NOT_READY', 'The connection of a watch has ended', { outcome: 'none' })
  } catch (error) {
    const { code } = error as SunwiseError
    if (!hasLeft && code !== 'UNAUTHENTICATED' && code !== 'NO_QUORUM') throw error
  } finally {
    clearTimeout(timer)
    clearTimeout(leaveTimer)
    signal?.removeEventListener('abort', onAbort)
  }
}

function eventOf(block: string, hasValues: boolean): StreamEvent {
  const [, name, json] = /^event: (\w+)\ndata: (.*)$/s.exec(block) ?? []
  const data = tryParseJson(json)
  if (!isObject(data)) throw unreadable()
  const isDegraded = data['degraded'] === true
  const isRead = true
  if (name === 'problem') throw errorOfProblem(data, Number(data['status']), isRead)
  if (name === 'reset' || name === 'ready') return { type: name, isDegraded }
  const key = bytesIn(data, 'key')
  if (key === undefined || (name !== 'put' && name !== 'delete')) throw unreadable()
  const found = entryIn(data, name === 'put' ? 1 : 0)
  const { etag, siblings } = found
  const expiresAtMs = lastExpiryOf(hasValues ? found.values : [found])
  const change = { type: 'change', key, etag, siblings, isDegraded, expiresAtMs } as const
  return { ...change, found: hasValues && siblings > 0 ? found : undefined }
}

const unreadable = (): SunwiseError =>
  new SunwiseError('INTERNAL', 'The server sent an unreadable event', { outcome: 'none' })
