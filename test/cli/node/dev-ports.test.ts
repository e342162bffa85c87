import assert from 'node:assert/strict'
import { createServer } from 'node:net'
import { test } from 'node:test'
import {
  decodePeerPorts,
  devRedisAddresses,
  encodePeerPorts,
  freePort,
  readPeerPorts,
  writePeerPorts,
} from '../../../src/cli/node/dev-ports.ts'
import { listen } from '../../support/listen.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'

test('dev.json has the documented format', () => {
  const text = '{"version":1,"peerPorts":[40117,null,40121]}\n'
  // biome-ignore lint/suspicious/noSparseArray: a node that is not ready yet leaves a hole
  assert.equal(encodePeerPorts([40117, , 40121]), text)
  assert.deepEqual(decodePeerPorts(text), [40117, undefined, 40121])
})

test('Malformed content of dev.json is ignored', () => {
  for (const text of [
    '',
    '{',
    'null',
    '7',
    '[]',
    '{}',
    '{"version":2,"peerPorts":[1]}',
    '{"version":1,"peerPorts":{}}',
  ])
    assert.deepEqual(decodePeerPorts(text), [], text)
  assert.deepEqual(decodePeerPorts('{"version":1,"peerPorts":[0,-1,65536,1.5,"7",{},65535]}'), [
    ...Array(6).fill(undefined),
    65_535,
  ])
})

test('Peer ports are stored in the directory, and a new directory has none', (t) => {
  const directory = temporaryDirectory(t)
  assert.deepEqual(readPeerPorts(directory), [])
  writePeerPorts(directory, [40117])
  writePeerPorts(directory, [40117, 40121])
  assert.deepEqual(readPeerPorts(directory), [40117, 40121])
})

test('freePort() returns the requested port only if it is free', async () => {
  const server = createServer()
  const port = await listen(server)
  assert.equal(await freePort(port), undefined)
  const other = await freePort()
  assert.ok(other! > 0 && other !== port)
  await new Promise((resolve) => server.close(resolve))
  assert.equal(await freePort(port), port)
})

test('devRedisAddresses() skips ports in use, and follows --redis if it is given', async () => {
  const host = '127.0.0.1'
  const portsOf = async (settings: Parameters<typeof devRedisAddresses>[0]): Promise<number[]> =>
    (await devRedisAddresses(settings, 3)).map(({ port }) => port)
  const http = { host, port: 7070 }
  const [first] = await portsOf({ http })
  await using other = createServer()
  await new Promise<void>((resolve) => other.listen(first, host, resolve))
  const ports = await portsOf({ http })
  assert.equal(new Set(ports).size, 3)
  for (const port of ports) assert.ok(port >= 6379 && port < 6479 && port !== first, `${port}`)
  assert.ok((await portsOf({ http: { host, port: 6379 } })).every((port) => port > 6381))
  assert.deepEqual(await portsOf({ http, redis: { host, port: 9000 } }), [9000, 9001, 9002])
  assert.deepEqual(await portsOf({ http: { host, port: 0 } }), [0, 0, 0])
})
