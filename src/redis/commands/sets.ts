/** Commands on sets. Members keep the order in which they were added. */
import { integerOf, syntaxError } from '../arguments.ts'
import { encodeSet } from '../collection-json.ts'
import { type Args, allKeys, twoKeys } from '../command.ts'
import type { Keyspace } from '../keyspace.ts'
import { Refusal, type Reply, setOf } from '../reply.ts'
import { itemsAt, putCollection, sampleCountOf, sampleOf, scan } from './collections.ts'
import { commandsOf, type Entry } from './group.ts'

type Members = Set<string>

const setAt = (keyspace: Keyspace, key: string): Members => new Set(itemsAt(keyspace, key, 'set'))

function putSet(keyspace: Keyspace, key: string, members: Members, expiresAtMs = keyspace.expiryOf(key)): void {
  putCollection(keyspace, key, 'set', members.size === 0 ? undefined : encodeSet(members), expiresAtMs)
}

function add(keyspace: Keyspace, key: string, added: readonly string[]): number {
  const members = setAt(keyspace, key)
  const before = members.size
  for (const member of added) members.add(member)
  if (members.size > before) putSet(keyspace, key, members)
  return members.size - before
}

function remove(keyspace: Keyspace, key: string, removed: readonly string[], members = setAt(keyspace, key)): number {
  const count = removed.filter((member) => members.delete(member)).length
  if (count > 0) putSet(keyspace, key, members)
  return count
}

function move(keyspace: Keyspace, args: Args): number {
  const [, from, to, member] = args as [string, string, string, string]
  if (!keyspace.has(from)) return 0
  const source = setAt(keyspace, from)
  if (from === to) return Number(source.has(member))
  const destination = setAt(keyspace, to)
  if (remove(keyspace, from, [member], source) === 0) return 0
  putSet(keyspace, to, destination.add(member))
  return 1
}

/** Parses an integer of at least `min`. Redis has one text for both mistakes. */
function integerFrom(min: number, text: string, problem: string): number {
  const refusal = new Refusal(`ERR ${problem}`)
  const integer = integerOf(text, refusal)
  if (integer < min) throw refusal
  return integer
}

function pop(keyspace: Keyspace, args: Args): Reply {
  if (args.length > 3) throw syntaxError
  const count = integerFrom(0, args[2] ?? '1', 'value is out of range, must be positive')
  const members = setAt(keyspace, args[1]!)
  const popped = sampleOf(keyspace, [...members], count)
  remove(keyspace, args[1]!, popped, members)
  return args.length === 2 ? (popped[0] ?? null) : setOf(popped)
}

function randomMembers(keyspace: Keyspace, args: Args): Reply {
  if (args.length > 3) throw syntaxError
  const count = sampleCountOf(args[2] ?? '1')
  const chosen = sampleOf(keyspace, [...setAt(keyspace, args[1]!)], count)
  return args.length === 2 ? (chosen[0] ?? null) : chosen
}

/** Combines the result so far, which it may change, with the next set. Its work depends only on that set. */
type Operation = (result: Members, next: readonly string[]) => Members

const intersect: Operation = (result, next) => new Set(next.filter((member) => result.has(member)))

const unite: Operation = (result, next) => {
  for (const member of next) result.add(member)
  return result
}

const subtract: Operation = (result, next) => {
  for (const member of next) result.delete(member)
  return result
}

function combine(keyspace: Keyspace, keys: readonly string[], operation: Operation): Members {
  return keys
    .slice(1)
    .reduce((result, key) => operation(result, itemsAt(keyspace, key, 'set')), setAt(keyspace, keys[0]!))
}

function countIntersection(keyspace: Keyspace, args: Args): number {
  const end = 2 + integerFrom(1, args[1]!, 'numkeys should be greater than 0')
  if (end > args.length) throw new Refusal("ERR Number of keys can't be greater than number of args")
  let limit = 0
  for (let at = end; at < args.length; at += 2) {
    if (args[at]!.toLowerCase() !== 'limit' || at + 1 === args.length) throw syntaxError
    limit = integerFrom(0, args[at + 1]!, "LIMIT can't be negative")
  }
  return Math.min(combine(keyspace, args.slice(2, end), intersect).size, limit || Infinity)
}

/** Returns the command that replies with the result of an operation, and the one that stores it. */
function combiners(name: string, result: string, operation: Operation): Entry[] {
  return [
    {
      name,
      arity: -2,
      role: 'read',
      keys: allKeys,
      acrossSlots: 'read',
      syntax: 'key [key ...]',
      summary: `Returns ${result}.`,
      run: (keyspace, args) => setOf([...combine(keyspace, args.slice(1), operation)]),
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
        putSet(keyspace, args[1]!, members, 0)
        return members.size
      },
    },
  ]
}

function reader(
  name: string,
  arity: number,
  syntax: string,
  summary: string,
  read: (members: Members, args: Args) => Reply,
): Entry {
  return { name, arity, role: 'read', syntax, summary, run: (keyspace, args) => read(setAt(keyspace, args[1]!), args) }
}

const membersSyntax = 'key member [member ...]'

export const setCommands = commandsOf('set', [
  {
    name: 'sadd',
    arity: -3,
    role: 'write',
    syntax: membersSyntax,
    summary: 'Adds members to a set.',
    run: (keyspace, args) => add(keyspace, args[1]!, args.slice(2)),
  },
  {
    name: 'srem',
    arity: -3,
    role: 'write',
    syntax: membersSyntax,
    summary: 'Removes members, and the key with the last one.',
    run: (keyspace, args) => remove(keyspace, args[1]!, args.slice(2)),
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
    arity: -2,
    role: 'write',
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
  reader('scard', 2, 'key', 'Returns the number of members.', (members) => members.size),
  reader('smembers', 2, 'key', 'Returns all members.', (members) => setOf([...members])),
  reader('sismember', 3, 'key member', 'Returns whether a set has a member.', (members, args) =>
    Number(members.has(args[2]!)),
  ),
  reader('smismember', -3, membersSyntax, 'Returns for each member whether a set has it.', (members, args) =>
    args.slice(2).map((member) => Number(members.has(member))),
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
    run: countIntersection,
  },
])
