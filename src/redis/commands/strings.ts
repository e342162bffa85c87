/** Commands on strings and counters. */
import { bytesOf } from '../binary-text.ts'
import { type DataCommand, oneKey } from '../command.ts'
import { ok } from '../reply.ts'

export const stringCommands: readonly DataCommand[] = [
  {
    name: 'get',
    group: 'string',
    arity: 2,
    role: 'read',
    keys: oneKey,
    syntax: 'key',
    summary: 'Returns the value of a key.',
    run: (keyspace, args) => keyspace.get(args[1]!)?.value ?? null,
  },
  {
    name: 'set',
    group: 'string',
    arity: 3,
    role: 'write',
    keys: oneKey,
    syntax: 'key value',
    summary: 'Sets the value of a key.',
    run: (keyspace, args) => {
      keyspace.set(args[1]!, { value: bytesOf(args[2]!), contentType: 'application/octet-stream', expiresAtMs: 0 })
      return ok
    },
  },
]
