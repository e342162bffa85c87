/** Idempotency keys on three processes with users, while nodes are killed. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import type { StrongBucket } from '../../../src/client/api/store.ts'
import { connect } from '../../../src/client/connect.ts'
import { succeed } from '../../cli/run-command.ts'
import { rejectsWith } from '../../support/errors.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { foundCluster } from '../found-cluster.ts'

const upTo = (count: number): number[] => Array.from({ length: count }, (_, index) => index + 1)

test('An idempotency key counts once per user, on all nodes, also when a node dies (nightly)', {
  timeout: 120_000,
}, async () => {
  await using held = new AsyncDisposableStack()
  const root = temporaryDirectory()
  const flags = ['--shards', '1', '--memory', '96mb', '--insecure']
  const servers = await foundCluster(
    held,
    ['a', 'b', 'c'].map((name) => ({ directory: join(root, name), flags })),
  )
  const local = `--data-dir ${join(root, 'a')}`
  const tokens: string[] = []
  for (const user of ['ada', 'bob']) {
    await succeed(`user add ${user} --role admin ${local}`, 'open sesame\n')
    tokens.push((await succeed(`token create ${user} ${local}`)).output.trim())
  }
  const endpoints = servers.map(({ ready }) => ready.http)
  const bucketOf = (token: string, own = endpoints): StrongBucket =>
    held.use(connect({ endpoints: own, token, timeoutMs: 25_000 })).bucket('strong')

  // Each user sends the same idempotency key and the same write id to each node, on each route.
  const totals: unknown[] = []
  for (const token of tokens) {
    const headers = { authorization: `Bearer ${token}` }
    for (const [index, server] of servers.entries()) {
      const bucket = bucketOf(token, [endpoints[index]!])
      const increment = { op: 'increment', key: 'shared' } as const
      const once = { idempotencyKey: 'once' }
      totals.push(
        (await bucket.increment('shared', 1, once)).total,
        (await bucket.batch([{ ...increment, ...once }]))[0]!.total,
        (await bucket.transaction([], [increment], once))[0]!.total,
      )
      const path = '/v1/kv/strong/shared?increment=1&writeId=7'
      totals.push(Number((await server.request('POST', path, undefined, headers)).body))
    }
  }
  const expected = [1, 3].flatMap((total) => servers.flatMap(() => [total, total, total, total + 1]))
  assert.deepEqual(totals, expected)

  // Each bank has its own partition, so the node that dies leads some of them.
  const banks = upTo(12)
  const [first, second] = [bucketOf(tokens[0]!), bucketOf(tokens[0]!, endpoints.toReversed())]
  const transfer = async (
    bucket: StrongBucket,
    bank: number,
    payment: number,
    isReordered = false,
  ): Promise<unknown> => {
    const operations = [
      { op: 'increment', key: `{${bank}}from`, by: -1 },
      { op: 'increment', key: `{${bank}}to`, by: 1 },
    ] as const
    const options = { idempotencyKey: `payment-${payment}` }
    return (await bucket.transaction([], isReordered ? operations.toReversed() : operations, options))[1]!.total
  }
  const payments = upTo(20)
  const run = async (bank: number): Promise<void> => {
    for (const payment of payments) {
      const attempts = Promise.all([transfer(first, bank, payment), transfer(second, bank, payment)])
      if (bank === 1 && payment === 10) servers[1]!.signal('SIGKILL')
      assert.deepEqual(await attempts, [payment, payment])
    }
  }
  await Promise.all(banks.map(run))
  const survivor = bucketOf(tokens[0]!, [endpoints[2]!])
  for (const bank of banks) {
    assert.deepEqual(await Promise.all(payments.map((payment) => transfer(survivor, bank, payment))), payments)
    await rejectsWith(transfer(survivor, bank, 1, true), 'IDEMPOTENCY_KEY_REUSED', 'none')
  }
  const values = await Array.fromAsync(survivor.list(), (entry) => Math.abs(entry.json() as number))
  assert.deepEqual(values.toSorted(), [...banks.flatMap(() => [20, 20]), 4])
  const exported = await succeed(`export - --bucket strong ${local}`)
  assert.equal(exported.output.trim().split('\n').length, values.length)
})
