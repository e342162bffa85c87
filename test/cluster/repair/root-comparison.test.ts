import assert from 'node:assert/strict'
import { test } from 'node:test'
import { noBytes } from '../../../src/base/bytes.ts'
import type { ReplicaExchange } from '../../../src/cluster/repair/exchange.ts'
import { compareRoots } from '../../../src/cluster/repair/root-comparison.ts'
import type { Summary, SummaryRequest } from '../../../src/cluster/replica/partition-messages.ts'
import type { Callback } from '../../../src/model/requests.ts'

type Summarize = (request: SummaryRequest) => Partial<Summary> | undefined

/** Returns how the exchange of each partition continues, and the partitions of each message. */
function compare(count: number, own: Summarize, peer: Summarize): { outcomes: string[]; messages: number[][] } {
  const outcomes = new Array<string>(count).fill('open')
  const messages: number[][] = []
  const replicaOf = (summarize: Summarize) => ({
    summarize(requests: readonly SummaryRequest[], _call: unknown, done: Callback<readonly Summary[]>) {
      if (summarize === peer) messages.push(requests.map(({ partition }) => partition))
      const summaries = requests.flatMap((request) => {
        const summary = summarize(request)
        return summary ? { ...request, generation: 0, root: Uint8Array.of(1), dotSet: noBytes, ...summary } : []
      })
      done(undefined, summaries)
    },
  })
  const exchanges = Array.from(
    { length: count },
    (_, partition): Partial<ReplicaExchange> => ({
      partition,
      onOwnSummary: () => {},
      onRoots: (_own, _theirs, areEqual) => void outcomes.splice(partition, 1, areEqual ? 'equal' : 'differs'),
      cut: () => void outcomes.splice(partition, 1, 'cut'),
    }),
  )
  compareRoots(exchanges as ReplicaExchange[], replicaOf(own), replicaOf(peer), { purpose: 'repair', timeoutMs: 1 })
  return { outcomes, messages }
}

test('compareRoots(): one message settles each partition by itself', () => {
  const own: Summarize = ({ partition }) => (partition === 3 ? undefined : {})
  const peer: Summarize = ({ partition }) => [{}, { root: Uint8Array.of(2) }, undefined][partition]
  assert.deepEqual(compare(4, own, peer), { outcomes: ['equal', 'differs', 'cut', 'cut'], messages: [[0, 1, 2]] })
})

test('compareRoots(): trees that are not built are not equal', () => {
  const unbuilt = (): Partial<Summary> => ({ root: noBytes })
  assert.deepEqual(compare(1, unbuilt, () => unbuilt()).outcomes, ['differs'])
})

test('compareRoots(): this node learns what the peer knows to be stable, and then compares again', () => {
  const learned: number[] = []
  // Partition 0 has a tombstone, which leaves the tree once it is stable.
  const own: Summarize = ({ partition, stable }) => {
    if (stable.length > 0) learned.push(partition)
    return partition === 0 && stable.length === 0 ? { root: Uint8Array.of(2) } : {}
  }
  assert.deepEqual(compare(2, own, () => ({ stable: Uint8Array.of(7) })).outcomes, ['equal', 'equal'])
  assert.deepEqual(learned, [0, 1])
})

test('compareRoots(): large dot sets are split over several messages', () => {
  const dotSet = new Uint8Array(400_000)
  assert.deepEqual(
    compare(
      5,
      () => ({ dotSet }),
      () => ({}),
    ).messages,
    [
      [0, 1, 2],
      [3, 4],
    ],
  )
})
