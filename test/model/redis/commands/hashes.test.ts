import assert from 'node:assert/strict'
import { test } from 'node:test'
import { hashContentType } from '../../../../src/model/versions/collection-format.ts'
import { Database } from '../database.ts'

test('A hash is a JSON object that keeps the order of any fields', () => {
  const database = new Database()
  database.check(
    ['hset h b caf\xc3\xa9 2 \xff __proto__ x', 3],
    ['hincrby h 1 5', 5n],
    ['hkeys h', ['b', '2', '__proto__', '1']],
  )
  assert.deepEqual(database.shown('h'), [hashContentType, '{"b":"café","2":"\\udcff","__proto__":"x","1":"5"}'])
})

test('A hash keeps its expiry, and ends with its last field', () => {
  new Database().check(
    ['hset h a 1 b 2', 2],
    ['pexpire h 10', 1],
    ['hdel h a a c', 1],
    ['pttl h', 10],
    ['get h', /^-WRONGTYPE/],
    ['hdel h b', 1],
    ['exists h', 0],
  )
})

test('HSCAN returns all matches, and stops a search that takes too long (slow)', () => {
  new Database().check(
    ['hset h ab 1 b 2 ac 3', 3],
    ['hscan h 0 match a* count 1', ['0', ['ab', '1', 'ac', '3']]],
    ['hscan h 0 novalues', ['0', ['ab', 'b', 'ac']]],
    [['hset', 'h', 'a'.repeat(500_000), ''], 1],
    [['hscan', 'h', '0', 'match', `*${'a'.repeat(4000)}b`], /busy for too long/],
    [['hscan', 'h', '0', 'match', 'a'.repeat(5000)], /^-ERR the pattern has/],
  )
})

test('A value that is not an object of strings is refused, and can be deleted', () => {
  const database = new Database()
  database.put('h', hashContentType, '{"a":1}')
  database.check(['hset h a 1', /not a JSON object of strings/], ['del h', 1])
})

test('HRANDFIELD with values refuses a count whose double does not fit in 64 bits', () => {
  new Database().check(
    ['hset k a 1', 1],
    ['hrandfield k 4611686018427387903 withvalues', ['a', '1']],
    ['hrandfield k 4611686018427387904 withvalues', '-ERR value is out of range'],
    ['hrandfield k -4611686018427387904 withvalues', '-ERR value is out of range'],
  )
})
