/** How a Redis command is declared. server/redis/command-table.ts has all of them. */
import type { Role } from '../names.ts'
import type { Edit, FieldEdit } from '../versions/merging/edit.ts'
import type { CommandHandler } from './keyspace.ts'
import type { Reply } from './reply.ts'

/** A command as the client sent it, in binary text. The first item is its name. */
export type Args = readonly string[]

/** Where the keys of a command are among its `Args`. With both parts, the range comes first. */
export type KeyPositions = {
  /** Every `step`th argument from `first` to `last`. A negative `last` counts from the end: -1 is the last. */
  readonly range?: { readonly first: number; readonly last: number; readonly step: number }
  /** The argument at this index says how many keys follow it. */
  readonly countAt?: number
}

export const oneKey: KeyPositions = { range: { first: 1, last: 1, step: 1 } }
export const twoKeys: KeyPositions = { range: { first: 1, last: 2, step: 1 } }
export const allKeys: KeyPositions = { range: { first: 1, last: -1, step: 1 } }

export type CommandGroup =
  | 'connection'
  | 'server'
  | 'cluster'
  | 'string'
  | 'generic'
  | 'hash'
  | 'set'
  | 'transactions'
  | 'pubsub'
  | 'scripting'

export type Declaration = {
  /** The command's name in lower case. A subcommand is named like `client|setname`. */
  readonly name: string
  readonly group: CommandGroup
  /** The number of `Args`. A negative arity is a minimum: -2 means two or more. */
  readonly arity: number
  /** The lowest role that may run the command, in the bucket of the selected database. `anyone` needs no login. */
  readonly role: Role | 'anyone'
  readonly keys?: KeyPositions
  /** The arguments after the name, as in `key value [NX | XX]`. */
  readonly syntax: string
  /** One sentence for the reference page. An optional second sentence says what differs from Redis. */
  readonly summary: string
  /** The first cluster version with this data command, if not 1. Its name travels to leaders, which must know it. */
  readonly since?: number
}

/**
 * A command that depends on nothing but its keys. A write runs in a step of the keys' leader
 * (command-sequence.ts), and a read runs on the thread of its connection. Both can also run within
 * a script.
 */
export type DataCommand = Declaration & {
  readonly role: 'read' | 'write'
  readonly keys: KeyPositions
  /**
   * If set, the command accepts keys of several slots, but is not atomic across slots. A `read`
   * gets all its keys. A write runs once for each slot with the arguments of its keys, and replies
   * with the `sum`, or with `ok`. A `move` copies its first key to its second and then deletes the
   * first, but only in a bucket with `nonAtomicMulti`.
   */
  readonly acrossSlots?: 'read' | 'sum' | 'ok' | 'move'
  /** The command only reads, removes data or changes an expiry. */
  readonly neverGrows: boolean
  /**
   * Set if the command returns no part of a value, so that their total size must not limit it. It
   * needs either only the `head` of each key, which is its type and expiry, or a `summary` of the
   * value, such as its length.
   */
  readonly needs?: 'head' | 'summary'
  /** Set for a write that returns stored data, as GETDEL does, or SET with the option GET. */
  readonly returnsValues?: (args: Args) => boolean
  readonly run: CommandHandler
  /** Undefined if the command reads, or needs one order of all writes. */
  readonly merging?: Merging
}

/** What a command does to one key of a merging bucket (model/versions/merging/edit.ts). */
export type CommandEdit = Pick<Edit, 'type' | 'clears'> & {
  readonly key: string
  readonly fields: readonly (readonly [name: string, edit: FieldEdit])[]
  /** The key gets the expiry that `run` has left it with. */
  readonly setsExpiry: boolean
}

/** How a write command works in a merging bucket. `run` still checks it and gives the reply. */
export type Merging = {
  /** The options with which the command needs one order. */
  readonly except?: { readonly options: string; readonly isIn: (args: Args) => boolean }
  /** With some arguments, the command writes only an absent key, and replies `otherwise` for any other. */
  readonly ifAbsent?: { readonly isIn: (args: Args) => boolean; readonly otherwise: Reply }
  /** Called after `run` has succeeded with `reply`. */
  readonly edits: (args: Args, reply: Reply) => readonly CommandEdit[]
}

/** Returns false if the size of a command's reply does not depend on what its keys hold. */
export function mayReturnValues({ role, needs, returnsValues }: DataCommand, args: Args): boolean {
  return role === 'read' ? needs === undefined : returnsValues?.(args) === true
}

export function hasArity({ arity }: Declaration, args: Args): boolean {
  return arity < 0 ? args.length >= -arity : args.length === arity
}

/**
 * Returns the keys of a command. Returns no keys if the key count is invalid. The command's handler
 * then refuses the command.
 */
export function keysOf({ keys }: Declaration, args: Args): readonly string[] {
  if (keys === oneKey) return [args[1]!]
  const found: string[] = []
  if (keys?.range !== undefined) {
    const { first, last, step } = keys.range
    const end = last < 0 ? args.length + last : Math.min(last, args.length - 1)
    for (let at = first; at <= end; at += step) found.push(args[at]!)
  }
  if (keys?.countAt === undefined || !/^[1-9]\d*$/.test(args[keys.countAt] ?? '')) return found
  const end = keys.countAt + 1 + Number(args[keys.countAt])
  return end > args.length ? found : found.concat(args.slice(keys.countAt + 1, end))
}
