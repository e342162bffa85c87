/**
 * Cluster operation with real members, each with its own threads and directory. The tests query
 * them over HTTP and change the cluster with CLI commands.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ExitCode } from '../../src/cli/failure.ts'
import { runCommandLine } from '../../src/cli/program.ts'
import type { Task } from '../../src/cluster/status.ts'
import { type ClusterOptions, type RunningServer, startServer } from '../../src/node/server.ts'
import { FakeTerminal } from '../cli/fake-terminal.ts'
import { pathOf, requestAt } from '../process/server-process.ts'
import { testLog } from '../support/event-log.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { until } from '../support/wait.ts'
import { PeersDouble } from './peers-double.ts'

const MiB = 1024 * 1024
const root = temporaryDirectory()

type Document = Readonly<Record<string, unknown>>

/** Members by name, on one test double of the network. Disposal stops them all. */
class Operated implements AsyncDisposable {
  readonly peers = new PeersDouble()
  readonly log: string[] = []
  readonly #servers = new Map<string, RunningServer>()

  async start(name: string, seeds: readonly string[], options: Partial<ClusterOptions> = {}): Promise<RunningServer> {
    const server = await startServer({
      directory: `${root}/${name}`,
      http: { host: '127.0.0.1', port: 0 },
      shards: 1,
      memoryBytes: 96 * MiB,
      durability: 'os',
      syncIntervalMs: 100,
      valueBytesMax: MiB,
      insecure: false,
      cluster: {
        openPeers: this.peers.at(`${name}:1`),
        join: seeds,
        zone: '',
        tuning: {
          exchangePauseMs: 5,
          stabilityPauseMs: { busy: 10, idle: 320 },
          membership: { probeIntervalMs: 100, probeTimeoutMs: 50, smallClusterSuspicionMs: 500 },
        },
        ...options,
      },
      logger: testLog((line) => this.log.push(`${name}: ${line}`)),
      onFatal: (error) => this.log.push(`fatal: ${error.message}`),
    })
    this.#servers.set(name, server)
    return server
  }

  async stop(name: string): Promise<void> {
    const server = this.#servers.get(name)
    this.#servers.delete(name)
    await server?.close()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const name of [...this.#servers.keys()]) await this.stop(name)
  }
}

const get = async (server: RunningServer, path: string): Promise<Document> => {
  const response = await requestAt(server.address.port, false, 'GET', path)
  assert.equal(response.status, 200, `${path}: ${response.body}`)
  return JSON.parse(response.body.toString())
}

/** Runs a command against a node. */
async function run(server: RunningServer, line: string): Promise<{ readonly code: ExitCode; terminal: FakeTerminal }> {
  const terminal = new FakeTerminal()
  const words = [...line.split(' '), '--endpoint', `http://127.0.0.1:${server.address.port}`, '--timeout', '60s']
  const code = await runCommandLine(words, terminal, {
    startServer: () => assert.fail('The command must not start a server'),
  })
  return { code, terminal }
}

/** Runs a command and returns its output, or its error text if `expected` is not 0. */
async function sunwise(server: RunningServer, line: string, expected: ExitCode = 0): Promise<string> {
  const { code, terminal } = await run(server, line)
  assert.equal(code, expected, `${line}: ${terminal.errorText}`)
  return expected === 0 ? terminal.output : terminal.errorText
}

const isReady = async (server: RunningServer): Promise<boolean> =>
  (await requestAt(server.address.port, false, 'GET', '/readyz')).status === 200
const atRest = (server: RunningServer, members: number): Promise<void> =>
  until(`${members} members are at rest`, async () => {
    const cluster = await get(server, '/v1/cluster')
    return cluster['isAtRest'] === true && (cluster['members'] as readonly unknown[]).length === members
  })
/** Waits until a newly started node knows that all members respond. */
const seesAll = (server: RunningServer): Promise<void> =>
  until('it sees all members', async () => !/ down /.test(await sunwise(server, 'cluster members')))

test('A node joins after a preview, is removed by force, and rejoins only on command (nightly)', async () => {
  await using cluster = new Operated()
  const a = await cluster.start('a', [])
  await a.joined
  for (let index = 0; index < 40; index++) {
    const response = await requestAt(a.address.port, false, 'PUT', pathOf(`key ${index}`), `value ${index}`)
    assert.equal(response.status, 204)
  }
  const b = await cluster.start('b', ['a:1'], { isManualJoin: true, weight: 0.5 })
  await until('b waits', () => cluster.log.some((line) => line.startsWith('b: waiting for approval to join')))
  assert.equal(await isReady(b), false)
  await seesAll(b)
  const plan = JSON.parse(await sunwise(b, 'cluster add b:1 --dry-run -o json')) as Document
  const [join] = plan['changes'] as readonly Document[]
  assert.deepEqual(join, { type: 'join', nodeId: b.nodeId, address: 'b:1', weight: 0.5, site: 'default', zone: '' })
  assert.deepEqual([plan['replicasToMove'], plan['isSafe'], plan['risks']], [1024, true, []])
  assert.ok((plan['bytesToMove'] as number) > 0 && (plan['etaMs'] as number) > 0)
  assert.match(
    await sunwise(a, 'status --wait 1m'),
    /^All is well: the node is up\. .* waits? to be added/,
    'Nothing moves',
  )
  await sunwise(a, 'cluster add b:1')
  await b.joined
  assert.equal(b.memberStatus, 'member')
  await atRest(a, 2)
  assert.equal(await isReady(b), true)

  assert.match(
    await sunwise(a, 'cluster leave b:1', 2),
    /risk: Only 1 of 2 nodes would be left.*\nnote: .*only 1 copy.*\n.*pass --yes/,
  )
  await sunwise(a, `cluster leave ${b.nodeId} --dry-run`)
  assert.equal((await get(a, '/v1/cluster'))['isAtRest'], true, 'Nothing was changed')
  await cluster.stop('b')
  await until('it is missed', async () => / down /.test(await sunwise(a, 'cluster members')))
  assert.match(await sunwise(a, 'cluster remove b:1', 4), /use force/)
  assert.match(
    await sunwise(a, 'cluster remove b:1 --force', 2),
    /risk: 1024 of 1024 partitions have too few other replicas.*\n.*"strong"/,
  )
  await sunwise(a, 'cluster remove b:1 --force --yes')
  await atRest(a, 1)
  assert.match(await sunwise(a, 'cluster ring'), new RegExp(`^1024 +${a.nodeId} +- +0-1023$`, 'm'))

  const again = await cluster.start('b', ['a:1'])
  await again.joined
  assert.equal(again.memberStatus, 'removed')
  assert.ok(cluster.log.some((line) => line.startsWith('b: this node is no longer a member of its cluster')))
  assert.equal(await isReady(again), false)
  // The node holds no replicas and forwards requests.
  assert.equal((await requestAt(again.address.port, false, 'GET', pathOf('key 7'))).body.toString(), 'value 7')
  await seesAll(again)
  await sunwise(again, 'cluster add')
  await until('b is a member again', () => again.memberStatus === 'member')
  await sunwise(a, 'cluster leave b:1')
  await until('b knows that it has left', () => again.memberStatus === 'removed')
  await atRest(a, 1)
  assert.equal((await requestAt(a.address.port, false, 'GET', pathOf('key 9'))).body.toString(), 'value 9')
})

test('Three nodes report tasks, repair on demand, change weights and zones, and expose metrics (nightly)', async () => {
  await using cluster = new Operated()
  const a = await cluster.start('ra', [], { zone: 'one' })
  await a.joined
  for (let index = 0; index < 30; index++) await requestAt(a.address.port, false, 'PUT', pathOf(`w ${index}`), 'x')
  const b = await cluster.start('rb', ['ra:1'], { zone: 'two' })
  const c = await cluster.start('rc', ['ra:1'], { zone: 'two' })
  await Promise.all([b.joined, c.joined])
  const tasksOf = async (server: RunningServer): Promise<readonly Task[]> =>
    (await get(server, '/v1/status'))['tasks'] as readonly Task[]
  const moves = (await tasksOf(b)).find(({ kind }) => kind === 'moves')
  assert.ok(moves !== undefined && moves.done < moves.total, 'Data moves')
  assert.equal(moves.unit, 'partitions')
  assert.match(await sunwise(c, 'status --wait 2m'), /^All is well: all 3 nodes are up\.\n/)

  // A slow node may be taken for down. Then the command says so, and is retried.
  await until('all replicas are compared', async () => (await run(b, 'repair')).code === 0)

  const placementOf = async (nodeId: string): Promise<readonly unknown[]> => {
    const { members } = (await get(a, '/v1/cluster')) as { members: readonly Document[] }
    const { zone, weight, state } = members.find((node) => node['nodeId'] === nodeId)!
    return [zone, weight, state]
  }
  await sunwise(a, 'cluster adjust rb:1 --weight 2 --zone three --dry-run')
  assert.deepEqual(await placementOf(b.nodeId), ['two', 1, 'normal'])
  await sunwise(b, 'cluster adjust rb:1 --weight 2 --zone three --yes')
  await until('that is known', async () => (await placementOf(b.nodeId))[1] === 2)
  const d = await cluster.start('rd', ['ra:1'], { isManualJoin: true, zone: 'two' })
  await until('d waits', async () => ((await get(a, '/v1/cluster'))['waiting'] as readonly unknown[]).length === 1)
  assert.match(await sunwise(a, 'cluster replace rb:1 ra:1 --yes', 4), /Node \w+ is not waiting to join/)
  await sunwise(a, 'cluster replace rb:1 rd:1 --yes')
  await sunwise(a, 'cluster stay rb:1 --yes')
  await until('d is not taken', () => d.memberStatus === 'removed')
  await cluster.stop('rd')
  await atRest(a, 3)
  assert.deepEqual(await placementOf(b.nodeId), ['three', 2, 'normal'])

  // Changed flags at a restart move nothing by themselves. The log names the command that does.
  await cluster.stop('rb')
  const later = await cluster.start('rb', ['ra:1'], { zone: 'four' })
  await later.joined
  assert.ok(cluster.log.some((line) => line.includes(`sunwise cluster adjust ${b.nodeId} --zone four`)))
  assert.deepEqual(await placementOf(b.nodeId), ['three', 2, 'normal'])

  // Cut node rc off. Writes for it wait, and the tasks report that.
  cluster.peers.cut.add('rc:1')
  let missed = 0
  await until('it is missed', async () => {
    await requestAt(a.address.port, false, 'PUT', pathOf(`missed ${missed++}`), 'x')
    const hints = (await tasksOf(later)).find(({ kind }) => kind === 'hints')
    return hints?.waitsOn.includes(`${c.nodeId} is down`) === true
  })
  const { code, terminal } = await run(a, 'status')
  assert.equal(code, 7)
  assert.match(terminal.output, new RegExp(`keep writes that ${c.nodeId} missed.*\n  no progress: ${c.nodeId} is down`))
  assert.match(await sunwise(a, 'repair', 5), new RegExp(`Cannot compare all replicas: .*${c.nodeId} is down`))
  const metrics = async (): Promise<string> =>
    (await requestAt(a.address.port, false, 'GET', '/metrics')).body.toString()
  await until('metrics show it', async () =>
    /^sunwise_cluster_members\{state="(dead|suspect)"\} [12]$/m.test(await metrics()),
  )
  const text = await metrics()
  assert.match(text, /^sunwise_hints \d+$/m)
  assert.match(text, /^sunwise_exchanges_total [1-9]/m)
  assert.match(text, /^sunwise_cluster_moves_left 0$/m)
  assert.match(text, /^sunwise_peer_queue_bytes \d+$/m)
  const families = [...text.matchAll(/^# TYPE (\S+) /gm)].map((match) => match[1])
  assert.equal(new Set(families).size, families.length, 'Each metric family appears once')
  cluster.peers.cut.clear()
  await until('it has what it missed', async () => (await tasksOf(a)).length === 0)
})
