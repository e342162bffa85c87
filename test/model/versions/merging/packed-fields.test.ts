import assert from 'node:assert/strict'
import { test } from 'node:test'
import { noBytes } from '../../../../src/base/bytes.ts'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { mergedVersions } from '../../../../src/buckets/merging/values.ts'
import { textOf, toBytes } from '../../../../src/model/redis/binary-text.ts'
import { encodeString } from '../../../../src/model/redis/collection-json.ts'
import { WorkMeter } from '../../../../src/model/redis/work.ts'
import {
  type Edit,
  type FieldEdit,
  fieldIncrement,
  fieldPut,
  fieldRemoval,
  jsonFieldPut,
  noEdit,
  noIdentity,
} from '../../../../src/model/versions/merging/edit.ts'
import { StateEditor } from '../../../../src/model/versions/merging/editor.ts'
import { isExpired } from '../../../../src/model/versions/merging/expiry.ts'
import { emptyState, type MergingState, unpackedOf } from '../../../../src/model/versions/merging/state.ts'
import {
  actorNameOf,
  allFields,
  decodeState,
  encodeState,
  stateOf,
} from '../../../../src/model/versions/merging/state-codec.ts'
import { StateView } from '../../../../src/model/versions/merging/view.ts'
import { expectCoverage } from '../../../runner/quotas.ts'
import { scale, seed } from '../../../tier.ts'

type Step = { readonly edit: Partial<Edit>; readonly actor: number; readonly nowMs: number; readonly writer?: number }

const empty = encodeState(emptyState(), false).slice()
const siblingsOf = (...values: Uint8Array[]) => ({ versions: values.map((value) => ({ tombstone: false, value })) })
const oneOf = <Each>(random: SeededRandom, all: readonly Each[]): Each => all[random.u32() % all.length]!

function applied(state: MergingState, { edit, actor, nowMs, writer = 0 }: Step, readState?: MergingState) {
  const editor = new StateEditor(state, {
    dot: { actor: actorNameOf(actor, 0), counter: 256 * nowMs },
    readStampUs: 0,
    readState,
    nowMs,
    closedMs: 0,
    horizonMs: nowMs - 5000,
    isReplicated: true,
    valueBytesMax: 2 ** 20,
  })
  const timeUs = 1000 * (readState === undefined ? nowMs : Math.max(0, nowMs - 100))
  const write = { ...noIdentity, writer, edit: { ...noEdit, ...edit }, isRepeat: false, timeUs, firstMs: nowMs }
  const outcomes = editor.apply({ receiver: noIdentity, writes: [write] })
  return { outcomes, bytes: encodeState(state, editor.hasValue).slice() }
}

/** Returns the JSON of a set or a map from its decoded fields, or undefined for any other key. */
function plainJsonOf(bytes: Uint8Array, nowMs: number, asStrings: boolean): string | undefined {
  const state = decodeState(bytes, allFields)!
  const view = new StateView(state)
  const { type } = view
  if (type === undefined || type === 'string' || isExpired(state, nowMs)) return undefined
  const quoted = (text: string): string => encodeString(text, new WorkMeter(Number.POSITIVE_INFINITY))
  const entries = view.fieldsOf(type).map(([name, value]) => {
    if (type === 'set') return quoted(name)
    const text = typeof value === 'bigint' ? String(value) : textOf(value.value)
    return `${quoted(name)}:${!asStrings && (typeof value === 'bigint' || value.isJson) ? text : quoted(text)}`
  })
  return type === 'set' ? `[${entries}]` : `{${entries}}`
}

function assertSameJson(bytes: Uint8Array, nowMs: number, asStrings: boolean): void {
  const expected = plainJsonOf(bytes, nowMs, asStrings)
  const [version] = mergedVersions(siblingsOf(bytes), nowMs, asStrings)!
  if (expected !== undefined) assert.equal(textOf(version!.value), expected)
}

/** They need escapes, are parts of characters, or make long common prefixes. */
const pieces = ['', 'a', 'b', '1', '\0', '"', '\\', '\x7f', '\xc3', '\xa9', '\xe2\x82\xac', '\xff', 'x'.repeat(70)]
const textFrom = (random: SeededRandom, length: number): string =>
  Array.from({ length }, () => oneOf(random, pieces)).join('')

function mapEditFrom(random: SeededRandom): FieldEdit {
  if (random.chance(1, 2)) return fieldIncrement(oneOf(random, [1n, -1n, 300n, 2n ** 55n]))
  if (random.chance(1, 2)) return jsonFieldPut(toBytes(oneOf(random, ['0', '7', '-7', '1.5', '[1]', '9'.repeat(19)])))
  return fieldPut(toBytes(oneOf(random, ['007', '12', textFrom(random, 3), 'v'.repeat(random.u32() % 4200)])))
}

function editFrom(random: SeededRandom, type: 'set' | 'hash', nowMs: number): Partial<Edit> {
  if (random.chance(1, 25)) return { setsExpiry: true, expiresAtMs: nowMs + 500 }
  const fields = new Map<string, FieldEdit>()
  for (let left = oneOf(random, [1, 1, 1, 3, 3, 20, 80]); left > 0; left--) {
    const addition = type === 'set' ? fieldPut(noBytes) : mapEditFrom(random)
    fields.set(textFrom(random, oneOf(random, [1, 1, 2, 4])), random.chance(1, 5) ? fieldRemoval : addition)
  }
  return { type, fields, clears: random.chance(1, 30) }
}

test('Packed fields: edits and reads give the same bytes as with decoded fields (slow)', (t) => {
  const counts = { packed: 0, counters: 0, refusals: 0, duplicates: 0, hidden: 0 }
  for (let run = 0; run < 15 * scale; run++) {
    const random = new SeededRandom(`${seed} ${run}`)
    const types = run % 3 === 0 ? (['set', 'hash'] as const) : (['hash', 'set'] as const)
    const history: Uint8Array[] = [empty]
    for (let nowMs = 1000; history.length < 40; nowMs += oneOf(random, [1, 1, 50, 2000])) {
      const bytes = history.at(-1)!
      const step = { edit: editFrom(random, types[0], nowMs), actor: 1 + (random.u32() % 3), nowMs, writer: nowMs }
      const read = random.chance(1, 5) ? oneOf(random, history.slice(-3)) : undefined
      const state = decodeState(bytes)!
      const result = applied(state, step, read && decodeState(read))
      assert.deepEqual(result, applied(decodeState(bytes, allFields)!, step, read && decodeState(read, allFields)))
      let next = result.bytes
      if (random.chance(1, 5)) {
        // Another replica applies a duplicate, or gives the key another type.
        const isDuplicate = random.chance(3, 4)
        const other = isDuplicate ? step : { edit: editFrom(random, types[1], nowMs), nowMs }
        const sibling = applied(decodeState(isDuplicate ? bytes : empty)!, { ...other, actor: 10 + history.length })
        next = encodeState(stateOf(siblingsOf(next, sibling.bytes), nowMs)!, true).slice()
        counts[isDuplicate ? 'duplicates' : 'hidden']++
      }
      assertSameJson(next, nowMs, random.chance(1, 2))
      history.push(next)
      counts.packed += Number(state.fields.packed !== undefined)
      counts.counters += Number(state.fields.packed?.hasCounters === true)
      counts.refusals += Number(typeof result.outcomes[0] === 'string')
    }
  }
  expectCoverage(t, counts, { packed: 200, counters: 50, refusals: 10, duplicates: 30, hidden: 10 })
})

function largeValue(type: 'set' | 'hash', field: FieldEdit, count: number): Uint8Array {
  const fields = new Map(Array.from({ length: count }, (_, index) => [`member-${(index * 7919) % count}`, field]))
  return applied(emptyState(), { edit: { type, fields }, actor: 1, nowMs: 1000 }).bytes
}

test('Packed fields: an edit of a large set or map decodes only the fields that it names', () => {
  for (const [type, field] of [
    ['set', fieldPut(noBytes)],
    ['hash', jsonFieldPut(toBytes('5'))],
    ['hash', fieldIncrement(5n)],
  ] as const) {
    const bytes = largeValue(type, field, 3000)
    const fields = new Map([
      ['member-7', field],
      ['member-8', fieldRemoval],
      ['new', field],
    ])
    const step = { edit: { type, fields }, actor: 2, nowMs: 1.8e12 }
    const state = decodeState(bytes)!
    const result = applied(state, step)
    assert.ok([...unpackedOf(state)].every(([key]) => fields.has(key.slice(1))))
    assert.deepEqual(result, applied(decodeState(bytes, allFields)!, step))
    assertSameJson(result.bytes, step.nowMs, false)
  }
})

test('Packed fields: they count towards the limit of a value to the byte', () => {
  for (const field of [fieldPut(toBytes('text')), fieldIncrement(5n)]) {
    const bytes = largeValue('hash', field, 100)
    const fits = (length: number, neededFields: number): boolean => {
      const edit = { type: 'hash', fields: new Map([['member-7', fieldPut(new Uint8Array(length))]]) } as const
      return (
        applied(decodeState(bytes, neededFields)!, { edit, actor: 1, nowMs: 2000 }).outcomes[0] !== 'VALUE_TOO_LARGE'
      )
    }
    let longest = 0
    for (let bit = 2 ** 17; bit >= 1; bit /= 2) if (fits(longest + bit, allFields)) longest += bit
    assert.deepEqual([fits(longest, 1), fits(longest + 1, 1)], [true, false])
  }
})

test('Packed fields: a damaged state is refused exactly if it cannot be decoded', () => {
  const edit = { type: 'hash', fields: new Map([['member-1', fieldIncrement(300n)]]) } as const
  const step = { edit, actor: 2, nowMs: 2000 }
  const { bytes } = applied(decodeState(largeValue('hash', jsonFieldPut(toBytes('5')), 3))!, step)
  for (let at = 0; at < bytes.length; at++) {
    assert.equal(decodeState(bytes.subarray(0, at)), undefined)
    for (const byte of [0, 1, 2, 0x31, 0x7f, 0x80, 0xff]) {
      const damaged = bytes.with(at, byte)
      const state = decodeState(damaged)
      assert.equal(state === undefined, decodeState(damaged, allFields) === undefined)
      if (state === undefined) continue
      assert.notEqual(mergedVersions(siblingsOf(damaged), 2000), undefined)
      assert.notEqual(decodeState(applied(state, { ...step, actor: 9, nowMs: 3000 }).bytes), undefined)
    }
  }
})
