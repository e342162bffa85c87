import assert from 'node:assert/strict'
import { test } from 'node:test'
import { bucketIdOf } from '../../../src/base/ids.ts'
import { catchUpMs } from '../../../src/cluster/topology/epoch-sync.ts'
import type { Clock } from '../../../src/env.ts'
import { EpochGate } from '../../../src/node/member/epoch-gate.ts'
import type { ClusterMember } from '../../../src/replication/member.ts'
import { created, idOf } from '../../cluster/topology/topology-fixture.ts'

/** Holds back a read and a change at a member that has just started. Returns how they end. */
async function outcomesOf(changesUsers: boolean): Promise<readonly unknown[]> {
  const options = { timeoutMs: 5000, signal: { aborted: false } }
  const member = {
    topology: created(2),
    membership: { isAlive: () => true },
    bucket: () => ({}),
    coordinator: {
      coordinate: (_bucket: unknown, request: { options: typeof options }, done: () => void) => {
        assert.equal(request.options.signal, options.signal, 'The copy has the signal')
        done()
      },
    },
    requestChange: (_apply: unknown, done: (outcome: object) => void) => done({ type: 'failed' }),
  }
  let usersVersion = 1
  const gate = new EpochGate({
    nodeId: idOf(0),
    member: member as unknown as ClusterMember,
    clock: { monotonicMs: () => 0 } as Clock,
    appliedEpoch: () => 1,
    usersVersion: () => usersVersion,
    send: () => {},
  })
  const request = { op: 'get', bucketId: bucketIdOf(1), key: Uint8Array.of(1), options } as const
  const read = new Promise((resolve) => gate.run(request, (error) => resolve(error?.code ?? 'ran')))
  const change = gate
    .change((before) => before)
    .then(
      () => 'ran',
      ({ code }) => code,
    )
  assert.equal(gate.deferredCount, 2)
  if (changesUsers) usersVersion++
  gate.tick(catchUpMs / 2)
  return Promise.all([read, change])
}

test('EpochGate refuses requests that it held back if the users changed meanwhile', async () => {
  assert.deepEqual(await outcomesOf(false), ['ran', 'ran'])
  // A change has its own check, against the topology that it is applied to (requester.ts).
  assert.deepEqual(await outcomesOf(true), ['NOT_READY', 'ran'])
})
