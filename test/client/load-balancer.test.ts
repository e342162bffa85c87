import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import type { HttpCall } from '../../src/client/call.ts'
import { processEnvironment } from '../../src/client/credentials.ts'
import { Endpoint } from '../../src/client/endpoint.ts'
import { LoadBalancer } from '../../src/client/load-balancer.ts'
import type { HttpResponse } from '../../src/client/response-parser.ts'

test('LoadBalancer: learns the ring, prefers the replicas of a key, and skips servers that were tried', async () => {
  const endpoints = ['a', 'b', 'c'].map((host) => new Endpoint(`http://${host}`, 1, {}, processEnvironment()))
  const [a, b, c] = endpoints as [Endpoint, Endpoint, Endpoint]
  const ring = { epoch: 7, partitions: [{ partition: 0, replicas: [c.origin, b.origin] }] }
  const balancer = new LoadBalancer(endpoints, async ({ origin }, path) => {
    const document = path === '/v1/ring' ? ring : { nodeId: origin, epoch: 7 }
    return { status: 200, body: Buffer.from(JSON.stringify(document)) } as unknown as HttpResponse
  })
  await setImmediate(balancer.advance(0))
  assert.equal(balancer.ringEpoch, 7)
  const call: HttpCall = { method: 'GET', path: '', key: Uint8Array.of(1), isRead: true, accepted: [], options: {} }
  const chosen = [[], [c], [c, b], [c, b, a]].map((tried) => balancer.choose(call, tried, 0)?.origin)
  assert.deepEqual(chosen, [c.origin, b.origin, a.origin, undefined])
})
