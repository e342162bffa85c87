/** What the users of each library do in each phase of sites.test.ts, and what they must see. */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { until } from '../../support/wait.ts'
import { type Driver, node, php, python, ruby, spring } from './driver.ts'
import { count, packages, request, table } from './packages.ts'
import { clientOf, type Site, type Sites, siteNames } from './sites.ts'

/** The first three are relative to the network partition. `killed` follows the kill of a node in each site. */
export type Phase = 'before' | 'during' | 'after' | 'killed'
type Steps = Partial<Record<Phase, () => Promise<unknown>>>
export type Scenario = Steps & { readonly title: string; readonly driver: Driver }

const inBothSites = <Result>(work: (site: Site) => Promise<Result>) => Promise.all(siteNames.map(work))
export const totalsAfter = (total: number, length: number) => Array.from({ length }, (_, at) => total + at + 1)

function logins(sites: Sites, driver: Driver): Steps {
  /** The cookies that each site must accept. */
  const known = { east: [] as string[], west: [] as string[] }
  const use = async (): Promise<void> => {
    const earlier = [...known.east, ...known.west]
    await inBothSites(async (site) => {
      const [first, second] = sites.urls(site, 2)
      const { cookie: newest } = await request(driver, first!, 'login')
      known[site].push(newest)
      for (const cookie of [newest, ...earlier])
        assert.equal((await request(driver, second!, 'save', cookie)).user, 'ada')
    })
  }
  const during = async (): Promise<void> => {
    await use()
    const { user } = await request(driver, sites.url('west'), 'visit', known.east.at(-1))
    assert.equal(user, '', 'The link is cut')
  }
  return { before: use, during, after: use, killed: use }
}

/** Ada logs out in the east during the network partition, and then the west gets a request with her cookie. */
function logout(sites: Sites, driver: Driver, database: 0 | 1, action: 'visit' | 'save', userAfter: string): Steps {
  let cookie = ''
  const send = (site: Site, what: Parameters<typeof request>[2]) =>
    request(driver, sites.url(site, database), what, cookie)
  return {
    async before() {
      cookie = (await send('west', 'login')).cookie
      assert.equal((await send('west', 'visit')).user, 'ada')
    },
    async during() {
      assert.equal((await send('east', 'logout')).user, '')
      const user = send('west', action).then(({ user }) => user)
      if (database === 1) assert.equal(await user, 'ada')
      // Django takes a session that it cannot read for an empty one.
      else if (driver === python) assert.equal(await user, '')
      else await assert.rejects(user, /TRYAGAIN|Failed to read session/)
    },
    after: () => inBothSites(async (site) => assert.equal((await send(site, 'visit')).user, userAfter)),
  }
}

/** Without `session.use_strict_mode`, PHP stores an empty session under an id that it does not know. */
function emptiedSession(sites: Sites): Steps {
  let cookie = ''
  return {
    async during() {
      cookie = (await request(php, sites.url('east'), 'login')).cookie
      await php.call('session', sites.url('west'), 'visit', cookie, 'not strict')
    },
    after: async () => assert.equal((await request(php, sites.url('east'), 'visit', cookie)).user, ''),
  }
}

/** Every request of Spring Session writes one field, and only that field survives a concurrent logout. */
function partialSession(sites: Sites): Steps {
  let cookie = ''
  return {
    async before() {
      cookie = (await request(spring, sites.url('west'), 'login')).cookie
    },
    async during() {
      await request(spring, sites.url('east'), 'logout', cookie)
      assert.equal((await request(spring, sites.url('west'), 'visit', cookie)).user, 'ada')
    },
    after: () =>
      inBothSites((site) => assert.rejects(request(spring, sites.url(site), 'visit', cookie), /lacks creationTime/)),
  }
}

function cache(sites: Sites, driver: Driver): Steps {
  const key = randomUUID()
  const read = () => inBothSites((site) => driver.call('get', sites.url(site), key))
  const after = async () => assert.deepEqual(await read(), ['west', 'west'])
  return {
    before: () => driver.call('set', sites.url('east'), key, 'old'),
    async during() {
      assert.deepEqual(await read(), ['old', 'old'])
      for (const site of siteNames) await driver.call('set', sites.url(site), key, site)
      assert.deepEqual(await read(), siteNames)
    },
    after,
    killed: after,
  }
}

function counters(sites: Sites, driver: Driver, call: string): Steps {
  /** One counter is older than the network partition. Both sites create the other two during it. */
  const [old, fresh, brief] = [randomUUID(), randomUUID(), randomUUID()]
  const expect = async (site: Site, key: string, total: number, requests: number, seconds?: number) =>
    assert.deepEqual(await count(driver, call, sites.urls(site, requests), key, seconds), totalsAfter(total, requests))
  return {
    before: () => expect('east', old, 0, 10),
    during: () =>
      inBothSites(async (site) => {
        await expect(site, brief, 0, 1, 8)
        await expect(site, old, 10, 5)
        await expect(site, fresh, 0, 6)
      }),
    async after() {
      await expect('west', old, 20, 1)
      await expect('east', fresh, 12, 1)
      await inBothSites(async (site) => {
        using client = await clientOf(sites.url(site))
        const key = driver === python ? `:1:${brief}` : call === 'count' ? brief : `rack::attack:0:requests:${brief}`
        assert.equal(await client.call('EXISTS', key.replace(brief, old)), 1, 'The library names its keys like this')
        await until('the counter expires', async () => (await client.call('EXISTS', key)) === 0)
      })
      await expect('west', brief, 0, 1)
    },
    async killed() {
      await expect('east', old, 21, 1)
      await expect('west', fresh, 13, 1)
    },
  }
}

/** With an ActiveSupport cache, rack-attack starts a window with `SET key 1`. */
function counterFromOne(sites: Sites): Steps {
  const key = randomUUID()
  const expect = async (site: Site, total: number) =>
    assert.deepEqual(await count(ruby, 'throttleWithCache', [sites.url(site)], key), [total])
  return { during: () => inBothSites((site) => expect(site, 1)), after: () => expect('east', 2) }
}

function locks(sites: Sites): Steps {
  const lock = (site: Site, key: string) => node.call('lock', sites.url(site, 0), key)
  const after = async () => assert.equal(await lock('west', 'second'), false)
  return {
    before: async () => assert.deepEqual(await inBothSites((site) => lock(site, 'first')), [true, false]),
    async during() {
      assert.equal(await lock('east', 'second'), true)
      await assert.rejects(lock('west', 'second'), /TRYAGAIN|UNKNOWN/)
    },
    after,
  }
}

const sessionLibraries = Object.entries({ Django: python, phpredis: php, 'connect-redis': node })
const scenario = (title: string, driver: Driver, steps: Steps): Scenario => ({ title, driver, ...steps })

export function mergingScenarios(sites: Sites): Scenario[] {
  return [
    scenario('Django: counts add up and expire', python, counters(sites, python, 'count')),
    scenario('ActiveSupport: counts add up and expire', ruby, counters(sites, ruby, 'count')),
    scenario('rack-attack: counts add up and expire', ruby, counters(sites, ruby, 'throttle')),
    scenario('rack-attack with a cache: two first requests count as one', ruby, counterFromOne(sites)),
    scenario('phpredis without strict mode: a visit undoes a login', php, emptiedSession(sites)),
    scenario('Spring Session: users stay logged in', spring, logins(sites, spring)),
    scenario('Spring Session: a visit leaves a part of a session after a logout', spring, partialSession(sites)),
    ...sessionLibraries.flatMap(([name, driver]) => [
      scenario(`${name}: users stay logged in`, driver, logins(sites, driver)),
      scenario(`${name}: a save undoes a logout`, driver, logout(sites, driver, 1, 'save', 'ada')),
      scenario(`${name}: a visit does not undo a logout`, driver, logout(sites, driver, 1, 'visit', '')),
    ]),
    ...Object.entries({ Django: python, ActiveSupport: ruby, '@keyv/redis': node }).map(([name, driver]) =>
      scenario(`${name}: the later value stays`, driver, cache(sites, driver)),
    ),
    ...table
      .filter(({ merging }) => merging !== 'refused')
      .map(({ name }) => {
        const { driver, checks } = packages[name]!
        const use = () => inBothSites((site) => Promise.all(checks.map((check) => check(sites.url(site)))))
        return scenario(name, driver, { before: use, during: use, after: use, killed: use })
      }),
  ]
}

/** These take seconds, because the west waits for the east until it notices the network partition. */
export function strongScenarios(sites: Sites): Scenario[] {
  return [
    scenario('redlock: a lock has one holder', node, locks(sites)),
    ...sessionLibraries.map(([name, driver]) =>
      scenario(`${name}: a logout holds in a strong bucket`, driver, logout(sites, driver, 0, 'save', '')),
    ),
  ]
}
