import assert from 'node:assert/strict'
import { test } from 'node:test'
import { expectCoverage } from '../../../runner/quotas.ts'
import { cases, seed } from '../../../tier.ts'
import { ClusterSim } from '../cluster-sim.ts'
import { LargePartition } from '../large-partition.ts'
import { mergingPrefix, profileOf, slowDiskNumberOf, watchPrefix } from '../profile.ts'
import { sitesPrefix } from '../profiles/sites-profile.ts'
import { strongPrefix } from '../strong/strong-profile.ts'

for (const shardBlocks of [true, false]) {
  test(`Slow disks: a list pays for its ${shardBlocks ? 'blocking' : 'asynchronous'} reads (slow)`, () => {
    using large = new LargePartition({ nodes: 1, keyCount: 150, valueBytes: 1000 })
    const { sim, client } = large
    const at = sim.nodes[0]!
    large.write(large.keys)
    Object.assign(at.reads, { msPerByte: 0.1, shardBlocks })
    const [beganMs, bytesBefore] = [sim.events.nowMs, at.reads.bytes.shard]
    let listedMs: number | undefined
    at.act(({ router }) =>
      router.list(
        sim.bucket,
        { prefix: Buffer.from('{large}'), limit: 1, values: true, timeoutMs: 60_000 },
        (error) => {
          assert.ifError(error)
          listedMs = sim.events.nowMs
        },
      ),
    )
    sim.pass(5)
    const write = client.begin(at, 'other', 'value', { timeoutMs: 60_000 })
    sim.pass(50)
    assert.equal(write.isDone, !shardBlocks, 'Only blocking reads hold up the other commands')
    assert.ok(sim.passUntil(() => listedMs !== undefined && write.isDone, 60_000))
    const priceMs = 0.1 * (at.reads.bytes.shard - bytesBefore)
    // Asynchronous reads of several tables overlap.
    const leastMs = shardBlocks ? priceMs : priceMs / at.shard.store.tables.snapshot.stats.length
    assert.ok(priceMs > 100 && listedMs! - beganMs >= leastMs, `${listedMs! - beganMs} ms for a price of ${priceMs} ms`)
  })
}

for (const prefix of ['', strongPrefix, sitesPrefix, mergingPrefix, watchPrefix]) {
  test(`Slow disks: seeds like ${prefix}7 keep all guarantees, and come to rest (nightly)`, (t) => {
    const count = cases(2)
    const all = Array.from({ length: 10 * count }, (_, index) =>
      profileOf(prefix + slowDiskNumberOf(seed + index), 200),
    )
    const slow = all.filter(({ faults }) => faults.includes('slowDisk')).slice(0, count)
    expectCoverage(t, { slowProfiles: slow.length }, { slowProfiles: count })
    for (const profile of slow) {
      const sim = new ClusterSim(profile)
      assert.deepEqual(sim.run().violations, [], `npm run sim -- --seed ${profile.seed} --ops 200`)
      const tableReaders = sim.nodes.filter(({ reads }) => reads.foregroundBytes > 0).length
      expectCoverage(t, { tableReaders }, ['tableReaders'])
      sim.dispose()
    }
  })
}
