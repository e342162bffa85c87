/**
 * Runs the code of docs/recipes and docs/guides/adapters.md with concurrent calls, on one cluster of
 * three nodes. Each page is loaded three times, as three applications that use one node each. Four
 * recipes then run as one application, through a network partition and a restart six days later.
 */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { type Bucket, connect, type Store, SunwiseError, type WatchEvent } from '../../../src/client/connect.ts'
import { rejectsWith } from '../../support/errors.ts'
import { compatSkip, linkCompatPackages, needsCompatPackages, withSources } from '../../support/sources.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { patient, until } from '../../support/wait.ts'
import { TorturedCluster } from '../../torture/tortured-cluster.ts'

const root = join(import.meta.dirname, '../../..')
const recipes = join(root, 'docs', 'recipes')

/** The functions that a page defines. */
type Application = Readonly<Record<string, (...values: unknown[]) => Promise<unknown>>>

type Post = { id: string; atMs: number; text: string }
type FeedPage = { posts: Post[]; cursor: string | undefined }

const dayMs = 24 * 3_600_000

function codeOf(text: string, language = 'ts'): string {
  const fenced = new RegExp(`^\`\`\`${language}\\n([\\s\\S]*?)\\n\`\`\`$`, 'gm')
  return [...text.matchAll(fenced)].map(([, block]) => block).join('\n')
}

const programOf = (name: string, language = 'ts'): string => codeOf(readFileSync(join(recipes, name), 'utf8'), language)

/** Runs the code of one or more pages with a client of one node. The store stays open. */
async function load(code: string, endpoint: string, path: string): Promise<Application> {
  const client = JSON.stringify(join(root, 'src', 'client', 'connect.ts'))
  const program = withSources(code.replace(/^(import .* from 'sunwise(\/client)?'|await using store = .*)$/gm, ''), [])
    .replaceAll(/^(async function|const (keyv|users|emails|usage|tickets) )/gm, 'export $1')
    .replace("'./old'", JSON.stringify(`${path}.level`))
  const head = [
    `import { connect, SunwiseError, type Transaction } from ${client}`,
    'const console = { log() {} }',
    `export const store = connect({ endpoints: ['${endpoint}'], timeoutMs: ${patient.timeoutMs} })`,
  ]
  writeFileSync(path, [...head, program].join('\n'))
  return await import(path)
}

const bucketOf = (application: Application, name: string): Bucket =>
  (application['store'] as unknown as Store).bucket(name)

const followersOf = (application: Application, userId: string): Promise<string[]> =>
  Array.fromAsync(application['followersOf']!(userId) as unknown as AsyncIterable<string>)

const postAt = (atMs: number, id = `post${atMs}`): Post => ({ id, atMs, text: id })

async function postsOf(application: Application, feedId: string): Promise<Post[]> {
  return ((await application['feedPage']!(feedId, 1000)) as FeedPage).posts
}

/** Makes `count` calls at once, spread over the applications. */
function atOnce<Result>(
  applications: readonly Application[],
  count: number,
  call: (application: Application, index: number) => Promise<Result>,
): Promise<Result[]> {
  return Promise.all(
    Array.from({ length: count }, (_, index) => call(applications[index % applications.length]!, index)),
  )
}

/** Sends the calls of a method of one of the application's buckets through `wrapper`, until disposed. */
function intercept(
  application: Application,
  bucketName: string,
  method: string,
  wrapper: (send: Application[string], values: unknown[]) => Promise<unknown>,
): Disposable {
  const bucket = application[bucketName] as unknown as Record<string, Application[string]>
  const send = bucket[method]!.bind(bucket)
  bucket[method] = (...values) => wrapper(send, values)
  return { [Symbol.dispose]: () => void delete bucket[method] }
}

/**
 * Runs `call`, and stalls it before its request number `step` to `users` or `emails`. To all
 * others, that looks like a crash. Returns a function that resumes it, or undefined if it had fewer
 * requests.
 */
async function stallBefore(step: number, application: Application, call: () => Promise<unknown>) {
  const stalled = Promise.withResolvers<boolean>()
  const resumed = Promise.withResolvers<void>()
  using patches = new DisposableStack()
  let requests = 0
  const stall = async (send: Application[string], values: unknown[]) => {
    if (requests++ === step) {
      stalled.resolve(true)
      await resumed.promise
    }
    return await send(...values)
  }
  for (const name of ['users', 'emails'])
    for (const method of ['get', 'put', 'delete']) patches.use(intercept(application, name, method, stall))
  const result = call()
  if (!(await Promise.race([stalled.promise, result.then(() => false)]))) return undefined
  return () => {
    resumed.resolve()
    return result
  }
}

/** Asserts that exactly one of the users has the address, and that every node finds that user. */
async function assertOwner(applications: readonly Application[], address: string, ids: string[], ownerId: string) {
  const users = await bucketOf(applications[0]!, 'users').getMany(ids)
  const owners = users.filter((user) => user?.json<{ email?: string }>().email === address)
  assert.deepEqual(
    owners.map((user) => [user!.key, user!.expiresAtMs]),
    [[ownerId, undefined]],
  )
  for (const each of applications) assert.equal(await each['ownerOf']!(address), ownerId)
}

async function checkEmailRaces(applications: readonly Application[]): Promise<void> {
  const ids = Array.from({ length: 12 }, (_, index) => `racer${index}`)
  const race = async (address: string, call: (each: Application, id: string) => Promise<unknown>) => {
    const results = await atOnce(applications, ids.length, (each, index) => call(each, ids[index]!))
    const winners = ids.filter((_, index) => results[index])
    assert.equal(winners.length, 1)
    await assertOwner(applications, address, ids, winners[0]!)
    return winners[0]!
  }
  const winner = await race('one@x.org', (each, id) => each['signUp']!(id, id, 'One@x.org'))
  assert.equal(await applications[0]!['signUp']!(winner, winner, 'one@x.org'), true)
  await assertOwner(applications, 'one@x.org', ids, winner)
  const loser = await bucketOf(applications[0]!, 'users').get(ids.find((id) => id !== winner)!)
  assert.notEqual(loser!.expiresAtMs, undefined)
  const closed = await race('two@x.org', (each, id) => each['setEmail']!(id, 'two@x.org'))
  await atOnce(applications, 3, (each) => each['closeAccount']!(closed))
  assert.equal(await bucketOf(applications[0]!, 'emails').has('two@x.org'), false)
  await race('two@x.org', (each, id) => each['signUp']!(id, id, 'two@x.org'))
  assert.equal(await applications[0]!['signUp']!('refused', 'Typo', 'two@x.org'), false)
  assert.equal(await applications[1]!['signUp']!('refused', 'Alan', 'three@x.org'), true)
  const corrected = await bucketOf(applications[2]!, 'users').get('refused')
  assert.deepEqual(corrected?.content, { name: 'Alan', email: 'three@x.org' })
}

/** Stalls a sign-up or a change before each of its steps, while a rival asks for the same address. */
async function checkEmailCrashes(applications: readonly Application[], isChange: boolean): Promise<void> {
  const [first, second] = applications as [Application, Application]
  const winners = new Set<string>()
  for (let step = 0; ; step++) {
    const [id, rival, heir] = [randomUUID(), randomUUID(), randomUUID()]
    const [old, address] = [`old.${id}@x.org`, `new.${id}@x.org`]
    if (isChange) await first['signUp']!(id, 'Ada', old)
    // An abandoned claim, so that the stalled call also has to release one.
    await bucketOf(first, 'users').put(heir, { name: 'Alan' })
    await bucketOf(first, 'emails').put(address, heir)
    const call = () => (isChange ? first['setEmail']!(id, address) : first['signUp']!(id, 'Ada', address))
    const resume = await stallBefore(step, first, call)
    const hasRivalWon = await second['signUp']!(rival, 'Grace', address)
    const ownerId = hasRivalWon ? rival : id
    winners.add(hasRivalWon ? 'rival' : 'first')
    await assertOwner(applications, address, [id, rival], ownerId)
    if (isChange) {
      if (resume === undefined) assert.equal(await bucketOf(first, 'emails').has(old), false)
      assert.equal(await second['setEmail']!(heir, old), !hasRivalWon, `step ${step}`)
    }
    if (resume === undefined) break
    assert.equal(await resume(), !hasRivalWon, `step ${step}`)
    await assertOwner(applications, address, [id, rival], ownerId)
    if (isChange) await assertOwner(applications, old, [id, heir], hasRivalWon ? id : heir)
  }
  assert.deepEqual([...winners], ['rival', 'first'])
}

/** The rival stalls too, so that the first sign-up resumes between any two steps of its release. */
async function checkEmailTakeover(applications: readonly Application[]): Promise<void> {
  const [first, second] = applications as [Application, Application]
  for (let step = 0; ; step++) {
    const [id, rival] = [randomUUID(), randomUUID()]
    const address = `${id}@x.org`
    await bucketOf(first, 'users').put(id, { name: 'Ada' })
    await bucketOf(first, 'users').put(rival, { name: 'Grace' })
    const resumeFirst = await stallBefore(3, first, () => first['setEmail']!(id, address))
    assert.equal((await bucketOf(first, 'emails').get(address))?.content, id)
    assert.equal(await second['ownerOf']!(address), undefined)
    const resumeRival = await stallBefore(step, second, () => second['setEmail']!(rival, address))
    const hasFirstWon = await resumeFirst!()
    if (resumeRival !== undefined) assert.equal(await resumeRival(), !hasFirstWon, `step ${step}`)
    await assertOwner(applications, address, [id, rival], hasFirstWon ? id : rival)
    if (resumeRival === undefined) break
  }
}

type Ticket = { id: string; status: string; dueMs: number }

/** Builds the indexes of old tickets while tickets change and a node is killed, and compares them with the records. */
async function checkIndexes(applications: readonly Application[], cluster: TorturedCluster): Promise<void> {
  const random = new SeededRandom(1)
  const statuses = ['open', 'closed']
  const ticketOf = (id: string): Ticket => ({ id, status: statuses[random.below(2)]!, dueMs: 7 ** random.below(9) })
  // Each node leads some of the projects.
  const projects = Array.from({ length: 6 }, (_, index) => `p${index}`)
  const [survivor] = applications as [Application]
  const bucket = bucketOf(survivor, 'tickets')
  for (const project of projects) {
    const old = Array.from({ length: 20 }, (_, index) => ticketOf(`t${index}`))
    await bucket.batch(old.map((value) => ({ op: 'put', key: `{${project}}:ticket:${value.id}`, value })))
  }
  const victim = cluster.nodes.at(-1)!
  const killed = Promise.withResolvers<void>()
  const isDone = killed.promise.then(() => sleep(2000, true))
  let changes = 0
  const keepChanging = async (each: Application, lane: number): Promise<void> => {
    while (!(await Promise.race([isDone, false]))) {
      const id = `t${random.below(24)}`
      const [project, ticket] = [projects[(lane >> 1) % projects.length], random.below(5) === 0 ? null : ticketOf(id)]
      await bucketOf(each, 'tickets').transaction((tx) => each['saveTicket']!(tx, project, id, ticket))
      if (++changes === 60) killed.resolve(cluster.kill(victim))
    }
  }
  await Promise.all([
    atOnce(applications.slice(0, -1), 24, keepChanging),
    ...projects.map((project) => survivor['buildIndexes']!(project)),
  ])
  await cluster.start(victim)
  await cluster.untilWhole()

  for (const [index, project] of projects.entries()) {
    const each = applications[index % applications.length]!
    const listed = (kind: string) =>
      Array.fromAsync(bucket.list({ prefix: `{${project}}:${kind}:` }), ({ content }) => content)
    const records = (await listed('ticket')) as Ticket[]
    // The lookups hide entries that are left over, so their number is compared too.
    for (const kind of ['status', 'due']) assert.equal((await listed(kind)).length, records.length)
    for (const status of statuses) {
      const expected = records.filter((ticket) => ticket.status === status)
      assert.deepEqual(await each['ticketsWithStatus']!(project, status), expected)
      assert.equal(await each['countOf']!(project, status), expected.length)
    }
    const due = (await each['ticketsDueBefore']!(project, 100_000)) as Ticket[]
    const expected = records.filter(({ dueMs }) => dueMs < 100_000)
    assert.deepEqual(
      due,
      expected.sort((a, b) => a.dueMs - b.dueMs),
    )
  }
}

async function checkOneTag(applications: readonly Application[]): Promise<void> {
  const accounts = bucketOf(applications[0]!, 'accounts')
  const race = async (email: string): Promise<string> => {
    const saved = await atOnce(applications, 60, (each, index) =>
      each['saveUser']!(`u${index}`, { name: 'Ada', email }),
    )
    assert.equal(saved.filter(Boolean).length, 1)
    const ownerId = `u${saved.indexOf(true)}`
    for (const each of applications) assert.equal(await each['userIdByEmail']!(email.toUpperCase()), ownerId)
    return ownerId
  }
  await atOnce(applications, 60, (each, index) => each['saveUser']!(`u${index}`, { email: `own${index}@x.org` }))
  const ownerId = await race('one@x.org')
  assert.equal(await applications[1]!['saveUser']!(ownerId, { name: 'Grace', email: 'One@x.org' }), true)
  await atOnce(applications, 3, (each) => each['deleteUser']!(ownerId))
  await race('one@x.org')
  const countOf = async (kind: string) =>
    (await Array.fromAsync(accounts.list({ prefix: `{accounts}:${kind}:` }))).length
  assert.equal(await countOf('email'), await countOf('user'))
}

async function checkClaims(applications: readonly Application[]): Promise<void> {
  await checkEmailRaces(applications)
  for (const isChange of [false, true]) await checkEmailCrashes(applications, isChange)
  await checkEmailTakeover(applications)
}

type RecipeCheck = (applications: readonly Application[], cluster: TorturedCluster) => Promise<void>

const checks: Readonly<Record<string, RecipeCheck>> = {
  'cart.md': async (applications) => {
    await atOnce(applications, 30, (each, index) => each['add']!('bob', `item${index}`, 2))
    await Promise.all([
      atOnce(applications, 30, (each) => each['add']!('bob', 'item0', 1)),
      atOnce(applications, 28, (each, index) => each['remove']!('bob', `item${index + 1}`)),
    ])
    for (const each of applications) assert.deepEqual(await each['itemsOf']!('bob'), { item0: 32, item29: 2 })
  },
  'feed.md': async (applications) => {
    // Three posts share each millisecond, and each post is sent twice.
    const posts = Array.from({ length: 60 }, (_, index) => postAt(Math.floor(index / 3), `post${100 + index}`))
    await atOnce(applications, 120, (each, index) => each['addPost']!('bob', posts[index >> 1]))
    const seen: Post[] = []
    const arrived: Post[] = []
    let page = (await applications[0]!['feedPage']!('bob', 7)) as FeedPage
    await rejectsWith(applications[0]!['feedPage']!('ada', 7, page.cursor), 'BAD_CURSOR')
    const removed = page.posts.at(-1)!
    await applications[1]!['removePost']!('bob', removed)
    for (let turn = 1; ; turn++) {
      seen.push(...page.posts)
      if (page.cursor === undefined) break
      const newer = Array.from({ length: 6 }, (_, index) => postAt(1000 + 6 * turn + index))
      arrived.push(...newer)
      const reading = applications[turn % 3]!['feedPage']!('bob', 7, page.cursor)
      await Promise.all([reading, atOnce(applications, 6, (each, index) => each['addPost']!('bob', newer[index]))])
      page = (await reading) as FeedPage
    }
    assert.deepEqual(seen, posts.toReversed())
    const all = [...posts, ...arrived].filter(({ id }) => id !== removed.id).toReversed()
    for (const each of applications) assert.deepEqual(await postsOf(each, 'bob'), all)

    const events = applications[2]!['followFeed']!('bob', 3) as unknown as AsyncGenerator<WatchEvent<Post>>
    const nextPost = async () => (await events.next()).value.entry?.content
    const newest = [await nextPost(), await nextPost(), await nextPost()]
    assert.deepEqual(new Set(newest), new Set(all.slice(0, 3)))
    for (const post of [postAt(500), postAt(9000)]) await applications[0]!['addPost']!('bob', post)
    assert.deepEqual(await nextPost(), postAt(9000))
    await events.return(undefined)
  },
  'from-keyv-or-level.md': async (applications) => {
    const values = ['Ada', '42', 42, '', null, false, { a: ['b'] }]
    const keyvs = applications.map((each) => each['keyv'] as unknown as Application)
    await atOnce(keyvs, values.length, (each, index) => each['set']!(`keyv${index}`, values[index], 600_000))
    const read = await atOnce(keyvs.toReversed(), values.length + 1, (each, index) => each['get']!(`keyv${index}`))
    assert.deepEqual(read, [...values, undefined])
  },
  'indexes.md': async (applications, cluster) => {
    await checkIndexes(applications, cluster)
    await checkOneTag(applications)
    await checkClaims(applications)
  },
  'large-set.md': async (applications) => {
    const members = Array.from({ length: 3000 }, () => randomUUID()).sort()
    await rejectsWith(bucketOf(applications[0]!, 'followers').edit('one-key', { add: members }), 'VALUE_TOO_LARGE')
    await atOnce(applications, members.length, (each, index) => each['follow']!('bob', members[index]))
    await Promise.all([
      atOnce(applications, 100, (each, index) => each['unfollow']!('bob', members[index])),
      atOnce(applications, 100, (each, index) => each['follow']!('bob', members[100 + (index >> 2)])),
    ])
    for (const each of applications) {
      assert.deepEqual(await followersOf(each, 'bob'), members.slice(100))
      assert.equal(await each['isFollower']!('bob', members[99]), false)
      assert.equal(await each['isFollower']!('bob', members[100]), true)
    }
  },
  'metering.md': async (applications) => {
    // The events straddle the start of the next month, which is never too old.
    const now = new Date()
    const monthMs = Date.UTC(now.getUTCFullYear(), now.getUTCMonth() + 1)
    const times = [monthMs - 60_001, monthMs - 1, monthMs]
    const eventOf = (index: number) => ({ id: `e${index}`, customerId: 'bob', atMs: times[index % 3], units: 2 })
    // Each event goes to all three nodes at once, and twice to one of them.
    const results = await atOnce(applications, 120, (each, index) => each['recordUsage']!(eventOf(index >> 2)))
    for (let index = 0; index < 120; index += 4)
      assert.deepEqual(results.slice(index, index + 4).sort(), ['counted', 'duplicate', 'duplicate', 'duplicate'])
    const minutes = times.map((ms) => [new Date(ms).toISOString().slice(0, 16), 20])
    for (const each of applications) {
      assert.equal(await each['usageInMonth']!('bob', monthMs - 1), 40)
      assert.equal(await each['usageInMonth']!('bob', monthMs), 20)
      assert.deepEqual(await each['usageByMinute']!('bob', times[0], times[2]), minutes)
      assert.deepEqual(await each['usageByMinute']!('bob', times[1], times[1]), [minutes[1]])
    }
    const recordAged = (days: number) =>
      applications[0]!['recordUsage']!({ id: 'aged', customerId: 'eve', atMs: Date.now() - days * dayMs, units: 1 })
    assert.deepEqual(
      [await recordAged(7.1), await recordAged(6.9), await recordAged(6.9)],
      ['too old', 'counted', 'duplicate'],
    )
  },
}

/** Routes for the fastify server of adapters.md, and functions that call them as a browser would. */
const fastifyRoutes = `
server.post('/login/:user', async (request) => {
  await request.session.regenerate()
  request.session.user = request.params.user
  return 'welcome'
})
server.post('/me', async (request) => request.session.user ?? 'nobody')
server.post('/logout', async (request) => {
  await request.session.destroy()
  return 'goodbye'
})
async function send(url, sessionId = '') {
  const { body, cookies } = await server.inject({ method: 'POST', url, cookies: { sessionId } })
  return { text: body, sessionId: cookies[0]?.value ?? '' }
}
async function statusOf(remoteAddress) {
  return (await server.inject({ method: 'POST', url: '/me', remoteAddress })).statusCode
}`

/** Returns the code of one section of adapters.md. */
function adapterCode(heading: string): string {
  const page = readFileSync(join(root, 'docs', 'guides', 'adapters.md'), 'utf8')
  return codeOf(page.split(`\n## ${heading}\n`)[1]!.split('\n## ')[0]!)
}

const adapterChecks: Readonly<Record<string, { code: string; check: RecipeCheck }>> = {
  sessions: {
    code: [adapterCode('Sessions'), fastifyRoutes].join('\n'),
    check: async (applications) => {
      const send = (each: Application, url: string, id?: string) =>
        each['send']!(url, id) as Promise<{ text: string; sessionId: string }>
      const logins = await atOnce(applications, 30, (each, index) => send(each, `/login/user${index}`))
      const ids = logins.map(({ sessionId }) => sessionId)
      const resumeAll = () =>
        atOnce(applications, 90, async (each, index) => (await send(each, '/me', ids[Math.floor(index / 3)])).text)
      for (const [index, user] of (await resumeAll()).entries()) assert.equal(user, `user${Math.floor(index / 3)}`)
      await Promise.all([resumeAll(), atOnce(applications, 30, (each, index) => send(each, '/logout', ids[index]))])
      assert.deepEqual(new Set(await resumeAll()), new Set(['nobody']))
    },
  },
  'rate-limits': {
    code: [adapterCode('Sessions'), adapterCode('Rate limits'), fastifyRoutes].join('\n'),
    check: async (applications) => {
      const passed = async (call: string, nameOf: (index: number) => string) => {
        const results = await atOnce(applications, 150, (each, index) => each[call]!(nameOf(index)))
        return results.filter((result) => result === true || result === 200).length
      }
      for (const call of ['statusOf', 'isAllowed']) {
        assert.equal(await passed(call, () => '10.0.0.1'), 3)
        assert.equal(await passed(call, (index) => `10.0.1.${index}`), 150)
      }
    },
  },
  caches: {
    code: adapterCode('Caches'),
    check: async (applications) => {
      let loads = 0
      const cached = (application: Application) =>
        application['cached']!('hot', 600_000, async () => ({ loads: ++loads > 0 }))
      for (const value of await atOnce(applications, 150, cached)) assert.deepEqual(value, { loads: true })
      const first = loads
      assert.ok(first <= applications.length, `${first} loads`)
      await atOnce(applications, 150, cached)
      assert.equal(loads, first)
    },
  },
}

/** Isolates the last node, and checks what each page says under "During a network partition". */
async function checkPartition(cluster: TorturedCluster, applications: readonly Application[]): Promise<void> {
  const [majority, , isolated] = applications as [Application, Application, Application]
  const event = { id: 'waits', customerId: 'split', atMs: Date.now(), units: 3 }
  await majority['signUp']!('early', 'Ada', 'early@x.org')
  await bucketOf(majority, 'followers').put('{split}:alan', '', { w: 'all' })
  for (const name of ['n1', 'n2']) {
    cluster.links.cut(name, 'n3')
    cluster.links.cut('n3', name)
  }
  await Promise.all([isolated['addPost']!('split', postAt(2)), isolated['follow']!('split', 'alan')])
  await isolated['follow']!('split', 'west')
  // Until then, n1 may first send the removal to n3, where it would arrive after the partition and see the addition.
  await until('n1 takes n3 for dead', async () =>
    (await cluster.nodes[0]!.server!.request('GET', '/metrics')).body.includes(
      'sunwise_cluster_members{state="dead"} 1',
    ),
  )
  await majority['unfollow']!('split', 'alan')
  await majority['follow']!('split', 'east')
  for (const atMs of [1, 3]) await majority['addPost']!('split', postAt(atMs))
  assert.deepEqual(await postsOf(majority, 'split'), [postAt(3), postAt(1)])
  assert.deepEqual(await postsOf(isolated, 'split'), [postAt(2)])
  assert.deepEqual(await followersOf(majority, 'split'), ['east'])
  assert.deepEqual(await followersOf(isolated, 'split'), ['alan', 'west'])

  assert.equal(await majority['signUp']!('east', 'Alan', 'split@x.org'), true)
  assert.equal(await majority['recordUsage']!({ ...event, id: 'counts' }), 'counted')
  const assertRefused = async (bucketName: string, method: string, call: () => Promise<unknown>) => {
    // With its patient time limit, the client would retry for half a minute.
    using _ = intercept(isolated, bucketName, method, (send, values) =>
      send(...values.slice(0, method === 'get' ? 1 : 2), { timeoutMs: 2000 }),
    )
    await assert.rejects(call, (error) => error instanceof SunwiseError && error.retryable)
  }
  await Promise.all([
    assertRefused('users', 'update', () => isolated['signUp']!('west', 'Grace', 'split@x.org')),
    assertRefused('emails', 'get', () => isolated['ownerOf']!('early@x.org')),
    assertRefused('usage', 'transaction', () => isolated['recordUsage']!(event)),
    assertRefused('usage', 'get', () => isolated['usageInMonth']!('split', event.atMs)),
  ])

  cluster.links.heal()
  await cluster.untilWhole()
  assert.equal(await isolated['signUp']!('west', 'Grace', 'split@x.org'), false)
  await isolated['recordUsage']!(event)
  for (const each of applications) {
    assert.equal(await each['usageInMonth']!('split', event.atMs), 6)
    const merged = [
      [postAt(3), postAt(2), postAt(1)],
      ['alan', 'east', 'west'],
    ]
    let found: unknown
    const hasMerged = async (): Promise<boolean> => {
      found = [await postsOf(each, 'split'), await followersOf(each, 'split')]
      return isDeepStrictEqual(found, merged)
    }
    await until('both sides have merged', hasMerged, { explain: () => JSON.stringify(found) })
  }
}

async function checkLateDelivery(cluster: TorturedCluster, applications: readonly Application[]): Promise<void> {
  const event = { id: 'late', customerId: 'patient', atMs: Date.now(), units: 4 }
  const incrementOnce = () => bucketOf(applications[0]!, 'strong').increment('once', 1, { idempotencyKey: 'late' })
  assert.equal(await applications[0]!['recordUsage']!(event), 'counted')
  await incrementOnce()
  await Promise.all(cluster.nodes.map((node) => cluster.kill(node)))
  for (const node of cluster.nodes) node.clockOffsetMs = 6 * dayMs
  await Promise.all(cluster.nodes.map((node) => cluster.start(node)))
  await cluster.untilWhole()
  await until('the store has forgotten the idempotency key', async () => (await incrementOnce()).total === 2)
  for (const each of applications) assert.equal(await each['recordUsage']!(event), 'duplicate')
  assert.equal(await applications[1]!['usageInMonth']!('patient', event.atMs), 4)
}

test('Every recipe with code has a check with concurrent calls', () => {
  assert.deepEqual(
    // Two pages have their own tests: change-shape.test.ts and test/compat/tracing.test.ts.
    readdirSync(recipes).filter((name) => !['change-shape.md', 'tracing.md'].includes(name) && programOf(name) !== ''),
    Object.keys(checks),
  )
})

test('The recipes work with concurrent calls on three nodes (nightly)', async (t) => {
  await using held = new AsyncDisposableStack()
  const directory = temporaryDirectory(t)
  symlinkSync(join(root, 'node_modules'), join(directory, 'node_modules'))
  const programs = join(directory, 'programs')
  mkdirSync(programs)
  linkCompatPackages(programs)
  const cluster = held.use(new TorturedCluster({ random: new SeededRandom(1), hasHook: true, log: () => {} }))
  await cluster.begin(3)
  const endpoints = cluster.nodes.map(({ server }) => server!.ready.http)
  const loadAtEachNode = async (name: string, code: string): Promise<Application[]> => {
    const applications: Application[] = []
    for (const [index, endpoint] of endpoints.entries()) {
      const application = await load(code, endpoint, join(programs, `${name}.${index}.mts`))
      held.use(application['store'] as unknown as AsyncDisposable)
      applications.push(application)
    }
    return applications
  }
  for (const [name, check] of Object.entries(checks)) {
    await t.test(name, { skip: needsCompatPackages(programOf(name)) && compatSkip }, async () => {
      await check(await loadAtEachNode(name, programOf(name)), cluster)
    })
  }
  for (const [name, { code, check }] of Object.entries(adapterChecks)) {
    await t.test(`adapters.md: ${name}`, { skip: needsCompatPackages(code) && compatSkip }, async () => {
      await check(await loadAtEachNode(name, code), cluster)
    })
  }
  await t.test('update() keeps the expiry through every node', async () => {
    const stores = endpoints.map((endpoint) =>
      held.use(connect({ endpoints: [endpoint], ...patient })).bucket('strong'),
    )
    const { expiresAtMs } = await stores[0]!.put('count', 0, { ttlMs: 600_000 })
    await Promise.all(stores.map((store) => store.update<number>('count', (count) => count! + 1)))
    const entry = (await stores[0]!.get('count'))!
    assert.deepEqual([entry.json(), entry.expiresAtMs], [3, expiresAtMs])
  })

  await t.test('The rule over a list in strong-buckets.md holds for applications on different nodes', async () => {
    const book = /^const book = [\s\S]*?\n {2}\}\)$/m.exec(programOf('../guides/strong-buckets.md'))![0]
    const applications = await loadAtEachNode('bookings', `const strong = store.bucket('strong')\nexport ${book}`)
    const booked = await atOnce(applications, 12, (each, index) => each['book']!('attic', `guest${index}`))
    const keys = booked.map((_, index) => `{attic}:booking:guest${index}`)
    const stored = await bucketOf(applications[0]!, 'strong').getMany(keys)
    assert.equal(booked.filter(Boolean).length, 3)
    assert.deepEqual(stored.map(Boolean), booked)
  })

  const parts = ['indexes.md', 'feed.md', 'metering.md', 'large-set.md'].map((name) => programOf(name))
  const combined = await loadAtEachNode(
    'combined',
    [...parts, programOf('../guides/model-your-data.md', 'js')].join('\n'),
  )
  await t.test('Four recipes combine as model-your-data.md shows', async () => {
    const post = postAt(Date.now())
    await combined[0]!['saveUser']!('author', { name: 'Ada', email: 'author@x.org' })
    await atOnce(combined, 3, (each, index) => each['follow']!('author', `reader${index}`))
    await atOnce(combined, 6, (each) => each['publish']!('author@x.org', post))
    for (const [index, each] of combined.entries()) assert.deepEqual(await postsOf(each, `reader${index}`), [post])
    assert.equal(await combined[0]!['usageInMonth']!('author', post.atMs), 1)
  })
  await t.test('A network partition does what the pages say', () => checkPartition(cluster, combined))
  await t.test('An event that is delivered again after six days counts once', () =>
    checkLateDelivery(cluster, combined),
  )
  assert.deepEqual(cluster.wrong, [])
})
