/**
 * Compares the records that the replicas have of a key, for one quorum read (quorum-read.ts). It
 * writes into the request what a replica must send, and keeps the responses. It sends nothing.
 *
 * Replicas nearly always agree, so few of them need to send their record. Say this node is the
 * replica A, and the router has already read its record (a **pre-read**). B then gets the digest of
 * that record. B responds `same`, or else with its own record.
 *
 * If this node is not a replica, it has no record to start from. It then asks A for the record, and
 * B only for its digest. With `byDots`, B may send dot bounds instead, so that it need not read a
 * table (model/versions/dot-bounds.ts).
 *
 * A replica is in exactly one state. `reset` makes all unknown, and any other transition that is
 * not drawn here fails an assertion:
 *
 *     unknown ──ask──▶ asked ──receive──┬─▶ held        it has sent its record
 *        │                              ├─▶ matched     it has the record whose digest it got
 *        │                              ├─▶ digested    it has sent only its digest
 *        │                              └─▶ bounded     it has sent only its dot bounds
 *        └──addPreRead──▶ matched
 *
 *     asked ──ask──▶ asked, after the replica has failed
 *     bounded ──confirmBounds──▶ digested
 *     matched, digested or bounded ──forget──▶ unknown
 *
 * Sets of replicas are masks (../masks.ts), so a read whose replicas agree allocates nothing.
 */
import { assert } from '../../base/assert.ts'
import { SunwiseError } from '../../base/errors.ts'
import { decodedSet, type KeyRecord } from '../../engine/frames/key-record.ts'
import { digestBytes, RequestFlag, type RequestFrame } from '../../engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../engine/frames/response-frame.ts'
import { ByteRange } from '../../engine/storage/byte-range.ts'
import type { ActorRegistry } from '../../model/versions/actor-registry.ts'
import { DigestSum, isSameDigest, readDigest } from '../../model/versions/digest.ts'
import { boundsAgree } from '../../model/versions/dot-bounds.ts'
import { emptyVersionSet, join, type VersionSet } from '../../model/versions/version-set.ts'
import { bitOf, firstPosition, hasPosition, maskOfPositions, positionsIn, positionsMax } from '../masks.ts'

/** The join of the records that a read has collected. */
export type MergedRecords = {
  readonly set: VersionSet
  /** By position. */
  readonly sets: readonly VersionSet[]
  /** The replicas that lack a part of the join, even if only of its vector. */
  readonly stale: number
}

type ComparisonOptions = {
  /** The request of the read. It is the same object for all replicas. */
  readonly request: RequestFrame
  /** Decodes the responses. Others may use it between the calls of this class. */
  readonly scratch: KeyRecord
  /** If false, every replica must send its record. */
  readonly usesDigests: boolean
}

const sum = new DigestSum()
const [readBounds, unreadBounds] = [new ByteRange(), new ByteRange()]

export class RecordComparison {
  readonly usesDigests: boolean
  readonly #request: RequestFrame
  readonly #scratch: KeyRecord

  #asked = 0
  #held = 0
  #matched = 0
  #digested = 0
  #bounded = 0
  /** The replicas whose latest request had the flag `hasDigest`, and those with `digestOnly`. */
  #askedToCompare = 0
  #askedForDigest = 0
  #isPreRead = false
  /** By position: the response of a replica that is held or bounded. */
  readonly #responses: ResponseFrame[] = []
  #capacity = 0
  /** Two words for each position. */
  readonly #digests = new Int32Array(2 * positionsMax)

  constructor({ request, scratch, usesDigests }: ComparisonOptions) {
    this.usesDigests = usesDigests
    this.#request = request
    this.#scratch = scratch
  }

  // The states.

  get asked(): number {
    return this.#asked
  }

  get held(): number {
    return this.#held
  }

  get matched(): number {
    return this.#matched
  }

  get digested(): number {
    return this.#digested
  }

  get bounded(): number {
    return this.#bounded
  }

  /** The replicas that are held, matched, digested or bounded. */
  get responded(): number {
    return this.#held | this.#matched | this.#digested | this.#bounded
  }

  /** Whether the read may still tell the router to use the record that it has read itself. */
  get isPreRead(): boolean {
    return this.#isPreRead
  }

  /** Size of the buffers that keep the responses, in bytes. */
  get capacity(): number {
    return this.#capacity
  }

  // The transitions.

  /** Makes all replicas unknown. */
  reset(): void {
    this.#asked = this.#held = this.#matched = this.#digested = this.#bounded = 0
    this.#askedToCompare = this.#askedForDigest = 0
    this.#isPreRead = false
  }

  /** Returns the buffers to their pool. `reset` must precede the next use. */
  release(): void {
    for (let position = 0; position < this.#responses.length; position++) this.#responses[position]?.release()
    this.#capacity = 0
  }

  /** Counts the digest in the request as the response of this node's replica. */
  addPreRead(position: number): void {
    assert((this.#asked | this.responded) === 0, 'A pre-read must come before all other responses')
    this.#setDigest(position, this.#request.digestLow, this.#request.digestHigh)
    this.#matched = bitOf(position)
    this.#isPreRead = true
  }

  /** Stops relying on the router's record. Its digest still counts. */
  abandonPreRead(): void {
    this.#isPreRead = false
  }

  /**
   * Prepares the request for a replica. `companions` are the replicas that are being asked at the
   * same time. If one of them will send the record, this replica need not.
   */
  ask(position: number, companions: number): void {
    const request = this.#request
    const bit = bitOf(position)
    assert((bit & this.responded) === 0, 'A response must be forgotten before its replica is asked again')
    const flag = this.#flagOfRequest(companions & ~bit)
    request.flags = (request.flags & ~(RequestFlag.hasDigest | RequestFlag.digestOnly)) | flag
    this.#asked |= bit
    this.#askedToCompare = flag === RequestFlag.hasDigest ? this.#askedToCompare | bit : this.#askedToCompare & ~bit
    this.#askedForDigest = flag === RequestFlag.digestOnly ? this.#askedForDigest | bit : this.#askedForDigest & ~bit
    // The router's bounds describe the pre-read, and must not go with the digest of another record.
    if (request.bodyBytes > digestBytes && (!this.#isPreRead || this.#held !== 0)) request.truncateBody(digestBytes)
    if (flag !== RequestFlag.hasDigest) return
    this.#copyDigest(firstPosition(this.#held || this.#matched), position)
    request.setDigest(this.#digests[2 * position]!, this.#digests[2 * position + 1]!)
  }

  /** Returns `hasDigest`, `digestOnly`, or 0 to ask for the record. */
  #flagOfRequest(companions: number): number {
    if (!this.usesDigests) return 0
    // The digest of a digested replica is never sent, because the response `same` would then leave
    // the read without any record.
    if ((this.#held | this.#matched) !== 0) return RequestFlag.hasDigest
    const isRecordComing = (companions & ~this.#askedForDigest) !== 0
    return isRecordComing ? RequestFlag.digestOnly : 0
  }

  /** Records a response. If it is malformed, returns an error and leaves the replica as asked. */
  receive(position: number, response: ResponseFrame): SunwiseError | undefined {
    assert(hasPosition(this.#asked, position), 'Only a replica that was asked can respond')
    let malformed: SunwiseError | undefined
    if (hasPosition(this.#askedToCompare, position) && response.has(ResponseFlag.same)) this.#matched |= bitOf(position)
    else if (hasPosition(this.#askedForDigest, position)) malformed = this.#receiveDigest(position, response)
    else malformed = this.#receiveRecord(position, response)
    if (malformed === undefined) this.#asked &= ~bitOf(position)
    return malformed
  }

  #receiveDigest(position: number, response: ResponseFrame): SunwiseError | undefined {
    if (response.bodyBytes === 0 && this.#request.has(RequestFlag.byDots)) {
      this.#keep(position, response)
      this.#bounded |= bitOf(position)
      return undefined
    }
    if (!response.hasDigestSize) return new SunwiseError('INTERNAL', 'Cannot read the digest that a replica sent')
    this.#setDigest(position, response.digestLow, response.digestHigh)
    this.#digested |= bitOf(position)
    return undefined
  }

  #receiveRecord(position: number, response: ResponseFrame): SunwiseError | undefined {
    const malformed = this.#scratch.loadBody(response)
    if (malformed !== undefined) return malformed
    // `inTerm` marks a read in a strong bucket. Its digest leaves out the version vector, because
    // terms order the versions there.
    this.#scratch.readDigest(sum, this.#request.has(RequestFlag.inTerm))
    this.#setDigest(position, sum.low, sum.high)
    this.#keep(position, response)
    this.#held |= bitOf(position)
    return undefined
  }

  #keep(position: number, response: ResponseFrame): void {
    this.#responses[position] ??= new ResponseFrame()
    const before = this.#responses[position].capacity
    this.#capacity += this.#responses[position].copy(response).capacity - before
  }

  /**
   * Gives the digest of the first held record to each bounded replica whose bounds agree with it.
   * Returns their number. The others stay bounded.
   */
  confirmBounds(): number {
    if (this.#held === 0) return 0
    const holder = firstPosition(this.#held)
    let confirmed = 0
    for (let left = this.#bounded; left !== 0; left &= left - 1) {
      const position = firstPosition(left)
      const read = this.#responses[holder]!.boundsIn(readBounds)
      if (!boundsAgree(read, this.#responses[position]!.boundsIn(unreadBounds))) continue
      this.#copyDigest(holder, position)
      this.#bounded &= ~bitOf(position)
      this.#digested |= bitOf(position)
      confirmed++
    }
    return confirmed
  }

  /** Discards responses, so that these replicas can be asked again. */
  forget(mask: number): void {
    assert((mask & this.#held) === 0, 'A read must not ask again for a record that it holds')
    assert((mask & ~this.responded) === 0, 'Only a response can be forgotten')
    this.#matched &= ~mask
    this.#digested &= ~mask
    this.#bounded &= ~mask
  }

  // The results.

  /** Whether all responses have the same digest, and this class or the router has that record. */
  get allAgree(): boolean {
    const { responded } = this
    return (this.#held | this.#matched) !== 0 && this.sameAs(firstPosition(responded)) === responded
  }

  /** The replicas that have responded, but whose digest is not that of a held record. */
  get lacking(): number {
    let lacking = this.responded
    for (let left = this.#held; left !== 0; left &= left - 1) lacking &= ~this.sameAs(firstPosition(left))
    return lacking
  }

  /** Returns the replicas that have the same digest as the one at `position`, including that one. */
  sameAs(position: number): number {
    assert(this.#bounded === 0, 'Bounds must be confirmed or forgotten before digests are compared')
    const digests = this.#digests
    let same = 0
    for (let left = this.responded; left !== 0; left &= left - 1) {
      const other = firstPosition(left)
      if (digests[2 * other] === digests[2 * position] && digests[2 * other + 1] === digests[2 * position + 1])
        same |= bitOf(other)
    }
    return same
  }

  /** Returns the record that these replicas agree on, or undefined if it is the router's record. */
  agreedBy(mask: number): ResponseFrame | undefined {
    const holders = this.#held & mask
    return this.#isPreRead || holders === 0 ? undefined : this.#responses[firstPosition(holders)]
  }

  /** Returns the record of a replica: the one that it has sent, or a held one with its digest. */
  recordAt(position: number): ResponseFrame {
    const holders = this.#held & bitOf(position) || this.#held & this.sameAs(position)
    assert(holders !== 0, 'The record of a replica must not be lacking when it is used')
    return this.#responses[firstPosition(holders)]!
  }

  /** Returns the digest of a replica's record, as two words. */
  digestAt(position: number): Int32Array {
    return this.#digests.subarray(2 * position, 2 * position + 2)
  }

  /** Joins the records of all replicas that have responded. Returns INTERNAL if one is malformed. */
  merge(actors: ActorRegistry): MergedRecords | SunwiseError {
    const isInTerm = this.#request.has(RequestFlag.inTerm)
    const positions = positionsIn(this.responded)
    const sets: VersionSet[] = []
    let set = emptyVersionSet
    for (const position of positions) {
      const own = decodedSet(this.recordAt(position).body, actors)
      if (own instanceof SunwiseError) return own
      sets[position] = own
      set = join(set, own)
    }
    const target = readDigest(set, actors, isInTerm)
    const stale = positions.filter((position) => !isSameDigest(readDigest(sets[position]!, actors, isInTerm), target))
    return { set, sets, stale: maskOfPositions(stale) }
  }

  #setDigest(position: number, low: number, high: number): void {
    this.#digests[2 * position] = low
    this.#digests[2 * position + 1] = high
  }

  #copyDigest(from: number, to: number): void {
    this.#setDigest(to, this.#digests[2 * from]!, this.#digests[2 * from + 1]!)
  }
}
