/**
 * Counts the ticks until dropped partitions are gone. A node that leaves drops all its partitions,
 * and may be asked to join again at once.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Limits } from '../../../../src/config.ts'
import { DroppedPartitions } from '../../../../src/engine/storage/partitions/dropped-partitions.ts'

/** Returns the ticks for partitions with `records` records each, a hundred per chunk. */
function ticksUntilGone(records: number): number {
  const chunks = Math.max(1, records / 100)
  const dropped = new DroppedPartitions({
    index: {
      directorySize: () => chunks,
      visitChunk: (_partition, position, visit) => {
        for (let record = 0; record < Math.min(100, records); record++) visit(record, record)
        return position + 1
      },
      shrink: () => {},
    },
    staged: { end: 0, published: 0 },
    log: { isSynced: () => true },
    isFlushing: false,
    isHint: () => false,
    remove: () => {},
  })
  for (let partition = 0; partition < Limits.partitions; partition++) dropped.drop(partition, 0)
  let ticks = 0
  while (dropped.inTables.length < Limits.partitions) {
    assert.ok(++ticks < 10_000)
    dropped.tick()
  }
  return ticks
}

test('DroppedPartitions: sweeps empty partitions in a few ticks, others in groups of records', () => {
  assert.ok(ticksUntilGone(0) <= 8, `${ticksUntilGone(0)} ticks`)
  const records = 400
  const ticks = ticksUntilGone(records)
  const each = (Limits.partitions * records) / ticks
  assert.ok(each > 2000 && each < 5000, `${each} records in a tick`)
})
