/** The load generator for long runs hides neither failures nor stalls. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type RequestListener } from 'node:http'
import type { AddressInfo } from 'node:net'
import { test } from 'node:test'
import { httpRequest } from '../../native-free-bench/load/http-requests.ts'
import { SocketSender } from '../../native-free-bench/load/socket-sender.ts'
import { type Interval, SustainedLoad } from '../../native-free-bench/load/sustained-load.ts'

/** Sends 100 gets within 100 ms, to the `paths` in turn. */
async function send(paths: readonly string[], serve: RequestListener): Promise<Interval> {
  await using server = createServer(serve).listen(0, '127.0.0.1')
  await once(server, 'listening')
  let count = 0
  const sender = new SocketSender([(server.address() as AddressInfo).port], () => {
    const name = paths[count++ % paths.length]!
    return {
      name,
      request: httpRequest('GET', name),
      expected: Buffer.from('/right'),
      mayBeAbsent: name === '/expired',
    }
  })
  using load = new SustainedLoad(sender)
  await load.openLoop(
    () => 1000,
    (started) => started === 100,
  )
  return load.takeInterval()
}

test('SustainedLoad counts failures by their code, and goes on (slow)', async () => {
  const { successes, failures } = await send(
    ['/right', '/wrong', '/expired', '/lost', '/reset'],
    ({ url }, response) => {
      if (url === '/reset') response.destroy()
      else if (url === '/expired' || url === '/lost') response.writeHead(404).end('{"code":"NOT_FOUND"}')
      else response.end(url)
    },
  )
  assert.equal(successes, 40)
  assert.deepEqual(failures.map(({ operation, code, count }) => `${operation} ${code} ${count}`).sort(), [
    '/lost NOT_FOUND 20',
    '/reset CONNECTION_LOST 20',
    '/wrong WRONG_VALUE 20',
  ])
})

test('SustainedLoad counts a stall also for the requests that waited for a connection (slow)', async () => {
  let stall: Promise<void> | undefined
  const { successes, latency } = await send(['/right'], async ({ url }, response) => {
    stall ??= new Promise((resolve) => setTimeout(resolve, 400))
    await stall
    response.end(url)
  })
  assert.equal(successes, 100)
  assert.ok(latency.min > 250e6)
})

test('SustainedLoad follows a rate that changes', async () => {
  const send = (done: () => void): void => void setImmediate(done)
  using load = new SustainedLoad({ hasCapacity: true, send, addServer() {}, [Symbol.dispose]() {} })
  const due: number[] = []
  const isOver = (started: number, dueMs: number): boolean => {
    due[started] = dueMs
    return started === 4
  }
  await load.openLoop(() => (due.length <= 2 ? 1000 : 250), isOver)
  assert.deepEqual(
    due.map((dueMs) => Math.round(dueMs - due[0]!)),
    [0, 1, 2, 6, 10],
  )
})
