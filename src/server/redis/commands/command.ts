/** Implements `COMMAND` and `ACL CAT`, which describe the command table to clients. */
import { RedisLimits } from '../../../config.ts'
import { distinctNamesOf, patternOf, syntaxError } from '../../../model/redis/arguments.ts'
import { type Args, hasArity, keysOf } from '../../../model/redis/command.ts'
import { matchesGlob } from '../../../model/redis/glob.ts'
import { mapOf, Refusal, type Reply, setOf, status } from '../../../model/redis/reply.ts'
import { WorkMeter } from '../../../model/redis/work.ts'
import type { Command, RedisClient, ServerCommand } from '../client.ts'

/** A row of `COMMAND`. A container, such as `client`, has only subcommands and no `command`. */
type Entry = { readonly name: string; command: Command | undefined; readonly subcommands: Command[] }

function entriesOf({ server }: RedisClient): Map<string, Entry> {
  const entries = new Map<string, Entry>()
  for (const command of server.commands.values()) {
    const name = command.name.split('|')[0]!
    const entry = entries.get(name) ?? { name, command: undefined, subcommands: [] }
    if (name === command.name) entry.command = command
    else entry.subcommands.push(command)
    entries.set(name, entry)
  }
  return entries
}

function entryOf(command: Command): Entry {
  return { name: command.name, command, subcommands: [] }
}

/**
 * Returns the entries that the arguments name, or else all. Repeated names are ignored. Otherwise a
 * client could get a huge reply by repeating one name.
 */
function namedEntriesOf(client: RedisClient, args: Args): (Entry | undefined)[] {
  const entries = entriesOf(client)
  if (args.length <= 2) return [...entries.values()]
  return [...distinctNamesOf(args.slice(2))].map((name) => {
    const command = client.server.commands.get(name)
    return entries.get(name) ?? (command && entryOf(command))
  })
}

function flagsOf({ role, group, keys }: Command): string[] {
  const flags = { anyone: ['no_auth'], monitor: [], read: ['readonly'], write: ['write'], admin: ['admin'] }[role]
  if (group === 'pubsub') return ['pubsub']
  return keys?.countAt === undefined ? flags : [...flags, 'movablekeys']
}

function categoriesOf({ name, role, group }: Command): string[] {
  const ofRole = { anyone: [], monitor: [], read: ['read'], write: ['write'], admin: ['admin', 'dangerous'] }[role]
  const renamed: Readonly<Record<string, string[]>> = {
    generic: ['keyspace'],
    transactions: ['transaction'],
    server: [],
    cluster: [],
  }
  return [...ofRole, ...(renamed[group] ?? [group]), ...(name === 'keys' ? ['dangerous'] : [])]
}

function keySpecsOf({ keys = {}, role }: Command): Reply[] {
  const specOf = (index: number, type: string, spec: Readonly<Record<string, number>>): Reply =>
    mapOf([
      ...['flags', setOf([status(role === 'read' ? 'RO' : 'RW')])],
      ...['begin_search', mapOf(['type', 'index', 'spec', mapOf(['index', index])])],
      ...['find_keys', mapOf(['type', type, 'spec', mapOf(Object.entries(spec).flat())])],
    ])
  const { range, countAt } = keys
  const specs: Reply[] = []
  if (range !== undefined) {
    const lastkey = range.last < 0 ? range.last : range.last - range.first
    specs.push(specOf(range.first, 'range', { lastkey, keystep: range.step, limit: 0 }))
  }
  if (countAt !== undefined) specs.push(specOf(countAt, 'keynum', { keynumidx: 0, firstkey: 1, keystep: 1 }))
  return specs
}

function infoOf({ name, command, subcommands }: Entry): Reply {
  const { first = 0, last = 0, step = 0 } = command?.keys?.range ?? {}
  return [
    name,
    command?.arity ?? -2,
    setOf(command ? flagsOf(command).map(status) : []),
    first,
    last,
    step,
    setOf(command ? categoriesOf(command).map((category) => status(`@${category}`)) : []),
    [],
    command ? keySpecsOf(command) : [],
    subcommands.map(entryOf).map(infoOf),
  ]
}

/** Returns the name and the documentation. The syntax is one argument, which redis-cli shows as its hint. */
function docsOf({ name, command, subcommands }: Entry): Reply[] {
  const fields: Reply[] = [
    'summary',
    command?.summary ?? 'Has subcommands.',
    'group',
    (command ?? subcommands[0]!).group,
  ]
  if (command?.syntax) fields.push('arguments', [mapOf(['name', command.syntax, 'type', 'string'])])
  if (subcommands.length > 0) fields.push('subcommands', mapOf(subcommands.map(entryOf).flatMap(docsOf)))
  return [name, mapOf(fields)]
}

function info(client: RedisClient, args: Args): Reply {
  return namedEntriesOf(client, args).map((entry) => (entry === undefined ? null : infoOf(entry)))
}

function namesIn({ server }: RedisClient, category: string): string[] {
  const wanted = category.toLowerCase()
  return [...server.commands.values()].flatMap((command) =>
    categoriesOf(command).includes(wanted) ? command.name : [],
  )
}

function list(client: RedisClient, args: Args): Reply {
  const names = [...new Set([...entriesOf(client).keys(), ...client.server.commands.keys()])]
  if (args.length === 2) return names
  const [keyword, filter, value = ''] = args.slice(2, 5).map((text) => text.toLowerCase())
  if (args.length !== 5 || keyword !== 'filterby') throw syntaxError
  if (filter === 'module') return []
  if (filter === 'aclcat') return namesIn(client, value)
  if (filter !== 'pattern') throw syntaxError
  const pattern = patternOf(value) ?? '*'
  const work = new WorkMeter(RedisLimits.lightWorkUnitsMax)
  return names.filter((name) => matchesGlob(pattern, name, work))
}

function getKeys({ server }: RedisClient, args: Args): Reply {
  const called = args.slice(2)
  const [name = '', subcommand] = called.slice(0, 2).map((text) => text.toLowerCase())
  const command = server.commands.get(`${name}|${subcommand}`) ?? server.commands.get(name)
  if (command === undefined) throw new Refusal('ERR Invalid command specified')
  if (command.keys === undefined) throw new Refusal('ERR The command has no key arguments')
  if (!hasArity(command, called)) throw new Refusal('ERR Invalid number of arguments specified for command')
  const keys = keysOf(command, called)
  // A script may declare no keys. For other commands, no keys means an invalid key count.
  if (keys.length > 0 || command.group === 'scripting') return keys
  throw new Refusal('ERR Invalid arguments specified for command')
}

function categories(client: RedisClient, args: Args): Reply {
  if (args.length > 3) throw syntaxError
  if (args.length === 2) return [...new Set([...client.server.commands.values()].flatMap(categoriesOf))]
  const names = namesIn(client, args[2]!)
  if (names.length === 0) throw new Refusal(`ERR Unknown category '${args[2]!.slice(0, 128)}'`)
  return names
}

function all(client: RedisClient, args: Args): Reply {
  if (args.length > 1) throw new Refusal(`ERR unknown subcommand '${args[1]!.slice(0, 128)}'. Try COMMAND HELP.`)
  return info(client, args)
}

const common = { group: 'server', role: 'monitor', arity: -2, syntax: '' } as const

export const commandCommands: readonly ServerCommand[] = [
  { ...common, name: 'command', arity: -1, summary: 'Describes all commands.', serve: all },
  {
    ...common,
    name: 'command|count',
    arity: 2,
    summary: 'Counts the commands.',
    serve: (client) => entriesOf(client).size,
  },
  { ...common, name: 'command|info', syntax: '[name ...]', summary: 'Describes commands.', serve: info },
  {
    ...common,
    name: 'command|docs',
    syntax: '[name ...]',
    summary: 'Returns the syntax and the summary of commands.',
    serve: (client, args) => mapOf(namedEntriesOf(client, args).flatMap((entry) => (entry ? docsOf(entry) : []))),
  },
  {
    ...common,
    name: 'command|list',
    syntax: '[FILTERBY MODULE name | ACLCAT category | PATTERN pattern]',
    summary: 'Returns the names of commands.',
    serve: list,
  },
  {
    ...common,
    name: 'command|getkeys',
    arity: -3,
    syntax: 'command [argument ...]',
    summary: 'Returns the keys of a command.',
    serve: getKeys,
  },
  {
    ...common,
    name: 'acl|cat',
    syntax: '[category]',
    summary: 'Returns the categories, or the commands of one. Rights depend on roles, not on categories.',
    serve: categories,
  },
]
