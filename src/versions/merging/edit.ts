/** Every write to a merging bucket is an edit: also a put, a delete, a touch and an increment. */
import type { MergingType } from './state.ts'

/** What happens to one field, in this order. */
export type FieldEdit = {
  /** Removes what the field has. Set if there is a `value`. */
  readonly removes: boolean
  readonly value: Uint8Array | undefined
  readonly amount: bigint | undefined
}

export type Edit = {
  /** The type that the key must have, if it has a value. Undefined: a hash or a set, or any type without `fields`. */
  readonly type: MergingType | undefined
  /** First removes all fields, of any type. */
  readonly clears: boolean
  /** By name, in binary text. A string has the one name ''. */
  readonly fields: ReadonlyMap<string, FieldEdit>
  /** The content type of a string that is put. */
  readonly contentType: string
  /** Milliseconds since 1970, or 0 for never. Without `setsExpiry`, it applies only if the edit creates the key. */
  readonly expiresAtMs: number
  readonly setsExpiry: boolean
  /** Totals must be exact as JavaScript numbers. */
  readonly needsSafeTotals: boolean
}

/** One attempt of a client's edit. */
export type EditWrite = {
  readonly edit: Edit
  /** The client if it numbers its writes, and else the node that received the write. 0: none yet. */
  readonly writer: number
  readonly sequence: number
  /** The writer's writes with lower sequences were applied once at most, and will not arrive again. */
  readonly openFrom: number
  /** When the receiver got this attempt, in microseconds since 1970. */
  readonly timeUs: number
  /** No attempt has an earlier time than this one, in milliseconds since 1970. */
  readonly firstMs: number
  readonly isRepeat: boolean
}

export const editRefusals = ['WRONG_TYPE', 'NOT_AN_INTEGER', 'INTEGER_OVERFLOW', 'VALUE_TOO_LARGE', 'TIMEOUT'] as const
/** Why an edit changed nothing. `TIMEOUT`: it is so old that an earlier attempt may be forgotten. */
export type EditRefusal = (typeof editRefusals)[number]

/** The key after an edit. */
export type Edited = {
  readonly existed: boolean
  readonly exists: boolean
  readonly expiresAtMs: number
  readonly modifiedAtMs: number
  /** One for each field with an `amount`, in their order. */
  readonly totals: readonly bigint[]
}

/** An edit that changes nothing. Others are made from it, so that all have one shape. */
export const noEdit: Edit = {
  type: undefined,
  clears: false,
  fields: new Map(),
  contentType: '',
  expiresAtMs: 0,
  setsExpiry: false,
  needsSafeTotals: false,
}

export const fieldRemoval: FieldEdit = { removes: true, value: undefined, amount: undefined }
export const fieldPut = (value: Uint8Array): FieldEdit => ({ removes: true, value, amount: undefined })
export const fieldIncrement = (amount: bigint): FieldEdit => ({ removes: false, value: undefined, amount })

/** Whether an edit can give a field a value. Other edits are accepted while the disk is full. */
export function addsFields({ fields }: Edit): boolean {
  for (const { value, amount } of fields.values()) if (value !== undefined || amount !== undefined) return true
  return false
}

/** Whether an edit removes or replaces the values that it finds. */
export const removesValues = ({ clears, fields }: Edit): boolean =>
  clears || [...fields.values()].some(({ removes }) => removes)
