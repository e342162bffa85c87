import assert from 'node:assert/strict'
import { test } from 'node:test'
import { probeBinds } from '../../src/os/address.ts'
import { hasCode } from '../support/errors.ts'

test('probeBinds() chooses different ports, and refuses one port for two protocols', async () => {
  const any = { host: '127.0.0.1', port: 0 }
  const [first, second] = await probeBinds([any, any])
  assert.ok(first!.port > 0 && second!.port > 0 && first!.port !== second!.port)
  await assert.rejects(probeBinds([first!, first!]), hasCode('BAD_CONFIG'))
})
