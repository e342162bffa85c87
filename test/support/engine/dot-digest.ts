import { addDotDigest, type Digest, keepFromZero } from '../../../src/model/versions/digest.ts'

/** Returns the digest of a set with this single version, without building the set. */
export function digestOfDot(actorLow: number, actorHigh: number, counter: number, isTombstone: boolean): Digest {
  const sum = { low: 0, high: 0 }
  addDotDigest(sum, actorLow, actorHigh, counter, isTombstone)
  keepFromZero(sum)
  return sum
}
