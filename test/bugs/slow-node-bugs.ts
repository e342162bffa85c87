/** Deliberate bugs in the handling of slow nodes: one for each rule. */
import { Hysteresis } from '../../src/base/hysteresis.ts'
import { substituteOf } from '../../src/buckets/strong/term.ts'
import { slowCauseOf } from '../../src/cluster/membership/slowness-detector.ts'
import { bypassedReplicas, slowMinorityOf } from '../../src/cluster/quorum.ts'
import { Stragglers } from '../../src/cluster/replica/stragglers.ts'
import type { Bug } from './bug.ts'
import { overriding, wrap, wrapFunction } from './inject.ts'

const testIn = (file: string) => (name: string) => ({
  file: `test/sim/cluster/faults/${file}.test.ts`,
  name: `Slow nodes: ${name}`,
})
const latencyTest = testIn('slow-latency')
const movesTest = testIn('slow-moves')
const patchOf = (file: string, find: string, replace: string) => ({ file: `src/${file}`, find, replace })

export const bugs: readonly Bug[] = [
  {
    name: 'asks a straggler as early as any other replica',
    plant: () => wrap(Stragglers, 'has', () => false),
    test: latencyTest('a coordinator reads around a slow link, for which no node is declared slow'),
  },
  {
    name: 'lists from a slow node',
    patch: patchOf('cluster/coordinator/list-replicas.ts', 'fast & ~health.straggling', 'fast'),
    test: latencyTest('the p99 of available buckets recovers in 5 s from a slow cpu at one of 3 nodes'),
  },
  {
    name: 'keeps a slow leader',
    plant: () => wrapFunction(substituteOf, () => -1),
    test: latencyTest('the p99 of strong buckets recovers in 5 s from a slow network at one of 3 nodes'),
  },
  {
    name: 'writes to its own slow disk first',
    patch: patchOf('buckets/available/writes.ts', "slowNodes.stateOf(self) === 'disk'", 'false'),
    test: latencyTest('a coordinator with a slow disk writes to available buckets as fast as usual'),
  },
  {
    name: 'lets writes skip a slow node',
    plant: () =>
      wrapFunction(bypassedReplicas, (original, groups, level, health) =>
        original(groups, level, overriding(health, { stalled: health.slow })),
      ),
    test: latencyTest('a slow node gets every write of available buckets, and keeps its clients'),
  },
  {
    name: 'declares a node slow although its peers are as slow',
    plant: () =>
      wrapFunction(slowCauseOf, (original, own, peers) =>
        original(
          own,
          peers.map((peer) => ({ ...peer, lateMs: 0 })),
        ),
      ),
    test: movesTest('no leader moves while all nodes, or two of three, are equally slow'),
  },
  {
    name: 'moves an origin although most of its replicas are slow',
    plant: () => wrapFunction(slowMinorityOf, (_, group, { slow }) => group & slow),
    test: movesTest('the origin stays if most replicas of its key have declared themselves slow'),
  },
  {
    name: 'takes a busy node for a slow one',
    plant: () => wrapFunction(slowCauseOf, (original, own, peers) => original({ ...own, cpuShare: 0 }, peers)),
    test: movesTest('among 7 nodes, the leader of a hot key is only busy'),
  },
  {
    name: 'forgets the relapses of a slow node',
    patch: patchOf('base/hysteresis.ts', 'this.#relapses + 1', '0'),
    test: movesTest('a node that relapses after 9 s moves its origin at most 3 times in 3 minutes'),
  },
  {
    name: 'never ends the declaration of a slow node',
    plant: () =>
      wrap(Hysteresis, 'sample', function (original, isBad) {
        original(isBad || this.isRaised)
      }),
    test: movesTest('the leader leaves a slow node, and returns after its recovery'),
  },
  {
    name: 'moves a sticky origin off a slow node',
    patch: patchOf('buckets/merging/origin.ts', 'this.#isSticky ? 0 :', ''),
    test: movesTest('SET NX has one winner, although only some nodes know that its origin is slow'),
  },
]
