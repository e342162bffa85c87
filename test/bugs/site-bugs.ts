/** Deliberate bugs in sites, and in requests that degrade. */
import { Reachability } from '../../src/cluster/membership/reachability.ts'
import { degradedGroup } from '../../src/cluster/quorum.ts'
import { HintStore } from '../../src/cluster/repair/hint-store.ts'
import { RepairTracker } from '../../src/cluster/repair/repair-tracker.ts'
import { siteOfTarget } from '../../src/cluster/replica/replica-map.ts'
import { groupChangesOf } from '../../src/cluster/topology/replica-sets.ts'
import type { Bug } from './bug.ts'
import { wrap, wrapFunction } from './inject.ts'

const sitesTest = (name: string) => ({ file: 'test/sim/cluster/sites-sim.test.ts', name })
const degradedTest = (name: string) => ({ file: 'test/sim/cluster/requests/degraded.test.ts', name })
const catchesUp = (how: string) => sitesTest(`Both sites go on during a cut, report its lag, and catch up by ${how}`)

export const bugs: readonly Bug[] = [
  {
    name: 'degrades as soon as a replica is late',
    plant() {
      wrap(Reachability, 'isGone', function (_original, nodeId) {
        return this.isOverdue(nodeId)
      })
      wrap(Reachability, 'isAlive', function (original, nodeId) {
        return original(nodeId) && !this.isOverdue(nodeId)
      })
    },
    test: degradedTest('One replica that is down, or a slow moment of two, degrades nothing'),
  },
  {
    name: 'lets a resyncing replica acknowledge a degraded write alone',
    plant: () => wrapFunction(degradedGroup, (original, group, silent) => original(group, silent, 0)),
    test: degradedTest('A resyncing replica never responds alone, and does not keep a whole one from responding'),
  },
  {
    name: 'keeps no hint for a site',
    plant: () =>
      wrap(HintStore, 'missed', (original, target, ...rest) =>
        siteOfTarget(target) === undefined ? original(target, ...rest) : undefined,
      ),
    test: catchesUp('hints'),
  },
  {
    name: 'leaves writes without a hint out of the lag',
    plant: () => wrap(RepairTracker, 'lacksSinceMs', () => Number.POSITIVE_INFINITY),
    test: catchesUp('exchanges if the hints overflow'),
  },
  {
    name: 'moves the home before the new one has caught up',
    plant: () => wrapFunction(groupChangesOf, () => []),
    test: sitesTest('The home moves without a failed request, also with writes that have not crossed yet'),
  },
]
