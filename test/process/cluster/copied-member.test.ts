/**
 * Copies the directory of a member. If a process starts on the copy, only one of the two processes
 * with the same node id continues. If the copy is written back into the member's own files, it acts
 * like a restored disk snapshot.
 */
import assert from 'node:assert/strict'
import {
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { basename, join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { runCommandLine } from '../../../src/cli/program.ts'
import { FakeTerminal } from '../../cli/fake-terminal.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { until } from '../../support/wait.ts'
import { pathOf, ServerProcess } from '../server-process.ts'

const root = temporaryDirectory()
const rolledBack = /its disk was restored from a snapshot/

function spawn(
  name: string,
  seeds: readonly string[],
  peer = '127.0.0.1:0',
  durability = 'os',
  shards = 1,
): ServerProcess {
  const joins = seeds.length === 0 ? [] : ['--join', seeds.join(',')]
  const flags = ['--durability', durability, '--shards', `${shards}`, '--memory', '128mb', '--peer', peer, ...joins]
  return new ServerProcess(join(root, name), { flags })
}

async function ready(server: ServerProcess): Promise<ServerProcess> {
  assert.ok(await server.isReady(), server.stderr)
  return server
}

function copy(from: string, to: string): void {
  const isSocket = (path: string): boolean => /^(lock\.|control$|api$)/.test(basename(path))
  cpSync(join(root, from), join(root, to), { recursive: true, filter: (path) => !isSocket(path) })
}

type Cluster = {
  readonly isAtRest: boolean
  readonly voters: readonly string[]
  readonly members: readonly { readonly nodeId: string; readonly address: string }[]
}

async function clusterAt(server: ServerProcess): Promise<Cluster> {
  return JSON.parse((await server.request('GET', '/v1/cluster')).body.toString()) as Cluster
}

async function addressOf(nodeId: string, requested: ServerProcess): Promise<string | undefined> {
  return (await clusterAt(requested)).members.find((member) => member.nodeId === nodeId)?.address
}

/** Checks a write and a read that both need a second replica. */
async function serves(server: ServerProcess, key: string): Promise<void> {
  const put = await server.request('PUT', `${pathOf(key)}?w=2`, key)
  assert.equal(put.status, 204, put.body.toString())
  const got = await server.request('GET', `${pathOf(key)}?r=2`)
  assert.deepEqual([got.status, got.body.toString()], [200, key])
}

test('A copy of a live member exits with an error, but a copy of a stopped member replaces it (nightly)', async () => {
  await using first = await ready(spawn('first', []))
  const seeds = [first.ready.peer!]
  await using second = await ready(spawn('second', seeds))
  await using third = await ready(spawn('third', seeds))
  const { nodeId, peer: address } = second.ready
  await until('all hold it', async () => (await third.request('PUT', `${pathOf('all')}?w=3`, 'kept')).status === 204)
  // The copy must be complete.
  await until('nothing moves', async () => (await clusterAt(second)).isAtRest)

  copy('second', 'copy')
  await using duplicate = spawn('copy', seeds)
  let written = 0
  await until('it has ended, and requests go on', async () => {
    await serves(second, `key ${written++}`)
    return duplicate.isGone && written >= 100
  })
  const { code, stderr } = await duplicate.end()
  assert.equal(code, 1, stderr)
  assert.match(stderr, new RegExp(`node id ${nodeId} is in use by a member that responds at ${address}`))
  assert.match(stderr, /DIRECTORY_UNUSABLE/)
  assert.equal(await addressOf(nodeId, first), address)

  // The copy replaces a stopped member. To the others, the member has a new address.
  await second.stop()
  await using moved = await ready(spawn('copy', seeds))
  await until('its address is agreed on', async () => (await addressOf(nodeId, third)) === moved.ready.peer)
  await until('it serves', async () => (await moved.request('GET', `${pathOf('all')}?r=3`)).status === 200)
  await using late = spawn('second', seeds, address)
  const lateEnding = await late.end()
  assert.match(lateEnding.stderr, new RegExp(`member that responds at ${moved.ready.peer}`))
  await until(
    'the one that responds is queried',
    async () => (await moved.request('GET', `${pathOf('all')}?r=3`)).status === 200,
  )

  await moved.stop()
  await using back = await ready(spawn('second', seeds, address))
  await until('its address is agreed on again', async () => (await addressOf(nodeId, third)) === address)
  await until('it serves again', async () => (await back.request('GET', `${pathOf('all')}?r=3`)).status === 200)
})

/** Restores a directory from its copy. Existing files are overwritten in place. */
function setBack(name: string, snapshot: string): void {
  const [to, from] = [join(root, name), join(root, snapshot)]
  const pathsIn = (directory: string): string[] => readdirSync(directory, { recursive: true, encoding: 'utf8' })
  for (const path of pathsIn(to)) {
    if (!existsSync(join(from, path))) rmSync(join(to, path), { recursive: true, force: true })
  }
  for (const path of pathsIn(from)) {
    if (statSync(join(from, path)).isFile()) writeFileSync(join(to, path), readFileSync(join(from, path)))
    else mkdirSync(join(to, path), { recursive: true })
  }
}

async function command(server: ServerProcess, ...words: string[]): Promise<{ code: number; text: string }> {
  const terminal = new FakeTerminal()
  const machinery = { startServer: () => assert.fail('The command must not start a server') }
  const code = await runCommandLine(
    [...words, '--endpoint', server.ready.http, '--timeout', '30s'],
    terminal,
    machinery,
  )
  return { code, text: terminal.output + terminal.errorText }
}

test('A founder notices a snapshot from the time when it ran alone (nightly)', async () => {
  const flags = ['--shards', '1', '--memory', '128mb']
  await using alone = await ready(new ServerProcess(join(root, 'founder'), { flags }))
  assert.equal((await alone.request('PUT', pathOf('{one}key'), 'old')).status, 204)
  await alone.stop()
  copy('founder', 'alone')

  await using founder = await ready(spawn('founder', [], undefined, 'sync'))
  const { peer } = founder.ready
  await using joiner = await ready(spawn('joiner', [peer!], undefined, 'sync'))
  await until('nothing moves', async () => (await clusterAt(joiner)).isAtRest)
  // A write with a context is coordinated by the node that receives it.
  const context = String((await founder.request('GET', pathOf('{one}key'))).headers['sunwise-context'])
  const put = await founder.request('PUT', `${pathOf('{one}key')}?w=all`, 'new', { 'sunwise-context': context })
  assert.equal(put.status, 204)
  await founder.kill()
  await joiner.stop()
  setBack('founder', 'alone')

  // Under its old actor, this write would get the dot of the lost one.
  await using restored = await ready(spawn('founder', [], peer, 'sync'))
  assert.equal((await restored.request('PUT', pathOf('{one}later'), 'later')).status, 204)
  await using witness = await ready(spawn('joiner', [peer!], joiner.ready.peer, 'sync'))
  await until('it notices', () => rolledBack.test(restored.stderr))
  for (const [key, value] of Object.entries({ '{one}key': 'new', '{one}later': 'later' })) {
    let body = ''
    await until(`"${key}" can be read`, async () => {
      const response = await witness.request('GET', `${pathOf(key)}?r=all`)
      body = response.body.toString()
      return response.status < 500
    })
    assert.equal(body, value)
  }
})

describe('Three members with restored or moved disks (nightly)', () => {
  const names = ['a', 'b', 'c'] as const
  type Name = (typeof names)[number]
  const nodes = {} as Record<Name, ServerProcess>
  const peers: Partial<Record<Name, string>> = {}
  const start = async (name: Name, shards = 1): Promise<void> => {
    nodes[name] = await ready(spawn(name, name === 'a' ? [] : [peers.a!], peers[name], 'sync', shards))
    peers[name] = nodes[name].ready.peer!
  }
  const put = async (name: Name, key: string, value: string, headers = {}): Promise<string> => {
    let context = ''
    await until(`all replicas have "${key}"`, async () => {
      const response = await nodes[name].request('PUT', `${pathOf(key)}?w=3`, value, headers)
      context = String(response.headers['sunwise-context'])
      return response.status === 204
    })
    return context
  }
  /** Returns the first value that a node serves. */
  const get = async (name: Name, key: string, r: number): Promise<string> => {
    let value = ''
    await until(`"${key}" can be read`, async () => {
      const { status, body } = await nodes[name].request('GET', `${pathOf(key)}?r=${r}`)
      value = body.toString()
      return status < 500
    })
    return value
  }

  before(async () => {
    for (const name of names) await start(name)
    await until('nothing moves', async () => {
      const { isAtRest, voters } = await clusterAt(nodes.c)
      return isAtRest && voters.length === 3
    })
  })
  after(() => Promise.all(Object.values(nodes).map((node) => node[Symbol.asyncDispose]())))

  test('a restart with another number of shards is not mistaken for a rollback', async () => {
    for (const shards of [2, 1]) {
      await put('a', 'key', `before ${shards} shards`)
      await nodes.c.kill()
      await start('c', shards)
      await put('c', 'key', `with ${shards} shards`)
      assert.doesNotMatch(nodes.c.stderr, rolledBack)
    }
  })

  test('a replica notices that its disk is older than one write, and reuses no dots', async () => {
    const context = await put('a', '{one}key', 'old')
    process.kill(nodes.c.pid, 'SIGSTOP')
    copy('c', 'snapshot')
    process.kill(nodes.c.pid, 'SIGCONT')
    await put('a', '{one}key', 'new', { 'sunwise-context': context })
    await nodes.c.kill()
    setBack('c', 'snapshot')
    await start('c', 2)
    assert.equal(await get('c', '{one}key', 1), 'new')
    assert.match(nodes.c.stderr, rolledBack)

    // All keys are in one partition, so that new writes would reuse the counters of lost ones.
    const keys = ['lost', 'later'].map((name) => Array.from({ length: 20 }, (_, index) => `{one}${name} ${index}`))
    for (const batch of keys) {
      await nodes.c.kill()
      setBack('c', 'snapshot')
      await start('c')
      await Promise.all(batch.map((key) => put('c', key, key)))
    }
    for (const key of keys.flat()) assert.equal(await get('a', key, 3), key)
  })

  test('barred voters are named while a member is down, and "cluster recover" keeps all members', async () => {
    assert.equal((await command(nodes.a, 'cluster', 'recover')).code, 4)
    for (const name of names) {
      await nodes[name].stop()
      copy(name, 'moved')
      rmSync(join(root, name), { recursive: true })
      renameSync(join(root, 'moved'), join(root, name))
    }
    await Promise.all([start('a'), start('b')])
    const [a, b, c] = names.map((name) => nodes[name].ready.nodeId)
    const advice = `copied or restored: ${a}, ${b}. Start ${c}, or run "sunwise cluster recover"`
    const warnings = async (): Promise<string> =>
      String(JSON.parse((await nodes.b.request('GET', '/readyz')).body.toString()).warnings)
    await until('/readyz names the barred voters', async () => (await warnings()).includes(advice))
    for (const words of [['status'], ['bucket', 'create', 'one']]) {
      // A member that has just started may be suspected for a moment, which changes the advice.
      await until(`${words[0]} names them`, async () => (await command(nodes.b, ...words)).text.includes(advice))
    }
    assert.equal((await command(nodes.b, 'cluster', 'recover')).code, 0)
    assert.equal((await command(nodes.b, 'bucket', 'create', 'one')).code, 0)
    const waits = new RegExp(`^${b} may lack data .*\\n  no progress: ${c} is down$`, 'm')
    await until('the status names the member that the resync waits for', async () =>
      waits.test((await command(nodes.b, 'status')).text),
    )

    await start('c')
    assert.equal((await command(nodes.c, 'bucket', 'create', 'two')).code, 0)
    assert.equal((await clusterAt(nodes.c)).members.length, 3)
    assert.equal(await get('b', '{one}key', 3), 'new')
  })
})
