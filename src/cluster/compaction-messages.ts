/**
 * The messages of `sunwise compact` (node/compaction/compactions.ts), from cluster version 3 on. The
 * node that coordinates a compaction polls every member with the same request.
 */
import * as v from 'valibot'
import { Codec } from '../base/codec.ts'
import { flag, hex64, type Infer, maybe, u32, uint } from '../base/shape.ts'
import { compactionStages } from '../model/compaction.ts'
import { compactionStates, compactionSteps } from './documents.ts'

const text = v.string()
const step = v.picklist(compactionSteps)
const failure = v.object({ code: text, message: text })

const requestShape = v.object({
  /** The state of the whole compaction, so that any member can tell it to a client. */
  compaction: v.object({
    id: hex64,
    bucket: v.optional(text),
    state: v.picklist(compactionStates),
    step,
    partitions: uint,
    partitionsTotal: uint,
    bytesBefore: uint,
    bytesAfter: uint,
    evicted: v.array(text),
    salvaged: v.array(text),
    error: v.optional(failure),
  }),
  bucketId: maybe(u32),
  /** The member must first use the buckets of this epoch. */
  epoch: u32,
  stage: v.picklist(compactionStages),
  /** The member has responded before. If it does not know the compaction, it has restarted. */
  isKnown: flag,
})
export type CompactionRequest = Infer<typeof requestShape>

const partShape = v.object({
  isStageDone: flag,
  step,
  /** The hints, or the comparisons, that the stage still waits for. */
  left: uint,
  isDiskFull: flag,
  partitions: uint,
  bytesBefore: uint,
  bytesAfter: uint,
  salvaged: v.array(text),
  error: maybe(failure),
})
export type PartReport = Infer<typeof partShape>

export const compactionCodec = new Codec(
  1,
  v.variant('type', [
    v.object({ type: v.literal('request'), requestId: u32, request: requestShape }),
    v.object({ type: v.literal('response'), requestId: u32, part: partShape }),
  ]),
)
