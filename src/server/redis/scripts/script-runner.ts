/**
 * Runs scripts atomically. The jobs that wait for one slot on this thread form a **batch**:
 *
 * 1. One transaction reads their keys with the ETags, and holds the slot (versions/strong/holds.ts).
 * 2. The pool runs the jobs on that copy.
 * 3. One transaction writes their changes if no key has another ETag by then, and ends the hold.
 *
 * Only that condition makes a script atomic. If it fails, the batch runs again. A batch whose commit
 * has an unknown outcome never does.
 */
import { SunwiseError } from '../../../base/errors.ts'
import { plantedBug } from '../../../base/planted-bug.ts'
import { Limits } from '../../../config.ts'
import { bytesOf } from '../../../redis/binary-text.ts'
import { Refusal } from '../../../redis/reply.ts'
import type {
  Bucket,
  ClientSignal,
  ETag,
  TransactionOperation,
  TransactionOptions,
  TransactionResponse,
} from '../../../replication/requests.ts'
import type { Content } from '../../../versions/mutation.ts'
import type { Services } from '../../services.ts'
import { ScriptPool } from './script-pool.ts'
import type { Job, JobResult, TaskResult } from './task.ts'

export type Submission = {
  /** Submissions with the same queue run in order. They have the same bucket, and keys of the same slot. */
  readonly queue: string
  /** Creates the bucket if the job may write. Otherwise there may be none. */
  readonly bucketOf: () => Promise<Bucket | undefined>
  readonly job: Job
  /** With the watched keys. Each is named once. */
  readonly keys: readonly string[]
  readonly mayWrite: boolean
  /** If one of these has another ETag, the job fails with PRECONDITION_FAILED. */
  readonly watched: readonly { readonly key: string; readonly etag: ETag | undefined }[]
  readonly signal: ClientSignal
}

type Waiting = Submission & {
  readonly deadlineMs: number
  /** It was in a batch that was refused, perhaps because of another job. */
  runsAlone: boolean
  hasEnded: boolean
  readonly resolve: (result: JobResult) => void
  readonly reject: (error: unknown) => void
}

/** Keys as of one moment. Those without a value have no entry. */
type Copy = { readonly contents: Map<string, Content>; readonly etags: Map<string, ETag> }

const batchJobsMax = 256
const tooLong = new Refusal(`ERR The script was stopped after ${Limits.scriptMsMax} ms, and changed nothing`)

export class ScriptRunner {
  readonly #services: Pick<Services, 'coordinator' | 'clock' | 'limits'>
  readonly #pool = new ScriptPool()
  /** The connections limit what waits here. */
  readonly #queues = new Map<string, Waiting[]>()
  /** The queues that have no running batch, in the order of their turns. */
  readonly #ready = new Set<string>()
  #running = 0

  constructor(services: Pick<Services, 'coordinator' | 'clock' | 'limits'>) {
    this.#services = services
  }

  /** Resolves when the job's changes are stored. Rejects with a Refusal or a SunwiseError. */
  run(submission: Submission): Promise<JobResult> {
    const { promise, resolve, reject } = Promise.withResolvers<JobResult>()
    const deadlineMs = this.#services.clock.monotonicMs() + Limits.timeoutMsDefault
    const waiting = { ...submission, deadlineMs, runsAlone: false, hasEnded: false, resolve, reject }
    const queue = this.#queues.get(submission.queue)
    if (queue !== undefined) queue.push(waiting)
    else {
      this.#queues.set(submission.queue, [waiting])
      this.#ready.add(submission.queue)
      this.#startBatches()
    }
    return promise
  }

  #startBatches(): void {
    for (const name of this.#ready) {
      if (this.#running === Limits.scriptSlotsMax) return
      this.#ready.delete(name)
      this.#running++
      void this.#takeTurn(name)
    }
  }

  /** Runs one batch of a queue. The jobs that have not ended then stay at its front. */
  async #takeTurn(name: string): Promise<void> {
    const queue = this.#queues.get(name)!
    let batch: readonly Waiting[] = queue
    try {
      await this.#pool.start()
      for (const waiting of queue) this.#endIfUnwanted(waiting)
      batch = batchOf(queue.filter(({ hasEnded }) => !hasEnded))
      if (batch.length > 0) await this.#runBatch(batch)
    } catch (thrown) {
      failBatch(batch, thrown)
    }
    const rest = queue.filter(({ hasEnded }) => !hasEnded)
    if (rest.length === 0) this.#queues.delete(name)
    else {
      this.#queues.set(name, rest)
      this.#ready.add(name)
    }
    this.#running--
    this.#startBatches()
  }

  #endIfUnwanted(waiting: Waiting): void {
    if (waiting.signal.aborted) {
      fail(waiting, new SunwiseError('ABORTED', 'The client has closed its connection', { outcome: 'none' }))
    } else if (waiting.deadlineMs <= this.#services.clock.monotonicMs()) {
      const message = 'The script could not run before its deadline, because its keys are busy; try again'
      fail(waiting, new SunwiseError('TIMEOUT', message, { outcome: 'none' }))
    }
  }

  async #runBatch(batch: readonly Waiting[]): Promise<void> {
    const writer = batch.find(({ mayWrite }) => mayWrite)
    const bucket = batch[0]!.keys.length === 0 ? undefined : await (writer ?? batch[0]!).bucketOf()
    const keys = bucket === undefined ? [] : [...new Set(batch.flatMap((each) => each.keys))]
    const needsHold = keys.length > 0 && writer !== undefined
    let holdId = needsHold ? Math.floor(Math.random() * Number.MAX_SAFE_INTEGER) : undefined
    try {
      const copy = await this.#read(bucket, keys, holdId === undefined ? {} : { hold: { id: holdId, ends: false } })
      const outcome = await this.#compute(batch, bucket, copy)
      if (outcome === undefined) return
      const ran = batch.slice(0, outcome.results.length)
      // A client that has given up may have written the keys elsewhere since.
      if (ran.some(({ signal }) => signal.aborted)) return
      if (outcome.changes.size > 0) {
        const operations = keys.map((key) => commitOf(key, copy.etags.get(key), outcome.changes))
        const error = await this.#transact(bucket!, operations, { hold: { id: holdId!, ends: true } })
        if (error instanceof SunwiseError) return failCommit(ran, error)
        holdId = undefined
      }
      for (const [index, waiting] of ran.entries()) {
        waiting.hasEnded = true
        waiting.resolve(outcome.results[index]!)
      }
    } finally {
      // If this is lost, the hold ends by itself.
      const check = (): TransactionOperation[] => [{ op: 'check', key: bytesOf(keys[0]!), options: {} }]
      if (holdId !== undefined) void this.#transact(bucket!, check(), { hold: { id: holdId, ends: true } })
    }
  }

  async #read(bucket: Bucket | undefined, keys: readonly string[], options: TransactionOptions): Promise<Copy> {
    const copy: Copy = { contents: new Map(), etags: new Map() }
    if (keys.length === 0) return copy
    const gets = keys.map((key) => ({ op: 'get', key: bytesOf(key) }) as const)
    const response = await this.#transact(bucket!, gets, options)
    if (response instanceof SunwiseError) throw notApplied(response)
    for (const [index, result] of response.results.entries()) {
      if (result.op !== 'get' || result.response.values.length === 0) continue
      const { value, contentType, expiresAtMs = 0 } = result.response.values[0]!
      // The value may be a view of a pool, which would be copied whole to the other thread.
      copy.contents.set(keys[index]!, { value: new Uint8Array(value), contentType, expiresAtMs })
      copy.etags.set(keys[index]!, result.response.etag!)
    }
    return copy
  }

  /** Runs the jobs on the copy. Returns undefined if one of them has failed, and the others must run again. */
  async #compute(
    batch: readonly Waiting[],
    bucket: Bucket | undefined,
    { contents, etags }: Copy,
  ): Promise<TaskResult | undefined> {
    const { clock, limits } = this.#services
    const first = batch[0]!
    if (first.watched.some(({ key, etag }) => etags.get(key) !== etag)) {
      return fail(first, new SunwiseError('PRECONDITION_FAILED', 'A watched key has changed', { outcome: 'none' }))
    }
    // Only the leader decides that a value has expired, whatever the clock of this node says.
    let nowMs = Math.floor(clock.epochMs())
    for (const { expiresAtMs } of contents.values()) if (expiresAtMs > 0) nowMs = Math.min(nowMs, expiresAtMs - 1)
    const valueBytesMax = bucket?.valueBytesMax ?? limits.valueBytesMax
    const outcome = await this.#pool.run({ jobs: batch.map(({ job }) => job), contents, nowMs, valueBytesMax })
    return 'stopped' in outcome ? fail(batch[outcome.stopped]!, tooLong) : outcome
  }

  #transact(
    bucket: Bucket,
    operations: readonly TransactionOperation[],
    options: TransactionOptions,
  ): Promise<TransactionResponse | SunwiseError> {
    return new Promise((resolve) =>
      this.#services.coordinator.transact(bucket, operations, options, (error, response) =>
        resolve(error ?? response!),
      ),
    )
  }
}

/** Returns the first jobs of a queue, as many as one transaction takes. */
function batchOf(queue: readonly Waiting[]): readonly Waiting[] {
  const first = queue[0]
  const keys = new Set<string>()
  let count = 0
  for (const { keys: own, watched, runsAlone } of queue) {
    for (const key of own) keys.add(key)
    // The copy does not show what an earlier job of the batch does to a watched key.
    const mayJoin = !runsAlone && !first!.runsAlone && watched.length === 0
    if (count > 0 && (!mayJoin || keys.size > Limits.transactionOperationsMax || count === batchJobsMax)) break
    count++
  }
  return queue.slice(0, count)
}

/** Returns the operation that stores the change of a key, if any, on condition that the key is as it was read. */
function commitOf(key: string, etag: ETag | undefined, changes: TaskResult['changes']): TransactionOperation {
  let condition: { ifMatch?: ETag[]; ifNoneMatch?: '*' } =
    etag === undefined ? { ifNoneMatch: '*' } : { ifMatch: [etag] }
  BUG: if (plantedBug === 'commits a script without a condition') condition = {}
  const content = changes.get(key)
  if (content === undefined) return { op: changes.has(key) ? 'delete' : 'check', key: bytesOf(key), options: condition }
  const { value, contentType, expiresAtMs } = content
  const expiry = expiresAtMs === 0 ? { ttlMs: Number.POSITIVE_INFINITY } : { expiresAtMs }
  return { op: 'put', key: bytesOf(key), value, options: { ...condition, ...expiry, contentType } }
}

function failCommit(batch: readonly Waiting[], error: SunwiseError): void {
  if (error.code !== 'PRECONDITION_FAILED' || error.outcome !== 'none') failBatch(batch, error)
}

/** One job must not fail the others, for example with an invalid key. So they try again, each by itself. */
function failBatch(batch: readonly Waiting[], thrown: unknown): void {
  const isRefused = thrown instanceof SunwiseError && thrown.outcome === 'none' && !thrown.retryable
  for (const waiting of batch) {
    if (isRefused && batch.length > 1 && !waiting.runsAlone) waiting.runsAlone = true
    else fail(waiting, thrown)
  }
}

function fail(waiting: Waiting, thrown: unknown): undefined {
  waiting.hasEnded = true
  waiting.reject(thrown)
}

function notApplied({ code, message, cause }: SunwiseError): SunwiseError {
  return new SunwiseError(code, message, { outcome: 'none', cause })
}
