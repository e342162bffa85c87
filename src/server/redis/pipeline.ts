/**
 * The commands of one connection, from their start until their replies are next in order.
 *
 * Commands on different slots run concurrently. Those of one slot wait in its **slot queue**, and
 * run in the order of their arrival. Neighbours in a queue that have the same key run as one
 * request, so that a pipeline on a hot key needs one sync. So do scripts. Any other command runs
 * **alone**.
 */
import { SunwiseError } from '../../base/errors.ts'
import { stackOf } from '../../base/events.ts'
import { anonymous } from '../../cluster/topology/requester.ts'
import { countDropped } from '../../os/free-memory.ts'
import { isError, Refusal, type Reply, replyBytes } from '../../redis/reply.ts'
import { mayPipeline, tooManyRequests } from '../admission.ts'
import { Operation } from '../client-counters.ts'
import { permissionRefusal } from './calls.ts'
import type { Command, CommandCall, RedisClient } from './client.ts'
import {
  type DataCall,
  isDataCall,
  nothingWatched,
  partsMax,
  type Replied,
  runAnywhere,
  runInSlot,
} from './data-calls.ts'
import { refusalOf, StoreRefusal } from './errors.ts'

/** Beyond these limits no further command starts, and TCP slows the client down. */
const depthMax = 256
const commandBytesMax = 512 * 1024
const expectedBytesMax = 8 * 1024 * 1024
/** Size of the commands that run as one request. */
const joinedBytesMax = 64 * 1024
/** A larger reply must fit into the thread's budget. */
const smallReplyBytesMax = 64 * 1024
/** So must a larger command, while it runs. The number of running commands limits the smaller ones. */
const smallCommandBytesMax = 1024
const bodyBytesOf = (bytes: number): number => (bytes > smallCommandBytesMax ? bytes : 0)

const clientError = new SunwiseError('BAD_REQUEST', 'The command was refused')
const overloaded = new SunwiseError('OVERLOADED', 'Too many large replies wait for slow clients; try again')
const abandoned = new Refusal('ERR the connection is closed')
const dropped = new SunwiseError(
  'OVERLOADED',
  'The command has run, but its reply was dropped, because too many large replies wait for slow clients',
  { outcome: 'unknown' },
)

type Entry = {
  readonly call: CommandCall | undefined
  /** Size of the command, and then of its reply. */
  bytes: number
  readonly startedAtMs: number
  /** Its user, and what it has reserved in `Admission.requests`. */
  readonly user: string
  readonly requests: number
  reply: Reply | undefined
}

export class RedisPipeline {
  /** Size of the replies that are not next in order yet, or were not taken. */
  replyBytes = 0
  readonly #client: RedisClient
  readonly #onReply: () => void
  #entries: (Entry | undefined)[] = []
  /** The entries before this index were taken, and are undefined so that their memory is free. */
  #first = 0
  /** The commands that wait, for each slot that has a running one or will have. */
  readonly #slotQueues = new Map<number, Entry[]>()
  /** Slots whose queues have not started, so that more commands can join. */
  #newSlotQueues: number[] = []
  #unfinished = 0
  #commandBytes = 0
  #isAlone = false
  /** Expected size of the next reply. It follows recent ones, and starts cautiously. */
  #expectedBytes = expectedBytesMax / 32

  /** `onReply` is called when a command has finished. */
  constructor(client: RedisClient, onReply: () => void) {
    this.#client = client
    this.#onReply = onReply
  }

  get isEmpty(): boolean {
    return this.#first === this.#entries.length
  }

  get isRunning(): boolean {
    return this.#unfinished > 0
  }

  get hasCapacity(): boolean {
    if (this.#isAlone || this.#entries.length - this.#first >= depthMax) return false
    const { user = anonymous.name, server } = this.#client
    const { requests, bodies } = server.services.admission
    if (this.isRunning && !mayPipeline(requests, user)) return false
    if (this.#commandBytes > smallCommandBytesMax && !bodies.fits(user, bodies.max / 2)) return false
    return this.#commandBytes < commandBytesMax && this.#unfinished * this.#expectedBytes < expectedBytesMax
  }

  /** Removes and returns the next reply, if its command has finished. */
  takeReply(): Reply | undefined {
    const entry = this.#entries[this.#first]
    if (entry?.reply === undefined) return undefined
    this.replyBytes -= entry.bytes
    this.#entries[this.#first] = undefined
    if (++this.#first === this.#entries.length || this.#first === depthMax) {
      this.#entries = this.isEmpty ? [] : this.#entries.slice(this.#first)
      this.#first = 0
    }
    return entry.reply
  }

  /** Adds a command that needs no work. */
  addReply(reply: Reply): void {
    this.#finish(this.#add(undefined, 0, 0), reply)
  }

  /** Starts a command while no other is in the pipeline. */
  addAlone(call: CommandCall, bytes: number): void {
    const entry = this.#admit(call, bytes, Math.min(call.keys.length, partsMax))
    if (entry === undefined) return
    this.#isAlone = true
    serve(this.#client, call, (reply) => {
      this.#isAlone = false
      this.#finish(entry, reply)
    })
  }

  /**
   * Adds a command whose keys have one slot. Call `startSlotQueues` when no further one follows
   * now.
   */
  addToSlotQueue(call: CommandCall, bytes: number, slot: number): void {
    const entry = this.#admit(call, bytes, 1)
    if (entry === undefined) return
    const slotQueue = this.#slotQueues.get(slot)
    if (slotQueue !== undefined) return void slotQueue.push(entry)
    if (call.command.role === 'write' || keepsOrder(entry)) {
      this.#slotQueues.set(slot, [entry])
      return void this.#newSlotQueues.push(slot)
    }
    // Most reads on a single node end at once, and never need a queue.
    if (!this.#run([entry], slot)) this.#slotQueues.set(slot, [])
  }

  startSlotQueues(): void {
    if (this.#newSlotQueues.length === 0) return
    const slots = this.#newSlotQueues
    this.#newSlotQueues = []
    for (const slot of slots) this.#advance(slot)
  }

  #advance(slot: number): void {
    const slotQueue = this.#slotQueues.get(slot)!
    // Nothing may start after the client has given up: it may have written the key elsewhere since.
    if (slotQueue.length > 0 && !this.#client.signal.aborted) {
      if (!this.#run(slotQueue.splice(0, joinedCount(slotQueue)), slot)) return
      // They have run on this thread, which other connections need too.
      if (slotQueue.length > 0) return this.#advanceLater(slot)
    }
    this.#slotQueues.delete(slot)
    for (const entry of slotQueue) this.#finish(entry, abandoned)
  }

  #advanceLater(slot: number): void {
    this.#client.server.services.scheduler.defer(this.#client, () => this.#advance(slot))
  }

  /**
   * Runs the first commands of a queue. Returns true if they have ended, and else advances the
   * queue later.
   */
  #run(entries: readonly Entry[], slot: number): boolean {
    let hasEnded = false
    let hasReturned = false
    const replied = (replies: readonly Reply[] | Refusal): void => {
      hasEnded = true
      const count = replies instanceof Refusal ? entries.length : replies.length
      if (count < entries.length) this.#slotQueues.get(slot)!.unshift(...entries.slice(count))
      for (let at = 0; at < count; at++) this.#finish(entries[at]!, replies instanceof Refusal ? replies : replies[at]!)
      if (!hasReturned) return
      const isDue =
        this.#slotQueues.get(slot)!.length === 0 || this.#client.server.services.scheduler.mayWork(this.#client)
      if (isDue) this.#advance(slot)
      else this.#advanceLater(slot)
    }
    const first = entries[0]!.call!
    if (keyOf(first) === undefined) serveAll(this.#client, entries, replied)
    else runInSlot(this.#client, { calls: entries.map(dataCallOf), watched: nothingWatched, mayStop: true }, replied)
    hasReturned = true
    return hasEnded
  }

  /** Adds a command that makes this many requests at a time. Refuses it if that exceeds its user's share. */
  #admit(call: CommandCall, bytes: number, requests: number): Entry | undefined {
    const { user = anonymous.name, server } = this.#client
    const { admission } = server.services
    // Before a login the permit counts the memory, and AUTH must not fail for lack of it.
    if (this.#client.user === undefined) return this.#add(call, 0, 0)
    const hasMemory = bodyBytesOf(bytes) === 0 || admission.bodies.admits(user, bytes)
    if (hasMemory && (requests === 0 || admission.requests.fits(user, requests)))
      return this.#add(call, bytes, requests)
    this.addReply(refusalOf(tooManyRequests))
    return undefined
  }

  #add(call: CommandCall | undefined, bytes: number, requests: number): Entry {
    const { user = anonymous.name, server } = this.#client
    const { counters, admission } = server.services
    const entry = { call, bytes, startedAtMs: counters.beginCall(), user, requests, reply: undefined }
    admission.requests.reserve(user, requests)
    admission.bodies.reserve(user, bodyBytesOf(bytes))
    this.#entries.push(entry)
    this.#unfinished++
    this.#commandBytes += bytes
    return entry
  }

  #finish(entry: Entry, given: Reply): void {
    const { services } = this.#client.server
    const command = entry.call?.command
    const bytes = replyBytes(given)
    const isRefused = bytes > smallReplyBytesMax && !this.#hasSpace(entry, bytes)
    const reply = isRefused ? refusalOf(mayWrite(command) ? dropped : overloaded) : given
    if (isRefused) countDropped(bytes)
    this.#unfinished--
    services.admission.requests.release(entry.user, entry.requests)
    services.admission.bodies.release(entry.user, bodyBytesOf(entry.bytes))
    this.#commandBytes -= entry.bytes
    this.#expectedBytes = Math.max(bytes, this.#expectedBytes - (this.#expectedBytes >> 3))
    entry.reply = reply
    entry.bytes = isRefused ? 0 : bytes
    this.replyBytes += entry.bytes
    const error = reply instanceof StoreRefusal ? reply.error : isError(reply) ? clientError : undefined
    if (error?.code === 'INTERNAL' && error.cause !== undefined) {
      services.logger?.emit('node.error', {
        what: `The Redis command ${command?.name} failed`,
        error: stackOf(error.cause),
      })
    }
    services.counters.call(operationOf(command), error, entry.startedAtMs)
    this.#onReply()
  }

  /** A write cannot be sent again, so its reply may also use half of the memory for buffers. */
  #hasSpace({ user, call }: Entry, bytes: number): boolean {
    const { responses, buffers } = this.#client.server.services.admission
    if (responses.admits(user, bytes)) return true
    return mayWrite(call?.command) && buffers.fits(user, bytes + buffers.max / 2)
  }
}

/** Runs any command, and calls `done` once, possibly at once. */
export function serve(client: RedisClient, call: CommandCall, done: (reply: Reply) => void): void {
  let reply: Reply | Promise<Reply>
  try {
    reply =
      permissionRefusal(client, call.command) ??
      ('serve' in call.command ? call.command.serve(client, call.args) : runAnywhere(client, call as DataCall))
  } catch (thrown) {
    reply = refusalOf(thrown)
  }
  if (reply instanceof Promise) reply.then(done, (thrown) => done(refusalOf(thrown)))
  else done(reply)
}

function serveAll(client: RedisClient, entries: readonly Entry[], done: Replied): void {
  const replies: Reply[] = []
  let left = entries.length
  for (const [at, { call }] of entries.entries()) {
    serve(client, call!, (reply) => {
      replies[at] = reply
      if (--left === 0) done(replies)
    })
  }
}

/** Scripts and EXEC have a lower role than the commands within them. */
export function mayWrite(command: Command | undefined): boolean {
  if (command === undefined) return false
  const { name, role } = command
  return role === 'write' || role === 'admin' || name === 'exec' || name === 'eval' || name === 'evalsha'
}

const keepsOrder = ({ call }: Entry): boolean => 'keepsOrder' in call!.command
const dataCallOf = ({ call }: Entry): DataCall => call as DataCall

/** Returns the key of a data command that has only one. */
function keyOf(call: CommandCall): string | undefined {
  return call.keys.length === 1 && isDataCall(call) ? call.keys[0] : undefined
}

/** Returns how many commands at the front of a queue run as one request. */
function joinedCount(slotQueue: readonly Entry[]): number {
  const key = keyOf(slotQueue[0]!.call!)
  const joins = (entry: Entry): boolean =>
    key === undefined ? keepsOrder(slotQueue[0]!) && keepsOrder(entry) : keyOf(entry.call!) === key
  let bytes = slotQueue[0]!.bytes
  let count = 1
  for (; count < slotQueue.length && joins(slotQueue[count]!); count++) {
    bytes += slotQueue[count]!.bytes
    if (bytes > joinedBytesMax) break
  }
  return count
}

function operationOf(command: Command | undefined): number {
  if (command === undefined) return Operation.other
  if ('run' in command) return command.role === 'read' ? Operation.get : Operation.put
  return command.name === 'exec' || command.keys?.countAt !== undefined ? Operation.transaction : Operation.other
}
