/**
 * Pauses a node with SIGSTOP while clients write. The clients abandon these writes, and write or
 * delete the same keys through other nodes. Then the node continues. Acknowledged writes must stay,
 * whether the abandoned ones wait in the sockets of clients or of other nodes.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { until } from '../../support/wait.ts'
import { type Founder, foundCluster } from '../found-cluster.ts'
import { pathOf, type ServerProcess } from '../server-process.ts'

const root = temporaryDirectory()

const pauseMs = 2500
const clientMs = 1000

function founder(name: string, shards: number): Founder {
  const flags = ['--durability', 'os', '--shards', `${shards}`, '--memory', `${96 * shards}mb`]
  return { directory: join(root, name), flags }
}

/**
 * Writes a key, and closes the connection if there is no response in time. Returns whether the
 * write was acknowledged.
 */
async function putWithShortTimeout(server: ServerProcess, key: string): Promise<boolean> {
  const url = `http://127.0.0.1:${server.ready.port}${pathOf(key)}?timeout=${clientMs}ms`
  try {
    const signal = AbortSignal.timeout(clientMs + 200)
    return (await fetch(url, { method: 'PUT', body: 'abandoned', signal })).status === 204
  } catch {
    return false
  }
}

test('Writes that clients abandoned on a paused node do not override later writes or deletes (nightly)', async () => {
  await using held = new AsyncDisposableStack()
  const [first, second, third] = await foundCluster(held, [founder('a', 1), founder('b', 2), founder('c', 1)])
  let said = ''
  await until(
    'all three hold keys',
    async () => {
      const { status, body } = await third.request('PUT', `${pathOf('all')}?w=3`, 'x')
      said = body.toString()
      return status === 204
    },
    { explain: () => said },
  )

  // HTTP is served by the node thread in `first`, and by the workers in `second`.
  for (const [paused, other] of [
    [first, second],
    [second, first],
  ] as const) {
    const keys = Array.from({ length: 24 }, (_, index) => `${paused.pid} ${index}`)
    for (const key of keys) {
      await until(`${key} is there`, async () => (await third.request('PUT', pathOf(key), 'before')).status === 204)
    }
    paused.signal('SIGSTOP')
    const startedMs = performance.now()
    const isWritten = await Promise.all(
      keys.map((key, index) => putWithShortTimeout(index % 2 === 0 ? paused : other, key)),
    )
    const abandoned = keys.filter((_, index) => !isWritten[index])
    assert.ok(abandoned.length >= keys.length / 2, 'Half of the writes went to the paused node')
    // Some of these writes wait for the paused node, too. They are retried until the other nodes
    // continue without it.
    const writeAgain = Promise.all(
      abandoned.map((key, index) =>
        until(`${key} is written again`, async () => {
          const [method, value] = index % 4 < 2 ? (['PUT', 'later'] as const) : (['DELETE', undefined] as const)
          return (await third.request(method, `${pathOf(key)}?timeout=${clientMs}ms`, value)).status === 204
        }),
      ),
    )
    await delay(Math.max(0, pauseMs - (performance.now() - startedMs)))
    paused.signal('SIGCONT')
    await writeAgain
    await until(
      'it takes writes again',
      async () => (await paused.request('PUT', `${pathOf('all')}?w=3`, 'x')).status === 204,
    )
    for (const server of [first, second, third]) {
      for (const [index, key] of abandoned.entries()) {
        const read = () => server.request('GET', `${pathOf(key)}?r=3`)
        let response = await read()
        // On a busy machine, nodes may consider each other down for a while.
        const hasResponse = async (): Promise<boolean> => {
          if (response.status === 503) response = await read()
          return response.status !== 503
        }
        await until(`${key} is read`, hasResponse, { explain: () => response.body.toString() })
        const found = response.status === 404 ? 'deleted' : response.body.toString()
        assert.equal(found, index % 4 < 2 ? 'later' : 'deleted', `${key} at port ${server.ready.port}`)
      }
    }
  }
})
