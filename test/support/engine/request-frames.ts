/** Builds entries (src/engine/frames/request-frame.ts) as the layers above a shard do, and submits them. */

import { type Durability, DurabilityNumber } from '../../../src/config.ts'
import { FrameKind } from '../../../src/engine/frames/frame.ts'
import { handlerOf } from '../../../src/engine/frames/operation.ts'
import { RequestFlag, RequestFrame, type Service } from '../../../src/engine/frames/request-frame.ts'
import { ResponseFrame } from '../../../src/engine/frames/response-frame.ts'
import type { Clock } from '../../../src/env.ts'
import type { Callback } from '../../../src/model/requests.ts'
import { bareMutation, type Mutation } from '../../../src/model/versions/mutation.ts'
import { encodeMutation } from '../../../src/model/versions/mutation-codec.ts'
import { requestBytes, type StepRequest, writeRequest } from '../../../src/model/versions/strong/request-codec.ts'

type Numbers =
  | 'id'
  | 'bucketId'
  | 'level'
  | 'minEpoch'
  | 'bytesMax'
  | 'flags'
  | 'deadline'
  | 'user'
  | 'began'
  | 'silent'
  | 'stepKind'
  | 'keyHash'
  | 'settingsHash'
  | 'term'
export type EntryFields = Partial<Pick<RequestFrame, Numbers> & { readonly durability: Durability }>

export function entryOf(kind: number, key: Uint8Array, body: Uint8Array, fields: EntryFields = {}): RequestFrame {
  const { bucketId = 1, durability = 'os', ...numbers } = fields
  const entry = new RequestFrame().create(kind, bucketId, key, body.length)
  entry.u8.set(body, entry.bodyStart)
  return Object.assign(entry, numbers, { durability: DurabilityNumber[durability] })
}

let lastId = 0

/** Returns a replicated, empty put that replaces all that the replica holds, unless `parts` say otherwise. */
export function writeEntry(
  key: Uint8Array,
  nowMs: number,
  parts: Partial<Mutation>,
  fields: EntryFields = {},
): RequestFrame {
  const stamp = { timeUs: 1000 * Math.floor(nowMs), id: ++lastId }
  const mutation = encodeMutation({ ...bareMutation('put'), contentType: 'text/plain', stamp, ...parts })
  return entryOf(FrameKind.write, key, mutation, { flags: RequestFlag.replicated, bytesMax: 1024, ...fields })
}

export function mergeEntry(key: Uint8Array, record: Uint8Array, fields: EntryFields = {}): RequestFrame {
  return entryOf(FrameKind.replicate, key, record, fields)
}

export function encodeRequest(request: StepRequest): Uint8Array {
  const bytes = new Uint8Array(requestBytes(request))
  writeRequest(bytes, 0, request)
  return bytes
}

export function applyEntry(request: StepRequest, fields: EntryFields = {}): RequestFrame {
  return entryOf(FrameKind.apply, request.operations[0]!.key, encodeRequest(request), { bytesMax: 1 << 20, ...fields })
}

/** Returns a view of all bytes of a frame. */
export const bytesOfFrame = ({ u8, start, bytes }: RequestFrame | ResponseFrame): Uint8Array =>
  u8.subarray(start, start + bytes)

/** Sets the deadline of an entry and submits it. `done` gets a copy of the result. */
export function submit(
  service: Service,
  clock: Clock,
  entry: RequestFrame,
  done: Callback<ResponseFrame>,
  timeoutMs = 1000,
): void {
  entry.deadline = Math.ceil(clock.monotonicMs() + timeoutMs)
  const handler = handlerOf((result) =>
    result instanceof ResponseFrame ? done(undefined, new ResponseFrame().copy(result)) : done(result, undefined),
  )
  service.submit(entry, handler, 0)
}
