/**
 * A ballot orders the writes of a strong bucket: by the leader's term, then by a sequence within
 * that term. The ETag of a strong key is the ballot of its last change. In a restored store it only
 * has the same form and order (strong/etag-base.ts).
 *
 * A strong record stores its ballot in the place of a stamp (stamp.ts). Both sort alike, so version
 * sets and storage need not know the kind of a bucket. Only this file converts between the two.
 *
 * Formats store a ballot as u64 term, u64 sequence.
 */
import type { ByteReader, ByteWriter } from '../../base/bytes.ts'
import type { Stamp } from './stamp.ts'

export type Ballot = { readonly term: number; readonly sequence: number }

export const ballotBytes = 16

/** Each epoch of a cluster has its own range of terms (buckets/strong/term.ts). */
export const termsPerEpoch = 2 ** 30

/** Negative if `a` is earlier than `b`. */
export function compareBallots(a: Ballot, b: Ballot): number {
  return a.term - b.term || a.sequence - b.sequence
}

/** Returns the stamp under which a strong record stores a ballot. */
export function stampOfBallot(term: number, sequence: number): Stamp {
  return { timeUs: term, id: sequence }
}

/** Like `stampOfBallot`, without allocating. */
export function storeBallotIn(stamp: { timeUs: number; id: number }, term: number, sequence: number): void {
  stamp.timeUs = term
  stamp.id = sequence
}

/** Returns the term in the stamp of a strong record, or 0 if the key has no record. */
export function termOfStamp(stamp: Stamp | undefined): number {
  return stamp?.timeUs ?? 0
}

/** Returns the sequence in the stamp of a strong record, or 0 if the key has no record. */
export function sequenceOfStamp(stamp: Stamp | undefined): number {
  return stamp?.id ?? 0
}

export function writeBallot(writer: ByteWriter, { term, sequence }: Ballot): void {
  writer.u64(term)
  writer.u64(sequence)
}

export function readBallot(reader: ByteReader): Ballot {
  return { term: reader.u64(), sequence: reader.u64() }
}
