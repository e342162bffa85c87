/**
 * Takes the requests of clients. Every serving thread has one router, in an embedded store, a single
 * server and a cluster member alike. It checks a request, writes it as an entry (batch/entry.ts), and
 * builds the response from the entry's result:
 *
 *   key-reads.ts         reads
 *   key-writes.ts        writes in available buckets
 *   key-edits.ts         writes in merging buckets
 *   strong-requests.ts   what a strong bucket must order
 *
 * A single node gives the entries to its shards, whose ack meets every level. A member gives them to
 * its coordinator, on the node thread. Lists are no entries, because they are about whole partitions.
 *
 * The class has no thread. Its owner drives the shards and the service.
 */

import { noBytes } from '../base/bytes.ts'
import {
  checkBatch,
  checkCommandSequence,
  checkList,
  checkRead,
  checkTimeout,
  checkTransaction,
  checkWrite,
} from '../replication/checks.ts'
import { QuorumList } from '../replication/coordinator/quorum-list.ts'
import type {
  BatchRequestOptions,
  Callback,
  CommandSequenceRequest,
  DataOperation,
  DataOperationResult,
  DataRequests,
  ListPage,
  ListRequestOptions,
  ReadOptions,
  ReadResponse,
  ResolvedBucket,
  TransactionResponse,
  TransactOperation,
  TransactRequestOptions,
  WriteOperation,
  WriteRequestOptions,
  WriteResponse,
} from '../replication/requests.ts'
import { type BatchTarget, runBatch } from '../replication/router/batch.ts'
import type { EntryOptions, RouterParts } from '../replication/router/client-entry.ts'
import { KeyReads, type ReadOrder } from '../replication/router/key-reads.ts'
import { Mutations } from '../replication/router/mutations.ts'
import { ResponseBuilder } from '../replication/router/response-builder.ts'
import { KeyWrites } from './available/request.ts'
import { KeyEdits } from './merging/request.ts'
import { StrongRequests } from './strong/request.ts'
import { WholeTransactionList } from './strong/whole-transaction-list.ts'

export type RouterOptions = EntryOptions & {
  /** Lists the replicas, or has the node thread do so. */
  readonly lists: QuorumList | Pick<DataRequests, 'list'>
}

const noOptions: WriteRequestOptions = {}

export class Router implements DataRequests {
  readonly #parts: RouterParts
  readonly #lists: RouterOptions['lists']
  readonly #reads: KeyReads
  readonly #writes: KeyWrites
  readonly #edits: KeyEdits
  readonly #strong: StrongRequests

  constructor(options: RouterOptions) {
    const responses = new ResponseBuilder(options)
    this.#parts = { ...options, responses, mutations: new Mutations({ ...options, mac: () => responses.mac }) }
    this.#lists = options.lists
    this.#reads = new KeyReads(this.#parts)
    this.#writes = new KeyWrites(this.#parts)
    this.#edits = new KeyEdits(this.#parts)
    this.#strong = new StrongRequests(this.#parts)
  }

  get(
    bucket: ResolvedBucket,
    key: Uint8Array,
    options: ReadOptions,
    done: Callback<ReadResponse>,
    order?: ReadOrder,
  ): void {
    const problem = checkRead(bucket, key, options)
    if (problem !== undefined) done(problem, undefined)
    else this.#reads.get(bucket, key, options, done, order)
  }

  mutate(bucket: ResolvedBucket, write: WriteOperation, done: Callback<WriteResponse>): void {
    const { op, key, value = noBytes, options = noOptions } = write
    const problem = checkWrite(bucket, op, key, value, options)
    if (problem !== undefined) done(problem, undefined)
    else if (bucket.consistency === 'strong') this.#strong.mutate(bucket, write, options, done)
    else if (bucket.conflict === 'merge') this.#edits.mutate(bucket, write, options, done)
    else this.#writes.mutate(bucket, write, options, done)
  }

  batch(
    bucket: ResolvedBucket,
    operations: readonly DataOperation[],
    options: BatchRequestOptions,
    done: Callback<readonly DataOperationResult[]>,
  ): void {
    const problem = checkBatch(operations.length) ?? checkTimeout(options.timeoutMs)
    if (problem !== undefined) return done(problem, undefined)
    const { clock, member } = this.#parts
    // The shards of a single node keep the order of one thread's entries.
    const order = member === undefined && operations.some(({ op }) => op !== 'get') ? 'before' : undefined
    const target: BatchTarget = {
      getAfterWrites: member === undefined ? (key, own, got) => this.get(bucket, key, own, got, 'after') : undefined,
      get: (key, own, got) => this.get(bucket, key, own, got, order),
      write: (write, written) => this.mutate(bucket, write, written),
    }
    runBatch(target, clock, operations, options, done)
  }

  transact(
    bucket: ResolvedBucket,
    operations: readonly TransactOperation[],
    options: TransactRequestOptions,
    done: Callback<TransactionResponse>,
  ): void {
    const problem = checkTransaction(bucket, operations, options)
    if (problem !== undefined) done(problem, undefined)
    else this.#strong.transact(bucket, operations, options, done)
  }

  runCommandSequence(bucket: ResolvedBucket, request: CommandSequenceRequest, done: Callback<Uint8Array>): void {
    const problem = checkCommandSequence(bucket, request)
    if (problem !== undefined) done(problem, undefined)
    else this.#strong.runCommandSequence(bucket, request, done)
  }

  list(bucket: ResolvedBucket, options: ListRequestOptions, respond: Callback<ListPage>): void {
    const done: Callback<ListPage> = (error, page) => {
      if (page?.receipt?.degraded === true) this.#parts.onDegraded?.('read')
      respond(error, page)
    }
    const problem = checkList(bucket, options)
    if (problem !== undefined) return done(problem, undefined)
    const lists = this.#lists
    if (!(lists instanceof QuorumList)) return lists.list(bucket, options, done)
    const { responses, member } = this.#parts
    if (options.wholeTransactions === true && bucket.consistency === 'strong') {
      return new WholeTransactionList({ ...this.#parts, lists, strong: this.#strong }, bucket, options, done).run()
    }
    // A single node lists even a bucket whose default level needs more replicas.
    const r = options.r ?? (member === undefined ? 'one' : bucket.r)
    lists.list(bucket, { ...options, r }, (error, page) =>
      done(error, page && responses.ofPage(bucket, page, lists.actors)),
    )
  }
}
