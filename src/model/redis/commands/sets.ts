/** Commands on sets. Members keep the order in which they were added. */
import { integerOf, syntaxError } from '../arguments.ts'
import type { Collection } from '../collection.ts'
import { type Args, allKeys, twoKeys } from '../command.ts'
import type { Keyspace } from '../keyspace.ts'
import { Refusal, type Reply, setOf } from '../reply.ts'
import { editOf, readCommandsOf, remove, replied, sampleCountOf, sampleOf, scan } from './collections.ts'
import { removalEdit, setAddEdit } from './edits.ts'
import { type CommandEntry, commandsOf, summarizing } from './group.ts'

const setAt = (keyspace: Keyspace, key: string): Collection => keyspace.getCollection(key, 'set')
const asMember = (): string => ''

function add(keyspace: Keyspace, key: string, added: readonly string[]): number {
  const members = setAt(keyspace, key)
  const missing = added.filter((member) => !members.has(member))
  const edit = editOf(keyspace, missing, asMember)
  if (edit.size > 0) keyspace.edit(key, 'set', edit)
  return edit.size
}

function move(keyspace: Keyspace, args: Args): number {
  const [, from, to, member] = args as [string, string, string, string]
  if (!keyspace.has(from)) return 0
  if (from === to) return Number(setAt(keyspace, from).has(member))
  // A destination of another type is an error, even if the source lacks the member.
  setAt(keyspace, to)
  if (remove(keyspace, from, 'set', [member]) === 0) return 0
  add(keyspace, to, [member])
  return 1
}

/** Parses an integer of at least `min`. As in Redis, a non-integer and a too small integer get the same error text. */
function integerFrom(min: number, text: string, problem: string): number {
  const refusal = new Refusal(`ERR ${problem}`)
  const integer = integerOf(text, refusal)
  if (integer < min) throw refusal
  return integer
}

function pop(keyspace: Keyspace, args: Args): Reply {
  if (args.length > 3) throw syntaxError
  const count = integerFrom(0, args[2] ?? '1', 'value is out of range, must be positive')
  const popped = sampleOf(keyspace, setAt(keyspace, args[1]!), count)
  remove(keyspace, args[1]!, 'set', popped)
  return args.length === 2 ? (popped[0] ?? null) : setOf(popped)
}

function randomMembers(keyspace: Keyspace, args: Args): Reply {
  if (args.length > 3) throw syntaxError
  const count = sampleCountOf(args[2] ?? '1')
  const chosen = replied(keyspace, sampleOf(keyspace, setAt(keyspace, args[1]!), count))
  return args.length === 2 ? (chosen[0] ?? null) : chosen
}

/**
 * Combines sets, and returns the members of the result. A key may be named many times, but is in
 * `others` only once.
 */
type Operation = (keyspace: Keyspace, first: Collection, others: readonly Collection[]) => string[]

const intersect: Operation = (_, first, others) => {
  const sets = new Set([first, ...others])
  const [smallest, ...larger] = [...sets].sort((a, b) => a.size - b.size)
  return smallest!.fields().filter((member) => larger.every((set) => set.has(member)))
}

const unite: Operation = ({ work }, first, others) => {
  const members = new Set<string>()
  for (const set of new Set([first, ...others])) {
    for (const member of set.fields()) {
      work.spendOnLookup(member)
      members.add(member)
    }
  }
  return [...members]
}

/** A search in a set costs about as much as listing this many of its members. */
const membersPerSearch = 4

/**
 * Computes the set difference. It searches a much larger set for the remaining members, and lists
 * any other set. Searching each set for each member would cost members times sets.
 */
const subtract: Operation = ({ work }, first, others) => {
  const all = first.fields()
  for (const member of all) work.spendOnLookup(member)
  const members = new Set(all)
  for (const set of others) {
    const isLarger = set.size > membersPerSearch * members.size
    for (const member of isLarger ? [...members].filter((each) => set.has(each)) : set.fields()) {
      work.spendOnLookup(member)
      members.delete(member)
    }
  }
  return [...members]
}

function combine(keyspace: Keyspace, keys: readonly string[], operation: Operation): string[] {
  const [first, ...others] = keys.map((key) => setAt(keyspace, key))
  return operation(keyspace, first!, [...new Set(others)])
}

function countIntersection(keyspace: Keyspace, args: Args): number {
  const end = 2 + integerFrom(1, args[1]!, 'numkeys should be greater than 0')
  if (end > args.length) throw new Refusal("ERR Number of keys can't be greater than number of args")
  let limit = 0
  for (let at = end; at < args.length; at += 2) {
    if (args[at]!.toLowerCase() !== 'limit' || at + 1 === args.length) throw syntaxError
    limit = integerFrom(0, args[at + 1]!, "LIMIT can't be negative")
  }
  return Math.min(combine(keyspace, args.slice(2, end), intersect).length, limit || Infinity)
}

/** Returns the command that replies with the result of an operation, and the one that stores it. */
function combiners(name: string, result: string, operation: Operation): CommandEntry[] {
  return [
    {
      name,
      arity: -2,
      role: 'read',
      keys: allKeys,
      acrossSlots: 'read',
      syntax: 'key [key ...]',
      summary: `Returns ${result}.`,
      run: (keyspace, args) => setOf(replied(keyspace, combine(keyspace, args.slice(1), operation))),
    },
    {
      name: `${name}store`,
      arity: -3,
      role: 'write',
      keys: allKeys,
      syntax: 'destination key [key ...]',
      summary: `Stores ${result}.`,
      run: (keyspace, args) => {
        const members = combine(keyspace, args.slice(2), operation)
        keyspace.replace(args[1]!, 'set', editOf(keyspace, members, asMember))
        return members.length
      },
    },
  ]
}

const reader = readCommandsOf('set')

const membersSyntax = 'key member [member ...]'

export const setCommands = commandsOf('set', [
  {
    name: 'sadd',
    arity: -3,
    role: 'write',
    syntax: membersSyntax,
    summary: 'Adds members to a set.',
    run: (keyspace, args) => add(keyspace, args[1]!, args.slice(2)),
    merging: setAddEdit,
  },
  {
    name: 'srem',
    arity: -3,
    role: 'write',
    neverGrows: true,
    syntax: membersSyntax,
    summary: 'Removes members, and the key with the last one.',
    run: (keyspace, args) => remove(keyspace, args[1]!, 'set', args.slice(2)),
    merging: removalEdit('set'),
  },
  {
    name: 'smove',
    arity: 4,
    role: 'write',
    keys: twoKeys,
    syntax: 'source destination member',
    summary: 'Moves a member to another set.',
    run: move,
  },
  {
    name: 'spop',
    returnsValues: () => true,
    arity: -2,
    role: 'write',
    neverGrows: true,
    syntax: 'key [count]',
    summary: 'Removes and returns random members.',
    run: pop,
  },
  {
    name: 'srandmember',
    arity: -2,
    role: 'read',
    syntax: 'key [count]',
    summary: 'Returns random members.',
    run: randomMembers,
  },
  summarizing(reader('scard', 2, 'key', 'Returns the number of members.', (members) => members.size)),
  reader('smembers', 2, 'key', 'Returns all members.', (members, _, keyspace) =>
    setOf(replied(keyspace, members.fields())),
  ),
  summarizing(
    reader('sismember', 3, 'key member', 'Returns whether a set has a member.', (members, args) =>
      Number(members.has(args[2]!)),
    ),
  ),
  summarizing(
    reader('smismember', -3, membersSyntax, 'Returns for each member whether a set has it.', (members, args) =>
      args.slice(2).map((member) => Number(members.has(member))),
    ),
  ),
  {
    name: 'sscan',
    arity: -3,
    role: 'read',
    syntax: 'key cursor [MATCH pattern] [COUNT count]',
    summary: 'Returns the members that match a pattern. The first call returns all of them.',
    run: (keyspace, args) => scan(keyspace, args, 'set'),
  },
  ...combiners('sinter', 'the intersection of sets', intersect),
  ...combiners('sunion', 'the union of sets', unite),
  ...combiners('sdiff', 'the members that only the first set has', subtract),
  {
    name: 'sintercard',
    arity: -3,
    role: 'read',
    keys: { countAt: 1 },
    acrossSlots: 'read',
    syntax: 'numkeys key [key ...] [LIMIT limit]',
    summary: 'Returns the size of the intersection of sets.',
    needs: 'summary',
    run: countIntersection,
  },
])
