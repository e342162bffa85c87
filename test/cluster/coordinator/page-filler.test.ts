import assert from 'node:assert/strict'
import { test } from 'node:test'
import { keyText, noBytes } from '../../../src/base/bytes.ts'
import type { EpochMs } from '../../../src/base/ids.ts'
import type { ReplicaSetRead } from '../../../src/cluster/coordinator/list-replicas.ts'
import { type OpenPage, PageFiller } from '../../../src/cluster/coordinator/page-filler.ts'
import { quorumLevel, ReplicaHealth } from '../../../src/cluster/quorum.ts'
import type { ReplicaPage } from '../../../src/cluster/replica/replica-pages.ts'
import { positionBefore } from '../../../src/engine/shard/key-range.ts'
import { toBytes } from '../../support/bytes.ts'
import { recordOfWrite } from './sample-records.ts'

const nowMs = 1000 as EpochMs
const [first, second] = [recordOfWrite(1), recordOfWrite(2)]
const deleted = recordOfWrite(2, { tombstone: true, value: noBytes })
const expired = recordOfWrite(1, { expiresAtMs: nowMs - 1 })

function pageOf(records: Record<string, Uint8Array>, more: Partial<ReplicaPage> = {}): ReplicaPage {
  const entries = Object.entries(records).flatMap(([key, record]) => {
    const head = Buffer.alloc(6)
    head.writeUInt16LE(key.length)
    head.writeUInt32LE(record.length, 2)
    return [head, toBytes(key), record]
  })
  return { entries: new Uint8Array(Buffer.concat(entries)), end: undefined, isDurable: true, ...more }
}

/** Takes partition 0 from the responses of the nodes n0, n1 and so on. This node is n0. */
function take(responses: ReplicaPage[], options: Partial<OpenPage> = {}) {
  const nodes = responses.map((_, at) => `n${at}`)
  const all = 2 ** nodes.length - 1
  const groups = [all]
  const read: ReplicaSetRead = {
    ...{ partition: 0, nodes, epoch: 1, wanted: groups, groups, level: quorumLevel, health: new ReplicaHealth() },
    ...{ asked: all, waiting: 0, acks: all },
    responses: responses.map((page, at) => ({ node: nodes[at]!, first: 0, pages: [page] })),
  }
  const page: OpenPage = {
    scope: { bucketId: 1, prefix: noBytes, values: false },
    ...{
      limit: 10,
      valuesOf: undefined,
      wholePartitions: false,
      withDeleted: false,
      counts: false,
      agreed: undefined,
      hasReservedKeys: false,
      count: 0,
      wantsAllValues: false,
      hasOutlines: true,
      wantsStates: false,
    },
    ...{ partition: 0, after: undefined, keys: [], found: [], bytes: 0, dead: 0, deadWanted: 0, receipt: undefined },
    hasOneReplicaSet: true,
    ...options,
  }
  const taken = new PageFiller('n0', { epochMs: () => nowMs }).takePartition(page, read)
  return { taken, page, keys: page.keys.map((key) => keyText(key)).join('') }
}

test('PageFiller: shows a key if the join of its records is live', () => {
  const cases: [what: string, ReplicaPage[], Partial<OpenPage>, keys: string, dead: number][] = [
    ['both have it', [pageOf({ k: first }), pageOf({ k: first })], {}, 'k', 0],
    ['one has missed the write', [pageOf({ k: first }), pageOf({})], {}, 'k', 0],
    ['one has missed the delete', [pageOf({ k: first }), pageOf({ k: deleted })], {}, '', 1],
    ['it has expired', [pageOf({ k: expired })], {}, '', 1],
    ['the list wants deleted keys', [pageOf({ k: deleted })], { withDeleted: true }, 'k', 0],
    ['the only replica knows that it is live', [pageOf({ k: noBytes })], {}, 'k', 0],
    ['the kind of bucket finds no value', [pageOf({ k: first })], { valuesOf: () => [] }, '', 1],
  ]
  for (const [what, responses, options, ...expected] of cases) {
    const { taken, page, keys } = take(responses, options)
    assert.deepEqual([taken, page.partition, keys, page.dead], ['all', 1, ...expected], what)
  }
})

test('PageFiller: stops before a key that the responses leave undecided, and asks for more', () => {
  const cases: [what: string, ReplicaPage, wantsDead: boolean][] = [
    ['the other may have deleted it', pageOf({ j: first }, { hasSkipped: true }), true],
    ['the other has a later version, without its value', pageOf({ j: first, k: second }, { isValueless: true }), false],
  ]
  for (const [what, other, wantsDead] of cases) {
    const { taken, page, keys } = take([pageOf({ j: first, k: first }), other])
    assert.deepEqual([taken, keys, page.wantsAllValues, page.deadWanted > 0], ['undecided', 'j', true, wantsDead], what)
    assert.deepEqual([page.partition, page.after], [0, positionBefore(toBytes('k'))], what)
  }
})

test('PageFiller: reports a malformed record', () => {
  assert.equal(take([pageOf({ k: Uint8Array.of(1, 2, 3) })]).taken, 'unreadable')
  assert.equal(take([pageOf({ k: noBytes }), pageOf({ k: noBytes })]).taken, 'unreadable')
  assert.equal(take([pageOf({ k: first })], { valuesOf: () => undefined }).taken, 'unreadable')
})

test('PageFiller: continues where the page is full or a response ends, and else in the next partition', () => {
  const both = { j: first, k: first }
  const cases: [what: string, ReplicaPage[], Partial<OpenPage>, keys: string, after: string | undefined][] = [
    ['full before the last key', [pageOf(both)], { limit: 1 }, 'j', 'j'],
    ['full at the last key', [pageOf(both)], { limit: 2 }, 'jk', undefined],
    ['a response ends', [pageOf(both), pageOf({ j: first }, { end: toBytes('jj') })], {}, 'j', 'jj'],
    ['whole partitions of one replica', [pageOf(both)], { limit: 1, wholePartitions: true }, 'jk', undefined],
    ['whole partitions of two', [pageOf(both), pageOf(both)], { limit: 1, wholePartitions: true }, 'j', 'j'],
  ]
  for (const [what, responses, options, shown, after] of cases) {
    const { taken, page, keys } = take(responses, options)
    const position = after === undefined ? ['all', 1, undefined] : ['part', 0, after]
    assert.deepEqual([keys, taken, page.partition, page.after && keyText(page.after)], [shown, ...position], what)
  }
})

test("PageFiller: refers to a replica's response only if the page shows all of it", () => {
  const response = pageOf({ k: first })
  const scope = { bucketId: 1, prefix: noBytes, values: true }
  const cases: [what: string, ReplicaPage[], Partial<OpenPage>, isView: boolean][] = [
    ['the only replica', [response], {}, true],
    ['one of two', [response, response], {}, false],
    ['another node has other partitions of the round', [response], { hasOneReplicaSet: false }, false],
    ['only values tell which keys are dead', [response], { valuesOf: (record) => record.versions }, false],
  ]
  for (const [what, responses, options, isView] of cases) {
    const { keys, found } = take(responses, { scope, ...options }).page
    const views = [keys[0]!, found[0]!.record.u8].map(({ buffer }) => buffer === response.entries.buffer)
    assert.deepEqual(views, [isView, isView], what)
  }
})
