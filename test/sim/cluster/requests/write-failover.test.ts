/**
 * Tests writes that the first replica, or all replicas, cannot take: which node takes them, and
 * what the client receives.
 */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type ErrorCode, SunwiseError } from '../../../../src/base/errors.ts'
import { FrameKind } from '../../../../src/engine/frames/frame.ts'
import type { WriteRequestOptions } from '../../../../src/model/requests.ts'
import { ClusterSim, type ClusterSimOptions } from '../cluster-sim.ts'
import { type Attempt, fillDisk, refuseEntries, SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

/** Disables exchanges. */
const neverMs = 1e9

function simCluster(
  seed: string,
  nodes: number,
  options: Partial<ClusterSimOptions> = {},
): { sim: ClusterSim; client: SimClient } {
  const sim = new ClusterSim({ seed, nodes, operations: 0, faults: [], keys: ['key'], ...options })
  const client = new SimClient(sim).start()
  sim.pass(1000)
  return { sim, client }
}

function put(
  sim: ClusterSim,
  at: SimNode,
  value: string | undefined,
  options: WriteRequestOptions = {},
  key = 'key',
): Attempt {
  return new SimClient(sim).attempt(at, key, value, { timeoutMs: 3000, ...options })
}

/** Makes the node's own shard refuse the next `times` client writes. */
function refuse(node: SimNode, code: ErrorCode, outcome: 'none' | 'unknown', times = Number.POSITIVE_INFINITY): void {
  const refusal = new SunwiseError(code, 'Refused by the test', { outcome })
  let left = times
  refuseEntries(node, ({ kind }) => (kind === FrameKind.write && left-- > 0 ? refusal : undefined))
}

test('Coordinator: a receiver whose own disk refused a write gets it without waiting for a routine exchange', () => {
  const { sim, client } = simCluster('own disk', 3, { exchangePauseMs: neverMs })
  const [at] = sim.replicasOf('key') as [SimNode]
  const free = fillDisk(at)
  client.put(at, 'key', 'value')
  sim.pass(2000)
  assert.equal(client.held(at, 'key'), undefined)
  free()
  assert.ok(sim.passUntil(() => client.held(at, 'key') === 'value', 30_000))
})

test('Coordinator: the next replica takes a write that the first one refuses (slow)', () => {
  for (const code of ['TABLE_CORRUPT', 'SHARD_UNAVAILABLE', 'DISK_FULL'] as const) {
    const { sim, client } = simCluster(`next replica ${code}`, 5)
    const [first, second, third] = sim.replicasOf('key')
    const other = sim.nodes.find((node) => !sim.replicasOf('key').includes(node))!
    refuse(first!, code, 'none')
    for (const [round, at] of [first!, second!, third!, other].entries()) {
      const { error, response } = put(sim, at, `${round}`)
      assert.equal(error, undefined, `${code} at ${at.name}`)
      assert.equal(response!.siblings, 1, 'Sequential writes create no siblings after a failover')
      assert.deepEqual(client.values(other, 'key'), [`${round}`])
    }
    refuse(second!, code, 'none')
    refuse(third!, code, 'none')
    assert.deepEqual([put(sim, other, 'none').error?.code, put(sim, other, 'none').error?.outcome], [code, 'none'])
    assert.deepEqual(client.values(other, 'key'), ['3'])
  }
})

test('Coordinator: a write retries until the nodes agree on the replicas of its key', () => {
  const { sim, client } = simCluster('begins anew', 3)
  client.put(sim.nodes[0]!, 'key', 'before')
  for (const at of sim.nodes) {
    for (const node of sim.nodes) refuse(node, 'NOT_READY', 'none', 3)
    assert.equal(put(sim, at, 'value').error, undefined)
  }
  for (const node of sim.nodes) refuse(node, 'NOT_READY', 'none')
  // The deadline is between two ticks, so that the last attempt has the time to be refused.
  for (const at of sim.nodes) {
    const { error } = put(sim, at, 'value', { timeoutMs: 550 })
    assert.deepEqual([error?.code, error?.outcome], ['NOT_READY', 'none'])
  }
  for (const { node } of sim.nodes) {
    assert.ok(sim.passUntil(() => node.pendingCount === 0, 5000))
    assert.equal(node.coordinator.parts.budget.bytes, 0)
  }
})

/** Replaces 'before' by 'after' while the first replica is down. It restarts without the new value. */
function awayForAWrite(seed: string): { sim: ClusterSim; client: SimClient } {
  const { sim, client } = simCluster(seed, 3)
  const [first, second, third] = sim.replicasOf('key')
  const before = client.put(second!, 'key', 'before')
  sim.pass(2000)
  first!.kill()
  sim.passUntilNoticed()
  // A later stamp alone does not replace a value that was written with a context.
  client.put(second!, 'key', 'after', { context: before.context })
  // Block hints and exchanges, so that nothing repairs it.
  const { deliver } = sim.network
  sim.network.deliver = (from, to, bytes) => {
    if (bytes[0] !== 1 || ![from, to].includes(first!.name)) return deliver(from, to, bytes)
  }
  first!.start()
  const isBack = (): boolean =>
    first!.node.topology !== undefined && [second!, third!].every(({ node }) => node.isAlive(first!.nodeId))
  assert.ok(sim.passUntil(isBack, 60_000))
  assert.equal(client.held(first!, 'key'), 'before')
  sim.network.deliver = deliver
  return { sim, client }
}

test('Coordinator: a blind write replaces a value that the first replica missed while it was down', () => {
  const { sim, client } = awayForAWrite('overwrites')
  const [first, second, third] = sim.replicasOf('key')
  assert.equal(client.put(first!, 'key', 'later').siblings, 1)
  assert.deepEqual(client.values(second!, 'key'), ['later'])
  client.settle()
  for (const node of [first!, second!, third!]) assert.equal(client.held(node, 'key'), 'later', node.name)
})

test('Coordinator: a blind delete removes a value that the first replica missed while it was down', () => {
  const { sim, client } = awayForAWrite('deletes')
  const [first, second, third] = sim.replicasOf('key')
  assert.equal(client.delete(first!, 'key').siblings, 0)
  assert.deepEqual(client.values(second!, 'key'), [])
  client.settle()
  for (const node of [first!, second!, third!])
    assert.ok(['†', undefined].includes(client.held(node, 'key')), node.name)
})

test('Coordinator: a sequential blind writer creates no siblings while nodes crash and restart (nightly)', () => {
  for (let round = 0; round < 12; round++) {
    const keys = Array.from({ length: 12 }, (_, index) => `{tag${index}}key`)
    const sim = new ClusterSim({ seed: `blind ${round}`, nodes: 3 + (round % 3), operations: 0, faults: [], keys })
    const client = new SimClient(sim).start()
    sim.pass(1000)
    const writeAll = (value: string): void => {
      for (const [index, key] of keys.entries()) {
        const up = sim.nodes.filter(({ isUp }) => isUp)
        let said = put(sim, up[(index + round) % up.length]!, value, {}, key)
        // A node that has just started may not know yet that the others are alive.
        for (let tries = 0; tries < 100 && said.error?.outcome === 'none'; tries++) {
          sim.pass(50)
          said = put(sim, up[(index + round) % up.length]!, value, {}, key)
        }
        assert.equal(said.response?.siblings, 1, `${key} when it is ${value}`)
        assert.deepEqual(client.values(up[index % up.length]!, key), [value])
      }
    }
    writeAll('first')
    for (const node of [sim.nodes[round % 3]!, sim.nodes[(round + 1) % 3]!]) {
      node.kill()
      sim.passUntilNoticed()
      writeAll(`without ${node.name}`)
      node.start()
      // Continue as soon as another node sees it, long before it has caught up.
      const others = sim.nodes.filter((other) => other !== node)
      const isBack = (): boolean =>
        node.node.topology !== undefined && others.some((other) => other.node.isAlive(node.nodeId))
      assert.ok(sim.passUntil(isBack, 60_000))
      writeAll(`${node.name} is back`)
    }
  }
})

test('Coordinator: a blind write creates no siblings after the first replica was paused or cut off (slow)', () => {
  for (const how of ['paused', 'cut off'] as const) {
    for (const w of ['quorum', 'prefer-quorum'] as const) {
      const { sim, client } = simCluster(`${how} ${w}`, 5)
      const [first, second, third] = sim.replicasOf('key')
      client.put(first!, 'key', 'before', { w: 'all' })
      client.settle()
      const others = sim.nodes.filter((node) => node !== first)
      if (how === 'paused') first!.pause(40_000)
      else for (const other of others) sim.network.cut(first!.name, other.name)
      const knows = ({ node }: SimNode): boolean => node.isAlive(first!.nodeId)
      assert.ok(sim.passUntil(() => !others.some(knows), 39_000))
      client.put(third!, 'key', 'after', { w })
      sim.pass(200)
      if (how === 'cut off') sim.network.mend()
      assert.ok(sim.passUntil(() => [second!, third!].some(knows), 100_000))
      const said = put(sim, first!, 'later')
      assert.equal(said.error, undefined)
      assert.deepEqual(client.values(third!, 'key'), ['later'], `${how}, w: ${w}`)
    }
  }
})

test('Coordinator: a blind delete removes all values despite a one-way cut between two replicas (slow)', () => {
  const { sim, client } = simCluster('one way is broken', 3, { exchangePauseMs: neverMs })
  const [first, second, third] = sim.replicasOf('key')
  const { context } = client.put(third!, 'key', 'before', { w: 'all' })
  sim.network.cut(second!.name, first!.name)
  const said = put(sim, second!, 'after', { context: context! })
  assert.equal(said.error, undefined)
  sim.pass(10_000)
  for (const node of [first!, second!]) {
    for (const other of [first!, second!, third!])
      assert.ok(node.node.peers.membership.stateOf(other.nodeId) === 'alive')
  }
  assert.equal(put(sim, first!, undefined).error, undefined)
  sim.network.mend()
  sim.pass(10_000)
  assert.deepEqual(client.values(third!, 'key', 'all'), [])
})

test('Coordinator: a blind write replaces a value that a short network cut hid from its node (slow)', () => {
  for (let round = 0; round < 12; round += 2) {
    const { sim, client } = simCluster(`short cut ${round}`, 3, { exchangePauseMs: neverMs })
    const [first, second, third] = sim.replicasOf('key')
    const { context } = client.put(second!, 'key', 'before', { w: 'all' })
    for (const other of [second!, third!]) sim.network.cut(first!.name, other.name)
    assert.equal(put(sim, second!, 'hidden', { context: context! }).error, undefined)
    sim.pass(200 + round * 100)
    sim.network.mend()
    sim.pass(round * 20)
    client.put(first!, 'key', 'soon')
    assert.deepEqual(client.values(third!, 'key'), ['soon'], `Round ${round}`)
  }
})

test('Coordinator: an acked write leaves a hint for a silent replica long before its deadline', () => {
  const { sim } = simCluster('silent replica', 3)
  const [first, second, third] = sim.replicasOf('key')
  third!.pause(2500)
  assert.equal(put(sim, first!, 'value', { timeoutMs: 60_000 }).error, undefined)
  assert.ok(first!.node.pendingCount > 0)
  assert.ok(sim.passUntil(() => first!.node.repair.hints.counts().some(([target]) => target === third!.nodeId), 1500))
  assert.equal(second!.node.repair.hints.count, 0)
})

test('Coordinator: fallbacks keep a degraded write while one replica is up, then hand it over (slow)', () => {
  const { sim, client } = simCluster('one replica up', 6)
  const [first, second, third] = sim.replicasOf('key') as [SimNode, SimNode, SimNode]
  const at = sim.nodes.find((node) => !sim.replicasOf('key').includes(node))!
  client.put(at, 'key', 'before', { w: 'all' })
  for (const node of [first, second]) node.kill()
  sim.passUntilNoticed()
  const strict = put(sim, at, 'strict')
  assert.deepEqual([strict.error?.code, strict.error?.outcome], ['QUORUM_NOT_MET', 'none'])
  const { receipt } = client.put(at, 'key', 'kept', { w: 'prefer-quorum' })
  assert.deepEqual([receipt.degraded, receipt.acks], [true, 1])
  assert.ok(receipt.nodes!.length >= 2)
  // Now only the fallbacks have it.
  third.kill()
  for (const node of [first, second]) node.start()
  client.settle()
  for (const node of [first, second]) assert.equal(client.held(node, 'key'), 'kept', node.name)
  assert.equal(client.put(at, 'key', 'later').siblings, 1)
})

test('Coordinator: a write that may degrade is refused while all replicas are down, and never appears', () => {
  const { sim, client } = simCluster('all replicas down', 5)
  const replicas = sim.replicasOf('key')
  const at = sim.nodes.find((node) => !replicas.includes(node))!
  const { context } = client.put(at, 'key', 'before', { w: 'all' })
  for (const node of replicas) node.kill()
  sim.passUntilNoticed()
  for (const options of [{}, { context }]) {
    for (const value of ['refused', undefined]) {
      const { error } = put(sim, at, value, { w: 'prefer-quorum', ...options })
      assert.deepEqual([error?.code, error?.outcome], ['QUORUM_NOT_MET', 'none'])
    }
  }
  for (const node of replicas) node.start()
  client.settle()
  assert.deepEqual(client.values(at, 'key', 'all'), ['before'])
})

test('Coordinator: a write that could not be sent goes to the next replica at once (slow)', () => {
  const { sim, client } = simCluster('returned', 5)
  const [first] = sim.replicasOf('key')
  const other = sim.nodes.find((node) => !sim.replicasOf('key').includes(node))!
  assert.equal(put(sim, other, 'before', { w: 'all' }).error, undefined)
  first!.kill()
  // Return the message to its sender, like the transport does when a connection is refused.
  const { deliver } = sim.network
  sim.network.deliver = (from, to, bytes) => {
    const sender = sim.nodes.find(({ name }) => name === from)!
    if (to === first!.name && bytes[0] === 1) sender.act((node) => node.returned(to, bytes))
    else deliver(from, to, bytes)
  }
  const began = sim.events.nowMs
  assert.equal(put(sim, other, 'after').error, undefined)
  assert.deepEqual(client.values(other, 'key'), ['after'])
  assert.ok(sim.events.nowMs - began < 200, `${sim.events.nowMs - began} ms`)
})

test('Coordinator: a request does not wait for its deadline after its connection is lost (slow)', () => {
  const { sim, client } = simCluster('broken', 5)
  const [first, second, third] = sim.replicasOf('key')
  const other = sim.nodes.find((node) => !sim.replicasOf('key').includes(node))!
  assert.equal(put(sim, other, 'before', { w: 'all' }).error, undefined)
  const broken = (node: SimNode): void => {
    node.kill()
    // Like the transport, report the lost connection a moment later. Messages sent in between are
    // lost.
    sim.events.after(50, () => {
      for (const each of sim.nodes) if (each.isUp) each.act((member) => member.peers.lost(node.name))
    })
  }
  const timed = <Response>(limitMs: number, work: () => Response): Response => {
    const beganMs = sim.events.nowMs
    const response = work()
    assert.ok(sim.events.nowMs - beganMs < limitMs, `${sim.events.nowMs - beganMs} ms`)
    return response
  }
  broken(third!)
  assert.equal(timed(200, () => put(sim, first!, 'two of three', { w: 2 })).error, undefined)
  third!.start()
  sim.pass(20_000)
  broken(second!)
  assert.deepEqual(
    timed(500, () => client.values(other, 'key', 'quorum')),
    ['two of three'],
  )
  broken(first!)
  const { error } = timed(200, () => put(sim, other, 'one of three', { timeoutMs: 60_000 }))
  assert.deepEqual([error?.code, error?.outcome], ['QUORUM_NOT_MET', 'partial'])
})

test('Coordinator: a replica that missed a write gets it from an exchange if the coordinator dies (slow)', () => {
  const sim = new ClusterSim({ seed: 'no hint', nodes: 3, operations: 0, faults: [], keys: ['key'] })
  const client = new SimClient(sim).start()
  const [first, second, third] = sim.replicasOf('key')
  sim.network.cut(first!.name, third!.name)
  client.put(first!, 'key', 'missed')
  first!.kill()
  assert.equal(client.held(third!, 'key'), undefined)
  sim.passUntil(() => client.held(third!, 'key') !== undefined, 30_000)
  for (const node of [second!, third!]) assert.equal(client.held(node, 'key'), 'missed', node.name)
  sim.dispose()
})
