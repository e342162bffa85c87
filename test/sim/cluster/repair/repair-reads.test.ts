/** Repair reads what differs, not what is stored. All tests count the reads of simulated disks. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RepairLimits } from '../../../../src/config.ts'
import { CompareVerb } from '../../../../src/engine/shard/command.ts'
import { lowerLimits } from '../../../support/limits.ts'
import { assertSharesBelow, LargePartition } from '../large-partition.ts'
import type { SimNode } from '../sim-node.ts'

const largeValues = { keyCount: 4000, valueBytes: 1000 }
const smallValues = { keyCount: 12_000, valueBytes: 20 }

/** Lists the keys of a leaf at one node. */
function listLeaf({ sim, partition }: LargePartition, at: SimNode, leaf: number): Buffer {
  let listing: Uint8Array | undefined
  at.act(({ localShards }) =>
    localShards.compare(CompareVerb.leafKeys, partition, Uint8Array.of(leaf, leaf >>> 8), 3000, (error, bytes) => {
      assert.ifError(error)
      listing = bytes
    }),
  )
  assert.ok(sim.passUntil(() => listing !== undefined, 5000))
  return Buffer.from(listing!)
}

for (const data of [largeValues, smallValues]) {
  test(`Repair reads: listing a leaf takes a few reads per table, with values of ${data.valueBytes} bytes (nightly)`, (t) => {
    using large = new LargePartition({ ...data, nodes: 2 }).fill()
    const at = large.replicas[0]!
    const tables = at.shard.store.tables.snapshot.stats.length
    const listings: Buffer[] = []
    for (const leaf of [0, 1, 1000, 2000, 3000, 4095]) {
      const readsBefore = at.disk.calls.read
      const shares = large.sharesRead(() => listings.push(listLeaf(large, at, leaf)))
      const reads = at.disk.calls.read - readsBefore
      t.diagnostic(`${assertSharesBelow(shares, 0.05)}, in ${reads} reads of ${tables} tables`)
      assert.ok(reads <= 3 * tables, `${reads} reads of ${tables} tables`)
    }
    assert.ok(Buffer.concat(listings).includes('{large}'), 'Some leaves have keys')
  })
}

test('Repair reads: building a hash tree reads no values (nightly)', (t) => {
  using large = new LargePartition({ ...largeValues, nodes: 2 }).fill()
  const shares = large.sharesRead(() => {
    large.restart(large.sim.nodes[0]!)
    large.rest()
  })
  t.diagnostic(assertSharesBelow(shares, 0.06))
  assert.ok(shares[0]! > 0, 'The restarted node has built its tree from tables')
  assert.equal(shares[1], 0)
})

test('Repair reads: repairing a few keys reads a small share of their partition (nightly)', (t) => {
  using large = new LargePartition(largeValues).fill()
  const missed = large.keys.slice(0, 3)
  large.writeWithout(large.replicas[2]!, missed)
  const shares = large.sharesRead(() => large.rest())
  t.diagnostic(assertSharesBelow(shares, 0.1))
  large.assertEqual(missed)
})

test('Repair reads: the nodes that ask and the node that responds all keep the repair rate (nightly)', (t) => {
  const [bytesPerSecond, windowSeconds] = [10_000, 10]
  using _ = lowerLimits({ repairStepBytes: 8192 })
  using large = new LargePartition({ ...smallValues, repairBytesPerSecond: bytesPerSecond }).fill()
  const { sim } = large
  const responder = sim.nodes[2]!
  const missed = large.keys.slice(0, 20)
  large.writeWithout(responder, missed)
  // All nodes must build their trees. One of them begins no exchange, and responds to both others.
  responder.exchangePauseMs = 1e9
  for (const node of sim.nodes) large.restart(node)

  const samples: number[][] = []
  const isEqual = ({ node }: SimNode): boolean => {
    const pairs = node.repair.backlogs.repairStatus()
    return pairs.length > 0 && pairs.every(({ state }) => state === 'equal')
  }
  while (samples.length <= windowSeconds || !sim.nodes.every((node) => node === responder || isEqual(node))) {
    assert.ok(samples.length < 600, 'Repair ends')
    samples.push(sim.nodes.map(({ reads }) => reads.foregroundBytes))
    sim.pass(1000)
  }
  // A listing is charged when it has been read, and the budget may be full when a window begins.
  const allowed = (windowSeconds + 1) * bytesPerSecond + 4 * RepairLimits.repairStepBytes
  for (const [index, { name }] of sim.nodes.entries()) {
    const bytes = samples.map((sample) => sample[index]!)
    const most = Math.max(...bytes.slice(windowSeconds).map((each, at) => each - bytes[at]!))
    t.diagnostic(`${name} read at most ${most} bytes in ${windowSeconds} s, and repair took ${samples.length} s`)
    assert.ok(most <= allowed, `${name} read ${most} bytes in ${windowSeconds} s, but the rate allows ${allowed}`)
    assert.ok(bytes.at(-1)! - bytes[0]! > allowed, `${name} had more to read than one window allows`)
  }
  large.assertEqual(missed)
})
