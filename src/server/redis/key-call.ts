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
import { smallCounterAt } from '../../versions/counter.ts'
import { permissionRefusal } from './calls.ts'
import type { RedisClient } from './client.ts'
import type { DataCall } from './data-calls.ts'
import { bucketNameOf } from './databases.ts'
import { refusalOf } from './errors.ts'

const readOptions = { borrows: true, isStoredForm: true }
const keyBytes = new ScratchBytes()
const valueBytes = new ScratchBytes()
/** The router is done with a write when its method returns. */
const write = {
  op: 'put' as 'put' | 'increment',
  key: keyBytes.of(0),
  value: valueBytes.of(0),
  options: {
    ttlMs: Number.POSITIVE_INFINITY,
    contentType: undefined as string | undefined,
    needsResponse: false,
    signal: undefined as ClientSignal | undefined,
    user: undefined as string | undefined,
  },
}

/** Like `bytesOf` of redis/binary-text.ts, in memory that the next command reuses. */
function bytesIn(scratch: ScratchBytes, text: string): Uint8Array {
  const bytes = scratch.of(text.length)
  if (text.length > 48) Buffer.prototype.latin1Write.call(bytes, text, 0, text.length)
  else for (let index = 0; index < text.length; index++) bytes[index] = text.charCodeAt(index)
  return bytes
}

/** Returns the integer in an argument, or NaN if it has none or a large one. */
function smallIntegerOf(text: string): number {
  return text.length > 16 ? Number.NaN : smallCounterAt(bytesIn(valueBytes, text), 0, text.length, false)
}

/** Returns the time to live of a SET without other options. Otherwise NaN. */
function ttlMsOf(args: readonly string[]): number {
  if (args.length === 3) return Number.POSITIVE_INFINITY
  const unit = args.length === 5 && args[3]!.length === 2 ? args[3]!.toLowerCase() : ''
  return unit === 'ex' ? 1000 * smallIntegerOf(args[4]!) : unit === 'px' ? smallIntegerOf(args[4]!) : Number.NaN
}

/** Runs one command at a time. */
export class KeyCall {
  readonly #client: RedisClient
  readonly #finish: (reply: Reply) => void
  readonly #runInFull: () => void

  /** A reply is valid only until `finish` starts another command. */
  constructor(client: RedisClient, finish: (reply: Reply) => void, runInFull: () => void) {
    this.#client = client
    this.#finish = finish
    this.#runInFull = runInFull
  }

  /** Calls `finish` with the reply. Calls `runInFull` instead for other commands and forms, and for their errors. */
  run({ command, args }: DataCall): void {
    const client = this.#client
    const { buckets, router } = client.server.services
    const bucket =
      permissionRefusal(client, command) === undefined ? buckets.find(bucketNameOf(client.database)) : undefined
    if (bucket === undefined) return this.#runInFull()
    switch (command.name) {
      case 'get':
        return router.get(bucket, bytesIn(keyBytes, args[1]!), readOptions, this.#onRead)
      case 'set':
        return this.#put(bucket, args[1]!, args[2]!, ttlMsOf(args))
      case 'setex':
        return this.#put(bucket, args[1]!, args[3]!, 1000 * smallIntegerOf(args[2]!))
      case 'incr':
        return this.#increment(bucket, args[1]!, '1')
      case 'decr':
        return this.#increment(bucket, args[1]!, '-1')
      case 'incrby':
        return Number.isNaN(smallIntegerOf(args[2]!)) ? this.#runInFull() : this.#increment(bucket, args[1]!, args[2]!)
      default:
        this.#runInFull()
    }
  }

  #put(bucket: ResolvedBucket, key: string, value: string, ttlMs: number): void {
    const isTtl = ttlMs === Number.POSITIVE_INFINITY || (ttlMs > 0 && ttlMs <= Limits.ttlMsMax)
    if (isTtl && value.length <= bucket.valueBytesMax) this.#write(bucket, 'put', key, value, ttlMs, this.#onPut)
    else this.#runInFull()
  }

  #increment(bucket: ResolvedBucket, key: string, amount: string): void {
    if (bucket.consistency !== 'strong') this.#runInFull()
    else this.#write(bucket, 'increment', key, amount, Number.POSITIVE_INFINITY, this.#onIncremented)
  }

  #write(
    bucket: ResolvedBucket,
    op: typeof write.op,
    key: string,
    value: string,
    ttlMs: number,
    done: Callback<WriteResponse>,
  ): void {
    const { signal, caller, server } = this.#client
    const { options } = write
    write.op = op
    write.key = bytesIn(keyBytes, key)
    write.value = bytesIn(valueBytes, value)
    options.ttlMs = ttlMs
    options.contentType = op === 'put' ? stringTypeOf(write.value) : undefined
    options.needsResponse = op !== 'put'
    options.signal = signal
    options.user = caller?.name
    server.services.router.mutate(bucket, write, done)
    write.value = write.key
  }

  readonly #onRead: Callback<ReadResponse> = (error, response) => {
    if (response === undefined) return this.#finish(refusalOf(error))
    const stored = response.values[0]
    this.#finish(stored === undefined ? null : typeOf(stored) === 'string' ? stored.value : wrongType)
  }

  readonly #onPut = (error: SunwiseError | undefined): void => this.#finish(error === undefined ? ok : refusalOf(error))

  readonly #onIncremented: Callback<WriteResponse> = (error, response) => {
    if (error?.code === 'NOT_AN_INTEGER' || error?.code === 'INTEGER_OVERFLOW') return this.#runInFull()
    if (response === undefined) return this.#finish(refusalOf(error))
    const total = smallCounterAt(response.value!, 0, response.value!.length, false)
    this.#finish(Number.isNaN(total) ? BigInt(String.fromCharCode(...response.value!)) : total)
  }
}
