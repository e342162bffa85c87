/** The cases that claim default settings give Sunwise none of their own. */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { addCases, settingsOf } from '../../native-free-bench/command-line.ts'
import { withBuild } from '../../native-free-bench/harness/build.ts'
import { Processes } from '../../native-free-bench/systems/processes.ts'
import { getText, putText } from '../../native-free-bench/systems/sunwise-library.ts'
import { ConfigDefaults } from '../../src/config.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'

test('The everyday servers get only their directory and addresses, and the others one shard', async (t) => {
  const directory = temporaryDirectory(t)
  let tuning: string[] = []
  t.mock.method(Processes.prototype, 'spawnNode', (_: string, args: string[]) => {
    tuning = args.filter((arg) => !/^(start$|--(data-dir|http|redis|peer|join)=)/.test(arg))
    throw new Error('Not started')
  })
  const tuningOf = async (name: string): Promise<string[]> => {
    const start = () => addCases(name)[0]!.sunwise(settingsOf(directory, true))
    await assert.rejects(withBuild(directory, start), /Not started/)
    return tuning
  }
  for (const name of ['everyday-http', 'everyday-redis', 'everyday-redis-set', 'everyday-redis-script', 'everyday-mix'])
    assert.deepEqual(await tuningOf(name), [], name)
  for (const name of ['http-get', 'redis-get-16', 'strong-put'])
    assert.equal((await tuningOf(name))[0], '--shards=1', name)
  assert.equal(ConfigDefaults.durability, 'sync', 'the cases say that their writes are synced')
})

test('The everyday library gets only its directory, and reads with get() and text()', async (t) => {
  const directory = temporaryDirectory(t)
  const library = `
    const values = new Map()
    exports.open = async (options) => {
      require('node:fs').appendFileSync(__dirname + '/options', Object.keys(options) + ';')
      return {
        put: async (key, value) => void values.set(key, value),
        get: async (key) => ({ text: () => values.get(key) }),
      }
    }`
  writeFileSync(join(directory, 'package.json'), '{ "type": "commonjs" }')
  writeFileSync(join(directory, 'index.js'), library)
  for (const start of [getText, putText]) {
    const system = await withBuild(directory, () => start({ directory, keys: 10, roundMs: 1, inFlight: 2 }))
    assert.ok((await system.run()).value > 0)
  }
  assert.equal(readFileSync(join(directory, 'options'), 'utf8'), 'dir;dir;')
})
