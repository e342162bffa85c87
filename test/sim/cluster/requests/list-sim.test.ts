/**
 * Lists in a cluster under load and faults. They show each key that was acknowledged before they
 * began once, and no deleted keys.
 */

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import type { ErrorCode, SunwiseError } from '../../../../src/base/errors.ts'
import type { StoredPage } from '../../../../src/cluster/replica/local-lists.ts'
import { dataMessage } from '../../../../src/cluster/replica/peer-network.ts'
import { Limits } from '../../../../src/config.ts'
import { FrameWriter } from '../../../../src/engine/frames/packet.ts'
import { RequestFlag } from '../../../../src/engine/frames/request-frame.ts'
import type { ResponseFrame } from '../../../../src/engine/frames/response-frame.ts'
import type { ShardPage } from '../../../../src/engine/shard/list-codec.ts'
import { decodePage, encodeList } from '../../../../src/engine/shard/list-codec.ts'
import type { ListPage, ListRequestOptions } from '../../../../src/model/requests.ts'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { expectCoverage } from '../../../runner/quotas.ts'
import { pageResultOf } from '../../../support/pages.ts'
import { cases, seeds } from '../../../tier.ts'
import { ClusterSim, type ClusterSimOptions } from '../cluster-sim.ts'
import { changeKinds, faultKinds } from '../faults/fault-kinds.ts'
import { tapData } from '../message-tap.ts'
import { SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

/** Runs several seeds. On average, at least `listsMin` lists per seed must complete. */
function run(
  t: TestContext,
  name: string,
  seedCount: number,
  listsMin: number,
  options: Partial<ClusterSimOptions>,
): void {
  let [listed, scannedRows] = [0, 0]
  for (const seed of seeds(seedCount)) {
    const sim = new ClusterSim({
      seed: `${name} ${seed}`,
      nodes: 5,
      operations: 400,
      faults: [],
      listers: 2,
      ...options,
    })
    assert.deepEqual(sim.run().violations, [], `seed ${name} ${seed}`)
    scannedRows += sim.listers.scannedRows
    listed += sim.listers.ended
    sim.dispose()
  }
  const runs = cases(seedCount)
  expectCoverage(
    t,
    { listed, scannedRows },
    { listed: listsMin * runs, scannedRows: options.scans === undefined ? 0 : runs },
  )
}

test('Lists: under all faults, acknowledged keys are listed once and deleted keys never (slow)', (t) => {
  run(t, 'lists', 3, 4, { faults: faultKinds })
})

test('Scans: under all faults and moves, acknowledged keys are read once and deleted keys never (slow)', (t) => {
  run(t, 'scans', 3, 4, { scans: 'quorum', nodes: 4, faults: [...faultKinds, 'lag', 'moves'] })
})

test('Scans: they miss no write with data in tables, lost disks, rare exchanges or weak writes (nightly)', (t) => {
  const scans = { scans: 'quorum', nodes: 3 } as const
  run(t, 'scans over tables', 2, 3, {
    ...scans,
    faults: ['loss', 'kill', 'lostDisk'],
    hasManyKeys: true,
    operations: 1200,
  })
  run(t, 'scans that lag', 6, 3, {
    ...scans,
    faults: ['loss', 'lag', 'shard', 'partition'],
    exchangePauseMs: 1e9,
    readsOneIn: 10,
  })
  run(t, 'scans of all', 4, 2, { ...scans, scans: 'all', w: 'one', faults: ['loss', 'lag', 'kill'] })
})

test('Lists: with data in tables, acknowledged keys are listed once and deleted keys never (nightly)', (t) => {
  run(t, 'lists over tables', 2, 3, { faults: ['loss', 'kill', 'pause'], hasManyKeys: true, operations: 1200 })
})

test('Lists: cursors work at any node while members join and leave (slow)', (t) => {
  const faults = [...changeKinds, ...changeKinds, 'kill', 'delay'] as const
  run(t, 'lists and moves', 2, 5, { members: 3, changesMax: 3, faults, operations: 800 })
})

/** About two dozen keys in each of twelve adjacent partitions. */
const keys = Array.from({ length: 25_000 }, (_, index) => `key${index}`).filter((key) => {
  const partition = partitionOfKey(Buffer.from(key))
  return partition >= 100 && partition < 112
})
/** All in one partition. */
const tagged = Array.from({ length: 60 }, (_, index) => `{tag}${String(index).padStart(2, '0')}`)
const all = [...keys, ...tagged]
const live = all.filter((_, index) => index % 4 !== 0)

/**
 * Starts a cluster with inconsistent replicas. For each key, one replica lacks the value. For each
 * deleted key, another replica lacks the delete.
 */
function divided(seed: string): SimClient {
  // No exchanges repair the replicas during the test.
  const quiet = { exchangePauseMs: 3_600_000, isSteady: true }
  const client = new SimClient(
    new ClusterSim({ seed, nodes: 3, operations: 0, faults: [], keys: all, ...quiet }),
  ).start()
  const { sim } = client
  const without = (key: string, position: number, write: (at: SimNode) => void): void => {
    const replicas = sim.replicasOf(key)
    sim.network.cut(replicas[0]!.name, replicas[position]!.name)
    write(replicas[0]!)
    sim.pass(1)
    sim.network.mend()
  }
  // Drops hints, because they would repair the replicas.
  tapData(sim, ({ type, entry }) => type !== 'replicate' || !entry!.has(RequestFlag.handoff | RequestFlag.repair))
  const options = { timeoutMs: 600_000 }
  for (const [index, key] of all.entries()) {
    without(key, 1 + (index % 2), (at) => client.put(at, key, `${key}!`, options))
    if (index % 4 === 0) without(key, 2 - (index % 2), (at) => client.delete(at, key, options))
  }
  return client
}

function page(client: SimClient, at: SimNode, options: Partial<ListRequestOptions>): ListPage | SunwiseError {
  const { sim } = client
  let said: ListPage | SunwiseError | undefined
  at.act(({ router }) =>
    router.list(sim.bucket, { limit: 100, values: false, ...options }, (error, response) => {
      said = response ?? error
    }),
  )
  assert.ok(sim.passUntil(() => said !== undefined, 20_000))
  return said!
}

/** Lists all keys, page by page, in the order received. */
function listed(client: SimClient, at: SimNode, options: Partial<ListRequestOptions>): string[] {
  const found: string[] = []
  for (let cursor: Uint8Array | undefined; ; ) {
    const response = page(client, at, { ...options, cursor })
    if ('code' in response) throw response
    for (const { key, response: read } of response.keys) {
      const text = Buffer.from(key).toString()
      if (options.values)
        assert.deepEqual(
          read?.values.map(({ value }) => Buffer.from(value).toString()),
          [`${text}!`],
        )
      found.push(text)
    }
    assert.ok(response.keys.length <= (options.limit ?? 100))
    if (response.cursor === undefined) return found
    cursor = response.cursor
  }
}

function inListOrder(texts: readonly string[]): string[] {
  const partitionOf = (text: string): number => partitionOfKey(Buffer.from(text))
  return [...texts].sort((a, b) => partitionOf(a) - partitionOf(b) || Buffer.compare(Buffer.from(a), Buffer.from(b)))
}

test('Lists: a quorum of incomplete replicas lists each live key once, in order (slow)', () => {
  const client = divided('divided')
  const { sim } = client
  const expected = inListOrder(live)
  for (const at of sim.nodes) {
    for (const limit of [3, 100, 1000]) {
      assert.deepEqual(listed(client, at, { limit, values: limit === 3 }), expected, `at ${at.name}, limit ${limit}`)
    }
    for (const prefix of ['key1', '{tag}', '{tag}1', 'nothing']) {
      const some = expected.filter((key) => key.startsWith(prefix))
      assert.deepEqual(listed(client, at, { limit: 7, prefix: Buffer.from(prefix) }), some, `prefix ${prefix}`)
    }
    const range = { limit: 4, prefix: Buffer.from('{tag}'), gt: Buffer.from('{tag}09'), lte: Buffer.from('{tag}41') }
    const within = expected.filter((key) => key > '{tag}09' && key <= '{tag}41')
    assert.deepEqual(listed(client, at, range), within)
    assert.deepEqual(listed(client, at, { ...range, reverse: true, values: true }), within.reverse())
  }
  // A single replica gives another result. Otherwise this test would prove nothing.
  assert.notDeepEqual(listed(client, sim.nodes[0]!, { r: 'one' }), expected)
  sim.dispose()
})

test('Lists: listing 100 keys takes few messages, and is fast when two nodes are disconnected (slow)', () => {
  const few = Array.from({ length: 100 }, (_, index) => `key${index}`)
  for (const nodes of [3, 5]) {
    const client = new SimClient(new ClusterSim({ seed: 'quick', nodes, operations: 0, faults: [], keys: few })).start()
    const { sim } = client
    const [first, second] = sim.nodes as [SimNode, SimNode]
    for (const key of few) client.put(first, key, key, { w: 'all' })
    const isWithin = (durationMs: number, messages: number): void => {
      const { sent } = sim.network
      const beganMs = sim.events.nowMs
      const response = page(client, first, {})
      const tookMs = sim.events.nowMs - beganMs
      assert.equal('keys' in response && response.keys.length, few.length)
      assert.ok(tookMs < durationMs, `${tookMs} ms`)
      assert.ok(sim.network.sent - sent < messages, `${sim.network.sent - sent} messages`)
    }
    isWithin(10, 40)
    sim.network.cut(first.name, second.name)
    sim.network.cut(second.name, first.name)
    for (let index = 0; index < 20; index++) isWithin(250, 200)
    sim.dispose()
  }
})

test('Lists: a prefix with few keys takes one request per node', () => {
  const few = Array.from({ length: 50 }, (_, index) => `key${index}`)
  const client = new SimClient(new ClusterSim({ seed: 'once', nodes: 3, operations: 0, faults: [], keys: few })).start()
  const { sim } = client
  for (const key of few) client.put(sim.nodes[0]!, key, key, { w: 'all' })
  const asked: unknown[] = []
  tapData(sim, ({ type, to }) => {
    if (type === 'list') asked.push(to)
    return true
  })
  assert.deepEqual(listed(client, sim.nodes[0]!, { prefix: Buffer.from('key') }), inListOrder(few))
  assert.deepEqual([asked.length, new Set(asked).size], [2, 2])
  sim.dispose()
})

test('Lists: only one replica sends the values of a page, and none if the receiver is a replica', () => {
  const client = new SimClient(
    new ClusterSim({ seed: 'values', nodes: 4, operations: 0, faults: [], keys: tagged }),
  ).start()
  const { sim } = client
  const value = 'a value of its own'
  for (const key of tagged) client.put(sim.nodes[0]!, key, value, { w: 'all' })
  let copies = 0
  tapData(sim, ({ type, result }) => {
    if (type === 'listResult') copies += Buffer.from(result!.body).toString('latin1').split(value).length - 1
    return true
  })
  const copiesByNode = sim.nodes.map((node) => {
    copies = 0
    const latest = page(client, node, { prefix: Buffer.from('{tag}'), reverse: true, limit: 10, values: true })
    assert.ok('keys' in latest)
    const values = latest.keys.map(({ response }) => `${Buffer.from(response!.values[0]!.value)}`)
    assert.deepEqual(values, Array(10).fill(value))
    return copies
  })
  assert.deepEqual(copiesByNode.sort(), [0, 0, 0, 10])
  sim.dispose()
})

test('Lists: a page fails with the partition that lacks replicas, unless r requests fewer', () => {
  const client = new SimClient(new ClusterSim({ seed: 'few', nodes: 3, operations: 0, faults: [], keys })).start()
  const { sim } = client
  const [first, second, third] = sim.nodes
  client.put(first!, 'key7', 'key7!', { w: 'all' })
  const whole = page(client, first!, { r: 'all' })
  assert.ok('keys' in whole)
  assert.deepEqual([whole.receipt?.acks, whole.receipt?.replicas], [3, 3])
  third!.kill()
  sim.passUntilNoticed()
  const refused = page(client, first!, { r: 'all' })
  assert.ok('code' in refused)
  assert.deepEqual([refused.code, refused.outcome], ['QUORUM_NOT_MET', 'none'])
  assert.deepEqual(refused.extra, { needed: 3, acks: 2, replicas: 3, partition: 0 })
  assert.deepEqual(listed(client, first!, {}), ['key7'])
  // No node has noticed yet that this one is paused. The list waits for it, and names the
  // partition.
  second!.pause(60_000)
  const late = page(client, first!, { timeoutMs: 400 })
  assert.ok('code' in late)
  assert.deepEqual([late.code, late.outcome, late.extra], ['TIMEOUT', 'none', { partition: 0 }])
  assert.deepEqual(listed(client, first!, { r: 'one' }), ['key7'])
  assert.equal(first!.node.pendingCount, 0)
  const bad = page(client, first!, { r: 4 })
  assert.ok('code' in bad && bad.code === 'BAD_QUORUM')
  const foreign = page(client, first!, { cursor: new Uint8Array(30) })
  assert.ok('code' in foreign && foreign.code === 'BAD_CURSOR')
  sim.dispose()
})

test('Lists: requests beyond the limit of concurrent lists wait', () => {
  const client = new SimClient(new ClusterSim({ seed: 'many', nodes: 3, operations: 0, faults: [], keys })).start()
  const { sim } = client
  const said: (string | undefined)[] = []
  for (let index = 0; index < Limits.listsPendingMax + 3; index++) {
    sim.nodes[0]!.act(({ router }) =>
      router.list(sim.bucket, { limit: 10, values: false }, (error) => said.push(error?.code)),
    )
  }
  assert.ok(sim.passUntil(() => said.length === Limits.listsPendingMax + 3, 20_000))
  assert.deepEqual(new Set(said), new Set([undefined]))
  sim.dispose()
})

test('Lists: an epoch mismatch is retried, and malformed responses of replicas are rejected', () => {
  const client = new SimClient(new ClusterSim({ seed: 'epochs', nodes: 3, operations: 0, faults: [], keys })).start()
  const { sim } = client
  const [first, second] = sim.nodes
  client.put(first!, 'key7', 'key7!', { w: 'all' })
  const responses: ResponseFrame[] = []
  let change = (_page: ShardPage): boolean | ErrorCode | ResponseFrame => true
  tapData(sim, ({ type, result }) => {
    if (result === undefined || (type !== 'listResult' && result.id !== 5)) return true
    responses.push(result)
    return change(decodePage(result))
  })
  const request = (epoch: number, limit = 10): ResponseFrame | SunwiseError => {
    const partitions = [partitionOfKey(Buffer.from('key7'))]
    const range = { partitions, bucketId: 1, prefix: new Uint8Array(0), after: undefined }
    const entry = encodeList({ ...range, withValues: true, limit, bytesMax: 1000 })
    const packet = new FrameWriter()
    packet.begin(epoch, 0, 0)
    Object.assign(entry, { id: 5, minEpoch: epoch, deadline: 1000 }).copyTo(packet.append(entry.bytes))
    responses.length = 0
    second!.receive({ nodeId: first!.nodeId, address: first!.name }, dataMessage(0, 0, packet.written))
    assert.ok(sim.passUntil(() => responses.length > 0, 5000))
    return responses[0]!.orError()
  }
  assert.equal((request(0) as SunwiseError).code, 'WRONG_EPOCH')
  assert.equal((request(1, 0) as SunwiseError).code, 'UNPROCESSABLE')
  const reported = decodePage(request(1) as ResponseFrame)
  assert.equal(reported.end, undefined)
  assert.ok(reported.entries.length > 0)

  let refusals = 20
  change = () => refusals-- <= 0 || 'WRONG_EPOCH'
  assert.deepEqual(listed(client, first!, {}), ['key7'])
  assert.ok(refusals <= 0)
  for (const lie of [
    { entries: reported.entries.subarray(1) },
    { entries: reported.entries },
    { end: Uint8Array.of(1), entries: reported.entries },
    { end: new Uint8Array(Limits.keyBytesMax + 1).fill(0xff), entries: new Uint8Array(0), covered: 1 },
  ]) {
    change = (sent) => pageResultOf({ ...sent, ...lie })
    const response = page(client, first!, {})
    assert.ok('code' in response, 'Keys of another partition, or cut off')
    assert.equal(response.code, 'INTERNAL')
  }
  sim.dispose()
})

test('LocalShards: a page ends at its limit of bytes or keys, and reports where', () => {
  const client = new SimClient(
    new ClusterSim({ seed: 'pages', nodes: 3, operations: 0, faults: [], keys: tagged }),
  ).start()
  const { sim } = client
  for (const key of tagged) client.put(sim.nodes[0]!, key, key.repeat(20), { w: 'all' })
  const usual = {
    partitions: [partitionOfKey(Buffer.from('{tag}'))],
    bucketId: 1,
    prefix: new Uint8Array(0),
    after: undefined,
  }
  const held = (bytesMax: number, limit: number, withValues: boolean): StoredPage => {
    let got: StoredPage | undefined
    sim.nodes[0]!.act(({ localShards }) =>
      localShards.list({ ...usual, bytesMax, limit, withValues }, 1000, (_, given) => {
        got = given
      }),
    )
    assert.ok(sim.passUntil(() => got !== undefined, 5000))
    return got!
  }
  assert.equal(held(1_000_000, 1000, true).end, undefined)
  const few = held(1000, 1000, true)
  assert.ok(few.end !== undefined && few.entries.length < 1200)
  assert.equal(Buffer.from(held(1, 1000, true).end!).toString(), tagged[0])
  assert.equal(Buffer.from(held(1_000_000, 7, false).end!).toString(), tagged[6])
  const bare = held(1_000_000, 1000, false)
  assert.ok(bare.entries.length < 70 * tagged.length, 'A list without values does not transfer them')
  sim.dispose()
})
