/** Checks docs/tutorials/redis-two-regions.md with unmodified libraries, which share one cluster of two sites. */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { type TestContext, test } from 'node:test'
import { range } from '../../support/concurrency.ts'
import { lacksProgram } from '../../support/facilities.ts'
import { RespClient } from '../../support/redis.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { TestProcess } from '../../support/test-process.ts'
import { unusedPort } from '../../support/unused-port.ts'
import { until } from '../../support/wait.ts'
import { python, ruby, spring, stopDrivers } from './driver.ts'
import { count, guide, packages } from './packages.ts'
import { mergingScenarios, type Phase, type Scenario, strongScenarios, totalsAfter } from './scenarios.ts'
import { clientOf, commandOf, Sites, siteNames } from './sites.ts'

function runPhase(t: TestContext, phase: Phase, scenarios: readonly Scenario[]): Promise<void> {
  return t.test(phase, { concurrency: true }, async (t) => {
    await Promise.all(
      scenarios.map(
        ({ title, driver, [phase]: step }) =>
          step && t.test(title, { skip: driver.skip }, async () => void (await step())),
      ),
    )
  })
}

async function runPartition(t: TestContext, sites: Sites, scenarios: readonly Scenario[]): Promise<void> {
  await runPhase(t, 'before', scenarios)
  await sites.untilSynced()
  await sites.setLink(true)
  await runPhase(t, 'during', scenarios)
  await sites.setLink(false)
  await sites.untilSynced()
  await runPhase(t, 'after', scenarios)
  await sites.untilSynced()
}

/** Every library has given each of its keys an expiry. */
async function assertAllExpire(sites: Sites): Promise<void> {
  for (const site of siteNames) {
    using client = await clientOf(sites.url(site))
    const keys = (await client.callPatiently('KEYS', '*')) as string[]
    assert.ok(keys.length > 0)
    for (const key of keys) assert.match(String(await client.call('TTL', key)), /^(\d+|-2)$/, `${key} in the ${site}`)
  }
}

async function raceForKey(urls: readonly string[]): Promise<void> {
  using held = new DisposableStack()
  const clients: RespClient[] = []
  for (const url of urls) clients.push(held.use(await clientOf(url)))
  const key = randomUUID()
  const results = await Promise.all(
    clients.map(async (client, at) => [
      await client.call('SET', key, at, 'NX', 'EX', 3600),
      await client.call('GET', key),
    ]),
  )
  const winner = results.findIndex(([reply]) => reply === 'OK')
  assert.deepEqual(
    results,
    urls.map((_, at) => [at === winner ? 'OK' : null, String(winner)]),
  )
}

type Limiter = (client: RespClient, key: string) => Promise<unknown>

const pipeline =
  (...lines: string[]): Limiter =>
  (client, key) =>
    Promise.all(lines.map((line) => client.call(...line.replace('KEY', key).split(' '))))

/**
 * Ways to count that never leave a key without an expiry in Redis. The window is so short that it
 * often ends between their commands.
 */
const limiters = {
  multi: pipeline('MULTI', 'INCR KEY', 'PEXPIRE KEY 60 NX', 'EXEC'),
  rackAttack: pipeline('INCRBY KEY 1', 'PEXPIRE KEY 60'),
  activeSupport8: pipeline('INCRBY KEY 1', 'PEXPIRE KEY 60 NX'),
  async activeSupport6(client, key) {
    await client.call('INCRBY', key, 1)
    if (Number(await client.call('TTL', key)) < 0) await client.call('PEXPIRE', key, 60)
  },
  async onlyAtOne(client, key) {
    if ((await client.call('INCR', key)) === 1) await client.call('PEXPIRE', key, 60)
  },
} satisfies Record<string, Limiter>

/** Counts through all `urls` at once, and expects that no counter is left without an expiry. */
async function countAcrossWindows(sites: Sites, urls: readonly string[], limit: Limiter): Promise<void> {
  const keys = Array.from(range(6), () => randomUUID())
  await Promise.all(
    urls.map(async (url) => {
      using client = await clientOf(url)
      for (const key of keys)
        for (const _ of range(8)) assert.doesNotMatch(JSON.stringify([await limit(client, key)]), /error/)
    }),
  )
  await sites.untilSynced()
  for (const site of siteNames) {
    using client = await clientOf(sites.url(site))
    for (const key of keys) assert.match(String(await client.call('TTL', key)), /^(0|-2)$/)
  }
}

/** Kills one node per site while clients increment counters. Some counters have their origin on that node. */
async function killWhileCounting(sites: Sites, afterKill: () => Promise<void>): Promise<void> {
  const started = Promise.withResolvers<void>()
  const countAt = async (url: string): Promise<void> => {
    using client = await clientOf(url)
    const key = randomUUID()
    assert.equal(await client.call('SET', key, 0, 'NX', 'EX', 3600), 'OK')
    for (const total of totalsAfter(0, 10)) {
      assert.equal(await client.call('INCR', key), total)
      started.resolve()
    }
  }
  const counted = siteNames.flatMap((site) => Array.from(range(12), () => countAt(sites.urls(site, 2)[1]!)))
  const killed = started.promise.then(() => Promise.all(siteNames.map((site) => sites.kill(site))))
  await Promise.all([killed.then(afterKill), ...counted])
}

async function runTerminals(sites: Sites): Promise<void> {
  const blocks = [...guide.matchAll(/^```console\n([^`]+)```/gm)]
  assert.equal(blocks.length, 2)
  for (const [, block] of blocks) {
    for (const [, command, output] of block!.matchAll(/^\$ (.*)\n(.*)/gm))
      assert.equal(await sites.shell(command!), output, command)
    await sites.untilSynced()
  }
}

async function runImport(t: TestContext, sites: Sites): Promise<void> {
  const port = await unusedPort()
  await using redis = new TestProcess(['redis-server', '--bind', '127.0.0.1', '--port', String(port)], {
    cwd: temporaryDirectory(t),
  })
  await until('redis-server is ready', () => redis.stdout.includes('Ready to accept'), redis.waiting())
  using source = await RespClient.connect(port)
  await source.call('SET', 'imported', 7, 'EX', 3600)
  await sites.shell(commandOf('npm run -s sunwise -- import').replace(':6390', `:${port}`))
  await sites.untilSynced()
  using west = await clientOf(sites.url('west'))
  assert.equal(await west.call('INCR', 'imported'), 8)
  assert.ok(Number(await west.call('TTL', 'imported')) > 0)
}

/** The leaders of a strong bucket are in the east, so each step of a RENAME goes to another node. */
async function renameFromWest(sites: Sites): Promise<void> {
  await sites.shell('npm run -s sunwise -- bucket create db2 --consistency strong --non-atomic-multi')
  using client = await clientOf(sites.url('west', 2))
  await until('the west can use db2', async () => /no such key/.test(JSON.stringify(await client.call('RENAME', 1, 2))))
  for (const check of packages['Spring Session (replay)']!.checks) await check(sites.url('west', 2))
}

test('Django and Spring Session keep their users during a network partition (slow)', async (t) => {
  t.after(stopDrivers)
  await using held = new AsyncDisposableStack()
  const sites = await Sites.start(held, temporaryDirectory(t), 1)
  await t.test('Spring Session works in a strong bucket', () => renameFromWest(sites))
  await runPartition(
    t,
    sites,
    mergingScenarios(sites).filter(({ driver }) => driver === python || driver === spring),
  )
  await assertAllExpire(sites)
})

test('Libraries of four languages work in two sites, as the guide says (nightly)', async (t) => {
  t.after(stopDrivers)
  await using held = new AsyncDisposableStack()
  const sites = await Sites.start(held, temporaryDirectory(t), 3)
  const scenarios = [...mergingScenarios(sites), ...strongScenarios(sites)]

  await t.test('the terminals print what the guide shows', { skip: lacksProgram('redis-cli', 'curl') }, async () => {
    await runTerminals(sites)
    // This is the only key without an expiry.
    await sites.shell('redis-cli -p 7380 -n 1 del visits')
  })
  await t.test('an import reaches both sites', { skip: lacksProgram('redis-server') }, (t) => runImport(t, sites))
  await runPartition(t, sites, scenarios)

  for (const site of siteNames)
    await t.test(`one of 500 SET NX wins in the ${site}, and all read its value`, () =>
      raceForKey(sites.urls(site, 500)),
    )
  // The driver of rack-attack also checks that exactly the totals up to 100 get the status 200.
  for (const [name, driver, call] of [
    ['rack-attack', ruby, 'throttle'],
    ['ActiveSupport', ruby, 'count'],
    ['Django', python, 'count'],
  ] as const)
    await t.test(`${name}: a limit of 100 admits 100 of 500`, { skip: driver.skip }, async () =>
      assert.deepEqual(await count(driver, call, sites.urls('west', 500), randomUUID()), totalsAfter(0, 500)),
    )
  for (const [name, limit] of Object.entries(limiters))
    await t.test(`a counter of one site expires: ${name}`, () =>
      countAcrossWindows(sites, sites.urls('east', 3), limit),
    )
  const ofBoth = siteNames.flatMap((site) => sites.urls(site, 2))
  for (const [name, limit] of Object.entries(limiters))
    await t.test(`a counter of both sites expires: ${name}`, () => countAcrossWindows(sites, ofBoth, limit))

  await t.test('a node of each site dies', (t) => killWhileCounting(sites, () => runPhase(t, 'killed', scenarios)))
  await sites.untilSynced()
  await assertAllExpire(sites)
})
