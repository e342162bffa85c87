/** Requests that begin together share one message for each peer, and still succeed or fail alone. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { SunwiseError } from '../../../../src/base/errors.ts'
import { readBytesMax } from '../../../../src/buckets/router/read-memory.ts'
import { nextTerm } from '../../../../src/buckets/strong/term.ts'
import { FrameKind } from '../../../../src/engine/frames/frame.ts'
import { RequestFrame } from '../../../../src/engine/frames/request-frame.ts'
import { ResponseFlag, type ResponseFrame } from '../../../../src/engine/frames/response-frame.ts'
import type { ReadOptions, ReadResponse, WriteRequestOptions } from '../../../../src/model/requests.ts'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { ClusterSim, type ClusterSimOptions } from '../cluster-sim.ts'
import { Channel, type DataItem, tap, tapData } from '../message-tap.ts'
import { framesIn } from '../packets.ts'
import { type Attempt, diskFull, refuseEntries, SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

const keys = Array.from({ length: 40 }, (_, index) => `key${index}`)
const keyOf = ({ key }: RequestFrame): string => Buffer.from(key).toString()
const textOf = ({ values }: ReadResponse): string => values.map(({ value }) => Buffer.from(value).toString()).join()

type Packet = {
  readonly to: string
  readonly bytes: number
  readonly frames: readonly (RequestFrame | ResponseFrame)[]
}

/** A cluster without exchanges, in which every replica has every key with the value `old`. */
class Fixture {
  readonly sim: ClusterSim
  readonly client: SimClient
  readonly nodes: readonly [SimNode, SimNode, SimNode]
  /** The packets since the last requests began. */
  packets: Packet[] = []
  isLost: (item: DataItem) => boolean = () => false

  constructor(seed: string, options: Partial<ClusterSimOptions> = {}) {
    this.sim = new ClusterSim({ seed, nodes: 3, operations: 0, faults: [], keys, exchangePauseMs: 1e9, ...options })
    this.client = new SimClient(this.sim).start()
    this.nodes = this.sim.replicasOf(keys[0]!) as [SimNode, SimNode, SimNode]
    for (const key of keys) this.client.put(this.nodes[0], key, 'old')
    this.sim.pass(1000)
    tapData(this.sim, (item) => !this.isLost(item))
    tap(this.sim, ({ channel, body, to }) => {
      const frames = channel === Channel.data ? framesIn(body) : []
      if (frames.length > 0) this.packets.push({ to, bytes: body.length, frames })
      return true
    })
  }

  /** Begins all reads at once, and waits for their responses. */
  read(at: SimNode, names: readonly string[], options: ReadOptions = {}): ReadResponse[] {
    const responses = this.tryToRead(at, names, options)
    assert.equal(
      responses.find((each) => each instanceof Error),
      undefined,
    )
    return responses as ReadResponse[]
  }

  tryToRead(at: SimNode, names: readonly string[], options: ReadOptions): (ReadResponse | SunwiseError)[] {
    this.packets = []
    const responses: (ReadResponse | SunwiseError)[] = []
    let left = names.length
    at.act(({ router }) => {
      for (const [index, name] of names.entries()) {
        router.get(this.client.bucketAt(at), Buffer.from(name), options, (error, response) => {
          responses[index] = error ?? response!
          left--
        })
      }
    })
    assert.ok(this.sim.passUntil(() => left === 0, 10_000))
    return responses
  }

  /** Begins all puts at once, and waits until they have ended and all replicas have responded. */
  put(at: SimNode, names: readonly string[], options: WriteRequestOptions = {}): Attempt[] {
    this.packets = []
    const attempts = names.map((key) => this.client.begin(at, key, 'new', options))
    assert.ok(this.sim.passUntil(() => attempts.every(({ isDone }) => isDone) && at.node.pendingCount === 0, 10_000))
    return attempts
  }

  /** Returns the receiver of each packet that has an entry of this kind. */
  receiversOf(kind: number): string[] {
    return this.packets.filter(({ frames }) => frames.some((frame) => frame.kind === kind)).map(({ to }) => to)
  }

  entriesOf(kind: number): RequestFrame[] {
    return this.packets.flatMap(({ frames }) => frames.filter((frame) => frame.kind === kind) as RequestFrame[])
  }

  /** The keys of which a replica returned its record to a read. */
  get returnedKeys(): string[] {
    const results = this.packets.flatMap(({ frames }) =>
      frames.filter((frame): frame is ResponseFrame => !(frame instanceof RequestFrame)),
    )
    const isReturned = ({ id }: RequestFrame): boolean =>
      results.some((each) => each.id === id && !each.has(ResponseFlag.same))
    return [...new Set(this.entriesOf(FrameKind.read).filter(isReturned).map(keyOf))].sort()
  }

  /** Returns the keys that a node holds, or those that it does not hold. */
  keysAt(at: SimNode, isReplica: boolean): string[] {
    return keys.filter((key) => this.sim.replicasOf(key).includes(at) === isReplica)
  }

  /** Checks that the keys have different replicas, and that each receipt has two of its key's own. */
  checkReceipts(names: readonly string[], responses: readonly Pick<ReadResponse, 'receipt'>[]): void {
    const replicas = names.map((key) => this.sim.replicasOf(key).map(({ nodeId }) => nodeId))
    assert.ok(new Set(replicas.map((each) => each.toSorted().join())).size > 1)
    for (const [index, { receipt }] of responses.entries())
      assert.deepEqual(
        receipt.nodes!.map(({ node }) => replicas[index]!.includes(node)),
        [true, true],
      )
  }
}

function assertOncePerPeer(receivers: readonly string[]): void {
  assert.ok(receivers.length > 0)
  assert.deepEqual(receivers, [...new Set(receivers)])
}

for (const consistency of ['available', 'strong'] as const) {
  test(`Packets: reads of an unchanged ${consistency} bucket take one message for each peer, and its response (slow)`, () => {
    const fixture = new Fixture(`unchanged ${consistency}`, { consistency })
    for (const at of fixture.nodes) {
      const responses = fixture.read(at, [...keys, 'absent'])
      assert.deepEqual(responses.map(textOf), [...keys.map(() => 'old'), ''])
      assertOncePerPeer(fixture.receiversOf(FrameKind.read))
      assert.equal(fixture.packets.length, 2 * fixture.receiversOf(FrameKind.read).length)
      assert.deepEqual(fixture.returnedKeys, [])
      for (const { receipt, values } of responses) {
        const { acks, replicas, durable, siblings, linearizable, nodes } = receipt
        assert.deepEqual([acks, replicas, durable, siblings], [2, 3, true, values.length])
        assert.equal(linearizable, consistency === 'strong' ? true : undefined)
        assert.deepEqual(
          nodes!.map(({ node }) => node === at.nodeId),
          [true, false],
        )
      }
    }
  })

  test(`Packets: on five nodes, reads of ${consistency} buckets take one message for each peer (slow)`, () => {
    const fixture = new Fixture('five nodes', { nodes: 5, consistency })
    const [at] = fixture.nodes
    for (const names of [fixture.keysAt(at, true), fixture.keysAt(at, false), keys]) {
      const responses = fixture.read(at, names)
      assert.ok(responses.every((response) => textOf(response) === 'old'))
      fixture.checkReceipts(names, responses)
      assertOncePerPeer(fixture.receiversOf(FrameKind.read))
      assert.equal(fixture.packets.length, 2 * fixture.receiversOf(FrameKind.read).length)
    }
  })
}

test('Packets: a replica returns only the records that differ (slow)', () => {
  for (const r of ['quorum', 'all'] as const) {
    const fixture = new Fixture(`differ ${r}`)
    const [writer, , stale] = fixture.nodes
    fixture.isLost = ({ type, to }) => type === 'replicate' && to === stale.name
    fixture.client.put(writer, 'key3', 'new')
    fixture.client.delete(writer, 'key7')
    fixture.sim.pass(10)
    fixture.isLost = () => false
    const expected = keys.map((key) => ({ key3: 'new', key7: '' })[key] ?? 'old')
    assert.deepEqual(fixture.read(stale, keys, { r }).map(textOf), expected)
    assert.deepEqual(fixture.returnedKeys, ['key3', 'key7'])
    // A quorum asks the third replica for the two keys that were just written.
    const reads = r === 'all' ? 2 * keys.length : keys.length + 2
    assert.equal(fixture.entriesOf(FrameKind.read).length, reads, 'No key is read again')
  }
})

test('Packets: with r=all, a read returns a value that only one replica has (slow)', () => {
  for (const position of [1, 2]) {
    const fixture = new Fixture(`one differs ${position}`)
    fixture.isLost = ({ type }) => type === 'replicate'
    fixture.client.put(fixture.nodes[position]!, 'key3', 'new', { w: 1 })
    fixture.sim.pass(10)
    fixture.isLost = () => false
    assert.deepEqual(fixture.read(fixture.nodes[0], ['key2', 'key3'], { r: 'all' }).map(textOf), ['old', 'new'])
  }
})

test('Packets: a silent replica delays reads only until the next one is asked (slow)', () => {
  const fixture = new Fixture('silent')
  let silent: string | undefined
  fixture.isLost = ({ type, to }) => {
    if (type === 'read') silent ??= to
    return to === silent
  }
  const beganMs = fixture.sim.events.nowMs
  assert.ok(fixture.read(fixture.nodes[0], keys).every((response) => textOf(response) === 'old'))
  assert.ok(fixture.sim.events.nowMs - beganMs < 200, `${fixture.sim.events.nowMs - beganMs} ms`)
  assert.deepEqual([fixture.receiversOf(FrameKind.read).length, fixture.returnedKeys], [3, []])
  assert.equal(fixture.nodes[0].node.coordinator.parts.budget.bytes, 0)
})

test('Packets: a packet has a largest size, and the records that reads hold have a limit (slow)', () => {
  const valueBytes = 4090
  const fixture = new Fixture('limits', { valueBytes })
  const [at] = fixture.nodes
  fixture.read(at, new Array(600).fill('k'.repeat(1000)))
  assert.equal(fixture.receiversOf(FrameKind.read).length, 3)
  assert.ok(fixture.packets.every(({ bytes }) => bytes < 258 * 1024))
  fixture.client.put(at, 'key0', 'x'.repeat(valueBytes), { w: 'all' })
  const { coordinator } = at.node
  const submit = coordinator.submit.bind(coordinator)
  let [running, runningMax] = [0, 0]
  coordinator.submit = (entry, handler, token) => {
    runningMax = Math.max(runningMax, ++running)
    const onResult: typeof handler.onResult = (result) => {
      running--
      handler.onResult(result, token)
    }
    submit(entry, { onResult }, token)
  }
  for (const _round of ['first', 'after the memory was released']) {
    runningMax = 0
    const responses = fixture.read(at, new Array(5000).fill('key0'))
    assert.ok(responses.every(({ values }) => values[0]!.value.length === valueBytes))
    const share = (runningMax * valueBytes) / readBytesMax
    assert.ok(share > 0.25 && share <= 1, `${runningMax} reads held their records at once`)
  }
})

test('Packets: a strong read asks more than a majority once a replica has promised a later term (slow)', () => {
  for (const isOwn of [true, false]) {
    const fixture = new Fixture(`promised ${isOwn}`, { consistency: 'strong' })
    const [at, ...others] = fixture.nodes
    const partition = partitionOfKey(Buffer.from('key0'))
    for (const { node } of isOwn ? [at] : others)
      node.promisedTerms.learn(partition, nextTerm(node.promisedTerms.of(partition), 0))
    assert.deepEqual(fixture.read(at, ['key0', 'key1']).map(textOf), ['old', 'old'])
    const asked = fixture.packets.flatMap(({ frames }) =>
      frames.filter((frame) => frame instanceof RequestFrame).map(keyOf),
    )
    assert.ok(asked.slice(2).includes('key0') && !asked.slice(2).includes('key1'), asked.join())
  }
})

test('Packets: a replica that lost its disk does not confirm that a key is absent (slow)', () => {
  const fixture = new Fixture('lost disk')
  const [holder, lost, stale] = fixture.nodes
  fixture.isLost = ({ type, to }) => type === 'replicate' && to === stale.name
  const key = '{key0}new'
  fixture.client.put(holder, key, 'new')
  lost.loseDisk()
  // The replica cannot resync, and it responds before the one that has the key.
  fixture.isLost = ({ type, to }) =>
    ['summarize', 'list'].includes(type) || (type === 'replicate' && to !== holder.name)
  lost.start()
  assert.ok(fixture.sim.passUntil(() => lost.node.topology !== undefined && stale.node.isAlive(lost.nodeId), 20_000))
  fixture.sim.pass(1000)
  fixture.sim.network.lag(holder.name, stale.name, 500)
  assert.deepEqual(fixture.read(stale, [key]).map(textOf), ['new'])
  assert.ok(fixture.receiversOf(FrameKind.read).includes(lost.name))
})

test('Packets: puts that begin together take one message for each peer (slow)', () => {
  const fixture = new Fixture('puts')
  const attempts = fixture.put(fixture.nodes[0], keys)
  assert.ok(attempts.every(({ response }) => response!.receipt.acks === 2 && response!.receipt.durable))
  assert.deepEqual(fixture.entriesOf(FrameKind.replicate).map(keyOf).sort(), [...keys, ...keys].sort())
  assertOncePerPeer(fixture.receiversOf(FrameKind.replicate))
  assert.equal(fixture.packets.length, 4)
})

test('Packets: strong puts that begin together share their messages, also for new keys (slow)', () => {
  const fixture = new Fixture('strong puts', { consistency: 'strong' })
  // A tag gives a new key the partition of an old one, whose leader is already chosen.
  const newKeys = keys.map((key) => `{${key}}new`)
  for (const [names, perPutMax] of [
    [keys, 0.4],
    [newKeys, 0.6],
  ] as const) {
    let messages = 0
    const endTap = tap(fixture.sim, ({ channel }) => {
      if (channel === Channel.data) messages++
      return true
    })
    for (const { error } of fixture.put(fixture.nodes[0], names)) assert.ifError(error)
    endTap()
    assert.ok(messages > 0 && messages <= perPutMax * names.length, `${messages} messages for ${names.length} puts`)
  }
})

test('Packets: puts on five nodes share their messages, and each reaches its own replicas (slow)', () => {
  const fixture = new Fixture('five nodes', { nodes: 5 })
  const [at] = fixture.nodes
  for (const isReplica of [true, false]) {
    const names = fixture.keysAt(at, isReplica)
    fixture.checkReceipts(
      names,
      fixture.put(at, names).map(({ response }) => response!),
    )
    assert.equal(fixture.entriesOf(FrameKind.replicate).length, 2 * names.length, 'No write is sent again')
    const assigners = isReplica ? [at.name] : fixture.receiversOf(FrameKind.write)
    assertOncePerPeer(assigners)
    // The records that one replica returns go on together.
    for (const { length } of Map.groupBy(fixture.receiversOf(FrameKind.replicate), String).values())
      assert.ok(length <= assigners.length, `${length} messages`)
  }
})

test('Packets: only the key that the first replica had missed takes a second pass', () => {
  const fixture = new Fixture('second pass')
  const [stale, other] = fixture.nodes
  const missed = keys.at(-1)!
  fixture.isLost = ({ to }) => to === stale.name
  // A stamp does not replace a write that had a context.
  fixture.client.put(other, missed, 'old', { context: fixture.client.get(other, missed).context })
  fixture.sim.pass(50)
  fixture.isLost = () => false
  assert.ok(fixture.put(stale, keys).every(({ response }) => response!.siblings === 1))
  assert.deepEqual(fixture.entriesOf(FrameKind.replicate).map(keyOf).sort(), [...keys, ...keys, missed, missed].sort())
})

test('Packets: an entry that a replica refuses or ignores fails alone, and delays no other (slow)', () => {
  const fixture = new Fixture('alone')
  const [at, other] = fixture.nodes
  refuseEntries(other, (entry) => ({ key3: diskFull, key7: 'silent' as const })[keyOf(entry)])
  const attempts = keys.map((key) => fixture.client.begin(at, key, 'new', { w: 'all', timeoutMs: 1000 }))
  fixture.sim.pass(200)
  assert.equal(fixture.packets[0]!.frames.length, keys.length)
  const outcomes = (): string[] => attempts.map(({ error, isDone }) => error?.code ?? (isDone ? 'ok' : 'waits'))
  assert.deepEqual(
    outcomes(),
    keys.map((key) => ({ key3: 'QUORUM_NOT_MET', key7: 'waits' })[key] ?? 'ok'),
  )
  const responses = fixture.tryToRead(at, keys, { r: 'all', timeoutMs: 1000 })
  assertOncePerPeer(fixture.receiversOf(FrameKind.read))
  assert.deepEqual(
    responses.map((each) => (each instanceof Error ? each.code : textOf(each))),
    keys.map((key) => ({ key3: 'DISK_FULL', key7: 'TIMEOUT' })[key] ?? 'new'),
  )
  assert.equal(outcomes()[7], 'QUORUM_NOT_MET')
})
