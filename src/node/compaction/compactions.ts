/**
 * The manual compactions that a node takes part in (`sunwise compact`). The node that receives the
 * request coordinates (compaction-coordinator.ts), and every member runs its part
 * (compaction-part.ts). Each request of the coordinator has the state of the whole compaction, so a
 * client can follow or cancel it at any member. It goes on if the client disconnects.
 *
 * A node takes part in one compaction at a time. All state is in memory, so a restart of any node
 * makes the compaction fail.
 */
import { randomBytes } from 'node:crypto'
import { SunwiseError } from '../../base/errors.ts'
import type { CompactionRequest, PartReport } from '../../cluster/compaction-messages.ts'
import type { CompactionJson } from '../../cluster/documents.ts'
import type { Task } from '../../cluster/status.ts'
import type { Logger } from '../../env.ts'
import { type CompactionCall, compactionError, compactionStepLabels } from '../../model/compaction.ts'
import type { Requester, ResolvedBucket } from '../../model/requests.ts'
import { requesterName } from '../monitoring/change-events.ts'
import { CompactionCoordinator, type CompactionScope, silentMsMax } from './compaction-coordinator.ts'
import { type CompactedMember, type CompactedNode, CompactionPart } from './compaction-part.ts'

/** What a member adds (../member/member-compaction.ts). */
export type CompactedCluster = CompactedMember & {
  /** @throws NOT_READY or CONFLICT if the cluster cannot be compacted now */
  scope(): CompactionScope
  ask(nodeId: string, request: CompactionRequest): Promise<PartReport | undefined>
}

export type CompactionsOptions = CompactedNode & {
  readonly nodeId: string
  readonly name: () => string
  readonly buckets: () => readonly ResolvedBucket[]
  /** Returns undefined on a single node. @throws NOT_READY */
  readonly cluster: () => CompactedCluster | undefined
  readonly logger: Logger
}

type Run = {
  compaction: CompactionJson
  readonly beganMs: number
  readonly part: CompactionPart
  readonly ended: PromiseWithResolvers<void>
  /** Ends the run if its coordinator falls silent. */
  readonly lease: NodeJS.Timeout
}

const runsKept = 16
const leaseMs = 1.5 * silentMsMax

export class Compactions {
  readonly #options: CompactionsOptions
  /** By id, oldest first. */
  readonly #runs = new Map<string, Run>()

  constructor(options: CompactionsOptions) {
    this.#options = options
  }

  /** Serves the request of a client. */
  async call(call: CompactionCall, requester: Requester | undefined): Promise<CompactionJson> {
    if (call.verb === 'start') return await this.#start(call.bucket, requester)
    const run = this.#runs.get(call.id)
    if (run === undefined)
      throw new SunwiseError('NOT_FOUND', 'This node knows no compaction with this id. A restart makes it forget all')
    if (call.verb === 'cancel') {
      run.part.stop(new SunwiseError('ABORTED', `The compaction was cancelled by ${requesterName(requester)}`))
      await run.ended.promise
    }
    return run.compaction
  }

  /** Serves the request of a coordinator. */
  receive(request: CompactionRequest): PartReport {
    const { compaction, isKnown } = request
    let run = this.#runs.get(compaction.id)
    if (run === undefined) {
      const restarted = isKnown
        ? new SunwiseError('NOT_READY', 'It has restarted. Run the compaction again')
        : undefined
      const refusal = restarted ?? this.#conflict()
      run = this.#add(compaction)
      if (refusal !== undefined) run.part.stop(refusal)
    }
    run.lease.refresh()
    // A request that was overtaken must not undo the end.
    if (run.compaction.state === 'running' || compaction.state !== 'running') run.compaction = compaction
    if (compaction.state !== 'running') this.#end(run)
    return run.part.advance(request)
  }

  /** Describes the running compaction for the status. */
  task(nowMs: number): Task | undefined {
    const run = this.#running
    if (run === undefined) return undefined
    const { id, step, partitions: done, partitionsTotal: total } = run.compaction
    const about = `the compaction ${id} is ${compactionStepLabels[step]}`
    const sinceMs = Math.round(nowMs - (performance.now() - run.beganMs))
    return { kind: 'compact', about, done, total, unit: 'partitions', sinceMs, waitsOn: [] }
  }

  close(): void {
    for (const { part } of this.#runs.values()) part.stop(new SunwiseError('NOT_READY', 'It is stopping'))
  }

  get #running(): Run | undefined {
    return this.#runs.values().find(({ compaction }) => compaction.state === 'running')
  }

  async #start(name: string | undefined, requester: Requester | undefined): Promise<CompactionJson> {
    const { nodeId, buckets, logger } = this.#options
    const cluster = this.#options.cluster()
    const bucket = buckets().find((each) => each.name === name)
    if (name !== undefined && bucket === undefined) {
      const advice = 'To remove the data of a deleted bucket, compact the whole store'
      throw new SunwiseError('BUCKET_NOT_FOUND', `There is no bucket "${name}". ${advice}`)
    }
    const conflict = this.#conflict()
    if (conflict !== undefined) throw conflict
    const nodes = [{ nodeId, name: this.#options.name() }]
    const scope = cluster?.scope() ?? { nodes, epoch: undefined, evicted: [], hasChanged: () => false }
    const id = randomBytes(8).toString('hex')
    const ask = async (to: string, request: CompactionRequest): Promise<PartReport | undefined> =>
      to === nodeId ? this.receive(request) : await cluster!.ask(to, request)
    const what = bucket === undefined ? 'the store' : `the bucket "${bucket.name}"`
    logger.emit('compact.started', { id, what, by: requesterName(requester) })
    const begun = Promise.withResolvers<void>()
    const ended = new CompactionCoordinator({ id, bucket, scope, ask }).run(begun.resolve)
    const run = this.#runs.get(id)!
    void ended.then(() => {
      const { error } = run.compaction
      if (error === undefined)
        logger.emit('compact.finished', { what, tookMs: Math.round(performance.now() - run.beganMs) })
      else logger.emit('compact.failed', { what, error: error.message })
      begun.resolve()
    })
    await begun.promise
    if (run.compaction.error !== undefined) throw compactionError(run.compaction.error)
    return run.compaction
  }

  /** A second compaction cannot share the first, which may have passed a key that was deleted since. */
  #conflict(): SunwiseError | undefined {
    const id = this.#running?.compaction.id
    if (id === undefined) return undefined
    const message = `Another compaction is running. Wait for it, or end it with "sunwise compact --cancel ${id}"`
    return new SunwiseError('CONFLICT', message)
  }

  #add(compaction: CompactionJson): Run {
    const lease = setTimeout(() => {
      const error = { code: 'NOT_READY', message: 'The node that led the compaction does not respond. Run it again' }
      run.compaction = { ...run.compaction, state: 'failed', error }
      this.#end(run)
    }, leaseMs).unref()
    const part = new CompactionPart(this.#options, this.#options.cluster())
    const run: Run = { compaction, beganMs: performance.now(), part, ended: Promise.withResolvers(), lease }
    this.#runs.set(compaction.id, run)
    const oldest = this.#runs.values().find((each) => each.compaction.state !== 'running')
    if (this.#runs.size > runsKept && oldest !== undefined) this.#runs.delete(oldest.compaction.id)
    return run
  }

  #end({ part, lease, ended }: Run): void {
    clearTimeout(lease)
    part.stop(new SunwiseError('NOT_READY', 'It has lost contact with this node. Run the compaction again'))
    ended.resolve()
  }
}
