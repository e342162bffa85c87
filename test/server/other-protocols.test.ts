/**
 * A service that fetches URLs can be pointed at a port of a node. The attacker then chooses a part
 * of the message, such as a name in a TLS hello, but not its beginning.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect } from 'node:net'
import { duplexPair } from 'node:stream'
import { after, test } from 'node:test'
import { connect as connectTls } from 'node:tls'
import { commandText, RespClient, startRedisServer } from '../support/redis.ts'
import { within } from '../support/wait.ts'

let started: ReturnType<typeof startRedisServer> | undefined
const serverOnce = () => (started ??= startRedisServer())
after(async () => (await started)?.close())

/** Returns the first message of a TLS client, in latin1. */
async function tlsHello(alpnName: string): Promise<string> {
  const [socket, server] = duplexPair()
  const client = connectTls({ socket, maxVersion: 'TLSv1.2', ALPNProtocols: [alpnName] })
  const [hello] = await once(server, 'data')
  client.destroy()
  return hello.toString('latin1')
}

async function messagesWith(payload: string): Promise<string[]> {
  const beginnings = [
    'POST / HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\nConnection: close\r\n',
    'CLIENT libcurl 8.0.0', // dict://
    'OPTIONS * RTSP/1.0\r\nCSeq: 1\r\n',
    'PRI * HTTP/2.0\r\n\r\nSM\r\n',
    'EHLO localhost',
    'USER anonymous',
    'SSH-2.0-client',
    'PROXY TCP4 127.0.0.1 127.0.0.1 1 2',
    '\r\n\r\n\0\r\nQUIT', // PROXY, version 2
    '0040git-upload-pack /',
    '0\x30\x02\x01\x01`', // LDAP
    '\0\0\0\x40\0\x03\0\0user\0', // PostgreSQL
  ]
  return [await tlsHello(`\r\n${payload}`), ...beginnings.map((beginning) => `${beginning}\r\n${payload}`)]
}

async function sendUntilClosed(port: number, message: string): Promise<void> {
  const socket = connect(port, '127.0.0.1').resume()
  socket.write(message, 'latin1')
  const closed = once(socket, 'close').catch(() => {})
  await within(`the node closes the connection of ${JSON.stringify(message)}`, closed).finally(() => socket.destroy())
}

test('Redis port: a message of another protocol closes the connection, and its commands do not run (slow)', async () => {
  const { port } = await serverOnce()
  using witness = await RespClient.connect(port)
  for (const command of ['INCR planted\r\n', commandText(['INCR', 'planted'])]) {
    for (const message of await messagesWith(`${command}QUIT\r\n`)) {
      await sendUntilClosed(port, message)
      assert.equal(await witness.call('GET', 'planted'), null, JSON.stringify(message))
    }
  }
})

test('Redis port: binary input closes the connection before its line ends (slow)', async () => {
  using client = await RespClient.connect((await serverOnce()).port)
  client.write('\x16\x03\x01')
  assert.deepEqual(await within('a reply', client.next()), {
    error: 'ERR Protocol error: expected a command, got binary data such as a TLS handshake',
  })
  await within('the connection closes', client.closed)
})

test('Redis port: an inline command may fail, and only a line that names no command closes the connection', async () => {
  using client = await RespClient.connect((await serverOnce()).port)
  // Clients probe for commands, and always send them as arrays.
  client.write(commandText(['NOTHING']))
  client.write('set typed "é"\r\nget\r\nlpush list a\r\nclient setname me\nstrlen typed\r\nnothing\r\ndel typed\r\n')
  const expected = [/unknown command/, /OK/, /wrong number/, /not supported/, /OK/, /^1$/, /unknown command 'nothing'/]
  for (const reply of expected) assert.match(JSON.stringify(await client.next()), reply)
  await assert.rejects(client.next(), /closed/)
})

test('HTTP port: a message of another protocol closes the connection, and its requests do not run (slow)', async () => {
  const { port } = (await serverOnce()).address
  const put =
    'PUT /v1/kv/default/planted HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\nConnection: close\r\n\r\nx'
  for (const message of await messagesWith(put)) {
    await sendUntilClosed(port, message)
    const response = await fetch(`http://127.0.0.1:${port}/v1/kv/default/planted`, { method: 'HEAD' })
    assert.equal(response.status, 404, JSON.stringify(message))
  }
})
