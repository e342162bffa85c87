import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ReadMemory, readBytesMax } from '../../../src/buckets/router/read-memory.ts'
import { noMemoryForValue } from '../../../src/cluster/request-errors.ts'
import { ClusterSim } from '../../sim/cluster/cluster-sim.ts'
import { SimClient } from '../../sim/cluster/sim-client.ts'

test('ReadMemory: the reads of one user leave memory to others, and fail before their deadline', () => {
  let nowMs = 0
  const memory = new ReadMemory({ monotonicMs: () => nowMs })
  const events: string[] = []
  for (const user of ['mallory', 'mallory', 'mallory', 'alice'])
    memory.wait(
      user,
      readBytesMax / 4,
      100,
      () => events.push(user),
      () => events.push('late'),
    )
  nowMs = 99
  memory.tick()
  assert.deepEqual(events, ['mallory', 'mallory', 'alice', 'late'])
})

for (const isReplica of [true, false]) {
  test(`Reads of a large value all succeed in bounded memory, at ${isReplica ? 'a' : 'no'} replica (slow)`, () => {
    const sim = new ClusterSim({ seed: 'large', nodes: 4, operations: 0, faults: [], keys: ['k'], hasMoreMemory: true })
    for (const node of sim.nodes) node.versionSetBytesMax = 100_000
    const client = new SimClient(sim).start()
    const at = sim.nodes.find((node) => sim.replicasOf('k').includes(node) === isReplica)!
    const [count, bytes] = [600, 60_000]
    client.put(at, 'k', 'x'.repeat(bytes), { w: 'all' })
    const sizes: unknown[] = []
    let heldBytes = 0
    at.act(({ router, coordinator }) => {
      for (let index = 0; index < count; index++)
        router.get(sim.bucket, Buffer.from('k'), {}, (error, response) => {
          sizes.push(error ?? response!.values[0]!.value.length)
          heldBytes = Math.max(heldBytes, coordinator.parts.budget.bytes)
        })
    })
    assert.ok(sim.passUntil(() => sizes.length === count, 10_000))
    assert.deepEqual(new Set(sizes), new Set([bytes]))
    assert.ok(heldBytes <= readBytesMax, `${heldBytes} bytes`)
    sim.dispose()
  })

  test(`A read reserves its value once, or fails if it is refused, at ${isReplica ? 'a' : 'no'} replica (slow)`, () => {
    const sim = new ClusterSim({ seed: 'large', nodes: 4, operations: 0, faults: [], keys: ['k'], hasMoreMemory: true })
    for (const node of sim.nodes) node.versionSetBytesMax = 100_000
    const at = sim.nodes.find((node) => sim.replicasOf('k').includes(node) === isReplica)!
    const [count, bytes] = [300, 60_000]
    new SimClient(sim).start().put(at, 'k', 'x'.repeat(bytes), { w: 'all' })
    let ended = 0
    at.act(({ router }) => {
      for (let index = 0; index < count; index++) {
        const fits = index % 2 === 0
        let reservedBytes = 0
        const reserve = (more: number): boolean => {
          reservedBytes += more
          return fits
        }
        router.get(sim.bucket, Buffer.from('k'), { reserve }, (error) => {
          assert.equal(error, fits ? undefined : noMemoryForValue)
          assert.ok(reservedBytes >= bytes && reservedBytes <= 1.25 * bytes, `${reservedBytes} bytes`)
          ended++
        })
      }
    })
    assert.ok(sim.passUntil(() => ended === count, 10_000))
    sim.dispose()
  })
}
