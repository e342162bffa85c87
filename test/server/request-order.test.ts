import assert from 'node:assert/strict'
import { test } from 'node:test'
import { alone, PipelinedRequest } from '../../src/server/pipelined-request.ts'
import { RequestOrder } from '../../src/server/request-order.ts'

class Request extends PipelinedRequest {
  run(): void {}
}

const requestOf = (orderKey: number): Request => Object.assign(new Request(), { orderKey })

test('RequestOrder: a request waits only for earlier ones of its key, or for all if it runs alone', () => {
  const order = new RequestOrder<Request>()
  // The keys 1 and 257 share a chain of the hash table.
  const [first, other, second, last] = [requestOf(1), requestOf(257), requestOf(1), requestOf(alone)]
  assert.deepEqual(
    [first, other, second, last].map((request) => order.add(request)),
    [true, true, false, false],
  )
  order.remove(first)
  assert.equal(order.takeReady(), second)
  order.remove(second)
  assert.equal(order.firstReady, undefined)
  order.remove(other)
  assert.equal(order.takeReady(), last)
})
