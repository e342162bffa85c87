/** Commands on strings. A plain SET, SETEX or MSET reads nothing, so that it works in available buckets. */
import { pooledBytes } from '../../../base/memory/byte-pool.ts'
import type { Content } from '../../versions/mutation.ts'
import { bigIntegerOf, integerOf, syntaxError, wrongArity } from '../arguments.ts'
import { toBytes } from '../binary-text.ts'
import { type Args, allKeys, type KeyPositions, twoKeys } from '../command.ts'
import type { Keyspace } from '../keyspace.ts'
import { ok, Refusal, type Reply } from '../reply.ts'
import { stringContent, typeOf } from '../values.ts'
import { WorkCost } from '../work.ts'
import { setEdit, setIfAbsentEdit, setPairsEdit, setWithExpiryEdit } from './edits.ts'
import { isTimeForm, positiveExpiryOf, type TimeForm } from './expiry.ts'
import { type CommandEntry, commandsOf } from './group.ts'
import { lcs } from './lcs.ts'

function put(keyspace: Keyspace, key: string, text: string, expiresAtMs = keyspace.defaultExpiryMs): Reply {
  keyspace.set(key, stringContent(toBytes(text), expiresAtMs))
  return ok
}

type Options = {
  condition: 'nx' | 'xx' | undefined
  returnsOld: boolean
  expiry: TimeForm | 'keepttl' | 'persist' | undefined
  time: string
}

/** Returns `option`, unless it contradicts an earlier one of its group. `NX NX` is valid, but `NX XX` is not. */
function uncontradicted<Option extends string>(earlier: string | undefined, option: Option): Option {
  if (earlier !== undefined && earlier !== option) throw syntaxError
  return option
}

/** For options such as IFEQ, which Valkey and later versions of Redis have. */
const noComparison = new Refusal(syntaxError.text, 'unsupported', 'commands that compare values')

/** Parses the options of SET or GETEX. */
function parseOptions(args: Args, command: 'set' | 'getex'): Options {
  const options: Options = { condition: undefined, returnsOld: false, expiry: undefined, time: '' }
  const isSet = command === 'set'
  const withoutTime = isSet ? 'keepttl' : 'persist'
  for (let at = isSet ? 3 : 2; at < args.length; at++) {
    const option = args[at]!.toLowerCase()
    if (isSet && option === 'get') options.returnsOld = true
    else if (isSet && (option === 'nx' || option === 'xx'))
      options.condition = uncontradicted(options.condition, option)
    else if (option === withoutTime) options.expiry = uncontradicted(options.expiry, withoutTime)
    else if (isTimeForm(option) && at + 1 < args.length) {
      options.expiry = uncontradicted(options.expiry, option)
      options.time = args[++at]!
    } else throw isSet && /^ifd?(?:eq|ne)$/.test(option) ? noComparison : syntaxError
  }
  return options
}

/** Returns the expiry that the options give, or undefined if they give none. */
function expiryOf(keyspace: Keyspace, args: Args, { expiry, time }: Options): number | undefined {
  if (expiry === 'persist') return 0
  return expiry !== undefined && isTimeForm(expiry) ? positiveExpiryOf(keyspace, args, expiry, time) : undefined
}

function set(keyspace: Keyspace, args: Args): Reply {
  const key = args[1]!
  if (args.length === 3) return put(keyspace, key, args[2]!)
  const options = parseOptions(args, 'set')
  const { condition, returnsOld, expiry } = options
  const expiresAtMs = expiry === 'keepttl' ? keyspace.headOf(key)?.expiresAtMs : expiryOf(keyspace, args, options)
  const old = returnsOld ? (keyspace.getString(key)?.value ?? null) : null
  if (condition !== undefined && keyspace.has(key) !== (condition === 'xx')) return old
  put(keyspace, key, args[2]!, expiresAtMs)
  return returnsOld ? old : ok
}

function getAndExpire(keyspace: Keyspace, args: Args): Reply {
  const options = parseOptions(args, 'getex')
  const current = keyspace.getString(args[1]!)
  if (current === undefined) return null
  const expiresAtMs = expiryOf(keyspace, args, options)
  // PERSIST does not write a key without an expiry, so a WATCH of that key holds.
  if (expiresAtMs !== undefined && (expiresAtMs !== 0 || current.expiresAtMs !== 0))
    keyspace.setExpiry(args[1]!, expiresAtMs)
  return current.value
}

function putPairs(keyspace: Keyspace, args: Args): Reply {
  if (args.length % 2 === 0) throw wrongArity('mset')
  for (let at = 1; at < args.length; at += 2) put(keyspace, args[at]!, args[at + 1]!)
  return ok
}

function putNewPairs(keyspace: Keyspace, args: Args): number {
  if (args.length % 2 === 0) throw wrongArity('msetnx')
  for (let at = 1; at < args.length; at += 2) if (keyspace.has(args[at]!)) return 0
  putPairs(keyspace, args)
  return 1
}

/** Writes `text` at `offset`, and fills a gap with zeros. Returns the new size. */
function overwrite(
  keyspace: Keyspace,
  key: string,
  current: Content | undefined,
  offset: number,
  text: string,
): number {
  const size = Math.max(current?.value.length ?? 0, offset + text.length)
  keyspace.checkSize(size)
  keyspace.work.spend(WorkCost.byte * size)
  const value = pooledBytes(size)
  if (current !== undefined) value.set(current.value)
  value.set(toBytes(text), offset)
  keyspace.set(key, stringContent(value, current?.expiresAtMs ?? keyspace.defaultExpiryMs))
  return size
}

function setRange(keyspace: Keyspace, args: Args): number {
  const offset = integerOf(args[2]!)
  if (offset < 0) throw new Refusal('ERR offset is out of range')
  const current = keyspace.getString(args[1]!)
  return args[3] === '' ? (current?.value.length ?? 0) : overwrite(keyspace, args[1]!, current, offset, args[3]!)
}

function getRange(keyspace: Keyspace, args: Args): Reply {
  const first = bigIntegerOf(args[2]!)
  const last = bigIntegerOf(args[3]!)
  const value = keyspace.getString(args[1]!)?.value
  if (value === undefined || (first < 0 && first > last)) return ''
  const indexOf = (index: bigint): number => Math.max(0, Number(index) + (index < 0 ? value.length : 0))
  return value.subarray(indexOf(first), indexOf(last) + 1)
}

const keysOfPairs: KeyPositions = { range: { first: 1, last: -1, step: 2 } }
const onPairs = { arity: -3, role: 'write', keys: keysOfPairs, syntax: 'key value [key value ...]' } as const
const onRange = { arity: 4, role: 'read', syntax: 'key start end', run: getRange } as const
const expirySyntax = 'EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds'

const setterWithTtl = (name: string, form: TimeForm, unit: string): CommandEntry => ({
  name,
  arity: 4,
  role: 'write',
  syntax: `key ${unit} value`,
  summary: `Sets a key with a time to live in ${unit}.`,
  run: (keyspace, args) => put(keyspace, args[1]!, args[3]!, positiveExpiryOf(keyspace, args, form, args[2]!)),
  merging: setWithExpiryEdit,
})

export const stringCommands = commandsOf('string', [
  {
    name: 'get',
    arity: 2,
    role: 'read',
    syntax: 'key',
    summary: 'Returns the value of a key.',
    run: (keyspace, args) => keyspace.getString(args[1]!)?.value ?? null,
  },
  {
    name: 'set',
    returnsValues: (args) => args.some((arg, at) => at > 2 && /^get$/i.test(arg)),
    arity: -3,
    role: 'write',
    syntax: `key value [NX | XX] [GET] [${expirySyntax} | KEEPTTL]`,
    summary: 'Sets the value of a key.',
    run: set,
    merging: setEdit,
  },
  {
    name: 'setnx',
    arity: 3,
    role: 'write',
    syntax: 'key value',
    summary: 'Sets a key that does not exist.',
    run: putNewPairs,
    merging: setIfAbsentEdit,
  },
  setterWithTtl('setex', 'ex', 'seconds'),
  setterWithTtl('psetex', 'px', 'milliseconds'),
  {
    name: 'getset',
    returnsValues: () => true,
    arity: 3,
    role: 'write',
    syntax: 'key value',
    summary: 'Sets a key, and returns its old value.',
    run: (keyspace, args) => set(keyspace, [...args, 'get']),
  },
  {
    name: 'getdel',
    returnsValues: () => true,
    arity: 2,
    role: 'write',
    neverGrows: true,
    syntax: 'key',
    summary: 'Deletes a key, and returns its value.',
    run: (keyspace, args) => {
      const current = keyspace.getString(args[1]!)
      if (current !== undefined) keyspace.set(args[1]!, undefined)
      return current?.value ?? null
    },
  },
  {
    name: 'getex',
    returnsValues: () => true,
    arity: -2,
    role: 'write',
    neverGrows: true,
    syntax: `key [${expirySyntax} | PERSIST]`,
    summary: 'Returns the value of a key, and changes its expiry.',
    run: getAndExpire,
  },
  {
    name: 'mget',
    arity: -2,
    role: 'read',
    keys: allKeys,
    acrossSlots: 'read',
    syntax: 'key [key ...]',
    summary: 'Returns the values of several keys.',
    run: (keyspace, args) =>
      args.slice(1).map((key) => {
        const current = keyspace.headOf(key)
        return current !== undefined && typeOf(current) === 'string' ? keyspace.get(key)!.value : null
      }),
  },
  { ...onPairs, name: 'mset', acrossSlots: 'ok', summary: 'Sets several keys.', run: putPairs, merging: setPairsEdit },
  { ...onPairs, name: 'msetnx', summary: 'Sets several keys if none of them exists.', run: putNewPairs },
  {
    name: 'append',
    arity: 3,
    role: 'write',
    syntax: 'key value',
    summary: 'Appends to a string.',
    run: (keyspace, args) => {
      const current = keyspace.getString(args[1]!)
      return overwrite(keyspace, args[1]!, current, current?.value.length ?? 0, args[2]!)
    },
  },
  {
    name: 'strlen',
    arity: 2,
    role: 'read',
    syntax: 'key',
    summary: 'Returns the size of a string in bytes.',
    needs: 'summary',
    run: (keyspace, args) => keyspace.getString(args[1]!)?.value.length ?? 0,
  },
  { ...onRange, name: 'getrange', summary: 'Returns a part of a string.' },
  { ...onRange, name: 'substr', summary: 'Is the old name of GETRANGE.' },
  {
    name: 'setrange',
    arity: 4,
    role: 'write',
    syntax: 'key offset value',
    summary: 'Overwrites a part of a string.',
    run: setRange,
  },
  {
    name: 'lcs',
    arity: -3,
    role: 'read',
    keys: twoKeys,
    syntax: 'key1 key2 [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]',
    summary: 'Returns the longest common subsequence of two strings. It refuses two strings of many kilobytes.',
    run: lcs,
  },
])
