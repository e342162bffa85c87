/**
 * Shows what each kind of request does while replicas are away. The replicas that are up respond at
 * once, and the others never.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { SunwiseError } from '../../src/base/errors.ts'
import { QuorumList } from '../../src/cluster/coordinator/quorum-list.ts'
import type { Replica } from '../../src/cluster/replica/replica.ts'
import { Limits } from '../../src/config.ts'
import { emptyRecord } from '../../src/engine/storage/portable-record.ts'
import type { QuorumLevel, Receipt } from '../../src/model/requests.ts'
import { toBytes } from '../support/bytes.ts'
import { ack, CoordinatorFixture, failure, resultOf } from './coordinator-fixture.ts'

/**
 * `suspect`: it does not respond, but may in a moment. `dead`: gossip says so, but it has not been
 * silent long enough to be `gone`. `resyncing`: it is up, and refuses reads. `full`: it refuses
 * records.
 */
type State = 'up' | 'suspect' | 'dead' | 'gone' | 'resyncing' | 'full'

/** `replication` is a write whose replicas change their state just after a has assigned the dot. */
const requests = ['read', 'write', 'replication', 'list', 'strong write'] as const
type Request = (typeof requests)[number]

type Decision = 'succeeds' | 'degrades' | 'fails at once' | 'waits briefly' | 'waits until its deadline'

type Situation = {
  readonly level: QuorumLevel
  /** The states of the nodes a, b, c and so on. */
  readonly states: readonly State[]
  readonly groups?: readonly string[]
  readonly timeoutMs?: number
}

class Cluster extends CoordinatorFixture {
  decision: 'succeeds' | 'degrades' | 'fails' | undefined
  readonly #states: readonly State[]
  readonly #page = { entries: new Uint8Array(0), covered: 1, end: undefined, isDurable: true }
  readonly #lists = new QuorumList({
    ...this.options,
    clusterKey: new Uint8Array(16),
    replicas: {
      of: (node) => {
        const page: Replica['page'] = (_request, _call, done) =>
          this.#stateOf(node) === 'resyncing' ? done(failure('RESYNCING'), undefined) : done(undefined, this.#page)
        return { page } as Replica
      },
    },
  })

  constructor({ states, groups = ['abc'] }: Situation) {
    super('elsewhere')
    this.#states = states
    this.groups = groups.map((group) => [...group])
    this.fallbacks = []
  }

  #stateOf(node: string): State {
    return this.#states['abcdef'.indexOf(node)]!
  }

  #applyStates(): void {
    const byState = { suspect: this.suspects, dead: this.dead, gone: this.down }
    for (const node of this.groups.flat()) byState[this.#stateOf(node) as 'gone']?.add(node)
  }

  readonly #done = (_error: unknown, response: { receipt?: Receipt | undefined } | undefined): void => {
    this.decision = response === undefined ? 'fails' : response.receipt!.degraded ? 'degrades' : 'succeeds'
  }

  start(request: Request, { level, timeoutMs }: Situation): void {
    const { router, key } = this
    if (request === 'strong write') this.bucket = { ...this.bucket, consistency: 'strong' }
    if (request !== 'replication') this.#applyStates()
    if (request === 'read') router.get(this.bucket, key, { r: level, timeoutMs }, this.#done)
    else if (request === 'list') {
      const options = { prefix: toBytes('{tag}'), limit: 1, values: false, r: level, timeoutMs }
      this.#lists.list(this.bucket, options, this.#done)
    } else router.mutate(this.bucket, { op: 'put', key, options: { w: level, timeoutMs } }, this.#done)
    if (request === 'replication') {
      this.#applyStates()
      this.assignDot('a')
    }
    this.#respond()
  }

  override tick(): void {
    super.tick()
    this.#lists.tick()
    this.#respond()
  }

  #respond(): void {
    const { reads, writes, merges } = this
    const full = (node: string): SunwiseError | undefined =>
      this.#stateOf(node) === 'full' ? failure('DISK_FULL') : undefined
    // A leader has the strong write. What it makes of it is another decision.
    if (this.bucket.consistency === 'strong' && writes.nodes.length > 0) this.decision = 'succeeds'
    for (let node = reads.nodes[0]; node !== undefined; node = reads.nodes[0])
      reads.respond(node, this.#stateOf(node) === 'resyncing' ? failure('RESYNCING') : resultOf(0, emptyRecord))
    if (this.decision === undefined && writes.nodes.length > 0) this.assignDot(writes.nodes[0]!)
    for (const node of merges.nodes) merges.respond(node, full(node) ?? ack)
  }
}

function decisionOf(request: Request, situation: Situation): Decision {
  const { timeoutMs = Limits.timeoutMsDefault } = situation
  const cluster = new Cluster(situation)
  cluster.start(request, situation)
  let waitedMs = 0
  for (; cluster.decision === undefined; waitedMs += 10) {
    assert.ok(waitedMs <= timeoutMs, `The ${request} must end by its deadline`)
    cluster.pass(10)
  }
  if (cluster.decision !== 'fails') return cluster.decision
  return waitedMs === 0 ? 'fails at once' : waitedMs < 0.75 * timeoutMs ? 'waits briefly' : 'waits until its deadline'
}

/** The situation, what requests do in it, and those that do something else. */
const rows: Record<string, [Situation, Decision, Partial<Record<Request, Decision>>?]> = {
  'a majority is up': [{ level: 'quorum', states: ['up', 'up', 'suspect'] }, 'succeeds'],
  'a majority is gone': [{ level: 'quorum', states: ['up', 'gone', 'gone'] }, 'fails at once'],
  'a majority is dead': [{ level: 'quorum', states: ['up', 'dead', 'dead'] }, 'fails at once'],
  // A request waits for suspects only before its first step.
  'the majority needs a suspect': [
    { level: 'quorum', states: ['up', 'suspect', 'gone'] },
    'waits briefly',
    { replication: 'fails at once' },
  ],
  'the majority needs a suspect, and the deadline is near': [
    { level: 'quorum', states: ['up', 'suspect', 'gone'], timeoutMs: 800 },
    'waits until its deadline',
    { replication: 'fails at once' },
  ],
  'a suspect would not complete the majority': [
    { level: 'quorum', states: ['up', 'suspect', 'gone', 'gone', 'gone'], groups: ['abcde'] },
    'fails at once',
  ],
  // Only the old replicas serve reads.
  'in a move, the old replicas need a suspect, and the new ones are gone': [
    { level: 'quorum', states: ['up', 'suspect', 'gone', 'gone', 'gone'], groups: ['abc', 'ade'] },
    'fails at once',
    { read: 'waits briefly', list: 'waits briefly' },
  ],
  'prefer-quorum, and a majority is up': [{ level: 'prefer-quorum', states: ['up', 'up', 'gone'] }, 'succeeds'],
  // A strong bucket never degrades.
  'prefer-quorum, and a majority is gone': [
    { level: 'prefer-quorum', states: ['up', 'gone', 'gone'] },
    'degrades',
    { 'strong write': 'fails at once' },
  ],
  'prefer-quorum, and a replica is silent but not gone': [
    { level: 'prefer-quorum', states: ['up', 'dead', 'gone'] },
    'waits until its deadline',
    { 'strong write': 'fails at once' },
  ],
  'prefer-quorum, and one of the majority resyncs': [
    { level: 'prefer-quorum', states: ['up', 'resyncing', 'gone'] },
    'succeeds',
    { read: 'degrades', list: 'degrades' },
  ],
  // A list decides anew only when it repeats its round.
  'prefer-quorum, and the last replica resyncs': [
    { level: 'prefer-quorum', states: ['resyncing', 'gone', 'gone'] },
    'degrades',
    { read: 'fails at once', list: 'waits briefly', 'strong write': 'fails at once' },
  ],
  'prefer-quorum, and two of the last three of five resync': [
    { level: 'prefer-quorum', states: ['up', 'resyncing', 'resyncing', 'gone', 'gone'], groups: ['abcde'] },
    'succeeds',
    { read: 'degrades', list: 'degrades' },
  ],
  'prefer-quorum, and one of the majority is full': [
    { level: 'prefer-quorum', states: ['up', 'full', 'gone'] },
    'succeeds',
    { write: 'fails at once', replication: 'fails at once' },
  ],
}

for (const [name, [situation, usual, exceptions]] of Object.entries(rows)) {
  test(`Quorum decisions: ${name}`, () => {
    const decisions = Object.fromEntries(requests.map((request) => [request, decisionOf(request, situation)]))
    assert.deepEqual(decisions, { ...Object.fromEntries(requests.map((request) => [request, usual])), ...exceptions })
  })
}
