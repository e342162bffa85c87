/**
 * Golden vectors and fuzzing for every declared message and record (src/base/codec.ts). The vectors
 * are in the snapshot file beside this one. They must never change, because other releases read
 * these bytes. A changed shape needs a second codec (CONTRIBUTING.md). Record the vectors of a new
 * one with:
 *
 *   node --test --test-update-snapshots test/frozen-formats/declared-formats.test.ts
 */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { noId } from '../../src/base/ids.ts'
import { incarnationCodec } from '../../src/cluster/cluster-peers.ts'
import { compactionCodec } from '../../src/cluster/compaction-messages.ts'
import { admissionCodec } from '../../src/cluster/membership/admission.ts'
import { memberStates } from '../../src/cluster/membership/member-state.ts'
import { decodeMessage, encodeMessage } from '../../src/cluster/membership/messages.ts'
import { speedCodec } from '../../src/cluster/membership/speed-messages.ts'
import { peerProgressCodec } from '../../src/cluster/repair/peer-progress.ts'
import { rollbackCodec } from '../../src/cluster/repair/rollback-messages.ts'
import { runsCodec } from '../../src/cluster/repair/run-history.ts'
import { transfersCodec } from '../../src/cluster/repair/transfers-format.ts'
import {
  attestedPartitionsMax,
  comparedNodesMax,
  decodePartitionMessage,
  encodePartitionMessage,
  partitionFailure,
} from '../../src/cluster/replica/partition-messages.ts'
import { type NodeReport, reportCodec } from '../../src/cluster/reports.ts'
import { clockCodec } from '../../src/cluster/time/clock-sync.ts'
import { epochSyncCodec } from '../../src/cluster/topology/epoch-sync.ts'
import { moveCodec } from '../../src/cluster/topology/move-messages.ts'
import {
  applyDelta,
  decodeTopology,
  digestOf,
  encodeDelta,
  encodeTopology,
} from '../../src/cluster/topology/topology-codec.ts'
import { topologyLogCodec } from '../../src/cluster/topology/topology-log-messages.ts'
import { acceptorCodec, counterCodec, voteCodec } from '../../src/cluster/topology/topology-log-store.ts'
import { ClusterLimits, Limits } from '../../src/config.ts'
import {
  decodeNotificationMessage,
  encodeNotificationMessage,
  ItemKind,
} from '../../src/engine/notifications/notification-messages.ts'
import { founderCodec } from '../../src/member/lifecycle/founder-vote.ts'
import { helloCodec, welcomeCodec } from '../../src/node/transport/handshake.ts'
import { created, goldenTopology } from '../cluster/topology/topology-fixture.ts'
import { fuzz } from '../fuzz/fuzzing.ts'
import { toHex } from '../support/bytes.ts'

type Format<Value> = { encode(value: Value): Uint8Array; decode(bytes: Uint8Array): unknown }

/** Defines the tests of a format. `invalid` values have the right type, but break a rule. */
function format<Value>(
  name: string,
  codec: Format<Value>,
  valid: readonly NoInfer<Value>[],
  invalid: readonly NoInfer<Value>[] = [],
): void {
  const inputs = valid.map((value) => codec.encode(value))
  test(`Format of ${name}: the encoding is fixed, and malformed bytes are refused`, (t) => {
    t.assert.snapshot(inputs.map((bytes) => toHex(bytes)))
    for (const [index, bytes] of inputs.entries()) {
      assert.deepEqual(codec.decode(bytes), valid[index])
      for (let end = 0; end < bytes.length; end++) assert.equal(codec.decode(bytes.subarray(0, end)), undefined)
      assert.equal(codec.decode(Uint8Array.of(...bytes, 0)), undefined, 'A trailing byte is refused')
      assert.equal(codec.decode(bytes.with(0, bytes[0]! + 1)), undefined, 'Another version is refused')
    }
    for (const value of invalid) assert.equal(codec.decode(codec.encode(value)), undefined)
  })
  fuzz(`${name} have one form in bytes, and others are refused`, () => ({
    inputs,
    check: (input) => {
      const decoded = codec.decode(input)
      if (decoded !== undefined) assert.equal(Buffer.compare(codec.encode(decoded as Value), input), 0)
      return decoded !== undefined
    },
  }))
}

const a = '00000000000000a0'
const b = 'b1b2b3b4b5b6b7b8'
const clusterId = 'c1c2c3c4c5c6c7c8'

test('Format of topologies: the encodings of a topology and a delta, and the digest, are fixed', (t) => {
  const [before, after] = [created(2), goldenTopology()]
  t.assert.snapshot({
    whole: toHex(encodeTopology(after)),
    delta: toHex(encodeDelta(before, digestOf(before), after, digestOf(after))),
    digest: digestOf(after),
  })
})

test('Format of topologies in cluster version 2: the encodings and the digest are fixed', (t) => {
  const removedWithData = [{ nodeId: '00000000000000b1', downAtMs: 9 }, { nodeId: '00000000000000b2' }]
  const [before, after] = [created(2), { ...goldenTopology(), clusterVersion: 2, redisBucket: 'db0', removedWithData }]
  const [whole, delta] = [encodeTopology(after), encodeDelta(before, digestOf(before), after, digestOf(after))]
  t.assert.snapshot({ whole: toHex(whole), delta: toHex(delta), digest: digestOf(after) })
  assert.deepEqual([applyDelta(before, digestOf(before), delta), decodeTopology(whole)], [after, after])
})

const header = { clusterId, sender: a, acceptor: b }
const ballot = { counter: 0x0102, proposer: a }
const higher = { counter: 0x0103, proposer: b }
const value = Uint8Array.of(7, 8, 9)

format(
  'topology log messages',
  topologyLogCodec,
  [
    { ...header, type: 'have', epoch: 5, digest: '1122334455667788' },
    { ...header, clusterId: noId, type: 'have', epoch: 0, digest: noId },
    { ...header, type: 'whole', value },
    { ...header, type: 'delta', value },
    { ...header, type: 'request', epoch: 5, request: { type: 'prepare', ballot } },
    { ...header, type: 'request', epoch: 5, request: { type: 'accept', ballot, value } },
    { ...header, type: 'response', epoch: 5, response: { type: 'promised', ballot, accepted: undefined } },
    {
      ...header,
      type: 'response',
      epoch: 5,
      response: { type: 'promised', ballot: higher, accepted: { ballot, value } },
    },
    { ...header, type: 'response', epoch: 5, response: { type: 'accepted', ballot } },
    { ...header, type: 'response', epoch: 5, response: { type: 'refused', ballot, promised: higher } },
  ],
  [
    { ...header, type: 'whole', value: new Uint8Array(ClusterLimits.topologyBytesMax + 1) },
    { ...header, type: 'whole', value, acceptor: noId },
    { ...header, type: 'request', epoch: 1, request: { type: 'prepare', ballot: { counter: 2 ** 48, proposer: a } } },
  ],
)

format('stored votes', voteCodec, [
  { epoch: 6, state: { promised: undefined, accepted: undefined } },
  { epoch: 6, state: { promised: higher, accepted: { ballot, value } } },
])

format('stored ballot counters', counterCodec, [0, 0x0102, 2 ** 40], [-1])

format('stored acceptors', acceptorCodec, [{ id: a, directoryId: '7 8' }], [{ id: noId, directoryId: '' }])

format('stored votes for founders', founderCodec, [{ nodeId: '000000000000000a', clusterId: '00000000000000c1' }])
format('stored incarnations', incarnationCodec, [1, 70_000])

format(
  'move messages',
  moveCodec,
  [
    { type: 'request', epoch: 7 },
    { type: 'response', progress: { epoch: 0xffff_fffe, isDone: true, hasCopiedMuch: true, lacksSpace: true } },
    { type: 'response', progress: { epoch: 0, isDone: false, hasCopiedMuch: false, lacksSpace: false } },
  ],
  [{ type: 'request', epoch: 2 ** 32 }],
)

format(
  'speed messages',
  speedCodec,
  [
    { type: 'request', sentMs: 7.5 },
    { type: 'response', sentMs: 7.5, sample: { lateMs: 1, cpuShare: 0.25, roundTripMs: 0.5, syncMs: undefined } },
    { type: 'declaration', state: { cause: 'disk', ownMs: 50, peersMs: 1.5, ageMs: 250 } },
    { type: 'declaration', state: 'stalled' },
  ],
  [{ type: 'request', sentMs: -1 }],
)

format('epoch sync messages', epochSyncCodec, [
  { type: 'request', round: 1, epoch: 3, applied: 2 },
  { type: 'response', round: 1, epoch: 4, applied: 4 },
])

const generation = { sinceMs: 7, jumpMs: -3_600_000, offsets: [{ sinceMs: 7, offsetMs: 3_600_000 }] }

format(
  'clock messages',
  clockCodec,
  [
    { type: 'request', sentMs: 1_700_000_000_000, generation },
    { type: 'response', sentMs: 5, report: { generation, isConfirmed: true, storeMs: 9, deviationMs: -2, floorMs: 8 } },
  ],
  [{ type: 'request', sentMs: 2 ** 64, generation }],
)

const nonce = new Uint8Array(16).fill(9)

format(
  'admission messages',
  admissionCodec,
  [
    { type: 'request', nonce },
    { type: 'welcome', nonce, clusterId, clusterVersion: 1, clusterKey: new Uint8Array(16).fill(5) },
    { type: 'noCluster', nonce },
    { type: 'claim', nonce, clusterId },
    { type: 'vote', nonce, isGranted: true, placement: undefined },
    { type: 'vote', nonce, isGranted: false, placement: undefined },
    { type: 'vote', nonce, isGranted: true, placement: { name: 'db2', weight: 1.5, site: 'east', zone: 'a' } },
  ],
  [
    { type: 'request', nonce: nonce.subarray(1) },
    { type: 'welcome', nonce, clusterId, clusterVersion: 1, clusterKey: new Uint8Array(17) },
    { type: 'claim', nonce, clusterId: noId },
    { type: 'vote', nonce, isGranted: false, placement: { weight: 1, site: 'east', zone: '' } },
    { type: 'vote', nonce, isGranted: true, placement: { weight: Number.NaN, site: 'east', zone: '' } },
  ],
)

const progress = { run: 6, generation: 7, position: 2 ** 40 }

format(
  'rollback messages',
  rollbackCodec,
  [
    { type: 'request', requestId: 1, actor: { low: 7, high: 0xffff_ffff } },
    { type: 'response', requestId: 2, counters: [[3, 4]] },
    { type: 'announce', run: 5, generation: 6, isChecked: true },
    { type: 'seen', run: 5, progress },
  ],
  [{ type: 'response', requestId: 2, counters: [[Limits.partitions, 4]] }],
)

format('stored runs', runsCodec, [[progress, { run: 9, generation: 8, position: 0 }]])

format('stored runs of peers', peerProgressCodec, [[], [[a, progress]]])

format('stored transfers', transfersCodec, [
  [
    { partition: 513, since: 7, cursor: { bucketId: 3, after: Uint8Array.of(0xaa, 0xbb) } },
    { partition: 2, since: 0x01020304, cursor: { bucketId: 0, after: undefined } },
    { partition: 3, since: 9, cursor: undefined },
  ],
])

const report: NodeReport = {
  epoch: 7,
  lags: [{ site: 'west', lagMs: 80 }],
  version: '1.2.3',
  clusterVersions: { oldest: 1, newest: 2, active: 1, prepared: 2 },
  url: 'https://db1:7070',
  redis: { host: 'db1', port: 6379 },
  figures: { diskBytes: 2 ** 40, keys: 3 },
  isStarting: false,
  impaired: { offline: [1], full: [2], resyncing: [1023] },
  usage: [{ bucketId: 1, keys: 2.5, bytes: 300, expiring: 1, ttlSumMs: 9000 }],
  refusals: [
    { reason: 'unsupported', command: 'LPUSH', feature: 'lists', user: 'ada', bucket: 'b', count: 3, agoMs: 9 },
  ],
  findings: [{ kind: 'clock', detail: '9.0 s behind', tag: 'big', sinceMs: 2 }],
  backlogs: [
    { kind: 'hints', target: b, total: 13, left: 4, blocked: 1, waitsFor: [a], sinceMs: 3, progressMs: 5, etaMs: 6 },
  ],
  samples: [{ atMs: 8, p99Ms: 0.5 }],
  events: [{ atMs: 9, level: 'warn', event: 'member.dead', node: 'db1', message: 'db2 is down' }],
}

const rates = { readsPerSecond: 1.5, writesPerSecond: 2, bytesPerSecond: 300 }
const loadKey = { start64: 'aG90', bytes: 3, checksum: 0 }
const load: NodeReport['load'] = {
  periodMs: 55_000,
  total: rates,
  slowCount: 4,
  buckets: [{ bucketId: 1, ...rates }],
  users: [{ user: 'ada', ...rates }],
  keys: [{ bucketId: 1, key: loadKey, ...rates }],
  slowRequests: [
    {
      agoMs: 5,
      bucketId: 1,
      user: 'ada',
      client: '10.0.0.1:4000',
      operation: 'put',
      key: loadKey,
      bytes: 6,
      durationMs: 110,
      waitsMs: { queue: 1, disk: 2, replica: 100, other: 7 },
      replica: b,
    },
  ],
  tags: [{ bucketId: 1, key: loadKey, ...rates }],
  slowDisk: [[-200, -100]],
  starved: [[-900, -400]],
  threads: { nodeThreadShare: 0.5, shardShare: 0.25, coreWaitShare: 0.125 },
}

const refusedJoin = { name: 'db2', site: 'east', zone: '', reason: 'Cannot', replaces: b, dueInMs: 8000 }

format('report messages', reportCodec, [
  { type: 'request', requestId: 5, request: { sinceMs: 4 } },
  { type: 'request', requestId: 0xffff_ffff, request: { startsRepair: true } },
  { type: 'request', requestId: 6, request: { prepareVersion: 2 } },
  { type: 'response', requestId: 7, report },
  { type: 'request', requestId: 8, request: { load: { bucketIds: [1], user: 'ada' } } },
  { type: 'response', requestId: 8, report: { ...report, load } },
  { type: 'response', requestId: 9, report: { ...report, refusedJoin } },
])

const totals = {
  step: 'tables' as const,
  partitions: 3,
  bytesBefore: 2 ** 40,
  bytesAfter: 5,
  salvaged: ['quarantine-0'],
}
const error = { code: 'DISK_FULL', message: 'Cannot' }
const compaction = { ...totals, id: a, state: 'running' as const, partitionsTotal: 1024, evicted: ['db4'] }
const poll = { compaction, bucketId: undefined, epoch: 7, stage: 'shards', isKnown: true } as const

format('compaction messages', compactionCodec, [
  { type: 'request', requestId: 1, request: poll },
  {
    type: 'request',
    requestId: 2,
    request: { ...poll, bucketId: 9, compaction: { ...compaction, bucket: 'b', state: 'failed', error } },
  },
  { type: 'response', requestId: 2, part: { ...totals, isStageDone: false, left: 4, isDiskFull: true, error } },
])

const update = { nodeId: b, state: 'suspect', incarnation: 7, from: a, address: 'a:1' } as const
const gossip = { sender: a, updates: [] }

format(
  'membership messages',
  { encode: encodeMessage, decode: decodeMessage },
  [
    { ...gossip, type: 'ping', sequence: 0x0102_0304, target: b, updates: [update] },
    { ...gossip, type: 'pingRequest', sequence: 1, target: b, address: 'b:1' },
    { ...gossip, type: 'ack', sequence: 1 },
    { ...gossip, type: 'nack', sequence: 1 },
    { ...gossip, type: 'gossip', updates: memberStates.map((state) => ({ ...update, state })) },
    { ...gossip, type: 'pull', digest: noId },
    { ...gossip, type: 'state', wantsResponse: true },
  ],
  [
    {
      ...gossip,
      type: 'gossip',
      updates: [{ ...update, address: 'a'.repeat(ClusterLimits.memberAddressBytesMax + 1) }],
    },
  ],
)

const hello = {
  versions: { oldest: 1, newest: 3 },
  priority: 'probe',
  clusterId,
  nodeId: a,
  address: 'n:7071',
} as const

format(
  'hellos',
  helloCodec,
  [hello, { ...hello, priority: 'bulk', clusterId: undefined }],
  [
    { ...hello, versions: { oldest: 0, newest: 1 } },
    { ...hello, versions: { oldest: 2, newest: 1 } },
    { ...hello, nodeId: noId },
    { ...hello, address: 'n' },
  ],
)

format('welcomes', welcomeCodec, [{ version: 2, clusterId, nodeId: a }], [{ version: 0, clusterId, nodeId: a }])

const response = { requestId: 0x0102_0304, epoch: 5 }
const request = { ...response, minEpoch: 4, timeoutMs: 6 }
const none = new Uint8Array(0)
const compare = {
  ...request,
  type: 'compare',
  partition: 9,
  of: 'children',
  numbers: none,
  stable: value,
  isResyncing: false,
} as const
const summarize = {
  ...request,
  type: 'summarize',
  requests: [{ partition: 9, stable: value, isResyncing: true }],
} as const
const attest = { ...request, type: 'attest', purpose: 'repair', partitions: [9, 1023] } as const
const tree = { stable: Uint8Array.of(0xbb), bootId: 3 }
const summary = {
  ...tree,
  partition: 9,
  generation: 4,
  root: value,
  dotSet: Uint8Array.of(0xaa),
  isResyncing: true,
  promised: 2 ** 40,
}
const upTo = (length: number): number[] => Array.from({ length }, (_, at) => at)
const partitionCodec = {
  encode: encodePartitionMessage,
  decode: (bytes: Uint8Array) => {
    const message = decodePartitionMessage(bytes)
    // Every unknown code becomes INTERNAL, so that failure has many forms. It is tested below.
    return message?.type === 'failure' && message.failure.code === 'INTERNAL' ? undefined : message
  },
}

format(
  'partition messages',
  partitionCodec,
  [
    summarize,
    { ...summarize, requests: [{ ...summarize.requests[0], scan: 'dots' }] },
    { ...response, type: 'summarizeResponse', summaries: [{ ...summary, seen: { highest: value, isComplete: true } }] },
    { ...response, type: 'summarizeResponse', summaries: [summary] },
    compare,
    { ...response, ...tree, type: 'compareResponse', result: value },
    attest,
    { ...response, type: 'attestResponse', attested: [value, none], handedOverEpoch: 7 },
    partitionFailure(1, 2, { code: 'QUORUM_NOT_MET', outcome: 'partial' }),
  ],
  [
    { ...compare, partition: Limits.partitions },
    { ...response, type: 'summarizeResponse', summaries: [{ ...summary, root: new Uint8Array(9) }] },
    { ...compare, numbers: new Uint8Array(2 * comparedNodesMax + 1) },
    { ...attest, partitions: upTo(attestedPartitionsMax + 1) },
  ],
)

test('Format of partition messages: the largest ones are accepted, and a payload is not copied', () => {
  for (const message of [
    { ...compare, numbers: new Uint8Array(2 * comparedNodesMax) },
    { ...summarize, requests: upTo(Limits.partitions).map((partition) => ({ ...summarize.requests[0], partition })) },
    { ...attest, partitions: upTo(attestedPartitionsMax) },
  ])
    assert.deepEqual(decodePartitionMessage(encodePartitionMessage(message)), message)
  const result = new Uint8Array(Limits.valueBytesMax)
  const bytes = encodePartitionMessage({ ...response, ...tree, type: 'compareResponse', result })
  const decoded = decodePartitionMessage(bytes)
  assert.ok(decoded?.type === 'compareResponse' && decoded.result.buffer === bytes.buffer)
  assert.equal(decoded.result.length, Limits.valueBytesMax)
})

test('Format of partition messages: an unknown error code is decoded as INTERNAL', () => {
  const sent = partitionFailure(1, 2, { code: 'NEWER' as 'CLOSED', outcome: 'unknown' })
  const received = decodePartitionMessage(encodePartitionMessage(sent))
  assert.deepEqual(received, partitionFailure(1, 2, { code: 'INTERNAL', outcome: 'unknown' }))
})

const noticeHead = { session: 0xfeed_0001, sequence: 2, number: 3 }
format(
  'notifications',
  { encode: encodeNotificationMessage, decode: decodeNotificationMessage },
  [
    { type: 'subscribe', ...noticeHead, items: [{ kind: ItemKind.prefix, id: 7, bucketId: 1, key: 'flags/' }] },
    { type: 'notification', ...noticeHead, items: [{ kind: ItemKind.changed, id: 7, bucketId: 0, key: 'flags/\xff' }] },
  ],
  [
    {
      type: 'notification',
      ...noticeHead,
      items: [{ kind: ItemKind.changed, id: 7, bucketId: 0, key: 'k'.repeat(2049) }],
    },
  ],
)
