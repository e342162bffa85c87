/**
 * Runs `cluster` and related commands against a fake server. Checks requests, output and
 * confirmations.
 */
import assert from 'node:assert/strict'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { Readable } from 'node:stream'
import { test } from 'node:test'
import { runCommandLine } from '../../src/cli/program.ts'
import { listen } from '../support/listen.ts'
import { FakeTerminal } from './fake-terminal.ts'

const member = {
  nodeId: '00000000000000aa',
  address: '127.0.0.1:7071',
  zone: '',
  weight: 1,
  state: 'normal',
  isAlive: true,
  isVoter: true,
  partitions: 1024,
}
const other = {
  ...member,
  nodeId: '00000000000000bb',
  name: 'db2',
  address: '127.0.0.1:7072',
  isAlive: false,
  isVoter: false,
}
const joiner = { nodeId: 'cc00000000000000', address: '127.0.0.1:7073', weight: 1, zone: 'b' }
const plan = {
  epoch: 7,
  plan: '1122334455667788',
  changes: [{ type: 'join', ...joiner }],
  isPossible: true,
  isSafe: true,
  risks: [],
  replicasToMove: 1024,
  bytesToMove: 3 * 1024 ** 3,
  etaMs: 65_000,
  nodes: [{ nodeId: joiner.nodeId, before: 0, after: 341, receives: 341, bytes: 1024 ** 3 }],
}
const replicas = [member, other].map(({ nodeId, isAlive }) => ({ nodeId, isAlive }))
const explained = {
  partition: 9,
  read: { level: 'quorum', needed: 2, replicas },
  write: [{ level: 'quorum', needed: 2, replicas }],
  versions: [
    { nodeId: member.nodeId, etag: 'ca361c2e897b4bb4', values: 1, isDurable: true },
    { nodeId: other.nodeId, error: 'TIMEOUT' },
    { nodeId: joiner.nodeId, isDurable: true },
  ],
}
const risks = [{ risk: 'TOO_FEW_NODES', why: '2 of 3 nodes would be left' }]
const pairs = { equal: 4, behind: 1, dirty: 0, unknown: 0 }

type Documents = Readonly<Record<string, unknown>>
const documents: Documents = {
  'GET /v1/cluster': {
    clusterId: '00000000000000cc',
    epoch: 7,
    isAtRest: true,
    movesLeft: 0,
    members: [member, other],
    planned: plan.changes,
  },
  'GET /v1/nodes': { epoch: 7, nodes: [member, other] },
  'GET /v1/ring': {
    epoch: 7,
    partitions: [0, 1, 2].map((partition) => ({
      partition,
      stage: 'stable',
      replicas: partition === 2 ? ['bb'] : ['aa', 'bb'],
    })),
  },
  'GET /v1/explain/default/YS9i': explained,
  'GET /v1/cluster/plan': plan,
  'GET /v1/tasks': {
    epoch: 7,
    silent: [other.nodeId],
    tasks: [
      {
        task: 'moves',
        about: 'cc is joining',
        unit: 'partitions',
        done: 312,
        total: 512,
        left: 200,
        ratePerSecond: 4.2,
        etaMs: 130_000,
        waitsOn: [{ nodeId: 'bb', name: 'db2', why: 'does not respond' }],
      },
      {
        task: 'hints',
        about: 'bb is receiving the writes that it missed',
        unit: 'writes',
        done: 0,
        total: 1200,
        left: 1200,
        waitsOn: [],
      },
    ],
  },
  'GET /v1/transfers': {
    epoch: 7,
    silent: [],
    transfers: [{ nodeId: 'cc', partition: 17, isHandingOver: false, compared: 1, needed: 2, keys: 30 }],
    hints: [{ nodeId: 'aa', target: 'bb', count: 1200 }],
  },
  'POST /v1/repair': { epoch: 7, silent: [], pairs, run: { pairs: 5, done: 0, blocked: 0 }, worst: [] },
  'GET /v1/repair': {
    epoch: 7,
    silent: [],
    pairs,
    run: { pairs: 5, done: 5, blocked: 0 },
    worst: [{ partition: 17, nodeId: 'aa', peer: 'bb', state: 'behind' }],
  },
}

/** A fake server that responds with fixed documents and records POST requests, except previews. */
class Stand implements AsyncDisposable {
  readonly bodies: string[] = []
  readonly #documents: Record<string, unknown>
  readonly #server = createServer((request, response) => {
    let body = ''
    request.on('data', (part: Buffer) => {
      body += part.toString()
    })
    request.on('end', () => {
      const path = request.url!.split('?')[0]!
      const isPreview = body.includes('"mode":"preview"')
      if (request.method === 'POST' && !isPreview) this.bodies.push(`${path} ${body}`)
      response.setHeader('content-type', 'application/json')
      const changed = isPreview ? { isPossible: true, risks: [] } : { epoch: 8 }
      const name = `${request.method} ${path}`
      response.end(JSON.stringify(this.#documents[isPreview ? 'preview' : name] ?? changed))
    })
  })

  constructor(replaced: Documents = {}) {
    this.#documents = { ...documents, ...replaced }
  }

  async run(
    words: readonly string[],
    terminal = new FakeTerminal(),
  ): Promise<{ code: number; terminal: FakeTerminal }> {
    if (!this.#server.listening) await listen(this.#server)
    const endpoint = `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`
    const machinery = { startServer: () => assert.fail('The command must not start a server') }
    const code = await runCommandLine([...words, '--endpoint', endpoint], terminal, machinery)
    return { code, terminal }
  }

  async print(...words: readonly string[]): Promise<string> {
    const { code, terminal } = await this.run(words)
    assert.equal(code, 0, terminal.errorText)
    return terminal.output
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#server.closeAllConnections()
    this.#server.close()
  }
}

test('cluster status, members, ring and explain print the data of the node', async () => {
  await using stand = new Stand()
  const status = await stand.print('cluster', 'status')
  assert.match(
    status,
    /^cluster 00000000000000cc {2}epoch 7 {2}1 of 2 nodes is down {2}nothing to move {2}busy, see tasks {2}1 planned/,
  )
  assert.match(status, /00000000000000aa {2}127\.0\.0\.1:7071 {2}- +1 +normal {2}up {2,}yes {4}1024/)
  assert.match(await stand.print('cluster', 'members'), /^db2 {3}00000000000000bb .* down {2}no/m)
  assert.match(await stand.print('cluster', 'ring'), /\n2 +stable {2}aa bb +0-1\n1 +stable {2}bb +2\n/)
  assert.deepEqual(JSON.parse(await stand.print('cluster', 'status', '-o', 'json')), {
    ...(documents['GET /v1/cluster'] as object),
    isAtRest: false,
  })
  assert.deepEqual(JSON.parse(await stand.print('cluster', 'explain', 'a/b', '-o', 'json')), explained)
  const lines = (await stand.print('cluster', 'explain', 'a/b')).split('\n')
  assert.deepEqual(lines, [
    'partition 9  reads need 2 of 2 replicas  writes need 2 of 2',
    'node              values   etag',
    '00000000000000aa  1        ca361c2e897b4bb4',
    '00000000000000bb  TIMEOUT  -',
    'cc00000000000000  0        -',
    '',
  ])
})

const fullDisk = { nodeId: other.nodeId, name: 'db2', problem: 'diskFull', why: 'has a full disk' }

test('cluster status says that the cluster is at rest only while no node has work or a problem', async () => {
  const statusWith = async (work: object): Promise<string> => {
    await using stand = new Stand({
      'GET /v1/cluster': { epoch: 7, isAtRest: true, movesLeft: 0, members: [member], planned: [] },
      'GET /v1/tasks': { isAtRest: false, tasks: [], problems: [], ...work },
    })
    return await stand.print('cluster', 'status')
  }
  assert.match(await statusWith({ isAtRest: true }), /epoch 7 {2}at rest\nname /)
  assert.match(await statusWith({ problems: [fullDisk] }), /epoch 7 {2}nothing to move\ndb2 has a full disk\nname /)
  assert.match(await statusWith({ tasks: [{}] }), /epoch 7 {2}nothing to move {2}busy, see tasks\nname /)
})

test('repair ends and names the node if that node refuses data (slow)', async () => {
  const stuck = {
    ...(documents['GET /v1/repair'] as object),
    run: { pairs: 5, done: 3, blocked: 0 },
    problems: [fullDisk],
  }
  await using stand = new Stand({ 'GET /v1/repair': stuck, 'POST /v1/repair': stuck })
  const { code, terminal } = await stand.run(['repair'])
  assert.notEqual(code, 0)
  assert.match(terminal.errorText, /2 pairs of replicas were not repaired: db2 has a full disk/)
})

test('cluster commands print what blocks a change and how to unblock it', async () => {
  const blocked = { partitions: 5, nodes: ['bb'], why: '5 of 9 partitions cannot move while bb is down; start it' }
  const status = { ...(documents['GET /v1/cluster'] as object), isAtRest: false, movesLeft: 5, blocked }
  const changes = ['join', 'leave', 'stay', 'replace', 'remove', 'adjust', 'commit', 'clear']
  const changed = Object.fromEntries(changes.map((name) => [`POST /v1/cluster/${name}`, { epoch: 8, blocked }]))
  await using stand = new Stand({ 'GET /v1/cluster': status, ...changed })
  const { nodeId } = member
  for (const words of [
    ['status'],
    ['join'],
    ['leave', nodeId],
    ['stay', nodeId],
    ['replace', nodeId, 'cc'],
    ['remove', nodeId],
    ['adjust', nodeId, '--weight', '2'],
    ['commit'],
    ['clear'],
  ]) {
    assert.match(await stand.print('cluster', ...words), /^waiting: 5 of 9 partitions cannot .* start it$/m)
  }
})

test('cluster accepts members by name, id, id prefix or address, and stages with --staged', async () => {
  await using stand = new Stand()
  const { nodeId } = member
  assert.match(await stand.print('cluster', 'leave', nodeId), /epoch 8/)
  const staged = await stand.print('cluster', 'leave', other.address, '--staged')
  assert.ok(staged.startsWith(`${other.address} leaves, `), staged)
  await stand.print('cluster', 'remove', nodeId, '--force')
  await stand.print('cluster', 'replace', nodeId, 'cc')
  await stand.print('cluster', 'stay', 'db2')
  await stand.print('cluster', 'adjust', nodeId, '--weight', '1.5', '--zone', 'b')
  await stand.print('cluster', 'add')
  await stand.print('cluster', 'add', 'cc')
  await stand.print('cluster', 'clear')
  assert.deepEqual(stand.bodies, [
    `/v1/cluster/leave {"nodeId":"${nodeId}","mode":"now"}`,
    `/v1/cluster/leave {"nodeId":"${other.nodeId}","mode":"stage"}`,
    `/v1/cluster/remove {"nodeId":"${nodeId}","force":true,"mode":"now"}`,
    `/v1/cluster/replace {"nodeId":"${nodeId}","by":"${joiner.nodeId}","mode":"now"}`,
    `/v1/cluster/stay {"nodeId":"${other.nodeId}","mode":"now"}`,
    `/v1/cluster/adjust {"nodeId":"${nodeId}","weight":1.5,"zone":"b","mode":"now"}`,
    '/v1/cluster/join {"mode":"now"}',
    `/v1/cluster/join {"nodeId":"${joiner.nodeId}","mode":"now"}`,
    '/v1/cluster/clear {}',
  ])
  for (const [word, reason] of [
    ['00', /More than one node matches "00"/],
    ['ff', /no node "ff"/],
    ['db4', /no node "db4".* waits to join has no name yet: give its id, which "sunwise cluster plan" shows/],
  ] as const) {
    const { code, terminal } = await stand.run(['cluster', 'replace', nodeId, word])
    assert.equal(code, 4)
    assert.match(terminal.errorText, reason)
  }
  const ambiguous = new FakeTerminal()
  const two = ['cluster', 'add', '--endpoint', 'http://127.0.0.1:1,http://127.0.0.1:2']
  assert.equal(
    await runCommandLine(two, ambiguous, { startServer: () => assert.fail('The command must not start a server') }),
    2,
  )
  assert.match(ambiguous.errorText, /which node should join/)
  const { code, terminal } = await stand.run(['cluster', 'remove', nodeId, '--forse'])
  assert.equal(code, 2)
  assert.match(terminal.errorText, /Did you mean --force\?/)
})

test('cluster plan prints moves and duration, and commit applies the plan that was shown', async () => {
  await using stand = new Stand()
  const text = await stand.print('cluster', 'plan')
  assert.match(text, /^cc00000000000000 joins \(127\.0\.0\.1:7073, weight 1 in zone b\)\n/)
  assert.match(text, /1,024 partition replicas move, about 3\.0 GiB in about 1m05s\nno risks found\n$/)
  assert.deepEqual(JSON.parse(await stand.print('cluster', 'plan', '-o', 'json')), plan)
  await stand.print('cluster', 'commit')
  assert.deepEqual(stand.bodies, ['/v1/cluster/commit {"plan":"1122334455667788"}'])
})

test('cluster requires --yes or a typed yes before it makes a risky change', async () => {
  await using stand = new Stand({ preview: { isPossible: true, risks }, 'GET /v1/cluster/plan': { ...plan, risks } })
  const leave = ['cluster', 'leave', member.nodeId]
  for (const words of [leave, ['cluster', 'commit'], ['cluster', 'remove', member.nodeId, '--force']]) {
    const { code, terminal } = await stand.run(words)
    assert.equal(code, 2)
    assert.match(terminal.errorText, /risk: 2 of 3 nodes would be left\n.*pass --yes/)
  }
  const { terminal: reported } = await stand.run([...leave, '-o', 'json'])
  assert.deepEqual(JSON.parse(reported.errorText).risks, risks)
  const typing = (line: string): FakeTerminal => {
    const terminal = new FakeTerminal({ isTTY: true })
    terminal.stdin = Object.assign(Readable.from([line]), { isTTY: true })
    return terminal
  }
  assert.equal((await stand.run(leave, typing('no\n'))).code, 2)
  assert.deepEqual(stand.bodies, [])
  assert.equal((await stand.run(leave, typing('yes\n'))).code, 0)
  assert.equal((await stand.run([...leave, '--yes'])).code, 0)
  assert.equal(stand.bodies.length, 2)
})

test('tasks, transfers and repair print progress and what the nodes wait for', async () => {
  await using stand = new Stand()
  assert.equal(
    await stand.print('tasks'),
    'cc is joining: 60%, 312 of 512 partitions, 4.2 per second, about 2m10s left\n' +
      '  waiting for db2, which does not respond\n' +
      'bb is receiving the writes that it missed: 0%, 0 of 1,200 writes\n' +
      'these nodes did not respond: 00000000000000bb\n',
  )
  const transfers = await stand.print('transfers')
  assert.match(transfers, /^17 +cc +receives +1\/2 +30$/m)
  assert.match(transfers, /^aa keeps 1,200 writes for bb$/m)
  const repair = await stand.print('repair')
  assert.match(repair, /^pairs of replicas: 4 equal, 1 behind/)
  assert.match(repair, /^17 +aa +bb +behind$/m)
  assert.match(await stand.print('repair', '--no-wait'), /^pairs of replicas/)
  assert.deepEqual(stand.bodies, ['/v1/repair ', '/v1/repair '])
})

test('repair exits with an error when some replicas could not be compared', async () => {
  const blocked = { ...(documents['GET /v1/repair'] as object), silent: ['bb'], run: { pairs: 5, done: 3, blocked: 2 } }
  await using stand = new Stand({ 'GET /v1/repair': blocked })
  const { code, terminal } = await stand.run(['repair'])
  assert.equal(code, 5)
  assert.match(terminal.errorText, /did not respond: bb\n.*2 pairs of replicas were not compared/)
})
