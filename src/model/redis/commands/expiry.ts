/** Commands that set and read the expiry of a key. */
import { isExpiryMs } from '../../../base/duration.ts'
import { isInRange } from '../../versions/counter.ts'
import { bigIntegerOf } from '../arguments.ts'
import type { Args } from '../command.ts'
import type { Keyspace } from '../keyspace.ts'
import { Refusal } from '../reply.ts'
import { expiryEdit, persistEdit } from './edits.ts'
import { type CommandEntry, commandsOf } from './group.ts'

/** The ways to give an expiry, named like the options of SET. */
const timeForms = {
  ex: { unitMs: 1000, isRelative: true },
  px: { unitMs: 1, isRelative: true },
  exat: { unitMs: 1000, isRelative: false },
  pxat: { unitMs: 1, isRelative: false },
} as const

export type TimeForm = keyof typeof timeForms

export function isTimeForm(option: string): option is TimeForm {
  return Object.hasOwn(timeForms, option)
}

const noConditions: ReadonlySet<string> = new Set()

const invalidTime = (args: Args): Refusal =>
  new Refusal(`ERR invalid expire time in '${args[0]!.toLowerCase()}' command`)

function expiryOf({ nowMs, storeTimeOffsetMs }: Keyspace, args: Args, form: TimeForm, time: bigint): number {
  const { unitMs, isRelative } = timeForms[form]
  const atMs = Number(time) * unitMs + (isRelative ? nowMs : storeTimeOffsetMs)
  if (atMs > nowMs ? !isExpiryMs(atMs) : !isInRange(time * BigInt(unitMs))) {
    // Redis accepts every time that fits into 64 bits.
    const fits = isInRange(time * BigInt(unitMs) + BigInt(isRelative ? Math.floor(nowMs) : 0))
    throw atMs > nowMs && fits
      ? new Refusal(invalidTime(args).text, 'unsupported', 'expiry after the year 2286')
      : invalidTime(args)
  }
  // Return at least 1, because an expiry of 0 means that the key never expires.
  return Math.max(atMs, 1)
}

/** Parses the expiry of a command like SET, which refuses a time of 0 or less. */
export function positiveExpiryOf(keyspace: Keyspace, args: Args, form: TimeForm, text: string): number {
  const time = bigIntegerOf(text)
  if (time <= 0) throw invalidTime(args)
  return expiryOf(keyspace, args, form, time)
}

function conditionsOf(args: Args): ReadonlySet<string> {
  if (args.length === 3) return noConditions
  const conditions = new Set<string>()
  for (const option of args.slice(3)) {
    if (!/^(?:nx|xx|gt|lt)$/i.test(option)) throw new Refusal(`ERR Unsupported option ${option.slice(0, 128)}`)
    conditions.add(option.toLowerCase())
  }
  if (conditions.has('nx') && conditions.size > 1) {
    throw new Refusal('ERR NX and XX, GT or LT options at the same time are not compatible')
  }
  if (conditions.has('gt') && conditions.has('lt')) {
    throw new Refusal('ERR GT and LT options at the same time are not compatible')
  }
  return conditions
}

function expire(keyspace: Keyspace, args: Args, form: TimeForm): number {
  const conditions = conditionsOf(args)
  const expiresAtMs = expiryOf(keyspace, args, form, bigIntegerOf(args[2]!))
  const current = keyspace.headOf(args[1]!)
  if (current === undefined || conditions.has(current.expiresAtMs === 0 ? 'xx' : 'nx')) return 0
  const currentMs = current.expiresAtMs || Infinity
  if ((conditions.has('gt') && expiresAtMs <= currentMs) || (conditions.has('lt') && expiresAtMs >= currentMs)) return 0
  keyspace.setExpiry(args[1]!, expiresAtMs)
  return 1
}

function persist(keyspace: Keyspace, args: Args): number {
  const current = keyspace.headOf(args[1]!)
  if (current === undefined || current.expiresAtMs === 0) return 0
  keyspace.setExpiry(args[1]!, 0)
  return 1
}

function timeOf(keyspace: Keyspace, key: string, form: TimeForm): number {
  const current = keyspace.headOf(key)
  if (current === undefined) return -2
  if (current.expiresAtMs === 0) return -1
  const { unitMs, isRelative } = timeForms[form]
  return Math.round(
    Math.max(0, current.expiresAtMs - (isRelative ? keyspace.nowMs : keyspace.storeTimeOffsetMs)) / unitMs,
  )
}

const setter = (name: string, form: TimeForm, time: string, summary: string): CommandEntry => ({
  name,
  arity: -3,
  role: 'write',
  neverGrows: true,
  syntax: `key ${time} [NX | XX | GT | LT]`,
  summary: `${summary} A time after the year 2286 is refused.`,
  run: (keyspace, args) => expire(keyspace, args, form),
  merging: expiryEdit,
})

const getter = (name: string, form: TimeForm, summary: string): CommandEntry => ({
  name,
  arity: 2,
  role: 'read',
  syntax: 'key',
  summary,
  needs: 'head',
  run: (keyspace, args) => timeOf(keyspace, args[1]!, form),
})

export const expiryCommands = commandsOf('generic', [
  setter('expire', 'ex', 'seconds', 'Sets the time to live of a key in seconds.'),
  setter('pexpire', 'px', 'milliseconds', 'Sets the time to live of a key in milliseconds.'),
  setter('expireat', 'exat', 'unix-time-seconds', 'Sets the expiry of a key in seconds since 1970.'),
  setter('pexpireat', 'pxat', 'unix-time-milliseconds', 'Sets the expiry of a key in milliseconds since 1970.'),
  getter('ttl', 'ex', 'Returns the time to live of a key in seconds.'),
  getter('pttl', 'px', 'Returns the time to live of a key in milliseconds.'),
  getter('expiretime', 'exat', 'Returns the expiry of a key in seconds since 1970.'),
  getter('pexpiretime', 'pxat', 'Returns the expiry of a key in milliseconds since 1970.'),
  {
    name: 'persist',
    arity: 2,
    role: 'write',
    neverGrows: true,
    syntax: 'key',
    summary: 'Removes the expiry of a key.',
    run: persist,
    merging: persistEdit,
  },
])
