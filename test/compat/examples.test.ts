/** Runs the programs of examples/ on three nodes, and kills one of the nodes. */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { foundCluster } from '../process/found-cluster.ts'
import { range } from '../support/concurrency.ts'
import { compatSkip, linkCompatPackages, withSources } from '../support/sources.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { runProcess, TestProcess } from '../support/test-process.ts'
import { until, within } from '../support/wait.ts'
import { Browser } from './browser.ts'

const examples = join(import.meta.dirname, '..', '..', 'examples')
const read = (...path: string[]): string => readFileSync(join(examples, ...path), 'utf8')

test('Examples: each is tested, with the versions of the packages that it names', () => {
  // redis-app.test.ts runs redis-app, and test/browser/shop.test.ts runs shop.
  assert.deepEqual(readdirSync(examples), ['fastify', 'redis-app', 'shop', 'transfers'])
  const tested = JSON.parse(readFileSync(join(import.meta.dirname, 'package.json'), 'utf8')).devDependencies
  for (const name of ['fastify', 'redis-app']) {
    const { sunwise: _, ...named } = JSON.parse(read(name, 'package.json')).dependencies
    assert.deepEqual({ ...tested, ...named }, tested)
  }
})

test('Examples: they work on three nodes, also when one is killed (nightly)', async (t) => {
  await using held = new AsyncDisposableStack()
  const directory = temporaryDirectory(t)
  linkCompatPackages(directory)
  const flags = ['--shards', '1', '--memory', '128mb']
  const nodes = await foundCluster(
    held,
    ['a', 'b', 'c'].map((name) => ({ directory: join(directory, name), flags })),
  )
  const endpoints = nodes.map(({ ready }) => ready.http)
  const commandOf = (name: string): string[] => {
    const path = join(directory, `${name}.mts`)
    // On a busy machine, a request can take longer than the default time limit.
    const program = read(name, 'main.ts').replace('connect({ ', 'connect({ timeoutMs: 60_000, ')
    writeFileSync(path, withSources(program, endpoints))
    return [process.execPath, path]
  }
  const printsItsReadme = async (name: string): Promise<void> => {
    const { code, stdout, stderr } = await runProcess(commandOf(name))
    const shown = /```text\n([^`]*)```/.exec(read(name, 'README.md'))![1]
    assert.deepEqual({ code, stdout, stderr }, { code: 0, stdout: shown, stderr: '' })
  }

  await t.test('transfers', () => printsItsReadme('transfers'))

  await t.test('fastify: no request fails and no count is lost while a node dies', { skip: compatSkip }, async () => {
    const [command, env] = [commandOf('fastify'), { SECRET: 's'.repeat(32), PORT: '0' }]
    const copies = [0, 1].map(() => held.use(new TestProcess(command, { env })))
    const origins = await Promise.all(copies.map((copy) => within('it listens', copy.nextLine(), copy.waiting())))
    assert.ok(origins[0] && origins[1], copies[0]!.stderr)
    // So many users that the killed node leads the partition of some.
    const users = Array.from(range(12), () => new Browser(origins[0]!))
    const logins = await Promise.all(users.map((user, index) => user.request(`/login/user${index}`, 'POST')))
    for (const { status, text } of logins) assert.equal(status, 200, text)
    const report = async (index: number) => (await new Browser(origins[index % 2]!).request('/report')).status
    assert.deepEqual(await Promise.all([0, 1, 2].map(report)), [200, 200, 200])

    let responses = 0
    let responsesMax = Number.POSITIVE_INFINITY
    const browsing = Promise.all(
      users.map(async (user, index) => {
        while (responses < responsesMax) {
          user.origin = origins[responses++ % 2]!
          assert.equal((await user.request('/me')).text, `{"user":"user${index}"}`)
        }
      }),
    )
    await Promise.race([browsing, until('the users are browsing', () => responses > 40)])
    await nodes[0]!.kill()
    responsesMax = responses + 60
    const [statuses] = await Promise.all([Promise.all([3, 4, 5, 6].map(report)), browsing])
    assert.deepEqual(statuses.sort(), [200, 200, 429, 429])
    const thief = users[0]!.copy()
    await users[0]!.request('/logout', 'POST')
    assert.equal((await thief.request('/me')).text, '{"user":null}')
  })

  await nodes[0]!.kill()
  await t.test('transfers, on two nodes', () => printsItsReadme('transfers'))
})
