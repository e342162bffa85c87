import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect } from 'node:net'
import { test } from 'node:test'
import { setImmediate as nextIteration } from 'node:timers/promises'
import { PauseMonitor } from '../../src/base/pause-monitor.ts'
import { HostClock } from '../../src/os/clock.ts'
import { Admission } from '../../src/server/admission.ts'
import { Listener } from '../../src/server/listener.ts'
import { Scheduler } from '../../src/server/scheduler.ts'
import { limitsFor } from './http/http-harness.ts'

const host = '127.0.0.1'
const ignore = (): void => {}
const severalSockets = { host, reusePort: true, sockets: 16 }

function newListener(): Listener {
  const clock = new HostClock()
  const options = {
    clock,
    pauses: new PauseMonitor(clock),
    admission: new Admission({ clock, limits: limitsFor(1000), descriptorsMax: 1000 }),
    scheduler: new Scheduler(clock),
    counters: { add: ignore },
    descriptors: { isTooMany: () => false },
  }
  const connection = { tick: ignore, closeIfIdle: ignore }
  return new Listener(options, () => connection, 1000, { alpn: undefined, refusePlain: () => '' })
}

test('A listener with several sockets accepts a burst of connections in few iterations, and closes all', async (t) => {
  const listener = newListener()
  const { port, reusePort } = await listener.listen({ ...severalSockets, port: 0 })
  const clients = Array.from({ length: 128 }, () => connect(port, host).on('error', ignore))
  let iterations = 0
  for (; listener.connectionCount < clients.length && iterations < 10_000; iterations++) await nextIteration()
  await listener.drain(0)
  assert.equal((await once(connect(port, host), 'error'))[0].code, 'ECONNREFUSED')
  if (process.platform !== 'linux' || !reusePort) return t.skip('Only Linux spreads connections over sockets')
  assert.ok(iterations < clients.length / 3, `${iterations} iterations`)
})

test('A listener with several sockets does not share its port with another one', async (t) => {
  const [first, second] = [newListener(), newListener()]
  t.after(() => Promise.all([first.drain(0), second.drain(0)]))
  const { port } = await first.listen({ ...severalSockets, port: 0 })
  await assert.rejects(second.listen({ ...severalSockets, port }), { code: 'ADDRESS_IN_USE' })
})
