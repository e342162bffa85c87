import { test } from 'node:test'
import { Database } from '../database.ts'

test('EXPIRE compares with the current expiry, where none counts as the latest', () => {
  new Database().check(
    ['set k v', 'OK'],
    ['expire k 10 xx', 0],
    ['expire k 10 gt', 0],
    ['expire k 10 lt', 1],
    ['expire k 10 lt', 0],
    ['expire k 10 gt', 0],
    ['expire k 20 nx', 0],
    ['pexpire k 10500 xx gt', 1],
    ['ttl k', 11],
    ['pexpiretime k', 1_800_000_010_500],
    ['persist k', 1],
    ['expiretime k', -1],
  )
})

test('A time of 0 deletes the key, and one that the store cannot keep is refused', () => {
  new Database().check(
    ['set k v', 'OK'],
    ['pexpireat k 9999999999999', 1],
    ['pexpireat k 10000000000000', "-ERR invalid expire time in 'pexpireat' command"],
    ['expireat k 0', 1],
    ['ttl k', -2],
  )
})

test('A time is refused exactly when its milliseconds do not fit in 64 bits', () => {
  new Database().check(
    ['set k v', 'OK'],
    ['expire k -9223372036854776', "-ERR invalid expire time in 'expire' command"],
    ['expireat k -9223372036854776', "-ERR invalid expire time in 'expireat' command"],
    ['expire k -9223372036854775', 1],
    ['set k v', 'OK'],
    ['pexpire k -9223372036854775808', 1],
  )
})
