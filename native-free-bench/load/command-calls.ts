/**
 * The commands of the `sunwise` program that the case `every-call` times, each with the same job for
 * the command-line client of Valkey.
 */
import assert from 'node:assert/strict'
import { type Call, type CallKind, type CallSizes, numbered, smallValue } from './call-kind.ts'

/** Runs a program with these arguments and this standard input, and returns its output. */
export type Program = (args: readonly string[], input?: string) => Promise<string>
type CommandKind = CallKind<Program> & { readonly valkey: Call<Program> }

const prefix = 'record:'

function printing(lines: number, args: readonly string[], input?: string): Call<Program> {
  return async (run) => assert.equal((await run(args, input)).split('\n').length - 1, lines)
}

/** Each command that reads comes after the one that writes its keys. */
export function commandCalls({ records }: CallSizes): CommandKind[] {
  const keys = numbered(prefix, records)
  const linesOf = (lineOf: (key: string) => string): string => keys.map((key) => `${lineOf(key)}\n`).join('')
  const ndjson = linesOf((key) => JSON.stringify({ key, value: smallValue }))
  const sets = linesOf((key) => `SET ${key} ${smallValue}\r`)
  const get: Call<Program> = async (run) => assert.equal((await run(['get', 'greeting'])).trim(), smallValue)
  const ofRecords = `of ${records.toLocaleString('en')} keys`
  return [
    {
      name: 'put',
      call: (run: Program) => run(['put', 'greeting', smallValue]),
      valkey: (run: Program) => run(['set', 'greeting', smallValue]),
    },
    { name: 'get', call: get, valkey: get },
    {
      name: `import ${ofRecords}`,
      call: (run: Program) => run(['import', '-', '--overwrite'], ndjson),
      valkey: (run: Program) => run(['--pipe'], sets),
    },
    {
      name: `list ${ofRecords}`,
      call: printing(records, ['list', prefix]),
      valkey: printing(records, ['keys', `${prefix}*`]),
    },
    {
      name: `export ${ofRecords}`,
      call: printing(records, ['export', '-', `--prefix=${prefix}`]),
      valkey: printing(records, ['mget', ...keys]),
    },
  ].map((kind) => ({ ...kind, inFlight: 1 }))
}
