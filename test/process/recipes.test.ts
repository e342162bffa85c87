/**
 * Runs the code of docs/recipes with concurrent calls, on one cluster of three nodes. Each page is
 * loaded three times, as three applications that use one node each.
 */
import assert from 'node:assert/strict'
import { mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { connect } from '../../src/client/connect.ts'
import { compatSkip, linkCompatPackages, needsCompatPackages, withSources } from '../support/sources.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { foundCluster } from './found-cluster.ts'

const root = join(import.meta.dirname, '..', '..')
const recipes = join(root, 'docs', 'recipes')

/** The functions that a page defines. */
type Application = Readonly<Record<string, (...values: unknown[]) => Promise<unknown>>>

function programOf(name: string): string {
  const blocks = readFileSync(join(recipes, name), 'utf8').matchAll(/^```ts\n([\s\S]*?)\n```$/gm)
  return [...blocks].map(([, block]) => block).join('\n')
}

/** Runs the program of a page with a client of one node. The store stays open. */
async function load(name: string, endpoint: string, path: string): Promise<Application> {
  const client = JSON.stringify(join(root, 'src', 'client', 'connect.ts'))
  const program = withSources(programOf(name).replace(/^import .* from 'sunwise(\/client)?'$/gm, ''), [])
    .replace(
      /^await using store = .*$/m,
      `export const store = connect({ endpoints: ['${endpoint}'], timeoutMs: 60_000 })`,
    )
    .replaceAll(/^(async function|const keyv)/gm, 'export $1')
    .replace("'./old'", JSON.stringify(`${path}.level`))
  writeFileSync(path, `import { connect } from ${client}\nconst console = { log() {} }\n${program}`)
  return await import(path)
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

const checks: Readonly<Record<string, (applications: readonly Application[]) => Promise<void>>> = {
  'cache.md': async (applications) => {
    let loads = 0
    const cached = (application: Application) =>
      application['cached']!('hot', 600_000, async () => ({ loads: ++loads > 0 }))
    for (const value of await atOnce(applications, 150, cached)) assert.deepEqual(value, { loads: true })
    const first = loads
    assert.ok(first <= applications.length, `${first} loads`)
    await atOnce(applications, 150, cached)
    assert.equal(loads, first)
  },
  'cart.md': async (applications) => {
    await atOnce(applications, 30, (each, index) => each['add']!('bob', `item${index}`, 2))
    await Promise.all([
      atOnce(applications, 30, (each) => each['add']!('bob', 'item0', 1)),
      atOnce(applications, 28, (each, index) => each['remove']!('bob', `item${index + 1}`)),
    ])
    for (const each of applications) assert.deepEqual(await each['itemsOf']!('bob'), { item0: 32, item29: 2 })
  },
  'from-keyv-or-level.md': async (applications) => {
    const values = ['Ada', '42', 42, '', null, false, { a: ['b'] }]
    const keyvs = applications.map((each) => each['keyv'] as unknown as Application)
    await atOnce(keyvs, values.length, (each, index) => each['set']!(`keyv${index}`, values[index], 600_000))
    const read = await atOnce(keyvs.toReversed(), values.length + 1, (each, index) => each['get']!(`keyv${index}`))
    assert.deepEqual(read, [...values, undefined])
  },
  'large-set.md': async (applications) => {
    const memberOf = (index: number): string => `member${1000 + index}`
    await atOnce(applications, 300, (each, index) => each['add']!('bob', memberOf(index)))
    await atOnce(applications, 298, (each, index) => each['remove']!('bob', memberOf(index + 1)))
    for (const each of applications) assert.deepEqual(await each['membersOf']!('bob'), [0, 299].map(memberOf))
  },
  'rate-limiter.md': async (applications) => {
    const passed = async (call: string, nameOf: (index: number) => string) => {
      const results = await atOnce(applications, 150, (each, index) => each[call]!(nameOf(index)))
      return results.filter((result) => result === true || result === 200).length
    }
    for (const call of ['statusOf', 'isAllowed']) {
      assert.equal(await passed(call, () => '10.0.0.1'), 3)
      assert.equal(await passed(call, (index) => `10.0.1.${index}`), 150)
    }
  },
  'sessions.md': async (applications) => {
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
}

test('Every recipe with code has a check with concurrent calls', () => {
  assert.deepEqual(
    readdirSync(recipes).filter((name) => programOf(name) !== ''),
    Object.keys(checks),
  )
})

test('The recipes work with concurrent calls on three nodes (slow)', async (t) => {
  await using held = new AsyncDisposableStack()
  const directory = temporaryDirectory(t)
  symlinkSync(join(root, 'node_modules'), join(directory, 'node_modules'))
  const programs = join(directory, 'programs')
  mkdirSync(programs)
  linkCompatPackages(programs)
  const flags = ['--shards', '1', '--memory', '128mb', '--durability', 'os']
  const founders = ['a', 'b', 'c'].map((name) => ({ directory: join(directory, name), flags }))
  const nodes = await foundCluster(held, founders)
  for (const [name, check] of Object.entries(checks)) {
    await t.test(name, { skip: needsCompatPackages(programOf(name)) && compatSkip }, async () => {
      const applications: Application[] = []
      for (const [index, { ready }] of nodes.entries()) {
        const application = await load(name, ready.http, join(programs, `${name}.${index}.mts`))
        held.use(application['store'] as unknown as AsyncDisposable)
        applications.push(application)
      }
      await check(applications)
    })
  }
  await t.test('update() keeps the expiry through every node', async () => {
    const stores = nodes.map(({ ready }) =>
      held.use(connect({ endpoints: [ready.http], timeoutMs: 60_000 })).bucket('strong'),
    )
    const { expiresAtMs } = await stores[0]!.put('count', 0, { ttlMs: 600_000 })
    await Promise.all(stores.map((store) => store.update<number>('count', (count) => count! + 1)))
    const entry = (await stores[0]!.get('count'))!
    assert.deepEqual([entry.json(), entry.expiresAtMs], [3, expiresAtMs])
  })
})
