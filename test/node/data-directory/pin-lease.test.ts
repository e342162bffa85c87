import assert from 'node:assert/strict'
import { mock, test } from 'node:test'
import type { LogRow } from '../../../src/node/data-directory/node-record.ts'
import { checkpointLogBytesPerSecond, PinLease } from '../../../src/node/data-directory/pin-lease.ts'

function fixture(): {
  lease: PinLease
  node: { problem: string | undefined; crashes: number; fails: boolean; response: Promise<void>; logBytes: number }
  released: string[]
} {
  const released: string[] = []
  const up = { crashes: 0, fails: false, response: Promise.resolve(), logBytes: 0 }
  const node = { problem: undefined as string | undefined, ...up }
  const log: LogRow = { generation: 1, shards: 1, segmentBytes: 1, secret: { low: 1, high: 2 }, retired: [] }
  const identity = { nodeId: 'n', clusterId: 'c', clusterKey: '' }
  const lease = new PinLease(
    {
      problem: () => node.problem,
      crashes: () => node.crashes,
      pinShards: async () => {
        await node.response
        if (node.fails) throw new Error('a shard is gone')
        const segments = [{ segment: 1, bytes: node.logBytes, head: undefined }]
        return [{ segments, syncedEnd: { sequence: 1, bytes: node.logBytes }, rows: [], stats: [], flushedThrough: 0 }]
      },
      releaseShards: (what) => released.push(what),
      describe: () => ({ identity, log, isMember: false, rows: [] }),
    },
    1000,
    5000,
  )
  return { lease, node, released }
}

test('PinLease: a log that is pinned for too long is released, and the checkpoint fails', async () => {
  mock.timers.enable({ apis: ['setTimeout'] })
  try {
    const { lease, released } = fixture()
    const slow = await lease.pin()
    mock.timers.tick(999)
    slow.check()
    assert.deepEqual(released, [])
    mock.timers.tick(1)
    assert.deepEqual(released, ['all'])
    assert.throws(() => slow.check(), { code: 'OVERLOADED', message: /within 1 s/ })
    // The expired pin does not block the next one. Releasing it late does not affect the next one.
    const next = await lease.pin()
    slow.release('all')
    assert.deepEqual(released, ['all'])
    // Regular checks keep the pin alive.
    next.release('log')
    for (let signs = 0; signs < 20; signs++) {
      mock.timers.tick(4999)
      next.check()
    }
    next.release('all')
    next.release('all')
    assert.deepEqual(released, ['all', 'log', 'all'])
  } finally {
    mock.timers.reset()
  }
})

test('PinLease: the time limit grows with the size of the logs', async () => {
  mock.timers.enable({ apis: ['setTimeout'] })
  try {
    const { lease, node, released } = fixture()
    node.logBytes = 10 * checkpointLogBytesPerSecond
    const pin = await lease.pin()
    mock.timers.tick(9_999)
    pin.check()
    mock.timers.tick(1)
    assert.deepEqual(released, ['all'])
    assert.throws(() => pin.check(), { code: 'OVERLOADED', message: /within 10 s/ })
  } finally {
    mock.timers.reset()
  }
})

test('PinLease: a pin that takes too long to start is released on all shards', async () => {
  mock.timers.enable({ apis: ['setTimeout'] })
  try {
    const { lease, node, released } = fixture()
    let respond = (): void => {}
    node.response = new Promise((resolve) => {
      respond = resolve
    })
    const pin = lease.pin()
    mock.timers.tick(1000)
    assert.deepEqual(released, ['all'])
    respond()
    await assert.rejects(pin, { code: 'OVERLOADED' })
    assert.deepEqual(released, ['all', 'all'])
    await lease.pin()
  } finally {
    mock.timers.reset()
  }
})

test('PinLease: a shard crash breaks a pin, and a node that is not ready refuses one', async () => {
  const { lease, node, released } = fixture()
  const pin = await lease.pin()
  node.crashes++
  assert.throws(() => pin.check(), { code: 'SHARD_UNAVAILABLE' })
  await assert.rejects(lease.pin(), { code: 'OVERLOADED' })
  pin.release('all')
  node.problem = 'shard 0 is recovering'
  await assert.rejects(lease.pin(), { code: 'NOT_READY', message: /shard 0 is recovering/ })
  node.problem = undefined
  node.fails = true
  await assert.rejects(lease.pin(), /a shard is gone/)
  node.fails = false
  const next = await lease.pin()
  next.check()
  assert.equal(released.filter((what) => what === 'log').length, 0)
  next.release('all')
})

test('PinLease: tables are released if the checkpoint goes silent or the disk is full', async () => {
  mock.timers.enable({ apis: ['setTimeout'] })
  try {
    const { lease, released } = fixture()
    const silent = await lease.pin()
    silent.release('log')
    mock.timers.tick(4999)
    assert.deepEqual(released, ['log'])
    mock.timers.tick(1)
    assert.deepEqual(released, ['log', 'all'])
    assert.throws(() => silent.check(), { code: 'OVERLOADED', message: /the reading process was silent for 5 s/ })
    const next = await lease.pin()
    next.release('log')
    lease.diskIsFull()
    assert.deepEqual(released, ['log', 'all', 'log', 'all'])
    assert.throws(() => next.check(), { code: 'OVERLOADED', message: /disk of the node is full/ })
    // Without a pin, a full disk changes nothing.
    lease.diskIsFull()
    mock.timers.tick(100_000)
    assert.equal(released.length, 4)
  } finally {
    mock.timers.reset()
  }
})
