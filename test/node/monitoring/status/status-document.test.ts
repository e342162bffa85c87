/** Tests what the status says, for reports that are given. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { NodeReport, RepairBacklog } from '../../../../src/cluster/reports.ts'
import type { ClusterStatus, NodeHealing } from '../../../../src/cluster/status.ts'
import {
  type ClusterView,
  type NodeView,
  statusDocument,
} from '../../../../src/node/monitoring/status/status-document.ts'
import { builtInLevels, partitionsOn, reportWith } from '../../../support/node-report.ts'

const nowMs = Date.parse('2030-05-06T12:00:00Z')
const sinceMs = nowMs - 90_000

type Case = Partial<NodeReport> & Partial<Pick<NodeView, 'state'>>

/** Returns the status of db1 to db3. Their ids are `id of db1` and so on. `db3` receives moves. */
function statusOf(
  cases: Readonly<Record<string, Case | 'down'>> = {},
  view: Partial<ClusterView> = {},
  siteOf = (_name: string) => 'east',
): ClusterStatus {
  const names = ['db1', 'db3', 'db2']
  const nodes = names.map((name): NodeView => {
    const given = cases[name] ?? {}
    const node = {
      name,
      nodeId: `id of ${name}`,
      state: 'normal',
      site: siteOf(name),
      zone: '',
      partitions: 1024,
    } as const
    if (given === 'down') return { ...node, report: undefined, lastReport: reportWith({ url: `http://${name}:7070` }) }
    return { ...node, state: given.state ?? 'normal', report: reportWith(given) }
  })
  const findings = names.flatMap((node) => (cases[node] === 'down' ? ({ kind: 'down', node, sinceMs } as const) : []))
  const receivers = new Set(['id of db3'])
  const data = {
    partitions: partitionsOn(nodes.map(({ nodeId }) => nodeId)),
    buckets: builtInLevels,
    replicationFactor: 3,
    home: 'east',
    clusterVersion: 1,
  }
  return statusDocument({ ...data, node: 'db1', epoch: 1, nodes, findings, receivers, ...view }, nowMs)
}

const having = (kind: string, detail = ''): Case => ({ findings: [{ kind, detail, tag: undefined, sinceMs }] })

function working(fields: Partial<RepairBacklog> = {}): Case {
  const counts = { total: 100, left: 60, blocked: 0, waitsFor: [] }
  return {
    backlogs: [{ kind: 'moves', target: undefined, ...counts, sinceMs, progressMs: nowMs, etaMs: 9000, ...fields }],
  }
}

test('The status is ok only if all nodes respond in the same epoch, without a task or a problem', () => {
  const { health, summary } = statusOf()
  assert.deepEqual([health, summary], ['ok', 'All is well: all 3 nodes are up.'])
  for (const db2 of [{ epoch: 2 }, { isStarting: true }, { state: 'leaving' as const }, working()])
    assert.equal(statusOf({ db2 }).health, 'busy', JSON.stringify(db2))
})

test('A node that is down is named with the time and a remedy, and keeps its last facts', () => {
  const { health, summary, nodes } = statusOf({ db2: 'down' })
  assert.equal(health, 'warning')
  assert.match(
    summary,
    /^Since 11:58:30 UTC, db2 is down\. 1 of 1 partitions lacks a copy, but all keys have enough replicas .*\. If this lasts, check the process and the network\.$/,
  )
  assert.match(
    statusOf({ db2: 'down', db3: 'down' }).summary,
    /db2 and db3 are down.* check the process and the network\.$/,
  )
  const { liveness, url, problems, sinceMs: downMs } = nodes[1]!
  assert.deepEqual([liveness, url, problems, downMs], ['down', 'http://db2:7070', ['down'], sinceMs])
  const findings = [{ kind: 'down', node: 'db2', sinceMs: nowMs - 86_400_000 }] as const
  assert.match(statusOf({ db2: 'down' }, { findings }).summary, /^Since 2030-05-05 12:00:00 UTC/)
})

test('The summary names all nodes with the worst problem, and counts the other problems', () => {
  const { health, summary, problems } = statusOf({ db1: 'down', db2: having('diskFull'), db3: having('diskFull') })
  assert.equal(health, 'critical')
  assert.match(summary, /^Since 11:58:30 UTC, the disk is full on db2 and db3\. .* Free some .* Also, db1 is down\.$/)
  assert.deepEqual(
    problems.map(({ kind, node }) => `${kind} ${node}`),
    ['diskFull db2', 'diskFull db3', 'down db1'],
  )
  const mixed = statusOf({
    db1: having('damage'),
    db2: having('clock', '9.0 s behind'),
    db3: having('clock', '3.0 s behind'),
  })
  assert.match(
    mixed.summary,
    /tables are damaged on db1\. .* Also, the clock of db2 is 9\.0 s behind the others \(and 1 more\)/,
  )
})

test('A task adds up the parts of all nodes, except moves, which each node counts in full', () => {
  const amountsOf = (part: Case): unknown[] =>
    statusOf({ db1: part, db2: part }).tasks.map(({ done, total, etaMs }) => [done, total, etaMs])
  assert.deepEqual(amountsOf(working()), [[40, 100, 9000]])
  assert.deepEqual(amountsOf(working({ kind: 'repair' })), [[80, 200, 9000]])
  assert.match(statusOf({ db3: { ...working(), state: 'joining' } }).summary, /^All is well: .* db3 is joining\.$/)
  const resync = working({ kind: 'resync', target: 'id of db2' })
  assert.equal(statusOf({ db2: resync }).tasks[0]!.node, 'db2')
  assert.match(statusOf({ db2: resync }).summary, /db2 may lack data and is comparing/)
})

test('A task that makes no progress says why, and has no time left', () => {
  const waitsOf = (cases: Parameters<typeof statusOf>[0], view?: Partial<ClusterView>): readonly string[] => {
    const { tasks, problems } = statusOf(cases, view)
    const { waitsOn, etaMs } = tasks[0]!
    assert.equal(etaMs, undefined)
    assert.equal(problems.at(-1)?.kind === 'stuck', waitsOn.length > 0)
    return waitsOn
  }
  const waitsFor = ['id of db2']
  assert.deepEqual(waitsOf({ db1: working({ blocked: 60, waitsFor }), db2: 'down' }), ['db2 is down'])
  // The rest of the work goes on for a while.
  assert.deepEqual(waitsOf({ db1: working({ blocked: 9, waitsFor }), db2: 'down' }), [])
  const idle = { blocked: 9, waitsFor, progressMs: nowMs - 5000 }
  assert.deepEqual(waitsOf({ db1: working(idle), db2: 'down' }), ['db2 is down'])
  assert.deepEqual(waitsOf({ db1: working({ ...idle, blocked: 0 }), db2: 'down' }), [], 'db2 only missed a report')
  assert.deepEqual(waitsOf({ db1: working(), db3: having('diskFull') }), ['the disk is full on db3'])
  assert.deepEqual(waitsOf({ db1: working(), db3: having('memoryFull') }), ['memory is used up on db3'])
  assert.deepEqual(waitsOf({ db1: working({ waitsFor, progressMs: sinceMs }) }), ['it waits for db2'])
  const findings = [{ kind: 'barred', detail: 'Start db3', sinceMs }] as const
  assert.match(waitsOf({ db1: working(idle) }, { findings })[0]!, /barred voters/)
  assert.equal(statusOf({ db1: working(), db2: having('diskFull') }).tasks[0]!.etaMs, 9000, 'db2 receives nothing')
})

test('Writes that wait for a node that is down are no further problem', () => {
  const hints = working({ kind: 'hints', target: 'id of db2', blocked: 60, waitsFor: ['id of db2'] })
  const { tasks, problems } = statusOf({ db1: hints, db2: 'down' })
  assert.deepEqual([tasks[0]!.waitsOn, problems.length], [['db2 is down'], 1])
})

test('A problem that only a newer version knows is still a warning', () => {
  const { health, summary } = statusOf({ db2: having('overheated') })
  assert.equal(health, 'warning')
  assert.match(summary, /db2 reports the problem "overheated"/)
})

test('A report with absurd times and figures neither breaks the status nor renames its node', () => {
  const findings = [{ kind: 'diskFull', detail: '', tag: undefined, sinceMs: Number.MAX_SAFE_INTEGER }]
  const { summary, nodes } = statusOf({ db2: { findings, figures: { name: 1, liveness: 2, url: 3 } } })
  assert.match(summary, /^Since 12:00:00 UTC, the disk is full on db2/)
  assert.deepEqual([nodes[1]!.name, nodes[1]!.liveness, nodes[1]!.url === (3 as unknown)], ['db2', 'up', false])
})

test('A node that is back and receives the writes that it missed is catching up', () => {
  const { summary } = statusOf({ db1: working({ kind: 'hints', target: 'id of db2' }) })
  assert.equal(summary, 'All is well: all 3 nodes are up and db2 is catching up.')
})

test('A missing quorum never advises a removal, because one missed probe can cause it', () => {
  const findings = [{ kind: 'noQuorum', detail: 'db1 cannot reach db2', sinceMs }] as const
  const { summary } = statusOf({ db2: 'down' }, { findings })
  assert.match(summary, /db1 cannot reach db2\. .* Start the missing nodes/)
  assert.doesNotMatch(summary, /remove|--force/)
})

const impaired = (kind: keyof NodeReport['impaired']): Case => ({ impaired: { ...reportWith().impaired, [kind]: [0] } })

test('The summary says what fails, then every cause, then the cures', () => {
  const full = statusOf({ db2: { ...having('diskFull'), ...impaired('full') }, db3: 'down' })
  assert.match(
    full.summary,
    /^Writes that add data fail for all keys in all buckets\. Since \S+ UTC, the disk is full on db2, and db3 is down\. 1 of 1 partitions lacks a copy\. Free .* check /,
  )
  assert.deepEqual(full.nodes[1]!.condition, { text: 'disk full', severity: 'critical' })
  const resync = statusOf({ db1: impaired('resyncing'), db2: impaired('resyncing'), db3: 'down' })
  assert.match(
    resync.summary,
    /^Reads, writes and deletes fail for all keys .* db3 is down, and db1 and db2 may lack data\./,
  )
  assert.equal(resync.health, 'critical')
  const tooHigh = statusOf({}, { partitions: partitionsOn(['id of db1']), buckets: [{ ...builtInLevels[0], r: 2 }] })
  assert.match(tooHigh.summary, /^Reads fail for all keys in the bucket "default"\. The r or w of a bucket is higher/)
})

test('All is not well while requests fail without a known cause, or while a node starts', () => {
  const db1 = having('requestsFail', 'TIMEOUT')
  assert.equal(statusOf({ db1 }).health, 'warning')
  assert.match(statusOf({ db1 }).summary, /^Some requests to db1 fail with TIMEOUT\. The errors/)
  assert.match(statusOf({ db1, db2: 'down' }).summary, /^Some requests to db1 fail with TIMEOUT\. Since .* db2 is down/)
  const { summary, nodes } = statusOf({ db3: { isStarting: true } })
  assert.equal(summary, '2 of 3 nodes are ready: db3 is starting.')
  assert.deepEqual(
    nodes.map(({ name, condition }) => `${name} ${condition?.text ?? 'up'}`),
    ['db1 up', 'db2 up', 'db3 starting'],
  )
})

test('The progress of moves is that of the serving node, whose ring the console draws', () => {
  assert.equal(statusOf({ db1: working({ left: 30 }), db2: working() }).tasks[0]!.done, 70)
})

test('A key counts once in its bucket, also while a replica is down or incomplete', () => {
  const holding = (keys: number): Case => ({
    usage: [{ bucketId: 1, keys, bytes: 10 * keys, expiring: 4, ttlSumMs: 80 }],
  })
  const size = { name: 'default', keys: 90, bytes: 900, expiringKeys: 4, meanTtlMs: 20 }
  for (const db2 of [holding(90), 'down', { ...holding(7), ...impaired('resyncing') }] as const)
    assert.deepEqual(statusOf({ db1: holding(90), db2, db3: holding(11) }).buckets[0], size)
  const partitions = partitionsOn(['id of db1'], ['id of db2'], ['id of db3'])
  assert.equal(statusOf({ db1: holding(30), db2: holding(30), db3: 'down' }, { partitions }).buckets[0]!.keys, 90)
})

test('Problems of one kind are sorted by the name of their node', () => {
  assert.equal(
    statusOf({ db2: 'down', db3: 'down' })
      .problems.map(({ node }) => node)
      .join(),
    'db2,db3',
  )
})

const twoSites = (name: string): string => (name === 'db3' ? 'west' : 'east')
const behind = (site: string, lagMs: number): Case => ({ lags: [{ site, lagMs }] })

test('The lag of a site is the highest that a node reports, and a problem after a minute', () => {
  const lagging = (lagMs: number): ClusterStatus =>
    statusOf({ db1: behind('west', 80), db2: behind('west', lagMs), db3: behind('east', 0) }, {}, twoSites)
  assert.deepEqual(lagging(900).sites, [
    { name: 'east', isHome: true, nodes: 2, nodesUp: 2, lagMs: 0 },
    { name: 'west', isHome: false, nodes: 1, nodesUp: 1, lagMs: 900 },
  ])
  assert.deepEqual([lagging(900).health, lagging(61_000).health], ['ok', 'warning'])
  assert.match(lagging(61_000).summary, /Since 11:58:59 UTC, the site west is behind/)
})

test('An unreachable site is one problem, which also explains its nodes and its hints', () => {
  const db1 = { ...behind('west', 90_000), ...working({ kind: 'hints', target: 'site:west', blocked: 60 }) }
  const findings = [{ kind: 'siteDown', detail: '--force', site: 'west', sinceMs }] as const
  const { problems, sites, nodes, tasks } = statusOf({ db1, db3: 'down' }, { findings }, twoSites)
  assert.deepEqual(
    problems.map(({ site, message }) => [site, message]),
    [['west', 'the site west is unreachable']],
  )
  assert.match(problems[0]!.advice, /sunwise cluster remove --site west --force$/)
  assert.deepEqual(
    sites.map(({ nodesUp, lagMs }) => [nodesUp, lagMs]),
    [
      [2, undefined],
      [0, 90_000],
    ],
  )
  assert.deepEqual([nodes[2]!.sinceMs, nodes[2]!.problems], [sinceMs, ['siteDown']])
  assert.deepEqual(
    [tasks[0]!.about, tasks[0]!.waitsOn],
    ['other nodes keep writes that the site west missed', ['the site west is unreachable']],
  )
  const healed = statusOf({ db1: working({ kind: 'hints', target: 'site:west' }) }, {}, twoSites)
  assert.match(healed.summary, /the site west is catching up/)
})

test('A key counts once in its bucket, however many sites have it', () => {
  const holding = (keys: number): Case => ({ usage: [{ bucketId: 1, keys, bytes: 0, expiring: 0, ttlSumMs: 0 }] })
  const partitions = partitionsOn(['id of db1', 'id of db3'], ['id of db2', 'id of db3'])
  for (const db3 of [holding(90), 'down'] as const)
    assert.equal(statusOf({ db1: holding(45), db2: holding(45), db3 }, { partitions }, twoSites).buckets[0]!.keys, 90)
})

test('Degraded requests are a warning, and the summary does not say that they fail', () => {
  const { health, summary } = statusOf({ db2: 'down', db3: 'down' }, { buckets: [builtInLevels[0]] })
  assert.equal(health, 'warning')
  assert.match(summary, /^Reads, writes and deletes are degraded for all keys in the bucket "default"\. Since /)
  assert.doesNotMatch(summary, /fail/)
})

test('The summary says nothing about the requests in a site that cannot be reached', () => {
  const findings = [{ kind: 'siteDown', site: 'west', sinceMs }] as const
  const { health, impacts, summary } = statusOf({ db3: 'down' }, { findings }, twoSites)
  assert.deepEqual([health, impacts], ['warning', []])
  assert.match(
    summary,
    /^Since .* a copy, but all keys have enough replicas for reads and writes in the site "east"\. /,
  )
})

/** Returns the status of five nodes, of which these are down. No partition has both db4 and db5. */
function statusWithDown(down: Readonly<Record<string, NodeHealing>>, up: Partial<NodeReport> = {}): ClusterStatus {
  const nodes = ['db1', 'db2', 'db3', 'db4', 'db5'].map((name): NodeView => {
    const healing = down[name]
    const state = healing?.state === 'rebuilding' ? 'leaving' : 'normal'
    const report = reportWith({ figures: { ledPartitions: 341 }, ...up })
    const node = { name, nodeId: name, state, site: 'east', zone: '', partitions: 1, healing } as const
    return { ...node, report: healing === undefined ? report : undefined, lastReport: report }
  })
  const partitions = partitionsOn(...['db3', 'db4', 'db4', 'db5'].map((third) => ['db1', 'db2', third]))
  const findings = Object.keys(down).map((node) => ({ kind: 'down', node, sinceMs }) as const)
  return statusOf({}, { nodes, partitions, findings })
}

const dueIn = (dueInMs: number): NodeHealing => ({ state: 'due', change: 'eviction', dueInMs })

test('The status counts the partitions that lack a copy, and announces the eviction instead of a removal', () => {
  const { summary, partitionsLackingCopy, nodes } = statusWithDown({ db4: dueIn(510_000) })
  assert.equal(
    summary,
    'The cluster will evict db4 in about 8m, and then rebuild the missing copies. You need not do anything. Since ' +
      '11:58:30 UTC, db4 is down. 2 of 4 partitions lack a copy, but all keys have enough replicas for reads and writes.',
  )
  assert.deepEqual([partitionsLackingCopy, statusWithDown({}).partitionsLackingCopy], [2, 0])
  assert.deepEqual(nodes[3]!.healing, dueIn(510_000))
  assert.deepEqual(
    nodes.map(({ ledPartitions }) => ledPartitions),
    [341, 341, 341, 0, 341],
  )
  const whenOf = (dueInMs: number) => /evict db4 (.*?),/.exec(statusWithDown({ db4: dueIn(dueInMs) }).summary)?.[1]
  assert.deepEqual([0, 1, 41_000, 9_000_000].map(whenOf), ['now', 'in 1s', 'in about 40s', 'in about 2h'])
})

test('Members that are down share a sentence only if they have the same outlook', () => {
  const same = statusWithDown({ db4: dueIn(9000), db5: dueIn(8500) })
  assert.match(same.summary, /will evict db4 and db5 in 9s.* db4 and db5 are down\. 3 of 4 /)
  const down = { db4: dueIn(9000), db5: dueIn(300_000) }
  const { summary, problems } = statusWithDown(down)
  assert.match(summary, /will evict db4 in 9s.* will evict db5 in about 5m/)
  assert.match(problems[1]!.advice, /will evict db5 in about 5m/)
  const failing = statusWithDown(down, { impaired: { offline: [0], full: [], resyncing: [] } })
  assert.match(failing.summary, / fail .* will evict db4 in 9s.* will evict db5 in about 5m/)
  assert.doesNotMatch(failing.summary, /You need not/)
})

test('The status says why an eviction waits, and what would help', () => {
  const db4 = { state: 'waits', reason: 'diskSpace', why: 'the disk of db1 is full', advice: 'Add a node' } as const
  assert.match(
    statusWithDown({ db4 }).summary,
    /The eviction of db4 waits, because the disk of db1 is full\. Add a node\.$/,
  )
})

test('An evicted member needs no command, unless its partitions cannot move', () => {
  const { summary, tasks } = statusWithDown({ db4: { state: 'rebuilding', change: 'eviction' } }, working())
  assert.match(summary, /^db4 is being evicted, which ends in 9s, when the missing copies are rebuilt\. You need not/)
  assert.equal(tasks[0]!.about, 'db4 is being evicted')
  const blocked = statusWithDown({ db4: { state: 'rebuilding', change: 'eviction', blocked: 'partitions need db5' } })
  assert.match(blocked.summary, /db4 is being evicted, but partitions need db5\.$/)
})

test('A node that returns after its eviction needs nothing, and a forgotten one gets both choices', () => {
  const evicted = statusOf({ db1: having('evicted') })
  assert.equal(evicted.health, 'warning')
  assert.match(
    evicted.summary,
    /^db1 will join again when .*\. You need not do anything\. .* db1 is running but not a member, after an eviction\.$/,
  )
  const forgotten = statusOf({ db1: having('forgotten', '00000000000000aa') })
  assert.equal(forgotten.health, 'critical')
  assert.match(forgotten.summary, /empty directory, and lose .* "sunwise cluster remove 0+aa" .* bring back deleted/)
})

test('A slow node is a warning that names its cause, and says that requests are served', () => {
  const { health, summary, nodes } = statusOf({
    db2: having('slow', 'cpu: 30 ms of delay per timer, against 1 ms at its peers'),
  })
  assert.equal(health, 'warning')
  assert.match(
    summary,
    /the CPU of db2 is slow \(30 ms of delay .* peers\)\. All keys have enough replicas .* Add cores/,
  )
  assert.deepEqual(nodes[1]!.condition, { text: 'slow CPU', severity: 'warning' })
  assert.match(statusOf({ db2: having('slow', 'memory') }).summary, /the memory of db2 .* Ask that node/)
})

test('Recent refusals are named instead of "All is well", and do not change the health', () => {
  const of = (command: string, reason: string, count: number, feature?: string) => {
    return { command, reason, feature, count, user: 'ada', bucket: 'carts', agoMs: 0 }
  }
  const db2 = { refusals: [of('MULTI', 'cross_slot', 3), of('LPUSH', 'unsupported', 2, 'lists')] }
  const more = [of('LPUSH', 'unsupported', 2, 'lists'), of('SET', 'too_large', 2), of('SCAN', 'script', 1)]
  const { health, problems, summary } = statusOf({ db2, db3: { refusals: more } })
  assert.deepEqual([health, problems], ['ok', []])
  assert.equal(
    summary,
    'All 3 nodes are up, but requests were refused in the last 10 minutes: LPUSH (Sunwise has no lists), ' +
      'MULTI (keys in several slots), SET (too large) and 1 more. To see who has sent them and what helps, run: sunwise top.',
  )
  assert.match(statusOf({ db2, db3: 'down' }).summary, /requests were refused .* MULTI/)
})
