/** Writes that get their dots together reach each other replica in one message. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { decodePeerMessage, type PeerMessage } from '../../../src/replication/replica/peer-message.ts'
import type { WriteResponse } from '../../../src/replication/requests.ts'
import { ClusterSim } from './cluster-sim.ts'
import { Channel, tap } from './message-tap.ts'
import { SimClient } from './sim-client.ts'
import type { SimNode } from './sim-node.ts'

const keys = Array.from({ length: 40 }, (_, index) => `key${index}`)

/** A cluster without faults and exchanges. */
class Fixture {
  readonly sim: ClusterSim
  readonly client: SimClient
  /** The data messages since the last puts began. */
  messages: PeerMessage[] = []
  isLost: (to: string) => boolean = () => false

  constructor(nodes: number) {
    this.sim = new ClusterSim({ seed: 'groups', nodes, operations: 0, faults: [], keys, exchangePauseMs: 1e9 })
    this.client = new SimClient(this.sim).start()
    tap(this.sim, ({ channel, body, to }) => {
      const message = channel === Channel.data ? decodePeerMessage(body) : undefined
      if (message !== undefined) this.messages.push(message)
      return message === undefined || !this.isLost(to)
    })
  }

  /** Begins a put of every key at once, and waits for the responses. */
  putAll(at: SimNode): WriteResponse[] {
    this.messages = []
    const responses: WriteResponse[] = []
    let left = keys.length
    at.act(({ router }) => {
      for (const [index, key] of keys.entries()) {
        const write = { op: 'put', key: Buffer.from(key), value: Buffer.from('new') } as const
        router.mutate(this.client.bucketAt(at), write, (error, response) => {
          assert.equal(error, undefined)
          responses[index] = response!
          left--
        })
      }
    })
    assert.ok(this.sim.passUntil(() => left === 0, 10_000))
    return responses
  }

  /** The keys in each merge message. */
  get merged(): string[][] {
    return this.messages.flatMap((each) =>
      each.type === 'merge' ? [each.entries.map(({ key }) => Buffer.from(key).toString())] : [],
    )
  }
}

test('Write groups: puts that begin together take fewer messages than there are puts', () => {
  const fixture = new Fixture(3)
  const responses = fixture.putAll(fixture.sim.nodes[0]!)
  assert.ok(responses.every(({ receipt }) => receipt.acks === 2 && receipt.durable))
  assert.deepEqual(fixture.merged.flat().sort(), [...keys, ...keys].sort())
  assert.ok(fixture.messages.length < keys.length, `${fixture.messages.length} messages`)
})

test('Write groups: each key reaches its own replicas in a larger cluster', () => {
  const fixture = new Fixture(5)
  for (const [index, { receipt }] of fixture.putAll(fixture.sim.nodes[0]!).entries()) {
    const replicas = fixture.sim.replicasOf(keys[index]!).map(({ nodeId }) => nodeId)
    assert.equal(receipt.nodes!.filter(({ node }) => replicas.includes(node)).length, 2)
  }
  assert.equal(fixture.merged.flat().length, 2 * keys.length, 'No write is sent again')
  assert.ok(fixture.merged.some((group) => group.length > 1))
})

test('Write groups: only the key that the first replica had missed takes a second pass', () => {
  const fixture = new Fixture(3)
  const [stale, other] = fixture.sim.nodes as [SimNode, SimNode]
  const missed = keys.at(-1)!
  fixture.isLost = (to) => to === stale.name
  // A stamp does not replace a write that had a context.
  fixture.client.put(other, missed, 'old', { context: fixture.client.get(other, missed).context })
  fixture.sim.pass(50)
  fixture.isLost = () => false
  assert.ok(fixture.putAll(stale).every(({ siblings }) => siblings === 1))
  assert.ok(fixture.merged.some((group) => group.indexOf(missed) > 0))
  assert.deepEqual(fixture.merged.flat().sort(), [...keys, ...keys, missed, missed].sort())
})
