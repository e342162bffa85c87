/** Tests the level `prefer-quorum`: when requests degrade, and when they must not. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { SunwiseError } from '../../../../src/base/errors.ts'
import type { ListPage, QuorumLevel, Receipt } from '../../../../src/model/requests.ts'
import { ClusterSim } from '../cluster-sim.ts'
import { SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

type Three = { sim: ClusterSim; client: SimClient; last: SimNode; others: SimNode[] }

function threeNodes(seed: string): Three {
  const sim = new ClusterSim({ seed, nodes: 3, operations: 0, faults: [], keys: ['key'], degrades: true })
  const client = new SimClient(sim).start()
  sim.pass(2000)
  client.put(sim.nodes[0]!, 'key', 'before', { w: 'all' })
  return { sim, client, last: sim.nodes[0]!, others: sim.nodes.slice(1) }
}

/** Begins a get, a list and a put at once. Returns how each has ended: `quorum`, `degraded`, or an error's code. */
function outcomesAt({ sim, last }: Three, level?: QuorumLevel): string[] {
  const outcomes: string[] = []
  const record = (index: number) => (error: SunwiseError | undefined, response?: { receipt?: Receipt } | ListPage) => {
    outcomes[index] = error?.code ?? (response!.receipt!.degraded ? 'degraded' : 'quorum')
  }
  const key = Buffer.from('key')
  last.act(({ router }) => {
    router.get(sim.bucket, key, { r: level }, record(0))
    router.list(sim.bucket, { r: level, limit: 10, values: false }, record(1))
    router.mutate(sim.bucket, { op: 'put', key, value: Buffer.from('after'), options: { w: level } }, record(2))
  })
  assert.ok(sim.passUntil(() => Object.keys(outcomes).length === 3, 20_000))
  return outcomes
}

const thrice = (outcome: string): string[] => [outcome, outcome, outcome]

test('The last node of three serves degraded requests, also those that began as the others died (slow)', () => {
  const three = threeNodes('last node')
  const { sim, client, last, others } = three
  assert.deepEqual(outcomesAt(three), thrice('quorum'))
  for (const node of others) node.kill()
  const diedMs = sim.events.nowMs
  assert.deepEqual(outcomesAt(three), thrice('degraded'))
  assert.ok(sim.events.nowMs - diedMs < 2000, `The requests took ${sim.events.nowMs - diedMs} ms`)
  assert.deepEqual(client.get(last, 'key').receipt.acks, 1)
  for (const node of others) node.start()
  client.settle()
  for (const node of others) assert.equal(client.held(node, 'key'), 'after')
  assert.deepEqual(outcomesAt(three), thrice('quorum'))
})

test('A read asks a replica again that has lost its request and is back, while the other one is silent', () => {
  const { sim, last, others } = threeNodes('lost twice')
  const [back] = others as [SimNode]
  let outcome: string | undefined
  for (const node of others) sim.network.cut(last.name, node.name)
  last.act(({ router }) =>
    router.get(sim.bucket, Buffer.from('key'), {}, (error, response) => {
      outcome = error?.code ?? `${response!.receipt.acks} acks`
    }),
  )
  sim.pass(400)
  sim.network.mend()
  last.act((member) => member.peers.lost(back.name))
  sim.pass(400)
  assert.equal(outcome, '2 acks')
})

test('An explicit quorum, all or a number never degrades', () => {
  const three = threeNodes('strict')
  for (const node of three.others) node.kill()
  three.sim.passUntilNoticed()
  three.sim.pass(10_000)
  for (const level of ['quorum', 'each', 'all', 2] as const)
    assert.deepEqual(outcomesAt(three, level), thrice('QUORUM_NOT_MET'))
  // One replica is all that these levels ask for.
  for (const level of ['one', 1] as const) assert.deepEqual(outcomesAt(three, level), thrice('quorum'))
})

test('One replica that is down, or a slow moment of two, degrades nothing (slow)', () => {
  const three = threeNodes('slow')
  for (const node of three.others) node.pause(1200)
  assert.deepEqual(outcomesAt(three), thrice('quorum'))
  three.others[0]!.kill()
  three.sim.pass(10_000)
  assert.deepEqual(outcomesAt(three), thrice('quorum'))
})

test('A pause of the node itself degrades nothing (slow)', () => {
  const three = threeNodes('paused')
  const { client, sim, last } = three
  const attempt = client.begin(last, 'key', 'during', { timeoutMs: 20_000 })
  last.pause(8000)
  assert.ok(sim.passUntil(() => attempt.isDone, 20_000))
  assert.equal(attempt.response?.receipt.degraded, false)
  assert.deepEqual(outcomesAt(three), thrice('quorum'))
})

test('A node that starts before the others waits for them, and degrades only after ten seconds (slow)', () => {
  for (const delayMs of [4000, Number.POSITIVE_INFINITY]) {
    const three = threeNodes('start')
    const { sim, client, last, others } = three
    for (const node of sim.nodes) node.stop()
    last.start()
    const startedMs = sim.events.nowMs
    if (delayMs < 10_000) for (const node of others) sim.events.after(delayMs, () => node.start())
    assert.ok(sim.passUntil(() => last.node.topology !== undefined, 20_000))
    const { receipt } = client.put(last, 'key', 'early', { timeoutMs: 15_000 })
    assert.deepEqual([receipt.degraded, sim.events.nowMs - startedMs >= 10_000], [delayMs > 10_000, delayMs > 10_000])
  }
})

test('A resyncing replica never responds alone, and does not keep a whole one from responding (slow)', () => {
  const three = threeNodes('resync')
  const { sim, client, last, others } = three
  const [whole, dead] = others as [SimNode, SimNode]
  dead.kill()
  last.kill()
  last.loseDisk()
  last.start()
  sim.pass(15_000)
  assert.deepEqual(client.values(last, 'key', 'prefer-quorum'), ['before'])
  assert.deepEqual(outcomesAt(three), thrice('degraded'))
  whole.kill()
  sim.pass(5000)
  assert.deepEqual(outcomesAt(three), ['RESYNCING', 'QUORUM_NOT_MET', 'QUORUM_NOT_MET'])
})

test('A delete that may have missed a value says so, although its second pass reaches a quorum (slow)', () => {
  const { sim, client, last, others } = threeNodes('second pass')
  const [behind, dead] = others as [SimNode, SimNode]
  // No stamp replaces a value that was written with a context, so the delete needs a second pass.
  const { context } = client.put(last, 'key', 'seen', { context: client.get(last, 'key').context, w: 'all' })
  behind.kill()
  assert.equal(client.put(last, 'key', 'missed', { context }).receipt.degraded, false)
  for (const node of [dead, last]) node.kill()
  last.loseDisk()
  for (const node of [behind, last]) node.start()
  sim.pass(15_000)
  // A repeat reads the key instead of a first pass.
  for (const options of [{}, { identity: { id: 7, isRepeat: true } }]) {
    const { acks, degraded } = client.delete(behind, 'key', options).receipt
    assert.deepEqual({ acks, degraded }, { acks: 2, degraded: true })
  }
  assert.equal(client.delete(behind, 'key', { w: 'one' }).receipt.degraded, false)
})

test('A delete says so if it could ask no quorum for the write that its context names (slow)', () => {
  const { sim, client, last, others } = threeNodes('unseen dot')
  const [behind, dead] = others as [SimNode, SimNode]
  const before = client.get(last, 'key').context
  client.put(last, 'key', 'sibling', { context: before, w: 'all' })
  behind.kill()
  // The writer has not seen the sibling, so its new context names its own write by a dot.
  const { context } = client.put(last, 'key', 'missed', { context: before })
  for (const node of [dead, last]) node.kill()
  last.loseDisk()
  for (const node of [behind, last]) node.start()
  sim.pass(15_000)
  const { acks, degraded } = client.delete(behind, 'key', { context }).receipt
  assert.deepEqual({ acks, degraded }, { acks: 2, degraded: true })
  // This context has no dot, so the write needs no read.
  assert.equal(client.put(behind, 'key', 'later', { context: before }).receipt.degraded, false)
})

test('A degraded delete is not purged before every replica has it (slow)', () => {
  const { sim, client, last, others } = threeNodes('purge')
  for (const node of others) node.kill()
  assert.equal(client.delete(last, 'key').receipt.degraded, true)
  const waitForPurge = (): void => {
    for (let leaps = 0; leaps < 4; leaps++) {
      for (const { clock } of sim.nodes) clock.jumpEpoch(180_000)
      sim.pass(15_000)
    }
  }
  for (const node of others) {
    waitForPurge()
    for (const up of sim.nodes.filter(({ isUp }) => isUp)) assert.equal(client.held(up, 'key'), '†', up.name)
    node.start()
  }
  client.settle()
  assert.deepEqual(client.values(others[1]!, 'key', 'all'), [])
  waitForPurge()
  assert.notEqual(client.held(last, 'key'), '†', 'The wait is long enough for a purge')
})
