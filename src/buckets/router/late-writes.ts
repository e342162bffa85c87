/**
 * The base class of a write in an available or a merging bucket, which may outlive its connection.
 *
 * Say a Redis client sends `SET k old` behind other commands and closes. Then it puts `new` through
 * another connection. The node still runs the SET, but as a **late write**: it takes a stamp from
 * before the close (`LateStamps`), and never a newer one. It first reads the key, and replaces only
 * what is older than that stamp. So `new` stays, as if the SET had run at once.
 *
 * A write that began before the close must take no new stamp either. So the coordinator aborts it
 * like any write whose client has gone, and it then starts again as a late write.
 */
import { SunwiseError } from '../../base/errors.ts'
import type { KeyRecord } from '../../engine/frames/key-record.ts'
import { decodedSet } from '../../engine/frames/key-record.ts'
import { ResponseFrame } from '../../engine/frames/response-frame.ts'
import type { Callback, LateStamps, ResolvedBucket, WriteRequestOptions, WriteResponse } from '../../model/requests.ts'
import { ActorRegistry } from '../../model/versions/actor-registry.ts'
import type { Mutation } from '../../model/versions/mutation.ts'
import { decodeMutation, mutationBytes, writeMutation } from '../../model/versions/mutation-codec.ts'
import type { ActorTable, VersionSet } from '../../model/versions/version-set.ts'
import { ClientRequest, type RouterParts } from './client-request.ts'
import { KeyRead, KeyReads } from './key-reads.ts'
import type { RecordFormat } from './response-builder.ts'

/** The record of a key, with its tombstones and stamps. `portable` is the encoded `set`. */
export type KeyVersions = { readonly set: VersionSet; readonly actors: ActorTable; readonly portable: Uint8Array }

class RecordRead extends KeyRead {
  protected override onRecord(): void {
    this.deliverNothing()
  }
}

/** Reads like a client, within the same limits of memory. But it builds no response, and leaves the key in `record`. */
export class RecordReads extends KeyReads {
  constructor(parts: RouterParts, format: RecordFormat) {
    super(parts, format, RecordRead)
  }

  override mayUseRecord(): boolean {
    return false
  }
}

export abstract class LastingWrite extends ClientRequest<WriteResponse> {
  readonly #reads: RecordReads
  #stamps: LateStamps | undefined = undefined
  #keyHash = 0
  #isLate = false
  #stampUs = 0

  constructor(parts: RouterParts, reads: RecordReads) {
    super(parts)
    this.#reads = reads
  }

  /** Sends the frame as an ordinary write. */
  protected abstract submit(): void

  /** Sends `mutation` as a late write, or ends the request. */
  protected abstract submitLate(mutation: Mutation, stampUs: number): void

  /** Handles the final result. */
  protected abstract onWritten(result: ResponseFrame | SunwiseError): void

  /** Like `run`. `stampUs` is the stamp in the frame, or 0. */
  protected runWrite(
    bucket: ResolvedBucket,
    key: Uint8Array,
    options: WriteRequestOptions,
    stampUs: number,
    done: Callback<WriteResponse>,
  ): void {
    this.#stamps = options.signal?.lateStamps
    this.#isLate = false
    if (this.#stamps !== undefined) {
      this.#keyHash = hashOfKey(bucket.id, key)
      this.#stampUs = stampUs
    }
    this.run(bucket, options, done)
  }

  /** Whether the write may have to start again as a late one, and so needs its frame. */
  protected get mayRestart(): boolean {
    return this.#stamps !== undefined && !this.#isLate && this.parts.member !== undefined
  }

  override isAborted(): boolean {
    return super.isAborted() || (this.mayRestart && this.#stamps!.isClosed)
  }

  protected override begin(): void {
    if (this.#stamps?.isClosed === true) this.#beginLate()
    else this.submit()
  }

  #beginLate(): void {
    this.#isLate = true
    this.#stampUs = this.#stamps!.stampUsOf(this.#keyHash)
    this.submitLate(decodeMutation(this.frame.body.slice())!, this.#stampUs)
  }

  onResult(result: ResponseFrame | SunwiseError): void {
    if (this.#stamps === undefined) return this.onWritten(result)
    const isWritten = result instanceof ResponseFrame
    // A write that has failed may be on a replica too.
    if (this.#isLate || !isWritten) this.#stamps.add(this.#keyHash, this.#stampUs)
    const isAborted = !isWritten && result.code === 'ABORTED'
    if (isAborted && this.mayRestart && !super.isAborted() && this.mayRepeat(result)) this.#beginLate()
    else this.onWritten(result)
  }

  /** Whether the write may be sent again after this error. */
  protected mayRepeat({ outcome }: SunwiseError): boolean {
    return outcome === 'none'
  }

  /** Whether the connection needs `noteStamp` for this write. */
  protected get needsStamp(): boolean {
    return this.#stamps !== undefined && !this.#isLate
  }

  /** Tells the connection in which millisecond a shard or the coordinator has stamped the write. */
  protected noteStamp(timeMs: number): void {
    this.#stamps!.add(this.#keyHash, 1000 * Math.floor(timeMs) + 999)
  }

  /** Reads the key for `submitLate`. If that fails, so does the write. */
  protected readRecord(next: (found: KeyVersions) => void): void {
    const { frame } = this
    const nowMs = this.parts.clock.monotonicMs()
    const options = { timeoutMs: Math.max(1, Math.floor(frame.deadlineMs(nowMs) - nowMs)) }
    const onRead = (error: SunwiseError | undefined): void => {
      const found = error ?? copyOfRecord(this.#reads.record)
      if (found instanceof SunwiseError) this.deliver(found, undefined)
      else next(found)
    }
    this.#reads.get(this.bucket, frame.key, options, onRead, undefined)
  }

  /** Sends the frame with another mutation. It passes no queue, because a connection runs one write of a key at a time. */
  protected submitInstead(mutation: Mutation, stampUs = this.#stampUs): void {
    const { frame } = this
    this.#stampUs = stampUs
    writeMutation(frame.resizeBody(mutationBytes(mutation)).u8, frame.bodyStart, mutation)
    this.parts.service.submit(frame, this, 0)
  }

  protected override clear(): void {
    this.#stamps = undefined
  }
}

function copyOfRecord(record: KeyRecord): KeyVersions | SunwiseError {
  const frame = record.toResult(new ResponseFrame(), 0)
  const portable = frame.body.slice()
  frame.release()
  const actors = new ActorRegistry()
  const set = decodedSet(portable, actors)
  return set instanceof SunwiseError ? set : { set, actors, portable }
}

/** Returns the FNV-1a hash of a key. If two keys of a connection share it, one merely gets a later stamp. */
function hashOfKey(bucketId: number, key: Uint8Array): number {
  let hash = 0x811c9dc5 ^ bucketId
  for (let at = 0; at < key.length; at++) hash = Math.imul(hash ^ key[at]!, 0x01000193)
  return hash
}

/** Whether a key has a write or a delete that is not older than `stampUs`. */
export function isWrittenAfter({ versions, lastBlindStamp }: VersionSet, stampUs: number): boolean {
  return (lastBlindStamp?.timeUs ?? 0) >= stampUs || versions.some(({ stamp }) => (stamp?.timeUs ?? 0) >= stampUs)
}
