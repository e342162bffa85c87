import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Limits } from '../../../src/config.ts'
import { ResponseBuilder } from '../../../src/replication/coordinator/response-builder.ts'
import { SimClock } from '../../sim/sim-clock.ts'

test('A read of a key that 500 actors wrote returns a bounded context that covers its value', () => {
  const responses = new ResponseBuilder({
    member: undefined,
    clock: new SimClock(),
    sharedRouting: { clusterKey: new Uint8Array(16) },
  })
  const key = Uint8Array.of(1)
  const vector = Array.from({ length: 500 }, (_, actor) => ({ actor, counter: 9 }))
  const version = { actor: 3, counter: 9, tombstone: false, expiresAtMs: 0, timestamp: 0, contentType: '', value: key }
  const receipt = { acks: 1, replicas: 1, sloppy: false, durable: true, epoch: 1 }
  const actors = { lowOf: (index: number) => index, highOf: () => 0 }
  const { context } = responses.ofFound(1, key, { set: { versions: [version], vector }, receipt }, actors)
  assert.ok(context !== undefined && context.length <= Limits.contextBytesMax)
  const entries = responses.contextIn(1, key, context)
  assert.ok(Array.isArray(entries) && entries.some(({ low, counter }) => low === 3 && counter === 9))
})
