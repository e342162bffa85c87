import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { TopologyChange } from '../../../src/cluster/topology/proposals.ts'
import type { Topology, TopologyRefusal } from '../../../src/cluster/topology/topology.ts'
import { create } from '../../../src/cluster/topology/transitions.ts'
import type { ClusterMember } from '../../../src/member.ts'
import {
  MemberLifecycle,
  type MemberLifecycleOptions,
  type MemberSettings,
  type OwnEntry,
} from '../../../src/node/member/member-lifecycle.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { plainLogger } from '../../support/event-log.ts'

const memberOf = (nodeId: string, address: string, site = 'default'): OwnEntry => ({
  nodeId,
  address,
  site,
  zone: '',
  weight: 1,
  acceptor: '0000000000000007',
})

const founded = create({
  clusterId: '00000000000000aa',
  member: memberOf('000000000000000b', '10.0.0.2:7071'),
}) as Topology

function epochsAt(
  address: string,
  settings: Partial<MemberSettings>,
  said: string[],
  replaced: Partial<MemberLifecycleOptions> = {},
): MemberLifecycle {
  const clock = new SimClock()
  return new MemberLifecycle({
    wanted: { join: ['10.0.0.1:7071'], zone: '', ...settings },
    self: () => memberOf('000000000000000c', address, settings.site),
    clock,
    wasMember: false,
    recordMember: () => Promise.resolve(),
    initCommand: 'sunwise cluster init',
    canFound: () => true,
    hasDuplicateAt: () => Promise.resolve(false),
    changed: () => {},
    fail: (error) => assert.fail(String(error)),
    logger: plainLogger((line) => said.push(line)),
    ...replaced,
  })
}

/**
 * Runs a node that wants to join a cluster with one member at 10.0.0.2. Returns the number of
 * changes it requested and its log lines.
 */
function joining(
  address: string,
  settings: Partial<MemberSettings> = {},
  topology = founded,
  refusal?: TopologyRefusal,
): { changes: number; said: string[] } {
  const found = { changes: 0, said: [] as string[] }
  const lifecycle = epochsAt(address, settings, found.said)
  const change: ClusterMember['change'] = (_, done) => {
    found.changes++
    if (refusal !== undefined) done({ type: 'refused', refusal })
  }
  const member = { topology, topologyLog: { acceptor: '0000000000000007' }, isAlive: () => false, change }
  const ticksMs = refusal === undefined ? [20_000] : [20_000, 22_000, 24_000]
  for (const nowMs of ticksMs) lifecycle.tick(member as unknown as ClusterMember, nowMs)
  return found
}

test('A node outside any cluster logs how to found one after 5 seconds and then repeatedly', () => {
  const said: string[] = []
  const lifecycle = epochsAt('10.0.0.3:7071', {}, said)
  for (let nowMs = 0; nowMs < 15_000; nowMs += 100) lifecycle.tick(undefined, nowMs)
  assert.equal(said.length, 1, said.join('\n'))
  assert.match(said[0]!, /^waiting for a cluster of 10\.0\.0\.1:7071.*: sunwise cluster init$/)
  lifecycle.tick(undefined, 15_000)
  assert.equal(said.length, 2)
})

test('A node suggests founding a cluster only after a listed node responded and before it joins', () => {
  const said: string[] = []
  let hasResponse = false
  const lifecycle = epochsAt('10.0.0.3:7071', {}, said, { canFound: () => hasResponse })
  lifecycle.tick(undefined, 5_000)
  hasResponse = true
  lifecycle.tick(undefined, 15_000)
  const member = { topology: founded, topologyLog: { acceptor: '0000000000000007' }, change: () => {} }
  lifecycle.tick(member as unknown as ClusterMember, 25_000)
  assert.equal(said.length, 3, said.join('\n'))
  assert.match(said[0]!, /^waiting for a cluster of 10\.0\.0\.1:7071: no other node responds yet/)
  assert.match(said[1]!, /sunwise cluster init$/)
  assert.equal(said[2], 'waiting for 10.0.0.1:7071 to let this node join the cluster')
  assert.deepEqual(
    said.map((line) => line.includes('cluster init')),
    [false, true, false],
  )
})

test('A node does not join at the address of another member and suggests --replaces', () => {
  const { changes, said } = joining('10.0.0.2:7071')
  assert.equal(changes, 0)
  assert.match(said.join('\n'), /000000000000000b, already has this address.*--replaces 000000000000000b/)
  assert.equal(joining('10.0.0.2:7071', { replaces: '000000000000000b' }).changes, 1)
  assert.equal(joining('10.0.0.3:7071').changes, 1)
})

test('A refusal is logged once, however often the node queries again', () => {
  const refusal: TopologyRefusal = { refused: 'FORCE_NEEDED', why: 'Cannot remove the lost node' }
  const { changes, said } = joining('10.0.0.3:7071', { replaces: '000000000000000b' }, founded, refusal)
  assert.equal(changes, 3)
  assert.equal(said.filter((line) => line === refusal.why).length, 1)
})

test('A node does not join under the name of another member unless it replaces that member', () => {
  const [first] = founded.members
  const named: Topology = { ...founded, members: [{ ...first!, name: 'db1' }] }
  const { changes, said } = joining('10.0.0.3:7071', { name: 'db1' }, named)
  assert.equal(changes, 0)
  assert.match(said.join('\n'), /member, at \S+, already has the name "db1".*--replaces db1 .*choose another --name/)
  assert.equal(joining('10.0.0.3:7071', { name: 'db1', replaces: '000000000000000b' }, named).changes, 1)
  assert.equal(joining('10.0.0.3:7071', { name: 'db2' }, named).changes, 1)
  assert.equal(joining('10.0.0.3:7071', { name: 'db1', replaces: 'db1' }, named).changes, 1, 'by name')
  assert.equal(joining('10.0.0.3:7071', { name: 'db3', replaces: 'db3' }, named).changes, 1, 'its first start')
  assert.throws(() => joining('10.0.0.3:7071', { replaces: 'db3' }, named), /Cannot replace "db3": .* no member/)
})

test('A member adopts its name, and fails if the name is taken', () => {
  const [first] = founded.members
  const own = { ...first!, nodeId: '000000000000000c', address: '10.0.0.3:7071' }
  const members = [{ ...first!, name: 'db1' }, own]
  const named = (name: string): string => {
    let outcome = 'nothing'
    const change = (apply: TopologyChange): void => {
      const after = apply({ ...founded, members }) as Topology
      outcome = `is ${after.members[1]!.name}`
    }
    const fail = (error: unknown): void => {
      outcome = String(error)
    }
    const lifecycle = epochsAt(own.address, { name }, [], { fail })
    const reports = { gather: () => {} }
    const member = { topology: { ...founded, members }, isAlive: () => true, reports, change }
    lifecycle.tick(member as unknown as ClusterMember, 0)
    return outcome
  }
  assert.equal(named('db2'), 'is db2')
  assert.match(named('db1'), /Cannot use the name "db1": member 000000000000000b at 10\.0\.0\.2:7071 has it/)
})

test('A replacement node that loses its disk can itself be replaced', () => {
  const [first] = founded.members
  const again: Topology = {
    ...founded,
    members: [
      { ...first!, state: 'leaving' },
      { ...first!, nodeId: '000000000000000d', state: 'joining', replaces: first!.nodeId },
    ],
  }
  assert.match(joining('10.0.0.2:7071', {}, again).said.join('\n'), /--replaces 000000000000000d/)
  assert.equal(joining('10.0.0.2:7071', { replaces: '000000000000000d' }, again).changes, 1)
})

test('A node of a new site waits and says what to run, and joins once its --site is corrected', () => {
  const said: string[] = []
  const member = {
    topology: founded,
    topologyLog: { acceptor: '0000000000000007' },
    isAlive: () => true,
    reports: { gather: () => {} },
    change: (apply: TopologyChange, done: (outcome: object) => void) => {
      member.topology = apply(member.topology) as Topology
      done({ type: 'decided' })
    },
  }
  const startIn = (site: string | undefined): string[][] => {
    const lifecycle = epochsAt('10.0.0.3:7071', { site }, said)
    for (let nowMs = 0; nowMs <= 20_000; nowMs += 1000) lifecycle.tick(member as unknown as ClusterMember, nowMs)
    return [member.topology.members, member.topology.waiting].map((nodes) => nodes.map((node) => node.site))
  }
  assert.deepEqual(startIn('wset'), [['default'], ['wset']])
  assert.match(said.join('\n'), /"sunwise cluster add --site wset".*existing --site: default$/)
  assert.deepEqual(startIn('west'), [['default'], ['west']])
  assert.deepEqual(startIn(undefined), [['default', 'default'], []])
  said.length = 0
  assert.deepEqual(startIn('west'), [['default', 'default'], []])
  assert.match(said.join('\n'), /stays in the site "default".*To move it to "west"/)
})
