/**
 * Writes that act late, because a replica or the node that received them was paused or cut off. The
 * clients have written or deleted the keys again meanwhile. The late writes must not replace those.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { BucketLimits } from '../../../../src/config.ts'
import { ClusterSim } from '../cluster-sim.ts'
import { SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

const keys = ['{same}put', '{same}deleted']

/** Delays all messages to and from a node, as TCP does while a link is cut. */
function withhold(sim: ClusterSim, node: SimNode, forMs: number): void {
  for (const other of sim.nodes) {
    sim.network.clog(node.name, other.name, forMs)
    sim.network.clog(other.name, node.name, forMs)
  }
}

/** `timeoutMs` decides whether only the deadline or only the signal says that the client has gone. */
const absences = [
  { what: 'pause of a replica', isPause: true, isReceiver: false, timeoutMs: 500 },
  { what: 'pause of the receiver', isPause: true, isReceiver: true, timeoutMs: 60_000 },
  { what: 'cut of the receiver', isPause: false, isReceiver: true, timeoutMs: 500 },
] as const

for (const { what, isPause, isReceiver, timeoutMs } of absences) {
  for (const awayMs of [1000, 12_000, 600_000]) {
    test(`Abandoned writes: they lose after a ${what} for ${awayMs / 1000} s (slow)`, () => {
      for (const conflict of ['siblings', 'lww'] as const) {
        const options = { seed: 'late', nodes: 4, operations: 0, faults: [], exchangePauseMs: 2000 }
        const sim = new ClusterSim({ ...options, keys, conflict })
        const client = new SimClient(sim).start()
        const [first, second] = sim.replicasOf(keys[0]!) as [SimNode, SimNode]
        const other = sim.nodes.find((node) => !sim.replicasOf(keys[0]!).includes(node))!
        for (const key of keys) client.put(second, key, 'first')
        sim.pass(1000)
        const backMs = sim.events.nowMs + awayMs
        const receiver = isReceiver && isPause ? first : other
        const signal = { aborted: false }
        if (!isPause) withhold(sim, receiver, awayMs)
        const attempts = keys.map((key) => client.begin(receiver, key, 'abandoned', { timeoutMs, signal }))
        if (isPause) first.pause(awayMs)
        // A node that continues first handles its work, and only then sees the closed connection.
        if (timeoutMs > 500) sim.events.after(awayMs + 150, () => Object.assign(signal, { aborted: true }))
        sim.pass(700)
        client.put(second, keys[0]!, 'later')
        client.delete(second, keys[1]!)
        sim.pass(backMs + 3000 - sim.events.nowMs)
        for (const { isDone, error } of attempts) {
          assert.ok(isDone)
          // Another replica assigns the dot in place of the paused one.
          if (!isReceiver) assert.equal(error, undefined)
          // Its own replica names no stamp from before its closed time.
          else assert.equal(error?.outcome === 'none', isPause && awayMs > BucketLimits.stampAgeMsMax)
        }
        for (const node of sim.nodes) {
          assert.deepEqual(client.values(node, keys[0]!, 'all'), ['later'], `${conflict}, ${node.name}`)
          assert.deepEqual(client.values(node, keys[1]!, 'all'), [], `${conflict}, ${node.name}`)
        }
        sim.dispose()
      }
    })
  }
}

test('Abandoned writes: the next write of a batch does not start after a pause of the receiver', () => {
  const sim = new ClusterSim({ seed: 'late batch', nodes: 3, operations: 0, faults: [], keys })
  const client = new SimClient(sim).start()
  const [receiver, other] = sim.replicasOf(keys[0]!) as [SimNode, SimNode]
  const key = Buffer.from(keys[0]!)
  const operations = ['first', 'abandoned'].map((text) => ({ op: 'put', key, value: Buffer.from(text) }) as const)
  const signal = { aborted: false }
  let codes: readonly (string | undefined)[] = []
  // The acks of the first write arrive during the pause.
  for (const { name } of sim.nodes) sim.network.clog(name, receiver.name, 50)
  receiver.act(({ router }) =>
    router.batch(sim.bucket, operations, { signal }, (_, results) => {
      codes = results!.map((result) => ('error' in result ? result.error.code : undefined))
    }),
  )
  sim.pass(10)
  receiver.pause(1000)
  sim.events.after(1150, () => Object.assign(signal, { aborted: true }))
  sim.pass(500)
  client.put(other, keys[0]!, 'later')
  sim.pass(3000)
  assert.deepEqual(client.values(other, keys[0]!, 'all'), ['later'])
  assert.deepEqual(codes, [undefined, 'ABORTED'])
})
