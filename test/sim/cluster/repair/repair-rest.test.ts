/**
 * A cluster comes to rest although reading a partition takes much longer than an exchange waits. It
 * reads little more than what has changed.
 */

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { FrameKind } from '../../../../src/engine/frames/frame.ts'
import { idOf } from '../cluster-sim.ts'
import { assertSharesBelow, LargePartition } from '../large-partition.ts'
import { tapData } from '../message-tap.ts'
import { hasKind } from '../packets.ts'

/** Reading all 2 MB takes 20 s. */
const data = { keyCount: 2000, valueBytes: 1000 }
const msPerByte = 0.01

/** Returns a list that gets an item whenever a node asks another for the keys of leaves. */
function watchSearches({ sim }: LargePartition): string[] {
  const searches: string[] = []
  tapData(sim, ({ from, to, message }) => {
    if (message?.type === 'compare' && message.of === 'leafKeys') searches.push(`${from} asks ${to}`)
    return true
  })
  return searches
}

/** Keeps one replica some writes behind, as any replica is under a high load. */
function delayWrites({ sim: { network, nodes } }: LargePartition): void {
  network.canLag = (bytes) => hasKind(bytes, FrameKind.replicate)
  for (const { name } of nodes) network.lag(name, 'n2', 20)
}

for (const shardBlocks of [true, false]) {
  const onSlowDisks = (large: LargePartition): LargePartition => {
    for (const { reads } of large.sim.nodes) Object.assign(reads, { msPerByte, shardBlocks })
    return large
  }

  describe(`Repair on slow disks, with ${shardBlocks ? 'blocking' : 'asynchronous'} reads (nightly)`, () => {
    test('rests after a fill under load', (t) => {
      using large = onSlowDisks(new LargePartition(data))
      const shares = large.sharesRead(() => {
        delayWrites(large)
        large.fill()
      })
      t.diagnostic(assertSharesBelow(shares, 0.15))
    })

    test('rests after a restart, and searches no leaves', (t) => {
      using large = onSlowDisks(new LargePartition(data).fill())
      const searches = watchSearches(large)
      const shares = large.sharesRead(() => {
        large.restart(large.replicas[0]!)
        large.rest()
      })
      t.diagnostic(assertSharesBelow(shares, 0.06))
      assert.deepEqual(searches, [])
    })

    test('rests after a replica has missed a few keys', (t) => {
      using large = onSlowDisks(new LargePartition(data).fill())
      const missed = large.keys.slice(0, 3)
      large.writeWithout(large.replicas[2]!, missed)
      const searches = watchSearches(large)
      const shares = large.sharesRead(() => large.rest())
      t.diagnostic(assertSharesBelow(shares, 0.15))
      assert.notDeepEqual(searches, [])
      large.assertEqual(missed)
    })

    test('rests after a node was replaced, whose data is read about once', (t) => {
      using large = onSlowDisks(new LargePartition({ ...data, nodes: 4, members: 3 }).fill())
      const { sim } = large
      const shares = large.sharesRead(() => {
        sim.nodes[2]!.kill()
        sim.changeMembers([{ type: 'replace', leaver: idOf('n2'), joiner: sim.joiner('n3') }])
        for (let seconds = 0; !sim.isAtRest || !sim.memberNames.includes('n3'); seconds++) {
          assert.ok(seconds < 300, `The replacement does not end: ${sim.explain()}`)
          sim.pass(1000)
        }
        large.rest()
      })
      const total = shares.reduce((sum, share) => sum + share)
      t.diagnostic(`The nodes read the partition ${total.toFixed(2)} times`)
      assert.ok(total <= 1.5, `The nodes read the partition ${total.toFixed(2)} times`)
      large.assertEqual(large.keys.slice(0, 20))
    })

    test('searches no leaves for writes that are on their way', () => {
      using large = onSlowDisks(new LargePartition(data).fill())
      const { sim } = large
      const searches = watchSearches(large)
      delayWrites(large)
      const beganMs = sim.events.nowMs
      large.write(large.keys.slice(0, 1000).map((key) => `${key} new`))
      assert.ok(sim.events.nowMs - beganMs > 10_000, 'The writes last for many exchanges')
      large.rest()
      assert.deepEqual(searches, [])
    })
  })
}
