/** A Redis listener in front of a map. A test can hold its writes back, and make its clock jump. */

import type { SunwiseError } from '../../../src/base/errors.ts'
import type { EpochMs, MonotonicMs } from '../../../src/base/ids.ts'
import { PauseMonitor } from '../../../src/base/pause-monitor.ts'
import { supportedVersions } from '../../../src/cluster/cluster-version.ts'
import { textOf } from '../../../src/model/redis/binary-text.ts'
import { runCommandSequence } from '../../../src/model/redis/command-sequence.ts'
import type {
  Callback,
  DataRequests,
  ReadResponse,
  ResolvedBucket,
  WriteResponse,
} from '../../../src/model/requests.ts'
import { bareMutation, type Content, MutationKinds } from '../../../src/model/versions/mutation.ts'
import { Admission } from '../../../src/server/admission.ts'
import { Caller } from '../../../src/server/auth/caller.ts'
import { ClientCounters, createCounterMemory } from '../../../src/server/client-counters.ts'
import type { Listener } from '../../../src/server/listener.ts'
import { createServer } from '../../../src/server/redis/start.ts'
import { Scheduler } from '../../../src/server/scheduler.ts'
import { type Services, serverLimitsOf } from '../../../src/server/services.ts'
import { strongBucket } from '../../support/engine/shard-fixture.ts'
import { RespClient } from '../../support/redis.ts'

export const budgetBytes = 8 * 1024 * 1024

export class RedisHarness implements AsyncDisposable {
  readonly contents = new Map<string, Content>()
  readonly router: Pick<DataRequests, 'get' | 'mutate' | 'runCommandSequence'>
  readonly listener: Listener
  readonly admission: Admission
  readonly counterMemory = createCounterMemory(['redis'], 1, 60_000)
  /** Requests to write that have arrived. */
  writes = 0
  /** While it is set, each write waits here until the test runs it. */
  held: ((error?: SunwiseError) => void)[] | undefined
  /** Added to the monotonic clock. To the listener, a jump looks like a pause. */
  offsetMs = 0
  /** Each read adds this to `offsetMs`. */
  readMs = 0
  /** Without a caller, clients count as not logged in. */
  readonly authenticator: { version: number; anonymous: Caller | undefined } = {
    version: 0,
    anonymous: Caller.anonymous,
  }
  readonly bucket: Omit<ResolvedBucket, 'nonAtomicMulti'> & { nonAtomicMulti: boolean } = {
    ...strongBucket,
    valueBytesMax: 1 << 20,
  }
  findBucket: (name: string) => RedisHarness['bucket'] = () => this.bucket
  readonly pauses: PauseMonitor
  port = 0

  static async start(): Promise<RedisHarness> {
    const harness = new RedisHarness()
    harness.port = (await harness.listener.listen({ host: '127.0.0.1', port: 0 })).port
    return harness
  }

  constructor() {
    this.router = {
      get: (_bucket, key, _options, done) => {
        const content = this.contents.get(textOf(key))
        this.offsetMs += this.readMs
        done(undefined, { values: content === undefined ? [] : [content] } as unknown as ReadResponse)
      },
      mutate: (_bucket, { op, key, value, options }, done) => {
        const mutation = { ...bareMutation(op, value!.slice()), contentType: options?.contentType ?? '' }
        const name = textOf(key)
        this.#write(done, () => {
          const content = MutationKinds[op].next(this.contents.get(name), mutation) as Content
          this.contents.set(name, content)
          return { value: content.value } as WriteResponse
        })
      },
      runCommandSequence: (_bucket, { value }, done) => {
        const copy = value.slice()
        this.#write(done, () => this.#run(copy))
      },
    }
    const clock = {
      monotonicMs: () => (performance.now() + this.offsetMs) as MonotonicMs,
      epochMs: () => Date.now() as EpochMs,
    }
    const limits = {
      ...serverLimitsOf({ memoryBytes: 2 ** 28, shards: 1, valueBytesMax: 1 << 20 }),
      connectionsMax: 1000,
      pendingBodyBytesMax: budgetBytes,
      pendingResponseBytesMax: budgetBytes,
    }
    this.admission = new Admission({ clock, limits, descriptorsMax: Number.POSITIVE_INFINITY })
    this.pauses = new PauseMonitor(clock)
    const services = {
      admission: this.admission,
      scheduler: new Scheduler(clock),
      pauses: this.pauses,
      router: this.router,
      buckets: { find: (name: string) => this.findBucket(name), redisBucket: 'strong' },
      clusterVersion: () => supportedVersions.newest,
      authenticator: this.authenticator,
      health: { readyProblems: () => [] },
      clock,
      counters: new ClientCounters(this.counterMemory, 'redis'),
      limits,
      descriptors: { isTooMany: () => false },
      broadcasts: { listen: () => {}, send: () => {} },
      thread: 0,
    }
    this.listener = createServer(services as unknown as Services) as Listener
  }

  #write<Response>(done: Callback<Response>, apply: () => Response): void {
    const run = (error?: SunwiseError): void => (error ? done(error, undefined) : done(undefined, apply()))
    this.writes++
    if (this.held === undefined) setImmediate(run)
    else this.held.push(run)
  }

  #run(commandSequence: Uint8Array): Uint8Array {
    const { changes, output } = runCommandSequence(commandSequence, Date.now(), (key) => this.contents.get(key))!
    for (const [key, content] of changes) {
      if (content === undefined) this.contents.delete(key)
      else this.contents.set(key, content)
    }
    return output
  }

  connect(): Promise<RespClient> {
    return RespClient.connect(this.port)
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.listener.drain(0)
  }
}
