/** Commands on strings that hold a number. They store it as JSON, like `increment` of the library. */
import { counterOf, isInRange } from '../../versions/counter.ts'
import type { Content } from '../../versions/mutation.ts'
import { bigIntegerOf, notAnInteger } from '../arguments.ts'
import { textOf, toBytes } from '../binary-text.ts'
import type { Args } from '../command.ts'
import { decimalBytesMax, decimalOf, sumText, zero } from '../decimal.ts'
import type { Keyspace } from '../keyspace.ts'
import { Refusal } from '../reply.ts'
import { WorkCost } from '../work.ts'
import { counterEdit } from './edits.ts'
import { type CommandEntry, commandsOf } from './group.ts'

/** Adds two signed 64-bit integers. */
export function checkedSum(a: bigint, b: bigint): bigint {
  const sum = a + b
  if (!isInRange(sum)) throw new Refusal('ERR increment or decrement would overflow')
  return sum
}

function numberContent({ defaultExpiryMs }: Keyspace, text: string, current: Content | undefined): Content {
  return { expiresAtMs: current?.expiresAtMs ?? defaultExpiryMs, contentType: 'application/json', value: toBytes(text) }
}

function increment(keyspace: Keyspace, key: string, amount: bigint): bigint {
  const current = keyspace.getString(key)
  const before = counterOf(current?.value)
  if (before === undefined) throw notAnInteger
  const total = checkedSum(before, amount)
  keyspace.set(key, numberContent(keyspace, String(total), current))
  return total
}

const incrementOf = (args: Args): bigint => bigIntegerOf(args[2]!)

function decrementOf(args: Args): bigint {
  const amount = -bigIntegerOf(args[2]!)
  if (!isInRange(amount)) throw new Refusal('ERR decrement would overflow')
  return amount
}

function incrementByFloat(keyspace: Keyspace, args: Args): string {
  const current = keyspace.getString(args[1]!)
  keyspace.work.spend(WorkCost.digit * Math.min(current?.value.length ?? 0, decimalBytesMax))
  const before = current === undefined ? zero : decimalOf(textOf(current.value.subarray(0, decimalBytesMax + 1)))
  const total = sumText(keyspace.work, before, decimalOf(args[2]!))
  keyspace.set(args[1]!, numberContent(keyspace, total, current))
  return total
}

/** Returns the part of a declaration that adds an amount to the integer in a key. */
const adding = (amountOf: (args: Args) => bigint): Pick<CommandEntry, 'role' | 'run' | 'merging'> => ({
  role: 'write',
  run: (keyspace, args) => increment(keyspace, args[1]!, amountOf(args)),
  merging: counterEdit(amountOf),
})

export const counterCommands = commandsOf('string', [
  { ...adding(() => 1n), name: 'incr', arity: 2, syntax: 'key', summary: 'Adds 1 to an integer.' },
  { ...adding(() => -1n), name: 'decr', arity: 2, syntax: 'key', summary: 'Subtracts 1 from an integer.' },
  { ...adding(incrementOf), name: 'incrby', arity: 3, syntax: 'key increment', summary: 'Adds to an integer.' },
  { ...adding(decrementOf), name: 'decrby', arity: 3, syntax: 'key decrement', summary: 'Subtracts from an integer.' },
  {
    name: 'incrbyfloat',
    arity: 3,
    role: 'write',
    syntax: 'key increment',
    summary: 'Adds to a decimal number. The sum is exact to 17 places, and hexadecimal numbers are refused.',
    run: incrementByFloat,
  },
])
