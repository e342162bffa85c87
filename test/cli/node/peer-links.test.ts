import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, createServer, type Socket } from 'node:net'
import { type TestContext, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { PeerLinks, waitingBytesMax } from '../../../src/cli/node/peer-links.ts'
import { supportedVersions } from '../../../src/cluster/cluster-version.ts'
import { FrameType, frameHeaderBytes, sealFrame } from '../../../src/node/transport/frame.ts'
import { helloCodec } from '../../../src/node/transport/handshake.ts'
import { listen } from '../../support/listen.ts'
import { until, untilSteady, within } from '../../support/wait.ts'

const roundTripMs = 100

/** Returns links between three nodes that echo what they receive, and a way to connect them. */
async function threeNodes(t: TestContext) {
  const links = new PeerLinks(roundTripMs)
  const accepted: Socket[] = []
  const echo = createServer((socket) => accepted.push(socket.on('error', () => {}).pipe(socket)))
  const port = await listen(echo)
  t.after(() => {
    links[Symbol.dispose]()
    echo.close()
  })
  for (const name of ['east1', 'east2', 'west1']) await links.add({ name, port, site: name.slice(0, -1) })
  /** Resolves when the hello has come back. */
  const dial = async (from: string, to: string): Promise<Socket> => {
    const identity = { clusterId: undefined, nodeId: '1'.repeat(16), address: links.addressOf(from) }
    const hello = helloCodec.encode({ ...identity, versions: supportedVersions, priority: 'bulk' })
    const frame = Buffer.concat([Buffer.alloc(frameHeaderBytes), hello])
    sealFrame(frame, frame.length, 0, FrameType.hello)
    const socket = connect(Number(links.addressOf(to).split(':')[1]), '127.0.0.1').on('error', () => {})
    t.after(() => socket.destroy())
    assert.deepEqual(await echoOf(socket, frame), frame)
    return socket
  }
  return { links, dial, accepted }
}

async function echoOf(socket: Socket, bytes: string | Buffer): Promise<Buffer> {
  socket.write(bytes)
  return (await within('the echo', once(socket, 'data')))[0]
}

test('PeerLinks delays the traffic between sites, and only that', async (t) => {
  const { dial } = await threeNodes(t)
  const [near, far] = [await dial('east1', 'east2'), await dial('east1', 'west1')]
  const startMs = performance.now()
  const farEcho = echoOf(far, 'far')
  assert.equal(String(await Promise.race([farEcho, echoOf(near, 'near')])), 'near')
  await farEcho
  assert.ok(performance.now() - startMs >= roundTripMs)
})

test('PeerLinks holds back the traffic of a site that is cut off, and delivers it afterwards (slow)', async (t) => {
  const { links, dial } = await threeNodes(t)
  const [near, far] = [await dial('east1', 'east2'), await dial('west1', 'east1')]
  links.cutOff('east')
  const farEcho = echoOf(far, 'far')
  assert.equal(String(await echoOf(near, 'near')), 'near')
  assert.deepEqual([links.isCut, await Promise.race([farEcho, delay(2 * roundTripMs, 'held')])], [true, 'held'])
  links.heal()
  assert.deepEqual([links.isCut, String(await farEcho)], [false, 'far'])
  const startMs = performance.now()
  await echoOf(far, 'again')
  assert.ok(performance.now() - startMs >= roundTripMs, 'The link stays slow')
})

test('PeerLinks stops reading from a cut link when its buffer is full, and loses nothing (slow)', async (t) => {
  const { links, dial } = await threeNodes(t)
  const far = await dial('east1', 'west1')
  links.cutOff('east')
  const total = 10 * waitingBytesMax
  let [accepted, echoed] = [0, 0]
  far.on('data', (bytes) => (echoed += bytes.length))
  const part = Buffer.alloc(total / 160)
  const send = (): void => {
    far.write(part, () => {
      accepted += part.length
      if (accepted < total) send()
    })
  }
  send()
  await until('the buffer fills', () => accepted >= waitingBytesMax)
  await untilSteady('the sender is stopped', () => accepted)
  assert.ok(accepted < total)
  links.heal()
  await until('all bytes come back', () => echoed === total)
})

test('PeerLinks releases a connection that both nodes have ended during a cut (slow)', async (t) => {
  const { links, dial, accepted } = await threeNodes(t)
  const far = await dial('east1', 'west1')
  links.cutOff('east')
  far.end()
  accepted[0]!.end()
  await within('the proxy closes the connection', once(far.resume(), 'close'), { limitMs: 10_000 })
})
