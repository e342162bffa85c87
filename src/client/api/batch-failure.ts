/** Sums up the results of a batch in which an operation has failed. */
import { type Outcome, SunwiseError } from '../../base/errors.ts'
import { isCancelled } from './batches.ts'
import type { BatchOperation, BatchResult } from './store.ts'

/** Returns the error of the whole batch, or undefined if all operations have succeeded. */
export function errorOfBatch(
  operations: readonly Pick<BatchOperation, 'op'>[],
  results: readonly BatchResult[],
): SunwiseError | undefined {
  const failed = [...results.keys().filter((index) => results[index]!.error !== undefined)]
  if (failed.length === 0) return undefined
  const errorAt = (index: number): SunwiseError => results[index]!.error!
  const unsure = failed.find((index) => operations[index]?.op !== 'get' && errorAt(index).outcome !== 'none')
  let outcome: Outcome = results.some(({ written }) => written !== undefined) ? 'partial' : 'none'
  if (unsure !== undefined) outcome = errorAt(unsure).outcome
  const operation = failed.find((index) => isCancelled(errorAt(index))) ?? unsure ?? failed[0]!
  const cause = errorAt(operation)
  const message =
    `${failed.length} of ${results.length} operations of the batch failed. See extra.results, or use batchSettled ` +
    `to get failures as results. Operation ${operation}: ${cause.message}`
  return new SunwiseError(cause.code, message, { outcome, cause, extra: { ...cause.extra, operation, results } })
}
