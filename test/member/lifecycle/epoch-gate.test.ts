import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import { PauseMonitor } from '../../../src/base/pause-monitor.ts'
import { settingsHashOf } from '../../../src/buckets/router/client-request.ts'
import { catchUpMs } from '../../../src/cluster/topology/epoch-sync.ts'
import { ThreadLimits } from '../../../src/config.ts'
import { FrameKind } from '../../../src/engine/frames/frame.ts'
import type { Handler, RequestFrame } from '../../../src/engine/frames/request-frame.ts'
import { ResponseFrame } from '../../../src/engine/frames/response-frame.ts'
import type { Clock } from '../../../src/env.ts'
import { EpochGate } from '../../../src/member/lifecycle/epoch-gate.ts'
import type { ClusterMember } from '../../../src/member/member.ts'
import type { ResolvedBucket } from '../../../src/model/requests.ts'
import { created, idOf } from '../../cluster/topology/topology-fixture.ts'
import { entryOf } from '../../support/engine/request-frames.ts'

type Learned = { usersVersion: number; bucket: object | undefined }

/** Returns the gate of a member that has just started. */
function gateOf(state: Learned): EpochGate {
  const member = {
    topology: created(2),
    bucket: () => state.bucket,
    coordinator: {
      submit: ({ key }: RequestFrame, handler: Handler, token: number) => {
        assert.deepEqual([key[0], handler.isAborted?.(token)], [1, true], 'The copy has the key and the signal')
        handler.onResult(new ResponseFrame(), token)
      },
    },
    router: { list: (_bucket: unknown, _options: unknown, done: () => void) => done() },
    requestChange: (_apply: unknown, done: (outcome: object) => void) => done({ type: 'failed' }),
  }
  return new EpochGate({
    nodeId: idOf(0),
    member: member as unknown as ClusterMember,
    clock: { monotonicMs: () => 0 } as Clock,
    pauses: new PauseMonitor({ monotonicMs: () => 0 }),
    appliedEpoch: () => 1,
    usersVersion: () => state.usersVersion,
    send: () => {},
  })
}

/** Holds back an entry, a list and a change. Returns how they end. */
async function outcomesOf(learned: Partial<Learned>, ttlMsOfThread = 1): Promise<readonly unknown[]> {
  const state: Learned = { usersVersion: 1, bucket: { ttlMs: 1 } }
  const gate = gateOf(state)
  const outcomeOf = (result: unknown): string => (result instanceof SunwiseError ? result.code : 'ran')
  const entry = entryOf(FrameKind.write, Uint8Array.of(1), new Uint8Array(0), { deadline: 5000 })
  entry.settingsHash = settingsHashOf({ ttlMs: ttlMsOfThread } as ResolvedBucket)
  const write = new Promise((onResult) => gate.submit(entry, { onResult, isAborted: () => true }, 0))
  entry.u8.fill(0)
  const list = new Promise((done) => gate.list(1, { limit: 1, values: false }, done))
  const change = new Promise((done) => gate.change((before) => before, done))
  assert.equal(gate.deferredCount, 3)
  Object.assign(state, learned)
  gate.tick(catchUpMs / 2)
  return (await Promise.all([write, list, change])).map(outcomeOf)
}

test('EpochGate refuses requests that it held back if the users changed meanwhile', async () => {
  assert.deepEqual(await outcomesOf({}), ['ran', 'ran', 'ran'])
  // A change has its own check, against the topology that it is applied to (requester.ts).
  assert.deepEqual(await outcomesOf({ usersVersion: 2 }), ['NOT_READY', 'NOT_READY', 'ran'])
})

test('EpochGate refuses an entry that it held back if its bucket changed meanwhile', async () => {
  assert.deepEqual(await outcomesOf({ bucket: { ttlMs: 2 } }), ['NOT_READY', 'ran', 'ran'])
  assert.deepEqual(await outcomesOf({}, 0), ['NOT_READY', 'ran', 'ran'], 'Its thread was behind the member')
  assert.deepEqual(await outcomesOf({ bucket: undefined }), ['NOT_READY', 'NOT_READY', 'ran'])
})

test('EpochGate releases the bytes of a request while others still wait (slow)', (t) => {
  const gate = gateOf({ usersVersion: 1, bucket: undefined })
  t.mock.method(gate.sync, 'isCatchingUp', () => true)
  const value = new Uint8Array(ThreadLimits.pendingBytesMax / 16)
  const submit = (deadline: number): void =>
    gate.submit(entryOf(FrameKind.write, Uint8Array.of(1), value, { deadline }), { onResult: () => {} }, 0)
  submit(5000)
  for (let round = 0; round < 16; round++) {
    submit(2)
    assert.equal(gate.deferredCount, 2)
    gate.tick(1)
  }
})
