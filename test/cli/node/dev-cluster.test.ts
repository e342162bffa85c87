import assert from 'node:assert/strict'
import { test } from 'node:test'
import { devSizes } from '../../../src/cli/node/dev-cluster.ts'
import { ConfigDefaults } from '../../../src/config.ts'
import { fakeMachine } from '../../support/machine.ts'

test('the nodes of dev divide the cores, and each leaves one to its node thread', (t) => {
  fakeMachine(t, { cores: 12 })
  const settings = { memory: 2 ** 30, shards: 0, valueMax: ConfigDefaults.valueBytesMax }
  assert.deepEqual(
    [2, 3, 6, 15].map((count) => devSizes(settings, count).shards),
    [5, 3, 1, 1],
  )
  assert.equal(devSizes({ ...settings, memory: 2 ** 27 }, 2).shards, 2, 'The memory is enough for only two shards')
})
