/**
 * Writes that clients abandoned while the coordinator was paused or cut off. The clients then wrote
 * or deleted the keys again. When the coordinator returns, the abandoned writes must not replace
 * the later ones.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { SunwiseError } from '../../../src/base/errors.ts'
import { ClusterSim } from './cluster-sim.ts'
import { SimClient } from './sim-client.ts'
import type { SimNode } from './sim-node.ts'

const timeoutMs = 500
const keys = ['{same}put', '{same}deleted']

/** Delays all messages to and from a node, as TCP does while a link is cut. */
function withhold(sim: ClusterSim, node: SimNode, forMs: number): void {
  for (const other of sim.nodes) {
    sim.network.clog(node.name, other.name, forMs)
    sim.network.clog(other.name, node.name, forMs)
  }
}

/** Retries a write or a delete until it is acknowledged. */
function writeAgain(sim: ClusterSim, at: SimNode, key: string, value: string | undefined): void {
  for (let tries = 0; ; tries++) {
    assert.ok(tries < 100, `${key} is written eventually`)
    let said: { readonly error: SunwiseError | undefined } | undefined
    const done = (error: SunwiseError | undefined): void => {
      said = { error }
    }
    at.act(({ coordinator }) => {
      if (value === undefined)
        coordinator.mutate(sim.bucket, { op: 'delete', key: Buffer.from(key), options: { timeoutMs } }, done)
      else
        coordinator.mutate(
          sim.bucket,
          { op: 'put', key: Buffer.from(key), value: Buffer.from(value), options: { timeoutMs } },
          done,
        )
    })
    assert.ok(
      sim.passUntil(() => said !== undefined, 2 * timeoutMs),
      `${key} has a response by its deadline`,
    )
    if (said!.error === undefined) return
  }
}

for (const conflict of ['siblings', 'lww'] as const) {
  for (const kind of ['pause', 'cut'] as const) {
    for (const awayMs of [1000, 12_000, 600_000]) {
      const isSlow = awayMs > 60_000
      test(`Abandoned writes: ${kind} of ${awayMs / 1000} s, ${conflict}${isSlow ? ' (slow)' : ''}`, () => {
        const sim = new ClusterSim({ seed: 'late', nodes: 3, operations: 0, faults: [], keys, conflict })
        const client = new SimClient(sim).start()
        sim.pass(1000)
        const [first, second, third] = sim.replicasOf(keys[0]!) as [SimNode, SimNode, SimNode]
        for (const key of keys) client.put(second, key, 'first')
        sim.pass(1000)
        const backMs = sim.events.nowMs + awayMs
        if (kind === 'pause') first.pause(awayMs)
        else withhold(sim, first, awayMs)
        const outcomes: (string | undefined)[] = []
        for (const key of keys) {
          second.act(({ coordinator }) =>
            coordinator.mutate(
              sim.bucket,
              { op: 'put', key: Buffer.from(key), value: Buffer.from('abandoned'), options: { timeoutMs } },
              (error) => outcomes.push(error?.outcome),
            ),
          )
        }
        assert.ok(
          sim.passUntil(() => outcomes.length === keys.length, 2 * timeoutMs),
          'The clients give up',
        )
        assert.deepEqual(outcomes, ['unknown', 'unknown'])
        // During the shortest outage, these are queued behind the abandoned ones.
        writeAgain(sim, second, keys[0]!, 'later')
        writeAgain(sim, second, keys[1]!, undefined)
        sim.pass(Math.max(0, backMs - sim.events.nowMs) + 2000)
        for (const node of [second, third, first]) {
          assert.deepEqual(client.values(node, keys[0]!), ['later'], node.name)
          assert.deepEqual(client.values(node, keys[1]!), [], node.name)
        }
      })
    }
  }
}
