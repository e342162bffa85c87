/** The parts of the console's pages for keys and buckets that need no browser. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { BucketJson } from '../../src/cluster/metadata-documents.ts'
import { guaranteesOf } from '../../src/console/pages/buckets/guarantees.ts'
import {
  decodeBase64,
  formatKey,
  hexDump,
  key64Of,
  parseHex,
  parseKey,
  utf8Of,
} from '../../src/console/pages/keys/bytes.ts'
import {
  compare,
  firstDifference,
  initialSelection,
  marksOf,
  merge,
  toggle,
} from '../../src/console/pages/keys/differences.ts'
import { draftOf, editFormatsOf, type Format, formatsOf, parseDraft } from '../../src/console/pages/keys/formats.ts'
import { fc } from '../support/property.ts'

const anyBytes = fc
  .oneof(fc.uint8Array(), fc.string({ unit: 'binary' }).map(utf8Of), fc.stringMatching(/^[\\x0a ]*$/).map(utf8Of))
  .map((bytes) => Uint8Array.from(bytes))

describe('keys in the console', () => {
  it('shows every key as text that parses to the same bytes', () => {
    fc.assert(fc.property(anyBytes, (key) => assert.deepEqual(parseKey(formatKey(key)), key)))
  })

  it('escapes only what cannot be seen', () => {
    assert.equal(formatKey(utf8Of('größe/.. 1')), 'größe/.. 1')
    assert.equal(formatKey(Uint8Array.of(0x61, 0xff, 0, 0x5c, 0x20)), String.raw`a\xff\x00\\\x20`)
    assert.equal(formatKey(utf8Of('a\u202eb')), String.raw`a\xe2\x80\xaeb`)
  })

  it('encodes keys as base64url', () => {
    fc.assert(
      fc.property(anyBytes, (key) => {
        assert.equal(key64Of(key), Buffer.from(key).toString('base64url'))
        assert.deepEqual(decodeBase64(key64Of(key)), key)
      }),
    )
  })
})

describe('values in the console', () => {
  const edited = (text: string, format: Format, from: string, to: string): string =>
    Buffer.from(parseDraft(draftOf(utf8Of(text), format).replace(from, to), format, utf8Of(text))).toString()

  it('offers the formats that fit', () => {
    const formats = (text: string) => formatsOf([utf8Of(text)])
    assert.deepEqual(formats('{"a":1}'), ['json', 'text', 'hex'])
    assert.deepEqual(formats('{"a":'), ['text', 'hex'])
    assert.deepEqual(formats(`${'['.repeat(5000)}${']'.repeat(5000)}`), ['text', 'hex'])
    assert.deepEqual(formats('a\0'), ['hex'])
    assert.deepEqual(editFormatsOf([utf8Of('a\r\nb\n')]), ['hex'])
  })

  it('saves an untouched value unchanged, in every format', () => {
    const texts = fc.oneof(fc.json(), fc.stringMatching(/^(a|\n|\r\n|\r|\ufeff)*$/))
    fc.assert(
      fc.property(fc.oneof(anyBytes, texts.map(utf8Of)), (bytes) => {
        for (const format of editFormatsOf([bytes]))
          assert.deepEqual(parseDraft(draftOf(bytes, format), format, bytes), bytes)
      }),
    )
  })

  it('changes only what was edited', () => {
    const json = '{"id":9007199254740993,"2":1.0,"1":"\\u00e9 \\" ,:","2":[{},[]],"n":"old"}'
    assert.equal(edited(json, 'json', 'old', 'new'), json.replace('old', 'new'))
    assert.equal(edited('\ufeffa\r\nold\r\n', 'text', 'old', 'new'), '\ufeffa\r\nnew\r\n')
  })

  it('refuses invalid JSON and hex', () => {
    assert.match(edited('[1]', 'json', '1', '1,'), /^This is not JSON/)
    assert.deepEqual(['c a', 'caf', 'zz'].map(parseHex), [undefined, undefined, undefined])
    assert.deepEqual(parseHex(' CAfe\n00 '), Uint8Array.of(0xca, 0xfe, 0))
  })

  it('dumps bytes with offsets and ASCII', () => {
    assert.equal(hexDump(utf8Of('ab\0cd'), 4), '000000  61 62 00 63  ab·c\n000004  64           d')
  })
})

describe('siblings in the console', () => {
  const rowsOf = (format: Format, ...texts: string[]) => compare(texts.map(utf8Of), format)
  const differing = (format: Format, ...texts: string[]) =>
    rowsOf(format, ...texts).flatMap(({ cells, isSame }) => (isSame ? [] : [cells.map((cell) => cell?.trim())]))
  const carts = [
    '{"items":[{"sku":"a","count":1},{"sku":"b","count":1}],"user":"ada"}',
    '{"user":"ada", "items":[{"sku":"a","count":2}],"coupon":"X"}',
  ]

  it('compares JSON by member, whatever the order and the spacing', () => {
    assert.deepEqual(differing('json', ...carts), [
      ['"count": 1', '"count": 2'],
      ['{\n      "sku": "b",\n      "count": 1\n    }', undefined],
      [undefined, '"coupon": "X"'],
    ])
  })

  it('starts a merge with the additions of all siblings', () => {
    const rows = rowsOf('json', ...carts)
    const merged = JSON.parse(merge(rows, initialSelection(rows), 'json'))
    assert.deepEqual(merged, { ...JSON.parse(carts[0]!), coupon: 'X' })
  })

  const proposalOf = (...values: unknown[]) => {
    const rows = rowsOf('json', ...values.map((value) => JSON.stringify(value)))
    return JSON.parse(merge(rows, initialSelection(rows), 'json'))
  }

  it('proposes an item once although it has moved, and keeps records that only begin alike', () => {
    assert.deepEqual(proposalOf(['pear', 'plum'], ['plum', 'pear']), ['pear', 'plum'])
    const [pear, plum] = ['pear', 'plum'].map((sku) => ({ qty: 2, sku }))
    assert.deepEqual(proposalOf([pear], [plum]), [pear, plum])
    const [first, second] = [1, 2].map((at) => ({ type: 'click', at }))
    assert.deepEqual(proposalOf([first], [second]), [first, second])
  })

  it('loses no item to a null, to an empty id, or to an id that several items have', () => {
    assert.deepEqual(proposalOf({ items: null }, { items: ['pear'] }), { items: ['pear'] })
    assert.deepEqual(proposalOf(null, ['pear'], ['plum']), ['pear', 'plum'])
    for (const id of [null, '', 1]) {
      const [pear, plum] = ['pear', 'plum'].map((name) => (id ? { id, sku: name } : { id, name }))
      assert.deepEqual(proposalOf([pear], [plum]), [pear, plum])
    }
    const [small, medium, large] = ['S', 'M', 'L'].map((size) => ({ id: 'shirt', size }))
    assert.deepEqual(proposalOf([small, medium], [medium, large]), [small, medium, large])
  })

  it('proposes each item as often as the sibling with most of them has it', () => {
    const fruit = fc.constantFrom('pear', 'plum', 'fig', 'lime')
    const number = fc.integer({ min: 1, max: 3 })
    // An item, and the name by which a person would know it.
    const item = fc.oneof(
      fruit.map((name) => [name, name] as const),
      fc.tuple(fruit, number).map(([sku, qty]) => [{ qty, sku }, `line ${sku}`] as const),
      fc.tuple(fruit, number).map(([sku, qty]) => [{ sku, qty }, `line ${sku}`] as const),
      fc.tuple(fruit, number).map(([title, id]) => [{ title, id }, `post ${id}`] as const),
    )
    const nameOf = (each: string | { id?: number; sku?: string }) =>
      typeof each === 'string' ? each : each.id ? `post ${each.id}` : `line ${each.sku}`
    const hasEachPostOnce = (names: string[]) =>
      names.every((name, at) => !name.startsWith('post') || names.indexOf(name) === at)
    const list = fc.array(item, { maxLength: 6 }).filter((items) => hasEachPostOnce(items.map(([, name]) => name)))
    const sibling = fc.option(list, { nil: undefined })
    fc.assert(
      fc.property(fc.array(sibling, { minLength: 2, maxLength: 4 }), (siblings) => {
        const { items = [] } = proposalOf(...siblings.map((list) => ({ items: list?.map(([value]) => value) })))
        const most = new Map<string, string[]>()
        for (const list of siblings) {
          for (const [name, equals] of Map.groupBy(list?.map(([, name]) => name) ?? [], (name) => name))
            if (equals.length > (most.get(name)?.length ?? 0)) most.set(name, equals)
        }
        assert.deepEqual(items.map(nameOf).sort(), [...most.values()].flat().sort())
      }),
    )
  })

  it('compares text by line and word, and can take several lines', () => {
    const rows = rowsOf('text', 'a\nred pear\nz', 'a\nred plum\nz', 'a\nz')
    assert.deepEqual(rows[1]!.cells, ['red pear', 'red plum', undefined])
    assert.deepEqual(marksOf(rows[1]!, 'text')[1], [
      { text: 'red ', differs: false },
      { text: 'plum', differs: true },
    ])
    const both = initialSelection(rows).with(1, toggle(rows[1]!, [0], 1, 'text'))
    assert.equal(merge(rows, both, 'text'), 'a\nred pear\nred plum\nz')
  })

  it('gives a sibling back if only its parts are taken', () => {
    const { value } = fc.letrec((tie) => ({
      value: fc.oneof(
        { maxDepth: 3 },
        fc.constantFrom(1, 2, '{', ']', null),
        fc.array(tie('value'), { maxLength: 4 }),
        fc.dictionary(fc.constantFrom('a', 'b', 'c'), tie('value'), { noNullPrototype: true }),
      ),
    }))
    const text = value.map((each) => JSON.stringify(each))
    const lists = [text, fc.stringMatching(/^[ab\n]*$/)].map((each) => fc.array(each, { minLength: 2, maxLength: 4 }))
    fc.assert(
      fc.property(fc.oneof(...lists), (texts) => {
        const values = texts.map(utf8Of)
        for (const format of editFormatsOf(values)) {
          const rows = compare(values, format)
          for (const [column, bytes] of values.entries()) {
            const selection = rows.map(({ cells }) => (cells[column] === undefined ? [] : [column]))
            const merged = merge(rows, selection, format)
            if (format === 'json') assert.deepEqual(JSON.parse(merged), JSON.parse(texts[column]!))
            else assert.deepEqual(parseDraft(merged, format, bytes), bytes)
          }
        }
      }),
    )
  })

  it('keeps the common start and end of texts that are too long to search', () => {
    const text = (name: string) => `start\n${Array.from({ length: 2000 }, (_, at) => name + at).join('\n')}\nend`
    assert.deepEqual(
      rowsOf('text', text('a'), text('b')).map(({ isSame }) => isSame),
      [true, false, true],
    )
  })

  it('finds the first byte that differs', () => {
    const offsets = ['abc', 'ab', 'abcd', 'aXc'].map((other) => firstDifference([utf8Of('abc'), utf8Of(other)]))
    assert.deepEqual(offsets, [undefined, 2, 3, 1])
  })
})

describe('buckets in the console', () => {
  const plain: BucketJson = {
    ...{ name: 'b', etag: '', consistency: 'available', r: 'quorum', w: 'quorum' },
    ...{ conflict: 'siblings', durability: null, ttl: null, valueBytesMax: 1, nonAtomicMulti: false },
    nonExclusiveNx: false,
  }
  const preferring = { r: 'prefer-quorum', w: 'prefer-quorum' } as const
  const risks = (changed: Partial<BucketJson>, nodes = 3, factor = 3) =>
    guaranteesOf({ ...plain, ...changed }, nodes, factor).flatMap(({ topic, isRisk }) => (isRisk ? [topic] : []))

  it('warns of what a bucket gives up', () => {
    assert.deepEqual(risks({}), [])
    assert.deepEqual(risks({ r: 'one' }), ['Reads'])
    assert.deepEqual(risks({ r: 2, w: 2 }, 5, 4), ['Reads', 'Conflicts'])
    assert.deepEqual(risks(preferring), [])
    assert.deepEqual(risks(preferring, 3, 1), ['Failures', 'Durability'])
    assert.deepEqual(risks({ r: 'one', w: 'all' }), ['Failures'])
    assert.deepEqual(risks({ conflict: 'merge' }), [])
    assert.deepEqual(risks({ conflict: 'lww', durability: 'os' }), ['Conflicts', 'Durability'])
  })

  it('tells what a strong bucket guarantees', () => {
    const strong = { consistency: 'strong', durability: 'sync' } as const
    assert.deepEqual([risks(strong), risks({ ...strong, r: 'one' })], [[], ['Reads']])
    const [reads, , conflicts] = guaranteesOf({ ...plain, ...strong }, 3, 3)
    assert.match(`${reads!.text} ${conflicts!.text}`, /linearizable.*no siblings/)
  })

  it('limits each promise of the default level to responses that are not degraded', () => {
    const topicsOf = (changed: Partial<BucketJson>, nodes: number) =>
      guaranteesOf({ ...plain, ...changed }, nodes, 3).flatMap(({ topic, text }) =>
        /degraded/.test(text) ? topic : [],
      )
    assert.deepEqual(topicsOf(preferring, 3), ['Reads', 'Failures', 'Conflicts', 'Durability'])
    assert.deepEqual([topicsOf(preferring, 1), topicsOf({}, 3)], [[], []])
  })

  it('tells which levels count one site, and which need all', () => {
    const [local] = guaranteesOf(plain, 3, 3, 2)
    assert.match(local!.text, /before it in its site/)
    const [reads, failures] = guaranteesOf({ ...plain, w: 'each' }, 3, 3, 2)
    assert.doesNotMatch(reads!.text, /site/)
    assert.match(failures!.text, /Writes fail while any site is isolated/)
  })

  it('counts only the replicas that the nodes can hold', () => {
    assert.equal(guaranteesOf(plain, 5, 3)[1]!.text, 'Reads and writes work with 1 of 3 replicas down.')
    assert.equal(guaranteesOf(plain, 2, 3)[1]!.text, 'Reads and writes need every replica.')
    assert.match(guaranteesOf({ ...plain, w: 3 }, 2, 3)[1]!.text, /^Writes fail/)
  })
})
