import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { ConfigDefaults } from '../../src/config.ts'
import { open } from '../../src/index.ts'
import { NodeRecord } from '../../src/node/data-directory/node-record.ts'
import { configOf } from '../../src/node/node-config.ts'
import { HostCatalog } from '../../src/os/catalog.ts'
import { machineCores } from '../../src/os/machine.ts'
import { ServerProcess } from '../process/server-process.ts'
import { fakeMachine } from '../support/machine.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'

const defaults = { ...ConfigDefaults, directory: temporaryDirectory() }

test('a single node has a shard for each core, and a member leaves one core to its node thread', () => {
  const shardsOf = (isMember: boolean): number[] =>
    [1, 2, 3, 8].map((cores) => configOf(defaults, { isMember, cores }).shards)
  assert.deepEqual(shardsOf(false), [1, 2, 3, 8])
  assert.deepEqual(shardsOf(true), [1, 1, 2, 7])
})

test('the memory limits the default number of shards, and an explicit number is kept', () => {
  assert.equal(configOf({ ...defaults, memoryBytes: 2 ** 27 }, { isMember: true, cores: 8 }).shards, 2)
  assert.equal(configOf({ ...defaults, shards: 4 }, { isMember: true, cores: 2 }).shards, 4)
})

test('the limits of a container determine the shards, and refuse too much memory', (t) => {
  fakeMachine(t, { cores: 64, groups: '0::/', files: { 'cpu.max': '250000 100000', 'memory.max': `${2 ** 31}` } })
  assert.equal(configOf(defaults, { isMember: true }).shards, 1)
  assert.throws(() => configOf({ ...defaults, memoryBytes: 2 ** 32 }, { isMember: true }), /more than the 2048mb/)
})

test('an embedded member has one shard on two cores (slow)', async (t) => {
  fakeMachine(t, { cores: 2 })
  const dir = temporaryDirectory()
  const store = await open({ dir, peer: '127.0.0.1:0', memoryBytes: 2 ** 28 })
  await store.close()
  await using catalog = await HostCatalog.open(join(dir, 'catalog'))
  assert.equal(NodeRecord.open(catalog, dir).log?.shards, 1)
})

test('a server that is a member leaves one core to its node thread (slow)', async () => {
  const flags = ['--peer', '127.0.0.1:0', '--memory', '256mb']
  await using server = await ServerProcess.start(temporaryDirectory(), { flags })
  // The memory is enough for four shards.
  assert.equal(server.ready.shards, Math.min(4, Math.max(1, machineCores() - 1)))
})
