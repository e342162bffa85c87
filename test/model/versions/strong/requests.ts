/** Builds requests to strong buckets for tests. */
import { bareMutation, type Mutation, type MutationKind } from '../../../../src/model/versions/mutation.ts'
import type { StepRequest, StrongOperation, Writer } from '../../../../src/model/versions/strong/request-codec.ts'
import { toBytes } from '../../../support/bytes.ts'

export const nowMs = 1_700_000_000_000

export function writerOf(parts: Partial<Writer> = {}): Writer {
  return { id: 1, recordKey: undefined, sequence: 1, openFrom: 1, timeMs: nowMs, isRepeat: false, ...parts }
}

export function operationOf(kind: MutationKind, key: string, parts: Partial<Mutation> = {}): StrongOperation {
  return { key: toBytes(key), mutation: { ...bareMutation(kind), ...parts } }
}

export function putOf(key: string, text: string, parts: Partial<Mutation> = {}): StrongOperation {
  return operationOf('put', key, { operand: toBytes(text), ...parts })
}

/** Returns a request without a writer. */
export function requestOf(...operations: StrongOperation[]): StepRequest {
  return { writer: undefined, operations }
}
