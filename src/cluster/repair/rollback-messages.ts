/**
 * The messages by which a node asks the other members whether its files were rolled back
 * (rollback-check.ts). A **run** is the life of one process, and the **generation** is a counter
 * that grows with each start and each vote of a node.
 */
import * as v from 'valibot'
import { Codec } from '../../base/codec.ts'
import { flag, type Infer, integer, list, u32, uint } from '../../base/shape.ts'
import { Limits } from '../../config.ts'
import { runProgressShape } from './run-history.ts'

/** Pairs of a partition and an actor's highest counter in it, without counters of 0. */
const countersShape = list(v.tuple([integer(0, Limits.partitions - 1), uint]), Limits.partitions)
export type Counters = Infer<typeof countersShape>

/**
 * A node continues counting from the highest generation that a peer reports. So this bound is far
 * below that of a stored generation. Otherwise a peer could report one so high that the next could
 * not be stored.
 */
const generationShape = integer(0, 2 ** 48 - 1)

const announcementShape = v.object({
  run: u32,
  /** The sender's stored generation, or 0 if none is stored yet. */
  generation: generationShape,
  /** Whether the sender has checked the recipient's evidence, which the recipient may then replace. */
  isChecked: flag,
})
export type Announcement = Infer<typeof announcementShape>

const messageShape = v.variant('type', [
  v.object({ type: v.literal('request'), requestId: u32, actor: v.object({ low: u32, high: u32 }) }),
  v.object({ type: v.literal('response'), requestId: u32, counters: countersShape }),
  v.object({ type: v.literal('announce'), ...announcementShape.entries }),
  // The response to an announcement: the latest progress that the sender has seen of the node that
  // announced. `run` repeats that of the announcement.
  v.object({
    type: v.literal('seen'),
    run: u32,
    progress: v.object({ ...runProgressShape.entries, generation: generationShape }),
  }),
])

export const rollbackCodec = new Codec(3, messageShape)
