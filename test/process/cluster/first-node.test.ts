/**
 * The first node of a cluster, which starts without --join. The tests follow the pages and the
 * errors. test/sim/cluster/lifecycle/ has the cases in which a member is absent.
 */
import assert from 'node:assert/strict'
import { readFileSync, renameSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { open } from '../../../src/index.ts'
import type { PeerTransportOptions } from '../../../src/node/transport/peer-transport.ts'
import { succeed, sunwise } from '../../cli/run-command.ts'
import { openPeer } from '../../node/transport/peer-fixture.ts'
import { createCertificate } from '../../support/certificates.ts'
import { hasCode } from '../../support/errors.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { unusedPort } from '../../support/unused-port.ts'
import { patient, until } from '../../support/wait.ts'
import { isFullSize } from '../../tier.ts'
import { foundCluster } from '../found-cluster.ts'
import { pathOf, ServerProcess } from '../server-process.ts'

const small = { shards: 1, memoryBytes: 96 * 2 ** 20 }
const smallFlags = ['--shards', '1', '--memory', '96mb']
const stopped = /founded a new cluster on an empty directory/

/** Returns the flags of the first `sunwise start` below a heading, without its data directory. */
function flagsBelow(page: string, heading: string): string {
  const text = readFileSync(join(import.meta.dirname, '../../../docs/operations', page), 'utf8')
  const [, flags] = /sunwise start --data-dir \S+ ([^`]*)/.exec(text.split(`# ${heading}\n`)[1]!)!
  return flags!.replaceAll('\\\n', '').trim()
}

/** Returns the log of a server that must refuse to start. */
async function refusalOf(directory: string, flags: readonly string[]): Promise<string> {
  await using server = new ServerProcess(directory, { flags: [...flags, '--log-format', 'json'] })
  assert.equal(await server.isReady(), false)
  return JSON.parse((await server.end()).stderr.trim().split('\n').at(-1)!).error
}

function keepCommandIn(message: string): string {
  return /sunwise (cluster keep .*)$/.exec(message)![1]!
}

/** Dials an address as a node of another cluster, and returns the reason of the refusal. */
async function refusalAt(
  address: string,
  priority: 'bulk' | 'probe',
  options: Partial<PeerTransportOptions> = {},
): Promise<string> {
  const { transport, warnings } = await openPeer(options)
  await using _ = transport
  await until('it is refused', () => {
    transport.send(address, Uint8Array.of(0), priority)
    return warnings.length > 0
  })
  return warnings[0]!
}

test('A single server with data grows into a cluster as "Add a node" shows (slow)', async (t) => {
  const root = temporaryDirectory(t)
  await using held = new AsyncDisposableStack()
  const ports = [await unusedPort(), await unusedPort(), await unusedPort()]
  const files = await createCertificate(join(root, 'certs'), 'db')
  const directoryOf = (host: number): string => join(root, `db${host}`)
  /** The hosts share one machine, so each needs a --peer. */
  const onHost = (host: number, flags: string): string[] => {
    const local = `${flags.includes('--peer ') ? '' : `--peer 10.0.0.1${host}:7071 `}${flags}`
      .replace('"$(hostname)"', `db${host}`)
      .replace(/10\.0\.0\.1(\d):7071/g, (_, each) => `127.0.0.1:${ports[each - 1]}`)
      .replace(/\w+\.pem/g, (name) => join(files.certificate, '..', name))
    return [...smallFlags, ...local.split(/\s+/)]
  }
  const start = async (host: number, flags: string): Promise<ServerProcess> =>
    held.use(await ServerProcess.start(directoryOf(host), { flags: onHost(host, flags) }))
  {
    await using alone = await open({ dir: directoryOf(1), ...small })
    await alone.put('key', 'from before', patient)
  }
  const deployed = flagsBelow('deploy.md', 'Start the nodes')
  const refusal = await refusalOf(directoryOf(1), onHost(1, deployed))
  assert.match(refusal, /To grow it into a cluster, start it with --peer and its own address, and without --join/)

  const first = await start(1, flagsBelow('change-nodes.md', 'Grow a single server'))
  // Its data shows that it has not lost its disk.
  assert.match(await refusalAt(first.ready.peer!, 'probe', { certificates: files }), /another cluster/)
  const [, third] = await Promise.all([start(2, deployed), start(3, deployed)])
  // The moves of all partitions take many seconds.
  if (isFullSize) await succeed(`status --wait 5m --endpoint ${first.ready.http}`)
  await first.stop()
  await start(1, deployed)
  await until('the last node has the key', async () => {
    return (await third.request('GET', pathOf('key'))).body.toString() === 'from before'
  })
})

test('A first node that lost its disk stops, and the advised steps restore it with all writes (nightly)', async (t) => {
  const root = temporaryDirectory(t)
  await using held = new AsyncDisposableStack()
  const founderOf = (name: string) => ({ directory: join(root, name), flags: [...smallFlags, '--name', name] })
  const [first, ...others] = await foundCluster(held, [founderOf('db1'), founderOf('db2'), founderOf('db3')])
  await succeed(`put old before --w all --endpoint ${first.ready.http}`)
  const { directory } = founderOf('db1')
  const flags = [...founderOf('db1').flags, '--peer', first.ready.peer!]
  await first.stop()
  rmSync(directory, { recursive: true })

  for (const other of others) other.signal('SIGSTOP')
  const empty = held.use(await ServerProcess.start(directory, { flags }))
  await succeed(`put new meanwhile --endpoint ${empty.ready.http}`)
  for (const other of others) other.signal('SIGCONT')
  const { code, stderr } = await empty.end()
  assert.equal(code, 1)
  assert.match(stderr, stopped)

  const advice = await refusalOf(directory, flags)
  const rejoin = /start with (--join \S+) and (--replaces \w+)\./.exec(advice)!.slice(1).join(' ').split(' ')
  assert.equal(await refusalOf(directory, [...flags, ...rejoin]), advice)
  const aside = join(root, 'aside')
  renameSync(directory, aside)
  const { http } = held.use(await ServerProcess.start(directory, { flags: [...flags, ...rejoin] })).ready
  assert.match((await succeed(`status --wait 5m --endpoint ${http}`)).output, /all 3 nodes are up/)

  await succeed(`cluster keep --data-dir ${aside}`)
  const kept = held.use(await ServerProcess.start(aside, { flags: [...smallFlags, '--peer', '127.0.0.1:0'] }))
  const { output } = await succeed(`export - --endpoint ${kept.ready.http}`)
  await succeed(`import - --overwrite --endpoint ${http}`, output)
  assert.match((await succeed(`get old --endpoint ${http}`)).output, /before/)
  assert.match((await succeed(`get new --endpoint ${http}`)).output, /meanwhile/)
})

test('A store that founded an empty cluster stops only for a proven member, until an operator keeps it (slow)', async (t) => {
  const root = temporaryDirectory(t)
  const certificates = await createCertificate(join(root, 'certs'), 'db')
  const peer = `127.0.0.1:${await unusedPort()}`
  const options = { dir: join(root, 'data'), ...small, peer, peerCertificates: certificates, http: '127.0.0.1:0' }
  await using store = await open(options)
  await store.put('key', 'meanwhile', patient)

  const ofStranger = await createCertificate(join(root, 'other'), 'db')
  await refusalAt(peer, 'probe')
  await refusalAt(peer, 'probe', { certificates: ofStranger })
  // A member with this address in its --join, by mistake.
  assert.match(await refusalAt(peer, 'bulk', { certificates }), /another cluster/)
  assert.match((await sunwise(`cluster keep --data-dir ${options.dir}`)).errors, /stop the node first/)
  assert.equal((await store.get('key', patient))?.text(), 'meanwhile')

  // A member of release 0.2 may have only bulk connections. It must not conclude that its --join is wrong.
  assert.match(await refusalAt(peer, 'bulk', { certificates, versions: { oldest: 2, newest: 2 } }), /it is stopping/)
  const fails = (call: Promise<unknown>): Promise<boolean> =>
    call.then(
      () => false,
      () => true,
    )
  await until('HTTP has stopped', () => fails(fetch(`${store.url}/readyz`).then((response) => response.text())))
  const refusal = hasCode('DIRECTORY_UNUSABLE', /empty directory.* `join` .* `replaces` /)
  await assert.rejects(store.get('key'), refusal)
  assert.throws(() => store.getSync('key'), refusal)
  await store.close()
  const error = await open(options).then(
    (opened) => opened.close(),
    (thrown) => thrown,
  )
  assert.ok(refusal(error))

  await succeed(keepCommandIn(error.message))
  await using kept = await open(options)
  assert.match(await refusalAt(peer, 'probe', { certificates }), /another cluster/)
  assert.equal((await kept.get('key', patient))?.text(), 'meanwhile')
})
