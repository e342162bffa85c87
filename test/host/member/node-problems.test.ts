/** What operators see of members that are not in their normal state. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { runCommandLine } from '../../../src/cli/program.ts'
import { FakeTerminal } from '../../cli/fake-terminal.ts'
import { problemOf } from '../../process/server-process.ts'
import { until } from '../../support/wait.ts'
import { MemberFixture } from './member-fixture.ts'

const MiB = 1024 * 1024

async function sunwise(fixture: MemberFixture, name: string, ...words: readonly string[]): Promise<string> {
  const terminal = new FakeTerminal()
  const endpoint = `http://127.0.0.1:${fixture.server(name).address.port}`
  const machinery = { startServer: () => assert.fail('The command must not start a server') }
  assert.equal(await runCommandLine([...words, '--endpoint', endpoint], terminal, machinery), 0, terminal.errorText)
  return terminal.output
}

test('A node whose --value-max stops its join is named everywhere, and a restart ends the join (slow)', async () => {
  await using fixture = new MemberFixture()
  const large = { valueBytesMax: 8 * MiB, memoryBytes: 512 * MiB }
  const path = '/v1/kv/default/large?timeout=60s'
  const value = 'x'.repeat(8 * MiB)
  await (await fixture.start('a', [], large)).joined
  assert.equal((await fixture.request('a', 'PUT', path, value)).status, 204)
  const { nodeId } = await fixture.start('b', ['a'])
  const named = new RegExp(`${nodeId},? (which )?cannot store a key .* --value-max`)
  await until('the task names it', async () => named.test(await sunwise(fixture, 'a', 'tasks')))
  assert.doesNotMatch(await sunwise(fixture, 'a', 'tasks'), /about .* left/)
  assert.match(await sunwise(fixture, 'a', 'cluster', 'status'), named)
  await until('it logs it', () => fixture.log.some((line) => /^b: .*--value-max/.test(line)))
  assert.match((await fixture.request('b', 'GET', '/readyz')).body.toString(), /--value-max/)
  const { detail } = problemOf(await fixture.request('a', 'PUT', path, value))
  assert.match(detail, new RegExp(`${nodeId} needs a higher --value-max`))

  await fixture.stop('b')
  await fixture.start('b', ['a'], large)
  await until('the join ends', async () => / at rest\n/.test(await sunwise(fixture, 'a', 'cluster', 'status')))
  assert.equal((await fixture.request('b', 'GET', `${path}&r=2`)).body.length, value.length)
})

test('cluster status says "at rest" after "cluster init" only when all voters are known (slow)', async () => {
  await using fixture = new MemberFixture()
  const names = ['a', 'b', 'c']
  await Promise.all(names.map((name) => fixture.start(name, names)))
  assert.equal((await fixture.request('a', 'POST', '/v1/cluster/init')).status, 200)
  await until('it has a topology', async () => (await fixture.request('a', 'GET', '/v1/cluster')).status === 200)
  let status = ''
  await until('it is at rest', async () => {
    status = await sunwise(fixture, 'a', 'cluster', 'status')
    return status.includes('at rest')
  })
  assert.equal(status.match(/ up +yes /g)?.length, 3, status)
})
