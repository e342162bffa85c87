/** Runs `cluster` and related commands against a fake server. Checks requests, output and confirmations. */
import assert from 'node:assert/strict'
import { Readable } from 'node:stream'
import { test } from 'node:test'
import { runCommandLine } from '../../../src/cli/program.ts'
import { FakeTerminal } from '../fake-terminal.ts'
import { type Documents, FakeServer } from './fake-server.ts'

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
const joiner = { nodeId: 'cc00000000000000', name: 'db3', address: '127.0.0.1:7073', weight: 1, zone: 'b' }
const plan = {
  epoch: 7,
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
  read: [{ level: 'quorum', needed: 2, replicas }],
  write: [{ level: 'quorum', needed: 2, replicas }],
  versions: [
    { nodeId: member.nodeId, etag: 'ca361c2e897b4bb4', values: 1, isDurable: true },
    { nodeId: other.nodeId, error: 'TIMEOUT' },
    { nodeId: joiner.nodeId, isDurable: true },
  ],
}
const risks = [{ risk: 'TOO_FEW_NODES', why: '2 of 3 nodes would be left' }]

const documents: Documents = {
  'GET /v1/cluster': {
    clusterId: '00000000000000cc',
    epoch: 7,
    isAtRest: true,
    movesLeft: 0,
    members: [member, other],
    waiting: [joiner],
    unreplaced: [],
    evicted: [],
    healAfterMs: 600_000,
    replicationFactor: 3,
  },
  'GET /v1/ring': {
    epoch: 7,
    partitions: [0, 1, 2].map((partition) => ({
      partition,
      stage: 'stable',
      replicas: partition === 2 ? [other.nodeId] : [member.nodeId, other.nodeId],
      planned: partition === 2 ? [joiner.nodeId] : undefined,
    })),
  },
  'GET /v1/explain/default/YS9i': explained,
}

const serving = (replaced: Documents = {}): FakeServer => new FakeServer({ ...documents, ...replaced })

test('cluster members, ring and explain print the data of the node, with names', async () => {
  await using stand = serving()
  const members = await stand.print('cluster', 'members')
  assert.match(members, /^- +00000000000000aa {2}127\.0\.0\.1:7071 {2}- +1 +normal {3}up {2,}yes {4}1024/m)
  assert.match(members, /^db3 .* waiting +- +no +0/m)
  assert.match(members, /^db2 {3}00000000000000bb .* down {2}no/m)
  assert.match(await stand.print('cluster', 'ring'), /\n2 +00000000000000aa db2 +- +0-1\n1 +db2 +db3 +2\n/)
  assert.deepEqual(JSON.parse(await stand.print('cluster', 'explain', 'a/b', '-o', 'json')), explained)
  const lines = (await stand.print('cluster', 'explain', 'a/b')).split('\n')
  assert.deepEqual(lines, [
    'partition 9  reads need 2 of 2 replicas  writes need 2 of 2',
    'node              values   etag',
    '00000000000000aa  1        ca361c2e897b4bb4',
    'db2               TIMEOUT  -',
    'db3               0        -',
    '',
  ])
})

test('cluster explain says which requests may degrade', async () => {
  const read = explained.read.map((group) => ({ ...group, mayDegrade: true }))
  await using stand = serving({ 'GET /v1/explain/default/YS9i': { ...explained, read } })
  const text = await stand.print('cluster', 'explain', 'a/b')
  assert.match(text, /reads need 2 of 2 replicas \(fewer if degraded\) {2}writes need 2 of 2\n/)
})

test('cluster commands print what blocks a change and how to unblock it', async () => {
  const blocked = { partitions: 5, nodes: ['bb'], why: '5 of 9 partitions cannot move while bb is down; start it' }
  const changes = ['join', 'leave', 'stay', 'replace', 'remove', 'adjust', 'replicas']
  const changed = Object.fromEntries(changes.map((name) => [`POST /v1/cluster/${name}`, { epoch: 8, blocked }]))
  await using stand = serving(changed)
  const { nodeId } = member
  for (const words of [
    ['add'],
    ['leave', nodeId],
    ['stay', nodeId],
    ['replace', nodeId, 'cc'],
    ['remove', nodeId],
    ['adjust', nodeId, '--weight', '2'],
    ['replicas', '5'],
  ]) {
    assert.match(await stand.print('cluster', ...words), /^waiting: 5 of 9 partitions cannot .* start it$/m)
  }
})

test('cluster accepts members by name, id, id prefix or address, also several at once', async () => {
  await using stand = serving()
  const { nodeId } = member
  assert.match(await stand.print('cluster', 'leave', nodeId), /epoch 8/)
  const both = await stand.print('cluster', 'leave', other.address, nodeId)
  assert.ok(both.startsWith(`db2, ${nodeId} leave, `), both)
  await stand.print('cluster', 'remove', nodeId, '--force')
  await stand.print('cluster', 'replace', nodeId, 'cc')
  await stand.print('cluster', 'stay', 'db2')
  await stand.print('cluster', 'adjust', nodeId, '--weight', '1.5', '--zone', 'b')
  await stand.print('cluster', 'adjust', nodeId, '--without-zone')
  await stand.print('cluster', 'add')
  await stand.print('cluster', 'add', 'db3')
  await stand.print('cluster', 'replicas', '5')
  assert.equal(await stand.print('cluster', 'replicas'), '3\n')
  assert.deepEqual(stand.bodies, [
    `/v1/cluster/leave {"nodeIds":["${nodeId}"],"mode":"now"}`,
    `/v1/cluster/leave {"nodeIds":["${other.nodeId}","${nodeId}"],"mode":"now"}`,
    `/v1/cluster/remove {"nodeIds":["${nodeId}"],"force":true,"mode":"now"}`,
    `/v1/cluster/replace {"nodeId":"${nodeId}","by":"${joiner.nodeId}","mode":"now"}`,
    `/v1/cluster/stay {"nodeId":"${other.nodeId}","mode":"now"}`,
    `/v1/cluster/adjust {"nodeId":"${nodeId}","weight":1.5,"zone":"b","mode":"now"}`,
    `/v1/cluster/adjust {"nodeId":"${nodeId}","zone":"","mode":"now"}`,
    '/v1/cluster/join {"mode":"now"}',
    `/v1/cluster/join {"nodeIds":["${joiner.nodeId}"],"mode":"now"}`,
    '/v1/cluster/replicas {"replicationFactor":5,"mode":"now"}',
  ])
  for (const [word, reason] of [
    ['00', /More than one node matches "00"/],
    ['ff', /no node "ff"/],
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

test('cluster heal-after shows and sets the time, and refuses one that is out of range', async () => {
  await using stand = serving()
  assert.equal(await stand.print('cluster', 'heal-after'), '10m\n')
  assert.equal(await stand.print('cluster', 'heal-after', '-o', 'json'), '{"healAfterMs":600000}\n')
  assert.match(await stand.print('cluster', 'heal-after', '1.5h'), /evicted after it has been down for 90m/)
  assert.match(await stand.print('cluster', 'heal-after', 'off'), /^healing is off/)
  for (const wrong of ['0s', '9s', '31d', '10', 'never']) {
    const { code, terminal } = await stand.run(['cluster', 'heal-after', wrong])
    assert.equal(code, 2, wrong)
    assert.match(terminal.errorText, /give off, or a duration with a unit from 10s to 30d/)
  }
  assert.deepEqual(stand.bodies, [
    '/v1/cluster/heal-after {"healAfterMs":5400000}',
    '/v1/cluster/heal-after {"healAfterMs":0}',
  ])
})

test('cluster remove refuses a name that a member has taken from an evicted node', async () => {
  const evicted = [{ ...joiner, name: other.name }]
  await using stand = serving({ 'GET /v1/cluster': { members: [member, other], waiting: [], unreplaced: [], evicted } })
  const { terminal } = await stand.run(['cluster', 'remove', 'db2'])
  assert.match(terminal.errorText, /More than one node matches "db2".*\(normal\).*\(evicted\)/)
  assert.deepEqual(stand.bodies, [])
})

test('cluster members shows a forgotten node that was not replaced, and cluster remove takes its name', async () => {
  const unreplaced = [{ nodeId: joiner.nodeId, name: 'db3', site: 'default' }]
  const cluster = { members: [member], waiting: [], evicted: [], unreplaced, healAfterMs: 0 }
  await using stand = serving({ 'GET /v1/cluster': cluster })
  assert.match(await stand.print('cluster', 'members'), /^db3 +\w+ [- ]+(default[- ]+)?forgotten /m)
  await stand.print('cluster', 'remove', 'db3')
  assert.deepEqual(stand.bodies, [`/v1/cluster/remove {"nodeIds":["${joiner.nodeId}"],"force":false,"mode":"now"}`])
})

test('cluster members says why moves wait', async () => {
  const blocked = { partitions: 3, nodes: [member.nodeId], why: 'no space' }
  await using stand = serving({
    'GET /v1/cluster': { members: [member], waiting: [], unreplaced: [], evicted: [], healAfterMs: 1000, blocked },
  })
  assert.match(await stand.print('cluster', 'members'), /\nwaiting: no space\n$/)
})

test('cluster members shows evictions, and cluster remove takes the name of an evicted node', async () => {
  const members = [member, { ...other, state: 'leaving', evictedAtMs: 1 }]
  const evicted = [{ ...joiner, rejoinsUntilMs: Date.parse('2030-05-07T12:00:00Z') }]
  await using stand = serving({
    'GET /v1/cluster': { members, waiting: [], unreplaced: [], evicted, healAfterMs: 3_600_000 },
  })
  const text = await stand.print('cluster', 'members')
  assert.match(text, /^db2 .* evicting +down .*\ndb3 .* evicted +- +no +0\n/m)
  assert.match(text, /\nheal-after 1h\ndb3 was evicted, and may return until 2030-05-07T12:00:00Z\n$/)
  await stand.print('cluster', 'remove', 'db3')
  assert.deepEqual(stand.bodies, [`/v1/cluster/remove {"nodeIds":["${joiner.nodeId}"],"force":false,"mode":"now"}`])
})

test('cluster add --dry-run prints moves and duration, and changes nothing', async () => {
  await using stand = serving({ preview: plan })
  const text = await stand.print('cluster', 'add', 'db3', '--dry-run')
  assert.match(text, /^db3 +0 +341 +341 /m)
  assert.match(text, /1,024 partition replicas move, about 3\.0 GiB in about 1m05s\nno risks found\n$/)
  assert.deepEqual(JSON.parse(await stand.print('cluster', 'add', 'db3', '--dry-run', '-o', 'json')), plan)
  assert.deepEqual(stand.bodies, [])
})

test('cluster home --dry-run does not count replicas that stay on their nodes', async () => {
  await using stand = serving({ preview: { ...plan, replicasToMove: 0, bytesToMove: 0, etaMs: 0 } })
  const text = await stand.print('cluster', 'home', 'west', '--dry-run')
  assert.match(text, /\nno node receives a new replica\nno risks found\n$/)
})

test('cluster requires --yes or a typed yes before it makes a risky change', async () => {
  await using stand = serving({ preview: { isPossible: true, risks } })
  const leave = ['cluster', 'leave', member.nodeId]
  for (const words of [leave, ['cluster', 'replicas', '2'], ['cluster', 'remove', member.nodeId, '--force']]) {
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

test('cluster adds and removes a site, and shows and moves the home', async () => {
  const members = [
    { ...member, site: 'east' },
    { ...other, site: 'west' },
  ]
  await using stand = serving({
    'GET /v1/cluster': { members, waiting: [], unreplaced: [], evicted: [], healAfterMs: 0, home: 'east', spans: true },
  })
  assert.match(await stand.print('cluster', 'members'), /address +site +zone.*\n.* east .*\ndb2 .* west /)
  assert.equal(await stand.print('cluster', 'home'), 'east (spanning all sites)\n')
  await stand.print('cluster', 'add', '--site', 'north')
  await stand.print('cluster', 'home', 'west', '--span')
  await stand.print('cluster', 'remove', '--site', 'west')
  for (const words of [['remove'], ['remove', 'db2', '--site', 'west'], ['home', '--span']])
    assert.equal((await stand.run(['cluster', ...words])).code, 2, words.join(' '))
  const inSite = new FakeTerminal()
  inSite.environment['SUNWISE_SITE'] = 'east'
  assert.equal((await stand.run(['cluster', 'remove', '--force'], inSite)).code, 2, 'Only the flag names a site')
  assert.deepEqual(stand.bodies, [
    '/v1/cluster/add-site {"site":"north","mode":"now"}',
    '/v1/cluster/home {"site":"west","spans":true,"mode":"now"}',
    '/v1/cluster/remove-site {"site":"west","force":false,"mode":"now"}',
  ])
})

test('cluster removes a lost site only after the move of the home that saves strong buckets (slow)', async () => {
  const preview = { isPossible: true, risks, afterHomeMove: { home: 'east', risks: [{ why: 'Unsent writes' }] } }
  const spanning = { epoch: 7, home: 'west', spans: true, isHomeMoving: false }
  const moving = { epoch: 8, home: 'east', spans: false, isHomeMoving: true }
  const blocked = { ...moving, blocked: { why: 'db3 is down' } }
  const [home, removal] = ['/v1/cluster/home', '/v1/cluster/remove-site']
  for (const [states, code, paths] of [
    [[spanning, moving, { ...moving, isHomeMoving: false }], 0, [home, removal]],
    [[moving, { ...moving, isHomeMoving: false }], 0, [removal]],
    [[spanning, spanning, moving, blocked], 4, [home]],
  ] as const) {
    await using stand = serving({ preview, 'GET /v1/cluster': [...states] })
    const ran = await stand.run(['cluster', 'remove', '--site', 'west', '--force', '--yes'])
    assert.deepEqual([ran.code, stand.bodies.map((body) => body.split(' ')[0])], [code, paths])
    assert.match(ran.terminal.errorText, /^risk: Unsent writes\nmoving the home of strong buckets to east first\n/)
  }
})
