/** Writes a key of an available bucket for a client. */
import { noBytes } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { EntryFlag, KeyEntry } from '../../batch/entry.ts'
import { FrameKind } from '../../batch/frame.ts'
import { OperationPool } from '../../batch/operation.ts'
import { Result } from '../../batch/result.ts'
import { DurabilityNumber, Limits } from '../../config.ts'
import { checkLevel, levelCodeOf } from '../../replication/quorum.ts'
import type {
  Callback,
  ResolvedBucket,
  WriteOperation,
  WriteRequestOptions,
  WriteResponse,
} from '../../replication/requests.ts'
import { ClientEntry, type RouterParts } from '../../replication/router/client-entry.ts'
import type { Writable } from '../../replication/router/mutations.ts'
import { bareMutation, type Mutation } from '../../versions/mutation.ts'
import { mutationBytes, writeMutation } from '../../versions/mutation-codec.ts'

/** A waiting write keeps no larger entry. It needs only the key. */
const keptBytesMax = 2 * Limits.keyBytesMax + 1024
const head = new KeyEntry()

class KeyWrite extends ClientEntry<WriteResponse> {
  #isDelete = false
  #needsResponse = true
  #borrows = false

  write(
    bucket: ResolvedBucket,
    key: Uint8Array,
    mutation: Mutation,
    options: WriteRequestOptions,
    done: Callback<WriteResponse>,
  ): void {
    const { member, durability } = this.parts
    const entry = this.entry.create(FrameKind.write, bucket.id, key, mutationBytes(mutation))
    writeMutation(entry.u8, entry.bodyStart, mutation)
    entry.level = levelCodeOf(options.w ?? bucket.w)
    entry.durability = DurabilityNumber[options.durability ?? bucket.durability ?? durability]
    // Even the only member of a cluster replicates: it may have been started from old files, and
    // wrongly believe that it is alone.
    if (member !== undefined)
      entry.flags = EntryFlag.replicated | (options.identity?.isRepeat === true ? EntryFlag.repeat : 0)
    this.#isDelete = mutation.kind === 'delete'
    this.#needsResponse = options.needsResponse !== false
    this.#borrows = options.borrows === true
    this.run(bucket, options, done)
  }

  protected override begin(): void {
    const { entry } = this
    super.begin()
    if (this.hasEnded || entry.capacity <= keptBytesMax) return
    head.derive(entry, entry.kind, entry.flags, 0)
    entry.release()
    entry.copy(head)
  }

  protected receive(result: Result | SunwiseError): void {
    if (!(result instanceof Result)) return this.deliver(result, undefined)
    const { responses, sharedRouting, onDegraded } = this.parts
    const { entry } = this
    if (result.receiptBytes > 0 && responses.confirmationOf(result, sharedRouting.at(entry.partition)).isDegraded)
      onDegraded?.('write')
    this.deliver(
      undefined,
      this.#needsResponse ? responses.ofSummary(entry, result, this.#isDelete, this.#borrows) : undefined,
    )
  }
}

export class KeyWrites {
  readonly #parts: RouterParts
  /** The mutation of each write, until it has become an entry. */
  readonly #mutation: Writable<Mutation> = bareMutation('put')
  readonly #writes: OperationPool<KeyWrite>

  constructor(parts: RouterParts) {
    this.#parts = parts
    this.#writes = new OperationPool(() => new KeyWrite(parts))
  }

  /** Runs a write that is checked. */
  mutate(
    bucket: ResolvedBucket,
    write: WriteOperation,
    options: WriteRequestOptions,
    done: Callback<WriteResponse>,
  ): void {
    const { member, mutations } = this.#parts
    const problem =
      member === undefined ? checkLevel(options.w ?? bucket.w, bucket.replicationFactor, 1, 'w') : undefined
    const mutation = problem ?? mutations.available(bucket, write, member !== undefined, this.#mutation)
    if (mutation instanceof SunwiseError) done(mutation, undefined)
    else this.#writes.take().write(bucket, write.key, mutation, options, done)
    this.#mutation.operand = noBytes
  }
}
