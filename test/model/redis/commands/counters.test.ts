import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RedisLimits } from '../../../../src/config.ts'
import { Database } from '../database.ts'

test('A counter is a signed 64-bit integer in JSON, and keeps its expiry', () => {
  const database = new Database()
  database.check(
    ['set k 9223372036854775806 px 10', 'OK'],
    ['incr k', 2n ** 63n - 1n],
    ['incr k', '-ERR increment or decrement would overflow'],
    ['decrby k -9223372036854775808', '-ERR decrement would overflow'],
    ['incrby k 1,safe', '-ERR value is not an integer or out of range'],
    ['pttl k', 10],
    ['decr new', -1n],
  )
  assert.deepEqual(database.shown('new'), ['application/json', '-1'])
})

test('INCRBYFLOAT adds in decimal, and rounds to 17 places', () => {
  new Database().check(
    ['incrbyfloat k 0.1', '0.1'],
    ['incrbyfloat k .2', '0.3'],
    ['incrbyfloat k -1.03e1', '-10'],
    ['incrbyfloat k 10', '0'],
    ['incrbyfloat k -1e-18', '0'],
    ['incrbyfloat k 6e-18', '0.00000000000000001'],
    ['incrbyfloat k inf', '-ERR increment would produce NaN or Infinity'],
    ['incrbyfloat k 1e999999999999', '-ERR value is not a valid float'],
    ['incrbyfloat big 9e4931', /^90{4931}$/],
    ['incrbyfloat big 9e4931', '-ERR increment would produce NaN or Infinity'],
  )
})

test('INCRBYFLOAT: the digits of a large exponent count as work', () => {
  const database = new Database()
  const keyspace = database.keyspace()
  keyspace.work.spend(RedisLimits.workUnitsMax - 8000)
  assert.equal(database.run('incrbyfloat f 1.5', keyspace), '1.5')
  assert.match(String(database.run('incrbyfloat f 1e-4900', keyspace)), /busy for too long/)
})
