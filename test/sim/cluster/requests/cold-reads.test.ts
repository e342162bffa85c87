/** Quorum reads of keys in tables (src/model/versions/dot-bounds.ts): a scenario for each hazard, and random runs. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { checkRows, writeRows } from '../../../../src/buckets/row-writes.ts'
import { nextOf } from '../../../../src/cluster/topology/topology.ts'
import { FrameKind } from '../../../../src/engine/frames/frame.ts'
import { KeyRecord } from '../../../../src/engine/frames/key-record.ts'
import { RequestFlag, RequestFrame } from '../../../../src/engine/frames/request-frame.ts'
import { decodeSet, encodeSet } from '../../../../src/engine/storage/portable-record.ts'
import type { ShardReader } from '../../../../src/engine/storage/shard-reader.ts'
import { ActorRegistry } from '../../../../src/model/versions/actor-registry.ts'
import { boundsAgree, DotBounds, type EncodedBounds } from '../../../../src/model/versions/dot-bounds.ts'
import { DotSet } from '../../../../src/model/versions/dot-set.ts'
import { expire, replace, type VersionSet } from '../../../../src/model/versions/version-set.ts'
import { sortedPageOf } from '../../../cluster/bulk/pages.ts'
import { sumOfCounts } from '../../../support/counts.ts'
import { cases, seed } from '../../../tier.ts'
import { ClusterSim, type ClusterSimOptions } from '../cluster-sim.ts'
import { tapData } from '../message-tap.ts'
import { coldPrefix, profileOf } from '../profile.ts'
import { partFromData, requestChange, SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

const [key, otherKey] = ['{cold}key', '{cold}other']
const keyBytes = Buffer.from(key)
const request = new RequestFrame().create(FrameKind.read, 1, keyBytes, 0)
const { partition, bucketId } = request
const target = [bucketId, keyBytes, 0, keyBytes.length] as const
/** Documents, so that a merging bucket takes them too. */
const [older, newer] = ['{"v":1}', '{"v":2}']
const asJson = { contentType: 'application/json' } as const
/** Long enough for a shard to publish its dots. */
const tickMs = 150

class ColdClient extends SimClient {
  /** Moves all records of some nodes into tables. */
  flush(...nodes: SimNode[]): void {
    this.sim.pass(tickMs)
    for (const node of nodes) node.flush()
    this.sim.pass(tickMs)
    const isFlushed = ({ shard: { store } }: SimNode) =>
      store.index.entriesOf(partition) === 0 && store.log.full.length === 0
    assert.ok(
      this.sim.passUntil(() => nodes.every(isFlushed), 5000),
      'Memory is empty',
    )
  }

  /** Writes the newer value, which a replica misses until the returned function is called. */
  writeWithout(missing: SimNode, at: SimNode): () => void {
    const mend = partFromData(this, missing)
    this.put(at, key, newer)
    this.sim.pass(tickMs)
    return mend
  }

  /** Reads the key, and returns its values and the number of replicas that have confirmed it by dots. */
  read(at: SimNode, r: 'quorum' | 'all' = 'quorum'): [string, number] {
    const count = (): number => sumOfCounts(this.sim.nodes.map(({ confirmations }) => confirmations))['dots']!
    const before = count()
    return [this.values(at, key, r).join(), count() - before]
  }

  /** Changes the record of one replica without a new dot, and flushes it. */
  alter(at: SimNode, change: (set: VersionSet, actors: ActorRegistry) => VersionSet): void {
    const actors = new ActorRegistry()
    const held = this.sim.held(at, key)
    const set = encodeSet(change(decodeSet(held, 0, held.length, actors.indexOf) as VersionSet, actors), actors)
    const merge = { bucketId, key: keyBytes, set, durability: 'sync' } as const
    at.act(({ replicas }) => replicas.own.merge(merge, { purpose: 'client', timeoutMs: 1000 }, assert.ifError))
    this.sim.pass(tickMs)
    assert.notDeepEqual(this.sim.held(at, key), held)
    this.flush(at)
  }
}

/** Starts a cluster without routine repair, in which the replicas a, b and c have `written` in a table. */
function start(t: TestContext, options: Partial<ClusterSimOptions> = {}, written = key) {
  const sim = new ClusterSim({ seed: 'cold', nodes: 3, operations: 0, faults: [], exchangePauseMs: 1e9, ...options })
  t.after(() => sim.dispose())
  const client = new ColdClient(sim).start()
  const [a, b, c] = sim.replicasOf(key) as [SimNode, SimNode, SimNode]
  client.put(b, written, older, asJson)
  sim.pass(tickMs)
  client.flush(a, b, c)
  return { sim, client, a, b, c, outsider: sim.nodes.find((node) => ![a, b, c].includes(node))! }
}

const readerOf = ({ node }: SimNode) => node.localShards.readerOf(partition) as ShardReader

/** Returns the bounds that a replica sends with its record. */
function readBounds({ node: { localShards } }: SimNode): EncodedBounds {
  assert.equal(localShards.reads.peek(new KeyRecord(), partition, ...target, undefined, 'bounds'), 'found')
  return structuredClone(localShards.reads.bounds)
}

/** Whether a replica would confirm a record without reading its own. */
function confirms(peer: SimNode, read: EncodedBounds): boolean {
  const unread = new DotBounds()
  const hash = peer.node.localShards.hashOf(request)
  return readerOf(peer).boundUnread(unread, partition, hash, ...target) && boundsAgree(read, unread)
}

/** Returns the dot set of a replica, with the actor indices of another. */
function dotsOf({ shard: { store } }: SimNode, { shard }: SimNode): DotSet {
  const bytes = store.dotSetOf(partition)!.encode(store.actors)
  return DotSet.decode(bytes, 0, bytes.length, (low, high) => shard.store.actors.indexOf(low, high)) as DotSet
}

/** Tells a replica that all writes of another are stable. */
function stabilize(at: SimNode, source: SimNode): void {
  at.shard.store.partitions.joinStable(partition, { vector: dotsOf(source, at).bases(), horizonMs: at.clock.epochMs() })
}

/** Runs what another thread does, just before or after the next call of a method. */
function interleave<Owner extends object>(
  when: 'before' | 'after',
  owner: Owner,
  name: keyof Owner,
  action: () => void,
) {
  const method = owner[name] as (...parameters: unknown[]) => unknown
  Reflect.set(owner, name, (...parameters: unknown[]) => {
    Reflect.set(owner, name, method)
    if (when === 'before') action()
    const result = method.apply(owner, parameters)
    if (when === 'after') action()
    return result
  })
}

const buckets = { available: {}, merging: { conflict: 'merge' }, strong: { consistency: 'strong' } } as const
for (const [kind, options] of Object.entries(buckets)) {
  const byDots = kind === 'strong' ? 0 : 1

  test(`Cold reads: a quorum read of ${kind} keys reads ${2 - byDots} of the disks (slow)`, (t) => {
    const { sim, client, a, b, c, outsider } = start(t, { nodes: 4, ...options })
    assert.deepEqual(client.read(a), [older, byDots])
    assert.equal([a, b, c].filter(({ reads }) => reads.bytes.node > 0).length, 2 - byDots)
    assert.deepEqual(client.read(outsider), [older, byDots])
    if (kind !== 'strong') for (const at of [a, outsider]) assert.deepEqual(client.read(at, 'all'), [older, 0])
    c.kill()
    sim.passUntilNoticed()
    client.put(a, key, newer, asJson)
    sim.pass(10 * tickMs)
    client.flush(a, b)
    assert.deepEqual(client.read(b), [newer, byDots], 'While a replica is down')
  })

  test(`Cold reads: a slow or hung disk of the serving node fails no read of ${kind} keys (slow)`, (t) => {
    const { sim, client, a, b, c } = start(t, options)
    for (const at of [a, b, c]) {
      for (const msPerByte of [1e6, 20]) {
        at.reads.msPerByte = msPerByte
        for (const r of ['quorum', 'one'] as const) {
          const before = at.reads.bytes.node
          assert.equal(client.get(at, key, { r, timeoutMs: 500 }).values.length, 1)
          assert.ok(at.reads.bytes.node > before, 'The node has tried its disk')
        }
      }
      at.reads.msPerByte = 0
      // No cache has the next table.
      client.put(at, key, newer, asJson)
      sim.pass(tickMs)
      client.flush(a, b, c)
      // A shard blocks while it opens the output of a compaction, so that must not meet the hung disk.
      assert.ok(sim.passUntil(() => [a, b, c].every(({ shard }) => shard.store.tables.runs === 1), 10_000))
    }
  })
}

test('Cold reads: replicas of which one has missed a write never agree (slow)', (t) => {
  const { client, a, b } = start(t)
  assert.ok(confirms(b, readBounds(a)))
  client.writeWithout(a, b)
  assert.ok(!confirms(b, readBounds(a)), 'The peer has the write in memory')
  client.flush(b)
  assert.ok(!confirms(b, readBounds(a)), 'The peer has the write in a table')
  assert.ok(!confirms(a, readBounds(b)), 'The reader has the write')
  stabilize(a, b)
  assert.ok(!confirms(b, readBounds(a)), 'The reader has adopted a stable vector that is ahead of its log')
})

test('Cold reads: a coordinator that is not a replica asks again if the bounds disagree (slow)', (t) => {
  const { sim, client, a, b, c, outsider } = start(t, { nodes: 4 })
  const asked: string[] = []
  tapData(sim, ({ type, to }) => type !== 'read' || asked.push(to) > 0)
  for (const missing of [a, b, c]) {
    client.put(b, key, older, asJson)
    const mend = client.writeWithout(missing, missing === b ? c : b)
    sim.pass(10 * tickMs)
    client.flush(a, b, c)
    mend()
    asked.length = 0
    assert.equal(client.read(outsider)[0], newer)
    if (asked.includes(missing.name)) assert.equal(client.held(missing, key), newer)
  }
})

test('Cold reads: repair compares records, not dots (slow)', (t) => {
  const { sim, client, a, b, c } = start(t, { exchangePauseMs: 100, hintBytesMax: 0 })
  const mend = client.writeWithout(a, b)
  client.flush(b, c)
  mend()
  const flags: boolean[] = []
  tapData(sim, ({ type, entry }) =>
    type === 'read' ? flags.push(entry!.has(RequestFlag.byDots)) > 0 : type !== 'replicate',
  )
  assert.ok(sim.passUntil(() => flags.length > 0, 30_000))
  sim.pass(tickMs)
  assert.ok(!flags.includes(true))
  assert.equal(client.held(a, key), newer)
})

test('Cold reads: a late request gets no value confirmed whose tombstone was purged (slow)', (t) => {
  const { sim, client, a, b, c } = start(t, { hasFalsePositives: true }, otherKey)
  partFromData(client, c)
  client.put(a, key, older)
  sim.pass(tickMs)
  const late = readBounds(a)
  assert.ok(late.length > 0)
  client.delete(a, key)
  partFromData(client, b)
  sim.pass(tickMs)
  stabilize(b, b)
  client.flush(b)
  assert.equal(client.held(b, key), undefined)
  assert.ok(!confirms(b, late), 'The tombstone was stable')
  b.stop()
  b.start()
  sim.pass(tickMs)
  assert.ok(!confirms(b, late), 'A restart has forgotten what was stable')
  assert.ok(c.shard.store.partitions.joinDotSet(partition, dotsOf(b, c)))
  assert.ok(!confirms(c, late), 'The replica knows the delete only from a dot set')
})

const noContext = { vector: [], lastBlindStamp: undefined }
const changesWithoutDot: Record<string, Parameters<ColdClient['alter']>[1]> = {
  'an expiry': (set) => expire(set, Infinity, 0),
  'a longer vector': (set, { indexOf }) =>
    replace(set, { ...noContext, vector: [{ actor: indexOf(1, 1), counter: 1 }] }),
  'a removed sibling': (set) => replace(set, { ...noContext, dot: set.versions[0]! }),
}
for (const [name, change] of Object.entries(changesWithoutDot)) {
  test(`Cold reads: records that differ only by ${name} never agree (slow)`, (t) => {
    const { client, a, b, c } = start(t)
    const { context } = client.get(a, key)
    for (const at of name.includes('sibling') ? [a, b, c] : [a])
      client.put(at, key, at.name, { w: 'all', context, ttlMs: 60_000 })
    client.flush(a)
    client.alter(b, change)
    assert.ok(!confirms(b, readBounds(a)), 'The peer has the change')
    assert.ok(!confirms(a, readBounds(b)), 'The reader has the change')
  })
}

test('Cold reads: a replica withdraws its dots as soon as it finds a damaged table (slow)', (t) => {
  const { sim, client, a, b } = start(t)
  assert.ok(confirms(b, readBounds(a)))
  b.disk.flipBit(`tables/${b.disk.listNow('tables')[0]}`, 100, 0)
  b.scrub()
  assert.ok(sim.passUntil(() => readerOf(b).isResyncing(partition), 5000))
  assert.ok(!confirms(b, readBounds(a)))
  for (const at of sim.nodes) assert.equal(client.read(at)[0], older)
})

test('Cold reads: after a move, the new replica confirms by dots and the old one does not (slow)', (t) => {
  const { sim, client, a, b, c, outsider } = start(t, { nodes: 4, hasFalsePositives: true })
  const late = readBounds(a)
  const replicas = [a, outsider, c].map(({ nodeId }) => nodeId)
  requestChange(a, (before) =>
    nextOf(before, { partitions: before.partitions.with(partition, { ...sim.assignmentOf(key), new: replicas }) }),
  )
  const isDropped = (): boolean => b.shard.store.partitions.dropped.has(partition)
  while (!sim.passUntil(isDropped, 2 * tickMs)) {
    assert.ok(sim.events.nowMs < 60_000, 'The move ends')
    for (const at of sim.nodes) assert.equal(client.read(at)[0], older)
  }
  assert.ok(!confirms(b, late))
  client.flush(outsider)
  assert.ok(confirms(outsider, late))
})

test('Cold reads: the dots of a load count only once its table is there (slow)', (t) => {
  const { sim, a, b, c } = start(t, { hasFalsePositives: true }, otherKey)
  const { bucket } = sim
  let loaded: number | undefined
  a.act(({ router }) => {
    const options = { router, clock: a.clock, bucket, timeoutMs: 5000, loadBytesMin: 1, signal: { aborted: false } }
    writeRows(checkRows(bucket, sortedPageOf([[key, older]]), a.clock), options, (written) => {
      loaded = written.loaded
    })
  })
  const withoutKey: DotBounds[] = []
  sim.passUntil(() => {
    for (const at of sim.nodes.filter((node) => !readerOf(node).tables.mayHold(partition, ...target))) {
      const unread = new DotBounds()
      if (readerOf(at).boundUnread(unread, partition, 0, ...target)) withoutKey.push(unread)
    }
    return loaded !== undefined
  }, 5000)
  assert.equal(loaded, 1)
  sim.pass(tickMs)
  const read = readBounds(b)
  assert.ok(!withoutKey.some((unread) => boundsAgree(read, unread)), 'No replica confirms a row before it has it')
  for (const peer of [a, b, c]) assert.ok(confirms(peer, read))
})

test('Cold reads: a reader sees a write that arrives while its block loads (slow)', (t) => {
  const { sim, client, a, b } = start(t)
  let finish = (): void => assert.fail('The read loads a block')
  const { tables } = readerOf(a)
  const { load } = tables
  tables.load = (done) =>
    load.call(tables, (block) => {
      finish = () => done(block)
    })
  a.reads.msPerByte = 0.001
  const frame = new RequestFrame().copy(request)
  frame.flags = RequestFlag.byDots
  frame.deadline = Math.ceil(a.clock.monotonicMs()) + 5000
  let body = ''
  const onResult = (result: { body: Uint8Array } | Error): void => {
    body = String('body' in result ? Buffer.from(result.body) : result)
  }
  a.node.localShards.submit(frame, { onResult }, 0)
  client.put(b, key, newer, asJson)
  sim.pass(tickMs)
  finish()
  assert.ok(body.includes(newer), 'The record is as new as its bounds')
})

test('Cold reads: bounds do not count if the shard changes while a thread takes them (slow)', (t) => {
  const { sim, client, a, b, c } = start(t)
  interleave('after', readerOf(a), 'readRecord', () => {
    client.put(b, key, newer, asJson)
    client.flush(a, b, c)
  })
  assert.ok(!confirms(b, readBounds(a)), 'A write follows the read of the record')

  const read = readBounds(a)
  interleave('before', readerOf(b).tables, 'includeDots', () => {
    client.put(b, key, older, asJson)
    client.flush(b)
  })
  assert.ok(!confirms(b, read), 'The key enters and leaves memory')

  client.put(b, '{elsewhere}key', older, asJson)
  sim.pass(tickMs)
  interleave('before', readerOf(b).tables, 'includeDots', () => client.flush(b))
  assert.ok(!confirms(b, readBounds(a)), 'The tables change')
  assert.ok(confirms(b, readBounds(a)))

  interleave('before', readerOf(b).tables, 'includeDots', () => b.shard.store.partitions.startResync(partition))
  assert.ok(!confirms(b, readBounds(a)), 'The peer loses data')
  interleave('before', readerOf(a), 'readRecord', () => a.shard.store.partitions.startResync(partition))
  assert.equal(readBounds(a).length, 0, 'The reader loses data')
})

test('Cold reads: without exchanges, the dots of tables alone keep different records apart (slow)', (t) => {
  const clients = { operations: 60, clients: 4, thinkMsMax: 1500, valueBytes: 10, hasNoContexts: true }
  const sim = new ClusterSim({
    seed: 'cold',
    nodes: 3,
    faults: [],
    exchangePauseMs: 1e9,
    hasColdKeys: true,
    ...clients,
  })
  t.after(() => sim.dispose())
  const { violations, coldReads } = sim.run()
  assert.deepEqual(violations, [])
  assert.ok(coldReads['dots']! > coldReads['table']!, JSON.stringify(coldReads))
})

test('Cold reads: random runs keep all guarantees (slow)', () => {
  for (let index = 0; index < cases(2); index++) {
    const sim = new ClusterSim(profileOf(`${coldPrefix}${1000 * seed + index}`, 100))
    const result = sim.run()
    sim.dispose()
    assert.deepEqual(result.violations, [], `npm run sim -- --seed ${result.seed} --ops 100`)
  }
})
