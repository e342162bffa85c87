/** Requests to nodes that have not joined, and the check that they leave nothing behind. */
import assert from 'node:assert/strict'
import { ByteWriter } from '../../../../src/base/bytes.ts'
import type { Router } from '../../../../src/buckets/router.ts'
import { encodeCommandSequence } from '../../../../src/model/redis/command-sequence.ts'
import { dataCommands } from '../../../../src/model/redis/data-commands.ts'
import type { Callback, DataRequests, ResolvedBucket, WriteResponse } from '../../../../src/model/requests.ts'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { encodeIncrement } from '../../../../src/model/versions/counter.ts'
import { toBytes } from '../../../support/bytes.ts'
import type { LifecycleCluster, LifecycleNode, Reply } from './lifecycle-cluster.ts'

type Send = (router: Router, bucket: ResolvedBucket, done: Callback<unknown>) => void

const key = toBytes('early')
const value = encodeIncrement({ by: '1', min: undefined, max: undefined })
/** All of these make a router use the key of the cluster. */
const identified = { user: 'ada', identity: { id: 7 } }
const idempotent = { idempotencyKey: 'early' }
const put = { op: 'put', key, value } as const
const calls = [{ command: dataCommands.get('incr')!, args: ['incr', 'early'] }]

/** A new kind of request does not compile until it is listed here. */
const requests: Record<Exclude<keyof DataRequests, 'sharedKindOf'> | 'scan', readonly Send[]> = {
  get: (['one', 'quorum'] as const).map((r) => (router, bucket, done) => router.get(bucket, key, { r }, done)),
  mutate: (['put', 'delete', 'touch', 'increment'] as const).flatMap((op) =>
    [{}, { context: new Uint8Array(24) }, identified, idempotent].map(
      (options): Send =>
        (router, bucket, done) =>
          router.mutate(bucket, { op, key, value, options }, done),
    ),
  ),
  batch: [(router, bucket, done) => router.batch(bucket, [{ ...put, options: identified }], {}, done)],
  transact: [identified, idempotent].map(
    (options) => (router, bucket, done) => router.transact(bucket, [put], options, done),
  ),
  runCommandSequence: [
    (router, bucket, done) => {
      const { valueBytesMax } = bucket
      const value = encodeCommandSequence({ version: 2, seed: 0, valueBytesMax, mayStop: false, isHeavy: false, calls })
      router.runCommandSequence(bucket, { key, checks: [], value, neverGrows: false, options: identified }, done)
    },
  ],
  bulkLoad: [
    (router, bucket, done) => {
      const values = [{ value, contentType: '', expiresAtMs: undefined }]
      router.bulkLoad(bucket, [{ partition: partitionOfKey(key), key, values }], 1000, done)
    },
  ],
  list: [false, true].map(
    (counts) => (router, bucket, done) => router.list(bucket, { limit: 10, values: !counts, counts }, done),
  ),
  scan: [
    (router, bucket, done) => {
      const range = { cursor: { window: 1, partitions: [0] }, prefix: new Uint8Array(0) }
      router.scan(
        bucket,
        { ...range, r: 'quorum', localFallback: false, timeoutMs: 1000, into: new ByteWriter() },
        done,
      )
    },
  ],
}

/** Looks up the bucket first, as every interface does. */
export function request<Result>(
  node: LifecycleNode,
  name: string,
  send: (router: Router, bucket: ResolvedBucket, done: Callback<Result>) => void,
): Reply<Result> {
  return node.request((done) => {
    const { buckets, router } = node.sim.servingThread
    const bucket = buckets.find(name)
    if (bucket === undefined) done(buckets.missing(name), undefined)
    else send(router, bucket, done)
  })
}

/** Sends each kind of request to each built-in bucket of a node that does not know its cluster. */
export function sendEarlyRequests(node: LifecycleNode): Reply<unknown>[] {
  return Object.values(requests).flatMap((sends) =>
    sends.flatMap((send) => ['default', 'strong'].map((name) => request(node, name, send))),
  )
}

/** Checks that the members accept each other's contexts, and count a repeated increment once. */
export function checkActAsOne(cluster: LifecycleCluster, members: readonly LifecycleNode[], name = 'alike'): void {
  const write = (node: LifecycleNode, bucketName: string, operation: Parameters<Router['mutate']>[1]) => {
    let reply: Reply<WriteResponse> = {}
    cluster.until(`a write at ${node.sim.name} ends`, () => {
      reply = cluster.wait(request(node, bucketName, (router, bucket, done) => router.mutate(bucket, operation, done)))
      return reply.error?.retryable !== true
    })
    assert.equal(reply.error?.code, undefined, `stranger: ${node.sim.name} refuses what another member has issued`)
    return reply.result!
  }
  const key = toBytes(name)
  let context: Uint8Array | undefined
  for (const node of members) {
    context = write(node, 'default', { op: 'put', key, value, options: { context } }).context
    assert.ok(context !== undefined)
    const total = write(node, 'strong', { op: 'increment', key, value, options: { idempotencyKey: name } }).value
    assert.deepEqual(Buffer.from(total!).toString(), '1', `twice: a repeat at ${node.sim.name} has counted again`)
  }
}
