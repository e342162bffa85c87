/**
 * A command sequence is a list of data commands on keys of one slot, sent as the operand of one
 * mutation. The leader runs the sequence within a step (model/versions/strong/step.ts), so it is
 * atomic, and a retry is applied only once. The layers in between know nothing about Redis
 * commands. The version of a packet covers this format. Little-endian:
 *
 *   sequence  u8 RESP version | u8 flags | u32 seed | u32 valueBytesMax | [u64 ttlMs]
 *             | commands, each { u32 count, count x { u32 length, argument } }
 *   flags     1: may stop, 2: is heavy, 4: has ttlMs
 *   output    for each command that has run { u32 length, its reply in RESP, [reason] }.
 *             Empty if the sequence exceeds its limit on work. It has then changed nothing.
 *   reason    only after an error that has one: its name | CRLF | the missing feature, if any
 */

import { ByteReader, ByteWriter, putU32, putU64 } from '../../base/bytes.ts'
import { errorReasons } from '../../base/errors.ts'
import { pooledBytes, pooledCopyOf } from '../../base/memory/byte-pool.ts'
import { Limits, RedisLimits } from '../../config.ts'
import type { Content } from '../versions/mutation.ts'
import type { CommandSequenceOutput } from '../versions/strong/step.ts'
import { textOf } from './binary-text.ts'
import { type Args, type DataCommand, hasArity } from './command.ts'
import { dataCommands } from './data-commands.ts'
import { Keyspace } from './keyspace.ts'
import { Refusal, type Reply, type RespVersion, replyBytes, writeReply } from './reply.ts'

export type CommandSequence = {
  readonly version: RespVersion
  readonly seed: number
  readonly valueBytesMax: number
  /** The default time to live of the bucket, if it has one. */
  readonly ttlMs?: number | undefined
  /** The commands come from a pipeline, not a transaction, so the run may stop after any of them. See `runCommands`. */
  readonly mayStop: boolean
  /** The sequence has waited for its turn as heavy work, so it gets the higher work limit. */
  readonly isHeavy: boolean
  readonly calls: readonly { readonly command: DataCommand; readonly args: Args }[]
}

const Flag = { mayStop: 1, isHeavy: 2, hasTtl: 4 } as const
const headBytes = 10
const writerBytesKept = 64 * 1024
/** A reply up to this size is always allowed, however large the earlier replies of its sequence are. */
const smallReplyBytes = 1024
const writer = new ByteWriter()

export function encodeCommandSequence({
  version,
  seed,
  valueBytesMax,
  ttlMs,
  mayStop,
  isHeavy,
  calls,
}: CommandSequence): Uint8Array {
  let at = headBytes + (ttlMs === undefined ? 0 : 8)
  let size = at
  for (const { args } of calls) for (const arg of args) size += 4 + arg.length
  const bytes = pooledBytes(size + 4 * calls.length)
  bytes[0] = version
  bytes[1] = (mayStop ? Flag.mayStop : 0) | (isHeavy ? Flag.isHeavy : 0) | (ttlMs === undefined ? 0 : Flag.hasTtl)
  putU32(bytes, 2, seed)
  putU32(bytes, 6, valueBytesMax)
  if (ttlMs !== undefined) putU64(bytes, headBytes, ttlMs)
  for (const { command, args } of calls) {
    putU32(bytes, at, args.length)
    at += 4
    for (let index = 0; index < args.length; index++) {
      const arg = index === 0 ? command.name : args[index]!
      putU32(bytes, at, arg.length)
      at += 4
      for (let offset = 0; offset < arg.length; offset++) bytes[at++] = arg.charCodeAt(offset)
    }
  }
  return bytes
}

/** Returns undefined for any bytes that `encodeCommandSequence` cannot have made. */
function decodeCommandSequence(bytes: Uint8Array): CommandSequence | undefined {
  const reader = new ByteReader(bytes)
  const version = reader.u8()
  const flags = reader.u8()
  const seed = reader.u32()
  const valueBytesMax = reader.u32()
  const ttlMs = (flags & Flag.hasTtl) === 0 ? undefined : reader.u64()
  const text = textOf(bytes)
  const calls: CommandSequence['calls'][number][] = []
  while (reader.remaining > 0 && !reader.failed) {
    const args: string[] = []
    for (let left = reader.u32(); left > 0 && !reader.failed; left--) {
      const length = reader.u32()
      const at = bytes.length - reader.remaining
      if (reader.skip(length)) args.push(text.slice(at, at + length))
    }
    const command = dataCommands.get(args[0] ?? '')
    if (command === undefined || !hasArity(command, args)) return undefined
    calls.push({ command, args })
  }
  if (reader.failed || (version !== 2 && version !== 3) || flags > 7) return undefined
  if (valueBytesMax > Limits.valueBytesMax || (ttlMs ?? 0) > Limits.ttlMsMax) return undefined
  const mayStop = (flags & Flag.mayStop) !== 0
  const isHeavy = (flags & Flag.isHeavy) !== 0
  return { version, seed, valueBytesMax, ttlMs, mayStop, isHeavy, calls }
}

/**
 * Returns the work limit of a run. Commands first run with a small limit. If they exceed it, they
 * run again as heavy work (server/redis/heavy-work.ts).
 */
export const unitsMaxOf = (isHeavy: boolean): number =>
  isHeavy ? RedisLimits.workUnitsMax : RedisLimits.lightWorkUnitsMax

/**
 * Runs commands in order, and returns their replies. Returns none if the commands exceed the limit
 * on work. The caller must then drop the changes of the keyspace.
 *
 * With `mayStop`, only the first command must run. The others wait for another run if they would
 * keep other clients waiting, or would fail at a limit that none of them reaches alone.
 */
export function runCommands(
  keyspace: Keyspace,
  { calls, mayStop }: Pick<CommandSequence, 'calls' | 'mayStop'>,
): Reply[] {
  const { work } = keyspace
  const replies: Reply[] = []
  let bytes = 0
  let unitsOfFirst = 0
  for (const { command, args } of calls) {
    const reply = keyspace.run(command, args, Math.max(smallReplyBytes, RedisLimits.replyBytesMax - bytes))
    if (work.isExhausted) return mayStop ? replies : []
    if (replies.push(reply) === calls.length) break
    // Do not count the first command's work: it decodes the value, which makes later commands
    // cheap.
    if (replies.length === 1) unitsOfFirst = work.units
    bytes += replyBytes(reply)
    if (mayStop && work.units - unitsOfFirst + bytes > RedisLimits.lightWorkUnitsMax) break
  }
  return replies
}

/** Runs an encoded command sequence. Returns undefined if it is malformed. */
export function runCommandSequence(
  operand: Uint8Array,
  nowMs: number,
  contentOf: (key: string) => Content | undefined,
  storeTimeOffsetMs = 0,
): CommandSequenceOutput | undefined {
  const commandSequence = decodeCommandSequence(operand)
  if (commandSequence === undefined) return undefined
  const { version, seed, valueBytesMax, ttlMs, isHeavy } = commandSequence
  const keyspace = new Keyspace({
    nowMs,
    storeTimeOffsetMs,
    valueBytesMax,
    ttlMs,
    seed,
    contentOf,
    unitsMax: unitsMaxOf(isHeavy),
  })
  const replies = runCommands(keyspace, commandSequence)
  writer.clear(writerBytesKept)
  for (const reply of replies) {
    const at = writer.length
    writer.u32(0)
    writeReply(writer, reply, version)
    if (reply instanceof Refusal && reply.reason !== undefined)
      writer.rawText(`${reply.reason}\r\n${reply.feature ?? ''}`)
    putU32(writer.written, at, writer.length - at - 4)
  }
  const changes = replies.length === 0 ? new Map() : keyspace.strongChanges
  return { changes, output: pooledCopyOf(writer.written), workUnits: keyspace.work.units }
}

function refusalIn(bytes: Uint8Array): Refusal {
  // The text has no line break, because `writeReply` replaces them.
  const [text, name, feature] = textOf(bytes.subarray(1)).split('\r\n')
  return new Refusal(
    text!,
    errorReasons.find((reason) => reason === name),
    feature || undefined,
  )
}

/** Returns the replies in the output of a command sequence, as views of `output`. */
export function repliesIn(output: Uint8Array): Reply[] {
  const reader = new ByteReader(output)
  const replies: Reply[] = []
  while (reader.remaining > 0 && !reader.failed) {
    const bytes = reader.view()
    replies.push(bytes[0] === 0x2d ? refusalIn(bytes) : { type: 'encoded', bytes })
  }
  return replies
}
