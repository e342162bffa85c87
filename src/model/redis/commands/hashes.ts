/** Commands on hashes. Fields keep the order in which they were added. */
import { isInRange } from '../../versions/counter.ts'
import { bigIntegerOf, syntaxError, wrongArity } from '../arguments.ts'
import type { Collection } from '../collection.ts'
import type { Args } from '../command.ts'
import { decimalOf, sumText } from '../decimal.ts'
import type { Keyspace } from '../keyspace.ts'
import { mapOf, ok, Refusal, type Reply } from '../reply.ts'
import { editOf, readCommandsOf, remove, replied, sampleCountOf, sampleOf, scan } from './collections.ts'
import { checkedSum } from './counters.ts'
import { hashIncrementEdit, hashSetEdit, removalEdit } from './edits.ts'
import { commandsOf, summarizing } from './group.ts'

const hashAt = (keyspace: Keyspace, key: string): Collection => keyspace.getCollection(key, 'hash')

/** Sets the field that is the second argument of a command. */
function setField(keyspace: Keyspace, args: Args, value: string): void {
  keyspace.edit(args[1]!, 'hash', new Map([[args[2]!, value]]))
}

/** Returns the number of new fields. */
function setFields(keyspace: Keyspace, args: Args): number {
  if (args.length % 2 === 1) throw wrongArity(args[0]!.toLowerCase())
  const hash = hashAt(keyspace, args[1]!)
  const fields = args.filter((_, at) => at >= 2 && at % 2 === 0)
  const edit = editOf(keyspace, fields, (index) => args[3 + 2 * index])
  keyspace.edit(args[1]!, 'hash', edit)
  return [...edit.keys()].filter((field) => !hash.has(field)).length
}

function setNewField(keyspace: Keyspace, args: Args): number {
  if (hashAt(keyspace, args[1]!).has(args[2]!)) return 0
  setField(keyspace, args, args[3]!)
  return 1
}

function increment(keyspace: Keyspace, args: Args): bigint {
  const amount = bigIntegerOf(args[3]!)
  const hash = hashAt(keyspace, args[1]!)
  const before = bigIntegerOf(hash.get(args[2]!) ?? '0', new Refusal('ERR hash value is not an integer'))
  const total = checkedSum(before, amount)
  setField(keyspace, args, String(total))
  return total
}

function incrementByFloat(keyspace: Keyspace, args: Args): string {
  const amount = decimalOf(args[3]!)
  if (amount === 'infinite') throw new Refusal('ERR value is NaN or Infinity')
  const hash = hashAt(keyspace, args[1]!)
  const total = sumText(
    keyspace.work,
    decimalOf(hash.get(args[2]!) ?? '0', new Refusal('ERR hash value is not a float')),
    amount,
  )
  setField(keyspace, args, total)
  return total
}

function randomFields(keyspace: Keyspace, args: Args): Reply {
  const count = args.length === 2 ? 1 : sampleCountOf(args[2]!)
  const hasValues = args.length > 3
  if (args.length > 4 || (hasValues && args[3]!.toLowerCase() !== 'withvalues')) throw syntaxError
  if (hasValues && !isInRange(2n * BigInt(args[2]!.replace('-', '')))) throw new Refusal('ERR value is out of range')
  const hash = hashAt(keyspace, args[1]!)
  const fields = sampleOf(keyspace, hash, count)
  if (args.length === 2) return fields[0] ?? null
  if (!hasValues) return replied(keyspace, fields)
  const items: string[] = []
  for (const field of fields) items.push(field, hash.get(field)!)
  return { type: 'pairs', items: replied(keyspace, items) }
}

const reader = readCommandsOf('hash')

const onPairs = { arity: -4, role: 'write', syntax: 'key field value [field value ...]', merging: hashSetEdit } as const
const onNumber = { arity: 4, role: 'write', syntax: 'key field increment' } as const

export const hashCommands = commandsOf('hash', [
  { ...onPairs, name: 'hset', summary: 'Sets fields of a hash.', run: setFields },
  {
    ...onPairs,
    name: 'hmset',
    summary: 'Is the old form of HSET.',
    run: (keyspace, args) => {
      setFields(keyspace, args)
      return ok
    },
  },
  {
    name: 'hsetnx',
    arity: 4,
    role: 'write',
    syntax: 'key field value',
    summary: 'Sets a field that does not exist.',
    run: setNewField,
  },
  {
    name: 'hdel',
    arity: -3,
    role: 'write',
    neverGrows: true,
    syntax: 'key field [field ...]',
    summary: 'Deletes fields, and the key with the last one.',
    run: (keyspace, args) => remove(keyspace, args[1]!, 'hash', args.slice(2)),
    merging: removalEdit('hash'),
  },
  {
    ...onNumber,
    name: 'hincrby',
    summary: 'Adds to the integer in a field.',
    run: increment,
    merging: hashIncrementEdit,
  },
  {
    ...onNumber,
    name: 'hincrbyfloat',
    summary: 'Adds to the decimal number in a field. It calculates like INCRBYFLOAT.',
    run: incrementByFloat,
  },
  reader('hget', 3, 'key field', 'Returns the value of a field.', (hash, args) => hash.get(args[2]!) ?? null),
  reader('hmget', -3, 'key field [field ...]', 'Returns the values of several fields.', (hash, args) =>
    args.slice(2).map((field) => hash.get(field) ?? null),
  ),
  summarizing(
    reader('hexists', 3, 'key field', 'Returns whether a field exists.', (hash, args) => Number(hash.has(args[2]!))),
  ),
  summarizing(
    reader(
      'hstrlen',
      3,
      'key field',
      "Returns the size of a field's value.",
      (hash, args) => hash.get(args[2]!)?.length ?? 0,
    ),
  ),
  summarizing(reader('hlen', 2, 'key', 'Returns the number of fields.', (hash) => hash.size)),
  reader('hkeys', 2, 'key', 'Returns all fields.', (hash, _, keyspace) => replied(keyspace, hash.fields())),
  reader('hvals', 2, 'key', 'Returns the values of all fields.', (hash, _, keyspace) =>
    replied(keyspace, hash.values()),
  ),
  reader('hgetall', 2, 'key', 'Returns all fields with their values.', (hash, _, keyspace) =>
    mapOf(replied(keyspace, hash.items())),
  ),
  {
    name: 'hrandfield',
    arity: -2,
    role: 'read',
    syntax: 'key [count [WITHVALUES]]',
    summary: 'Returns random fields.',
    run: randomFields,
  },
  {
    name: 'hscan',
    arity: -3,
    role: 'read',
    syntax: 'key cursor [MATCH pattern] [COUNT count] [NOVALUES]',
    summary: 'Returns the fields that match a pattern. The first call returns all of them.',
    run: (keyspace, args) => scan(keyspace, args, 'hash'),
  },
])
