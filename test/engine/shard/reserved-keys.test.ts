import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Limits } from '../../../src/config.ts'
import { idempotencyRecordKeyOf, intentKeyOf, isReservedKey } from '../../../src/engine/shard/reserved-keys.ts'
import { partitionOfKey } from '../../../src/model/slots.ts'
import { fromHex } from '../../support/bytes.ts'

test('intentKeyOf() returns the first reserved key of each partition, whichever is asked for first', () => {
  // Intents are stored under these keys, so they must never change.
  const expected = new Map<number, Uint8Array>()
  for (let number = 0xffff; number >= 0; number--) {
    const key = Uint8Array.of(0xff, 0xff, 0, ...Buffer.from(`{${number}}`))
    expected.set(partitionOfKey(key), key)
  }
  assert.equal(expected.size, Limits.partitions)
  for (const [partition, key] of expected) assert.deepEqual(intentKeyOf(partition), key)
})

test('idempotencyRecordKeyOf() returns a reserved key of the partition, also if the digest has braces', () => {
  for (let partition = 0; partition < Limits.partitions; partition++) {
    const key = idempotencyRecordKeyOf(partition, Buffer.from('}{other}'))
    assert.deepEqual([partitionOfKey(key), isReservedKey(key)], [partition, true])
  }
})

test('isReservedKey() is true only for keys that begin with FF FF 00', () => {
  const keys = ['ffff00', 'ffff0061', 'ffff', 'ffff01', 'fffe00', '61ffff00']
  assert.deepEqual(
    keys.filter((hex) => isReservedKey(fromHex(hex))),
    keys.slice(0, 2),
  )
})
