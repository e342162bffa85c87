/**
 * Deliberate bugs in writes that were chosen without a look at the simulator's checkers. They show
 * whether it finds mistakes that it was not built for.
 */
import { WriteAcks } from '../../src/replication/coordinator/write-acks.ts'
import type { Acked, WriteTarget } from '../../src/replication/coordinator/write-group.ts'
import { DotAssigner } from '../../src/replication/coordinator/write-naming.ts'
import { OwnReplica } from '../../src/replication/replica/own-replica.ts'
import { apply, seenIn } from '../../src/versions/mutation.ts'
import { compareStamps } from '../../src/versions/stamp.ts'
import type { Bug } from './bug.ts'
import { randomSweep } from './catchers.ts'
import { wrap, wrapFunction } from './inject.ts'

export const bugs: readonly Bug[] = [
  {
    name: 'compares stamps by their time alone',
    patch: { file: 'src/shard/available-writes.ts', find: '|| id - stamp.id', replace: '' },
    plant: () => wrapFunction(compareStamps, (original, a, b) => (a && b ? a.timeUs - b.timeUs : original(a, b))),
    test: randomSweep,
    foundBySeed: 1,
  },
  {
    name: 'acknowledges a second pass with the acks of the first',
    plant() {
      const firstPasses = new WeakMap<WriteTarget, Acked>()
      wrap(WriteAcks, 'collect', (original, target, bytes, node, response, check, done) => {
        const first = firstPasses.get(target)
        original(target, bytes, node, response, check, (error, acked) => {
          if (first !== undefined) return
          if (acked !== undefined) firstPasses.set(target, acked)
          done(error, acked)
        })
        if (first !== undefined) done(undefined, first)
      })
    },
    test: randomSweep,
    foundBySeed: 1,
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
    test: randomSweep,
    foundBySeed: 8,
  },
  {
    name: 'forgets the silent replicas once another has assigned a dot',
    plant: () =>
      wrap(DotAssigner, 'assignDot', (original, request, nodes, deadlineMs, done) =>
        original(request, nodes, deadlineMs, (named) =>
          done(named.response instanceof Error ? named : { ...named, mayHaveDuplicates: false }),
        ),
      ),
    test: randomSweep,
    foundBySeed: 8,
  },
  {
    name: 'does not say in an ack that the replica lost data',
    plant() {
      wrap(OwnReplica, 'write', (original, request, call, done) =>
        original(request, call, (error, written) => done(error, written && { ...written, isResyncing: false })),
      )
      wrap(OwnReplica, 'merge', (original, request, call, done, dotSet) =>
        original(request, call, (error, merged) => done(error, merged && { ...merged, isResyncing: false }), dotSet),
      )
    },
    test: {
      file: 'test/sim/cluster/write-order.test.ts',
      name: 'Write order: a replica that lost its disk does not vouch for the order of a write',
    },
  },
]
