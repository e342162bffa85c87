/**
 * Finds and stores the responses in a key's note, so that a repeated request counts once (Lee et
 * al., "Implementing Linearizability at Large Scale and Low Latency", SOSP 2015).
 *
 * A clock decides when a response is forgotten, but not whether that is safe. The note says up to
 * which time it has forgotten, and a request that is no later is refused.
 */
import type { ErrorCode } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import { type Note, neededUntilMs, noteBytes, type WriterResponses } from './note.ts'
import { encodeResponse, type Writer } from './step-codec.ts'

/** Returns the response to a request that was not run. Another attempt of it may have been. */
export function refusal(code: ErrorCode, closedMs = 0): Uint8Array {
  return encodeResponse({ code, isFinal: false, operation: 0, etag: undefined, closedMs })
}

const notStored = refusal('RESPONSE_LIMIT').slice()

/**
 * Returns the response to a request that must not run, because it has run or may have. `closedMs`:
 * records with the responses up to this time may have been purged. It is undefined on a single
 * node, where nobody but a client repeats a request.
 */
export function earlierResponse(note: Note, writer: Writer, closedMs: number | undefined): Uint8Array | undefined {
  const known = note.writers.find(({ id }) => id === writer.id)
  const stored = known?.responses.find(({ sequence }) => sequence === writer.sequence)
  if (stored !== undefined) return stored.response
  if (known !== undefined && writer.sequence < known.openFrom) return refusal('ABORTED')
  const isRepeat = writer.isRepeat && !writer.isKeyed
  if (closedMs === undefined && !isRepeat) return undefined
  const forgottenMs = Math.max(note.forgottenMs, closedMs ?? 0)
  const firstMs = writer.timeMs - (isRepeat ? Limits.repeatMsMax : 0)
  return firstMs <= forgottenMs ? refusal('NOT_READY', forgottenMs) : undefined
}

/** Returns the note without the responses that nobody needs at `nowMs`. */
export function withoutOldResponses(note: Note, nowMs: number): Note {
  return without(note, (each) => neededUntilMs(each) < nowMs)
}

function without(note: Note, isForgotten: (each: WriterResponses) => boolean): Note {
  if (!note.writers.some(isForgotten)) return note
  const forgottenMs = Math.max(note.forgottenMs, ...note.writers.filter(isForgotten).map(({ timeMs }) => timeMs))
  return { ...note, forgottenMs, writers: note.writers.filter((each) => !isForgotten(each)) }
}

/** Returns the note that also has the response to a request, or why it has no space for it. */
export function withResponse(note: Note, writer: Writer, response: Uint8Array): Note | ErrorCode {
  const { id, isKeyed, sequence } = writer
  const known = note.writers.find((each) => each.id === id)
  const others = note.writers.filter((each) => each !== known)
  if (isKeyed && others.filter((each) => each.isKeyed).length >= Limits.idempotencyKeysMax) {
    return 'TOO_MANY_IDEMPOTENCY_KEYS'
  }
  const openFrom = Math.max(Math.min(writer.openFrom, sequence), known?.openFrom ?? 0)
  const responses = known?.responses.filter((each) => each.sequence >= openFrom) ?? []
  responses.push({ sequence, response: response.length > Limits.storedResponseBytesMax ? notStored : response })
  const timeMs = Math.max(writer.timeMs, known?.timeMs ?? 0)
  // The writers stay in the order of their last requests.
  const oldest = others.length < Limits.noteWritersMax ? undefined : others.find((each) => !each.isKeyed)
  others.push({ id, isKeyed, openFrom, timeMs, responses })
  const next = without({ ...note, writers: others }, (each) => each === oldest)
  return noteBytes(next) > Limits.noteBytesMax ? 'OVERLOADED' : next
}
