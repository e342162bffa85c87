import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  decodePartitionMessage,
  encodePartitionMessage,
  type PartitionMessage,
  partitionFailure,
} from '../../../src/cluster/replica/partition-messages.ts'

const head = { requestId: 0xc000_0001, epoch: 2 }
const bytes = Uint8Array.of(1, 2)
const compared = { stable: bytes, bootId: 5 }
const summary = {
  ...compared,
  partition: 3,
  generation: 0,
  root: bytes,
  dotSet: bytes,
  isResyncing: false,
  promised: 9,
}
const messages: readonly PartitionMessage[] = [
  { type: 'attest', ...head, minEpoch: 1, timeoutMs: 100, partitions: [3, 4] },
  { type: 'summarizeResponse', ...head, summaries: [summary] },
  { type: 'compareResponse', ...head, ...compared, result: Uint8Array.of(7) },
  partitionFailure(1, 2, { code: 'OVERLOADED', outcome: 'none' }),
]

test('decodePartitionMessage() reverses the encoding, and refuses truncated messages and trailing bytes', () => {
  for (const message of messages) {
    const encoded = Uint8Array.from(encodePartitionMessage(message))
    assert.partialDeepStrictEqual(decodePartitionMessage(encoded), message)
    for (let end = 0; end < encoded.length; end++)
      assert.equal(decodePartitionMessage(encoded.slice(0, end)), undefined)
    assert.equal(decodePartitionMessage(Uint8Array.of(...encoded, 0)), undefined)
  }
})

test('decodePartitionMessage() never throws on damaged bytes', () => {
  for (const encoded of messages.map(encodePartitionMessage))
    for (const [at, byte] of encoded.entries())
      for (const flip of [1, 0x80, 0xff]) decodePartitionMessage(encoded.with(at, byte ^ flip))
})

test('decodePartitionMessage() decodes an unknown error as INTERNAL', () => {
  const decoded = (message: PartitionMessage) => decodePartitionMessage(encodePartitionMessage(message))
  assert.deepEqual(
    decoded(partitionFailure(1, 2, { code: 'LATER' as never, outcome: 'unknown' })),
    partitionFailure(1, 2, { code: 'INTERNAL', outcome: 'unknown' }),
  )
})
