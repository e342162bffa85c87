/**
 * Runs a transaction that only reads on the calling thread of a single node, as a get does.
 *
 * Suppose a transfer has changed `a` and `b`. The shard publishes their records one after the other,
 * so a reader could find the new `a` and the old `b`. Therefore the reads count only if the shard's
 * publish version was even, and stayed the same (engine/storage/shard-memory.ts). In any other case,
 * and for every failure, the shard runs the transaction.
 */
import { SunwiseError } from '../../base/errors.ts'
import { ReceiptUse } from '../../cluster/receipts.ts'
import { isSoleHolder } from '../../cluster/replica/shared-replica-map.ts'
import { BucketLimits } from '../../config.ts'
import { KeyRecord } from '../../engine/frames/key-record.ts'
import { isBetweenPublishes } from '../../engine/storage/shard-memory.ts'
import type {
  ResolvedBucket,
  TransactionResponse,
  TransactOperation,
  TransactOperationResult,
  TransactRequestOptions,
} from '../../model/requests.ts'
import { matches } from '../../model/versions/strong/step.ts'
import type { RouterParts } from '../router/client-request.ts'
import { conditionOf } from '../router/mutations.ts'
import { storedBytesOf } from '../router/response-builder.ts'
import { etagBallotOf, linearizableFormat } from './responses.ts'

const record = new KeyRecord()
const isDurable = true

/** Returns the response to checked operations on keys of `partition`, or undefined if the shard must run them. */
export function readSnapshot(
  { member, sharedReplicaMap, localShards, responses, clock }: RouterParts,
  bucket: ResolvedBucket,
  partition: number,
  operations: readonly TransactOperation[],
  { idempotencyKey, slotLock, isStoredForm }: TransactRequestOptions,
): TransactionResponse | undefined {
  if (member !== undefined || (idempotencyKey ?? slotLock) !== undefined || !operations.every(isRead)) return undefined
  const mapWord = sharedReplicaMap.at(partition)
  if (mapWord === 0 || !isSoleHolder(mapWord) || localShards.isResyncing(partition)) return undefined
  const reader = localShards.readerOf(partition)
  const version = reader.publishVersion
  if (!isBetweenPublishes(version)) return undefined
  const confirmation = responses.own(mapWord, isDurable)
  const form = { isStoredForm }
  const results: TransactOperationResult[] = []
  let bytes = 0
  for (const operation of operations) {
    const { op, key } = operation
    const peeked = localShards.reads.peek(record, partition, bucket.id, key, 0, key.length, responses.allocate)
    // Only a step decides that a value has expired.
    if (peeked !== 'found' || record.hasExpired(clock)) return undefined
    // Larger reads may have to wait for memory.
    bytes += storedBytesOf(record)
    if (bytes > BucketLimits.uncountedReadBytesMax) return undefined
    const condition = operation.options && conditionOf(operation.options)
    if (condition !== undefined && !matches(condition, etagBallotOf(record, record.hasValue))) return undefined
    if (op === 'check') {
      results.push({ op })
      continue
    }
    const read = responses.ofRecord(
      bucket,
      key,
      0,
      key.length,
      partition,
      record,
      confirmation,
      linearizableFormat,
      form,
    )
    if (read instanceof SunwiseError) return undefined
    results.push({ op: 'get', response: read })
  }
  // The replica map changes before a partition is dropped, whose keys would seem absent.
  if (reader.publishVersion !== version || sharedReplicaMap.at(partition) !== mapWord) return undefined
  return { results, receipt: confirmation.receiptFor(ReceiptUse.linearizable, undefined) }
}

const isRead = (each: TransactOperation): boolean => each.op === 'check' || (each.op === 'get' && !each.watches)
