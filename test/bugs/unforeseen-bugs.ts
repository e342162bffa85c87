/** Deliberate bugs in writes that were chosen without a look at the simulator's checkers. */

import { Replications } from '../../src/cluster/coordinator/replications.ts'
import { FrameKind } from '../../src/engine/frames/frame.ts'
import { handlerOf, nobody } from '../../src/engine/frames/operation.ts'
import type { Handler } from '../../src/engine/frames/request-frame.ts'
import { ResponseFrame } from '../../src/engine/frames/response-frame.ts'
import { apply, seenIn } from '../../src/model/versions/mutation.ts'
import { decodeMutation } from '../../src/model/versions/mutation-codec.ts'
import { compareStamps } from '../../src/model/versions/stamp.ts'
import type { Bug } from './bug.ts'
import { mutationTest, responses, secondPass } from './catchers.ts'
import { wrap, wrapFunction } from './inject.ts'

export const bugs: readonly Bug[] = [
  {
    name: 'compares stamps by their time alone',
    patch: { file: 'src/buckets/available/write-rules.ts', find: '|| id - stamp.id', replace: '' },
    plant: () => wrapFunction(compareStamps, (original, a, b) => (a && b ? a.timeUs - b.timeUs : original(a, b))),
    test: mutationTest('apply() stores a first pass only if it is later than the last blind stamp and has no siblings'),
  },
  {
    name: 'acknowledges a second pass with the acks of the first',
    plant() {
      const firstPasses = new WeakMap<Handler, { readonly write: string; readonly acks: ResponseFrame }>()
      wrap(Replications, 'replicate', (original, entry, record, holder, flags, stampUs, handler, token) => {
        const write = `${decodeMutation(entry.body)?.stamp?.id} ${entry.deadline}`
        const first = firstPasses.get(handler)
        const isSecond = entry.kind === FrameKind.write && first?.write === write
        const keep = handlerOf((result) => {
          if (result instanceof ResponseFrame)
            firstPasses.set(handler, { write, acks: new ResponseFrame().copy(result) })
          handler.onResult(result, token)
        })
        original(entry, record, holder, flags, stampUs, isSecond ? nobody : keep, token)
        if (!isSecond) return
        first.acks.flags = 0
        handler.onResult(first.acks, token)
      })
    },
    test: secondPass('a write fails if only its first pass reaches a quorum'),
  },
  {
    name: 'leaves the dot of a context to the replica that applies the write first',
    plant() {
      let isApplying = false
      wrapFunction(apply, (original, ...args) => {
        isApplying = true
        const result = original(...args)
        isApplying = false
        return result
      })
      wrapFunction(seenIn, (original, context, actors) =>
        original(isApplying ? context : { ...context, dot: undefined }, actors),
      )
    },
    test: responses('a replica that missed the last write of a client fetches it before the next write'),
  },
  {
    name: 'does not say in an ack that the replica lost data',
    patch: {
      file: 'src/cluster/replica/local-shards.ts',
      find: 'sent.flags |= RequestFlag.resyncing',
      replace: 'sent.flags |= 0',
    },
    test: {
      file: 'test/sim/cluster/requests/write-order.test.ts',
      name: 'Write order: a replica that lost its disk does not vouch for the order of a write',
    },
  },
]
