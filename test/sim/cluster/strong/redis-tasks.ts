/**
 * What Redis clients do in strong buckets. They use the same keys as the clients of
 * strong-tasks.ts. Each request is one command sequence, which the history records as a
 * transaction.
 */
import { textOf } from '../../../../src/model/redis/binary-text.ts'
import { encodeCommandSequence, repliesIn } from '../../../../src/model/redis/command-sequence.ts'
import { dataCommands } from '../../../../src/model/redis/data-commands.ts'
import type { CommandSequenceRequest, TransactRequestOptions } from '../../../../src/model/requests.ts'
import type { Result } from '../../../linearizability/model.ts'
import { toBytes } from '../../../support/bytes.ts'
import type { Response, StrongOperation } from './strong-history.ts'
import type { Task, TaskContext, TaskKind } from './strong-tasks.ts'

const get = (key: string): StrongOperation => ({ op: 'get', key, command: ['get', key] })
const del = (key: string): StrongOperation => ({ op: 'delete', key, command: ['del', key] })
const set = (key: string, value: string): StrongOperation => ({ op: 'put', key, value, command: ['set', key, value] })

function setIfAbsent(key: string, value: string): StrongOperation {
  return { op: 'put', key, value, ifNoneMatch: '*', command: ['set', key, value, 'nx'] }
}

function add(key: string, by: 1 | -1): StrongOperation {
  return { op: 'increment', key, by, command: [by === 1 ? 'incr' : 'decr', key] }
}

/** Locks are missing, because a Redis reply has no ETag to serve as a fencing token. */
export const redisTasks: Partial<Record<TaskKind, (context: TaskContext) => Task>> = {
  *registers({ random, keys, newValue, deletePercent }) {
    const key = random.pick(keys)
    const write = (): StrongOperation => (random.chance(deletePercent, 100) ? del(key) : set(key, newValue()))
    const any = (): StrongOperation => (random.chance(1, 2) ? get(key) : write())
    const choice = random.below(4)
    // SET NX runs alone: a sequence goes on after it has failed, but the model's transaction ends.
    if (choice === 0) yield [setIfAbsent(key, newValue())]
    else if (choice === 1) yield [write()]
    else if (choice === 2) yield random.shuffle([write(), any(), any()])
    else yield random.shuffle([write(), ...keys.map(get)])
  },

  *counters({ random, keys }) {
    const key = random.pick(keys)
    if (random.chance(1, 20)) yield [get(key), del(key)]
    else yield random.chance(3, 4) ? [add(key, 1)] : [add(key, 1), get(key), add(key, 1)]
  },

  *transfers({ random, keys }) {
    const accounts = random.shuffle([...keys])
    yield random.chance(1, 3) ? accounts.map(get) : [add(accounts[0]!, -1), add(accounts[1]!, 1)]
  },
}

/** Returns the request that the Redis server makes of a `MULTI` with these commands. */
export function commandSequenceOf(
  operations: readonly StrongOperation[],
  valueBytesMax: number,
  options: TransactRequestOptions,
): CommandSequenceRequest {
  const calls = operations.map(({ command }) => ({ command: dataCommands.get(command![0]!)!, args: command! }))
  const [first, ...others] = new Set(operations.map(({ key }) => key))
  return {
    key: toBytes(first!),
    checks: others.map((key) => ({ op: 'check', key: toBytes(key), options: {} })),
    value: encodeCommandSequence({ version: 2, seed: 0, valueBytesMax, mayStop: false, isHeavy: false, calls }),
    neverGrows: calls.every(({ command }) => command.neverGrows),
    options,
  }
}

/** Translates the output of a command sequence for the history. Throws at an unexpected reply. */
export function responseOfOutput(operations: readonly StrongOperation[], output: Uint8Array): Response {
  const replies = repliesIn(output).map((reply) =>
    typeof reply === 'object' && reply !== null && 'bytes' in reply ? textOf(reply.bytes) : JSON.stringify(reply),
  )
  if (operations[0]!.ifNoneMatch !== undefined && replies[0] === nil) return { kind: 'refused', operation: 0 }
  return { kind: 'ok', results: operations.map((operation, index) => resultOf(operation, replies[index] ?? '')) }
}

const nil = '$-1\r\n'

function resultOf({ op, command }: StrongOperation, reply: string): Result {
  const integer = /^:(-?\d+)\r\n$/.exec(reply)?.[1]
  const bulk = reply === nil ? null : /^\$\d+\r\n(.*)\r\n$/.exec(reply)?.[1]
  if (op === 'put' && reply === '+OK\r\n') return {}
  if (op === 'get' && bulk !== undefined) return { value: bulk }
  if (op === 'increment' && integer !== undefined) return { value: integer }
  if (op === 'delete' && integer !== undefined) return { existed: integer === '1' }
  throw new Error(`Unexpected reply to ${command!.join(' ')}: ${reply}`)
}
