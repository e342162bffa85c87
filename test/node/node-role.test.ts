import assert from 'node:assert/strict'
import { test } from 'node:test'
import { singleNodeRole, startingMemberRole } from '../../src/node/node-role.ts'
import type { ServingInit } from '../../src/threads/messages.ts'

test('A single node raises its cluster version by itself', async () => {
  let active = 1
  const role = singleNodeRole({
    version: {
      get active() {
        return active
      },
      supported: { oldest: 1, newest: 3 },
      activate: (version, done) => {
        active = version
        done(undefined)
      },
    },
    time: { tick: () => {} },
    workers: { serveApi: async () => {} },
    decideAlone: async () => ({ refusal: undefined, unconfirmed: [] }),
  })
  assert.deepEqual(await role.raiseVersion(undefined), { previous: 1, clusterVersion: 3 })
  assert.deepEqual(await role.raiseVersion(undefined), { previous: 3, clusterVersion: 3 })
})

test('A member that is still starting decides and serves nothing', async () => {
  const calls = [
    () => startingMemberRole.decideMetadata((before) => before),
    () => startingMemberRole.raiseVersion(undefined),
    () => startingMemberRole.serveApi({} as ServingInit),
  ]
  for (const call of calls) await assert.rejects(call, { code: 'NOT_READY' })
})
