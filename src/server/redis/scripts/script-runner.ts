/**
 * Runs Lua scripts atomically, with optimistic concurrency control. A **job** is one EVAL, or one
 * EXEC that has scripts. The jobs of one user that wait for one slot on this thread form a
 * **group**:
 *
 * 1. One request reads their keys with the ETags.
 * 2. The pool runs the jobs on that copy (task-batches.ts). If the first job needs a key that it
 *    has not declared, steps 1 and 2 are repeated with that key. If a job publishes to a channel
 *    that has subscribers, step 2 is repeated with their number.
 * 3. One request writes their changes if no key's ETag has changed.
 *
 * The check of the ETags makes a script atomic. If it fails, the group runs again. If the outcome of
 * the commit is unknown, the group does not run again, because its scripts could then apply twice.
 *
 * After a conflict, and for undeclared keys, step 1 also locks the slot, and step 3 releases it
 * (model/versions/strong/slot-locks.ts). So other writers cannot starve a script.
 *
 * A slot is one of the 16,384 groups into which keys are hashed, as in Redis Cluster. All keys of a
 * transaction must be in one slot.
 */
import { setImmediate } from 'node:timers/promises'
import { SunwiseError } from '../../../base/errors.ts'
import { ClusterLimits, Limits, RedisLimits } from '../../../config.ts'
import { Refusal } from '../../../model/redis/reply.ts'
import type { ResolvedBucket } from '../../../model/requests.ts'
import { FairQueue } from '../../fair-queue.ts'
import type { Services } from '../../services.ts'
import { commonSlotOf } from '../slots.ts'
import type { SubscriberCounts } from '../subscriber-counts.ts'
import { Kind } from '../subscriptions.ts'
import type { WatchedKey } from '../watched-keys.ts'
import { jobsMax } from './batch-progress.ts'
import { quoted } from './script.ts'
import { ScriptPool, type TaskOutcome } from './script-pool.ts'
import { type Copy, SlotAccess } from './slot-access.ts'
import { channelKeyOf, type Job, type Missing, type ScriptJobResult, type ScriptTask, type TaskResult } from './task.ts'
import { TaskBatches } from './task-batches.ts'

/** Maximum number of groups that one serving thread runs at a time. Each holds a copy of its keys. */
const scriptSlotsMax = 64

export type Submission = {
  readonly user: string
  readonly database: number
  /** Submissions with the same user, database and queue run in order. They have keys of the same slot. */
  readonly queue: string
  /** Returns the bucket, and creates it if the job may write. A job that only reads may find no bucket. */
  readonly bucketOf: () => Promise<ResolvedBucket | undefined>
  readonly job: Job
  /** The declared and the watched keys. Each is named once. */
  readonly keys: readonly string[]
  readonly mayWrite: boolean
  /** The watched keys. If the ETag of one has changed, the job fails with PRECONDITION_FAILED. */
  readonly watched: readonly WatchedKey[]
  /** Throws if the client has gone, or its user has lost the rights for the job. */
  readonly check: () => void
}

type Waiting = Omit<Submission, 'queue'> & {
  readonly deadlineMs: number
  /** Whether the job gets a group to itself. Set after its group was refused, perhaps because of another job. */
  runsAlone: boolean
  /** The undeclared keys that the job needed in its latest run. */
  undeclared: readonly string[]
  hasEnded: boolean
  readonly resolve: (result: ScriptJobResult) => void
  readonly reject: (error: unknown) => void
}

/**
 * The time and the random seed of a group. They stay the same when it runs again with more keys,
 * because a script may compute the name of a key from them. So do the numbers of `subscribers`.
 */
type Fixed = { readonly seed: number; readonly originMs: number; nowMs?: number; subscribers?: Map<string, number> }

/** Counting subscribers yields to other requests after this time, because it may match many patterns. */
const countingMsMax = 2

/**
 * Maximum size of the snapshot that a group keeps while it waits for a thread. A larger one is
 * read only when a thread is free.
 */
const waitingCopyBytesMax = 256 * 1024
const tooLong = new Refusal(
  `ERR The script was stopped after ${RedisLimits.scriptMsMax} ms, and changed nothing`,
  'too_large',
)

/** The jobs that wait for one slot. */
type Queue = { jobs: Waiting[]; isContended: boolean }

type RunnerServices = Pick<Services, 'router' | 'clock' | 'limits' | 'authenticator'>

export class ScriptRunner {
  readonly #services: RunnerServices
  readonly #subscriberCounts: Pick<SubscriberCounts, 'ofAllNodes'>
  readonly #pool = new ScriptPool()
  readonly #batches = new TaskBatches(this.#pool)
  /** The waiting jobs of each queue. The connections limit their number. */
  readonly #queues = new Map<string, Queue>()
  readonly #groups = new FairQueue({ capacity: scriptSlotsMax })
  /** A user's groups with large snapshots take one thread, because each thread keeps its peak memory. */
  readonly #largeCopies = new FairQueue({ userCapacity: 1 })
  /**
   * Runs the jobs without declared keys one at a time for each user and slot, once their slot is
   * known. Such jobs are queued by connection instead of by slot. A user with many connections
   * could otherwise queue many locks on one slot, and all other requests for the slot would wait
   * behind them.
   */
  readonly #foundSlots = new FairQueue({ capacity: scriptSlotsMax, userCapacity: 1 })

  constructor(services: RunnerServices, subscriberCounts: Pick<SubscriberCounts, 'ofAllNodes'>) {
    this.#subscriberCounts = subscriberCounts
    this.#services = services
  }

  /** Resolves when the job's changes are stored. Rejects with a Refusal or a SunwiseError. */
  run(submission: Submission, timeoutMs: number = Limits.timeoutMsDefault): Promise<ScriptJobResult> {
    const { promise, resolve, reject } = Promise.withResolvers<ScriptJobResult>()
    const deadlineMs = this.#services.clock.monotonicMs() + timeoutMs
    const { user, database, bucketOf, job, keys, mayWrite, watched, check } = submission
    const waiting = {
      user,
      database,
      bucketOf,
      job,
      keys,
      mayWrite,
      watched,
      check,
      deadlineMs,
      runsAlone: false,
      undeclared: [],
      hasEnded: false,
      resolve,
      reject,
    }
    const name = `${user} ${database} ${submission.queue}`
    const queue = this.#queues.get(name)
    if (queue !== undefined) queue.jobs.push(waiting)
    else void this.#drain(user, name, { jobs: [waiting], isContended: false })
    return promise
  }

  /** Runs the groups of a queue. The jobs that have not ended after their group stay at its front. */
  async #drain(user: string, name: string, queue: Queue): Promise<void> {
    this.#queues.set(name, queue)
    while (queue.jobs.length > 0) {
      await this.#groups.run(user, () => this.#runNext(queue))
      queue.jobs = queue.jobs.filter(({ hasEnded }) => !hasEnded)
    }
    this.#queues.delete(name)
  }

  async #runNext(queue: Queue): Promise<void> {
    let group: readonly Waiting[] = queue.jobs
    try {
      // Load Lua before the slot is locked, because other requests would wait for that too.
      await this.#pool.start()
      group = groupOf(this.#stillWanted(queue.jobs), [])
      const fixed = { seed: Math.floor(Math.random() * 2 ** 48), originMs: this.#originMs() }
      if (group.length > 0) await this.#runGroup(queue, group, [], fixed)
    } catch (thrown) {
      failGroup(group, thrown)
    }
  }

  /** Returns the wall time at the monotonic time 0. It changes when the clocks jump. */
  #originMs(): number {
    const { clock } = this.#services
    return clock.epochMs() - clock.monotonicMs()
  }

  /** Fails the jobs that may no longer run, and returns the others. */
  #stillWanted(jobs: readonly Waiting[], nowMs: number = this.#services.clock.monotonicMs()): readonly Waiting[] {
    for (const waiting of jobs) {
      try {
        waiting.check()
        if (waiting.deadlineMs <= nowMs) fail(waiting, tooLate(waiting))
      } catch (thrown) {
        fail(waiting, thrown)
      }
    }
    return jobs.filter(({ hasEnded }) => !hasEnded)
  }

  /**
   * Runs the first jobs once. A job that has neither finished nor failed afterwards stays in its
   * queue, so a plain `return` means that it runs again. `found` has the undeclared keys that the
   * first job is already known to need.
   */
  async #runGroup(queue: Queue, jobs: readonly Waiting[], found: readonly string[], fixed: Fixed): Promise<void> {
    const writer = jobs.find(({ mayWrite }) => mayWrite)
    const { user } = jobs[0]!
    const slot = new SlotAccess(this.#services.router, user)
    try {
      for (let undeclared: readonly string[] | undefined = found; undeclared !== undefined; ) {
        const group = groupOf(jobs, undeclared)
        const keys = [...new Set([...group.flatMap((each) => each.keys), ...undeclared])]
        if (keys.length > 0) slot.bucket ??= await (writer ?? jobs[0]!).bucketOf()
        // The name of an undeclared key may come from another key, such as a counter. Without the
        // lock, it could then change with every run.
        if (writer !== undefined && (queue.isContended || undeclared.length > 0)) slot.lock()
        const { outcome, copy } = await this.#readAndCompute(group, slot, keys, fixed)
        if (outcome === undefined) return
        if ('missing' in outcome) {
          undeclared = withMissingKeys(jobs[0]!, undeclared, outcome)
          // `undeclared` is undefined if the job has failed, which ends the loop. A group without
          // keys has only now learned its slot, and must first wait in `#foundSlots`.
          if (keys.length > 0 || undeclared === undefined) continue
          const [{ database }, first] = [jobs[0]!, undeclared]
          const name = `${user} ${database} ${commonSlotOf(first)}`
          return await this.#foundSlots.run(name, () => this.#runGroup(queue, jobs, first, fixed))
        }
        return await this.#commit(queue, group.slice(0, outcome.results.length), outcome, fixed, slot, copy!)
      }
    } finally {
      slot.unlock()
    }
  }

  /**
   * Reads the keys of a group, and runs the jobs on a thread. The outcome is undefined if one of them
   * has failed, and the others must run again.
   */
  async #readAndCompute(
    group: readonly Waiting[],
    slot: SlotAccess,
    keys: readonly string[],
    fixed: Fixed,
  ): Promise<{ readonly outcome: TaskResult | Missing | undefined; readonly copy: Copy | undefined }> {
    const { user, watched } = group[0]!
    // Many groups may wait for a thread, and large copies for all of them would use too much
    // memory.
    let copy = await slot.read(keys, watched, waitingCopyBytesMax)
    const prepare = (): ScriptTask | undefined => this.#taskOf(group, slot.bucket, copy!, fixed)
    const readAndPrepare = async (): Promise<ScriptTask | undefined> => {
      if (this.#stillWanted(group).length < group.length) return undefined
      copy ??= await slot.read(keys, watched)
      return prepare()
    }
    const compute = async (run: () => Promise<TaskOutcome | undefined>): Promise<TaskOutcome | undefined> => {
      for (;;) {
        const outcome = await run()
        const results = outcome !== undefined && 'results' in outcome ? outcome.results : []
        if (!results.some(({ messages }) => messages.length > 0)) return outcome
        if (!(await this.#addSubscribers(results, fixed))) return outcome
      }
    }
    const outcome = await (copy === undefined
      ? this.#largeCopies.run(user, () => compute(() => this.#batches.runAlone(user, readAndPrepare)))
      : compute(() => this.#batches.run(user, prepare)))
    if (outcome instanceof SunwiseError) throw outcome
    return { outcome: outcome && 'stopped' in outcome ? fail(group[outcome.stopped]!, tooLong) : outcome, copy }
  }

  /** Counts the subscribers of the channels for which PUBLISH has replied 0. Returns whether there are any. */
  async #addSubscribers(results: readonly ScriptJobResult[], fixed: Fixed): Promise<boolean> {
    fixed.subscribers ??= new Map()
    const { subscribers } = fixed
    let hasAny = false
    let untilMs = performance.now() + countingMsMax
    for (const args of results.flatMap(({ messages }) => messages)) {
      if (subscribers.has(channelKeyOf(args))) continue
      const count = this.#subscriberCounts.ofAllNodes(
        args[0] === 'publish' ? Kind.channel : Kind.shardChannel,
        args[1]!,
      )
      subscribers.set(channelKeyOf(args), count)
      hasAny ||= count > 0
      if (performance.now() < untilMs) continue
      await setImmediate()
      untilMs = performance.now() + countingMsMax
    }
    return hasAny
  }

  /** Stores the changes of the jobs that `ran`, and ends these jobs. After a conflict, they stay in their queue. */
  async #commit(
    queue: Queue,
    ran: readonly Waiting[],
    { results, changes }: TaskResult,
    fixed: Fixed,
    slot: SlotAccess,
    copy: Copy,
  ): Promise<void> {
    if (!this.#mayCommit(ran, fixed)) return
    // Without changes no commit is needed, because the copy was read atomically.
    const error = changes.size === 0 ? undefined : await slot.commit(copy, changes)
    if (error === undefined) finish(ran, results)
    else if (error.code === 'PRECONDITION_FAILED' && error.outcome === 'none') queue.isContended = true
    else failGroup(ran, error)
  }

  /** Returns whether the results of the jobs that `ran` may be used. Fails the jobs that may no longer run. */
  #mayCommit(ran: readonly Waiting[], fixed: Fixed): boolean {
    // Do not commit for a client that has disconnected. It may have written the keys through
    // another node since, and this commit would replace those writes. A job that has only passed
    // its deadline may still commit.
    if (this.#stillWanted(ran, Number.NEGATIVE_INFINITY).length < ran.length) return false
    // If the wall clock has jumped, the scripts must run again. They computed their expiries from
    // the old time: after a jump of an hour, a key set with a TTL of 10 s would be stored as
    // already expired.
    const hasJumped = Math.abs(this.#originMs() - fixed.originMs) > ClusterLimits.clockOffsetMsMax
    return !hasJumped
  }

  /** Returns the task that runs the jobs on the copy, or undefined if one of them has failed. */
  #taskOf(
    group: readonly Waiting[],
    bucket: ResolvedBucket | undefined,
    { contents }: Copy,
    fixed: Fixed,
  ): ScriptTask | undefined {
    const { authenticator, clock, limits } = this.#services
    const first = group[0]!
    if (this.#stillWanted(group).length < group.length) return undefined
    fixed.nowMs ??= withFraction(clock.epochMs())
    let { nowMs } = fixed
    // The leader has returned these values, so they have not expired. If this node's clock is
    // ahead, the script would treat them as missing, and could take a lock that is still held. So
    // the script's time stays before every expiry.
    for (const content of contents.values()) if (content?.expiresAtMs) nowMs = Math.min(nowMs, content.expiresAtMs - 1)
    const valueBytesMax = bucket?.valueBytesMax ?? limits.valueBytesMax
    // Scripts of one owner share an engine, whose memory may keep their data. The owner includes
    // the version of the users, because a removed user's name may be given to another person.
    const owner = `${first.user} ${first.database} ${authenticator.version}`
    const jobs = group.map(({ job }) => job)
    const { seed, subscribers } = fixed
    return { owner, jobs, contents, seed, nowMs, valueBytesMax, ttlMs: bucket?.ttlMs, subscribers }
  }
}

/**
 * Adds the fraction that the wall clock lacks, because scripts take the microseconds of TIME for
 * unique. The precise clock does not follow a jump of the wall clock, so it only gives the fraction.
 */
function withFraction(epochMs: number): number {
  const fraction = performance.timeOrigin + performance.now() - epochMs
  return epochMs + Math.min(Math.max(fraction, 0), 0.999)
}

/** Returns the first jobs of a queue, as many as fit into one transaction together with `otherKeys`. */
function groupOf(queue: readonly Waiting[], otherKeys: readonly string[]): readonly Waiting[] {
  const first = queue[0]
  const keys = new Set(otherKeys)
  let count = 0
  for (const { keys: own, watched, runsAlone } of queue) {
    for (const key of own) keys.add(key)
    // Watched keys are checked against the copy, which does not show what earlier jobs of the group
    // write. So a job that watches keys must be the first of its group.
    const mayJoin = !runsAlone && !first!.runsAlone && watched.length === 0
    if (count > 0 && (!mayJoin || keys.size > Limits.transactionOperationsMax || count === jobsMax)) break
    count++
  }
  return queue.slice(0, count)
}

/** Returns all undeclared keys that a job needs. Fails the job if one transaction cannot have them. */
function withMissingKeys(job: Waiting, undeclared: readonly string[], { missing }: Missing): string[] | undefined {
  const keys = new Set([...job.keys, ...undeclared])
  for (const key of missing) {
    const [first = key] = keys
    const start = `The script changed nothing, because it uses the key ${quoted(key)}`
    if (commonSlotOf([first, key]) === undefined) {
      return fail(
        job,
        new Refusal(
          `CROSSSLOT ${start}, which is not in the slot of ${quoted(first)}. Give both one {tag}`,
          'cross_slot',
        ),
      )
    }
    if (keys.add(key).size > Limits.transactionOperationsMax) {
      return fail(
        job,
        new Refusal(`ERR ${start}, and may use at most ${Limits.transactionOperationsMax} keys`, 'too_large'),
      )
    }
  }
  const all = [...keys].slice(job.keys.length)
  job.undeclared = all
  return all
}

function tooLate({ undeclared }: Waiting): SunwiseError {
  const message =
    undeclared.length === 0
      ? 'The script could not run before its deadline, because its keys or the threads for scripts are busy; try again'
      : 'The script did not finish before its deadline. It restarts for each key that is not in KEYS: ' +
        `${undeclared.length} so far, such as ${quoted(undeclared[0]!)}. Declare these keys, or try again`
  return new SunwiseError('TIMEOUT', message, { outcome: 'none' })
}

function finish(group: readonly Waiting[], results: readonly ScriptJobResult[]): void {
  for (const [index, waiting] of group.entries()) {
    waiting.hasEnded = true
    waiting.resolve(results[index]!)
  }
}

/**
 * Handles the failure of a group. One job must not fail the others, for example with an invalid
 * key. So the jobs of a refused group run again, each by itself.
 */
function failGroup(group: readonly Waiting[], thrown: unknown): void {
  const isRefused = thrown instanceof SunwiseError && thrown.outcome === 'none' && !thrown.retryable
  for (const waiting of group) {
    if (isRefused && group.length > 1 && !waiting.runsAlone) waiting.runsAlone = true
    else fail(waiting, thrown)
  }
}

function fail(waiting: Waiting, thrown: unknown): undefined {
  waiting.hasEnded = true
  waiting.reject(thrown)
}
