import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import type { ClusterStatus } from '../../../src/cluster/status.ts'
import { RedisLimits } from '../../../src/config.ts'
import type { Callback } from '../../../src/model/requests.ts'
import { Caller } from '../../../src/server/auth/caller.ts'
import type { RedisClient } from '../../../src/server/redis/client.ts'
import { countKeys } from '../../../src/server/redis/commands/scan.ts'
import { KeyEstimates } from '../../../src/server/redis/key-estimates.ts'
import type { Services } from '../../../src/server/services.ts'

const statusWith = (keys: number) => ({ buckets: [{ name: 'strong', keys }] }) as unknown as ClusterStatus

test('KeyEstimates: connections share a request, and need not wait for one that is slow or fails', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] })
  const requests: Callback<ClusterStatus>[] = []
  let nowMs = 0
  const status: Services['status'] = (_sinceMs, _requester, done) => void requests.push(done)
  const estimates = new KeyEstimates({ status, clock: { monotonicMs: () => nowMs } as Services['clock'] })
  const first = Promise.all([estimates.soon(), estimates.current()])
  requests[0]!(undefined, statusWith(5))
  const { buckets } = statusWith(5)
  assert.deepEqual([...(await first), await estimates.soon(), requests.length], [buckets, buckets, buckets, 1])

  nowMs += 60_000
  const [soon, current] = [estimates.soon(), estimates.current()]
  t.mock.timers.tick(500)
  assert.deepEqual(await soon, buckets)
  requests[1]!(new SunwiseError('NOT_READY', 'The node is stopping'), undefined)
  await assert.rejects(current, { code: 'NOT_READY' })
  assert.deepEqual([await estimates.soon(), requests.length], [buckets, 2])
})

test('DBSIZE stops counting at its limit, and returns the estimate unless it has seen more', async () => {
  const pageKeys = RedisLimits.countedKeysMax / 4
  const cursor = new Uint8Array(16)
  const countWith = (pages: number, estimate: number): Promise<number> => {
    const list = async () => ({ keys: [], count: pageKeys, cursor: --pages > 0 ? cursor : undefined })
    const services = { list, buckets: { find: (name: string) => ({ name }), redisBucket: 'strong' } }
    const server = { services, keyEstimates: { current: async () => statusWith(estimate).buckets } }
    const client = { server, database: 0, signal: {}, caller: Caller.anonymous, recorded: {} }
    return countKeys(client as unknown as RedisClient)
  }
  assert.equal(await countWith(4, 1e9), 4 * pageKeys)
  assert.equal(await countWith(1000, 1e9), 1e9)
  assert.equal(await countWith(1000, 0), 5 * pageKeys)
})
