/** Nodes authenticate each other with certificates and refuse untrusted peers. */

import assert from 'node:assert/strict'
import { X509Certificate } from 'node:crypto'
import { chmodSync, readFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { connect as connectSecurely, createServer } from 'node:tls'
import { supportedVersions } from '../../../src/cluster/cluster-version.ts'
import { type CertificateFiles, ConnectionLimits, PeerLimits } from '../../../src/config.ts'
import type { Priority } from '../../../src/env.ts'
import { encodeFrame, FrameType } from '../../../src/node/transport/frame.ts'
import { helloCodec, welcomeCodec } from '../../../src/node/transport/handshake.ts'
import { whyNotForNode } from '../../../src/node/transport/peer-certificates.ts'
import type { PeerTransportOptions } from '../../../src/node/transport/peer-transport.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { createCertificate } from '../../support/certificates.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { until } from '../../support/wait.ts'
import { Authority, type Issued, writeCertificates } from './certificates.ts'
import { clusterId, idOf, listening, openPeer, type PeerFixture, textOf } from './peer-fixture.ts'

const cluster = new Authority('cluster')
const untrusted = new Authority('untrusted')

async function open(t: TestContext, node: number, options: Partial<PeerTransportOptions>): Promise<PeerFixture> {
  const fixture = await openPeer({ nodeId: idOf(node), ...options })
  t.after(() => fixture.transport.close(0))
  return fixture
}

/** Starts a node that presents the certificate of another node. */
async function impersonate(
  t: TestContext,
  { certificate, key, authority }: CertificateFiles,
  nodeId: string,
  priority: Priority = 'bulk',
): Promise<{ readonly address: string; dial(port: number): void; heard(): number }> {
  const [cert, secret, ca] = [certificate, key, authority].map((path) => readFileSync(path)) as [Buffer, Buffer, Buffer]
  const options = { cert, key: secret, ca, requestCert: true }
  let heard = 0
  const server = createServer(options, (socket) => {
    socket.on('error', () => {})
    socket.once('data', () => {
      socket.on('data', () => heard++)
      socket.write(
        encodeFrame(
          0,
          FrameType.welcome,
          welcomeCodec.encode({ version: supportedVersions.newest, clusterId, nodeId }),
        ),
      )
    })
  })
  const address = await listening(t, server)
  const hello = { versions: supportedVersions, priority, clusterId, nodeId, address } as const
  const dial = (port: number): void => {
    const socket = connectSecurely({ ...options, port, checkServerIdentity: () => undefined }, () => {
      socket.write(encodeFrame(0, FrameType.hello, helloCodec.encode(hello)))
    })
    socket.on('error', () => {})
  }
  return { address, dial, heard: () => heard }
}

test('A certificate with node ids is valid only for those nodes, one with sunwise:node for any node', () => {
  const isFor = (nodeIds: string[], names: string[] = []): boolean =>
    whyNotForNode(new X509Certificate(cluster.issue(nodeIds, names).certificate), [], idOf(1)) === undefined
  assert.ok(isFor([]))
  assert.ok(isFor([], ['https://node.example/', 'sunwise:node']))
  assert.ok(!isFor([], ['https://node.example/']))
  assert.ok(!isFor([], ['sunwise:nodes']))
  assert.ok(!isFor([idOf(2)], ['sunwise:node']))
  assert.ok(!isFor([], ['https://x/, URI:sunwise:node']))
  assert.ok(isFor([idOf(1)]))
  assert.ok(isFor([idOf(2), idOf(1)]))
  assert.ok(!isFor([idOf(2)]))
  assert.ok(!isFor([idOf(1).slice(1)]))
  // A URI must not smuggle in a second name.
  assert.ok(!isFor([idOf(2)], [`https://x/, URI:sunwise:node:${idOf(1)}`]))
  assert.ok(!isFor([idOf(2)], [`https://x/", URI:sunwise:node:${idOf(1)}, "`]))
})

test('PeerTransport.listen() refuses unusable certificates and says why', async (t) => {
  const directory = temporaryDirectory(t)
  const good = writeCertificates(directory, cluster.issue([idOf(1)]), [cluster])
  const refused = async (certificates: CertificateFiles, why: RegExp): Promise<void> => {
    await assert.rejects(openPeer({ certificates }), (error: Error & { code?: string }) => {
      assert.equal(error.code, 'BAD_CONFIG')
      assert.match(error.message, why)
      return true
    })
  }
  await refused({ ...good, key: join(directory, 'none') }, /Cannot read ".*none": ENOENT/)
  await refused({ ...good, certificate: good.key }, /has no certificate in PEM format/)
  const other = writeCertificates(join(directory, 'other'), untrusted.issue(), [cluster])
  await refused(other, /is not signed by/)
  await refused({ ...good, key: other.key }, /the key belongs to another certificate/)
  await refused(
    writeCertificates(join(directory, 'second'), cluster.issue([idOf(2)]), [cluster]),
    /not issued for this node/,
  )
  chmodSync(good.key, 0o644)
  const { warnings } = await open(t, 1, { certificates: good, host: '0.0.0.0', advertised: '127.0.0.1:7' })
  assert.match(warnings[0]!, /Every user of this machine can read the key/)
})

test('PeerTransport: only nodes with a certificate of the cluster are heard, each under its id', async (t) => {
  const directory = temporaryDirectory(t)
  let made = 0
  const certify = (authority: Authority, ...rest: Parameters<Authority['issue']>): CertificateFiles =>
    writeCertificates(join(directory, String(made++)), authority.issue(...rest), [cluster, untrusted])
  const member = writeCertificates(join(directory, 'member'), cluster.issue([idOf(1)]), [cluster])
  const a = await open(t, 1, { certificates: member })
  const { address, counters } = a.transport
  const hasNoWay = async (
    options: Partial<PeerTransportOptions>,
    trouble: 'tls' | 'certificate',
  ): Promise<PeerFixture> => {
    const before = counters.problems('in', trouble)
    const fixture = await open(t, 2, options)
    for (const priority of ['bulk', 'probe'] as const) fixture.transport.send(address, textOf('let me in'), priority)
    await until(`it is turned away: ${trouble}`, () => counters.problems('in', trouble) > before)
    await until('it hears of it', () => fixture.warnings.length > 0)
    return fixture
  }
  await hasNoWay({ certificates: certify(untrusted) }, 'tls')
  await hasNoWay({ certificates: certify(cluster, [], [], Date.now() - 86_400_000) }, 'tls')
  const clear = await hasNoWay({}, 'tls')
  assert.match(clear.warnings[0]!, /only one of the two nodes has certificates/)
  assert.ok(a.warnings.some((text) => /no certificate that the other trusts \(CERT_HAS_EXPIRED\)/.test(text)))
  assert.equal(a.come.length, 0)

  const good = await open(t, 2, { certificates: certify(cluster, [idOf(2)]) })
  good.transport.send(address, textOf('known'), 'bulk')
  good.transport.send(address, textOf('alive'), 'probe')
  await until('a member is heard', () => a.come.length === 2)
  assert.equal(a.come[0]!.nodeId, idOf(2))
})

test('PeerTransport does not blame certificates for a TLS handshake that times out (slow)', async (t) => {
  const certificates = writeCertificates(temporaryDirectory(t), cluster.issue([idOf(1)]), [cluster])
  const { transport, warnings } = await open(t, 1, { certificates })
  const silent = connect(transport.port, '127.0.0.1').on('error', () => {})
  t.after(() => silent.destroy())
  await until('the node warns', () => warnings.length > 0)
  assert.match(warnings[0]!, /did not finish the handshake in time/)
  assert.equal(transport.counters.problems('in', 'tls'), 0)
})

test('PeerTransport: a node with the certificate of another node is refused in both directions', async (t) => {
  const directory = temporaryDirectory(t)
  const filesOf = (node: number) =>
    writeCertificates(join(directory, String(node)), cluster.issue([idOf(node)]), [cluster])
  const a = await open(t, 1, { certificates: filesOf(1) })
  const impostor = await impersonate(t, filesOf(2), idOf(3))
  impostor.dial(a.transport.port)
  await until('it is turned away', () => a.transport.counters.problems('in', 'certificate') === 1)
  a.transport.send(impostor.address, textOf('secret'), 'bulk')
  await until('it is not spoken to', () => a.transport.counters.problems('out', 'certificate') === 1)
  assert.equal(impostor.heard(), 0)
})

const serviceUri = ['spiffe://example.org/billing']

/** Asserts that a node exchanges nothing with the holder of `files`, whichever of the two dials. */
async function assertRefused(
  t: TestContext,
  { transport, come }: PeerFixture,
  files: CertificateFiles,
  problem: 'tls' | 'certificate',
): Promise<void> {
  const count = (direction: 'in' | 'out'): number => transport.counters.problems(direction, problem)
  const [refusedIn, refusedOut, heard] = [count('in'), count('out'), come.length]
  const other = await impersonate(t, files, idOf(3))
  other.dial(transport.port)
  await until('it is turned away', () => count('in') > refusedIn)
  transport.send(other.address, textOf('secret'), 'bulk')
  await until('it is not spoken to', () => count('out') > refusedOut)
  assert.deepEqual([other.heard(), come.length], [0, heard])
}

async function assertHeard(from: PeerFixture, to: PeerFixture): Promise<void> {
  const before = to.come.length
  from.transport.send(to.transport.address, textOf('x'), 'bulk')
  await until('a node is heard', () => to.come.length > before, { explain: () => to.warnings.join('\n') })
}

test('PeerTransport: another service with a certificate of the same authority is no node', async (t) => {
  const directory = temporaryDirectory(t)
  const a = await open(t, 1, { certificates: writeCertificates(join(directory, 'a'), cluster.issue(), [cluster]) })
  const service = writeCertificates(join(directory, 'service'), cluster.issue([], serviceUri), [cluster])
  await assertRefused(t, a, service, 'certificate')
  await assert.rejects(openPeer({ certificates: service }), /does not name itself a node.*URI sunwise:node/)

  // Only an authority that the node itself trusts can be one of `sunwise cert`.
  const namesake = new Authority('Sunwise authority 0123abcd', undefined, cluster)
  const { certificate, key } = namesake.issue([], serviceUri)
  const chained = { certificate: certificate + namesake.certificate, key }
  await assertRefused(t, a, writeCertificates(join(directory, 'namesake'), chained, [cluster]), 'certificate')
})

test('PeerTransport: a node gives way only to a member of another cluster that has the certificate of a node', async (t) => {
  const directory = temporaryDirectory(t)
  const filesOf = (name: string, issued: Issued): CertificateFiles =>
    writeCertificates(join(directory, name), issued, [cluster])
  const givesWayTo = t.mock.fn(() => true)
  const { transport } = await open(t, 1, {
    certificates: filesOf('a', cluster.issue()),
    clusterId: idOf(9),
    givesWayTo,
  })
  const probe = async (name: string, issued: Issued, problem: 'cluster' | 'closing'): Promise<void> => {
    const before = transport.counters.problems('in', problem)
    const other = await impersonate(t, filesOf(name, issued), idOf(3), 'probe')
    other.dial(transport.port)
    await until('it is turned away', () => transport.counters.problems('in', problem) > before)
  }
  await probe('service', cluster.issue([], serviceUri), 'cluster')
  await probe('another node', cluster.issue([idOf(4)]), 'cluster')
  assert.equal(givesWayTo.mock.callCount(), 0)
  await probe('member', cluster.issue(), 'closing')
  assert.equal(givesWayTo.mock.callCount(), 1)
})

test('PeerTransport: a certificate needs no URI if `sunwise cert` has made its authority', async (t) => {
  const directory = temporaryDirectory(t)
  const own = new Authority('Sunwise authority 0123abcd')
  const filesOf = (name: string, by: Authority): CertificateFiles =>
    writeCertificates(join(directory, name), by.issue([], serviceUri), [own, cluster])
  const a = await open(t, 1, { certificates: filesOf('a', own) })
  await assertHeard(await open(t, 2, { certificates: filesOf('b', own) }), a)
  await assertRefused(t, a, filesOf('service', cluster), 'certificate')
})

test('PeerTransport: an intermediate authority admits what it has signed, and nothing else', async (t) => {
  const directory = temporaryDirectory(t)
  const [ours, sibling] = ['ours', 'sibling'].map((name) => new Authority(name, undefined, cluster)) as [
    Authority,
    Authority,
  ]
  const expired = new Authority('expired', Date.now() - 86_400_000, cluster)
  let made = 0
  const filesOf = (by: Authority, chain: readonly Authority[], trusted: readonly Authority[]): CertificateFiles => {
    const { certificate, key } = by.issue()
    const issued = { certificate: certificate + chain.map((each) => each.certificate).join(''), key }
    return writeCertificates(join(directory, String(made++)), issued, trusted)
  }
  const a = await open(t, 1, { certificates: filesOf(ours, [], [ours, expired]) })
  const b = await open(t, 2, { certificates: filesOf(ours, [ours, cluster], [ours]) })
  await assertHeard(a, b)
  await assertHeard(b, a)
  const trustsAll = [cluster, ours]
  await assertRefused(t, a, filesOf(sibling, [sibling, cluster], trustsAll), 'tls')
  await assertRefused(t, a, filesOf(cluster, [ours], trustsAll), 'tls')
  await assertRefused(t, a, filesOf(expired, [expired], trustsAll), 'certificate')
  const below = new Authority('below ours', undefined, ours)
  const c = await open(t, 4, { certificates: filesOf(below, [below], [ours, expired]) })
  await assertHeard(a, c)
  await assertHeard(c, a)
  await assert.rejects(openPeer({ certificates: filesOf(sibling, [sibling, ours], [ours]) }), /is not signed by/)
  await assert.rejects(openPeer({ certificates: filesOf(sibling, [ours], [cluster]) }), /is not signed by/)
})

test('PeerTransport: a certificate that is only for clients cannot act as a node in either direction (slow)', async (t) => {
  const directory = temporaryDirectory(t)
  const a = await open(t, 1, { certificates: await createCertificate(directory, 'a') })
  const b = await open(t, 2, { certificates: await createCertificate(directory, `b,sunwise:node:${idOf(2)}`) })
  b.transport.send(a.transport.address, textOf('x'), 'bulk')
  await until('a node is heard', () => a.come.length === 1)
  const certificates = await createCertificate(directory, 'proxy', '--clients-only')
  await assert.rejects(openPeer({ certificates }), /cannot be used between nodes/)
  const impostor = await impersonate(t, certificates, idOf(3))
  impostor.dial(a.transport.port)
  await until('it is turned away', () => a.transport.counters.problems('in', 'tls') === 1)
  a.transport.send(impostor.address, textOf('secret'), 'bulk')
  await until('it is not spoken to', () => a.transport.counters.problems('out', 'certificate') === 1)
  assert.equal(impostor.heard(), 0)
})

test('PeerTransport reloads certificates without a restart and loses no messages (slow)', async (t) => {
  const directory = temporaryDirectory(t)
  const clock = new SimClock()
  const [first, second] = [new Authority('first'), new Authority('second')]
  const write = (node: number, by: Authority, authorities: Authority[]): CertificateFiles =>
    writeCertificates(join(directory, String(node)), by.issue([idOf(node)]), authorities)
  const a = await open(t, 1, { clock, certificates: write(1, first, [first]) })
  const heard: number[] = []
  let fromOthers = 0
  const b = await open(t, 2, {
    clock,
    certificates: write(2, first, [first]),
    receive: ({ nodeId }, { length }) => {
      if (nodeId === idOf(1)) heard.push(length)
      else fromOthers++
    },
  })
  const { address } = b.transport
  const leaver = await open(t, 3, { clock, certificates: write(3, first, [first, second]) })
  leaver.transport.send(address, textOf('here'), 'bulk')
  await until('a third one is heard', () => fromOthers === 1)
  const sent: number[] = []
  /** Sends one long message, in many frames, and three short ones. */
  const say = (): void => {
    for (const length of [3_000_000, 1, 2, 3]) {
      sent.push(length + sent.length)
      assert.ok(a.transport.send(address, new Uint8Array(sent.at(-1)!), 'bulk'))
    }
  }
  const poll = async (what: string): Promise<void> => {
    const { disconnects, renewals } = a.transport.counters
    await until(`${what}: both have read them`, () => {
      // Advance the clock only when all messages have arrived, so that pings get responses in time
      // on a slow machine. Then send more, so that some are always in transit.
      if (heard.length === sent.length) {
        clock.advance(500)
        say()
      }
      for (const { transport } of [a, b]) transport.tick()
      return [a, b].every(({ transport }) => transport.counters.renewals > renewals)
    })
    await until(`${what}: the connection is left`, () => a.transport.counters.disconnects > disconnects)
    say()
    await until(`${what}: all is heard`, () => heard.length === sent.length)
  }
  // The usual order of a rollover: trust both authorities, issue certificates of the new one, then
  // stop trusting the old one.
  for (const node of [1, 2]) write(node, first, [first, second])
  await poll('two authorities')
  for (const node of [1, 2]) write(node, second, [first, second])
  await poll('new certificates')
  for (const node of [1, 2]) write(node, second, [second])
  await poll('one authority')
  assert.deepEqual(heard, sent)
  await until('their connection has ended', () => !leaver.transport.peers()[0]!.isUp)
  await until('who has an old one is turned away', () => {
    clock.advance(100)
    leaver.transport.send(address, textOf('still here?'), 'bulk')
    return b.transport.counters.problems('in', 'tls') > 0
  })
  assert.equal(fromOthers, 1)
})

test('PeerTransport keeps its certificates if new ones are invalid, and warns before they expire', async (t) => {
  const directory = temporaryDirectory(t)
  const clock = new SimClock({ epochMs: Date.now() })
  const certificates = writeCertificates(directory, cluster.issue([], [], Date.now() + 3 * 86_400_000), [cluster])
  const a = await open(t, 1, { clock, certificates })
  writeCertificates(directory, untrusted.issue(), [cluster])
  clock.advance(ConnectionLimits.certificateReloadMs + 1)
  await until('it says so', () => a.warnings.some((text) => /the previous certificate stays in use/.test(text)))
  assert.ok(a.warnings.some((text) => /The certificate ".*" expires at/.test(text)))
  const b = await open(t, 2, { certificates: writeCertificates(join(directory, 'b'), cluster.issue(), [cluster]) })
  b.transport.send(a.transport.address, textOf('x'), 'bulk')
  await until('it goes on', () => a.come.length === 1)
})

test('PeerTransport: unauthenticated connections are limited and yield to members', async (t) => {
  const directory = temporaryDirectory(t)
  const filesOf = (node: number) => writeCertificates(join(directory, String(node)), cluster.issue(), [cluster])
  const a = await open(t, 1, { certificates: filesOf(1) })
  const sockets = Array.from({ length: PeerLimits.unidentifiedMax + 1 }, () => connect(a.transport.port, '127.0.0.1'))
  t.after(() => {
    for (const socket of sockets) socket.destroy()
  })
  let closed = 0
  for (const socket of sockets) {
    socket.on('error', () => {})
    socket.on('close', () => closed++)
  }
  await until('one gives way', () => closed > 0)
  const b = await open(t, 2, { certificates: filesOf(2) })
  b.transport.send(a.transport.address, textOf('x'), 'bulk')
  await until('a member is heard all the same', () => a.come.length === 1)
})
