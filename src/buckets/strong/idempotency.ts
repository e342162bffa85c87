/**
 * Identifies a request, so that it applies only once. A client numbers its writes, or gives a
 * request an idempotency key. Such a request has two hashes under the cluster's key:
 *
 * - The **record key** hashes the idempotency key and its scope, which is the user and the tag (the
 *   part of a key in braces). The record belongs to the bucket, and stores the first response
 *   (model/versions/strong/responses.ts).
 * - The **fingerprint** hashes the operations in their order. It distinguishes a retry from another
 *   request.
 *
 * The rules follow the IETF draft "The Idempotency-Key HTTP Header Field".
 */
import { ByteWriter } from '../../base/bytes.ts'
import type { SipHash } from '../../base/hashing/siphash.ts'
import { idempotencyRecordKeyOf } from '../../engine/shard/reserved-keys.ts'
import type { TransactOperation, WriteOperation, WriteRequestOptions } from '../../model/requests.ts'
import { partitionOfKey, tagOrKeyOf } from '../../model/slots.ts'
import { encodeMutation } from '../../model/versions/mutation-codec.ts'
import { idOfHash } from '../../model/versions/stamp.ts'
import { isWrite, type StrongOperation, type Writer } from '../../model/versions/strong/request-codec.ts'
import type { RouterParts } from '../router/client-request.ts'

/** The first word of each hash separates it from other hashes under the same key: 'IDK0', 'IDK1' and 'IDFP'. */
const recordKeyDomains = [0x304b4449, 0x314b4449]
const fingerprintDomain = 0x50464449

/**
 * Returns the identity that the client gave a request, if any. `operations` are made from
 * `requested`. A request that changes nothing needs no identity.
 */
export function writerOf(
  { clock, mutations, responses }: Pick<RouterParts, 'clock' | 'mutations' | 'responses'>,
  { identity, idempotencyKey, user = '' }: WriteRequestOptions,
  operations: readonly StrongOperation[],
  requested: readonly TransactOperation[],
): Writer | undefined {
  if ((identity ?? idempotencyKey) === undefined || !operations.some(isWrite)) return undefined
  const nowMs = Math.floor(clock.epochMs())
  const isRepeat = identity?.isRepeat === true
  if (idempotencyKey !== undefined) {
    const recordKey = idempotencyRecordKey(responses.mac, user, idempotencyKey, operations[0]!.key)
    const fingerprint = fingerprintOf(responses.mac, operations, requested)
    // The fingerprint serves as the writer's id. So a retry finds its cached response, and another
    // request with the same idempotency key finds a different id, and is refused.
    return { id: fingerprint, recordKey, sequence: 0, openFrom: 0, timeMs: nowMs, isRepeat }
  }
  const { id, sequence = 0, openFrom = 0 } = identity!
  const timeMs = mutations.timeMsOf(identity!, nowMs)
  return { id: mutations.scopedId(id, user), recordKey: undefined, sequence, openFrom, timeMs, isRepeat }
}

/** Returns the key of the record for an idempotency key. `key` is any key of the request. */
export function idempotencyRecordKey(mac: SipHash, user: string, idempotencyKey: string, key: Uint8Array): Uint8Array {
  const digest = new ByteWriter(16)
  // Two hashes of 64 bits make a key of 128, so that different idempotency keys do not collide.
  for (const domain of recordKeyDomains) {
    mac.start()
    mac.updateU32(domain)
    mac.updateText(user)
    mac.updateText(idempotencyKey)
    hashBytes(mac, tagOrKeyOf(key))
    mac.finish()
    digest.u32(mac.low)
    digest.u32(mac.high)
  }
  return idempotencyRecordKeyOf(partitionOfKey(key), digest.written)
}

/**
 * Returns the fingerprint of a request, an integer below 2^53. `operations` are made from
 * `requested`. It hashes the client's time to live instead of the computed expiry. That expiry
 * differs in every attempt, so a retry would look like a different request.
 */
function fingerprintOf(
  mac: SipHash,
  operations: readonly StrongOperation[],
  requested: readonly TransactOperation[],
): number {
  mac.start()
  mac.updateU32(fingerprintDomain)
  for (const [index, { key, mutation }] of operations.entries()) {
    const { ttlMs, expiresAtMs = 0 } = (requested[index] as WriteOperation | undefined)?.options ?? {}
    hashBytes(mac, key)
    hashBytes(mac, encodeMutation({ ...mutation, expiresAtMs }))
    mac.updateText(String(ttlMs))
  }
  mac.finish()
  return idOfHash(mac)
}

function hashBytes(mac: SipHash, bytes: Uint8Array): void {
  mac.updateU32(bytes.length)
  mac.update(bytes, 0, bytes.length)
}
