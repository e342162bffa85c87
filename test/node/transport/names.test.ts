/** Nodes behind DNS names. A name may change its address, and may have several. */
import assert from 'node:assert/strict'
import dns, { type LookupAddress, type LookupOptions } from 'node:dns'
import { syncBuiltinESMExports } from 'node:module'
import { after, test } from 'node:test'
import type { Priority } from '../../../src/env.ts'
import { lacksAddress } from '../../support/facilities.ts'
import { until } from '../../support/wait.ts'
import { idOf, openPeer, pair, textOf } from './peer-fixture.ts'

const skip = (await lacksAddress('127.0.0.2')) || (await lacksAddress('127.0.0.3'))

/** The records of the fake DNS. A name without an entry cannot be resolved. */
const zone = new Map<string, readonly string[]>()
let queries = 0
/** Whether the fake DNS never responds. */
let hangs = false
const { lookup } = dns
type Done = (error: Error | null, addresses: LookupAddress[]) => void
const fake = (name: string, options: LookupOptions, done: Done): void => {
  // Servers resolve their listen address with the real lookup.
  if (!name.endsWith('.test')) return Reflect.apply(lookup, dns, [name, options, done])
  queries++
  if (hangs) return
  const addresses = (zone.get(name) ?? []).map((address) => ({ address, family: 4 }))
  setImmediate(() => done(addresses.length === 0 ? new Error('The name service is down') : null, addresses))
}
Object.assign(dns, { lookup: fake })
syncBuiltinESMExports()
after(() => {
  Object.assign(dns, { lookup })
  syncBuiltinESMExports()
})

test('PeerTransport resolves names for each connection and falls back to the last known address (slow)', {
  skip,
}, async (t) => {
  zone.set('node.test', ['127.0.0.2'])
  const a = await openPeer()
  const b = await openPeer({ nodeId: idOf(2), host: '127.0.0.1' })
  t.after(() => Promise.all([a.transport.close(0), b.transport.close(0)]))
  const address = `node.test:${b.transport.port}`
  const reach = (priority: Priority): Promise<void> => {
    const before = b.come.length
    return until(`a message has arrived with the priority ${priority}`, () => {
      a.transport.send(address, textOf('x'), priority)
      return b.come.length > before
    })
  }
  a.transport.send(address, textOf('lost'), 'bulk')
  await until('nobody is there', () => a.transport.counters.disconnects === 1)
  zone.set('node.test', ['127.0.0.1'])
  await reach('bulk')
  await reach('probe')
  zone.clear()
  const requested = queries
  a.transport.peers()
  a.transport.setCluster('00000000000000cc')
  b.transport.setCluster('00000000000000cc')
  await reach('bulk')
  assert.ok(queries > requested, 'The name was resolved again')
})

test('PeerTransport: probes do not wait for a name service that hangs, and start one lookup', async (t) => {
  zone.set('node.test', ['127.0.0.1'])
  const [a, b] = await pair(t)
  const address = `node.test:${b.transport.port}`
  a.transport.send(address, textOf('x'), 'bulk')
  await until('the name is known', () => b.come.length === 1)
  hangs = true
  t.after(() => {
    hangs = false
  })
  const before = queries
  a.transport.send(address, textOf('x'), 'probe')
  a.transport.send('node.test:1', textOf('x'), 'probe')
  await until('the probe has arrived', () => b.come.length === 2)
  assert.equal(queries, before + 1)
})

test('PeerTransport warns once about an unresolvable name and connects when it resolves', async (t) => {
  zone.clear()
  const a = await openPeer()
  const b = await openPeer({ nodeId: idOf(2), host: '127.0.0.1' })
  t.after(() => Promise.all([a.transport.close(0), b.transport.close(0)]))
  const address = `later.test:${b.transport.port}`
  const send = (): unknown => a.transport.send(address, textOf('x'), 'bulk')
  await until('two tries have failed', () => {
    send()
    return a.transport.counters.disconnects >= 2
  })
  assert.equal(a.warnings.filter((line) => line.includes('Cannot look up the name "later.test"')).length, 1)
  zone.set('later.test', ['127.0.0.1'])
  await until('the node is reached', () => {
    send()
    return b.come.length > 0
  })
})

test('PeerTransport reaches other nodes behind a service name that also resolves to itself', { skip }, async (t) => {
  const a = await openPeer({ host: '127.0.0.1' })
  const b = await openPeer({ nodeId: idOf(2), host: '127.0.0.2', port: a.transport.port })
  t.after(() => Promise.all([a.transport.close(0), b.transport.close(0)]))
  zone.set('service.test', ['127.0.0.1', '127.0.0.2'])
  await until('another one than itself is reached', () => {
    a.transport.send(`service.test:${a.transport.port}`, textOf('anybody?'), 'bulk')
    return b.come.length > 0
  })
})

test('PeerTransport: when a name moves to another node, messages go to the new node', { skip }, async (t) => {
  const a = await openPeer()
  const b = await openPeer({ nodeId: idOf(2), host: '127.0.0.1' })
  const { port } = b.transport
  const address = `moves.test:${port}`
  const c = await openPeer({ nodeId: idOf(3), host: '127.0.0.2', port, advertised: address })
  t.after(() => Promise.all([a, b, c].map(({ transport }) => transport.close(0))))
  zone.set('moves.test', ['127.0.0.1'])
  a.transport.send(address, textOf('x'), 'bulk')
  await until('b is there', () => b.come.length === 1)
  zone.set('moves.test', ['127.0.0.2'])
  // Node c advertises its address to a.
  c.transport.send(a.transport.address, textOf('x'), 'bulk')
  await until('c is reached', () => {
    a.transport.send(address, textOf('y'), 'bulk')
    return c.come.length > 0
  })
})

test('PeerTransport: probes follow a name although another node has taken its old address', { skip }, async (t) => {
  const a = await openPeer()
  const before = await openPeer({ nodeId: idOf(2), host: '127.0.0.2' })
  const { port } = before.transport
  const address = `reused.test:${port}`
  zone.set('reused.test', ['127.0.0.2'])
  a.transport.send(address, textOf('x'), 'probe')
  await until('the first probe arrives', () => before.come.length === 1)
  await before.transport.close(0)
  const other = await openPeer({ nodeId: idOf(3), host: '127.0.0.2', port })
  const after = await openPeer({ nodeId: idOf(2), host: '127.0.0.3', port, advertised: address })
  t.after(() => Promise.all([a, other, after].map(({ transport }) => transport.close(0))))
  zone.set('reused.test', ['127.0.0.3'])
  await until('a probe reaches the new address', () => {
    a.transport.send(address, textOf('y'), 'probe')
    return after.come.length > 0
  })
})
