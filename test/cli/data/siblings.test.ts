/** No command passes one sibling off as the value of its key. program.test.ts has `get`. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { connect } from '../../../src/client/connect.ts'
import { startRedisServer } from '../../support/redis.ts'
import { patient } from '../../support/wait.ts'
import { FakeTerminal } from '../fake-terminal.ts'
import { succeed } from '../run-command.ts'

/** Returns a terminal whose reader leaves after the first line, as `head -1` does. */
function firstLineOnly(): FakeTerminal {
  const terminal = new FakeTerminal()
  const write = terminal.stdout.write.bind(terminal.stdout)
  const closed = Object.assign(new Error('closed'), { code: 'EPIPE' })
  Object.assign(terminal.stdout, {
    write: (data: string, done: (error: Error) => void) => write(data, () => done(closed)),
  })
  return terminal
}

test('list and watch print every sibling as text, and their number as JSON (slow)', async (t) => {
  const server = await startRedisServer()
  t.after(() => server.close())
  const endpoint = `http://127.0.0.1:${server.address.port}`
  await using client = connect({ endpoints: [endpoint], ...patient })
  const { context } = await client.put('cart', 'apple')
  for (const value of ['pear', 'plum\ttree']) await client.put('cart', value, { context })
  const environment = { SUNWISE_ENDPOINT: endpoint, SUNWISE_TIMEOUT: '60s' }
  const lineOf = async (line: string): Promise<string> => (await succeed(line, '', environment, firstLineOnly())).output
  const values = '"plum\\ttree"\tpear\n'
  assert.equal(await lineOf('list --values'), `cart\t${values}`)
  assert.equal(await lineOf('watch --values'), `put\tcart\t${values}`)
  for (const command of ['list', 'watch'])
    assert.equal(JSON.parse(await lineOf(`${command} --values -o json`)).siblings, 2)
})
