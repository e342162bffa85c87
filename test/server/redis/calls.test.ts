/** Commands that a later cluster version adds. GETDEL stands in for one. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { supportedVersions } from '../../../src/cluster/cluster-version.ts'
import { dataCommands } from '../../../src/model/redis/data-commands.ts'
import { Keyspace } from '../../../src/model/redis/keyspace.ts'
import { Refusal, type Reply } from '../../../src/model/redis/reply.ts'
import { scriptOf } from '../../../src/server/redis/scripts/script.ts'
import { ScriptCommands } from '../../../src/server/redis/scripts/script-commands.ts'
import { RedisHarness } from './redis-harness.ts'

const { newest } = supportedVersions
const needsUpgrade = new RegExp(
  `ERR Cannot run GETDEL: it needs cluster version ${newest + 1}.*sunwise cluster upgrade`,
)

function addGetdelIn(t: TestContext, since: number): void {
  const command = Object.assign(dataCommands.get('getdel')!, { since })
  t.after(() => Reflect.deleteProperty(command, 'since'))
}

test('A command is refused until its cluster version is active, also in a transaction', async (t) => {
  await using harness = await RedisHarness.start()
  using client = await harness.connect()
  await client.call('set', 'a', 'kept')
  addGetdelIn(t, newest + 1)
  assert.match(JSON.stringify(await client.call('getdel', 'a')), needsUpgrade)
  await client.call('multi')
  assert.match(JSON.stringify(await client.call('getdel', 'a')), needsUpgrade)
  assert.match(JSON.stringify(await client.call('exec')), /EXECABORT/)
  assert.equal(harness.writes, 1)
  addGetdelIn(t, newest)
  assert.equal(await client.call('getdel', 'a'), 'kept')
})

test('A script cannot call a command until its cluster version is active', (t) => {
  addGetdelIn(t, newest + 1)
  const callIn = (clusterVersion: number): Reply => {
    const keyspace = new Keyspace({ nowMs: 0, valueBytesMax: 100, seed: 0, contentOf: () => undefined })
    const script = { script: scriptOf(''), keys: ['a'], args: [], access: 'write', clusterVersion } as const
    const output = { messages: [], refused: undefined }
    return new ScriptCommands(keyspace, new Set(['a']), script, output, 0).call(['getdel', 'a'])
  }
  const refusal = callIn(newest)
  assert.ok(refusal instanceof Refusal)
  assert.match(refusal.text, needsUpgrade)
  assert.equal(callIn(newest + 1), null)
})
