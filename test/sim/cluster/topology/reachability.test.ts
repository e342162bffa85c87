/** How soon nodes notice that they cannot reach another one, and what requests see of it. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { SunwiseError } from '../../../../src/base/errors.ts'
import { Channel } from '../../../../src/cluster/replica/peer-network.ts'
import { ClusterSim } from '../cluster-sim.ts'
import { tap } from '../message-tap.ts'
import { SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

const suspectedMsMax = 3000
const requestMsMax = 500
const keys = Array.from({ length: 12 }, (_, index) => `key${index}`)

function simCluster(seed: string, nodes: number, isSteady = false): ClusterSim {
  const sim = new ClusterSim({ seed, isSteady, nodes, operations: 0, faults: [], keys, exchangePauseMs: 1e9 })
  const client = new SimClient(sim).start()
  sim.passUntilNoticed()
  for (const key of keys) client.put(sim.nodes[0]!, key, 'value', { w: 'all' })
  sim.pass(2000 + sim.random.below(1000))
  return sim
}

function cutBothWays(sim: ClusterSim, node: SimNode, others: readonly SimNode[]): void {
  for (const other of others) {
    sim.network.cut(node.name, other.name)
    sim.network.cut(other.name, node.name)
  }
}

/** Each fault strikes the first node, and returns the nodes that can no longer reach it. */
const faults: Record<string, (sim: ClusterSim, first: SimNode, others: SimNode[]) => SimNode[]> = {
  killed: (_, first, others) => {
    first.kill()
    return others
  },
  paused: (_, first, others) => {
    first.pause(12_000)
    return others
  },
  'cut off': (sim, first, others) => {
    cutBothWays(sim, first, others)
    return others
  },
  'cut from one node': (sim, first, [second]) => {
    cutBothWays(sim, first, [second!])
    return [second!]
  },
  'deaf to one node': (sim, first, [second]) => {
    sim.network.cut(second!.name, first.name)
    return [second!]
  },
  'unheard by one node': (sim, first, [second]) => {
    sim.network.cut(first.name, second!.name)
    return [second!]
  },
}

/** Starts reads, writes, batches and a list at a node. Each adds to `problems` if it fails or is slow. */
function startRequests(sim: ClusterSim, at: SimNode, problems: string[]): void {
  const beganMs = sim.events.nowMs
  const ended = (what: string, error: SunwiseError | undefined, isComplete: boolean, sinceMs = beganMs): void => {
    const tookMs = sim.events.nowMs - sinceMs
    if (isComplete && tookMs < requestMsMax) return
    problems.push(`${what} at ${at.name}, begun at ${sinceMs} ms, took ${tookMs} ms: ${error?.message}`)
  }
  const drawKey = (): Uint8Array => Buffer.from(sim.random.pick(keys))
  at.act(({ router }) => {
    router.get(sim.bucket, drawKey(), {}, (error, found) => ended('get', error, found?.values.length === 1))
    const gets = [drawKey(), drawKey()].map((key) => ({ op: 'get', key }) as const)
    router.batch(sim.bucket, gets, {}, (error, results) =>
      ended('batch', error, results?.every((result) => !('error' in result)) === true),
    )
    router.list(sim.bucket, { prefix: Buffer.from('key'), limit: 100, values: false }, (error, page) =>
      ended('list', error, page?.keys.length === keys.length),
    )
    // These keys are not listed. Each put replaces a value that another node wrote with a context.
    const key = Buffer.from(`written${sim.random.below(4)}`)
    const value = Buffer.from('value')
    router.mutate(sim.bucket, { op: 'put', key, value }, (error, response) => {
      ended('put', error, response !== undefined)
      const againMs = sim.events.nowMs
      router.mutate(sim.bucket, { op: 'put', key, value, options: { context: response?.context } }, (failure) =>
        ended('put with a context', failure, failure === undefined, againMs),
      )
    })
    const writes = [
      { op: 'put', key: Buffer.from(`batched${sim.random.below(6)}`), value },
      { op: 'delete', key: Buffer.from(`batched${6 + sim.random.below(6)}`) },
    ] as const
    router.batch(sim.bucket, writes, {}, (error, results) =>
      ended('batch of writes', error, results?.every((result) => !('error' in result)) === true),
    )
  })
}

/** Runs requests at these nodes for a time. */
function load(sim: ClusterSim, nodes: readonly SimNode[], durationMs: number, problems: string[]): void {
  const endMs = sim.events.nowMs + durationMs
  for (let turn = 0; sim.events.nowMs < endMs; turn++) {
    startRequests(sim, nodes[turn % nodes.length]!, problems)
    sim.pass(Math.min(330, endMs - sim.events.nowMs))
  }
}

for (const [name, strike] of Object.entries(faults)) {
  test(`Reachability: an idle cluster suspects a node that is ${name} within 3 s, and no other node (slow)`, () => {
    for (const nodes of [3, 5]) {
      const sim = simCluster(`idle ${name}`, nodes)
      const [first, ...others] = sim.nodes as [SimNode, ...SimNode[]]
      const affected = strike(sim, first, others)
      sim.pass(suspectedMsMax)
      for (let step = 0; step < 80; step++) {
        for (const at of others) {
          const unreachable = sim.nodes.filter(({ nodeId }) => !at.node.isAlive(nodeId)).map((node) => node.name)
          assert.deepEqual(unreachable, affected.includes(at) ? [first.name] : [], `${at.name} of ${nodes}`)
        }
        sim.pass(100)
      }
      sim.dispose()
    }
  })
}

test('Reachability: reads, writes and lists succeed within 500 ms while a node fails and returns (nightly)', () => {
  // The faults of a single link alternate between the sizes.
  const runs = Object.entries(faults).flatMap(([name, strike], index) =>
    (index < 3 ? [3, 5] : [index % 2 === 0 ? 3 : 5]).map((nodes) => ({ name, strike, nodes })),
  )
  for (const { name, strike, nodes } of runs) {
    const sim = simCluster(`load ${name}`, nodes)
    const [first, ...others] = sim.nodes as [SimNode, ...SimNode[]]
    const problems: string[] = []
    const affected = strike(sim, first, others)
    const serving = affected.length === 1 ? sim.nodes : others
    load(sim, serving, suspectedMsMax, problems)
    const { send } = sim.network
    sim.network.send = (from, to, bytes) => {
      const isAffected = to === first.name && affected.some((node) => node.name === from)
      // A node that is heard gets responses to its own requests.
      if (isAffected && bytes[0] === Channel.data && name !== 'deaf to one node') problems.push(`${from} sent data`)
      return send.call(sim.network, from, to, bytes)
    }
    load(sim, serving, 8500, problems)
    sim.network.send = send
    sim.network.mend()
    if (!first.isUp) first.start()
    load(sim, serving, 4000, problems)
    for (const at of sim.nodes) for (const { nodeId } of sim.nodes) assert.ok(at.node.isAlive(nodeId), name)
    sim.pass(6000)
    assert.deepEqual(problems, [], `${name}, ${nodes} nodes: ${problems.join('\n')}`)
    sim.dispose()
  }
})

test('Reachability: a healed node is not alive before its data connection works, and its gossip does no harm (slow)', () => {
  const sim = simCluster('healed', 3)
  const [first, ...others] = sim.nodes as [SimNode, ...SimNode[]]
  cutBothWays(sim, first, others)
  sim.pass(30_000)
  // As with TCP: probes get new connections at once, but the old ones wait to retransmit.
  const untap = tap(sim, ({ from, to, channel }) => channel === Channel.membership || ![from, to].includes(first.name))
  sim.network.mend()
  for (let step = 0; step < 1000; step++) {
    sim.pass(5)
    for (const { node } of others) {
      assert.deepEqual(
        sim.nodes.map(({ nodeId }) => node.isAlive(nodeId)),
        [false, true, true],
      )
    }
  }
  for (const { node } of others)
    assert.ok(node.peers.membership.stateOf(first.nodeId) === 'alive', 'Gossip has the node back')
  untap()
  assert.ok(sim.passUntil(() => others.every(({ node }) => node.isAlive(first.nodeId)), 500))
  sim.dispose()
})

test('Reachability: requests wait briefly for a suspected node that they need (slow)', () => {
  // The isolated node also catches up, which takes two ticks. Steady ones are nearer to those of a busy node.
  const sim = simCluster('needed', 3, true)
  const [first, second, third] = sim.nodes as [SimNode, SimNode, SimNode]
  third.kill()
  sim.passUntilNoticed()
  cutBothWays(sim, first, [second])
  assert.ok(sim.passUntil(() => !first.node.isAlive(second.nodeId), suspectedMsMax))
  const problems: string[] = []
  startRequests(sim, first, problems)
  sim.network.mend()
  sim.pass(6000)
  assert.deepEqual(problems, [])
  sim.dispose()
})

test('Reachability: requests use a node that has returned since they began', () => {
  const sim = simCluster('returned', 3)
  const [first, second, third] = sim.nodes as [SimNode, SimNode, SimNode]
  cutBothWays(sim, first, [second])
  assert.ok(sim.passUntil(() => !first.node.isAlive(second.nodeId), suspectedMsMax))
  sim.pass(200)
  third.kill()
  const problems: string[] = []
  startRequests(sim, first, problems)
  sim.network.mend()
  sim.pass(6000)
  assert.deepEqual(problems, [])
  sim.dispose()
})
