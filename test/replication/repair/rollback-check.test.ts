import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { Limits } from '../../../src/config.ts'
import { HintedCounters } from '../../../src/replication/repair/hinted-counters.ts'
import {
  decodeRollbackMessage,
  encodeRollbackMessage,
  RollbackCheck,
  type RollbackMessage,
  type RollbackVerdict,
} from '../../../src/replication/repair/rollback-check.ts'
import { PeerCalls } from '../../../src/replication/replica/peer-calls.ts'
import { SimClock } from '../../sim/sim-clock.ts'

const actor = { low: 7, high: 9 }
const partition = 3

/** What a node has on its disk: the counter of the actor above, and its mark. */
type Files = { counter: number; mark: number; isDiskStuck?: boolean }

/** Nodes that receive each other's messages at once, except for silent nodes. */
class Members {
  readonly clock = new SimClock({ monotonicMs: 1000 })
  readonly checks = new Map<string, RollbackCheck>()
  readonly silent = new Set<string>()
  readonly lacking = new Set<string>()
  readonly verdicts: RollbackVerdict[] = []
  readonly #names: readonly string[]

  constructor(...names: readonly string[]) {
    this.#names = names
  }

  start(self: string, files: Files, isNew = false, isActorNew = false): RollbackCheck {
    const check = new RollbackCheck({
      self,
      actor,
      mark: files.mark,
      isNew,
      isActorNew,
      clock: this.clock,
      calls: new PeerCalls({ clock: this.clock, random: new SeededRandom(self), send: () => false }),
      localShards: {
        countersOf: (_actor, _timeoutMs, done) => {
          const counters = new Array<number>(Limits.partitions).fill(0)
          counters[partition] = files.counter
          done(undefined, counters)
        },
      },
      hints: { hinted: new HintedCounters(), isLoading: false },
      lacksData: () => this.lacking.has(self),
      storeMark: (mark, done) => {
        if (files.isDiskStuck === true) return
        files.mark = mark
        done(undefined)
      },
      send: (to, bytes) => {
        if (!this.silent.has(self) && !this.silent.has(to)) this.checks.get(to)?.receive(self, bytes)
      },
      concluded: (verdict) => {
        if (self === 'a') this.verdicts.push(verdict)
      },
    })
    this.checks.set(self, check)
    check.adopt(this.#names.filter((name) => name !== self))
    return check
  }

  pass(ms: number): void {
    for (let passed = 0; passed < ms; passed += 50) {
      this.clock.advance(50)
      for (const check of this.checks.values()) check.tick()
    }
  }
}

test('RollbackCheck: a node keeps its actor once all members have answered and none knows a later write', () => {
  const members = new Members('a', 'b', 'c')
  members.start('b', { counter: 5, mark: 1 })
  members.start('a', { counter: 5, mark: 1 })
  members.pass(500)
  assert.deepEqual(members.verdicts, [])
  members.start('c', { counter: 4, mark: 1 })
  members.pass(200)
  assert.deepEqual(members.verdicts, ['current'])
})

test('RollbackCheck: the files are old if a member knows a later write', () => {
  const members = new Members('a', 'b', 'c')
  members.start('b', { counter: 5, mark: 1 })
  members.start('c', { counter: 6, mark: 1 })
  members.start('a', { counter: 5, mark: 1 })
  members.pass(3000)
  assert.deepEqual(members.verdicts, ['old'])
})

test('RollbackCheck: a node that is killed while it stores a mark does not take its files for old', () => {
  const members = new Members('a', 'b')
  const files = { counter: 5, mark: 1, isDiskStuck: true }
  members.start('b', { counter: 5, mark: 1 })
  members.start('a', files)
  members.pass(200)
  // A restart makes the other node ask for the mark, which is not stored yet.
  members.start('b', { counter: 5, mark: 2 })
  members.pass(200)
  members.start('a', files)
  members.pass(200)
  assert.deepEqual(members.verdicts, ['current', 'current'])
})

test('RollbackCheck: a node does not wait for silent members, and still learns from them later', () => {
  for (const [counter, verdict] of [
    [5, 'current'],
    [6, 'old'],
  ] as const) {
    const members = new Members('a', 'b', 'c')
    members.start('b', { counter: 5, mark: 1 })
    members.start('c', { counter, mark: 1 })
    members.silent.add('c')
    members.start('a', { counter: 5, mark: 1 })
    members.pass(900)
    assert.deepEqual(members.verdicts, [])
    members.pass(200)
    assert.deepEqual(members.verdicts, ['unknown'])
    members.silent.clear()
    members.pass(1100)
    assert.deepEqual(members.verdicts, ['unknown', verdict])
  }
})

test('RollbackCheck: a node still knows its own counters after its shards forgot those of the replaced actor', () => {
  const members = new Members('a', 'b')
  members.start('b', { counter: 5, mark: 1 })
  members.silent.add('b')
  const files = { counter: 5, mark: 1 }
  members.start('a', files)
  members.pass(2000)
  assert.deepEqual(members.verdicts, ['unknown'])
  files.counter = 0
  members.silent.clear()
  members.pass(1100)
  assert.deepEqual(members.verdicts, ['unknown', 'current'])
})

test('RollbackCheck: a member that lacks data does not report the writes of other nodes', () => {
  const members = new Members('a', 'b')
  members.start('b', { counter: 0, mark: 1 })
  members.lacking.add('b')
  members.start('a', { counter: 5, mark: 1 })
  members.pass(2000)
  assert.deepEqual(members.verdicts, ['unknown'])
  members.lacking.clear()
  members.pass(1100)
  assert.deepEqual(members.verdicts, ['unknown', 'current'])
})

test('RollbackCheck: the files are old if a member knows a later mark', () => {
  const members = new Members('a', 'b', 'c')
  members.start('b', { counter: 5, mark: 1 })
  members.start('c', { counter: 5, mark: 1 })
  const files = { counter: 5, mark: 4 }
  const check = members.start('a', files)
  members.pass(200)
  const snapshot = { ...files }
  check.raiseMark()
  assert.equal(files.mark, snapshot.mark + 1)
  // A member that restarted meanwhile has learned the mark again.
  members.start('b', { counter: 5, mark: 2 })
  members.pass(200)
  members.silent.add('c')
  members.start('a', snapshot)
  members.pass(100)
  assert.deepEqual(members.verdicts, ['current', 'old'])
  assert.ok(snapshot.mark > files.mark, 'It goes on above what it forgot')
})

test('RollbackCheck: a node can rely on its votes once a majority of the voters reported its mark', () => {
  const members = new Members('a', 'b', 'c')
  members.silent.add('b').add('c')
  members.start('b', { counter: 5, mark: 1 })
  members.start('c', { counter: 5, mark: 1 })
  const check = members.start('a', { counter: 5, mark: 1 })
  members.pass(2000)
  assert.ok(check.remembersVotes(['a']))
  assert.ok(!check.remembersVotes(['a', 'b', 'c']))
  members.silent.delete('b')
  members.pass(1100)
  assert.ok(check.remembersVotes(['a', 'b', 'c']))
  assert.ok(!check.remembersVotes(['a', 'b', 'c', 'd']))
})

test('RollbackCheck: a node with an empty disk is current and continues above its last mark', () => {
  const members = new Members('a', 'b')
  members.start('b', { counter: 5, mark: 1 })
  members.start('a', { counter: 5, mark: 8 })
  members.pass(200)
  const files = { counter: 0, mark: 0 }
  const check = members.start('a', files, true)
  assert.ok(check.remembersVotes(['a', 'b']))
  members.pass(200)
  assert.deepEqual(members.verdicts, ['current'])
  assert.ok(files.mark > 9)
})

test('RollbackCheck: messages have a fixed encoding, and other bytes are refused', () => {
  const messages: readonly (readonly [RollbackMessage, string])[] = [
    [{ type: 'ask', question: 1, actor }, '0101010000000700000009000000'],
    [{ type: 'tell', question: 2, counters: [[3, 4]] }, '01020200000003000400000000000000'],
    [{ type: 'mark', mark: 5, known: 6 }, '01030500000006000000'],
  ]
  for (const [message, hex] of messages) {
    const bytes = encodeRollbackMessage(message)
    assert.equal(Buffer.from(bytes).toString('hex'), hex)
    assert.deepEqual(decodeRollbackMessage(bytes), message)
    for (let length = 0; length < bytes.length; length++) {
      if (message.type === 'tell' && length === 6) continue
      assert.equal(decodeRollbackMessage(bytes.subarray(0, length)), undefined)
    }
    assert.equal(decodeRollbackMessage(Uint8Array.of(2, ...bytes.subarray(1))), undefined)
  }
})

test('RollbackCheck: writes of a new actor do not make the files look old to a late member', () => {
  const members = new Members('a', 'b')
  const files = { counter: 0, mark: 1 }
  members.start('a', files, false, true)
  members.pass(2000)
  files.counter = 3
  members.start('b', { counter: 3, mark: 1 })
  members.pass(2000)
  assert.deepEqual(members.verdicts, ['unknown', 'current'])
})
