/** Real processes whose file system is frozen, as it is for a snapshot. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { ThreadLimits } from '../../../src/config.ts'
import { ControlClient } from '../../../src/node/data-directory/control-socket.ts'
import { LoopDisks, lacksLoopDisks } from '../../support/loop-disks.ts'
import { until, within } from '../../support/wait.ts'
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
