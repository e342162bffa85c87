/** Implements the commands with which a client sets up, checks and closes its connection, such as HELLO and PING. */

import { SunwiseError } from '../../../base/errors.ts'
import { integerOf, syntaxError, wrongArity } from '../../../model/redis/arguments.ts'
import type { Args } from '../../../model/redis/command.ts'
import { mapOf, ok, Refusal, type Reply, status } from '../../../model/redis/reply.ts'
import type { Secret } from '../../auth/authenticator.ts'
import { outerSpaceHint } from '../../auth/authenticator.ts'
import { tokenIdOf } from '../../auth/tokens.ts'
import { reasonsNotReady } from '../../services.ts'
import type { RedisClient, ServerCommand } from '../client.ts'
import { databaseOf, noDatabase } from '../databases.ts'
import { nameOf } from './clients.ts'
import { redisVersion } from './info.ts'

/** The user that Redis assumes if a client names none. */
const defaultUser = 'default'
const pong = status('PONG')

function secretOf(name: string, password: string): Secret {
  const decoded = (text: string): string => Buffer.from(text, 'latin1').toString()
  // Redis clients can send only a password, so a token arrives as the password of the default user.
  if (name === defaultUser && tokenIdOf(password) !== undefined) return { type: 'token', token: decoded(password) }
  return { type: 'password', name: decoded(name), password: decoded(password) }
}

async function logIn(client: RedisClient, name: string, password: string): Promise<void> {
  try {
    await client.logIn(secretOf(name, password))
  } catch (thrown) {
    if (!(thrown instanceof SunwiseError) || thrown.code !== 'UNAUTHENTICATED') throw thrown
    const hint = thrown.message.endsWith(outerSpaceHint) ? ` ${outerSpaceHint}` : ''
    throw new Refusal(`WRONGPASS invalid username-password pair or user is disabled.${hint}`)
  }
}

async function auth(client: RedisClient, args: Args): Promise<Reply> {
  if (args.length > 3) throw syntaxError
  await logIn(client, args.length === 3 ? args[1]! : defaultUser, args.at(-1)!)
  return ok
}

async function hello(client: RedisClient, args: Args): Promise<Reply> {
  const notAVersion = new Refusal('ERR Protocol version is not an integer or out of range')
  const version = args.length === 1 ? client.version : integerOf(args[1]!, notAVersion)
  if (version !== 2 && version !== 3) throw new Refusal('NOPROTO unsupported protocol version')
  let credentials: readonly [string, string] | undefined
  let { name } = client
  for (let at = 2; at < args.length; at++) {
    const option = args[at]!.toLowerCase()
    if (option === 'auth' && at + 2 < args.length) credentials = [args[++at]!, args[++at]!]
    else if (option === 'setname' && at + 1 < args.length) name = nameOf(args[++at]!)
    else if (option === 'auth' || option === 'setname')
      throw new Refusal(`ERR Syntax error in HELLO option '${args[at]}'`)
    // Redis quotes this argument, but it may be a password in the wrong place.
    else throw new Refusal('ERR Syntax error in HELLO option: it must be AUTH or SETNAME')
  }
  if (credentials !== undefined) await logIn(client, ...credentials)
  if (client.caller === undefined) {
    throw new Refusal(
      'NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time',
    )
  }
  client.name = name
  client.version = version
  const fields = { server: 'redis', version: redisVersion, proto: version, id: client.id }
  return mapOf(Object.entries({ ...fields, mode: 'standalone', role: 'master', modules: [] }).flat())
}

function select(client: RedisClient, args: Args): Reply {
  // If `databaseOf` throws, no database stays selected. Some clients only log a failed SELECT, and
  // would otherwise continue to write to the previous database.
  client.database = noDatabase
  client.database = databaseOf(args[1]!)
  return ok
}

function ping(client: RedisClient, args: Args): Reply {
  if (args.length > 2) throw wrongArity('ping')
  const { services, listener } = client.server
  const reasons = reasonsNotReady({ listener, health: services.health })
  // Proxies use PING as their health check, so it fails while the node should get no clients.
  if (reasons.length > 0) throw new Refusal(`LOADING Sunwise is not ready: ${reasons.join('; ')}`)
  // A RESP2 subscriber expects everything in the form of a message, which is an array.
  return client.subscriptions > 0 && client.version === 2 ? ['pong', args[1] ?? ''] : (args[1] ?? pong)
}

function reset(client: RedisClient): Reply {
  for (const each of [...client.resets]) each()
  client.logOut()
  client.version = 2
  client.database = 0
  client.name = ''
  return status('RESET')
}

function quit(client: RedisClient): Reply {
  client.dismiss()
  return ok
}

const common = { group: 'connection', role: 'anyone', arity: -1, syntax: '' } as const

export const connectionCommands: readonly ServerCommand[] = [
  {
    ...common,
    name: 'hello',
    syntax: '[protover [AUTH username password] [SETNAME name]]',
    summary: 'Chooses RESP2 or RESP3, and can log in.',
    inTransaction: 'refused',
    serve: hello,
  },
  {
    ...common,
    name: 'auth',
    arity: -2,
    syntax: '[username] password',
    summary: 'Logs in. A token is a password without a user name, or with the name `default`.',
    inTransaction: 'refused',
    serve: auth,
  },
  {
    ...common,
    name: 'select',
    arity: 2,
    role: 'monitor',
    syntax: 'index',
    summary: 'Selects a database. If it fails, no database is selected until it succeeds.',
    serve: select,
  },
  {
    ...common,
    name: 'ping',
    syntax: '[message]',
    summary: 'Returns PONG, or the error LOADING while the node is not ready. It needs no login.',
    isForSubscribers: true,
    serve: ping,
  },
  {
    ...common,
    name: 'echo',
    arity: 2,
    role: 'monitor',
    syntax: 'message',
    summary: 'Returns the message.',
    serve: (_client, args) => args[1]!,
  },
  {
    ...common,
    name: 'quit',
    summary: 'Closes the connection.',
    inTransaction: 'runs',
    isForSubscribers: true,
    serve: quit,
  },
  {
    ...common,
    name: 'reset',
    arity: 1,
    summary: 'Returns the connection to its first state, and logs out.',
    inTransaction: 'runs',
    isForSubscribers: true,
    serve: reset,
  },
]
