/**
 * The requests for data as HTTP and the library see them: a Redis hash or set is JSON. A put gains
 * the index of the stored form (versions/collection-format.ts), and a read loses it.
 */
import { storedFormOf } from '../redis/collection.ts'
import { typeOf } from '../redis/values.ts'
import { WorkMeter } from '../redis/work.ts'
import type {
  DataOperationResult,
  DataRequests,
  ListResponseKey,
  ReadResponse,
  ResolvedBucket,
  ResponseValue,
  TransactOperation,
  TransactOperationResult,
  WriteOperation,
} from '../replication/requests.ts'
import { isCollectionType, withoutIndex } from '../versions/collection-format.ts'

export function withJsonCollections(store: DataRequests): DataRequests {
  return {
    get: (bucket, key, options, done) =>
      store.get(bucket, key, options, (error, read) => done(error, read && jsonOf(read))),
    mutate: (bucket, write, done) =>
      store.mutate(bucket, putsCollection(write) ? indexed(bucket, [write])[0]! : write, done),
    batch: (bucket, operations, options, done) =>
      store.batch(bucket, indexed(bucket, operations), options, (error, results) =>
        done(error, results?.map(resultOf)),
      ),
    transact: (bucket, operations, options, done) =>
      store.transact(bucket, indexed(bucket, operations), options, (error, response) =>
        done(error, response && { ...response, results: response.results.map(resultOf) }),
      ),
    list: (bucket, options, done) =>
      store.list(bucket, options, (error, page) => done(error, page && { ...page, keys: page.keys.map(listedOf) })),
    runCommandSequence: (bucket, request, done) => store.runCommandSequence(bucket, request, done),
  }
}

const putsCollection = (operation: TransactOperation): operation is WriteOperation =>
  operation.op === 'put' && isCollectionType(operation.options?.contentType)

/** All puts of a request share one limit on work, because nothing else runs on the thread meanwhile. */
function indexed<Operation extends TransactOperation>(
  { consistency }: ResolvedBucket,
  operations: readonly Operation[],
): readonly Operation[] {
  if (!operations.some(putsCollection)) return operations
  // In an available bucket, the limit on a key's versions may leave no space for an index.
  const work = new WorkMeter(consistency === 'strong' ? undefined : 0)
  return operations.map((operation) => {
    if (!putsCollection(operation) || operation.value === undefined) return operation
    const type = typeOf({ contentType: operation.options!.contentType! }) === 'hash' ? 'hash' : 'set'
    return { ...operation, value: storedFormOf(type, operation.value, work) }
  })
}

const isCollection = ({ contentType }: ResponseValue): boolean => isCollectionType(contentType)

function jsonOf(response: ReadResponse): ReadResponse {
  if (!response.values.some(isCollection)) return response
  const values = response.values.map((each) => ({ ...each, value: withoutIndex(each.contentType, each.value) }))
  return { ...response, values }
}

function resultOf<Result extends DataOperationResult | TransactOperationResult>(result: Result): Result {
  const hasCollection = result.op === 'get' && 'response' in result && result.response.values.some(isCollection)
  return hasCollection ? { ...result, response: jsonOf(result.response) } : result
}

function listedOf(listed: ListResponseKey): ListResponseKey {
  return listed.response?.values.some(isCollection) ? { ...listed, response: jsonOf(listed.response) } : listed
}
