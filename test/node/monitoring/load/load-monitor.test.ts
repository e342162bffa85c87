/** From the counters of serving threads to the metrics, the log and the document of the load. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { commanding } from '../../../../src/base/control-characters.ts'
import type { EpochMs, MonotonicMs } from '../../../../src/base/ids.ts'
import { newLeader, ReplicaWaits } from '../../../../src/cluster/replica-waits.ts'
import { reportCodec } from '../../../../src/cluster/reports.ts'
import { anonymous } from '../../../../src/cluster/topology/requester.ts'
import { ClusterLimits, LoadLimits } from '../../../../src/config.ts'
import type { Requester } from '../../../../src/model/requests.ts'
import { EventLog, eventMessagesMax, type LoggedEvent } from '../../../../src/node/monitoring/event-log.ts'
import { LoadMonitor, type MemberLoad } from '../../../../src/node/monitoring/load/load-monitor.ts'
import { HostClock } from '../../../../src/os/clock.ts'
import { DiskTimeline } from '../../../../src/os/disk/disk-timeline.ts'
import { ClientCounters, createCounterMemory, Operation } from '../../../../src/server/client-counters.ts'
import { BucketColumn } from '../../../../src/server/load/bucket-counters.ts'
import { reportWith } from '../../../support/node-report.ts'
import { recordedRequest } from '../../../support/recorded-request.ts'

class Fixture {
  buckets = [
    { id: 1, name: 'carts' },
    { id: 2, name: 'secrets' },
  ]
  readonly events: LoggedEvent[] = []
  /** The monitor's clock stands still, unless a test lets time pass. */
  #nowMs = Math.ceil(new HostClock().monotonicMs())
  readonly #memory = createCounterMemory(['http', 'redis'], 2)
  readonly threads = [new ClientCounters(this.#memory, 'http', 0), new ClientCounters(this.#memory, 'redis', 1)]
  member: MemberLoad | undefined
  readonly log = new EventLog((event) => this.events.push(event), 'db1')
  readonly monitor = new LoadMonitor({
    member: () => this.member,
    nodeId: '00000000000000aa',
    name: () => 'db1',
    clock: { monotonicMs: () => this.#nowMs as MonotonicMs, epochMs: () => this.#nowMs as EpochMs },
    counterMemory: this.#memory,
    diskTimeline: () => new DiskTimeline(),
    threadTimes: () => [],
    buckets: () => this.buckets,
    logger: this.log,
  })

  request(fields: Parameters<typeof recordedRequest>[0], { durationMs = 1, status = 200, thread = 0 } = {}): void {
    this.threads[thread]!.request(Operation.get, status, durationMs, 100, recordedRequest({ bucketId: 1, ...fields }))
  }

  pass(ms: number): void {
    this.monitor.tick()
    this.#nowMs += ms
  }

  /** Returns the successful requests by label. */
  get counts(): Record<string, number> {
    return Object.fromEntries(this.monitor.bucketSeries().map(({ label, values }) => [label, values[0]!]))
  }
}

test('Load: a bucket has the results and durations of all threads and protocols', () => {
  const fixture = new Fixture()
  fixture.request({}, { durationMs: 0.01 })
  fixture.request({}, { durationMs: 20, status: 404, thread: 1 })
  fixture.request({}, { durationMs: -1, status: 503, thread: 1 })
  fixture.threads[0]!.batch(1, [{ op: 'get' }, { op: 'put', error: { status: 507 } }] as never)
  const [carts, ...others] = fixture.monitor.bucketSeries()
  assert.deepEqual([carts!.label, others], ['carts', []])
  assert.equal(carts!.values.subarray(0, BucketColumn.sumMs).join(''), '111101100000001000000000')
  assert.equal(carts!.values[BucketColumn.sumMs], 20.01)
})

test('Load: buckets beyond the limit share a label that never falls, and a deleted bucket frees its label', () => {
  const fixture = new Fixture()
  const { bucketLabelsMax: max } = LoadLimits
  fixture.buckets = Array.from({ length: max + 2 }, (_, id) => ({ id, name: `b${id}` }))
  for (let bucketId = 0; bucketId < max; bucketId++) fixture.request({ bucketId })
  assert.equal(Object.keys(fixture.counts).length, max)
  for (const bucketId of [max, max + 1, max + 1]) fixture.request({ bucketId })
  assert.deepEqual([Object.keys(fixture.counts).length, fixture.counts['(other)']], [max + 1, 3])

  fixture.buckets = fixture.buckets.slice(1)
  for (const bucketId of [0, max, max + 1, max + 1]) fixture.request({ bucketId })
  const { counts } = fixture
  assert.deepEqual([counts['b0'], counts[`b${max + 1}`], counts['(other)']], [undefined, 2, 4])
})

test('Load: the counters of deleted buckets are reused, however many buckets come and go', () => {
  const fixture = new Fixture()
  for (let round = 0; round < 3; round++) {
    const ids = Array.from({ length: ClusterLimits.bucketsMax }, (_, index) => 2 * (1000 * round + index))
    fixture.buckets = ids.map((id) => ({ id, name: `b${id}` }))
    fixture.pass(500)
    for (const bucketId of ids) fixture.request({ bucketId })
    const total = Object.values(fixture.counts).reduce((sum, count) => sum + count)
    assert.equal(total, (round + 1) * ids.length - round * LoadLimits.bucketLabelsMax)
  }
})

test('Load: at a low rate every operation counts, for one minute', async () => {
  const fixture = new Fixture()
  for (let second = 0; second < 20; second++) {
    fixture.request({ keys: ['hot'], user: 'ada' })
    fixture.request({ keys: ['hot', `cold${second}`], user: 'bob', isRead: false }, { thread: 1 })
    fixture.pass(1000)
  }
  const { keys, users, buckets } = await fixture.monitor.gather(anonymous)
  const rates = { readsPerSecond: 1, writesPerSecond: 1, bytesPerSecond: 150 }
  assert.deepEqual(keys[0], { bucket: 'carts', key: 'hot', key64: 'aG90', keyBytes: 3, ...rates })
  assert.deepEqual(
    [...users, ...buckets].map((row) => `${row.name} ${row.readsPerSecond} ${row.writesPerSecond}`),
    ['bob 0 2', 'ada 1 0', 'carts 1 2'],
  )
  fixture.pass(LoadLimits.loadPeriodMs)
  assert.deepEqual((await fixture.monitor.gather(anonymous)).keys, [])
})

test('Load: among 400,000 different keys, few samples find a hot one and its rate, and no other (slow)', async (t) => {
  t.mock.method(Math, 'random', () => 0.3)
  const fixture = new Fixture()
  const sampled = recordedRequest({ bucketId: 1, keys: [''] })
  let samples = 0
  for (let tick = 0; tick < 40; tick++) {
    for (let index = 0; index < 12_500; index++) {
      const keyAt = (): Uint8Array => {
        samples++
        return Buffer.from(index % 5 === 0 ? 'hot' : `${tick} ${index}`)
      }
      fixture.threads[0]!.request(Operation.get, 200, 1, 1, { ...sampled, keyAt })
    }
    fixture.pass(500)
  }
  assert.ok(samples < 5000, `${samples} samples`)
  const { keys, nodes } = await fixture.monitor.gather(anonymous)
  assert.equal(keys[0]!.key, 'hot')
  // The standard errors are 7 % and 3 %.
  assert.ok(Math.abs(keys[0]!.readsPerSecond / 5000 - 1) < 0.45, `${keys[0]!.readsPerSecond}`)
  assert.ok(Math.abs(nodes[0]!.readsPerSecond! / 25_000 - 1) < 0.2, `${nodes[0]!.readsPerSecond}`)
  assert.equal(keys.length, 1, 'A key that was sampled by chance is not shown')
})

test('Load: hostile keys are escaped and cut, and long keys with one start stay apart', async () => {
  const fixture = new Fixture()
  const long = '\0'.repeat(64 * 1024)
  const keys = ['\x1b[2J\n\u202e\\', Uint8Array.of(0x9b, 0x5c, 0x41), 'größe', `${long}a`, `${long}b`]
  const user = 'u'.repeat(ClusterLimits.userNameBytesMax)
  for (const key of keys) fixture.request({ keys: [key], user }, { durationMs: 600_000 })
  const load = await fixture.monitor.gather(anonymous)
  const cut = `${'\\u0000'.repeat(LoadLimits.shownKeyBytesMax)}...`
  const shown = ['\\u001b[2J\\n\\u202e\\\\', '\\x9b\\x5cA', 'größe', cut, cut]
  for (const rows of [load.keys, load.slowRequests])
    assert.deepEqual(rows.map(({ key }) => key).sort(), shown.toSorted())
  assert.equal(load.keys.at(-1)!.keyBytes, long.length + 1)
  assert.doesNotMatch(JSON.stringify(load), commanding)
})

test('Load: only readers of a bucket see its keys, and only admins see other users', async () => {
  const fixture = new Fixture()
  fixture.request({ keys: ['cart'], user: 'ada' }, { durationMs: 200 })
  fixture.request({ bucketId: 2, keys: ['secret'], user: 'bob' }, { durationMs: 200 })
  const seenBy = async (role: Requester['role'], buckets?: string[]): Promise<string> => {
    const requester = { name: 'ada', role, buckets }
    const load = await fixture.monitor.gather(requester)
    const wordsIn = (value: unknown): string =>
      ['ada', 'bob', 'carts', 'secrets', 'cart', 'secret']
        .filter((word) => JSON.stringify(value).includes(`"${word}"`))
        .join(' ')
    assert.equal(wordsIn(fixture.monitor.slowLog(requester)), wordsIn(load))
    assert.equal(wordsIn([load.keys, load.buckets, load.users]), wordsIn(load))
    for (const { key, key64, user, client } of load.slowRequests)
      assert.deepEqual([key64 === undefined, client === undefined], [key === undefined, user === undefined])
    return wordsIn(load)
  }
  assert.equal(await seenBy('admin'), 'ada bob carts secrets cart secret')
  assert.equal(await seenBy('read'), 'ada carts secrets cart secret')
  assert.equal(await seenBy('admin', ['carts']), 'ada carts cart')
  assert.equal(await seenBy('monitor'), 'ada carts secrets')
})

test('Load: a flood of slow requests is counted, but keeps few entries and logs a line per minute, without keys', async () => {
  const fixture = new Fixture()
  fixture.request({ keys: ['private'] }, { durationMs: 99 })
  assert.deepEqual(fixture.monitor.slowLog(anonymous), [])
  for (let tick = 0; tick < 121; tick++) {
    for (let index = 0; index < 10; index++)
      fixture.request({ keys: ['private'], user: 'ada', queueMs: 90 }, { durationMs: tick === 5 ? 170 : 100 })
    fixture.pass(500)
    if (tick === 20)
      assert.match((await fixture.monitor.gather(anonymous)).summary, /^210 requests were slow.* a queue on db1\.$/)
  }
  const log = fixture.monitor.slowLog(anonymous)
  assert.deepEqual(
    [log.length, log[0]!.id],
    [LoadLimits.slowRequestsKeptMax, 121 * LoadLimits.slowRequestsPerTickMax - 1],
  )
  assert.deepEqual(
    fixture.events.map(({ fields }) => [fields['count'], fields['durationMs'], fields['cause']].join()),
    ['10,100,queue', '1200,170,queue'],
  )
  assert.match(fixture.events[0]!.message, /get of 100 bytes by ada in the bucket "carts"\. It waited 90 ms in queues/)
  assert.doesNotMatch(JSON.stringify(fixture.events), /private|cHJpdmF0Z/)
  fixture.monitor.resetSlowLog()
  assert.deepEqual(fixture.monitor.slowLog(anonymous), [])
})

test('Load: the report of a later release may have more rows, longer keys, and other operations and causes', async () => {
  const fixture = new Fixture()
  fixture.request({ keys: ['a'] }, { durationMs: 200 })
  const own = fixture.monitor.report({ bucketIds: undefined, user: undefined })
  const key = { start64: 'YWFh'.repeat(100), bytes: 300, checksum: 0 }
  const waitsMs = { disk: 80, lock: 70, other: 50 }
  const later = { ...own.slowRequests[0]!, operation: 'rename', user: 'u'.repeat(200), key, waitsMs }
  const load = { ...own, keys: new Array(500).fill(own.keys[0]), slowRequests: new Array(500).fill(later) }
  const bytes = reportCodec.encode({ type: 'response', requestId: 1, report: reportWith({ load }) })
  const message = reportCodec.decode(bytes)
  assert.ok(message?.type === 'response')
  const members = [{ nodeId: '00000000000000bb', name: 'db2', site: 'east', report: message.report.load }]
  fixture.monitor.resetSlowLog()
  fixture.member = { replicaWaits: undefined, members, gatherLoad: async () => members }
  const [shown] = (await fixture.monitor.gather(anonymous)).slowRequests
  assert.deepEqual(
    [shown!.operation, shown!.key, shown!.waitsMs, shown!.waitedFor],
    [
      'rename',
      'a'.repeat(300),
      { queue: 0, disk: 80, replica: 0, leader: 0, cpu: 0, pause: 0, other: 120 },
      'something else on db2',
    ],
  )
})

test('Load: a busy bucket takes the label of an idle one that a backup has read', () => {
  const fixture = new Fixture()
  fixture.buckets = Array.from({ length: 101 }, (_, id) => ({ id, name: `b${id}` }))
  for (let bucketId = 0; bucketId < 100; bucketId++) fixture.request({ bucketId })
  const others = fixture.counts['(other)']
  for (let count = 0; count < 10; count++) fixture.request({ bucketId: 100 })
  const { counts } = fixture
  assert.deepEqual(
    [counts['b100'], counts['(other)'], Object.keys(counts).length],
    [10, others, LoadLimits.bucketLabelsMax + 1],
  )
})

test('Load: new keys of one tag add up, and only readers of the bucket see the tag', async () => {
  const fixture = new Fixture()
  for (let index = 0; index < 50; index++) {
    fixture.request({ keys: [index % 5 < 3 ? `order:{acme}:${index}` : `{}${index}`] })
    fixture.pass(10)
  }
  const { tags, causes } = await fixture.monitor.gather(anonymous)
  assert.deepEqual(
    tags.map(({ key, readsPerSecond }) => `${key} ${readsPerSecond}`),
    ['{acme} 30'],
  )
  assert.match(causes[0]!.message, /^Hot tag: "\{acme\}" .* 60 %/)
  const hidden = await fixture.monitor.gather({ name: 'eye', role: 'monitor', buckets: undefined })
  assert.doesNotMatch(JSON.stringify(hidden), /acme/)
})

test('Load: the line about a slow request names all its waits, the longest first', (t) => {
  const fixture = new Fixture()
  const replicaWaits = new ReplicaWaits()
  const nowMs = new HostClock().monotonicMs()
  t.mock.method(HostClock.prototype, 'monotonicMs', () => nowMs)
  for (let agoMs = 900; agoMs >= 0; agoMs -= 25)
    replicaWaits.record(
      { bucketId: 1, partition: 0 },
      agoMs > 700 ? 'bb' : newLeader,
      nowMs - agoMs - 25,
      nowMs - agoMs,
    )
  const members = [{ nodeId: 'bb', name: 'db2', site: 'east' }]
  fixture.member = { replicaWaits, members, gatherLoad: async () => members }
  fixture.request({ keys: ['a', 'b'] }, { durationMs: 1020 })
  fixture.pass(500)
  assert.match(fixture.events[0]!.message, /waited 7.. ms for a new leader, 2.. ms for db2, .. ms for something else\./)
})

const lists = { reason: 'unsupported', command: 'LPUSH', feature: 'lists', user: 'ada', bucket: 'carts' } as const
const admin: Requester = { name: 'root', role: 'admin', buckets: undefined }

test('Refusals: the log names the first of a kind with what helps, and sums up its repeats', () => {
  const fixture = new Fixture()
  for (const count of [1, 199, 1000]) {
    for (let at = 0; at < count; at++) fixture.threads[at % 2]!.refusal(lists)
    fixture.pass(500)
  }
  fixture.log.flush()
  const [first, summary, ...others] = fixture.events.map(({ message }) => message)
  assert.match(first!, /^Refused LPUSH by ada in the bucket "carts": Sunwise has no lists\. Turn off/)
  assert.match(summary!, /\(1199 more in the last/)
  assert.deepEqual(others, [])
  assert.deepEqual(fixture.monitor.refusalTotals(), [{ command: 'LPUSH', reason: 'unsupported', count: 1200 }])
})

test('Refusals: the load adds up those of all nodes, and forgets a kind ten minutes after its last', async () => {
  const fixture = new Fixture()
  fixture.threads[0]!.refusal(lists, 2)
  fixture.pass(LoadLimits.refusalsShownMs - 1)
  const [own] = fixture.monitor.refusals()
  const later = { ...own!, reason: 'of_a_later_release', command: 'GET', feature: undefined, count: 1 }
  const other = { nodeId: 'b', name: 'db2', site: 'east', refusals: [{ ...own!, count: 5, agoMs: 7 }, later] }
  fixture.member = { replicaWaits: undefined, members: [], gatherLoad: async () => [other] }
  const { atMs, refusals } = await fixture.monitor.gather(admin)
  assert.partialDeepStrictEqual(refusals, [
    { command: 'LPUSH', why: 'Sunwise has no lists', count: 7, atMs: atMs - 7, nodes: ['db1', 'db2'], user: 'ada' },
    { command: 'GET', why: 'of_a_later_release', nodes: ['db2'] },
  ])
  fixture.pass(1)
  assert.deepEqual(fixture.monitor.refusals(), [])
  assert.equal(fixture.monitor.refusalTotals()[0]!.count, 2)
})

test('Refusals: only an admin sees other users, and a limited user sees only its buckets and itself', async () => {
  const fixture = new Fixture()
  for (const [user, bucket] of [
    ['ada', 'carts'],
    ['bob', 'secrets'],
    ['bob', ''],
    ['eve', ''],
  ] as const)
    fixture.threads[0]!.refusal({ ...lists, user, bucket })
  const seenBy = async (requester: Requester): Promise<string> =>
    (await fixture.monitor.gather(requester)).refusals
      .map(({ user = '?', bucket = '-' }) => `${user} ${bucket}`)
      .sort()
      .join()
  assert.equal(await seenBy(admin), 'ada carts,bob -,bob secrets,eve -')
  assert.equal(await seenBy({ name: 'ada', role: 'monitor', buckets: undefined }), '? -,? secrets,ada carts')
  assert.equal(await seenBy({ name: 'eve', role: 'admin', buckets: ['carts'] }), '? carts,eve -')
})

test('Refusals: a flood of kinds is counted exactly, within the limits, and displaces no other user', () => {
  const fixture = new Fixture()
  fixture.threads[0]!.refusal(lists)
  const [rounds, kinds] = [10, 3 * LoadLimits.refusalsPerTickMax]
  for (let round = 0; round < rounds; round++) {
    for (let kind = 0; kind < kinds; kind++)
      fixture.threads[0]!.refusal({ ...lists, user: 'eve', command: `C${round}.${kind}` }, 2)
    fixture.pass(500)
  }
  fixture.log.flush()
  const [recent, totals] = [fixture.monitor.refusals(), fixture.monitor.refusalTotals()]
  assert.equal(recent.length, LoadLimits.refusalsKeptMax)
  assert.ok(recent.some(({ user }) => user === 'ada'))
  assert.ok(totals.length <= LoadLimits.refusalLabelsMax + 1)
  assert.equal(
    totals.reduce((sum, { count }) => sum + count, 0),
    1 + 2 * rounds * kinds,
  )
  assert.ok(fixture.events.length <= 2 * eventMessagesMax + 1, `${fixture.events.length} lines`)
})

test('Refusals: the advice for a MULTI or MSET creates a missing bucket as a strong one, and changes no other kind', async () => {
  const fixture = new Fixture()
  for (const [bucket, command] of Object.entries({ carts: 'MSET', db1: 'MULTI' }))
    fixture.threads[0]!.refusal({ reason: 'cross_slot', command, user: '', bucket })
  const commands = (await fixture.monitor.gather(admin)).refusals.map(({ advice }) => advice.split('run: ')[1])
  assert.deepEqual(commands, [
    'sunwise bucket create carts --non-atomic-multi',
    'sunwise bucket create db1 --consistency strong --non-atomic-multi',
  ])
})
