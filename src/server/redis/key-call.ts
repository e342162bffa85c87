/**
 * GET, SET and INCR in their usual forms are the store's own get, put and increment. So they need no
 * keyspace and no command sequence, and their shard applies them in place.
 */

import type { SunwiseError } from '../../base/errors.ts'
import { ScratchBytes } from '../../base/scratch-bytes.ts'
import { Limits } from '../../config.ts'
import { ok, type Reply } from '../../redis/reply.ts'
import { stringTypeOf, typeOf, wrongType } from '../../redis/values.ts'
import type { Callback, ClientSignal, ReadResponse, ResolvedBucket, WriteResponse } from '../../replication/requests.ts'
import { DefaultType } from '../../versions/content-types.ts'
import { smallCounterAt } from '../../versions/counter.ts'
import { permissionRefusal } from './calls.ts'
import type { RedisClient } from './client.ts'
import type { DataCall } from './data-calls.ts'
import { bucketNameOf } from './databases.ts'
import { refusalOf } from './errors.ts'

const { latin1Write } = Buffer.prototype
const nonAscii = /[\x80-\xff]/
const readOptions = { borrows: true, isStoredForm: true }
const keyBytes = new ScratchBytes()
const valueBytes = new ScratchBytes()
/** The router is done with a write when its method returns. */
const write = {
  op: 'put' as 'put' | 'increment',
  key: keyBytes.of(0),
  value: valueBytes.of(0),
  options: {
    ttlMs: undefined as number | undefined,
    contentType: undefined as string | undefined,
    needsResponse: false,
    signal: undefined as ClientSignal | undefined,
    user: undefined as string | undefined,
  },
}

/** Like `bytesOf` of redis/binary-text.ts, in memory that the next command reuses. */
function bytesIn(scratch: ScratchBytes, text: string): Uint8Array {
  const bytes = scratch.of(text.length)
  if (text.length > 48) latin1Write.call(bytes, text, 0, text.length)
  else for (let index = 0; index < text.length; index++) bytes[index] = text.charCodeAt(index)
  return bytes
}

/** Returns the integer in an argument, or NaN if it has none or a large one. */
function smallIntegerOf(text: string): number {
  return text.length > 16 ? Number.NaN : smallCounterAt(bytesIn(valueBytes, text), 0, text.length, false)
}

/** Returns the time to live that a SET gives, if any. NaN if the SET has other options. */
function ttlMsOf(args: readonly string[]): number | undefined {
  if (args.length === 3) return undefined
  const unit = args.length === 5 && args[3]!.length === 2 ? args[3]!.toLowerCase() : ''
  return unit === 'ex' ? 1000 * smallIntegerOf(args[4]!) : unit === 'px' ? smallIntegerOf(args[4]!) : Number.NaN
}

export type KeyCallResponse = ReadResponse | WriteResponse

/** Starts a command, and later calls `done`. Returns false instead for other commands and forms, and for their errors. */
export function startKeyCall(
  client: RedisClient,
  { command, args }: DataCall,
  done: Callback<KeyCallResponse>,
): boolean {
  const { buckets, router } = client.server.services
  const bucket = buckets.find(bucketNameOf(client))
  if (bucket === undefined || permissionRefusal(client, command) !== undefined) return false
  if (command.name === 'get') router.get(bucket, bytesIn(keyBytes, args[1]!), readOptions, done)
  else if (prepareWrite(bucket, command.name, args)) {
    write.key = bytesIn(keyBytes, args[1]!)
    write.options.signal = client.signal
    write.options.user = client.caller?.name
    router.mutate(bucket, write, done)
    write.value = write.key
  } else return false
  return true
}

const isPut = (name: string): boolean => name === 'set' || name === 'setex'

function prepareWrite(bucket: ResolvedBucket, name: string, args: readonly string[]): boolean {
  const { options } = write
  if (isPut(name)) {
    const ttlMs = name === 'set' ? ttlMsOf(args) : 1000 * smallIntegerOf(args[2]!)
    const value = args[name === 'set' ? 2 : 3]!
    const isTtl = ttlMs === undefined || (ttlMs > 0 && ttlMs <= Limits.ttlMsMax)
    if (!isTtl || value.length > bucket.valueBytesMax) return false
    write.op = 'put'
    write.value = bytesIn(valueBytes, value)
    options.ttlMs = ttlMs
    options.contentType = nonAscii.test(value) ? stringTypeOf(write.value) : DefaultType.text
  } else {
    const amount = name === 'incr' ? '1' : name === 'decr' ? '-1' : name === 'incrby' ? args[2]! : ''
    if ((bucket.consistency !== 'strong' && bucket.conflict !== 'merge') || Number.isNaN(smallIntegerOf(amount)))
      return false
    write.op = 'increment'
    write.value = bytesIn(valueBytes, amount)
    options.ttlMs = undefined
    options.contentType = undefined
  }
  options.needsResponse = write.op !== 'put'
  return true
}

/**
 * Returns the reply for what `done` has got. It is valid until another command starts. Undefined: the
 * command has changed nothing, and must run in full for its exact error.
 */
export function keyReplyOf(
  name: string,
  error: SunwiseError | undefined,
  response: KeyCallResponse | undefined,
): Reply | undefined {
  const isRefusal =
    error?.code === 'NOT_AN_INTEGER' || error?.code === 'INTEGER_OVERFLOW' || error?.code === 'WRONG_TYPE'
  if (isRefusal && error.outcome === 'none') return undefined
  if (error !== undefined) return refusalOf(error)
  if (response === undefined || isPut(name)) return ok
  if ('values' in response) {
    const stored = response.values[0]
    return stored === undefined ? null : typeOf(stored) === 'string' ? stored.value : wrongType
  }
  const total = smallCounterAt(response.value!, 0, response.value!.length, false)
  return Number.isNaN(total) ? BigInt(String.fromCharCode(...response.value!)) : total
}
