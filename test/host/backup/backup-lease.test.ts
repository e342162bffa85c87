import assert from 'node:assert/strict'
import { mock, test } from 'node:test'
import { Limits } from '../../../src/config.ts'
import { BackupLease } from '../../../src/host/backup/backup-lease.ts'
import type { LogRow } from '../../../src/host/directory/node-record.ts'

function rig(): {
  lease: BackupLease
  node: { problem: string | undefined; crashes: number; fails: boolean; answer: Promise<void>; logBytes: number }
  released: string[]
} {
  const released: string[] = []
  const up = { crashes: 0, fails: false, answer: Promise.resolve(), logBytes: 0 }
  const node = { problem: undefined as string | undefined, ...up }
  const log: LogRow = { generation: 1, shards: 1, segmentBytes: 1, secret: { low: 1, high: 2 }, retired: [] }
  const lease = new BackupLease(
    {
      get problem() {
        return node.problem
      },
      get crashes() {
        return node.crashes
      },
      holdShards: async () => {
        await node.answer
        if (node.fails) throw new Error('a shard is gone')
        const segments = [{ segment: 1, bytes: node.logBytes, head: undefined }]
        return [{ segments, rows: [], facts: [], flushedThrough: 0 }]
      },
      releaseShards: (what) => released.push(what),
      describe: () => ({ nodeId: 'n', log, isMember: false, rows: [] }),
      damage: () => [],
    },
    1000,
    5000,
  )
  return { lease, node, released }
}

test('BackupLease: a log that is held for too long is released, and the backup fails', async () => {
  mock.timers.enable({ apis: ['setTimeout'] })
  try {
    const { lease, released } = rig()
    const slow = await lease.hold()
    mock.timers.tick(999)
    slow.check()
    assert.deepEqual(released, [])
    mock.timers.tick(1)
    assert.deepEqual(released, ['all'])
    assert.throws(() => slow.check(), { code: 'OVERLOADED', message: /within 1 s/ })
    // The expired hold does not block the next one. Releasing it late does not affect the next one.
    const next = await lease.hold()
    slow.release('all')
    assert.deepEqual(released, ['all'])
    // Regular checks keep the hold alive.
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

test('BackupLease: the time limit grows with the size of the logs', async () => {
  mock.timers.enable({ apis: ['setTimeout'] })
  try {
    const { lease, node, released } = rig()
    node.logBytes = 10 * Limits.backupLogBytesPerSecond
    const hold = await lease.hold()
    mock.timers.tick(9_999)
    hold.check()
    mock.timers.tick(1)
    assert.deepEqual(released, ['all'])
    assert.throws(() => hold.check(), { code: 'OVERLOADED', message: /within 10 s/ })
  } finally {
    mock.timers.reset()
  }
})

test('BackupLease: a hold that takes too long to start is released on all shards', async () => {
  mock.timers.enable({ apis: ['setTimeout'] })
  try {
    const { lease, node, released } = rig()
    let answer = (): void => {}
    node.answer = new Promise((resolve) => {
      answer = resolve
    })
    const hold = lease.hold()
    mock.timers.tick(1000)
    assert.deepEqual(released, ['all'])
    answer()
    await assert.rejects(hold, { code: 'OVERLOADED' })
    assert.deepEqual(released, ['all', 'all'])
    await lease.hold()
  } finally {
    mock.timers.reset()
  }
})

test('BackupLease: a shard crash breaks a hold, and a node that is not ready refuses one', async () => {
  const { lease, node, released } = rig()
  const hold = await lease.hold()
  node.crashes++
  assert.throws(() => hold.check(), { code: 'SHARD_UNAVAILABLE' })
  await assert.rejects(lease.hold(), { code: 'OVERLOADED' })
  hold.release('all')
  node.problem = 'shard 0 is recovering'
  await assert.rejects(lease.hold(), { code: 'NOT_READY', message: /shard 0 is recovering/ })
  node.problem = undefined
  node.fails = true
  await assert.rejects(lease.hold(), /a shard is gone/)
  node.fails = false
  const next = await lease.hold()
  next.check()
  assert.equal(released.filter((what) => what === 'log').length, 0)
  next.release('all')
})

test('BackupLease: tables are released if the backup goes silent or the disk is full', async () => {
  mock.timers.enable({ apis: ['setTimeout'] })
  try {
    const { lease, released } = rig()
    const silent = await lease.hold()
    silent.release('log')
    mock.timers.tick(4999)
    assert.deepEqual(released, ['log'])
    mock.timers.tick(1)
    assert.deepEqual(released, ['log', 'all'])
    assert.throws(() => silent.check(), { code: 'OVERLOADED', message: /the backup process was silent for 5 s/ })
    const next = await lease.hold()
    next.release('log')
    lease.diskIsFull()
    assert.deepEqual(released, ['log', 'all', 'log', 'all'])
    assert.throws(() => next.check(), { code: 'OVERLOADED', message: /disk of the node is full/ })
    // Without a hold, a full disk changes nothing.
    lease.diskIsFull()
    mock.timers.tick(100_000)
    assert.equal(released.length, 4)
  } finally {
    mock.timers.reset()
  }
})
