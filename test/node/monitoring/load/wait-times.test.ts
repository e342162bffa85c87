import assert from 'node:assert/strict'
import { test } from 'node:test'
import { newLeader, ReplicaWaits } from '../../../../src/cluster/replica-waits.ts'
import type { UsageState } from '../../../../src/node/monitoring/load/thread-usage.ts'
import { causeOf, waitTimesOf } from '../../../../src/node/monitoring/load/wait-times.ts'
import { DiskTimeline } from '../../../../src/os/disk/disk-timeline.ts'

type Situation = {
  readonly queueMs?: number
  readonly disk?: readonly [number, number]
  /** A node, the times of its first and its last tick, and the partition. */
  readonly waits?: readonly (readonly [string, number, number, number?])[]
  readonly hasManyKeys?: boolean
  readonly state?: UsageState
}

/** Explains a request of node a for partition 7, from 1000 to 1400. */
function explain({ queueMs = 0, disk = [0, 0], waits = [], hasManyKeys, state }: Situation): string {
  const [timeline, replicas] = [new DiskTimeline(), new ReplicaWaits()]
  timeline.mark(...disk)
  for (const [node, fromMs, toMs, partition = 7] of waits)
    for (let nowMs = fromMs + 25; nowMs <= toMs; nowMs += 25)
      replicas.record({ bucketId: 1, partition }, node, nowMs - 25, nowMs)
  const request = { bucketId: 1, partition: hasManyKeys ? undefined : 7, endedMs: 1400, durationMs: 400, queueMs }
  const times = waitTimesOf(request, 'a', timeline, replicas, {
    periods: (wanted) => (wanted === state ? [[0, 2000]] : []),
  })
  const { waitsMs } = times
  assert.equal(
    Object.values(waitsMs).reduce((sum, ms) => sum + ms),
    request.durationMs,
  )
  return `${causeOf(times)} ${[waitsMs.queue, waitsMs.disk, waitsMs.replica, waitsMs.other].join('+')} ${times.replica ?? '-'}`
}

test('Wait times: each cause gets the time that was measured for it', () => {
  assert.equal(explain({ queueMs: 300, disk: [1000, 1350] }), 'queue 300+50+0+50 -')
  assert.equal(explain({ disk: [900, 1300], waits: [['a', 1000, 1400]] }), 'disk 100+300+0+0 -')
  assert.equal(explain({ waits: [['a', 1000, 1400]] }), 'queue 400+0+0+0 -')
  assert.equal(
    explain({
      disk: [1000, 1400],
      waits: [
        ['b', 1000, 1050],
        ['c', 1000, 1350],
      ],
    }),
    'replica 0+38+362+0 c',
  )
})

test('Wait times: what happened at other times or to other partitions explains nothing', () => {
  assert.equal(
    explain({
      disk: [500, 1000],
      waits: [
        ['b', 500, 950],
        ['c', 1000, 1400, 8],
      ],
    }),
    'other 0+0+0+400 -',
  )
  assert.equal(explain({ disk: [1000 + 81_920, 1400 + 81_920] }), 'other 0+0+0+400 -')
})

test('Wait times: the waits of a batch for several partitions count once', () => {
  assert.equal(
    explain({
      hasManyKeys: true,
      waits: [
        ['b', 1000, 1200, 1],
        ['b', 1100, 1300, 2],
      ],
    }),
    'replica 0+0+312+88 b',
  )
})

test('Wait times: a tick that is late does not blame the replica for all that time', () => {
  const replicas = new ReplicaWaits()
  replicas.record({ bucketId: 1, partition: 7 }, 'b', 1000, 1400)
  assert.ok(replicas.during({ bucketId: 1 }, 1000, 1400).get('b')! < 60)
})

test('Wait times: a lack of cores, a busy thread and a pause are named', () => {
  assert.equal(explain({ state: 'starved', disk: [1000, 1400], waits: [['b', 1000, 1200]] }), 'cpu 0+0+0+0 b')
  assert.equal(explain({ state: 'busy' }), 'queue 400+0+0+0 -')
  assert.equal(explain({ state: 'paused', disk: [1000, 1400] }), 'pause 0+0+0+0 -')
})

test('Wait times: the waits for an old leader, a change of leader and the new one explain the whole time', () => {
  assert.equal(
    explain({
      waits: [
        ['b', 1000, 1100],
        [newLeader, 1100, 1325],
        ['c', 1325, 1400],
      ],
    }),
    'leader 0+0+151+0 b',
  )
})
