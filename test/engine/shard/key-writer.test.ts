/** A shard rewrites single-version records in place, and decodes all others. Both ways must give the same bytes. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { BucketLimits, Limits } from '../../../src/config.ts'
import { FrameKind } from '../../../src/engine/frames/frame.ts'
import { FrameReader } from '../../../src/engine/frames/packet.ts'
import { RequestFlag, RequestFrame } from '../../../src/engine/frames/request-frame.ts'
import type { ResponseFrame } from '../../../src/engine/frames/response-frame.ts'
import { decodeSet, emptyRecord } from '../../../src/engine/storage/portable-record.ts'
import { RecordCursor } from '../../../src/engine/storage/record-cursor.ts'
import { ControlWord } from '../../../src/engine/storage/shard-memory.ts'
import { partitionOfKey } from '../../../src/model/slots.ts'
import { ContentTypes } from '../../../src/model/versions/content-types.ts'
import { fieldIncrement, noEdit } from '../../../src/model/versions/merging/edit.ts'
import { encodeEdit } from '../../../src/model/versions/merging/edit-codec.ts'
import { bareMutation, type Condition, type Mutation } from '../../../src/model/versions/mutation.ts'
import { etagOfText, metadataEtag } from '../../../src/model/versions/strong/key-metadata.ts'
import type { Writer } from '../../../src/model/versions/strong/request-codec.ts'
import { operationOf, putOf, requestOf, writerOf } from '../../model/versions/strong/requests.ts'
import { expectCoverage } from '../../runner/quotas.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { textOf, toBytes, toHex } from '../../support/bytes.ts'
import { applyEntry, bytesOfFrame, entryOf, mergeEntry, writeEntry } from '../../support/engine/request-frames.ts'
import { ShardFixture, send, strongBucket } from '../../support/engine/shard-fixture.ts'
import { scale, seed } from '../../tier.ts'

const strong = { bucketId: strongBucket.id, durability: 'sync' } as const
const noBytes = new Uint8Array(0)

/** Returns the bytes of a result, without its id and the header fields that a leader fills in. */
function hexOf(result: ResponseFrame, isStep: boolean): string {
  const frames = new FrameReader().open(result, result.bodyStart, isStep ? result.receiptStart : result.bodyStart)
  for (let frame = frames.next(); frame !== undefined; frame = frames.next()) {
    if (frame instanceof RequestFrame)
      Object.assign(frame, { id: 0, durability: 0, keyHash: 0, bytesMax: 0, deadline: 0, term: 0 })
  }
  result.id = 0
  return toHex(bytesOfFrame(result))
}

class Node {
  readonly clock = new SimClock()
  readonly #disk = new SimDisk()
  readonly #worksInPlace: boolean
  #actor: number
  fixture: ShardFixture
  /** Whether the last record was staged in place. */
  wasInPlace = false

  constructor(actor: number, worksInPlace = true) {
    this.#actor = actor
    this.#worksInPlace = worksInPlace
    this.fixture = this.#open()
    this.fixture.replica.track([partitionOfKey(toBytes('{shared}'))], true, 1000, assert.ifError)
    this.fixture.settle()
  }

  #open(): ShardFixture {
    // The order of the ids differs from the order in which a shard meets the actors.
    const actor = { low: Math.imul(++this.#actor, 0x9e37_79b1) >>> 0, high: this.#actor % 2 }
    const layout = { segmentBytes: 16384, segments: 16, budgetBytes: 6 * 16384, unsyncedRecorded: true }
    const fixture = new ShardFixture({ disk: this.#disk, clock: this.clock, actor, ...layout }).open()
    const { writer } = fixture.shards[0]!
    const stage = writer.stage.bind(writer)
    writer.worksInPlace = this.#worksInPlace
    writer.stage = (next, ...rest) => {
      this.wasInPlace = next instanceof RecordCursor
      return stage(next, ...rest)
    }
    return fixture
  }

  restart(): void {
    this.fixture.close()
    this.fixture = this.#open()
  }

  /** Writes other keys until the records in memory are in tables. */
  flush(): void {
    const { store } = this.fixture
    for (let index = 0, until = store.tables.flushes + 2; store.tables.flushes < until; index++) {
      this.fixture.put(toBytes(`filler ${index}`), new Uint8Array(3000))
      this.fixture.tick()
    }
  }

  /** Returns the record of an entry's key as it is in memory, or no bytes. */
  inMemory(entry: RequestFrame): Uint8Array {
    const { store, replica } = this.fixture
    store.find(entry.partition, replica.hashOf(entry), entry.bucketId, entry.key, 0, entry.keyBytes)
    return store.found.u8.slice(store.found.at, store.found.at + store.found.bytes)
  }

  portable({ key, bucketId }: RequestFrame): Uint8Array {
    return this.fixture.run(entryOf(FrameKind.read, key, noBytes, { bucketId })).response!.body
  }

  /** Runs an entry, and returns all that it caused. */
  run(entry: RequestFrame) {
    this.wasInPlace = false
    const { error, response } = this.fixture.run(entry)
    const { store } = this.fixture
    const result = error?.code ?? hexOf(response!, entry.hasTerm)
    return { result, record: toHex(this.inMemory(entry)), logPosition: store.log.position }
  }
}

/** Draws entries for a single node's keys, and for keys that `others` replicate. */
class Draws {
  readonly #random: SeededRandom
  readonly #own: Node
  readonly #others: readonly Node[]
  readonly #writers: Writer[] = []
  #term = 1

  constructor(random: SeededRandom, own: Node, others: readonly Node[]) {
    this.#random = random
    this.#own = own
    this.#others = others
  }

  next(): [way: string, entry: RequestFrame] {
    const random = this.#random
    const name = random.pick(['a', 'bb', 'cccc'])
    const way = random.pick([
      'write alone',
      'write',
      'merge',
      'merge edit',
      'apply alone',
      'apply',
      'merge strong',
    ] as const)
    if (way === 'write alone') return [way, this.#write(`{alone}${name}`, false)]
    if (way === 'apply alone') return [way, this.#apply(`{alone}${name}`, 0)]
    const key = `{shared}${name}`
    if (random.chance(1, 20)) this.#term++
    const term = this.#term - Number(this.#term > 1 && random.chance(1, 20))
    const entry =
      way === 'merge edit'
        ? this.#edit(`${key} merging`)
        : way === 'write' || way === 'merge'
          ? this.#write(key, true)
          : this.#apply(key, term)
    if (way === 'write' || way === 'apply') return [way, entry]
    const other = random.pick(this.#others)
    const { bucketId } = entry
    if (random.chance(5, 6)) other.run(mergeEntry(entry.key, this.#own.portable(entry), { bucketId }))
    if (random.chance(5, 6)) other.run(entry)
    const flags = random.pick([0, RequestFlag.checked, RequestFlag.checked | RequestFlag.resyncing])
    return [way, mergeEntry(entry.key, other.portable(entry), { bucketId, flags, durability: this.#durability() })]
  }

  #durability(): 'os' | 'sync' {
    return this.#random.pick(['os', 'sync'])
  }

  #content(): Partial<Mutation> {
    const random = this.#random
    const counter = random.pick([0, -1, 7, 999_999_999, 2 ** 53 - 1, 1.5, '007', '-0', ' 1'])
    return {
      operand: toBytes(random.chance(1, 2) ? `${counter}` : 'v'.repeat(random.below(10))),
      contentType: random.pick(['', ...ContentTypes.slice(2), 'a/b', 'own/type']),
      expiresAtMs: random.chance(1, 3) ? this.#own.clock.epochMs() + random.between(-2, 20) : 0,
    }
  }

  #write(key: string, isReplicated: boolean): RequestFrame {
    const random = this.#random
    const nowMs = this.#own.clock.epochMs()
    const ageMs = random.chance(1, 10) ? BucketLimits.stampAgeMsMax + random.below(2) : random.below(3)
    const stamp = { timeUs: 1000 * (nowMs - ageMs), id: random.below(1000) }
    const order = isReplicated
      ? {
          stamp,
          isBlind: !key.endsWith('a') || random.chance(7, 8),
          needsDedupId: key.endsWith('a') && random.chance(1, 8),
        }
      : { stamp: undefined }
    const parts = random.chance(1, 3) ? { kind: 'delete' as const, contentType: '' } : this.#content()
    const flags = isReplicated ? RequestFlag.replicated : 0
    return writeEntry(toBytes(key), nowMs, { ...parts, ...order }, { flags, durability: this.#durability() })
  }

  /** Its record replaces others by its vector alone, without a blind stamp. */
  #edit(key: string): RequestFrame {
    const nowMs = this.#own.clock.epochMs()
    const increment = { type: 'string', fields: new Map([['', fieldIncrement(1n)]]) } as const
    const edit = { ...noEdit, ...(this.#random.chance(1, 4) ? { clears: true } : increment) }
    const write = { edit, writer: 0, sequence: 0, openFrom: 0, isRepeat: false, timeUs: 1000 * nowMs, firstMs: nowMs }
    const mutation = bareMutation('edit', encodeEdit(write, 1000).slice())
    return Object.assign(writeEntry(toBytes(key), nowMs, mutation), { kind: FrameKind.edit })
  }

  #apply(key: string, term: number): RequestFrame {
    const random = this.#random
    const kind = random.pick(['put', 'put', 'delete', 'increment', 'increment', 'get'] as const)
    const condition = kind !== 'get' && random.chance(1, 3) ? this.#condition(key) : undefined
    const content = kind === 'put' || kind === 'increment' ? this.#content() : {}
    const operation = operationOf(kind, key, { ...content, condition })
    // A transaction leaves a mark in the key metadata. Only a single node writes its keys at once.
    const operations = term === 0 && random.chance(1, 10) ? [operation, putOf('{alone}d', '1')] : [operation]
    const flags = random.chance(7, 8) ? RequestFlag.prepared : 0
    return applyEntry({ writer: this.#writer(), operations }, { ...strong, term, flags })
  }

  /** Also draws the ETag of a deleted or expired value, which must not match. */
  #condition(key: string): Condition {
    const record = this.#own.portable(entryOf(FrameKind.read, toBytes(key), noBytes, strong))
    const set = decodeSet(record, 0, record.length, () => 0)
    const other = { term: 0, sequence: 1 }
    const etag = typeof set === 'string' || set.metadata === undefined ? other : metadataEtag(set.metadata, 0)
    const ifMatch = this.#random.pick<Condition['ifMatch']>([undefined, '*', [etag], [other, etag], [other], []])
    return { ifMatch, ifNoneMatch: ifMatch === undefined || this.#random.chance(1, 10) }
  }

  #writer(): Writer | undefined {
    const random = this.#random
    const writers = this.#writers
    if (random.chance(1, 5)) return undefined
    if (writers.length > 0 && random.chance(1, 5))
      return { ...random.pick(writers.slice(-8)), isRepeat: random.chance(1, 2) }
    const sequence = writers.length + 10
    const id = random.below(random.chance(1, 2) ? 2 : 2 * BucketLimits.recentWritersMax)
    const timeMs = this.#own.clock.epochMs() - (random.chance(1, 10) ? random.below(4 * Limits.repeatMsMax) : 0)
    writers.push(writerOf({ id, sequence, openFrom: sequence + 1 - random.pick([0, 1, 1, 10]), timeMs }))
    return writers.at(-1)
  }
}

test('KeyWriter: entries give the same results and records in place as when they are decoded (slow)', (t) => {
  const inPlace = new Map<string, number>()
  for (let round = 0; round < 4 * scale; round++) {
    const random = new SeededRandom(`in place ${seed} ${round}`)
    const both = [new Node(0), new Node(0, false)] as const
    const others = [new Node(100), new Node(200)]
    const draws = new Draws(random, both[0], others)
    for (let step = 0; step < 500; step++) {
      const ms = random.chance(1, 100) ? random.below(3 * Limits.repeatMsMax) : random.below(4)
      for (const node of [...both, ...others]) node.clock.advance(ms)
      if (random.chance(1, 100)) for (const node of both) node.restart()
      if (random.chance(1, 100)) for (const node of both) node.flush()
      const [way, entry] = draws.next()
      const wasInTable = both[0].inMemory(entry).length === 0 && both[0].portable(entry).length > emptyRecord.length
      const [first, second] = both.map((node) => node.run(entry))
      const name = `${way} ${wasInTable ? 'over a table' : 'in memory'}`
      for (const part of ['result', 'record', 'logPosition'] as const) {
        assert.equal(
          first![part],
          second![part],
          `The ${part} of round ${round}, step ${step}: ${name}\n${first![part]}\n${second![part]}`,
        )
      }
      assert.ok(!both[1].wasInPlace)
      if (both[0].wasInPlace) inPlace.set(name, (inPlace.get(name) ?? 0) + 1)
    }
  }
  t.diagnostic(`In place: ${[...inPlace].sort().join('; ')}`)
  // Each of the seven kinds of entries must run in place, on records in memory and in tables.
  expectCoverage(t, { kindsInPlace: inPlace.size }, { kindsInPlace: 14 })
})

test('KeyWriter: common entries are applied in place', () => {
  const [node, other] = [new Node(0), new Node(100)]
  let sequence = 0
  const assertInPlace = (entry: RequestFrame, what: string): void => {
    node.run(entry)
    assert.ok(node.wasInPlace, what)
  }
  const mutations: Partial<Mutation>[] = [
    { kind: 'put', operand: toBytes('v'), contentType: 'a/b' },
    { kind: 'delete' },
    { kind: 'put', operand: toBytes('1'), expiresAtMs: node.clock.epochMs() + 1e6 },
    { kind: 'increment', operand: toBytes('-2') },
  ]
  for (const [index, parts] of [...mutations, ...mutations].entries()) {
    if (index === 4) node.restart()
    for (const each of [node, other]) each.clock.advance(1)
    const nowMs = node.clock.epochMs()
    const apply = (key: string, term: number): RequestFrame => {
      const writer = writerOf({ id: index % 2, sequence: ++sequence, timeMs: nowMs })
      const operations = [operationOf('put', key, parts)]
      return applyEntry({ writer, operations }, { ...strong, term, flags: RequestFlag.prepared })
    }
    const assertReplicated = (what: string, next: (isLater: number) => RequestFrame): void => {
      const [own, later] = [next(0), next(1)]
      const { key, bucketId } = own
      assertInPlace(own, `${what} ${index}`)
      other.run(mergeEntry(key, node.portable(own), { bucketId }))
      if (parts.kind === 'delete' && bucketId === strongBucket.id) return
      other.run(later)
      assertInPlace(
        mergeEntry(key, other.portable(own), { bucketId, flags: RequestFlag.checked }),
        `merge of ${what} ${index}`,
      )
    }
    assertInPlace(apply('{alone}', 0), `apply alone ${index}`)
    assertReplicated('apply', (isLater) => apply('{shared}', 1 + 2 * index + isLater))
    if (parts.kind === 'increment') continue
    assertInPlace(
      writeEntry(toBytes('{alone}'), nowMs, { ...parts, stamp: undefined }, { flags: 0 }),
      `write alone ${index}`,
    )
    assertReplicated('write', () => writeEntry(toBytes('{shared}'), nowMs, { ...parts, isBlind: true }))
  }
})

test('KeyWriter: a write whose condition holds is applied in place', () => {
  const node = new Node(0)
  const put = (condition: Condition): boolean => {
    node.run(applyEntry(requestOf(operationOf('put', '{alone}', { operand: toBytes('1'), condition })), strong))
    return node.wasInPlace
  }
  const absent = { ifMatch: undefined, ifNoneMatch: true }
  assert.deepEqual([put(absent), put(absent)], [true, false])
  const etag = etagOfText(node.fixture.get(toBytes('{alone}'), strongBucket).etag!)!
  const unchanged = { ifMatch: [etag], ifNoneMatch: false }
  assert.deepEqual([put(unchanged), put(unchanged)], [true, false])
})

test('KeyWriter: a counter that is incremented in place keeps its expiry', () => {
  const node = new Node(0)
  const expiresAtMs = node.clock.epochMs() + 1000
  const operand = toBytes('1')
  node.run(applyEntry(requestOf(operationOf('put', '{alone}', { operand, expiresAtMs })), strong))
  node.run(applyEntry(requestOf(operationOf('increment', '{alone}', { operand })), strong))
  assert.ok(node.wasInPlace)
  const [counter] = node.fixture.get(toBytes('{alone}'), strongBucket).values
  assert.deepEqual([textOf(counter?.value), counter?.expiresAtMs], ['2', expiresAtMs])
})

/** Sends entries that share one iteration, and returns their error codes. */
function codesOf({ fixture }: Node, entries: readonly RequestFrame[]): (string | undefined)[] {
  const results = entries.map((entry) => send((done) => fixture.submit(entry, done)))
  fixture.iterate()
  return results.map(({ calls, error }) => (calls === 0 ? 'no result' : error && `${error.code} ${error.outcome}`))
}

const putEntry = (node: Node, key: string, text: string): RequestFrame =>
  writeEntry(toBytes(key), node.clock.epochMs(), { operand: toBytes(text), isBlind: true })

test('Shard: a refused entry does not affect the other entries of its iteration', () => {
  const [node, undisturbed] = [new Node(0), new Node(0)]
  const key = toBytes('{shared}')
  const inTerm = (term: number, text: string): RequestFrame =>
    applyEntry(requestOf(putOf('{shared}', text)), { ...strong, term, flags: RequestFlag.prepared })
  const refused: [RequestFrame, string][] = [
    [entryOf(FrameKind.write, key, key, { flags: RequestFlag.replicated }), 'UNPROCESSABLE'],
    [entryOf(FrameKind.apply, key, key, { ...strong, term: 2 }), 'UNPROCESSABLE'],
    [mergeEntry(key, key), 'UNPROCESSABLE'],
    [mergeEntry(toBytes('{alone}'), key), 'NOT_READY'],
    [writeEntry(key, node.clock.epochMs() + 1, { operand: new Uint8Array(16384) }), 'VALUE_TOO_LARGE'],
    [inTerm(1, 'deposed'), 'NOT_LEADER'],
  ]
  const accepted = refused.map((_, index) => [inTerm(2, `${index}`), putEntry(node, '{shared}', `${index}`)])
  assert.deepEqual(
    codesOf(
      node,
      refused.flatMap(([entry], index) => [...accepted[index]!, entry]),
    ),
    refused.flatMap(([, code]) => [undefined, undefined, `${code} none`]),
  )
  codesOf(undisturbed, accepted.flat())
  for (const entry of accepted[0]!) assert.deepEqual(node.inMemory(entry), undisturbed.inMemory(entry))
})

test('Shard: a full disk refuses the entries that grow, and serves the deletes and reads between them', () => {
  const node = new Node(0)
  const { fixture, clock } = node
  const apply = (...request: Parameters<typeof operationOf>): RequestFrame =>
    applyEntry(requestOf(operationOf(...request)), strong)
  const [operand, keys] = [toBytes('value'), ['kept', 'deleted']]
  codesOf(
    node,
    keys.flatMap((key) => [putEntry(node, key, 'value'), apply('put', key, { operand })]),
  )
  const words = new Int32Array(fixture.memories[0]!.control)
  Atomics.store(words, ControlWord.diskFreeKiB, 1 << 20)
  Atomics.store(words, ControlWord.diskFull, 1)
  Atomics.add(words, ControlWord.diskVersion, 1)
  fixture.tick()
  const served = [
    writeEntry(toBytes('deleted'), clock.epochMs(), { kind: 'delete', isBlind: true }),
    apply('delete', 'deleted'),
    entryOf(FrameKind.read, toBytes('kept'), noBytes, { flags: RequestFlag.afterWrites }),
    apply('get', 'kept'),
  ]
  const growing = [putEntry(node, 'kept', 'x'.repeat(100)), apply('put', 'new', { operand })]
  assert.deepEqual(
    codesOf(
      node,
      served.flatMap((entry) => [...growing, entry]),
    ),
    served.flatMap(() => ['DISK_FULL none', 'DISK_FULL none', undefined]),
  )
  for (const bucket of [undefined, strongBucket]) {
    const held = [...keys, 'new'].map((key) => textOf(fixture.get(toBytes(key), bucket).values[0]?.value))
    assert.deepEqual(held, ['value', undefined, undefined])
  }
})
