/** Only the log stores dot sets and actors. They must survive the retirement of every segment. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ShardStore } from '../../../../src/engine/storage/store.ts'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { toBytes } from '../../../support/bytes.ts'
import { SmallDiskNode } from '../workload/small-disk-node.ts'

const KiB = 1024
const segmentBytes = 16 * KiB
const partition = partitionOfKey(toBytes('{tag}'))

test('Store: flushing the whole log after a start keeps dot counters through a power cut (slow)', () => {
  let leastUsed = Number.POSITIVE_INFINITY
  for (let segments = 5; segments <= 10; segments++) {
    for (let ticks = 1; ticks < 40; ticks += 2) {
      const options = { seed: ticks, capacityBytes: 64 * 1024 * KiB, budgetBytes: segments * segmentBytes }
      const node = new SmallDiskNode(options)
      const storeOf = (): ShardStore => node.fixture.store
      for (let index = 0; storeOf().log.segmentsUsed < segments - 2 && index < 500; index++) {
        assert.equal(node.put(`{tag}key${index}`, `${index}`.padEnd(1000)), undefined)
      }
      const before = storeOf().nextCounter(partition)
      assert.ok(before > 20, `${before} writes`)
      node.stop()
      node.start()
      for (let passed = 0; passed < ticks; passed++) {
        node.pass(20)
        leastUsed = Math.min(leastUsed, storeOf().log.segmentsUsed)
      }
      node.crash('power')
      assert.equal(storeOf().nextCounter(partition), before, `${segments} segments, after ${ticks} ticks`)
    }
  }
  assert.ok(leastUsed <= 1, 'All old segments were retired')
})

test('Store: accepts writes after a restart with less memory and a mostly dead log (slow)', () => {
  for (const segments of [12, 8, 6]) {
    const options = { seed: 1, capacityBytes: 64 * 1024 * KiB, budgetBytes: 20 * segmentBytes }
    const node = new SmallDiskNode(options)
    const storeOf = (): ShardStore => node.fixture.store
    for (let index = 0; storeOf().log.segmentsUsed < 7; index++) {
      assert.ok(index < 2000)
      node.put(index % 3 === 0 ? `{tag}key${index}` : `{tag}hot${index % 5}`, `${index}`.padEnd(1000))
    }
    node.stop()
    node.budgetBytes = segments * segmentBytes
    node.start()
    node.pass(10_000)
    assert.equal(node.put('{tag}new', 'x'.padEnd(1000)), undefined, `${segments} segments`)
    assert.equal(node.delete('{tag}hot1'), undefined)
    node.readAll()
  }
})
