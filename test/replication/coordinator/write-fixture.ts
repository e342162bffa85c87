/** The surroundings of a coordinator's write path. Calls are recorded, and tests respond to them. */
import assert from 'node:assert/strict'
import { ByteBudget } from '../../../src/base/byte-budget.ts'
import { type ErrorCode, type Outcome, SunwiseError } from '../../../src/base/errors.ts'
import type { WriteTarget } from '../../../src/replication/coordinator/write-group.ts'
import type {
  HintSink,
  MergeRequest,
  MergeResponse,
  Replica,
  ReplicaWriteRequest,
  ReplicaWriteResponse,
} from '../../../src/replication/replica/replica.ts'
import { mergeEach } from '../../../src/replication/replica/replica.ts'
import type { Routing } from '../../../src/replication/replica/routing.ts'
import type { Callback } from '../../../src/replication/requests.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { bucketOf } from '../../support/bucket.ts'

type Asked<Request, Response> = { readonly node: string; readonly request: Request; readonly done: Callback<Response> }

export const failure = (code: ErrorCode, outcome: Outcome = 'none'): SunwiseError =>
  new SunwiseError(code, 'Failed', { outcome })

/** Calls to replicas that have no response yet. */
class Calls<Request, Response> {
  readonly waiting: Asked<Request, Response>[] = []

  get nodes(): string[] {
    return this.waiting.map(({ node }) => node)
  }

  take(node: string): Asked<Request, Response> {
    assert.ok(this.nodes.includes(node), `${node} was asked`)
    return this.waiting.splice(this.nodes.indexOf(node), 1)[0]!
  }

  respond(node: string, response: Response | SunwiseError): void {
    const { done } = this.take(node)
    if (response instanceof SunwiseError) done(response, undefined)
    else done(undefined, response)
  }
}

export class WriteFixture {
  readonly self: string
  readonly clock = new SimClock()
  readonly budget = new ByteBudget(10_000)
  readonly writes = new Calls<ReplicaWriteRequest, ReplicaWriteResponse>()
  readonly merges = new Calls<MergeRequest, MergeResponse>()
  /** The number of keys in each call of `mergeGroup`. */
  readonly groupSizes: number[] = []
  /** The replicas of every key. Two groups mean that it moves. */
  groups = [['a', 'b', 'c']]
  /** Partitions that have other replicas. */
  readonly writersByPartition = new Map<number, string[][]>()
  epoch = 1
  readonly down = new Set<string>()
  readonly suspects = new Set<string>()
  readonly hinted: string[] = []

  constructor(self = 'a') {
    this.self = self
  }

  readonly hints: HintSink = {
    missed: (node) => this.hinted.push(`key for ${node}`),
    missedHere: (node) => this.hinted.push(`exchange with ${node}`),
    keep: (node) => this.hinted.push(`set for ${node}`),
  }

  readonly replicas = {
    of: (node: string): Replica => ({
      write: (request, _call, done) => this.writes.waiting.push({ node, request, done }),
      merge: (request, _call, done) => this.merges.waiting.push({ node, request, done }),
      mergeGroup: ({ entries, ...common }, _call, done) => {
        this.groupSizes.push(entries.length)
        mergeEach(
          entries,
          (entry, merged) => this.merges.waiting.push({ node, request: { ...common, ...entry }, done: merged }),
          (results) => done(undefined, results),
        )
      },
      read: () => assert.fail('No read is expected'),
      attest: () => assert.fail('No attestation is expected'),
      page: () => assert.fail('No list is expected'),
      compare: () => assert.fail('No comparison is expected'),
    }),
  }

  readonly routing = (): Routing => ({
    epoch: this.epoch,
    readersOf: () => this.groups[0]!,
    writersOf: (partition) => this.writersByPartition.get(partition) ?? this.groups,
    fallbacksOf: () => ['f', 'g'],
    isSuspect: (node) => this.suspects.has(node),
    isStalled: () => false,
    isAlive: (node) => !this.down.has(node) && !this.suspects.has(node),
    changedAt: () => 1,
    epochsAt: () => ({ epoch: this.epoch, minEpoch: 0 }),
    accepts: () => true,
    holds: () => true,
  })

  readonly refusal = (bytes: number): SunwiseError | undefined =>
    this.budget.admits(bytes) ? undefined : failure('OVERLOADED')

  /** Returns the target of a quorum write that may take 5 s. */
  target(changes: Partial<WriteTarget> = {}): WriteTarget {
    const [bucket, key, deadlineMs] = [
      bucketOf({ replicationFactor: 3 }),
      Buffer.from('key'),
      this.clock.monotonicMs() + 5000,
    ]
    return { bucket, key, level: 'quorum', sloppy: false, durability: 'sync', deadlineMs, ...changes }
  }

  /** Advances the clock in steps of 10 ms, with a tick after each. */
  pass(durationMs: number, ...parts: readonly { tick(): void }[]): void {
    for (let passedMs = 0; passedMs < durationMs; passedMs += 10) {
      this.clock.advance(10)
      for (const part of parts) part.tick()
    }
  }

  assertReleased(): void {
    assert.deepEqual([this.budget.requests, this.budget.bytes], [0, 0], 'The budget is released')
  }
}
