/**
 * Tests when the move driver advances, based on the progress of other nodes. The transitions
 * themselves are tested in transitions.test.ts.
 */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MoveDriver } from '../../../src/cluster/topology/move-driver.ts'
import { beginMoves, type MoveProgress, movesLeft, stageOfMoves, waitsOf } from '../../../src/cluster/topology/moves.ts'
import { isSettled, type Topology } from '../../../src/cluster/topology/topology.ts'
import { changeMembers, forceRemove } from '../../../src/cluster/topology/transitions.ts'
import { Limits } from '../../../src/config.ts'
import { afterTransition, clusterOf, idOf, joinOf, withFactor } from './topology-fixture.ts'
import { isAtRest } from './transition-invariants.ts'

/** The drivers of all members. Messages arrive and changes are decided immediately. */
class Drivers {
  topology: Topology
  /** Nodes that do not respond. */
  readonly silent = new Set<string>()
  /** Whether a node has reached the state that the current epoch requires. Default: always. */
  isThere: (nodeId: string) => boolean = () => true
  readonly stages: string[] = []
  /** Number of partitions in each started wave. */
  readonly waves: number[] = []
  messages = 0
  hasCopiedMuch = true
  readonly #drivers = new Map<string, MoveDriver>()
  #nowMs = 0

  constructor(topology: Topology) {
    this.topology = topology
    for (const { nodeId } of topology.members) {
      const driver = new MoveDriver({
        nodeId,
        topology: () => this.topology,
        progress: () => this.#progressOf(nodeId),
        isAlive: (other) => !this.silent.has(other),
        change: (apply, done) => {
          const { wave } = this.topology
          this.topology = afterTransition(this.topology, apply)
          this.stages.push(stageOfMoves(this.topology))
          if (wave === 0 && this.topology.wave !== 0)
            this.waves.push(this.topology.partitions.filter(({ stage }) => stage !== 'stable').length)
          done({ type: 'decided', topology: this.topology })
        },
        send: (to, bytes) => {
          this.messages++
          if (!this.silent.has(to)) this.#drivers.get(to)!.receive(nodeId, bytes)
        },
        parameters: { requestIntervalMs: 1000 },
      })
      this.#drivers.set(nodeId, driver)
    }
  }

  #progressOf(nodeId: string): MoveProgress {
    const { epoch } = this.topology
    const isDone = this.isThere(nodeId)
    return { epoch: isDone ? epoch : epoch - 1, isDone, hasCopiedMuch: this.hasCopiedMuch, lacksSpace: false }
  }

  tick(ms = 10): void {
    for (const [nodeId, driver] of this.#drivers) if (!this.silent.has(nodeId)) driver.tick(this.#nowMs)
    this.#nowMs += ms
  }

  /** Ticks until `count` waves have started and the last one is streaming. */
  tickToWave(count: number): void {
    while (this.waves.length < count || stageOfMoves(this.topology) !== 'streaming') this.tick()
  }

  /** Ticks until nothing has changed for a while. */
  settle(): void {
    for (let still = 0; still < 5; still++) {
      const { epoch } = this.topology
      this.tick(1000)
      if (this.topology.epoch > epoch) still = 0
    }
  }

  get waits(): readonly string[] {
    const { epoch, members } = this.topology
    const reported = new Map(
      members.map(({ nodeId }) => [nodeId, { epoch, isDone: true, hasCopiedMuch: false, lacksSpace: false }]),
    )
    return waitsOf(this.topology, reported, (nodeId) => !this.silent.has(nodeId))
  }
}

test('MoveDriver advances as soon as the last node is ready, without polling again', () => {
  const planned = afterTransition(clusterOf(3), (before) => changeMembers(before, [joinOf(3)]))
  const drivers = new Drivers(afterTransition(planned, (before) => beginMoves(before)))
  const { epoch } = drivers.topology
  const there = new Set<string>()
  drivers.isThere = (nodeId) => there.has(nodeId) && drivers.topology.epoch === epoch
  drivers.tick()
  assert.equal(drivers.messages, 6, 'Three requests and three responses were sent')
  drivers.tick()
  assert.equal(drivers.messages, 6, 'No further message is sent')
  for (const index of [0, 1, 2]) there.add(idOf(index))
  drivers.tick()
  assert.deepEqual(drivers.stages, [], 'One node is behind')
  there.add(idOf(3))
  drivers.tick()
  drivers.tick()
  assert.deepEqual(drivers.stages, ['streaming'])
})

test('MoveDriver adapts the wave size to how long waves take (slow)', () => {
  const planned = afterTransition(clusterOf(3, Limits.partitions), (before) => changeMembers(before, [joinOf(3)]))
  const left = movesLeft(planned)
  const drivers = new Drivers(planned)
  drivers.tickToWave(2)
  const { epoch } = drivers.topology
  drivers.isThere = () => drivers.topology.epoch !== epoch
  for (let seconds = 0; seconds < 240; seconds++) drivers.tick(1000)
  drivers.isThere = () => true
  while (!isAtRest(drivers.topology)) drivers.tick()
  assert.deepEqual(drivers.waves, [64, 256, 64, 256, left - 640])
})

test('MoveDriver lets waves with little data grow, even if faults delay them', () => {
  const drivers = new Drivers(
    afterTransition(clusterOf(3, Limits.partitions), (before) => changeMembers(before, [joinOf(3)])),
  )
  drivers.hasCopiedMuch = false
  drivers.tickToWave(1)
  drivers.tick(240_000)
  drivers.tickToWave(2)
  assert.deepEqual(drivers.waves, [64, 256])
})

test('MoveDriver restarts with small waves after an abort or a change of driver (slow)', () => {
  const drivers = new Drivers(
    afterTransition(clusterOf(3, Limits.partitions), (before) => changeMembers(before, [joinOf(3)])),
  )
  drivers.tickToWave(2)
  drivers.silent.add(idOf(3))
  while (drivers.topology.wave !== 0) drivers.tick(1000)
  drivers.silent.clear()
  drivers.tickToWave(3)
  assert.deepEqual(drivers.waves, [64, 256, 64])
  drivers.silent.add(drivers.topology.voters[0]!)
  drivers.tickToWave(5)
  assert.deepEqual(drivers.waves.slice(3), [64, 256], 'A new driver does not know the duration of the previous wave')
  drivers.silent.clear()
  drivers.tickToWave(6)
  assert.deepEqual(drivers.waves.slice(5), [64])
})

/** Five nodes with one replica per key, and a sixth node that joins. */
function joining(): Topology {
  const five = withFactor(clusterOf(5, 64), 1)
  return afterTransition(five, (before) => changeMembers(before, [joinOf(5)]))
}

test('MoveDriver skips partitions that need a down node, and reports that node', () => {
  const drivers = new Drivers(joining())
  const dead = idOf(1)
  const isBlocked = ({ old, new: added }: Topology['partitions'][number]): boolean =>
    old[0] !== added[0] && (old[0] === dead || added[0] === dead)
  const blocked = drivers.topology.partitions.filter(isBlocked).length
  assert.ok(blocked > 0 && blocked < movesLeft(drivers.topology))
  drivers.silent.add(dead)
  drivers.settle()
  assert.equal(stageOfMoves(drivers.topology), 'stable')
  assert.equal(movesLeft(drivers.topology), blocked)
  assert.ok(drivers.topology.partitions.every((partition) => isSettled(partition) || isBlocked(partition)))
  assert.deepEqual(drivers.waits, [dead])
  drivers.silent.clear()
  drivers.settle()
  assert.ok(isAtRest(drivers.topology))
})

test('MoveDriver aborts a wave blocked by a dead node, or finishes it after a forced removal', () => {
  for (const stage of ['writeBothReadOld', 'streaming', 'writeBothReadNew', 'cleanUp']) {
    const drivers = new Drivers(joining())
    const dead = idOf(1)
    // The node dies before it adopts this stage.
    drivers.isThere = (nodeId) => nodeId !== dead || stageOfMoves(drivers.topology) !== stage
    while (stageOfMoves(drivers.topology) !== stage) drivers.tick()
    const { wave } = drivers.topology
    drivers.silent.add(dead)
    for (let seconds = 0; seconds < 65; seconds++) drivers.tick(1000)
    drivers.settle()
    // In writeBothReadNew the wave must wait: some nodes may still read replicas that the next
    // step no longer writes.
    assert.equal(drivers.topology.wave, stage === 'writeBothReadNew' ? wave : 0, stage)
    // All partitions move in one wave. Its last stage no longer needs the dead node.
    assert.deepEqual(drivers.waits, stage === 'cleanUp' ? [] : [dead], stage)
    drivers.topology = afterTransition(drivers.topology, (before) => forceRemove(before, dead))
    drivers.settle()
    assert.ok(isAtRest(drivers.topology), stage)
  }
})
