import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate as nextIteration } from 'node:timers/promises'
import { ConnectionLimits } from '../../src/config.ts'
import { Schedule, type ScheduledConnection, Scheduler } from '../../src/server/scheduler.ts'

function setUp() {
  const clock = { nowMs: 0, monotonicMs: () => clock.nowMs }
  const scheduler = new Scheduler(clock)
  const calls: string[] = []
  const logging = (name: string): ScheduledConnection => ({
    user: 'ann',
    schedule: new Schedule(),
    socket: { destroy: () => calls.push(`close ${name}`) },
    startRequests: () => void calls.push(`start ${name}`),
    advance: () => void calls.push(`write ${name}`),
  })
  /** Queues a connection with `left` requests, which each take `stepMs`. */
  const working = (user: string | undefined, left: number, stepMs: number) => {
    const work = (): void => {
      for (; connection.left > 0 && scheduler.mayWork(connection); connection.left--) clock.nowMs += stepMs
    }
    const connection = { ...logging('working'), user, left, startRequests: work, advance: work }
    scheduler.add(connection)
    return connection
  }
  /** Runs the event loop until all are done. Returns the longest iteration. */
  const finish = async (connections: readonly { left: number }[]): Promise<number> => {
    let longestMs = 0
    while (connections.some(({ left }) => left > 0)) {
      const startMs = clock.nowMs
      await nextIteration()
      longestMs = Math.max(longestMs, clock.nowMs - startMs)
    }
    return longestMs
  }
  return { clock, scheduler, calls, logging, working, finish }
}

test('Scheduler starts the requests of all ready connections before it writes, each once', async () => {
  const { scheduler, calls, logging } = setUp()
  const [a, b] = [logging('a'), logging('b')]
  for (let round = 0; round < 2; round++) {
    for (const connection of [a, b, a]) scheduler.serve(connection)
    await nextIteration()
    assert.deepEqual(calls.splice(0), ['start a', 'start b', 'write a', 'write b'])
  }
})

test('Scheduler serves a lone connection immediately, and groups again under load', async () => {
  const { scheduler, calls, logging } = setUp()
  const lone = logging('lone')
  scheduler.serve(lone)
  await nextIteration()
  calls.length = 0
  scheduler.serve(lone)
  assert.deepEqual(calls, ['write lone'])
  const many = Array.from({ length: 64 }, (_, index) => logging(`${index}`))
  for (const connection of many) scheduler.serve(connection)
  assert.ok(many.at(-1)!.schedule.isQueued)
})

test('Scheduler gives waiting connections a fifth of a thread that is busy otherwise, in bounded turns', async () => {
  const { clock, working } = setUp()
  const connection = working('ann', 1000, 1)
  const turnAfter = async (busyMs: number): Promise<number> => {
    const { left } = connection
    clock.nowMs += busyMs
    await nextIteration()
    return left - connection.left
  }
  const turnsMs = [await turnAfter(0), await turnAfter(80), await turnAfter(10), await turnAfter(5000)]
  connection.left = 0
  assert.deepEqual(turnsMs, [ConnectionLimits.turnMs, 20, ConnectionLimits.turnMs, 25])
})

test('Scheduler ends a turn after its time and one step, however many connections have work (slow)', async () => {
  for (const stepMs of [0.125, 3, 40]) {
    const { working, finish } = setUp()
    const all = Array.from({ length: 300 }, (_, at) => working(`user ${at % 7}`, 5, stepMs))
    assert.ok((await finish(all)) <= ConnectionLimits.turnMs + stepMs, `with steps of ${stepMs} ms`)
  }
})

test('Scheduler gives a user no more time for more connections', async () => {
  const { clock, working, finish } = setUp()
  const flood = ['eve', 'mallory'].flatMap((user) => Array.from({ length: 500 }, () => working(user, 2, 1)))
  await finish([working('alice', 100, 1)])
  assert.ok(clock.nowMs <= 600, `100 ms of work took ${clock.nowMs} ms`)
  await finish(flood)
})

test('Scheduler lets short requests pass the long ones of the same user', async () => {
  const { clock, working, finish } = setUp()
  const heavy = Array.from({ length: 100 }, () => working('', 3, 10))
  while (heavy.some(({ left }) => left === 3)) await nextIteration()
  const startMs = clock.nowMs
  await finish([working('', 1, 0.125)])
  assert.ok(clock.nowMs - startMs < 30, `${clock.nowMs - startMs} ms`)
  await finish(heavy)
})

test('Scheduler serves logins faster than connections arrive, also if each turn is used up', async () => {
  const { scheduler, working, finish } = setUp()
  const heavy = working('mallory', 100, 50)
  const unauthenticated: { left: number }[] = []
  for (let iteration = 0; iteration < 50; iteration++) {
    scheduler.accepted()
    unauthenticated.push(working(undefined, 1, 1), working(undefined, 1, 1))
    await nextIteration()
    assert.ok(unauthenticated.filter(({ left }) => left > 0).length <= 4)
  }
  await finish([heavy, ...unauthenticated])
})

test('Scheduler runs deferred tasks in order, within the time of a turn', async () => {
  const { clock, scheduler, logging } = setUp()
  const connection = logging('a')
  const done: number[] = []
  for (const task of [1, 2, 3]) {
    scheduler.defer(connection, () => {
      done.push(task)
      clock.nowMs += ConnectionLimits.turnMs
    })
  }
  for (const expected of [[1], [1, 2], [1, 2, 3]]) {
    await nextIteration()
    assert.deepEqual(done, expected)
  }
})

test('Scheduler closes a connection that throws, and serves the others', async () => {
  const { scheduler, calls, logging } = setUp()
  const fail = (): never => {
    throw new TypeError('a bug')
  }
  scheduler.add({ ...logging('a'), startRequests: fail })
  scheduler.add({ ...logging('b'), advance: fail })
  scheduler.defer(logging('c'), fail)
  scheduler.add(logging('d'))
  await nextIteration()
  assert.deepEqual(calls.filter((call) => call.startsWith('close')).sort(), ['close a', 'close b', 'close c'])
  assert.deepEqual(
    calls.filter((call) => call.endsWith(' d')),
    ['start d', 'write d'],
  )
})
