/** Tests the reports between nodes: their encoding is fixed, and invalid messages are refused. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  decodeReportMessage,
  encodeReportMessage,
  type NodeReport,
  type ReportMessage,
  reportEntriesMax,
} from '../../../src/replication/repair/node-report.ts'
import { nothingLeft } from '../../../src/replication/repair/work-report.ts'
import { fuzz } from '../../fuzz/fuzzing.ts'

const a = '00000000000000aa'
const b = 'b1b2b3b4b5b6b7b8'

const quiet: NodeReport = {
  epoch: 1,
  dataBytes: 0,
  diskFreeBytes: 0,
  problems: [],
  leftOver: nothingLeft,
  resync: nothingLeft,
  waits: [],
  transfers: [],
  hints: [],
  repair: {
    pairs: { unknown: 0, equal: 0, behind: 0, dirty: 0 },
    oldestEqualMs: undefined,
    run: undefined,
    worst: [],
  },
}
const busy: NodeReport = {
  epoch: 7,
  dataBytes: 2 ** 40,
  diskFreeBytes: 3,
  problems: ['diskFull', 'keyTooLarge'],
  leftOver: { left: 5, total: 12, sinceMs: 2 },
  resync: { left: 6, total: 14, sinceMs: 4 },
  waits: [{ nodeId: a, reason: 'data' }],
  transfers: [{ partition: 300, isHandingOver: true, compared: 1, needed: 2, keys: 9 }],
  hints: [{ target: b, left: 4, total: 13, sinceMs: 3 }],
  repair: {
    pairs: { unknown: 1, equal: 2, behind: 3, dirty: 4 },
    oldestEqualMs: 6,
    run: { beganMs: 8, pairs: 10, done: 6, blocked: 1 },
    worst: [{ partition: 2, peer: a, state: 'dirty', equalAsOfMs: undefined, isUnderWay: true }],
  },
}
const messages: readonly ReportMessage[] = [
  { type: 'ask', question: 5, intent: 'know' },
  { type: 'ask', question: 0xffff_ffff, intent: 'repair' },
  { type: 'answer', question: 6, report: quiet },
  { type: 'answer', question: 7, report: busy },
]

test('encodeReportMessage() is part of the protocol between nodes: its bytes never change', () => {
  const hex = [
    '03 01 05000000',
    '03 02 ffffffff',
    `03 03 06000000 01000000 ${'00'.repeat(8 + 8 + 1 + 16 + 16 + 3 + 16 + 16 + 12 + 1)}`,
    [
      '03 03 07000000 07000000 0000000000010000 0300000000000000', // epoch, bytes, free bytes
      '05', // a full disk, and a key that is too large
      '05000000 0c000000 0200000000000000', // 5 of 12 partitions left over
      '06000000 0e000000 0400000000000000', // 6 of 14 that lost data
      '01 aa00000000000000 02', // it waits for the data of one
      '01 2c01 01 01 02 09000000', // it hands partition 300 over: to 1 of 2, 9 keys
      '01 b8b7b6b5b4b3b2b1 04000000 0d000000 0300000000000000', // it keeps 4 of 13 writes for another one
      '01000000 02000000 03000000 04000000 0600000000000000', // pairs by state, the oldest time
      '0800000000000000 0a000000 06000000 01000000', // the run
      '01 0200 aa00000000000000 03 0000000000000000 01', // the worst pair
    ].join(''),
  ]
  assert.deepEqual(
    messages.map((message) => encodeReportMessage(message).toHex()),
    hex.map((text) => text.replaceAll(' ', '')),
  )
})

test('A report contains at most reportEntriesMax entries of each kind', () => {
  const waits = Array.from({ length: 100 }, () => ({ nodeId: a, reason: 'epoch' }) as const)
  const message = decodeReportMessage(encodeReportMessage({ type: 'answer', question: 1, report: { ...busy, waits } }))
  assert.ok(message?.type === 'answer')
  assert.equal(message.report.waits.length, reportEntriesMax)
})

fuzz('a message about work has one form in bytes, and others are refused', () => ({
  inputs: messages.map(encodeReportMessage),
  look: (input) => {
    const message = decodeReportMessage(input)
    if (message === undefined) return false
    assert.equal(Buffer.compare(encodeReportMessage(message), input), 0)
    return true
  },
}))

test('decodeReportMessage() gives what was encoded', () => {
  for (const message of messages) assert.deepEqual(decodeReportMessage(encodeReportMessage(message)), message)
})
