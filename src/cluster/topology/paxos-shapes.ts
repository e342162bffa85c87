/** The messages of Paxos and the state of a voter (paxos.ts). */
import * as v from 'valibot'
import { bytes, hex64, integer, maybe } from '../../base/shape.ts'
import { ClusterLimits } from '../../config.ts'

/** A value in messages and on disk: an encoded topology. */
export const valueShape = bytes(0, ClusterLimits.topologyBytesMax)

/** Ballots are ordered by counter, then by proposer, so that no two are equal. */
export const ballotShape = v.object({ counter: integer(0, 2 ** 48 - 1), proposer: hex64 })

export const acceptedShape = v.object({ ballot: ballotShape, value: valueShape })

/** A voter's promise and accepted value. They must be durable: a voter may never forget them. */
export const voterStateShape = v.object({ promised: maybe(ballotShape), accepted: maybe(acceptedShape) })

export const paxosRequestShape = v.variant('type', [
  v.object({ type: v.literal('prepare'), ballot: ballotShape }),
  v.object({ type: v.literal('accept'), ballot: ballotShape, value: valueShape }),
])

export const paxosResponseShape = v.variant('type', [
  v.object({ type: v.literal('promised'), ballot: ballotShape, accepted: maybe(acceptedShape) }),
  v.object({ type: v.literal('accepted'), ballot: ballotShape }),
  // The voter has promised a higher ballot. The proposer can retry with one above that.
  v.object({ type: v.literal('refused'), ballot: ballotShape, promised: ballotShape }),
])
