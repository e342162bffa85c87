/** Reads when one replica is full, slow or silent: the other replicas respond, and quickly. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { SunwiseError } from '../../../../src/base/errors.ts'
import { FrameKind } from '../../../../src/engine/frames/frame.ts'
import { RequestFlag } from '../../../../src/engine/frames/request-frame.ts'
import { ClusterSim } from '../cluster-sim.ts'
import { Channel, tapData } from '../message-tap.ts'
import { hasKind } from '../packets.ts'
import { fillDisk, SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

/** No exchanges in any test. */
const neverMs = 1e9

function simCluster(seed: string): { sim: ClusterSim; client: SimClient } {
  const sim = new ClusterSim({ seed, nodes: 4, operations: 0, faults: [], keys: ['key'], exchangePauseMs: neverMs })
  const client = new SimClient(sim).start()
  sim.pass(1000)
  return { sim, client }
}

/** Reads at every node. Checks the value and the duration. */
function readEverywhere(sim: ClusterSim, client: SimClient, value: string, withinMs: number): void {
  for (const at of sim.nodes) {
    const beganMs = sim.events.nowMs
    assert.deepEqual(client.values(at, 'key'), [value], at.name)
    assert.ok(sim.events.nowMs - beganMs < withinMs, `${sim.events.nowMs - beganMs} ms at ${at.name}`)
  }
}

test('Coordinator: a read succeeds when a replica with a full disk missed the write (slow)', () => {
  for (const position of [0, 1, 2]) {
    const { sim, client } = simCluster(`full ${position}`)
    client.put(sim.nodes[0]!, 'key', 'before', { w: 'all' })
    const full = sim.replicasOf('key')[position]!
    fillDisk(full)
    client.put(sim.nodes[0]!, 'key', 'after', { context: client.get(sim.nodes[0]!, 'key').context })
    assert.equal(client.held(full, 'key'), 'before')
    readEverywhere(sim, client, 'after', 300)
  }
})

test('Coordinator: with two full disks a write names them, and reads go on (slow)', () => {
  const { sim, client } = simCluster('two full')
  client.put(sim.nodes[0]!, 'key', 'before', { w: 'all' })
  const [first, free, third] = sim.replicasOf('key') as [SimNode, SimNode, SimNode]
  fillDisk(first)
  fillDisk(third)
  for (const at of sim.nodes) {
    let error: SunwiseError | undefined
    at.act(({ router }) =>
      router.mutate(sim.bucket, { op: 'put', key: Buffer.from('key'), value: Buffer.from('failed') }, (failure) => {
        error = failure
      }),
    )
    assert.ok(sim.passUntil(() => error !== undefined, 10_000))
    assert.deepEqual([error!.code, error!.outcome], ['QUORUM_NOT_MET', 'partial'])
    for (const { nodeId } of [first, third])
      assert.ok(error!.message.includes(`${nodeId} has a full disk`), error!.message)
  }
  assert.equal(client.held(free, 'key'), 'failed')
  readEverywhere(sim, client, 'before', 300)
  // No quorum can agree any more.
  third.kill()
  sim.passUntilNoticed()
  let message: string | undefined
  free.act(({ router }) =>
    router.get(sim.bucket, Buffer.from('key'), {}, (error) => {
      message = error?.message ?? 'It succeeded'
    }),
  )
  assert.ok(sim.passUntil(() => message !== undefined, 10_000))
  assert.ok(message!.includes(`${first.nodeId} cannot store the newer version (DISK_FULL)`), message!)
  assert.deepEqual(client.values(free, 'key', 'one'), ['failed'])
  // A repeated put reads first, but its client cannot lower r.
  const { error } = client.attempt(free, 'key', 'value', { identity: { id: 7, isRepeat: true } })
  assert.match(error!.message, /^Cannot write to 2 .* cannot store the newer version .* See "sunwise status"$/)
})

test('Coordinator: a read does not wait for a replica that responds to reads but accepts no repair', () => {
  const { sim, client } = simCluster('silent')
  client.put(sim.nodes[0]!, 'key', 'before', { w: 'all' })
  const [first, silent] = sim.replicasOf('key') as [SimNode, SimNode]
  tapData(sim, ({ type, to }) => to !== silent.name || type !== 'replicate')
  client.put(first, 'key', 'after', { context: client.get(first, 'key').context })
  assert.equal(client.held(silent, 'key'), 'before')
  const others = sim.nodes.filter((node) => node !== silent)
  for (const at of others) {
    const beganMs = sim.events.nowMs
    assert.deepEqual(client.values(at, 'key'), ['after'], at.name)
    assert.ok(sim.events.nowMs - beganMs < 1500, `${sim.events.nowMs - beganMs} ms at ${at.name}`)
  }
})

test('Coordinator: a read waits for a slow repair if the third replica does not respond (slow)', () => {
  const { sim, client } = simCluster('slow')
  client.put(sim.nodes[0]!, 'key', 'before', { w: 'all' })
  const [first, slow, mute] = sim.replicasOf('key') as [SimNode, SimNode, SimNode]
  const { deliver } = sim.network
  let slowMs = Number.POSITIVE_INFINITY
  sim.network.deliver = (from, to, bytes) => {
    if (to === mute.name && bytes[0] === Channel.data) return
    if (to !== slow.name || !hasKind(bytes, FrameKind.replicate)) deliver(from, to, bytes)
    else if (slowMs < Number.POSITIVE_INFINITY) sim.events.after(slowMs, () => deliver(from, to, bytes))
  }
  client.put(first, 'key', 'after', { context: client.get(first, 'key', { r: 1 }).context, w: 1 })
  sim.pass(10)
  slowMs = 700
  const beganMs = sim.events.nowMs
  assert.deepEqual(client.values(first, 'key'), ['after'])
  const tookMs = sim.events.nowMs - beganMs
  assert.ok(tookMs >= 700 && tookMs < 1000, `${tookMs} ms`)
})

test('Coordinator: reads stay fast however many have found a replica unreachable (slow)', () => {
  const { sim, client } = simCluster('unheard')
  const [first, unheard] = sim.replicasOf('key') as [SimNode, SimNode]
  client.put(first, 'key', 'value', { w: 'all' })
  sim.network.cut(first.name, unheard.name)
  sim.network.cut(unheard.name, first.name)
  for (let index = 0; index < 200; index++) {
    const beganMs = sim.events.nowMs
    client.get(first, 'key')
    assert.ok(sim.events.nowMs - beganMs < 250, `Read ${index} took ${sim.events.nowMs - beganMs} ms`)
  }
  sim.dispose()
})

test('Coordinator: a value that a quorum read showed as replaced stays away, although only a vector tells (slow)', () => {
  for (const position of [0, 1]) {
    const { sim, client } = simCluster('vector')
    const [unaware, replacer, stale] = sim.replicasOf('key') as [SimNode, SimNode, SimNode]
    let linked: readonly SimNode[] = sim.nodes
    tapData(
      sim,
      ({ from, to, entry }) =>
        [from, to].every((end) => linked.some(({ name }) => name === end)) && !entry?.has(RequestFlag.handoff),
    )
    /** Lets data pass only between these nodes, and no hints. */
    const connect = (...nodes: readonly SimNode[]): void => {
      linked = nodes
    }
    const { context } = client.get(replacer, 'key')
    connect(replacer, stale)
    client.put(replacer, 'key', 'replaced', { context })
    connect()
    client.put(replacer, 'key', 'loser', { w: 1 })
    sim.pass(50)
    connect(unaware, replacer)
    client.put(unaware, 'key', 'winner', { w: 1 })
    sim.pass(50)
    assert.deepEqual(
      [unaware, replacer, stale].map((node) => client.held(node, 'key')),
      ['winner', 'winner', 'replaced'],
    )
    const { values, receipt } = client.get([unaware, replacer][position]!, 'key')
    assert.deepEqual([values.length, receipt.repaired], [1, 0])
    connect(unaware, stale)
    assert.deepEqual(client.values(unaware, 'key'), ['winner'])
  }
})
