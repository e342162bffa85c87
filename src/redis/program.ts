/**
 * A program is data commands on keys of one slot, as the operand of one mutation. The leader runs it
 * within a step (versions/strong/step.ts), so it is atomic, and a repeat of it counts once. The layers
 * between know no Redis commands. It has the version of the peer message. Little-endian:
 *
 *   program   u8 RESP version | u8 1: may stop | u32 seed | u32 valueBytesMax
 *             | commands, each { u32 count, count x { u32 length, argument } }
 *   output    for each command that has run { u32 length, its reply in RESP }
 */
import { pooledBytes, pooledCopyOf } from '../base/byte-pool.ts'
import { ByteReader, ByteWriter, putU32 } from '../base/bytes.ts'
import { Limits } from '../config.ts'
import type { Content } from '../versions/mutation.ts'
import type { ProgramOutput } from '../versions/strong/step.ts'
import { textOf } from './binary-text.ts'
import { type Args, type DataCommand, hasArity } from './command.ts'
import { dataCommands } from './data-commands.ts'
import { Keyspace } from './keyspace.ts'
import { Refusal, type Reply, type RespVersion, writeReply } from './reply.ts'

export type Program = {
  readonly version: RespVersion
  readonly seed: number
  readonly valueBytesMax: number
  /** The commands are neighbours in a pipeline, and no transaction. See `mustStop`. */
  readonly mayStop: boolean
  readonly calls: readonly { readonly command: DataCommand; readonly args: Args }[]
}

const headBytes = 10
const writerBytesKept = 64 * 1024
/** A reply of this size fits, however large the earlier ones of its program are. */
const smallReplyBytes = 1024
const writer = new ByteWriter()

export function encodeProgram({ version, seed, valueBytesMax, mayStop, calls }: Program): Uint8Array {
  let size = headBytes
  for (const { args } of calls) for (const arg of args) size += 4 + arg.length
  const bytes = pooledBytes(size + 4 * calls.length)
  bytes[0] = version
  bytes[1] = Number(mayStop)
  putU32(bytes, 2, seed)
  putU32(bytes, 6, valueBytesMax)
  let at = headBytes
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

/** Returns undefined for any bytes that `encodeProgram` cannot have made. */
export function decodeProgram(bytes: Uint8Array): Program | undefined {
  const reader = new ByteReader(bytes)
  const version = reader.u8()
  const flags = reader.u8()
  const seed = reader.u32()
  const valueBytesMax = reader.u32()
  const text = textOf(bytes)
  const calls: Program['calls'][number][] = []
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
  const isValid =
    !reader.failed && (version === 2 || version === 3) && flags <= 1 && valueBytesMax <= Limits.valueBytesMax
  return isValid ? { version, seed, valueBytesMax, mayStop: flags === 1, calls } : undefined
}

/**
 * Whether the further commands of a pipeline must wait for another run. Together they would keep other
 * clients waiting, or fail at limits that none of them reaches alone.
 */
export function mustStop({ workBytes }: Keyspace, outputBytes: number): boolean {
  return workBytes + outputBytes > Limits.redisJoinedWorkBytesMax
}

/** Runs an encoded program. Returns undefined if it is malformed. */
export function runProgram(
  operand: Uint8Array,
  nowMs: number,
  contentOf: (key: string) => Content | undefined,
): ProgramOutput | undefined {
  const program = decodeProgram(operand)
  if (program === undefined) return undefined
  const { version, seed, valueBytesMax, mayStop, calls } = program
  const keyspace = new Keyspace({ nowMs, valueBytesMax, seed, contentOf })
  writer.clear(writerBytesKept)
  for (const { command, args } of calls) {
    if (mayStop && mustStop(keyspace, writer.length)) break
    const reply = keyspace.run(command, args, Math.max(smallReplyBytes, Limits.redisReplyBytesMax - writer.length))
    const at = writer.length
    writer.u32(0)
    writeReply(writer, reply, version)
    putU32(writer.written, at, writer.length - at - 4)
  }
  return { changes: keyspace.changes, output: pooledCopyOf(writer.written), workBytes: keyspace.workBytes }
}

/** Returns the replies in a program's output. They are views of it. */
export function repliesIn(output: Uint8Array): Reply[] {
  const reader = new ByteReader(output)
  const replies: Reply[] = []
  while (reader.remaining > 0 && !reader.failed) {
    const bytes = reader.view()
    replies.push(bytes[0] === 0x2d ? new Refusal(textOf(bytes.subarray(1, -2))) : { type: 'encoded', bytes })
  }
  return replies
}
