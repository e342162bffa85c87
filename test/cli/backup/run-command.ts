import assert from 'node:assert/strict'
import { runCommandLine } from '../../../src/cli/program.ts'
import { FakeTerminal } from '../fake-terminal.ts'

/** Runs a command line, whose words have no spaces, in this process. */
export async function runCommand(
  line: string,
  environment: FakeTerminal['environment'] = {},
  terminal = new FakeTerminal(),
) {
  terminal.environment = environment
  const startServer = () => assert.fail('The command must not start a server')
  const code = await runCommandLine(line.split(' '), terminal, { startServer })
  return { code, output: terminal.output, errors: terminal.errorText }
}

/** Like `runCommand`, for a command that must succeed. */
export async function succeed(line: string, environment?: FakeTerminal['environment']) {
  const result = await runCommand(line, environment)
  assert.equal(result.code, 0, `${line}: ${result.errors}`)
  return result
}
