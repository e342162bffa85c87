/** Deliberate bugs in the eviction of members that stay down, and in their return. */
import { AntiEntropy } from '../../src/cluster/repair/anti-entropy.ts'
import type { Bug } from './bug.ts'
import { withOptions } from './inject.ts'

const decision = 'src/cluster/healing/decision.ts'
const healer = 'src/cluster/healing/healer.ts'
const forgetter = 'src/cluster/healing/forgetter.ts'
const removal = (name: string) => ({
  file: 'test/sim/cluster/healing/removed-nodes.test.ts',
  name: `Removed nodes: ${name}`,
})
const story = (name: string) => ({
  file: 'test/sim/cluster/healing/unattended-run.test.ts',
  name: `Healing: the story ${name} ends well without an operator`,
})
const rule = (name: string) => ({ file: 'test/sim/cluster/healing/healing-rules.test.ts', name: `Healing: ${name}` })
const smallDisks = (name: string) => ({
  file: 'test/sim/cluster/healing/small-disks.test.ts',
  name: `Small disks: ${name}`,
})
const decides = (name: string) => ({ file: 'test/cluster/healing/decision.test.ts', name: `Eviction: ${name}` })

export const bugs: readonly Bug[] = [
  {
    name: 'evicts without a spare node',
    patch: { file: decision, find: 'up.length < replicationFactor', replace: 'false' },
    test: story('noSpareNode'),
  },
  {
    name: 'evicts during an outage',
    patch: { file: decision, find: '4 * lost > size', replace: 'false' },
    test: story('outage'),
  },
  {
    name: 'evicts one node after another in a cascade',
    patch: { file: decision, find: 'unreplacedIn(topology, member.site, counted)', replace: '0' },
    test: decides('stops a cascade at a quarter of the site, until the evicted nodes are replaced'),
  },
  {
    name: 'evicts the last nodes of a zone',
    patch: { file: decision, find: 'after.size >= Math.min(before.size, replicationFactor)', replace: 'true' },
    test: story('zoneOutage'),
  },
  {
    name: 'evicts a member that may have the only copy',
    patch: {
      file: decision,
      find: "type: 'leave', nodeId, isDown: true",
      replace: "type: 'leave', nodeId, isDown: false",
    },
    test: story('twoReplicas'),
  },
  {
    name: 'ends the span of strong buckets by an eviction',
    patch: { file: decision, find: 'after.spans !== topology.spans', replace: 'false' },
    test: decides('cancels the join of a dead node, unless that ends the span of strong buckets'),
  },
  {
    name: 'gives the votes to members that are down',
    patch: { file: decision, find: 'hasMajority(after.voters, (voter) => !isDown(voter))', replace: 'true' },
    test: decides('waits if most of the next voters are down'),
  },
  {
    name: 'evicts although the disks are too small',
    patch: { file: decision, find: '?? spaceWaitOf(topology, wanted, reports, isDown)', replace: '' },
    test: decides('waits while a node lacks the disk space for its part'),
  },
  {
    name: 'takes a broken link for a dead node',
    patch: { file: decision, find: 'reachedWaitOf(nodeId, healAfterMs, reports)', replace: 'undefined' },
    test: story('brokenLink'),
  },
  {
    name: 'counts the time of an outage',
    patch: { file: healer, find: 'isOutage ? 0 :', replace: '' },
    test: rule('the time of an outage does not count towards an eviction'),
  },
  {
    name: 'keeps no tombstones for an evicted node',
    patch: { file: 'src/cluster/repair/held-horizons.ts', find: 'return safeMs', replace: 'return horizonMs' },
    test: story('returnsLate'),
  },
  {
    name: 'accepts the data of a forgotten node',
    patch: {
      file: 'src/cluster/data-channel.ts',
      find: 'this.#options.forgetter.refusesDataOf(topology, from.nodeId)',
      replace: 'false',
    },
    test: story('isForgotten'),
  },
  {
    name: 'keeps no tombstones for a removed node',
    patch: {
      file: 'src/cluster/topology/former-members.ts',
      find: '...removedWithData.map(({ nodeId, downAtMs })',
      replace: '...removedWithData.slice(0, 0).map(({ nodeId, downAtMs })',
    },
    test: { ...story('removedReturns'), name: 'Healing: deleted keys stay deleted whenever a removed node returns' },
  },
  {
    name: 'purges tombstones in a partition that it holds alone, while a removed node may return',
    patch: {
      file: 'src/cluster/repair/partition-replica.ts',
      find: ' || topology.removedWithData.length > 0',
      replace: '',
    },
    test: removal('no deleted key returns with one of 5 that were removed from 6'),
  },
  {
    name: 'remembers a removed node for which cluster version 1 keeps no tombstones',
    patch: { file: forgetter, find: ' || isDown(nodeId)', replace: '' },
    test: removal('cluster version 1 forgets a node that is down, until an operator accepts its data'),
  },
  {
    name: 'accepts the data of a node that an earlier release has removed',
    patch: { file: forgetter, find: "'unknown' || this.#outdated.has(nodeId)", replace: "'unknown'" },
    test: removal('the data of one that an earlier release has removed waits, even if all start together'),
  },
  {
    name: 'lets a node rejoin that an operator has removed',
    patch: {
      file: 'src/cluster/topology/transitions.ts',
      find: 'eviction === undefined) return withoutEvictions(members, [nodeId])',
      replace: 'eviction === undefined) return [...members]',
    },
    test: rule('a node that an operator removes during its rebuild stays out'),
  },
  {
    name: 'finishes joins only when all partitions have moved',
    patch: { file: 'src/cluster/topology/move-driver.ts', find: '!isRefusal(apply(topology))', replace: 'false' },
    test: story('secondDeath'),
  },
  {
    name: 'waits for a dead member before it leaves',
    patch: { file: 'src/member/member.ts', find: 'this.healer.isDueForEviction(target)', replace: 'false' },
    test: rule('hints for a dead member do not keep a node from leaving'),
  },
  {
    name: 'lets a move take the headroom',
    patch: {
      file: 'src/engine/storage/partitions/ingests.ts',
      find: 'budget.refusalOfMove(ingest.used)',
      replace: 'budget.refusalOfTable()',
    },
    test: smallDisks('a leave waits without retrying, clients write meanwhile, and a new node ends it'),
  },
  {
    name: 'keeps a wave whose receiver lacks space',
    patch: { file: 'src/cluster/topology/move-driver.ts', find: 'concerned.some(this.#needsSpace)', replace: 'false' },
    test: smallDisks('a leave waits without retrying, clients write meanwhile, and a new node ends it'),
  },
  {
    name: 'fetches the rest of a partition while it hands it over',
    patch: {
      file: 'src/cluster/repair/exchange.ts',
      find: "if (this.#wanted !== 'push') return fetch()",
      replace: 'return fetch()',
    },
    test: {
      file: 'test/cluster/repair/exchange.test.ts',
      name: 'Exchange: a node that hands over a partition fetches no key that it lacks',
    },
  },
  {
    name: 'waits for space that it has',
    patch: { file: 'src/cluster/repair/move-space.ts', find: 'spareBytes < this.#wantedBytes && ', replace: '' },
    test: smallDisks('a further replica waits until space is freed, and then continues at once'),
  },
  {
    name: 'counts the time until a replacement from the start of the new node',
    patch: { file: decision, find: '...reported.filter(({ nodeId }) => nodeId === leaver)', replace: '' },
    test: story('restartsWhileWaiting'),
  },
  {
    name: 'removes an evicted node whose name was taken',
    patch: { file: 'src/cluster/topology/evictions.ts', find: 'isTaken && mayReturn(listed, nowMs)', replace: 'false' },
    test: story('losesItsName'),
  },
  {
    name: 'never replaces its successor',
    patch: {
      file: 'src/member/lifecycle/registration.ts',
      find: '? returningEntryOf(before, self) :',
      replace: '? undefined :',
    },
    test: rule('a node whose volume is back replaces the empty node, which is evicted and may do the same'),
  },
  {
    name: 'leaves the keys of strong buckets out of exchanges',
    plant: () =>
      withOptions(AntiEntropy, ({ bucketOf, isRetiredBucket }) => {
        const isStrong = (id: number): boolean => bucketOf(id)?.consistency === 'strong'
        return {
          bucketOf: (id) => (isStrong(id) ? undefined : bucketOf(id)),
          isRetiredBucket: (id) => isStrong(id) || isRetiredBucket(id),
        }
      }),
    test: rule('a node that returns gets the strong writes that it missed, also without hints'),
  },
]
