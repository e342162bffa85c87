import assert from 'node:assert/strict'
import { test } from 'node:test'
import { probeBind, probeBinds } from '../../src/os/address.ts'
import { hasCode } from '../support/errors.ts'

test('probeBinds() chooses different ports, and refuses one port for two protocols', async () => {
  const any = { host: '127.0.0.1', port: 0 }
  const [first, second] = await probeBinds([any, any])
  assert.ok(first!.port > 0 && second!.port > 0 && first!.port !== second!.port)
  await assert.rejects(probeBinds([first!, first!]), hasCode('BAD_CONFIG'))
})

test('a port that the system chose is not chosen again before its server binds it', async (t) => {
  if (process.platform !== 'linux') return t.skip('Only Linux is known to pass over a port in TIME_WAIT')
  // Linux chooses among some 7,000 ports at random, so 500 free choices repeat one about 18 times.
  const ports = new Set<number>()
  for (let probe = 0; probe < 500; probe++) ports.add(await probeBind('127.0.0.1', 0))
  assert.equal(ports.size, 500)
  for (const port of ports) assert.equal(await probeBind('127.0.0.1', port), port)
})
