/**
 * Wraps the router of a real node on a simulated disk, for tests of the front end. Each call
 * completes at once. The wrapper records calls, and can fail them or hold their responses back.
 */
import type { SunwiseError } from '../../../src/base/errors.ts'
import type { Callback, DataOperation, DataRequests, Receipt } from '../../../src/model/requests.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { ShardFixture } from '../../support/engine/shard-fixture.ts'

type ArgumentsOf<Name extends keyof DataRequests> = Parameters<DataRequests[Name]>

export class ControlledRouter implements DataRequests {
  readonly clock = new SimClock()
  readonly #segmentBytes: number
  #fixture: ShardFixture | undefined
  /** Number of write operations received, whether or not they succeeded. */
  writes = 0
  /** Number of calls of `list`. */
  lists = 0
  /** Replaces the receipts of gets, writes, batches and lists, which name only one replica here. */
  receipt: Receipt | undefined
  /** The options of the last call. */
  lastOptions: object | undefined
  /** The operations of the last batch. */
  lastOperations: readonly DataOperation[] = []
  /** The next call fails with this error, and does not reach the node. */
  nextError: SunwiseError | undefined
  /** While true, responses wait in `held`. */
  holding = false
  /** While false, the connection must order all writes, as it does those with a context in a cluster. */
  keepsWriteOrder = false
  readonly held: (() => void)[] = []

  /**
   * The node's memory follows the largest value. V8 frees shared memory late, and Linux refuses to
   * start a child of a process that has reserved more memory than the machine has.
   */
  constructor(valueBytesMax: number) {
    this.#segmentBytes = (valueBytesMax > 2 ** 20 ? 64 : 4) * 2 ** 20
  }

  /** The node starts at its first use, because many tests need none. */
  get fixture(): ShardFixture {
    const { clock } = this
    this.#fixture ??= new ShardFixture({
      disk: new SimDisk(),
      clock,
      segmentBytes: this.#segmentBytes,
      segments: 16,
      preallocate: false,
    }).open()
    return this.#fixture
  }

  get(...[bucket, key, options, done]: ArgumentsOf<'get'>): void {
    this.#run(options, done, (node, respond) => node.get(bucket, key, options, this.#replacingReceipt(respond)))
  }

  mutate(...[bucket, write, done]: ArgumentsOf<'mutate'>): void {
    this.writes++
    this.#run(write.options, done, (node, respond) => node.mutate(bucket, write, this.#replacingReceipt(respond)))
  }

  sharedKindOf(...args: ArgumentsOf<'sharedKindOf'>): string | undefined {
    return this.keepsWriteOrder ? this.fixture.router.sharedKindOf(...args) : undefined
  }

  batch(...[bucket, operations, options, done]: ArgumentsOf<'batch'>): void {
    this.lastOperations = operations
    this.writes += operations.filter(({ op }) => op !== 'get').length
    this.#run(options, done, (node, respond) =>
      node.batch(bucket, operations, options, (error, results) => {
        for (const result of results ?? []) if ('response' in result) this.#replaceReceipt(result.response)
        respond(error, results)
      }),
    )
  }

  transact(...[bucket, operations, options, done]: ArgumentsOf<'transact'>): void {
    this.writes += operations.filter(({ op }) => op !== 'get' && op !== 'check').length
    this.#run(options, done, (node, respond) => node.transact(bucket, operations, options, respond))
  }

  list(...[bucket, options, done]: ArgumentsOf<'list'>): void {
    this.lists++
    this.#run(options, done, (node, respond) => node.list(bucket, options, this.#replacingReceipt(respond)))
  }

  bulkLoad(): void {
    throw new Error('Only real nodes and the cluster simulator load tables')
  }

  runCommandSequence(): void {
    throw new Error('HTTP runs no command sequences')
  }

  #replacingReceipt<Response extends object>(respond: Callback<Response>): Callback<Response> {
    return (error, response) => {
      if (response !== undefined) this.#replaceReceipt(response)
      respond(error, response)
    }
  }

  #replaceReceipt(response: object): void {
    if (this.receipt !== undefined) Object.defineProperty(response, 'receipt', { value: this.receipt })
  }

  #run<Response>(
    options: object | undefined,
    done: Callback<Response>,
    call: (node: DataRequests, respond: Callback<Response>) => void,
  ): void {
    const { nextError, fixture } = this
    this.lastOptions = options
    this.nextError = undefined
    const { error, response } = fixture.wait<Response>((respond) =>
      nextError === undefined ? call(fixture.router, respond) : respond(nextError, undefined),
    )
    if (this.holding) this.held.push(() => done(error, response))
    else done(error, response)
  }
}
