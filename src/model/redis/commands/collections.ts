/** What the commands on hashes and sets share. */
import { RedisLimits } from '../../../config.ts'
import { bigIntegerOf, cursorOf, scanOptionsOf } from '../arguments.ts'
import type { Collection, CollectionEdit } from '../collection.ts'
import type { CollectionType } from '../collection-json.ts'
import type { Args } from '../command.ts'
import { matchesGlob } from '../glob.ts'
import { type Keyspace, replyTooLarge } from '../keyspace.ts'
import { Refusal, type Reply, replyBytes } from '../reply.ts'
import { WorkCost } from '../work.ts'
import type { CommandEntry } from './group.ts'

type Read = (collection: Collection, args: Args, keyspace: Keyspace) => Reply

/** Returns a function that declares a command which reads one collection of this type. */
export function readCommandsOf(type: CollectionType) {
  return (name: string, arity: number, syntax: string, summary: string, read: Read): CommandEntry => ({
    name,
    arity,
    role: 'read',
    syntax,
    summary,
    run: (keyspace, args) => read(keyspace.getCollection(args[1]!, type), args, keyspace),
  })
}

/** Returns an edit that gives each field the value that `valueAt` returns for its index. */
export function editOf(
  { work }: Keyspace,
  fields: readonly string[],
  valueAt: (index: number) => string | undefined,
): CollectionEdit {
  const edit = new Map<string, string | undefined>()
  for (const [index, field] of fields.entries()) {
    work.spendOnLookup(field)
    edit.set(field, valueAt(index))
  }
  return edit
}

/** Removes fields or members, and returns how many of them existed. */
export function remove(keyspace: Keyspace, key: string, type: CollectionType, fields: readonly string[]): number {
  const collection = keyspace.getCollection(key, type)
  const existing = fields.filter((field) => collection.has(field))
  const edit = editOf(keyspace, existing, () => undefined)
  if (edit.size > 0) keyspace.edit(key, type, edit)
  return edit.size
}

/** Charges the work meter for putting stored items into a reply, and returns them. */
export function replied({ work }: Keyspace, items: readonly string[]): readonly string[] {
  let bytes = 0
  for (const item of items) bytes += item.length
  work.spend(WorkCost.member * items.length + WorkCost.byte * bytes)
  return items
}

/** Parses the count of HRANDFIELD or SRANDMEMBER. */
export function sampleCountOf(text: string): number {
  const count = bigIntegerOf(text)
  const max = 2n ** 63n - 1n
  if (count < -max) throw new Refusal(`ERR value is out of range, value must between ${-max} and ${max}`)
  return Number(count)
}

/**
 * Returns up to `count` different fields or members at random. A negative count allows repeats, and
 * returns exactly `-count` of them.
 */
export function sampleOf({ random, work }: Keyspace, collection: Collection, count: number): readonly string[] {
  const { size } = collection
  if (count >= size || size === 0) return collection.fields()
  if (-count * replyBytes('') > RedisLimits.replyBytesMax) throw replyTooLarge
  work.spend(WorkCost.member * Math.abs(count))
  if (count < 0) return collection.fieldsAt(Array.from({ length: -count }, () => random.below(size)))
  // The first steps of a Fisher-Yates shuffle, which stores only the positions that it has moved.
  const moved = new Map<number, number>()
  const positions = Array.from({ length: count }, (_, taken) => {
    const last = size - 1 - taken
    const drawn = random.below(last + 1)
    const position = moved.get(drawn) ?? drawn
    moved.set(drawn, moved.get(last) ?? last)
    return position
  })
  return collection.fieldsAt(positions)
}

/** Returns all matches at once, as Redis does for small values. */
export function scan(keyspace: Keyspace, args: Args, type: CollectionType): Reply {
  cursorOf(args[2]!)
  const collection = keyspace.getCollection(args[1]!, type)
  if (collection.size === 0) return ['0', []]
  const isHash = type === 'hash'
  const { pattern, hasValues } = scanOptionsOf(args, 3, isHash ? 'novalues' : undefined)
  const found: string[] = []
  const items = collection.items()
  for (let at = 0; at < items.length; at += isHash ? 2 : 1) {
    if (pattern !== undefined && !matchesGlob(pattern, items[at]!, keyspace.work)) continue
    found.push(items[at]!)
    if (isHash && hasValues) found.push(items[at + 1]!)
  }
  return ['0', replied(keyspace, found)]
}
