/** A node with two listeners: whatever the host does, it does to both. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:net'
import { test } from 'node:test'
import { connect } from 'node:tls'
import { ConfigDefaults } from '../../src/config.ts'
import { Node } from '../../src/node/node.ts'
import { probeBind } from '../../src/os/address.ts'
import { createLoginMemory } from '../../src/server/auth/verified-passwords.ts'
import { serverLimitsOf } from '../../src/server/services.ts'
import { pathOf, requestAt } from '../process/server-process.ts'
import { createCertificate, pemOf } from '../support/certificates.ts'
import { testLog } from '../support/event-log.ts'
import { listen } from '../support/listen.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { until } from '../support/wait.ts'

const host = '127.0.0.1'
const root = temporaryDirectory()

/** Starts a node that does not listen yet. Its second port is taken until `release` is called. */
async function start(name: string) {
  const holder = createServer().unref()
  const second = await listen(holder)
  const first = await probeBind(host, 0)
  const config = { ...ConfigDefaults, directory: `${root}/${name}`, shards: 1, memoryBytes: 96 * 2 ** 20 }
  const serving = {
    listeners: [first, second].map((port) => ({ protocol: 'http' as const, host, port })),
    initCommand: '',
    limits: serverLimitsOf(config),
    allowedHosts: [],
    loginMemory: createLoginMemory(),
    allowsOpenStore: true,
    warmUpMs: 0,
    hasDevLink: false,
  }
  const log = assert.fail
  const node = await Node.start({
    config,
    serving,
    frontEnd: false,
    salvage: false,
    logger: testLog(log),
    onFatal: assert.fail,
  })
  const release = () => once(holder.close(), 'close')
  return { node, first, second, release, [Symbol.asyncDispose]: () => node.close() }
}

test('Listeners: all start or none, they serve the same data, and a drain ends all (slow)', async () => {
  await using started = await start('plain')
  const { node, first, second, release } = started
  const get = (port: number) => requestAt(port, false, 'GET', pathOf('a'))
  await assert.rejects(node.workers.listen(undefined), { code: 'ADDRESS_IN_USE' })
  await assert.rejects(get(first), { code: 'ECONNREFUSED' })

  await release()
  await node.workers.listen(undefined)
  await requestAt(first, false, 'PUT', pathOf('a'), 'b')
  assert.equal((await get(second)).body.toString(), 'b')

  await node.workers.drain(1000)
  for (const port of [first, second]) await assert.rejects(get(port), { code: 'ECONNREFUSED' })
})

test('Listeners: all get a new certificate (slow)', async () => {
  const old = pemOf(await createCertificate(`${root}/authority`, 'old'))
  const renewed = pemOf(await createCertificate(`${root}/authority`, 'renewed'))
  const nameAt = async (port: number): Promise<unknown> => {
    const socket = connect({ host, port, ca: old.ca })
    await once(socket, 'secureConnect')
    const name = socket.getPeerCertificate().subject.CN
    socket.destroy()
    return name
  }
  await using started = await start('tls')
  const { node, first, second, release } = started
  await release()
  await node.workers.listen({ ...old, hostNames: [] })
  for (const port of [first, second]) assert.equal(await nameAt(port), 'old')

  node.workers.setCertificate({ ...renewed, hostNames: [] })
  await until('the first listener has the new certificate', async () => (await nameAt(first)) === 'renewed')
  assert.equal(await nameAt(second), 'renewed')
})
