/** Every write to a merging bucket is an edit: also a put, a delete, a touch and an increment. */
import type { MergingType } from './state.ts'

/** What happens to one field, in this order. */
export type FieldEdit = {
  /** Removes what the field has. Set if there is a `value`. */
  readonly removes: boolean
  readonly value: Uint8Array | undefined
  /** In a map: `value` is JSON text, and not the bytes of a string. */
  readonly isJson: boolean
  readonly amount: bigint | undefined
}

/**
 * Lets a client move a key's value elsewhere. Say two workers send `RENAME job`. Each asks to
 * `take` the key, and the first gets its state. The replica refuses the second with CONFLICT until
 * the first has sent `remove` or `release`, and with PRECONDITION_FAILED once the key has no value.
 *
 * A claim holds up no other write. So `remove` spares all that is not in `observed`, the state that
 * `take` has returned (observed.ts). Only one replica knows of a claim (buckets/merging/claims.ts).
 */
export type Claim = {
  readonly id: number
  readonly step: (typeof claimSteps)[number]
  /** Empty unless the step is `remove`. */
  readonly observed: Uint8Array
}

export const claimSteps = ['take', 'release', 'remove'] as const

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
  /** The replica refuses the edit if it has a value for the key. Another replica may decide otherwise. */
  readonly ifAbsent: boolean
  /** An edit with a claim does nothing else. */
  readonly claim: Claim | undefined
}

/** Identifies a write in all its attempts. */
export type EditIdentity = {
  /** The id of the client or coordinator that may send the write again. 0: the write is sent only once. */
  readonly writer: number
  readonly sequence: number
  /** The writer's writes with lower sequences were applied once at most, and will not arrive again. */
  readonly openFrom: number
}

/** One attempt of a client's edit, with the identity that the client gave it. */
export type EditWrite = EditIdentity & {
  readonly edit: Edit
  /** When the coordinator got this attempt, in microseconds since 1970. */
  readonly timeUs: number
  /** No attempt has an earlier time than this one, in milliseconds since 1970. */
  readonly firstMs: number
  readonly isRepeat: boolean
}

/** The writes of one key that a replica applies together, in their order. */
export type BundledEdits = {
  /** The coordinator is the writer of those that no client has numbered. It has reserved a sequence for each. */
  readonly receiver: EditIdentity
  readonly writes: readonly EditWrite[]
}

export const editRefusals = [
  'WRONG_TYPE',
  'NOT_AN_INTEGER',
  'INTEGER_OVERFLOW',
  'VALUE_TOO_LARGE',
  'TIMEOUT',
  'TOO_MANY_WRITERS',
  'PRECONDITION_FAILED',
  'CONFLICT',
] as const
/** Why an edit changed nothing. `TIMEOUT`: it is so late that the key may have forgotten writes that it depends on. */
export type EditRefusal = (typeof editRefusals)[number]

/** The key after an edit. */
export type Edited = {
  readonly existed: boolean
  readonly exists: boolean
  readonly expiresAtMs: number
  readonly modifiedAtMs: number
  /** One for each field with an `amount`, in their order. */
  readonly totals: readonly bigint[]
  /**
   * The edit shares its identity with others, of which the replica has refused some. If a second
   * replica got them too, its duplicate may be the one that counts, and it may lack this edit.
   */
  readonly isPartial: boolean
  /** The encoded state, if the edit takes a claim. */
  readonly state?: Uint8Array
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
  ifAbsent: false,
  claim: undefined,
}

export const noIdentity: EditIdentity = { writer: 0, sequence: 0, openFrom: 0 }

export const fieldRemoval: FieldEdit = { removes: true, value: undefined, isJson: false, amount: undefined }
export const fieldPut = (value: Uint8Array): FieldEdit => ({ ...fieldRemoval, value })
export const jsonFieldPut = (value: Uint8Array): FieldEdit => ({ ...fieldRemoval, value, isJson: true })
export const fieldIncrement = (amount: bigint): FieldEdit => ({
  removes: false,
  value: undefined,
  isJson: false,
  amount,
})

/** Whether an edit can give a field a value. Other edits are accepted while the disk is full. */
export function addsFields({ fields }: Edit): boolean {
  for (const { value, amount } of fields.values()) if (value !== undefined || amount !== undefined) return true
  return false
}

/** Whether an edit removes or replaces the values that it finds. */
export function removesValues({ clears, fields }: Edit): boolean {
  for (const { removes } of fields.values()) if (removes) return true
  return clears
}

/** Edits that have one identity, and are therefore one recent write (recent-writes.ts). */
export type EditGroup = { readonly identity: EditIdentity; readonly writes: EditWrite[] }

/**
 * Splits a bundle into groups. Consecutive increments of the coordinator form one group, so that a
 * hot counter needs one recent write per bundle, however many clients it has. Every replica must
 * find the same groups, so they do not depend on the state or on the clock.
 */
export function groupsOf({ receiver, writes }: BundledEdits): EditGroup[] {
  const groups: EditGroup[] = []
  // A group is applied as of one moment. So it takes only writes that arrived before any of its expiries.
  let openUntilUs = 0
  for (const write of writes) {
    // A claim must observe all increments of a dot or none, because it removes them by their dots.
    const mayShare = write.writer === 0 && !removesValues(write.edit) && write.edit.claim === undefined
    if (mayShare && write.timeUs < openUntilUs) groups.at(-1)!.writes.push(write)
    else {
      const { writer, sequence, openFrom } = receiver
      const identity = write.writer === 0 ? { writer, sequence: sequence + groups.length, openFrom } : write
      groups.push({ identity, writes: [write] })
      openUntilUs = mayShare ? Number.POSITIVE_INFINITY : 0
    }
    if (write.edit.expiresAtMs !== 0) openUntilUs = Math.min(openUntilUs, 1000 * write.edit.expiresAtMs)
  }
  return groups
}
