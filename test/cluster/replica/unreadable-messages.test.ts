import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { MonotonicMs } from '../../../src/base/ids.ts'
import { Channel } from '../../../src/cluster/replica/peer-network.ts'
import { rememberedMs, sendersMax, UnreadableMessages } from '../../../src/cluster/replica/unreadable-messages.ts'

test('UnreadableMessages: names a limited number of senders with their channels, for a limited time', () => {
  let nowMs = 0
  const messages = new UnreadableMessages({ monotonicMs: () => nowMs as MonotonicMs })
  for (let sender = 0; sender <= sendersMax; sender++) messages.record(`n${sender}`, Channel.data)
  assert.deepEqual([messages.count, messages.recent().size], [sendersMax + 1, sendersMax])
  nowMs = 1
  messages.record('n1', Channel.reports)
  messages.record('n0', 99)
  nowMs = rememberedMs
  assert.deepEqual(Object.fromEntries(messages.recent()), { n0: '99', n1: 'reports' })
})
