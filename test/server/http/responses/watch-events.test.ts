import assert from 'node:assert/strict'
import { test } from 'node:test'
import { anonymous } from '../../../../src/cluster/topology/requester.ts'
import type { ReadResponse } from '../../../../src/model/requests.ts'
import { formOf, WatchEvents } from '../../../../src/server/http/responses/watch-events.ts'
import { SharedBudget } from '../../../../src/server/shared-budget.ts'

const responseOf = (bytes: number): ReadResponse => ({
  values: [{ value: Buffer.alloc(bytes, 'x'), contentType: 'text/plain', expiresAtMs: undefined }],
  etag: '1',
  context: undefined,
  receipt: { acks: 1, replicas: 1, degraded: false, durable: true, epoch: 1 },
})

test('The watchers of a key share the bytes of an event, and other large events wait for their space', () => {
  const budget = new SharedBudget(150_000)
  const events = new WatchEvents(budget)
  const [form, user, response] = [formOf(true, false), anonymous.name, responseOf(100_000)]
  const held = Array.from({ length: 1000 }, () => {
    assert.ok(events.hasSpaceFor(response, form, user))
    const event = events.encode({ type: 'change', key: 'k', response }, form)
    events.hold(event, user)
    return event
  })
  assert.equal(new Set(held).size, 1)
  assert.equal(budget.used, held[0]!.bytes.length)
  assert.ok(!events.hasSpaceFor(responseOf(10_000), form, user))
  assert.ok(events.hasSpaceFor(responseOf(10), form, user), 'Small events go on')
  assert.ok(events.hasSpaceFor(responseOf(10_000), formOf(false, false), user), 'So do events without values')
  for (const event of held) events.release(event)
  assert.equal(budget.used, 0)
  assert.ok(events.hasSpaceFor(responseOf(200_000), form, user), 'Any event fits alone')
})
