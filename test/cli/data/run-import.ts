/** Runs `sunwise import` against a fake server. */
import assert from 'node:assert/strict'
import { Readable } from 'node:stream'
import { runCommandLine } from '../../../src/cli/program.ts'
import { FakeServer } from '../../client/fake-server.ts'
import { FakeTerminal } from '../fake-terminal.ts'

/** Runs `import` with `words`. Standard input has `input`, in small chunks. */
export async function run(input: string | Buffer, words = '-') {
  await using server = await FakeServer.start()
  const terminal = new FakeTerminal()
  const bytes = Buffer.from(input)
  const chunks = Array.from({ length: Math.ceil(bytes.length / 7) }, (_, at) => bytes.subarray(7 * at, 7 * at + 7))
  terminal.stdin = Readable.from(chunks)
  terminal.environment['SUNWISE_ENDPOINT'] = server.origin
  const code = await runCommandLine(['import', ...words.split(' ')], terminal, { startServer: () => assert.fail() })
  const stored = Object.fromEntries(
    Array.from(server.values, ([key, [first]]) => [key, first!.value.toString('latin1')]),
  )
  return { code, stored, output: terminal.output, errors: terminal.errorText }
}

export async function assertImports(input: string | Buffer, expected: object, words = '-'): Promise<string> {
  const { code, stored, errors } = await run(input, words)
  assert.deepEqual({ code, stored }, { code: 0, stored: expected }, errors)
  return errors
}

/** Asserts that an import stores `expected` but fails, unless it allows the loss. Returns what it printed. */
export async function assertLoses(input: string, expected: object, words = '-'): Promise<string> {
  const { code, stored, errors } = await run(input, words)
  assert.deepEqual({ code, stored }, { code: 1, stored: expected }, errors)
  assert.match(errors, /add --allow-loss\n$/)
  assert.doesNotMatch(await assertImports(input, expected, `${words} --allow-loss`), /--allow-loss/)
  return errors
}

export const lines = (...records: unknown[]): string => records.map((record) => `${JSON.stringify(record)}\n`).join('')
export const base64 = (text: string): string => Buffer.from(text, 'latin1').toString('base64')
