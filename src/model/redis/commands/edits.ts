/**
 * The edits that write commands make in a merging bucket. They come from the arguments, and not
 * from what the command has changed here: adding a member that is present must win over its
 * concurrent removal.
 */
import { noBytes } from '../../../base/bytes.ts'
import { type FieldEdit, fieldIncrement, fieldPut, fieldRemoval } from '../../versions/merging/edit.ts'
import type { MergingType } from '../../versions/merging/state.ts'
import { toBytes } from '../binary-text.ts'
import type { Args, CommandEdit, Merging } from '../command.ts'

const noFields: CommandEdit['fields'] = []
const nothing = { type: undefined, clears: false, fields: noFields, setsExpiry: false }

/** Returns the arguments from `first` on, in groups of `size`. */
const groupsOf = (args: Args, first: number, size: number): Args[] =>
  Array.from({ length: (args.length - first) / size }, (_, at) =>
    args.slice(first + at * size, first + (at + 1) * size),
  )

const ofFields = (type: MergingType, fieldsOf: (args: Args) => (readonly [string, FieldEdit])[]): Merging => ({
  edits: (args) => [{ ...nothing, key: args[1]!, type, fields: fieldsOf(args) }],
})

function stringPut(key: string, text: string, setsExpiry = true): CommandEdit {
  return { key, type: 'string', clears: true, fields: [['', fieldPut(toBytes(text))]], setsExpiry }
}

const hasOption = (args: Args, first: number, options: RegExp): boolean =>
  args.slice(first).some((arg) => options.test(arg))

export const counterEdit = (amountOf: (args: Args) => bigint): Merging =>
  ofFields('string', (args) => [['', fieldIncrement(amountOf(args))]])

export const hashIncrementEdit = ofFields('hash', (args) => [[args[2]!, fieldIncrement(BigInt(args[3]!))]])

export const hashSetEdit = ofFields('hash', (args) =>
  groupsOf(args, 2, 2).map(([field, value]) => [field!, fieldPut(toBytes(value!))]),
)

export const setAddEdit = ofFields('set', (args) => args.slice(2).map((member) => [member, fieldPut(noBytes)]))

export const removalEdit = (type: MergingType): Merging =>
  ofFields(type, (args) => args.slice(2).map((field) => [field, fieldRemoval]))

export const deleteEdit: Merging = {
  edits: (args) => args.slice(1).map((key) => ({ ...nothing, key, clears: true, setsExpiry: true })),
}

export const setEdit: Merging = {
  except: { options: 'XX or GET', isIn: (args) => hasOption(args, 3, /^(?:xx|get)$/i) },
  ifAbsent: { isIn: (args) => hasOption(args, 3, /^nx$/i), otherwise: null },
  edits: (args) => [stringPut(args[1]!, args[2]!, !hasOption(args, 3, /^keepttl$/i))],
}

export const setIfAbsentEdit: Merging = { ifAbsent: { isIn: () => true, otherwise: 0 }, edits: setEdit.edits }

export const setWithExpiryEdit: Merging = { edits: (args) => [stringPut(args[1]!, args[3]!)] }

export const setPairsEdit: Merging = {
  edits: (args) => groupsOf(args, 1, 2).map(([key, text]) => stringPut(key!, text!)),
}

/** NX and XX look at the expiry that this site knows. GT and LT would promise an order of all sites. */
export const expiryEdit: Merging = {
  except: { options: 'GT or LT', isIn: (args) => hasOption(args, 3, /^(?:gt|lt)$/i) },
  edits: (args, reply) => (reply === 1 ? [{ ...nothing, key: args[1]!, setsExpiry: true }] : []),
}

export const persistEdit: Merging = { edits: expiryEdit.edits }
