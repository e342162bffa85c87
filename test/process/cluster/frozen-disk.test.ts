/** Real processes whose file system is frozen, as it is for a snapshot. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { connect } from '../../../src/client/connect.ts'
import { ThreadLimits } from '../../../src/config.ts'
import { ControlClient } from '../../../src/node/data-directory/control-socket.ts'
import { succeed } from '../../cli/run-command.ts'
import { LoopDisks, lacksLoopDisks } from '../../support/loop-disks.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { patient, until, within } from '../../support/wait.ts'
import { foundCluster } from '../found-cluster.ts'
import { pathOf, problemOf, ServerProcess } from '../server-process.ts'

const options = { skip: lacksLoopDisks() }
const names = ['n1', 'n2', 'n3']

/** A request that gets no response fails the test, because the file system thaws only afterwards. */
const statusOf = async (server: ServerProcess, method: string, path: string): Promise<number> =>
  (await server.request(method, path, method === 'PUT' ? 'during' : undefined)).status

test('Members keep their time limits while their file systems are frozen (nightly)', options, async () => {
  await using held = new AsyncDisposableStack()
  const disks = held.use(await LoopDisks.create('ext4', names))
  const { wrapper } = disks
  const founders = names.map((name) => ({
    directory: join(disks.pathOf(name), 'data'),
    wrapper,
    flags: ['--shards', '1'],
  }))
  const servers = await foundCluster(held, founders)
  const first = servers[0]!
  const paths = ['default', 'strong'].map((bucket) => `/v1/kv/${bucket}/key`)
  const untilWritten = async (): Promise<void> => {
    for (const path of paths)
      await until(`${path} is written`, async () => (await statusOf(first, 'PUT', path)) === 204)
  }
  await untilWritten()
  {
    using frozen = new DisposableStack()
    frozen.use(disks.freeze('n1'))
    // `doctor` asks this, and the node reads its catalog for it.
    const control = await ControlClient.connect(join(disks.outsidePathOf('n1'), 'data'))
    held.defer(() => control!.close())
    assert.deepEqual(await within('the node names its damage', control!.damage()), [])
    await untilWritten()
    await until('the node is not ready', async () => (await statusOf(first, 'GET', '/readyz')) === 503)

    for (const name of names.slice(1)) frozen.use(disks.freeze(name))
    for (const server of servers) {
      for (const path of paths) assert.ok([503, 504].includes(await statusOf(server, 'PUT', `${path}2?timeout=500ms`)))
      for (const path of ['/healthz', '/metrics', '/v1/status']) assert.equal(await statusOf(server, 'GET', path), 200)
    }
  }
  await untilWritten()
  for (const server of servers) {
    await server.untilServing()
    assert.doesNotMatch(server.stderr, /shard\.crashed/)
  }
})

test(
  'A member with a frozen file system follows buckets and users, and passes changes on (slow)',
  options,
  async () => {
    await using held = new AsyncDisposableStack()
    const disks = held.use(await LoopDisks.create('ext4', ['n1']))
    const root = temporaryDirectory()
    const flags = ['--shards', '1', '--insecure']
    const servers = await foundCluster(held, [
      { directory: join(disks.pathOf('n1'), 'data'), wrapper: disks.wrapper, flags },
      { directory: join(root, 'n2'), flags },
      { directory: join(root, 'n3'), flags },
    ])
    const [frozen, healthy] = servers
    const command = (line: string, input?: string) => succeed(`${line} --data-dir ${join(root, 'n2')}`, input)
    await command('user add root --role admin', 'open sesame')
    const createToken = async () => JSON.parse((await command('token create root -o json')).output)
    const [revoked, kept] = [await createToken(), await createToken()]
    const send = ({ token }: { token: string }, method: string, path: string, body?: string) =>
      frozen.request(method, path, body, { authorization: `Bearer ${token}`, 'content-type': 'application/json' })
    assert.equal((await send(revoked, 'GET', '/v1/buckets')).status, 200)

    using _ = disks.freeze('n1')
    await using client = connect({ endpoints: [frozen.ready.http, healthy.ready.http], token: kept.token, ...patient })
    const refused = problemOf(await send(kept, 'PUT', '/v1/buckets/refused', '{}'))
    assert.deepEqual([refused.code, refused.outcome], ['NOT_READY', 'none'])
    await client.putBucket('carts')
    await command(`token revoke ${revoked.id}`)
    const created = await createToken()
    await until('the node knows the new token', async () => (await send(created, 'GET', '/v1/buckets')).status === 200)
    assert.equal((await send(revoked, 'GET', '/v1/buckets')).status, 401)
    await until('the node writes', async () => (await send(created, 'PUT', '/v1/kv/carts/ada', '1')).status === 204)
    assert.equal((await send(created, 'GET', '/v1/buckets/refused')).status, 404)
  },
)

test('A single server continues after its file system was frozen (nightly)', options, async () => {
  await using disks = await LoopDisks.create('ext4', ['n1'])
  const directory = join(disks.pathOf('n1'), 'data')
  await using server = await ServerProcess.start(directory, { wrapper: disks.wrapper, flags: ['--shards', '1'] })
  let put: Promise<number>
  {
    using _ = disks.freeze('n1')
    put = statusOf(server, 'PUT', pathOf('key'))
    await delay(ThreadLimits.workerHangMs + 2000)
  }
  assert.ok([204, 504].includes(await put))
  // The server cannot tell how long a request has waited that it reads right after the thaw. It may
  // refuse that one, but only once it has caught up.
  const next = await server.request('PUT', pathOf('key'), 'after')
  if (next.status !== 204) assert.match(problemOf(next).detail, /paused past the deadline and did not start/)
  assert.equal(await statusOf(server, 'PUT', pathOf('key')), 204)
  assert.doesNotMatch(server.stderr, /shard\.crashed/)
})
