/**
 * Runs quorum reads in groups, on the thread that received them. Replicas nearly always agree, so a
 * read only needs to learn that they do:
 *
 * 1. The coordinator reads this node's own replica, and builds the response.
 * 2. The reads that this thread began together, and whose keys have the same replicas, form a group.
 *    Nothing waits for a group to fill.
 * 3. The node thread has other replicas confirm their digests (digest-checks.ts).
 * 4. A confirmed read gets its response. Any other starts again, as a full read (quorum-read.ts).
 */
import { Limits } from '../../config.ts'
import type { Clock } from '../../env.ts'
import { tooLate } from '../quorum.ts'
import { digestsPerListMax, encodeDigestList, type KeyDigest } from '../replica/digest-list.ts'
import type {
  Callback,
  Confirmed,
  DigestCheck,
  ReadOptions,
  ReadResponse,
  Receipt,
  ResolvedBucket,
} from '../requests.ts'

/** Calls a function, at the latest when the thread has handled all that it has received so far. */
export type Defer = (run: () => void) => void

export type ReadGroupsOptions = {
  readonly clock: Clock
  readonly defer: Defer
  readonly check: (bucket: ResolvedBucket, request: DigestCheck, done: Callback<Confirmed>) => void
  readonly readInFull: (
    bucket: ResolvedBucket,
    key: Uint8Array,
    options: ReadOptions,
    done: Callback<ReadResponse>,
  ) => void
}

/** A read of this node's own replica. It owns its key. */
export type OwnRead = KeyDigest & {
  /** Complete but for its receipt, which has only this replica. */
  readonly response: ReadResponse
  readonly r: ReadOptions['r']
  readonly done: Callback<ReadResponse>
}

type Group = {
  readonly bucket: ResolvedBucket
  /** See `SharedRouting.readersAt`. */
  readonly readers: number
  readonly needed: number
  readonly replicas: number
  readonly epoch: number
  readonly timeoutMs: number
  readonly beganMs: number
  readonly reads: OwnRead[]
  isDurable: boolean
  bytes: number
}

/** While waiting reads hold this many bytes, further ones are full reads, which have a budget. */
const heldBytesMax = 4 * 2 ** 20
/** What a read holds beside its key and values. */
const overheadBytes = 512
const openGroupsMax = 32

export class ReadGroups {
  readonly #options: ReadGroupsOptions
  #open: Group[] = []
  #heldBytes = 0

  constructor(options: ReadGroupsOptions) {
    this.#options = options
  }

  get isFull(): boolean {
    return this.#heldBytes >= heldBytesMax
  }

  /** Adds a read that `needed` replicas must agree on, this node's included. */
  add(bucket: ResolvedBucket, readers: number, needed: number, timeoutMs: number | undefined, read: OwnRead): void {
    const { values, receipt } = read.response
    const isFirst = this.#open.length === 0
    const group = this.#groupOf(bucket, readers, needed, timeoutMs ?? Limits.timeoutMsDefault, receipt)
    let bytes = overheadBytes + read.key.length
    for (const { value } of values) bytes += value.length
    this.#heldBytes += bytes
    group.bytes += bytes
    group.isDurable &&= receipt.durable
    group.reads.push(read)
    if (group.reads.length === digestsPerListMax || this.#open.length === openGroupsMax) this.flush()
    else if (isFirst) this.#options.defer(this.flush)
  }

  /** Sends the open groups. */
  readonly flush = (): void => {
    const groups = this.#open
    this.#open = []
    for (const group of groups) this.#send(group)
  }

  #groupOf(
    bucket: ResolvedBucket,
    readers: number,
    needed: number,
    timeoutMs: number,
    { epoch, replicas }: Receipt,
  ): Group {
    for (const group of this.#open) {
      const hasSameReplicas = group.readers === readers && group.replicas === replicas && group.epoch === epoch
      if (hasSameReplicas && group.bucket === bucket && group.needed === needed && group.timeoutMs === timeoutMs)
        return group
    }
    const beganMs = this.#options.clock.monotonicMs()
    const group = { bucket, readers, needed, replicas, epoch, timeoutMs, beganMs, reads: [], isDurable: true, bytes: 0 }
    this.#open.push(group)
    return group
  }

  #send(group: Group): void {
    const { bucket, needed, epoch, isDurable, timeoutMs, reads } = group
    const digests = encodeDigestList(reads)
    const options = { timeoutMs }
    const request: DigestCheck = { op: 'confirm', bucketId: bucket.id, digests, needed, epoch, isDurable, options }
    this.#options.check(bucket, request, (error, confirmed) => {
      this.#heldBytes -= group.bytes
      if (confirmed === undefined) for (const { done } of reads) done(error, undefined)
      else this.#respond(group, confirmed)
    })
  }

  #respond(group: Group, { areSame, receipt }: Confirmed): void {
    /** By the number of values. */
    const receipts: Receipt[] = []
    for (const [at, read] of group.reads.entries()) {
      if (areSame[at] !== 1) {
        this.#readInFull(group, read)
        continue
      }
      const { values, etag, context } = read.response
      receipts[values.length] ??= receiptOf(group.bucket, receipt!, values.length)
      read.done(undefined, { values, etag, context, receipt: receipts[values.length]! })
    }
  }

  #readInFull({ bucket, beganMs, timeoutMs }: Group, { key, r, done }: OwnRead): void {
    const leftMs = Math.ceil(beganMs + timeoutMs - this.#options.clock.monotonicMs())
    if (leftMs <= 0) done(tooLate(), undefined)
    else this.#options.readInFull(bucket, key, { r, timeoutMs: leftMs }, done)
  }
}

function receiptOf({ consistency }: ResolvedBucket, receipt: Receipt, siblings: number): Receipt {
  const { acks, replicas, sloppy, durable, epoch, nodes } = receipt
  return consistency === 'strong'
    ? { acks, replicas, sloppy, durable, epoch, siblings, linearizable: true, nodes }
    : { acks, replicas, sloppy, durable, epoch, nodes, repaired: 0, siblings }
}
