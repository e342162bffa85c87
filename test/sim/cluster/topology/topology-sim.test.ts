/** Changes members under load and faults. Nodes must agree, data must move, all guarantees must hold. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { expectCoverage } from '../../../runner/quotas.ts'
import { cases, seeds } from '../../../tier.ts'
import { ClusterSim, type ClusterSimOptions } from '../cluster-sim.ts'
import { absenceKinds } from '../faults/absences.ts'
import { changeKinds, faultKinds, losingKinds } from '../faults/fault-kinds.ts'
import { profileOf } from '../profile.ts'

const moveMs = 600_000

function start(seed: string, options: Partial<ClusterSimOptions>): ClusterSim {
  return new ClusterSim({ seed, nodes: 3, operations: 0, faults: [], ...options })
}

test('ClusterSim: membership changes under all faults lose no writes and undo no deletes (slow)', (t) => {
  let epochs = 0
  for (const seed of seeds(1)) {
    const sim = new ClusterSim({
      seed: `members ${seed}`,
      nodes: 6,
      members: 4,
      operations: 600,
      faults: [...faultKinds, ...changeKinds, ...changeKinds, ...changeKinds, ...changeKinds],
      changesMax: 4,
    })
    assert.deepEqual(sim.run().violations, [], `seed members ${seed}`)
    epochs += sim.topology.epoch
    sim.dispose()
  }
  expectCoverage(t, { epochs }, { epochs: 10 * cases(1) + 1 })
})

for (const consistency of ['available', 'strong'] as const) {
  test(`ClusterSim: ${consistency} buckets keep their guarantees while the replication factor changes (nightly)`, (t) => {
    let changed = 0
    for (const seed of seeds(2)) {
      const sim = start(`replicas ${seed}`, {
        consistency,
        nodes: 5,
        operations: 600,
        clients: 8,
        thinkMsMax: 2000,
        features: consistency === 'strong' ? ['registers', 'transfers', 'retries'] : [],
        faults: ['replicas', 'kill', 'partition', 'lag'],
        changesMax: 4,
      })
      assert.deepEqual(sim.run().violations, [], `seed replicas ${seed}`)
      if (sim.topology.partitions.some(({ since }) => since > 1)) changed++
      sim.dispose()
    }
    expectCoverage(t, { changed }, ['changed'])
  })
}

test('ClusterSim: sweep seeds with one membership change break no guarantee (nightly)', (t) => {
  let changed = 0
  for (const seed of seeds(3)) {
    const profile = profileOf(String(seed), 400)
    // Half of the faults are changes of members. Clients are slow, so that they are active while
    // data moves.
    // A lost disk or an eviction would need a second change.
    const others = profile.faults.filter((kind) => ![...losingKinds, ...absenceKinds].some((other) => other === kind))
    const faults = [...others, ...others.map(() => 'members' as const), ...changeKinds]
    const nodes = profile.nodes + 1
    const slow = { clients: 8, thinkMsMax: 1000 }
    const sim = new ClusterSim({ ...profile, ...slow, nodes, members: nodes - 1, changesMax: 1, faults })
    assert.deepEqual(sim.run().violations, [], `seed ${seed}`)
    if (sim.topology.partitions.some(({ since }) => since > 1)) changed++
    sim.dispose()
  }
  expectCoverage(t, { changed }, ['changed'])
})

test('ClusterSim: a cluster grows from 1 to 3 members and shrinks to 1 while nodes crash (nightly)', () => {
  for (const seed of seeds(1)) {
    const sim = start(`grow ${seed}`, { members: 1 })
    sim.start()
    sim.pass(1000)
    const written = new Map<string, string>()
    let step = 0
    const write = (): void => {
      let left = 0
      for (let index = 0; index < 12; index++) {
        const key = `{tag${index % 4}}key${index}`
        const value = `${step} ${index}`
        const at = sim.random.pick(sim.nodes.filter((node) => node.isUp && node.node.topology !== undefined))
        left++
        at.act(({ router }) =>
          router.mutate(
            sim.bucket,
            { op: 'put', key: Buffer.from(key), value: Buffer.from(value), options: { timeoutMs: 5000 } },
            (error) => {
              left--
              if (error === undefined) written.set(key, value)
              else assert.fail(`${key} at ${at.name}: ${error.message}`)
            },
          ),
        )
      }
      assert.ok(sim.passUntil(() => left === 0, 10_000))
    }
    write()
    for (const change of [() => sim.join('n1'), () => sim.join('n2'), () => sim.leave('n0'), () => sim.leave('n1')]) {
      step++
      const epoch = sim.topology.epoch
      change()
      assert.ok(
        sim.passUntil(() => sim.topology.epoch > epoch, 30_000),
        `change ${step} begins`,
      )
      // Crash a random node at about every second epoch of the change.
      for (let last = sim.topology.epoch; !sim.isAtRest; last = sim.topology.epoch) {
        assert.ok(
          sim.passUntil(() => sim.isAtRest || sim.topology.epoch > last, moveMs),
          `change ${step} goes on: ${sim.explain()}`,
        )
        const node = sim.random.pick(sim.nodes)
        if (!node.isUp || sim.random.chance(1, 2)) continue
        node.kill()
        sim.pass(sim.random.below(300))
        node.start()
      }
      sim.pass(20_000)
      write()
    }
    assert.deepEqual(sim.memberNames, ['n2'])
    let read = 0
    for (const [key, value] of written) {
      sim.nodes[2]!.act(({ router }) =>
        router.get(sim.bucket, Buffer.from(key), {}, (error, response) => {
          assert.equal(error, undefined)
          assert.deepEqual(
            response!.values.map((version) => Buffer.from(version.value).toString()),
            [value],
          )
          read++
        }),
      )
    }
    assert.ok(sim.passUntil(() => read === written.size, 5000))
  }
})
