/** Tests which replicas are read, written and counted at each stage of a move, and which requests are refused. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { beginMoves } from '../../../src/cluster/topology/moves.ts'
import {
  ackGroups,
  checkEpochs,
  epochsAt,
  quorumsMissing,
  readSet,
  replicasOf,
} from '../../../src/cluster/topology/replica-sets.ts'
import { everySite } from '../../../src/cluster/topology/sites.ts'
import { type PartitionState, type Stage, stages, type Topology } from '../../../src/cluster/topology/topology.ts'
import { changeMembers } from '../../../src/cluster/topology/transitions.ts'
import { afterTransition, clusterOf, joinOf, nextMove, walk } from './topology-fixture.ts'

const at = (stage: Stage, old: string, added: string): PartitionState => ({
  stage,
  old: old.split(''),
  new: added.split(''),
  since: 5,
  minEpoch: 4,
})

const groupsOf = (partition: PartitionState) => ackGroups(partition, everySite, () => 'default')

test('Replica sets: each stage of a move has its own read, write and ack sets', () => {
  const rows = stages.map((stage) => {
    const partition = at(stage, 'abc', 'bcd')
    const groups = groupsOf(partition).map((group) => group.join(''))
    const [read, write, stability] = (['read', 'write', 'stability'] as const).map((purpose) =>
      replicasOf(partition, purpose).join(''),
    )
    return `${stage}: reads ${read}, writes ${write}, acks ${groups.join(' and ')}, stability ${stability}`
  })
  assert.deepEqual(rows, [
    'stable: reads abc, writes abc, acks abc, stability abc',
    'writeBothReadOld: reads abc, writes abcd, acks abc and bcd, stability abcd',
    'streaming: reads abc, writes abcd, acks abc and bcd, stability abcd',
    'writeBothReadNew: reads bcd, writes bcda, acks abc and bcd, stability bcda',
    'cleanUp: reads bcd, writes bcd, acks bcd, stability bcda',
  ])
})

test('Replica sets: a move has one ack group only if both lists have the same nodes', () => {
  assert.deepEqual(groupsOf(at('streaming', 'ab', 'ba')), [['a', 'b']])
  assert.deepEqual(groupsOf(at('streaming', 'a', 'abc')), [['a'], ['a', 'b', 'c']])
  assert.deepEqual(groupsOf(at('streaming', 'abc', 'a')), [['a', 'b', 'c'], ['a']])
})

test('checkEpochs(): a replica accepts requests only from its own and adjacent stages, up to a fence', () => {
  let topology = afterTransition(clusterOf(3), (before) => changeMembers(before, [joinOf(3)]))
  const partition = topology.partitions.findIndex(({ old, new: added }) => old.join() !== added.join())
  const epochs: Topology[] = [topology]
  topology = afterTransition(topology, (before) => beginMoves(before))
  epochs.push(topology)
  while (topology.partitions[partition]!.stage !== 'stable') {
    topology = afterTransition(topology, nextMove(topology)!)
    epochs.push(topology)
  }
  assert.equal(epochs.length, stages.length + 1)
  for (const [own, replica] of epochs.entries()) {
    for (const [other, request] of epochs.entries()) {
      const outcome = checkEpochs(epochsAt(replica, partition), epochsAt(request, partition))
      const isFence = stages[Math.max(own, other)]?.startsWith('writeBoth')
      const wanted =
        Math.abs(own - other) <= (isFence ? 0 : 1) ? 'accepted' : other < own ? 'requestBehind' : 'replicaBehind'
      assert.equal(outcome, wanted, `replica at ${own}, request at ${other}`)
    }
  }
})

test('checkEpochs(): if a request is accepted, read and write majorities overlap (slow)', () => {
  const random = new SeededRandom('fences')
  const majority = (list: readonly string[]): number => Math.floor(list.length / 2) + 1
  /** Whether every majority of one list meets every majority of the other. */
  const doMeet = (read: readonly string[], group: readonly string[]): boolean =>
    majority(read) + majority(group) > new Set([...read, ...group]).size
  let pairs = 0
  for (let run = 0; run < 20; run++) {
    const epochs = [...walk(random, 100, 8)]
    for (const [own, replica] of epochs.entries()) {
      for (const request of epochs.slice(Math.max(0, own - 12), own)) {
        for (const index of replica.partitions.keys()) {
          if (checkEpochs(epochsAt(replica, index), epochsAt(request, index)) !== 'accepted') continue
          pairs++
          const sides = [replica.partitions[index]!, request.partitions[index]!] as const
          for (const [reader, writer] of [sides, sides.toReversed() as [PartitionState, PartitionState]]) {
            const read = readSet(reader)
            // Data written only to the old replicas is copied before the new replicas are read.
            const isCovered = groupsOf(writer).some((group) => doMeet(read, group))
            assert.ok(isCovered, `${reader.stage} reads ${read}, ${writer.stage} writes ${groupsOf(writer)}`)
          }
        }
      }
    }
  }
  assert.ok(pairs > 10_000)
})

test('quorumsMissing(): the result follows the members that are down, and is computed once for them', () => {
  const topology = clusterOf(3)
  const [first, second] = topology.members
  const missingWithout = (...down: string[]) =>
    quorumsMissing(topology, (nodeId) => !down.includes(nodeId), first!.site)
  const [one, two] = [[first!.nodeId], [first!.nodeId, second!.nodeId]]
  const counts = [[], one, two, one, []].map((down) => missingWithout(...down).length)
  assert.deepEqual(counts, [0, 0, topology.partitions.length, 0, 0])
  assert.equal(missingWithout(...two), missingWithout(...two))
})
