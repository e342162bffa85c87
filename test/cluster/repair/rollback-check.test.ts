import assert from 'node:assert/strict'
import { test } from 'node:test'
import { PauseMonitor } from '../../../src/base/pause-monitor.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { HintedCounters } from '../../../src/cluster/repair/hinted-counters.ts'
import { peerProgressCodec } from '../../../src/cluster/repair/peer-progress.ts'
import { RollbackCheck, type RollbackVerdict } from '../../../src/cluster/repair/rollback-check.ts'
import { rollbackCodec } from '../../../src/cluster/repair/rollback-messages.ts'
import { runHistoryMax, runsCodec } from '../../../src/cluster/repair/run-history.ts'
import { PeerCalls } from '../../../src/cluster/replica/peer-calls.ts'
import { Limits } from '../../../src/config.ts'
import { SimCatalog } from '../../sim/sim-catalog.ts'
import { SimClock } from '../../sim/sim-clock.ts'

const actor = { low: 7, high: 9 }
const partition = 3
const [a, b, c, d] = ['a', 'b', 'c', 'd'].map((digit) => digit.repeat(16)) as [string, string, string, string]

/** What a node has on its disk: the counter of the actor above, its log position and its catalog. */
type Files = { counter: number; position: number; readonly catalog: SimCatalog }

const filesWith = (counter: number): Files => ({ counter, position: 100, catalog: new SimCatalog() })

function copyOf(files: Files): Files {
  const catalog = new SimCatalog()
  catalog.restore(files.catalog.snapshot())
  return { ...files, catalog }
}

/** Nodes that receive each other's messages at once, except for silent nodes. */
class Members {
  readonly clock = new SimClock({ monotonicMs: 1000 })
  readonly pauses = new PauseMonitor(this.clock)
  readonly checks = new Map<string, RollbackCheck>()
  readonly silent = new Set<string>()
  readonly lacking = new Set<string>()
  /** The verdicts of node `a`, in all its runs. */
  readonly verdicts: RollbackVerdict[] = []
  isLossStored = true
  readonly #random = new SeededRandom('members')
  readonly #names: readonly string[]

  constructor(...names: readonly string[]) {
    this.#names = names
  }

  start(self: string, files: Files, isNew = false, isActorNew = false): RollbackCheck {
    const note = (verdict: RollbackVerdict): void => {
      if (self === a) this.verdicts.push(verdict)
    }
    const check = new RollbackCheck({
      self,
      actor,
      isNew,
      isActorNew,
      positionOffset: 0,
      catalog: files.catalog,
      clock: this.clock,
      pauses: this.pauses,
      random: this.#random,
      calls: new PeerCalls({ clock: this.clock, random: this.#random, send: () => false }),
      localShards: {
        recoveredPosition: files.position,
        syncedPosition: files.position,
        countersOf: (_actor, _timeoutMs, done) => {
          const counters = new Array<number>(Limits.partitions).fill(0)
          counters[partition] = files.counter
          done(undefined, counters)
        },
      },
      hints: () => ({ hinted: new HintedCounters(), isLoading: false }),
      isUrgent: () => false,
      lacksData: () => this.lacking.has(self),
      send: (to, bytes) => {
        if (!this.silent.has(self) && !this.silent.has(to)) this.checks.get(to)?.receive(self, bytes)
      },
      concluded: note,
      rolledBack: (stored) => {
        note('old')
        if (this.isLossStored) stored()
      },
    })
    this.checks.set(self, check)
    check.adopt(this.#names.filter((name) => name !== self))
    return check
  }

  /** Lets node `a` write to its log, and send a data message to `b`. */
  acknowledge(files: Files): void {
    files.position++
    this.checks.get(b)!.peers.recordPosition(a, this.checks.get(a)!.run, files.position)
  }

  pass(ms: number): void {
    for (let passed = 0; passed < ms; passed += 50) {
      this.clock.advance(50)
      this.pauses.tick()
      for (const check of this.checks.values()) check.tick()
    }
  }
}

test('RollbackCheck: a node keeps its actor once all members have responded and none knows a later write', () => {
  const members = new Members(a, b, c)
  members.start(b, filesWith(5))
  members.start(a, filesWith(5))
  members.pass(500)
  assert.deepEqual(members.verdicts, [])
  members.start(c, filesWith(4))
  members.pass(200)
  assert.deepEqual(members.verdicts, ['current'])
})

test('RollbackCheck: the files are old if a member knows a later write', () => {
  const members = new Members(a, b, c)
  members.start(b, filesWith(5))
  members.start(c, filesWith(6))
  members.start(a, filesWith(5))
  members.pass(3000)
  assert.deepEqual(members.verdicts, ['old'])
})

test('RollbackCheck: a node that is killed while it stores a generation does not take its files for old', () => {
  const members = new Members(a, b)
  const files = { ...filesWith(5), catalog: new SimCatalog({ completions: 'queued' }) }
  members.start(b, filesWith(5))
  members.start(a, files)
  members.pass(1500)
  members.start(a, copyOf(files))
  members.pass(200)
  assert.deepEqual(members.verdicts, ['unknown', 'current'])
})

test('RollbackCheck: a node does not wait for silent members, and still learns from them later', () => {
  for (const [counter, verdict] of [
    [5, 'current'],
    [6, 'old'],
  ] as const) {
    const members = new Members(a, b, c)
    members.start(b, filesWith(5))
    members.start(c, filesWith(counter))
    members.silent.add(c)
    members.start(a, filesWith(5))
    members.pass(900)
    assert.deepEqual(members.verdicts, [])
    members.pass(200)
    assert.deepEqual(members.verdicts, ['unknown'])
    members.silent.clear()
    members.pass(1100)
    assert.deepEqual(members.verdicts, ['unknown', verdict])
  }
})

test('RollbackCheck: a node that stalls at its start still waits for the members', () => {
  const members = new Members(a, b)
  members.start(a, filesWith(5))
  members.clock.advance(5000)
  members.pass(200)
  members.start(b, filesWith(6))
  members.pass(200)
  assert.deepEqual(members.verdicts, ['old'])
})

test('RollbackCheck: a node still knows its own counters after its shards forgot those of the replaced actor', () => {
  const members = new Members(a, b)
  members.start(b, filesWith(5))
  members.silent.add(b)
  const files = filesWith(5)
  members.start(a, files)
  members.pass(2000)
  assert.deepEqual(members.verdicts, ['unknown'])
  files.counter = 0
  members.silent.clear()
  members.pass(1100)
  assert.deepEqual(members.verdicts, ['unknown', 'current'])
})

test('RollbackCheck: a member that lacks data does not report the writes of other nodes', () => {
  const members = new Members(a, b)
  members.start(b, filesWith(0))
  members.lacking.add(b)
  members.start(a, filesWith(5))
  members.pass(2000)
  assert.deepEqual(members.verdicts, ['unknown'])
  members.lacking.clear()
  members.pass(1100)
  assert.deepEqual(members.verdicts, ['unknown', 'current'])
})

/** Returns two running nodes, and a snapshot of the first. */
function withSnapshot(): { readonly members: Members; readonly files: Files; readonly snapshot: Files } {
  const members = new Members(a, b)
  const files = filesWith(5)
  members.start(b, filesWith(5))
  members.start(a, files)
  members.pass(200)
  members.acknowledge(files)
  return { members, files, snapshot: copyOf(files) }
}

const laterStates: Readonly<Record<string, (members: Members, files: Files) => void>> = {
  'log position': (members, files) => members.acknowledge(files),
  vote: (members) => members.checks.get(a)!.advance(() => {}),
  run: (members, files) => members.start(a, files),
}

for (const [name, goOn] of Object.entries(laterStates)) {
  test(`RollbackCheck: the files are old if a member has seen a later ${name}, but only once`, () => {
    const { members, files, snapshot } = withSnapshot()
    goOn(members, files)
    members.pass(200)
    members.verdicts.length = 0
    for (let start = 0; start < 2; start++) {
      members.start(a, snapshot)
      members.pass(200)
    }
    assert.deepEqual(members.verdicts, ['old', 'current'])
  })
}

test('RollbackCheck: a member keeps its evidence until the node has stored its loss', () => {
  const { members, files, snapshot } = withSnapshot()
  members.acknowledge(files)
  members.isLossStored = false
  for (let start = 0; start < 2; start++) {
    members.start(a, snapshot)
    members.pass(2000)
  }
  assert.deepEqual(members.verdicts, ['current', 'old', 'old'])
})

test('RollbackCheck: a run that has left the history proves nothing', () => {
  const { members, files } = withSnapshot()
  members.silent.add(b)
  for (let start = 0; start <= runHistoryMax; start++) {
    members.start(a, files)
    members.pass(50)
  }
  members.silent.clear()
  members.pass(200)
  assert.deepEqual(members.verdicts, ['current', 'current'])
})

test('RollbackCheck: a member that joined after the snapshot shows the rollback', () => {
  const { members, files, snapshot } = withSnapshot()
  members.acknowledge(files)
  members.silent.add(b)
  const check = members.start(a, snapshot)
  check.adopt([])
  members.pass(200)
  members.silent.clear()
  check.adopt([b])
  assert.deepEqual(members.verdicts, ['current', 'current', 'old'])
})

test('RollbackCheck: the catalog has the runs of the node and its peers, and a malformed row is CATALOG_CORRUPT', () => {
  const { members, files } = withSnapshot()
  const runOf = (name: string): number => members.checks.get(name)!.run
  const first = runOf(a)
  members.start(a, files)
  members.pass(500)
  assert.deepEqual(runsCodec.decode(files.catalog.get('runs')!), [
    { run: first, generation: 1, position: 101 },
    { run: runOf(a), generation: 2, position: 0 },
  ])
  assert.deepEqual(peerProgressCodec.decode(files.catalog.get('progress')!), [
    [b, { run: runOf(b), generation: 1, position: 0 }],
  ])
  for (const key of ['runs', 'progress']) {
    const damaged = copyOf(files)
    damaged.catalog.commit([{ op: 'put', key, value: files.catalog.get(key)!.subarray(0, -1) }], () => {})
    assert.throws(() => members.start(a, damaged), { code: 'CATALOG_CORRUPT' })
  }
})

test('RollbackCheck: a node can rely on its votes once a majority of the voters has responded', () => {
  const members = new Members(a, b, c)
  members.silent.add(b).add(c)
  members.start(b, filesWith(5))
  members.start(c, filesWith(5))
  const check = members.start(a, filesWith(5))
  members.pass(2000)
  assert.ok(check.remembersVotes([a]))
  assert.ok(!check.remembersVotes([a, b, c]))
  members.silent.delete(b)
  members.pass(1100)
  assert.ok(check.remembersVotes([a, b, c]))
  assert.ok(!check.remembersVotes([a, b, c, d]))
})

test('RollbackCheck: a node with an empty disk is current, and the members record its new run', () => {
  const { members } = withSnapshot()
  const check = members.start(a, filesWith(0), true)
  members.pass(200)
  assert.ok(check.remembersVotes([a, b]))
  assert.deepEqual(members.verdicts, ['current'])
  assert.equal(members.checks.get(b)!.peers.of(a).run, check.run)
})

test('RollbackCheck: writes of a new actor do not make the files look old to a late member', () => {
  const members = new Members(a, b)
  const files = filesWith(0)
  members.start(a, files, false, true)
  members.pass(2000)
  files.counter = 3
  members.start(b, filesWith(3))
  members.pass(2000)
  assert.deepEqual(members.verdicts, ['unknown', 'current'])
})

test('A peer cannot report a generation so high that the next one could not be stored', () => {
  const decoded = (generation: number): unknown =>
    rollbackCodec.decode(rollbackCodec.encode({ type: 'seen', run: 1, progress: { run: 1, generation, position: 0 } }))
  assert.notEqual(decoded(2 ** 32), undefined)
  assert.equal(decoded(Number.MAX_SAFE_INTEGER), undefined)
})
