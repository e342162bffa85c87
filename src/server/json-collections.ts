/**
 * Wraps the router for HTTP and the library, whose clients read and write a Redis hash or set as
 * plain JSON. The store keeps such a value with an index in front of the JSON
 * (model/versions/collection-format.ts), so the wrapper converts the value of each put to that
 * form.
 */
import { storedFormOf } from '../model/redis/collection.ts'
import { typeOf } from '../model/redis/values.ts'
import { WorkMeter } from '../model/redis/work.ts'
import type { DataRequests, ResolvedBucket, TransactOperation, WriteOperation } from '../model/requests.ts'
import { isCollectionType } from '../model/versions/collection-format.ts'

export function withJsonCollections(store: DataRequests): DataRequests {
  return {
    sharedKindOf: (bucket, op, options) => store.sharedKindOf(bucket, op, options),
    get: (bucket, key, options, done) => store.get(bucket, key, options, done),
    mutate: (bucket, write, done) =>
      store.mutate(bucket, putsCollection(write) ? indexed(bucket, [write])[0]! : write, done),
    batch: (bucket, operations, options, done) => store.batch(bucket, indexed(bucket, operations), options, done),
    transact: (bucket, operations, options, done) => store.transact(bucket, indexed(bucket, operations), options, done),
    list: (bucket, options, done) => store.list(bucket, options, done),
    bulkLoad: (bucket, rows, timeoutMs, done) => store.bulkLoad(bucket, rows, timeoutMs, done),
    runCommandSequence: (bucket, request, done) => store.runCommandSequence(bucket, request, done),
  }
}

const putsCollection = (operation: TransactOperation): operation is WriteOperation =>
  operation.op === 'put' && isCollectionType(operation.options?.contentType)

/**
 * Returns the operations with their hashes and sets in the stored form. All puts of a request share
 * one work limit, because building the indexes blocks the thread.
 */
function indexed<Operation extends TransactOperation>(
  { consistency }: ResolvedBucket,
  operations: readonly Operation[],
): readonly Operation[] {
  if (!operations.some(putsCollection)) return operations
  // In an available bucket, a work limit of 0 stores the value without an index. With the index,
  // the key's versions together could exceed their size limit.
  const work = new WorkMeter(consistency === 'strong' ? undefined : 0)
  return operations.map((operation) => {
    if (!putsCollection(operation) || operation.value === undefined) return operation
    const type = typeOf({ contentType: operation.options!.contentType! }) === 'hash' ? 'hash' : 'set'
    return { ...operation, value: storedFormOf(type, operation.value, work) }
  })
}
