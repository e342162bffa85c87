/**
 * The work of a thread of the script pool (script-pool.ts). It runs the jobs of a task on a copy of
 * their keys, and returns their replies and changes. It never accesses the store.
 *
 * A job is one EVAL, or one EXEC with scripts. An engine is an instance of Lua. It serves only one
 * owner, which is a user in a bucket, because its memory may keep the data of earlier scripts.
 */
import { ByteWriter } from '../../../base/bytes.ts'
import { SeededRandom } from '../../../base/seeded-random.ts'
import { RedisLimits } from '../../../config.ts'
import { textOf } from '../../../model/redis/binary-text.ts'
import { dataCommands } from '../../../model/redis/data-commands.ts'
import { Keyspace, replyTooLarge, vanished } from '../../../model/redis/keyspace.ts'
import { isError, type Reply, type RespVersion, replyBytes, writeReply } from '../../../model/redis/reply.ts'
import { tooMuchWork } from '../../../model/redis/work.ts'
import type { Content } from '../../../model/versions/mutation.ts'
import { countDropped } from '../../../os/free-memory.ts'
import { countCopied } from '../../../os/garbage.ts'
import { type BatchProgress, batchMsMax } from './batch-progress.ts'
import { Engine } from './engine.ts'
import { type JobOutput, MissingKeys, ScriptCommands } from './script-commands.ts'
import type { Job, JobReply, Missing, ScriptJobResult, ScriptTask, TaskResult } from './task.ts'

/**
 * A task begins no further job after this time or this much output, because the slot of its keys
 * may be locked meanwhile, and other requests wait for it.
 */
const taskMsMax = 50
const outputBytesMax = 1024 * 1024
const outOfMemory = 'ERR The script ran out of memory or stack, and changed nothing'

/** Creating an engine takes as long as running hundreds of scripts, so a thread caches a few engines with small heaps. */
const enginesMax = 8
const engineBytesMax = 2 * 1024 * 1024

/** The cached engines by owner, least recently used first. */
const engines = new Map<string, Engine>()
let latestOwner: string | undefined

/** Returns 48 bits. With 32, two of 100,000 scripts would probably draw the same random numbers. */
const seedFrom = (random: SeededRandom): number => random.below(2 ** 16) * 2 ** 32 + random.u32()

/** Returns the outcomes of the first tasks, at least one. */
export function runBatch(tasks: readonly ScriptTask[], progress: BatchProgress): (TaskResult | Missing)[] {
  const outcomes: (TaskResult | Missing)[] = []
  const untilMs = performance.now() + batchMsMax
  for (const [index, task] of tasks.entries()) {
    if (index > 0 && (performance.now() > untilMs || !progress.beginTask(index))) break
    const outcome = runTask(task, index, progress)
    outcomes.push('changes' in outcome ? withOwnValues(outcome) : outcome)
  }
  return outcomes
}

/** A small value is a view of a pool of 64 KiB, and a message would copy all of that to the serving thread. */
function withOwnValues({ results, changes }: TaskResult): TaskResult {
  const own = new Map(changes)
  for (const [key, content] of changes) {
    if (content !== undefined && content.value.length < content.value.buffer.byteLength)
      own.set(key, { ...content, value: new Uint8Array(content.value) })
  }
  return { results, changes: own }
}

function runTask(task: ScriptTask, index: number, progress: BatchProgress): TaskResult | Missing {
  const { owner, jobs, contents, valueBytesMax, ttlMs } = task
  const nowMs = Math.floor(task.nowMs)
  for (const content of contents.values()) countCopied(content?.value.length ?? 0)
  const changes = new Map<string, Content | undefined>()
  const contentOf = (key: string): Content | undefined => {
    const content = (changes.has(key) ? changes : contents).get(key)
    return content === vanished ? undefined : content
  }
  const results: ScriptJobResult[] = []
  const untilMs = performance.now() + taskMsMax
  const random = new SeededRandom(task.seed)
  let bytes = 0
  for (const job of jobs) {
    const engine = engines.get(owner) ?? new Engine()
    const keyspace = new Keyspace({ nowMs, valueBytesMax, ttlMs, seed: seedFrom(random), contentOf })
    // Tells the pool which job is running, so that it can stop one that takes too long.
    progress.beginJob(index, results.length)
    // As in Redis, each job sees a later microsecond than the one before it.
    const result = runJob(job, engine, keyspace, task, Math.floor(task.nowMs * 1000) + results.length)
    progress.endJob()
    keepIfSmall(owner, engine)
    // Only the first job can ask for missing keys. A later job runs again in the next task.
    if (result instanceof MissingKeys) return results.length > 0 ? { results, changes } : { missing: result.keys }
    results.push(result)
    // A string is the error of a job that was stopped. Its changes are dropped.
    if (typeof result.replies !== 'string') {
      for (const [key, content] of keyspace.strongChanges) {
        const hasVanished = content === undefined && changes.get(key) !== undefined && contents.get(key) === undefined
        changes.set(key, hasVanished ? vanished : content)
      }
    }
    bytes += replyBytes(result.replies) + replyBytes(result.messages)
    if (bytes > outputBytesMax || performance.now() > untilMs) break
  }
  return { results, changes }
}

/**
 * Makes the engine the most recently used, or drops it if its heap has grown. WebAssembly memory
 * never shrinks, so only dropping the engine frees it.
 */
function keepIfSmall(owner: string, engine: Engine): void {
  if (owner === latestOwner && engines.has(owner) && engine.heapBytes <= engineBytesMax) return
  latestOwner = owner
  engines.delete(owner)
  if (engine.heapBytes <= engineBytesMax) engines.set(owner, engine)
  else countDropped(engine.heapBytes)
  if (engines.size > enginesMax) engines.delete(engines.keys().next().value!)
}

function runJob(
  { version, calls }: Job,
  engine: Engine,
  keyspace: Keyspace,
  { contents, subscribers }: ScriptTask,
  nowUs: number,
): ScriptJobResult | MissingKeys {
  const output: JobOutput = { messages: [], refused: undefined }
  const replies: JobReply[] = []
  let bytes = 0
  for (const call of calls) {
    let reply: JobReply
    if (bytes > RedisLimits.replyBytesMax) reply = replyTooLarge
    else if ('script' in call) {
      const commands = new ScriptCommands(keyspace, contents, call, output, nowUs, subscribers)
      const mode = call.access === 'compile' ? 'compile' : version
      const seed = seedFrom(keyspace.random)
      try {
        reply = engine.evaluate({ ...call, mode, seed, call: (args) => commands.call(args) })
      } catch (thrown) {
        // An error of the script itself comes as a reply. Any other exception means that the
        // sandbox has aborted, usually for lack of memory or stack.
        return thrown instanceof MissingKeys ? thrown : { replies: outOfMemory, messages: [], refused: output.refused }
      }
    } else reply = encoded(keyspace.run(dataCommands.get(call[0]!)!, call), version)
    if (keyspace.work.isExhausted) return { replies: tooMuchWork.text, messages: [], refused: output.refused }
    bytes += replyBytes(reply)
    replies.push(reply)
  }
  return { replies, messages: output.messages, refused: output.refused }
}

function encoded(reply: Reply, version: RespVersion): JobReply {
  if (isError(reply)) return reply
  const writer = new ByteWriter()
  writeReply(writer, reply, version)
  return textOf(writer.written)
}
