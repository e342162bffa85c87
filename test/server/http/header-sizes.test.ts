/** The largest headers fit into the default buffers of nginx. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { BucketLimits, Limits } from '../../../src/config.ts'
import { Harness, statusesOf } from './http-harness.ts'

const base64Of = (bytes: number): string => Buffer.alloc(bytes).toString('base64url')

test('The largest context and list of ETags each fit into a line of 8 KiB', () => {
  for (const line of [
    `Sunwise-Context: ${base64Of(Limits.contextBytesMax)}`,
    `If-Match: ${Array(Limits.ifMatchETagsMax).fill('"0123456789abcdef"').join(', ')}`,
  ]) {
    assert.ok(line.length + 2 <= 8192, `${line.slice(0, 16)} ${line.length}`)
  }
})

test('The headers of a response fit into 4 KiB when each has its largest size', async (context) => {
  await using harness = await Harness.start()
  // While a partition moves, its old and its new replicas respond.
  const nodes = Array(2 * Limits.replicasMax).fill({ node: 'f'.repeat(16), isFallback: false, isDurable: false })
  const siblings = BucketLimits.siblingsMax * Limits.replicasMax
  const contentType = 'x'.repeat(Limits.contentTypeBytesMax)
  const response = {
    values: Array(siblings).fill({ value: new Uint8Array(1_000_000), contentType, expiresAtMs: 9e12 }),
    etag: 'f'.repeat(16),
    context: new Uint8Array(Limits.contextBytesMax),
    receipt: { acks: 10, replicas: 10, degraded: true, durable: false, epoch: 2 ** 32, nodes, siblings, repaired: 10 },
  }
  const get: typeof harness.router.get = (_bucket, _key, _options, done) => done(undefined, response)
  context.mock.method(harness.router, 'get', get)
  const request = 'HEAD /v1/kv/default/k?siblings=winner&receipt=1 HTTP/1.1\r\nHost: localhost\r\n\r\n'
  const head = await harness.raw([request], { enough: (text) => text.includes('\r\n\r\n') })
  assert.deepEqual(statusesOf(head), [200])
  assert.ok(head.length > 2200 && head.length <= 4096, `${head.length} bytes`)
})
