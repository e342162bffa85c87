/**
 * Copies the directory of a member. If a process starts on the copy, only one of the two processes
 * with the same node id continues. If the copy is written back into the member's own files, it acts
 * like a restored disk snapshot.
 */
import assert from 'node:assert/strict'
import { cpSync, existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { after, test } from 'node:test'
import { until } from '../wait.ts'
import { pathOf, ServerProcess } from './server-process.ts'

const root = mkdtempSync(join(tmpdir(), 'sunwise-copied-'))
after(() => rmSync(root, { recursive: true, force: true }))

function spawn(name: string, seeds: readonly string[], peer = '127.0.0.1:0', durability = 'os'): ServerProcess {
  const joins = seeds.length === 0 ? [] : ['--join', seeds.join(',')]
  const flags = ['--durability', durability, '--shards', '1', '--memory', '96mb', '--peer', peer, ...joins]
  return ServerProcess.spawn(join(root, name), { flags })
}

async function ready(server: ServerProcess): Promise<ServerProcess> {
  assert.ok(await server.isReady(), server.said)
  return server
}

function copy(from: string, to: string): void {
  const isSocket = (path: string): boolean => /^(lock\.|control$)/.test(basename(path))
  cpSync(join(root, from), join(root, to), { recursive: true, filter: (path) => !isSocket(path) })
}

type Cluster = {
  readonly isAtRest: boolean
  readonly members: readonly { readonly nodeId: string; readonly address: string }[]
}

async function clusterAt(server: ServerProcess): Promise<Cluster> {
  return JSON.parse((await server.ask('GET', '/v1/cluster')).body.toString()) as Cluster
}

async function addressOf(nodeId: string, asked: ServerProcess): Promise<string | undefined> {
  return (await clusterAt(asked)).members.find((member) => member.nodeId === nodeId)?.address
}

/** Checks a write and a read that both need a second replica. */
async function serves(server: ServerProcess, key: string): Promise<void> {
  const put = await server.ask('PUT', `${pathOf(key)}?w=2`, key)
  assert.equal(put.status, 204, put.body.toString())
  const got = await server.ask('GET', `${pathOf(key)}?r=2`)
  assert.deepEqual([got.status, got.body.toString()], [200, key])
}

test('A copy of a live member exits with an error, but a copy of a stopped member replaces it (slow)', async () => {
  await using first = await ready(spawn('first', []))
  const seeds = [first.ready.peer!]
  await using second = await ready(spawn('second', seeds))
  await using third = await ready(spawn('third', seeds))
  const { nodeId, peer: address } = second.ready
  await until('all hold it', async () => (await third.ask('PUT', `${pathOf('all')}?w=3`, 'kept')).status === 204)
  // The copy must be complete.
  await until('nothing moves', async () => (await clusterAt(second)).isAtRest)

  copy('second', 'copy')
  await using twin = spawn('copy', seeds)
  let written = 0
  await until('it has ended, and requests go on', async () => {
    await serves(second, `key ${written++}`)
    return twin.isGone && written >= 100
  })
  const { code, said } = await twin.end()
  assert.equal(code, 1, said)
  assert.match(said, new RegExp(`node id ${nodeId} is in use by a member that answers at ${address}`))
  assert.match(said, /DIRECTORY_UNUSABLE/)
  assert.equal(await addressOf(nodeId, first), address)

  // The copy replaces a stopped member. To the others, the member has a new address.
  await second.stop()
  await using moved = await ready(spawn('copy', seeds))
  await until('its address is agreed on', async () => (await addressOf(nodeId, third)) === moved.ready.peer)
  await until('it serves', async () => (await moved.ask('GET', `${pathOf('all')}?r=3`)).status === 200)
  await using late = spawn('second', seeds, address)
  const lateEnding = await late.end()
  assert.match(lateEnding.said, new RegExp(`member that answers at ${moved.ready.peer}`))
  await until(
    'the one that answers is asked',
    async () => (await moved.ask('GET', `${pathOf('all')}?r=3`)).status === 200,
  )

  await moved.stop()
  await using back = await ready(spawn('second', seeds, address))
  await until('its address is agreed on again', async () => (await addressOf(nodeId, third)) === address)
  await until('it serves again', async () => (await back.ask('GET', `${pathOf('all')}?r=3`)).status === 200)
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
  }
}

test('A member restored from an old disk snapshot loses none of its later writes (slow)', async () => {
  await using first = await ready(spawn('base', []))
  const seeds = [first.ready.peer!]
  await using second = await ready(spawn('other', seeds))
  const start = (): Promise<ServerProcess> => ready(spawn('back', seeds, '127.0.0.1:0', 'sync'))
  // All keys are in one partition, so that the new writes reuse the counters of the old ones.
  const keysOf = (name: string): string[] => Array.from({ length: 100 }, (_, index) => `{one}${name} ${index}`)
  const write = async (server: ServerProcess, name: string): Promise<void> => {
    const replies = await Promise.all(keysOf(name).map((key) => server.ask('PUT', pathOf(key), key)))
    for (const { status, body } of replies) assert.equal(status, 204, `${body}\n${server.said}`)
  }
  {
    await using third = await start()
    await until('all hold it', async () => (await third.ask('PUT', `${pathOf('all')}?w=3`, 'kept')).status === 204)
    await until('nothing moves', async () => (await clusterAt(third)).isAtRest)
    await third.kill()
  }
  copy('back', 'snapshot')
  {
    await using third = await start()
    await write(third, 'old')
    await third.kill()
  }
  setBack('back', 'snapshot')
  await using third = await start()
  await write(third, 'new')
  const read = async (key: string): Promise<void> => {
    for (const server of [first, second]) {
      const { status, body } = await server.ask('GET', `${pathOf(key)}?r=2`)
      assert.deepEqual([status, body.toString()], [200, key])
    }
  }
  await Promise.all([...keysOf('old'), ...keysOf('new')].map(read))
})
