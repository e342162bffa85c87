import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Output } from '../../src/server/output.ts'
import { PipelinedRequest } from '../../src/server/pipelined-request.ts'
import { ReplyQueue } from '../../src/server/reply-queue.ts'
import { SharedBudget } from '../../src/server/shared-budget.ts'

class Request extends PipelinedRequest {
  run(): void {}
}

test('ReplyQueue: a reply waits for earlier ones, and a large one holds memory until it is freed', () => {
  const [output, responses] = [new Output(), new SharedBudget(1_000_000)]
  const replies = new ReplyQueue<Request>(output, responses)
  const finish = (request: Request, bytes: number): void => {
    replies.outputFor(request).raw(new Uint8Array(bytes))
    replies.finish(request)
    request.state = 'finished'
  }
  const [first, second] = [new Request(), new Request()]
  for (const request of [first, second]) {
    request.state = 'running'
    replies.add(request)
  }
  finish(second, 10_000)
  assert.deepEqual([replies.shift(), output.length, replies.earlyBytes], [undefined, 0, 10_000])
  finish(first, 10)
  assert.ok(replies.shift() === first && replies.shift() === second)
  assert.deepEqual([replies.last, output.length, replies.earlyBytes], [undefined, 10_010, 0])
  assert.deepEqual([replies.reserve('alice', output.length), responses.used], [10, 10_000])
  replies.clear()
  assert.deepEqual([output.length, responses.used], [0, 0])
})
