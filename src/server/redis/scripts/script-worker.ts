/**
 * The entry point of a thread of the script pool (script-pool.ts). It runs the jobs of a task on a
 * copy of their keys, and returns their replies and changes. It never accesses the store.
 *
 * A job is one EVAL, or one EXEC with scripts. An engine is an instance of Lua. It serves only one
 * owner, which is a user in a bucket, because its memory may keep the data of earlier scripts.
 */
import { ByteWriter } from '../../../base/bytes.ts'
import { SeededRandom } from '../../../base/seeded-random.ts'
import { RedisLimits } from '../../../config.ts'
import { dataCommands } from '../../../model/redis/data-commands.ts'
import { Keyspace, replyTooLarge } from '../../../model/redis/keyspace.ts'
import { isError, type Reply, type RespVersion, replyBytes, writeReply } from '../../../model/redis/reply.ts'
import { tooMuchWork } from '../../../model/redis/work.ts'
import type { Content } from '../../../model/versions/mutation.ts'
import { countDropped } from '../../../os/free-memory.ts'
import { countCopied } from '../../../os/garbage.ts'
import { Engine } from './engine.ts'
import { type JobOutput, MissingKeys, ScriptCommands } from './script-commands.ts'
import type { Job, Missing, ScriptJobResult, TaskResult, WatchedTask } from './task.ts'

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

/** Returns 48 bits. With 32, two of 100,000 scripts would probably draw the same random numbers. */
const seedFrom = (random: SeededRandom): number => random.below(2 ** 16) * 2 ** 32 + random.u32()

export function runTask(task: WatchedTask): TaskResult | Missing {
  const { owner, jobs, contents, valueBytesMax, ttlMs, running } = task
  const nowMs = Math.floor(task.nowMs)
  for (const content of contents.values()) countCopied(content?.value.length ?? 0)
  const changes = new Map<string, Content | undefined>()
  const contentOf = (key: string): Content | undefined => (changes.has(key) ? changes : contents).get(key)
  const results: ScriptJobResult[] = []
  const untilMs = performance.now() + taskMsMax
  const random = new SeededRandom(task.seed)
  let bytes = 0
  for (const job of jobs) {
    const engine = engines.get(owner) ?? new Engine()
    const keyspace = new Keyspace({ nowMs, valueBytesMax, ttlMs, seed: seedFrom(random), contentOf })
    // Tells the pool which job is running, so that it can stop one that takes too long.
    Atomics.store(running, 0, results.length + 1)
    // As in Redis, each job sees a later microsecond than the one before it.
    const result = runJob(job, engine, keyspace, contents, Math.floor(task.nowMs * 1000) + results.length)
    Atomics.store(running, 0, 0)
    keepIfSmall(owner, engine)
    // Only the first job can ask for missing keys. A later job runs again in the next task.
    if (result instanceof MissingKeys) return results.length > 0 ? { results, changes } : { missing: result.keys }
    results.push(result)
    // A string is the error of a job that was stopped. Its changes are dropped.
    if (typeof result.replies !== 'string') for (const [key, content] of keyspace.changes) changes.set(key, content)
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
  engines.delete(owner)
  if (engine.heapBytes <= engineBytesMax) engines.set(owner, engine)
  else countDropped(engine.heapBytes)
  if (engines.size > enginesMax) engines.delete(engines.keys().next().value!)
}

function runJob(
  { version, calls }: Job,
  engine: Engine,
  keyspace: Keyspace,
  copy: WatchedTask['contents'],
  nowUs: number,
): ScriptJobResult | MissingKeys {
  const output: JobOutput = { messages: [], refused: undefined }
  const replies: Reply[] = []
  let bytes = 0
  for (const call of calls) {
    let reply: Reply
    if (bytes > RedisLimits.replyBytesMax) reply = replyTooLarge
    else if ('script' in call) {
      const commands = new ScriptCommands(keyspace, copy, call, output, nowUs)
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

/**
 * Encodes a reply for the serving thread. A reply may have views of large buffers, which would
 * otherwise be copied whole.
 */
function encoded(reply: Reply, version: RespVersion): Reply {
  if (isError(reply)) return reply
  const writer = new ByteWriter()
  writeReply(writer, reply, version)
  return { type: 'encoded', bytes: writer.written.slice() }
}
