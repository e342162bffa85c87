/** Messages between the node that drives the moves and the others (move-driver.ts). */
import * as v from 'valibot'
import { Codec } from '../../base/codec.ts'
import { flag, u32 } from '../../base/shape.ts'

/** A node's progress with the current moves. */
export const moveProgressShape = v.object({
  /**
   * The node uses this epoch, and has finished all requests that it accepted under earlier ones. 0:
   * it uses none yet.
   */
  epoch: u32,
  /**
   * Whether the node has done its work for this epoch. A new replica has the data of the old ones,
   * an old one has handed over its data.
   */
  isDone: flag,
  /** Whether the node's transfers have brought much data since it adopted the epoch. */
  hasCopiedMuch: flag,
  /** Whether the node cannot receive partitions (../repair/move-space.ts). */
  lacksSpace: flag,
})

const messageShape = v.variant('type', [
  // The sender drives the moves of this epoch.
  v.object({ type: v.literal('request'), epoch: u32 }),
  v.object({ type: v.literal('response'), progress: moveProgressShape }),
])

export const moveCodec = new Codec(4, messageShape)
