/**
 * After a failed sync, the page cache may hold data that is not on disk, and no later sync writes
 * it (PostgreSQL's "fsyncgate" of 2018). A restarted shard reads such pages from its files.
 * Whatever it then serves or acknowledges as durable must still survive a power cut.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { textOf, toBytes } from '../../support/bytes.ts'
import { ShardFixture } from '../../support/engine/shard-fixture.ts'
import { scale } from '../../tier.ts'
import { logWorkload } from './workload/storage-workload.ts'

test('Store: a value read as durable after a failed sync and a restart survives a power cut (slow)', () => {
  for (let seed = 0; seed < 16 * scale; seed++) {
    const disk = new SimDisk({ random: new SeededRandom(seed) })
    const clock = new SimClock()
    const fixture = new ShardFixture({ disk, clock }).open()
    assert.equal(fixture.put(toBytes('early'), toBytes('value')).error, undefined)
    disk.fail({ kind: 'sync', error: 'EIO' })
    const { error } = fixture.put(toBytes('key'), toBytes('in doubt'))
    assert.equal(error?.outcome, 'unknown')
    disk.kill(new SeededRandom(seed))

    const next = new ShardFixture({ disk, clock, actor: { low: 2, high: 2 } }).open()
    const read = next.get(toBytes('key'))
    assert.ok(read.receipt.durable)
    const seen = read.values.map(({ value }) => textOf(value))
    for (let write = 0; write < 5; write++) {
      assert.ok(next.put(toBytes(`later ${write}`), toBytes('value')).response?.receipt.durable)
    }
    disk.crash(new SeededRandom(seed))

    const last = new ShardFixture({ disk, clock, actor: { low: 3, high: 3 } }).open()
    const values = (key: string): string[] => last.get(toBytes(key)).values.map(({ value }) => textOf(value))
    assert.deepEqual(values('early'), ['value'])
    for (let write = 0; write < 5; write++) assert.deepEqual(values(`later ${write}`), ['value'], `later ${write}`)
    assert.deepEqual(values('key'), seen, 'Values that were served as durable survive')
  }
})

for (const durability of ['sync', 'os'] as const) {
  test(`Store: a failed sync anywhere, a restart, and then a power cut lose nothing that was promised (${durability}) (slow)`, () => {
    const options = { durabilities: [durability], preallocate: true, codes: ['DISK_FAILED'] } as const
    for (const completions of ['immediate', 'queued'] as const) {
      const plain = logWorkload({ ...options, completions, seed: 1 })
      plain.run()
      for (let nth = 1; nth <= plain.disk.calls.sync; nth += Math.max(1, Math.round(4 / scale))) {
        const run = logWorkload({ ...options, completions, seed: 1, failingSync: nth })
        run.disk.fail({ kind: 'sync', error: 'EIO', nth })
        try {
          run.run()
          run.crash('power')
          run.checkRecovery()
          run.crash('power')
        } catch (error) {
          throw new Error(`EIO at sync ${nth}, ${completions}: ${(error as Error).message}`, { cause: error })
        }
      }
    }
  })
}
