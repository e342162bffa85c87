/**
 * Cluster members with their own threads and directories, on a test double of the network. These
 * tests check the wiring. The rules of a member's lifecycle are tested in
 * test/sim/cluster/lifecycle/.
 */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { cpSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { crc32 } from 'node:zlib'
import { SunwiseError } from '../../../src/base/errors.ts'
import type { InspectedReplica } from '../../../src/buckets/key-inspector.ts'
import { connect } from '../../../src/client/connect.ts'
import { topologyLogCodec } from '../../../src/cluster/topology/topology-log-messages.ts'
import { ControlWord } from '../../../src/engine/storage/shard-memory.ts'
import { ClusterMember } from '../../../src/member/member.ts'
import type { Receipt } from '../../../src/model/requests.ts'
import type { OpenPeers } from '../../../src/node/member/peers.ts'
import { tcpPeers } from '../../../src/node/member/tcp-peers.ts'
import type { Node } from '../../../src/node/node.ts'
import { type RunningServer, startServer } from '../../../src/node/server.ts'
import { HostCatalog } from '../../../src/os/catalog.ts'
import { onIdleTicks, Ticker } from '../../../src/os/ticker.ts'
import { ClientCounters } from '../../../src/server/client-counters.ts'
import { type HttpResponse, pathOf, problemOf, requestAt } from '../../process/server-process.ts'
import { testLog } from '../../support/event-log.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { until } from '../../support/wait.ts'
import { PeersDouble } from '../peers-double.ts'
import { Authority, writeCertificates } from '../transport/certificates.ts'
import { openPeer } from '../transport/peer-fixture.ts'

const MiB = 1024 * 1024
const root = temporaryDirectory()

/** Stops the servers that a test started, even if the test fails. */
class Started implements AsyncDisposable {
  readonly servers: RunningServer[] = []

  async [Symbol.asyncDispose](): Promise<void> {
    for (const server of this.servers) await server.close()
  }
}

type Setup = {
  readonly started: Started
  readonly peers: Pick<PeersDouble, 'at'>
  readonly log?: string[]
  /** Default 1. With one shard the node thread serves HTTP, with more the workers do. */
  readonly shards?: number
  readonly warmUpMs?: number
}

async function begin(
  { started, peers, log = [], shards = 1, warmUpMs }: Setup,
  name: string,
  join?: readonly string[],
  salvage = false,
): Promise<RunningServer> {
  const server = await startServer({
    directory: `${root}/${name}`,
    http: { host: '127.0.0.1', port: 0 },
    shards,
    memoryBytes: shards * 96 * MiB,
    durability: 'os',
    syncIntervalMs: 100,
    valueBytesMax: MiB,
    insecure: false,
    salvage,
    warmUpMs,
    ...(join === undefined
      ? {}
      : {
          cluster: {
            openPeers: peers.at(`${name}:1`),
            join,
            zone: '',
            tuning: {
              exchangePauseMs: 5,
              stabilityPauseMs: { busy: 10, idle: 320 },
              membership: { probeIntervalMs: 100, probeTimeoutMs: 50, smallClusterSuspicionMs: 500 },
            },
          },
        }),
    logger: testLog(log),
    onFatal: (error) => log.push(`fatal: ${error.message}`),
  })
  started.servers.push(server)
  return server
}

const request = (
  server: RunningServer,
  method: string,
  path: string,
  body?: string,
  headers = {},
): Promise<HttpResponse> => requestAt(server.address.port, false, method, path, body, headers)

/**
 * Founds a cluster of these nodes. No partitions move, so this takes far less time than joins do.
 * `shards`: by node.
 */
async function found(setup: Setup, names: readonly string[], shards: readonly number[] = []): Promise<RunningServer[]> {
  const seeds = names.map((name) => `${name}:1`)
  const servers = await Promise.all(
    names.map((name, index) => begin({ ...setup, shards: shards[index] ?? 1 }, name, seeds)),
  )
  await until(
    'the cluster is founded',
    async () => (await request(servers[0]!, 'POST', '/v1/cluster/init')).status === 200,
  )
  for (const { joined } of servers) await joined
  return servers
}

/** Status, acks, context and value of a GET. Undefined if no response came in time. */
type Got = readonly [number, string, string, string] | undefined

/** Sends requests from another process while this one, with the node threads of its members, is blocked. */
function requestWhileStuck(server: RunningServer, paths: readonly string[]): readonly Got[] {
  const urls = paths.map((path) => `http://127.0.0.1:${server.address.port}${path}`)
  const script = `
    const get = async (url) => {
      try {
        const response = await fetch(url, { signal: AbortSignal.timeout(url.endsWith('r=1') ? 30_000 : 300) })
        const { headers } = response
        return [response.status, headers.get('sunwise-acks'), headers.get('sunwise-context'), await response.text()]
      } catch {}
    }
    const got = []
    for (const url of ${JSON.stringify(urls)}) got.push((await get(url)) ?? null)
    console.log(JSON.stringify(got))`
  const { stdout, stderr } = spawnSync(process.execPath, ['--input-type=module', '-e', script], { encoding: 'utf8' })
  assert.equal(stderr, '')
  return (JSON.parse(stdout) as (Got | null)[]).map((got) => got ?? undefined)
}

test('A standalone node keeps its data and contexts when it becomes a cluster of one (slow)', async () => {
  const name = 'alone'
  const peers = new PeersDouble()
  let context = ''
  {
    await using started = new Started()
    const server = await begin({ started, peers }, name)
    assert.equal(server.peerAddress, undefined)
    const put = await request(server, 'PUT', pathOf('before'), 'kept')
    assert.equal(put.status, 204)
    context = put.headers['sunwise-context'] as string
    assert.equal(
      (await request(server, 'PUT', '/v1/buckets/two', '{}', { 'content-type': 'application/json' })).status,
      201,
    )
    assert.equal((await request(server, 'PUT', '/v1/kv/two/key', 'also kept')).status, 204)
  }
  await using started = new Started()
  const server = await begin({ started, peers }, name, [])
  await server.joined
  const got = await request(server, 'GET', pathOf('before'))
  assert.equal(got.body.toString(), 'kept')
  assert.equal(got.headers['sunwise-acks'], '1/1')
  assert.equal((await request(server, 'GET', '/v1/kv/two/key')).body.toString(), 'also kept')
  // The node issued this context while it was standalone.
  const put = await request(server, 'PUT', pathOf('before'), 'changed', { 'sunwise-context': context })
  assert.equal(put.status, 204, put.body.toString())
  const after = await request(server, 'GET', pathOf('before'))
  assert.equal(after.body.toString(), 'changed')
  assert.equal(after.headers['sunwise-siblings'], undefined)
  assert.equal((await request(server, 'DELETE', pathOf('before'))).status, 204)
  assert.equal((await request(server, 'GET', pathOf('before'))).status, 404)
  assert.equal(problemOf(await request(server, 'PUT', `${pathOf('before')}?w=4`, 'x')).code, 'BAD_QUORUM')
  const tooMany = await request(server, 'PUT', `${pathOf('before')}?w=2`, 'x')
  assert.deepEqual([problemOf(tooMany).code, problemOf(tooMany).outcome], ['QUORUM_NOT_MET', 'none'])
})

test('startServer() refuses to run a member standalone, and to join with existing data (slow)', async () => {
  const peers = new PeersDouble()
  {
    await using started = new Started()
    await begin({ started, peers }, 'member', []).then((server) => server.joined)
    const alone = await begin({ started, peers }, 'hermit')
    assert.equal((await request(alone, 'PUT', pathOf('key'), 'own')).status, 204)
    for (const server of started.servers.splice(0)) {
      await server.close()
      await assert.rejects(request(server, 'GET', '/healthz'), 'Nobody listens any more')
    }
  }
  await using started = new Started()
  const refused = { code: 'DIRECTORY_UNUSABLE' }
  await assert.rejects(begin({ started, peers }, 'member'), { name: 'SunwiseError', code: refused.code })
  await assert.rejects(begin({ started, peers }, 'hermit', ['member:1']), refused)
})

test('startServer() refuses to salvage a member and advises to replace it (slow)', async () => {
  const peers = new PeersDouble()
  {
    await using started = new Started()
    await begin({ started, peers }, 'lossy', []).then((server) => server.joined)
  }
  await using started = new Started()
  await assert.rejects(begin({ started, peers }, 'lossy', [], true), (error) => {
    assert.ok(error instanceof SunwiseError && error.code === 'DIRECTORY_UNUSABLE')
    assert.match(error.message, /--replaces [0-9a-f]{16}/)
    return true
  })
  await begin({ started, peers }, 'lossy', []).then((server) => server.joined)
})

test('A member started from a copied directory serves nothing until it has resynced (slow)', async () => {
  const peers = new PeersDouble()
  await using started = new Started()
  // Both found the cluster. A node that joins begins with a resync, which the copy could inherit.
  const seeds = ['whole:1', 'copied:1']
  const first = await begin({ started, peers }, 'whole', seeds)
  {
    await using earlier = new Started()
    const second = await begin({ started: earlier, peers }, 'copied', seeds)
    await until('the cluster is founded', async () => (await request(first, 'POST', '/v1/cluster/init')).status === 200)
    await second.joined
    await until(
      'both have it',
      async () => (await request(second, 'PUT', `${pathOf('key')}?w=2`, 'value')).status === 204,
    )
    await until('it tells by itself', async () => (await request(second, 'GET', `${pathOf('key')}?r=1`)).status === 200)
  }
  const directory = `${root}/copied`
  cpSync(directory, `${directory}-copy`, { recursive: true, filter: (path) => !path.includes('lock.') })
  rmSync(directory, { recursive: true })
  renameSync(`${directory}-copy`, directory)
  peers.cut.add('whole:1')
  const copy = await begin({ started, peers }, 'copied', ['whole:1'])
  const requestAlone = (): ReturnType<typeof request> => request(copy, 'GET', `${pathOf('key')}?r=1&timeout=300ms`)
  let alone = await requestAlone()
  await until('it serves without the other one', async () => {
    alone = await requestAlone()
    return alone.status !== 503 || problemOf(alone).code !== 'NOT_READY'
  })
  assert.equal(alone.status, 503)
  assert.equal(problemOf(alone).code, 'RESYNCING')
  peers.cut.clear()
  await until('the other one responds', async () => (await request(copy, 'GET', `${pathOf('key')}?r=1`)).status === 200)
  // The other member alone may have given that response. Two replicas respond only after the
  // comparison.
  let both: Awaited<ReturnType<typeof request>> | undefined
  await until('it was compared', async () => {
    both = await request(copy, 'GET', `${pathOf('key')}?r=2`)
    return both.status === 200
  })
  assert.equal(both?.body.toString(), 'value')
})

test('A member cut off from the others stays ready and warns that some keys are unavailable (slow)', async () => {
  const peers = new PeersDouble()
  await using started = new Started()
  const first = (await found({ started, peers }, ['cut off', 'beyond']))[0]!
  const warnings = async (): Promise<readonly string[] | undefined> => {
    const ready = await request(first, 'GET', '/readyz')
    assert.equal(ready.status, 200)
    return JSON.parse(ready.body.toString()).warnings
  }
  await until('both are connected', async () => (await warnings()) === undefined)
  peers.cut.add('beyond:1')
  await until('it is reported', async () =>
    /cannot reach .*, so a quorum is missing/.test((await warnings())?.[0] ?? ''),
  )
  peers.cut.clear()
  await until('all is well again', async () => (await warnings()) === undefined)
})

test('Workers serve r=1 reads while node threads are stuck, with contexts valid on all nodes (nightly)', async () => {
  const peers = new PeersDouble()
  await using started = new Started()
  const first = await begin({ started, peers, shards: 2 }, 'stuck a', [])
  await first.joined
  const second = await begin({ started, peers, shards: 2 }, 'stuck b', ['stuck a:1'])
  await second.joined
  await until('both hold it', async () => (await request(first, 'PUT', `${pathOf('key')}?w=2`, 'value')).status === 204)
  const ring = async (server: RunningServer): Promise<readonly { readonly stage: string }[]> =>
    JSON.parse((await request(server, 'GET', '/v1/ring')).body.toString()).partitions
  for (const server of [first, second]) {
    await until('all has moved', async () => (await ring(server)).every(({ stage }) => stage === 'stable'))
    const [alone, both, absent] = requestWhileStuck(server, [
      `${pathOf('key')}?r=1`,
      `${pathOf('key')}?r=2`,
      `${pathOf('absent')}?r=1`,
    ])
    assert.deepEqual([alone?.[0], alone?.[1], alone?.[3]], [200, '1/2', 'value'])
    assert.equal(both, undefined, 'The node thread is stuck')
    assert.equal(absent?.[0], 404)
    const context = { 'sunwise-context': alone![2] }
    await until('the context is taken', async () => {
      const put = await request(server === first ? second : first, 'PUT', `${pathOf('key')}?w=2`, 'value', context)
      assert.ok(put.status === 204 || put.status === 503, put.body.toString())
      return put.status === 204
    })
    assert.equal((await request(server, 'GET', `${pathOf('key')}?r=2`)).headers['sunwise-siblings'], undefined)
  }
})

test('Each batch result reports its acks and whether fallbacks were used (nightly)', async () => {
  const peers = new PeersDouble()
  await using started = new Started()
  // With two shards the workers serve HTTP, so results cross threads.
  const [first, ...others] = await found({ started, peers }, ['acks-a', 'acks-b', 'acks-c'], [2])
  const json = { 'content-type': 'application/json' }
  assert.equal((await request(first!, 'POST', '/v1/cluster/replicas', '{"replicationFactor":2}', json)).status, 200)
  await until(
    'the data has moved',
    async () => JSON.parse((await request(first!, 'GET', '/v1/cluster')).body.toString()).isAtRest,
  )
  assert.equal((await request(first!, 'PUT', '/v1/buckets/pairs', '{}', json)).status, 201)
  await until('the bucket is known', async () => (await request(others[0]!, 'GET', '/v1/buckets/pairs')).status === 200)
  const keys = Array.from({ length: 20 }, (_, index) => `key${index}`)
  type Result = {
    readonly status: number
    readonly acks?: string
    readonly degraded?: true
    readonly receipt?: Receipt
  }
  const batch = async (server: RunningServer, op: string, query: string): Promise<Result[]> => {
    const rows = keys.map((key) => ({ op, key, ...(op === 'put' ? { value: 'v' } : {}) }))
    const response = await request(server, 'POST', `/v1/batch/pairs?${query}`, JSON.stringify(rows), json)
    return JSON.parse(response.body.toString())
  }
  const servers = [first!, others[0]!]
  for (const server of servers) {
    for (const op of ['put', 'get', 'delete']) {
      await until(`both replicas respond to each ${op}`, async () =>
        (await batch(server, op, 'r=2&w=2')).every(({ acks, degraded }) => acks === '2/2' && degraded === undefined),
      )
    }
  }
  peers.cut.add('acks-c:1')
  for (const server of servers) {
    let written: Result[] = []
    await until('others are fallbacks for the third', async () => {
      written = (await batch(server, 'put', 'receipt=1')).filter(({ status }) => status < 300)
      return written.some(({ degraded }) => degraded)
    })
    for (const { status, acks, degraded, receipt } of written) {
      assert.equal(status, degraded ? 202 : 204)
      assert.equal(acks, `${receipt!.acks}/${receipt!.replicas}`)
      assert.equal(
        degraded ?? false,
        receipt!.nodes!.some(({ isFallback }) => isFallback),
      )
    }
  }
})

test('A member refuses to start with a corrupt catalog row and names the row (nightly)', async () => {
  const peers = new PeersDouble()
  {
    await using started = new Started()
    const server = await begin({ started, peers }, 'flipped', [])
    await server.joined
    assert.equal((await request(server, 'PUT', pathOf('key'), 'value')).status, 204)
  }
  const directory = `${root}/flipped/catalog`
  const catalog = await HostCatalog.open(directory)
  const rows = catalog.scan('')
  await catalog.close()
  assert.ok(rows.some(([key]) => key === 'topology/topology') && rows.some(([key]) => key === 'identity'))
  const path = `${directory}/data.mdb`
  const whole = readFileSync(path)
  for (const [key, value] of rows) {
    const bytes = Buffer.from(whole)
    const checksum = Buffer.alloc(4)
    checksum.writeUInt32LE(crc32(value, crc32(`${key}\0`)))
    const stored = Buffer.concat([checksum, value])
    let flipped = 0
    // Pages of earlier commits may contain the row, too.
    for (let at = bytes.indexOf(stored); at >= 0; at = bytes.indexOf(stored, at + 1), flipped++) {
      bytes[at + stored.length - 1]! ^= 4
    }
    assert.ok(flipped > 0, `${key} is in the file`)
    writeFileSync(path, bytes)
    await using started = new Started()
    await assert.rejects(
      begin({ started, peers }, 'flipped', []).then((server) => server.joined),
      (error) =>
        error instanceof SunwiseError && error.code === 'CATALOG_CORRUPT' && error.message.includes(`"${key}"`),
      key,
    )
  }
  writeFileSync(path, whole)
  await using started = new Started()
  const server = await begin({ started, peers }, 'flipped', [])
  await server.joined
  assert.equal((await request(server, 'GET', pathOf('key'))).body.toString(), 'value')
})

test('A member told to join another cluster stops and says why (slow)', async () => {
  await using started = new Started()
  const overTcp = (): OpenPeers => tcpPeers({ listen: { host: '127.0.0.1', port: 0 } })
  const peers = { at: overTcp }
  const log: string[] = []
  {
    await using first = new Started()
    await begin({ started: first, peers }, 'settled', []).then((server) => server.joined)
  }
  const other = await begin({ started, peers }, 'foreign', [])
  await begin({ started, peers, log }, 'settled', [other.peerAddress!])
  await until('it ends', async () => log.some((line) => line.startsWith('fatal: Cannot join')))
})

test('The status and the log name the member at whose address a node is refused (slow)', async () => {
  await using started = new Started()
  const peers = { at: (): OpenPeers => tcpPeers({ listen: { host: '127.0.0.1', port: 0 } }) }
  const log: string[] = []
  const server = await begin({ started, peers, log }, 'refusing', [])
  await server.joined
  const refuse = async (advertised: string, expected: string): Promise<void> => {
    await using stranger = (await openPeer({ advertised })).transport
    await until('the status shows it', async () => {
      stranger.send(server.peerAddress!, Uint8Array.of(0), 'bulk')
      return (await request(server, 'GET', '/v1/status')).body.includes(expected)
    })
    assert.ok(
      log.some((line) => line.includes(`No connection with ${expected}`)),
      log.join('\n'),
    )
  }
  await refuse('stranger:1', 'the node at stranger:1: it belongs to another cluster')
  await refuse(server.peerAddress!, `${server.nodeId} at ${server.peerAddress}: it belongs to another cluster`)
})

test('Members that all restart under new addresses find each other over TCP (nightly)', async () => {
  const overTcp = (): OpenPeers => tcpPeers({ listen: { host: '127.0.0.1', port: 0 } })
  const peers = { at: overTcp }
  const names = ['moves a', 'moves b', 'moves c']
  type Cluster = { readonly members: readonly { readonly address: string }[]; readonly voters: readonly string[] }
  const clusterOf = async (server: RunningServer): Promise<Cluster> =>
    JSON.parse((await request(server, 'GET', '/v1/cluster')).body.toString())
  const start = async (started: Started): Promise<RunningServer[]> => {
    const servers: RunningServer[] = []
    // Each node is given only the address of the first one. The first one is given none.
    for (const name of names) servers.push(await begin({ started, peers }, name, servers.slice(0, 1).map(addressOf)))
    for (const server of servers) await server.joined
    return servers
  }
  const addressOf = ({ peerAddress }: RunningServer): string => peerAddress!
  let before: string[] = []
  {
    await using started = new Started()
    const servers = await start(started)
    before = servers.map(addressOf)
    await until(
      'all hold it',
      async () => (await request(servers[0]!, 'PUT', `${pathOf('all')}?w=3`, 'kept')).status === 204,
    )
    await until('all vote', async () => (await clusterOf(servers[0]!)).voters.length === 3)
  }
  await using started = new Started()
  const servers = await start(started)
  const now = servers.map(addressOf)
  assert.equal(new Set([...before, ...now]).size, 6, 'Every node has a new address')
  for (const server of servers) {
    await until('all are queried', async () => {
      const response = await request(server, 'GET', `${pathOf('all')}?r=3`)
      return response.status === 200 && response.body.toString() === 'kept'
    })
    await until('the new addresses are agreed on', async () => {
      const known = (await clusterOf(server)).members.map(({ address }) => address)
      return known.length === 3 && now.every((address) => known.includes(address))
    })
  }
})

test('Members with certificates admit only nodes certified by the same authority (nightly)', async () => {
  const authority = new Authority('cluster')
  const log: string[] = []
  const certified = (by: Authority) => ({
    at: (address: string): OpenPeers => {
      const certificates = writeCertificates(join(root, `${address} certificates`), by.issue(), [authority, by])
      return tcpPeers({ listen: { host: '127.0.0.1', port: 0 }, certificates })
    },
  })
  await using started = new Started()
  const first = await begin({ started, peers: certified(authority), log }, 'certified a', [])
  await first.joined
  const untrusted = await begin({ started, peers: certified(new Authority('other')), log }, 'untrusted', [
    first.peerAddress!,
  ])
  const second = await begin({ started, peers: certified(authority) }, 'certified b', [first.peerAddress!])
  await second.joined
  await until('both hold it', async () => (await request(second, 'PUT', `${pathOf('two')}?w=2`, 'x')).status === 204)
  assert.equal(problemOf(await request(untrusted, 'GET', pathOf('two'))).code, 'NOT_READY')
  assert.ok(log.some((line) => /no certificate that the other trusts/.test(line)))
})

test('A node that is closed during its admission to a cluster starts no more work (slow)', async () => {
  const peers = new PeersDouble()
  await using started = new Started()
  const log: string[] = []
  const first = await begin({ started, peers }, 'letting', [])
  await first.joined
  let server: RunningServer | undefined
  let closed: Promise<void> | undefined
  let clustersSet = 0
  /** Closes the server in the iteration in which it is admitted, before the catalog records the admission. */
  const at = (address: string): OpenPeers => {
    const open = peers.at(address)
    return async (options) => {
      const received: typeof options.received = (from, bytes, response) => {
        options.received(from, bytes, response)
        closed ??= server?.close()
      }
      return { ...(await open({ ...options, received })), setCluster: () => void clustersSet++ }
    }
  }
  peers.cut.add('hasty:1')
  server = await begin({ started, peers: { at }, log }, 'hasty', [first.peerAddress!])
  peers.cut.delete('hasty:1')
  await until('it is let in', async () => closed !== undefined)
  await closed
  assert.equal(clustersSet, 0)
  assert.deepEqual(
    log.filter((line) => line.startsWith('fatal')),
    [],
  )
})

test('Nodes join by themselves, serve every key and share all buckets (nightly)', async () => {
  const peers = new PeersDouble()
  const log: string[] = []
  await using started = new Started()
  const setup = { started, peers, log }
  // Node b waits for node a.
  const second = await begin(setup, 'b', ['a:1'])
  assert.equal(problemOf(await request(second, 'GET', pathOf('key'))).code, 'NOT_READY')
  assert.equal((await request(second, 'GET', '/readyz')).status, 503)
  await until('it says that it waits', async () => log.some((line) => line.startsWith('waiting for a cluster')))
  const first = await begin(setup, 'a', [])
  await first.joined
  const acknowledged = new Map<string, string>()
  const write = async (server: RunningServer, key: string, value: string): Promise<void> => {
    // While partitions move, a node that is an epoch behind returns 503. Such writes are retried.
    await until(`${key} is taken`, async () => {
      const response = await request(server, 'PUT', pathOf(key), value)
      assert.ok(response.status === 204 || response.status === 503, response.body.toString())
      return response.status === 204
    })
    acknowledged.set(key, value)
  }
  for (let index = 0; index < 50; index++) await write(first, `early ${index}`, `value ${index}`)
  await second.joined
  const third = await begin(setup, 'c', ['b:1', 'a:1'])
  await third.joined
  const servers = [first, second, third]
  for (let index = 0; index < 60; index++) await write(servers[index % 3]!, `moving ${index}`, `value ${index}`)
  await until('all has moved', async () => {
    const response = await request(third, 'PUT', `${pathOf('w3')}?w=3`, 'x')
    return response.status === 204 && response.headers['sunwise-acks'] === '3/3'
  })
  const bucket = await request(second, 'PUT', '/v1/buckets/shared', '{}', { 'content-type': 'application/json' })
  assert.equal(bucket.status, 201, bucket.body.toString())
  for (const server of servers) {
    await until('the bucket is known', async () => (await request(server, 'GET', '/v1/buckets/shared')).status === 200)
  }
  const put = await request(first, 'PUT', '/v1/kv/shared/key', 'one')
  const context = put.headers['sunwise-context'] as string
  assert.equal((await request(third, 'PUT', '/v1/kv/shared/key', 'two', { 'sunwise-context': context })).status, 204)
  assert.equal((await request(second, 'GET', '/v1/kv/shared/key')).body.toString(), 'two')
  for (const server of servers) {
    for (const [key, value] of acknowledged) {
      assert.equal((await request(server, 'GET', pathOf(key))).body.toString(), value, key)
    }
  }
  const reported = async (path: string) => JSON.parse((await request(second, 'GET', path)).body.toString())
  const { nodeId, members, voters } = await reported('/v1/cluster')
  assert.equal(nodeId, second.nodeId)
  assert.deepEqual(
    new Set(members.map((member: { nodeId: string }) => member.nodeId)),
    new Set(servers.map((server) => server.nodeId)),
  )
  assert.ok(voters.length > 0)
  assert.equal((await reported('/v1/status')).nodes.length, 3)
  assert.equal((await reported('/v1/ring')).partitions.length, 1024)
  const explained = await reported('/v1/explain/shared/key')
  assert.deepEqual([explained.read[0].needed, explained.read[0].replicas.length], [2, 3])
  assert.equal((await request(first, 'PUT', '/v1/kv/shared/everywhere?w=all', 'x')).status, 204)
  assert.equal((await request(first, 'DELETE', '/v1/kv/shared/gone?w=all')).status, 204)
  const versionsOf = async (key: string): Promise<readonly InspectedReplica[]> =>
    (await reported(`/v1/explain/shared/${key}`)).versions
  const everywhere = await versionsOf('everywhere')
  const { etag } = (await request(second, 'GET', '/v1/kv/shared/everywhere')).headers
  assert.deepEqual(
    everywhere.map((poll) => [`"${poll.etag}"`, poll.values]),
    [
      [etag, 1],
      [etag, 1],
      [etag, 1],
    ],
  )
  assert.deepEqual(everywhere.map((poll) => poll.nodeId).sort(), servers.map((server) => server.nodeId).sort())
  assert.ok((await versionsOf('gone')).every((poll) => poll.etag !== undefined && poll.values === 0))
  assert.ok((await versionsOf('never')).every((poll) => poll.etag === undefined && poll.values === 0))
  const receipt = await request(second, 'GET', '/v1/kv/shared/key?receipt=1')
  assert.ok(JSON.parse(receipt.headers['sunwise-receipt'] as string).nodes.length >= 2)
  // Cut node c off. The others continue, and c has every write when it is back.
  peers.cut.add('c:1')
  await until('the others notice', async () => (await request(first, 'PUT', pathOf('cut'), 'x')).status === 204)
  for (let index = 0; index < 20; index++) {
    const response = await request(servers[index % 2]!, 'PUT', pathOf(`cut ${index}`), `value ${index}`)
    if (response.status === 204) acknowledged.set(`cut ${index}`, `value ${index}`)
  }
  assert.ok(acknowledged.size > 120, `${acknowledged.size} writes were acknowledged`)
  peers.cut.clear()
  await until('it is back', async () => (await request(third, 'PUT', `${pathOf('back')}?w=3`, 'x')).status === 204)
  for (const [key, value] of acknowledged) {
    assert.equal((await request(third, 'GET', pathOf(key))).body.toString(), value, key)
  }
})

test('A member logs once that another node has a different topology of the same epoch (slow)', async () => {
  const peers = new PeersDouble()
  const log: string[] = []
  await using started = new Started()
  const server = await begin({ started, peers, log }, 'forked', [])
  await server.joined
  const { clusterId, epoch } = JSON.parse((await request(server, 'GET', '/v1/cluster')).body.toString())
  const sender = 'f0f0f0f0f0f0f0f0'
  const other = await peers.at('other:1')({
    nodeId: sender,
    clusterId: undefined,
    received: () => {},
    returned: () => {},
    lost: () => {},
    versions: { oldest: 1, newest: 1 },
    foundOtherCluster: () => {},
    givesWayTo: () => false,
    foundOtherVersion: () => {},
    logger: testLog(),
  })
  const have = topologyLogCodec.encode({ type: 'have', clusterId, sender, acceptor: sender, epoch, digest: sender })
  const topologyLogChannel = 3
  for (let times = 0; times < 3; times++) other.send('forked:1', Buffer.of(topologyLogChannel, ...have), 'bulk')
  await until('it is reported', async () => log.some((line) => line.includes(sender)))
  await request(server, 'GET', '/v1/cluster')
  const reported = log.filter((line) => line.includes(sender))
  assert.equal(reported.length, 1)
  assert.match(reported[0]!, new RegExp(`different topologies for epoch ${epoch}: .* "sunwise cluster members" `))
  assert.match((await request(server, 'GET', '/v1/status')).body.toString(), /"kind":"forked"/)
})

test('Idle members tick only with the shared timer of their thread, and a write wakes them (slow)', async (t) => {
  await using started = new Started()
  const [first] = await found({ started, peers: new PeersDouble() }, ['idle-1', 'idle-2'])
  const ticks = t.mock.method(ClusterMember.prototype, 'tick').mock
  // The ticks of both members between two ticks of the shared timer.
  const counts: number[] = []
  const nodes = new Set<ClusterMember>()
  t.after(
    onIdleTicks(() => {
      counts.push(ticks.callCount())
      for (const call of ticks.calls) nodes.add(call.this as ClusterMember)
      ticks.resetCalls()
    }),
  )
  const idleCount = (): number => [...nodes].filter(({ isIdle }) => isIdle).length
  const sleeps = (): boolean =>
    idleCount() === 2 && counts.length >= 5 && counts.slice(-5).every((count) => count === 2)
  await until('both members sleep', sleeps)
  const wakes = t.mock.method(Ticker.prototype, 'wake').mock
  assert.ok((await request(first!, 'PUT', '/v1/kv/default/a?w=all', 'v')).status < 300)
  assert.equal(new Set(wakes.calls.map((call) => call.this)).size, 2)
  counts.length = 0
  await until('both members sleep again, although they now compare a partition', sleeps)
})

test('An idle shard wakes far less often than the shared timer fires (slow)', async (t) => {
  await using started = new Started()
  const server = await begin({ started, peers: new PeersDouble() }, 'idle-shard')
  assert.ok((await request(server, 'PUT', '/v1/kv/default/a', 'v')).status < 300)
  const control = new Int32Array((server as RunningServer & { node: Node }).node.memories[0]!.control)
  // Each tick and each iteration of the shard is one heartbeat.
  const beats: number[] = []
  t.after(onIdleTicks(() => beats.push(Atomics.load(control, ControlWord.heartbeat))))
  await until('the shard sleeps', () => beats.length > 20 && beats.at(-1)! - beats.at(-21)! <= 6)
  const asleep = beats.at(-1)!
  await until('its heartbeat goes on', () => beats.at(-1)! > asleep)
})

test('A member that warms up is not ready, stores nothing, and stops for the first client (slow)', async (t) => {
  await using started = new Started()
  const peers = new PeersDouble()
  const first = await begin({ started, peers, warmUpMs: 100 }, 'warm-1', [])
  await until('The warm-up ends by itself', async () => (await request(first, 'GET', '/readyz')).status === 200)
  const second = await begin({ started, peers, warmUpMs: 600_000 }, 'warm-2', ['warm-1:1'])
  await second.joined
  const counted = t.mock.method(ClientCounters.prototype, 'request').mock
  const hasStatus = (status: number): boolean => counted.calls.some((call) => call.arguments[1] === status)
  await until('Reads and writes get responses', () => hasStatus(404) && hasStatus(400))
  counted.restore()
  assert.match((await request(second, 'GET', '/readyz')).body.toString(), /warming up/)
  assert.doesNotMatch((await request(second, 'GET', '/metrics')).body.toString(), /operation="put".* [1-9]\d*$/m)

  await using store = connect({ endpoints: [`http://127.0.0.1:${first.address.port}`] })
  assert.deepEqual(await Array.fromAsync(store.list()), [])
  assert.equal((await request(second, 'GET', '/v1/kv/default/a')).status, 404)
  assert.equal((await request(second, 'GET', '/readyz')).status, 200)
})
