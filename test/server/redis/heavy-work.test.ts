import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RedisLimits } from '../../../src/config.ts'
import { HeavyWork } from '../../../src/server/redis/heavy-work.ts'
import { until } from '../../support/wait.ts'

const clientOf = (name: string) => ({ caller: { name }, signal: { aborted: false } })

test('HeavyWork: a user has one command in progress, and other users and light work pass it', async () => {
  const heavyWork = new HeavyWork()
  const started: string[] = []
  const first = Promise.withResolvers<void>()
  const run = (client: ReturnType<typeof clientOf>, name: string, ended?: Promise<void>) =>
    heavyWork.run(client, () => {
      started.push(name)
      return ended
    })
  const leaving = clientOf('mallory')
  const results = Promise.allSettled([
    run(clientOf('mallory'), 'first', first.promise),
    run(leaving, 'abandoned'),
    run(clientOf('mallory'), 'last'),
    run(clientOf('alice'), 'other'),
  ])
  await until('the other user is served', () => started.includes('other'))
  assert.deepEqual(started, ['first', 'other'])
  assert.equal(
    heavyWork.compute(clientOf('mallory'), () => 'light'),
    'light',
  )
  leaving.signal.aborted = true
  first.reject(new Error('failed'))
  assert.deepEqual(
    (await results).map(({ status }) => status),
    ['rejected', 'rejected', 'fulfilled', 'fulfilled'],
  )
  assert.deepEqual(started, ['first', 'other', 'last'])
})

test('HeavyWork.compute() runs heavy work again with the full limit, and refuses more', async () => {
  const compute = async (units: number): Promise<number> =>
    new HeavyWork().compute(clientOf('alice'), (work) => {
      work.spend(units)
      return work.units
    })
  assert.equal(await compute(RedisLimits.workUnitsMax), RedisLimits.workUnitsMax)
  await assert.rejects(compute(RedisLimits.workUnitsMax + 1), { text: /busy for too long/ })
})
