import assert from 'node:assert/strict'
import { test } from 'node:test'
import { noBytes } from '../../../src/base/bytes.ts'
import { type WriteNumber, WriteNumbers } from '../../../src/client/write-numbers.ts'
import { Limits } from '../../../src/config.ts'
import {
  type Edit,
  type EditWrite,
  fieldIncrement,
  fieldPut,
  fieldRemoval,
  noEdit,
} from '../../../src/versions/merging/edit.ts'
import { decodeEdits, decodeOutcome, encodeEdit, encodeOutcomes } from '../../../src/versions/merging/edit-codec.ts'
import { StateEditor } from '../../../src/versions/merging/editor.ts'
import { isExpired } from '../../../src/versions/merging/state.ts'
import {
  actorNameOf,
  decodeState,
  encodeState,
  plainCounterOf,
  stateOf,
} from '../../../src/versions/merging/state-codec.ts'
import { bytesOfValue, StateView } from '../../../src/versions/merging/view.ts'
import { fc } from '../../support/property.ts'
import { scale, seed } from '../../tier.ts'
import { KeyModel } from './model.ts'

for (const withExpiry of [false, true]) {
  test(`Merging: replicas show what a model says, ${withExpiry ? 'with' : 'without'} expiries`, () => {
    const counts = { purges: 0, duplicates: 0 }
    for (let run = 0; run < 150 * scale; run++) {
      const name = `${seed} ${run}`
      const model = new KeyModel(name, withExpiry)
      assert.doesNotThrow(() => model.run(150), `The seed is "${name}"`)
      counts.purges += model.counts.purges
      counts.duplicates += model.counts.duplicates
    }
    assert.ok(counts.purges > 20 && counts.duplicates > 20, JSON.stringify(counts))
  })
}

/** The siblings of a key. */
type Key = readonly Uint8Array[]
const siblingsOf = (key: Key) => ({ versions: key.map((value) => ({ tombstone: false, value })) })
let lastMs = 1000

/** Applies an edit a millisecond after the last one. Returns the key, or why the edit was refused. */
function attempt(key: Key, actor: number, edit: Partial<Edit>, write: Partial<EditWrite> = {}): Key | string {
  const nowMs = ++lastMs
  const state = stateOf(siblingsOf(key), nowMs)!
  const dot = { actor: actorNameOf(actor, 0), counter: 256 * nowMs }
  const editor = new StateEditor(state, {
    dot,
    readStampUs: 0,
    nowMs,
    closedMs: 5,
    horizonMs: 0,
    valueBytesMax: 2 ** 20,
  })
  const times = { timeUs: 1000 * nowMs, firstMs: nowMs }
  const outcome = editor.apply({
    edit: { ...noEdit, ...edit },
    writer: 0,
    sequence: 0,
    openFrom: 0,
    isRepeat: false,
    ...times,
    ...write,
  })
  editor.limitRecentWrites()
  return typeof outcome === 'string' ? outcome : [encodeState(state, editor.hasValue).slice()]
}

function edited(...args: Parameters<typeof attempt>): Key {
  const key = attempt(...args)
  assert.ok(typeof key !== 'string', String(key))
  return key
}

/** Returns what a reader of these siblings sees, and checks that their order does not matter. */
function shown(...keys: Key[]): string {
  const [text, reversed] = [keys.flat(), keys.flat().reverse()].map((key) => {
    const state = stateOf(siblingsOf(key), lastMs)!
    const view = new StateView(state)
    if (view.type === undefined || isExpired(state, lastMs)) return 'absent'
    const fields = view.fieldsOf(view.type).map(([name, value]) => `${name}=${Buffer.from(bytesOfValue(value))}`)
    return `${view.type} ${fields}${state.expiry.atMs === 0 ? '' : ' expires'}`
  })
  assert.equal(text, reversed)
  return text!
}

const identityOf = ({ writeId, sequence, openFrom }: WriteNumber) => ({ writer: writeId, sequence, openFrom })
const plus = (amount: bigint): Partial<Edit> => ({ type: 'string', fields: new Map([['', fieldIncrement(amount)]]) })
const put = (text: string): Partial<Edit> => ({
  type: 'string',
  clears: true,
  setsExpiry: true,
  fields: new Map([['', fieldPut(Buffer.from(text))]]),
})
const adding = (...members: string[]): Partial<Edit> => ({
  type: 'set',
  fields: new Map(members.map((member) => [member, fieldPut(noBytes)])),
})
const removing = (member: string): Partial<Edit> => ({ fields: new Map([[member, fieldRemoval]]) })
const setting = (name: string, text: string): Partial<Edit> => ({
  type: 'hash',
  fields: new Map([[name, fieldPut(Buffer.from(text))]]),
})
const deleting = { clears: true }
const touching = (ttlMs: number): Partial<Edit> => ({ setsExpiry: true, expiresAtMs: lastMs + ttlMs })

/** Returns what readers see after two sites have each edited a key. The second edit is later. */
const concurrently = (key: Key, first: Partial<Edit>, second: Partial<Edit>): string =>
  shown(edited(key, 1, first), edited(key, 2, second))

test('Merging: concurrent writes have the documented results', () => {
  const [counter, set] = [edited([], 1, plus(10n)), edited([], 1, adding('a', 'b'))]
  assert.equal(concurrently(counter, plus(1n), plus(-3n)), 'string =8')
  assert.equal(concurrently(counter, plus(1n), deleting), 'string =1')
  assert.equal(concurrently(counter, plus(1n), put('100')), 'string =101')
  assert.equal(concurrently(counter, plus(1n), put('text')), 'string =text')
  assert.equal(concurrently(counter, put('first'), put('second')), 'string =second')
  assert.equal(concurrently(set, adding('a'), removing('a')), 'set a=,b=')
  assert.equal(concurrently(set, adding('c'), deleting), 'set c=')
  assert.equal(concurrently(set, removing('a'), removing('b')), 'absent')
  assert.equal(concurrently([], setting('f', '1'), setting('f', '2')), 'hash f=2')
})

test('Merging: a hash hides a set and a set hides a string, until the next write removes them', () => {
  const [hash, set, text] = [edited([], 1, setting('f', '1')), edited([], 2, adding('a')), edited([], 3, put('x'))]
  assert.deepEqual([shown(hash, set, text), shown(set, text)], ['hash f=1', 'set a='])
  assert.equal(shown(edited([...hash, ...set, ...text], 1, removing('f')), set, text), 'absent')
})

test('Merging: the expiry of the later write applies to the whole key', () => {
  const lasting = edited([], 1, plus(1n))
  assert.equal(concurrently(lasting, touching(100), plus(1n)), 'string =2 expires')
  assert.equal(concurrently(lasting, touching(100), put('5')), 'string =5')
  assert.equal(concurrently([], { ...plus(1n), expiresAtMs: lastMs + 100 }, plus(1n)), 'string =2 expires')
  const expiring = edited(lasting, 1, touching(100))
  assert.equal(concurrently(expiring, plus(1n), deleting), 'string =1 expires')
  assert.equal(shown(edited(edited(expiring, 2, deleting), 2, plus(4n)), edited(expiring, 1, plus(2n))), 'string =6')
  assert.equal(shown(edited(lasting, 1, plus(1n)), edited(expiring, 2, deleting)), 'string =1')
  const siblings = [edited(expiring, 2, touching(1000)), edited(expiring, 1, plus(1n))]
  lastMs += 500
  assert.equal(shown(...siblings), 'string =2 expires')
})

test('Merging: a value that had expired when its key was created again stays gone', () => {
  const window = edited([], 1, { ...plus(5n), expiresAtMs: lastMs + 100 })
  lastMs += 200
  const next = { ...plus(1n), expiresAtMs: lastMs + 100 }
  assert.equal(shown(edited(window, 1, next)), 'string =1 expires')
  assert.equal(shown(window, edited([], 2, next)), 'string =1 expires')
})

test('Merging: a late write replaces no value and no expiry of a later one', () => {
  const late = { timeUs: 1000 * lastMs }
  const key = edited([], 1, put('later'))
  assert.equal(shown(edited(key, 1, { ...put('late'), expiresAtMs: lastMs + 100 }, late)), 'string =later')
  assert.equal(shown(edited(key, 1, deleting, late)), 'string =later')
  assert.equal(attempt(key, 1, plus(1n), { firstMs: 4 }), 'TIMEOUT')
})

test('Merging: two puts stay although each was repeated after the other', () => {
  const [x, y] = [{ writer: 1 }, { writer: 2 }]
  const east = edited(edited([], 1, adding('a'), y), 1, adding('a'), x)
  const west = edited(edited([], 2, adding('a'), { ...x, isRepeat: true }), 2, adding('a'), { ...y, isRepeat: true })
  assert.equal(shown(east, west), 'set a=')
})

test('Merging: a hot counter does not grow without a horizon, whatever its writers do', () => {
  const sizeAfter = (writes: number, writeOf: (index: number) => Partial<EditWrite>, edits = [plus(1n)]): number => {
    let key: Key = []
    for (let index = 1; index <= writes; index++)
      key = edited(key, index % 3, edits[index % edits.length]!, writeOf(index))
    return key[0]!.length
  }
  const confirming = (index: number) => ({ writer: 1, sequence: index, openFrom: index })
  assert.ok(sizeAfter(3000, confirming) < 150)
  assert.ok(sizeAfter(3000, confirming, [plus(1n), deleting]) < 150)
  assert.ok(sizeAfter(1000, (index) => ({ writer: index })) < 30 * Limits.recentWritesMax)
})

test('Merging: beyond the limit, a key forgets only writes without a known duplicate', () => {
  let key = [1, 2].flatMap((actor) => edited([], actor, plus(1000n), { writer: 1 }))
  for (let writer = 2; writer <= 301; writer++) key = [...edited(key, 1, plus(1n), { writer })]
  assert.equal(shown(key), 'string =1300')
  assert.equal(decodeState(key[0]!)!.recentWrites.length, Limits.recentWritesMax + 1)
})

test('Merging: writes with known duplicates do not make a key forget the latest write', () => {
  let key: Key = []
  for (let writer = 1; writer <= 300; writer++) {
    const before = key
    key = [1, 2].flatMap((actor) => edited(before, actor, plus(1n), { writer }))
  }
  assert.equal(shown(key), 'string =300')
})

test('Merging: a client does not confirm a write that it has repeated', () => {
  const numbers = new WriteNumbers()
  const repeated = Object.assign(numbers.open(Uint8Array.of(1)), { mayHaveDuplicate: true })
  const [east, west] = [1, 2].map((actor) => edited([], actor, plus(1000n), identityOf(repeated)))
  numbers.close(repeated)
  const later = edited(east!, 1, plus(1n), identityOf(numbers.open(Uint8Array.of(1))))
  assert.equal(shown(later, west!), 'string =1001')
})

test('Merging: a stalled write counts once, however many writes of its client overtake it', () => {
  const numbers = new WriteNumbers()
  const open = (): WriteNumber => numbers.open(Uint8Array.of(1))
  const stalled = open()
  let key = edited([], 1, plus(1000n), identityOf(stalled))
  for (let count = 0; count < 300; count++) {
    const number = open()
    key = edited(key, 1, plus(1n), identityOf(number))
    numbers.close(number)
  }
  assert.equal(shown(edited(key, 2, plus(1000n), { ...identityOf(stalled), isRepeat: true })), 'string =1300')
})

test('Merging: increments can bring a huge integer that was put back, and past zero', () => {
  const most = 2n ** 63n - 1n
  for (const sign of [1n, -1n]) {
    const huge = edited([], 1, put(String(sign * most)))
    const zero = edited(huge, 1, plus(-sign * most))
    assert.equal(shown(edited(zero, 1, plus(-sign * 5n))), `string =${-sign * 5n}`)
    assert.equal(attempt(huge, 1, plus(-sign * 2n * most)), 'INTEGER_OVERFLOW')
    assert.equal(shown(huge, edited([], 2, plus(sign * 5n))), `string =${sign * (most + 5n)}`)
  }
})

test('Merging: refuses another type, a value that is no integer, an overflow and too much growth', () => {
  const [set, text] = [edited([], 1, adding('a')), edited([], 1, put('x'))]
  for (const edit of [plus(1n), setting('f', '1')]) assert.equal(attempt(set, 1, edit), 'WRONG_TYPE')
  for (const edit of [adding('a'), removing('')]) assert.equal(attempt(text, 1, edit), 'WRONG_TYPE')
  assert.equal(attempt(text, 1, plus(1n)), 'NOT_AN_INTEGER')
  const highest = [1, 2].flatMap((actor) => edited([], actor, plus(2n ** 59n)))
  assert.equal(shown(highest), `string =${2n ** 60n}`)
  assert.equal(attempt(highest, 1, plus(1n)), 'INTEGER_OVERFLOW')
  assert.equal(shown(edited(highest, 1, plus(-1n))), `string =${2n ** 60n - 1n}`)
  assert.equal(attempt([], 1, { ...plus(2n ** 53n), needsSafeTotals: true }), 'INTEGER_OVERFLOW')

  const large = 'v'.repeat(100_000)
  const merged = [1, 2].flatMap((actor) => edited([], actor, setting(`f${actor}`, large)))
  assert.equal(shown(merged), `hash f1=${large},f2=${large}`)
  assert.equal(attempt(merged, 1, setting('g', '')), 'VALUE_TOO_LARGE')
  assert.equal(shown(edited(merged, 1, removing('f1'))), `hash f2=${large}`)
})

const hexOf = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex')
const write: EditWrite = {
  edit: {
    ...noEdit,
    type: 'hash',
    fields: new Map([
      ['f', fieldPut(Uint8Array.of(0x78))],
      ['n', fieldIncrement(-(2n ** 58n))],
      ['r', fieldRemoval],
    ]),
    expiresAtMs: 900,
    setsExpiry: true,
  },
  writer: 7,
  sequence: 3,
  openFrom: 2,
  timeUs: 200_000,
  firstMs: 100,
  isRepeat: true,
}

test('Merging: states are stored, and edits travel between nodes: their bytes never change', () => {
  const state = stateOf({ versions: [] }, 0)!
  const dot = { actor: actorNameOf(0x0102_0304, 5), counter: 256 }
  const outcome = new StateEditor(state, {
    dot,
    readStampUs: 0,
    nowMs: 200,
    closedMs: 0,
    horizonMs: 0,
    valueBytesMax: 99,
  }).apply(write)
  const digest = { low: 1, high: 2 }
  const [stored, operand] = [encodeState(state, true).slice(), encodeEdit(write, 99).slice()]
  const result = encodeOutcomes([outcome], digest, noBytes).slice()
  assert.deepEqual(decodeState(stored), state)
  assert.deepEqual(decodeEdits(operand), { valueBytesMax: 99, record: noBytes, writes: [write] })
  assert.deepEqual(decodeOutcome(result, 0, result.length), { ...(outcome as object), digest })
  assert.deepEqual([stored, operand, result].map(hexOf), [
    '0100c09a0c8407c09a0cc801010403020105000000810202023066010000000001780002306e0001000001ffffffffffffffff0701000000010703c8010100000102306effffffffffffffff07',
    '6300000000000000070000000000000003000000000000000200000000000000c09a0c648407010a00030166030178016e04ffffffffffffffff07017201',
    '18000000000201000000020000008407c80101ffffffffffffffff07',
  ])
})

test('Merging: a counter is read without its state, unless it has a put or a duplicate', () => {
  const amount = fc.integer({ min: 0, max: 55 }).chain((bits) => fc.bigInt(-(2n ** BigInt(bits)), 2n ** BigInt(bits)))
  const step = fc.tuple(fc.integer({ min: 1, max: 3 }), fc.option(amount, { nil: undefined }))
  fc.assert(
    fc.property(fc.array(step, { minLength: 1, maxLength: 12 }), (steps) => {
      let key: Key = []
      let total: bigint | undefined
      for (const [index, [actor, by]] of steps.entries()) {
        key = edited(key, actor, by === undefined ? { clears: true } : plus(by), { writer: 1 + index })
        total = by === undefined ? undefined : (total ?? 0n) + by
        assert.equal(plainCounterOf(key[0]!)?.total, total)
      }
    }),
  )
  assert.equal(plainCounterOf(edited(edited([], 1, put('5')), 1, plus(1n))[0]!), undefined)
  const duplicates = [1, 2].flatMap((actor) => edited([], actor, plus(1n), { writer: 1 }))
  assert.equal(plainCounterOf(edited(duplicates, 1, plus(1n), { writer: 2 })[0]!), undefined)
})

test('Merging: damaged states and edits are refused or harmless, and never throw', () => {
  const key = [1, 2].flatMap((actor) => edited([], actor, write.edit, { writer: 1, timeUs: 5 }))
  const [stored] = edited(key, 3, setting('g', 'value'), { writer: 2 }) as [Uint8Array]
  const operand = encodeEdit(write, 99).slice()
  const damages = fc.array(fc.tuple(fc.nat(), fc.integer({ min: 0, max: 255 })), { minLength: 1, maxLength: 3 })
  fc.assert(
    fc.property(damages, (changes) => {
      const [state, edit] = [stored.slice(), operand.slice()]
      for (const [at, byte] of changes) for (const bytes of [state, edit]) bytes[at % bytes.length] = byte
      const decoded = decodeEdits(edit)?.writes[0]
      if (decoded !== undefined) attempt([stored], 1, decoded.edit, decoded)
      if (decodeState(state) === undefined) return
      const next = attempt([stored, state], 4, setting('h', ''))
      assert.ok(typeof next === 'string' || decodeState(next[0]!) !== undefined)
    }),
  )
  for (let end = 0; end < stored.length; end++) assert.equal(decodeState(stored.subarray(0, end)), undefined)
})
