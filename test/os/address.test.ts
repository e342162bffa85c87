import assert from 'node:assert/strict'
import { Socket } from 'node:net'
import { test } from 'node:test'
import { probeBind, probeBinds } from '../../src/os/address.ts'
import { hasCode } from '../support/errors.ts'

test('probeBinds() chooses different ports, and refuses one port for two protocols', async () => {
  const any = { host: '127.0.0.1', port: 0 }
  const [first, second] = await probeBinds([any, any])
  assert.ok(first!.port > 0 && second!.port > 0 && first!.port !== second!.port)
  await assert.rejects(probeBinds([first!, first!]), hasCode('BAD_CONFIG'))
})

test('probeBind() keeps the system from choosing a port again before its server binds it', async (t) => {
  if (process.platform !== 'linux') return t.skip('Only Linux is known to pass over a port in TIME_WAIT')
  // Linux chooses among some 7,000 ports at random, so 500 free choices repeat one about 18 times.
  const ports = new Set<number>()
  for (let probe = 0; probe < 500; probe++) ports.add(await probeBind('127.0.0.1', 0))
  assert.equal(ports.size, 500)
  for (const port of ports) assert.equal(await probeBind('127.0.0.1', port), port)
})

test('probeBind() returns a port also if a firewall rejects or drops its connection (slow)', {
  timeout: 30_000,
}, async (t) => {
  for (const isRejected of [true, false]) {
    const connect = t.mock.method(Socket.prototype, 'connect', function (this: Socket) {
      return isRejected ? this.destroy(new Error('ECONNREFUSED')) : this
    })
    assert.ok((await probeBind('127.0.0.1', 0)) > 0)
    assert.equal(connect.mock.callCount(), 1)
    connect.mock.restore()
  }
})
