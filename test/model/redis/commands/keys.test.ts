import { test } from 'node:test'
import { Database } from '../database.ts'

test('RENAME and COPY take the type and the expiry along', () => {
  new Database().check(
    ['sadd a m', 1],
    ['pexpire a 10', 1],
    ['rename a a', 'OK'],
    ['rename a b', 'OK'],
    ['rename a b', '-ERR no such key'],
    ['set c v', 'OK'],
    ['renamenx b c', 0],
    ['copy b c', 0],
    ['copy b c db 1', /^-ERR the DB option/],
    ['copy b c replace', 1],
    ['type c', 'set'],
    ['pttl c', 10],
    ['exists a b b c', 3],
    ['del a b b c', 2],
  )
})
