import assert from 'node:assert/strict'
import { test } from 'node:test'
import { findAdvertisedAddress } from '../../../src/node/transport/advertised-address.ts'
import { hasCode } from '../../support/errors.ts'

const everywhere = { host: '0.0.0.0', port: 7071 }

test('findAdvertisedAddress() picks the listed entry that resolves to this machine', async () => {
  const listed = ['nowhere.invalid:7071', 'localhost:9', 'localhost:7071']
  assert.deepEqual(await findAdvertisedAddress(everywhere, '', listed), {
    listen: everywhere,
    advertise: 'localhost:7071',
  })
  const { advertise } = await findAdvertisedAddress({ ...everywhere, port: 7072 }, '', listed)
  assert.match(advertise, /^(127\.0\.0\.1|\[::1\]):7072$/)
})

test('findAdvertisedAddress() keeps an explicit address, and uses a free port for nodes sharing a machine', async () => {
  assert.deepEqual(await findAdvertisedAddress(everywhere, 'db1:7071', ['localhost:7071']), {
    listen: everywhere,
    advertise: 'db1:7071',
  })
  const { listen } = await findAdvertisedAddress(undefined, '', ['127.0.0.1:7071'])
  assert.deepEqual(listen, { host: '127.0.0.1', port: 0 })
})

test('findAdvertisedAddress() reports an error if no listed name resolves', async () => {
  const isCoded = hasCode('ADDRESS_UNAVAILABLE')
  await assert.rejects(findAdvertisedAddress(undefined, '', ['nowhere.invalid:7071']), isCoded)
})

test('findAdvertisedAddress() skips a listed address to which the system has no route', async () => {
  // The system refuses to connect a socket to the broadcast address. No packet is sent.
  const unreachable = '255.255.255.255:7071'
  await assert.rejects(findAdvertisedAddress(everywhere, '', [unreachable]), hasCode('ADDRESS_UNAVAILABLE'))
  const { advertise } = await findAdvertisedAddress(everywhere, '', [unreachable, '127.0.0.1:9'])
  assert.equal(advertise, '127.0.0.1:7071')
})
