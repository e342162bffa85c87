/** The stored form of hashes and sets. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { Collection, storedFormOf } from '../../../src/model/redis/collection.ts'
import { dataCommands } from '../../../src/model/redis/data-commands.ts'
import { WorkMeter } from '../../../src/model/redis/work.ts'
import {
  hashContentType,
  indexedCountOf,
  jsonStartOf,
  setContentType,
  withoutIndex,
} from '../../../src/model/versions/collection-format.ts'
import { hex, toBytes, toHex } from '../../support/bytes.ts'
import { fc } from '../../support/property.ts'
import { scale, seed } from '../../tier.ts'
import { Database, storedHashOf, storedOf, storedSetOf } from './database.ts'

const names = ['', 'a', 'ab', 'a ', 'b', '1', '"', 'a"', '\\', '\\"', '\n', ',', '\x7f', '\xff', '\xc3\xa9', '\xc3']

test('Collections: golden vectors', () => {
  const hash = storedHashOf([
    ['b', '1'],
    ['a', '\xff'],
  ])
  assert.equal(toHex(hash), hex('01 02000000', '09000000 01000000', toHex(toBytes('{"b":"1","a":"\\udcff"}'))))
  const set = storedSetOf(['a', '\xc3\xa9', ''])
  assert.equal(toHex(set), hex('01 03000000', '0a000000 01000000 05000000', toHex(toBytes('["a","é",""]'))))
  assert.equal(toHex(storedFormOf('set', toBytes('[ ]'), new WorkMeter())), hex('01 00000000', '5b 20 5d'))
})

test('Collections: edits act like those of a Map, and equal fields give equal bytes (slow)', () => {
  const name = fc.constantFrom(...names)
  const step = fc.record({
    edit: fc.array(fc.tuple(name, fc.option(name, { nil: undefined, freq: 3 })), { maxLength: 6 }),
    next: fc.constantFrom('nothing', 'nothing', 'list', 'store', 'store', 'store without index', 'discard'),
  })
  const steps = fc.array(step, { maxLength: 30, size: 'max' })
  const property = fc.property(fc.constantFrom('hash', 'set'), steps, (type, drawn) => {
    const model = new Map<string, string>()
    let collection = new Collection(type, undefined, new WorkMeter())
    for (const { edit: pairs, next } of drawn) {
      const edit = new Map(pairs.map(([field, value]) => [field, type === 'set' ? value && '' : value]))
      const { size, bytes, apply } = collection.plan(edit)
      if (next !== 'discard') {
        apply()
        for (const [field, value] of edit) value === undefined ? model.delete(field) : model.set(field, value)
        assert.equal(size, model.size)
      }
      if (next === 'list') {
        assert.deepEqual(collection.fields(), [...model.keys()])
        assert.deepEqual(collection.items(), type === 'set' ? [...model.keys()] : [...model].flat())
        if (type === 'hash') assert.deepEqual(collection.values(), [...model.values()])
      }
      if (next.startsWith('store') && model.size > 0) {
        const stored = collection.encode()
        const json = stored.subarray(jsonStartOf(stored))
        assert.deepEqual([toHex(stored), bytes], [toHex(storedOf(type, model)), json.length])
        assert.equal(toHex(storedFormOf(type, json, new WorkMeter())), toHex(stored))
        collection = new Collection(type, next === 'store' ? stored : json, new WorkMeter())
      }
      assert.equal(collection.size, model.size)
      if (next !== 'nothing')
        assert.deepEqual(collection.fieldsAt([...Array(model.size).keys()]).sort(), [...model.keys()].sort())
      for (const field of names)
        assert.deepEqual([collection.get(field), collection.has(field)], [model.get(field), model.has(field)])
    }
  })
  fc.assert(property, { numRuns: 500 * scale })
})

test('Collections: a put keeps its bytes, and the first write indexes JSON of another form', () => {
  const forged = storedHashOf([['a', '1']])
  for (const value of [...['', '{}', '{"a":1}', '{"a": "1"}', '{"a":"0","a":"1"}'].map(toBytes), forged]) {
    const stored = storedFormOf('hash', value, new WorkMeter())
    assert.deepEqual([indexedCountOf(stored), toHex(withoutIndex(hashContentType, stored))], [0, toHex(value)])
  }
  assert.equal(indexedCountOf(storedFormOf('hash', toBytes('{"a":"1"}'), new WorkMeter(10))), 0)
  const database = new Database()
  database.put('h', hashContentType, storedFormOf('hash', toBytes('{"b": "0", "a": "1", "b": "2"}'), new WorkMeter()))
  database.check(['hget h b', '2'], ['hlen h', 2], ['hset h c 3', 1])
  assert.deepEqual(database.shown('h'), [hashContentType, '{"b":"2","a":"1","c":"3"}'])
  assert.equal(indexedCountOf(database.contents.get('h')!.value), 3)
})

test('Collections: the limit on a value applies to its JSON', () => {
  const database = new Database()
  database.valueBytesMax = '["a","b"]'.length
  database.check(['sadd s a b', 2], ['expire s 1', 1], ['sunionstore t s', 2], ['sadd s c', /would have 13 bytes/])
})

test('Collections: no command throws or grows without bound on malformed bytes (slow)', () => {
  const random = new SeededRandom(seed)
  const commands = {
    hash: ['hget 1', 'hexists 1', 'hlen 0', 'hgetall 0', 'hset 2', 'hset 6', 'hdel 1', 'hdel 5', 'hrandfield 0'],
    set: ['sismember 1', 'scard 0', 'smembers 0', 'sadd 1', 'sadd 4', 'srem 1', 'srem 5', 'spop 0', 'srandmember 0'],
  }
  for (let round = 0; round < 20_000 * scale; round++) {
    const type = random.pick(['hash', 'set'] as const)
    const fields = random.shuffle([...names]).slice(0, random.between(1, 8))
    const whole = storedOf(
      type,
      fields.map((field) => [field, type === 'hash' ? random.pick(names) : '']),
    )
    for (let left = random.between(1, 4); left > 0; left--) {
      whole[random.below(whole.length)] = random.pick([0, 1, 0x22, 0x5c, 0xff, random.below(whole.length)])
    }
    const database = new Database()
    const bytes = whole.subarray(0, random.chance(1, 4) ? random.below(whole.length) : whole.length)
    database.put('k', type === 'hash' ? hashContentType : setContentType, bytes)
    const keyspace = database.keyspace()
    for (let left = 4; left > 0; left--) {
      const [name, count] = random.pick(commands[type]).split(' ') as [string, string]
      const args = Array.from({ length: Number(count) }, () => random.pick(random.chance(1, 2) ? fields : names))
      keyspace.run(dataCommands.get(name)!, [name, 'k', ...args])
    }
    assert.ok((keyspace.changes.get('k')?.value.length ?? 0) < 1000 && keyspace.work.units < 20_000, toHex(bytes))
  }
})

test('Collections: no choice or order of names makes the work quadratic (slow)', () => {
  const patterns: ((index: number) => string)[] = [
    (index) => String(index * 65_536),
    (index) => String(1e6 - index),
    (index) => `${'a'.repeat(100)}${index}`,
    (index) => `${'"\xff'.repeat(10)}${index}`,
  ]
  for (const nameAt of patterns) {
    const [few, many] = [500, 2000].map((count) => {
      const database = new Database()
      const members = Array.from({ length: 2 * count }, (_, index) => nameAt(index))
      database.run(['sadd', 's', ...members.filter((_, index) => index % 2 === 0)])
      const keyspace = database.keyspace()
      assert.equal(database.run(['sadd', 's', ...members], keyspace), count)
      return keyspace.work.units
    })
    assert.ok(many! < 5.5 * few!, `${nameAt(1)}: ${few} and ${many}`)
  }
})
