/**
 * Pauses the node that receives some writes. Their clients give them up, or repeat them elsewhere,
 * and then write or delete the same keys. When the node continues, the later writes must stay.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { connect } from '../../../src/client/connect.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { until } from '../../support/wait.ts'
import { type Founder, foundCluster } from '../found-cluster.ts'
import { pathOf, type ServerProcess } from '../server-process.ts'

const root = temporaryDirectory()
/** So long that no write is dropped for its age. */
const timeoutMs = 60_000
const patienceMs = 400

function founder(name: string, shards: number): Founder {
  const flags = ['--durability', 'os', '--shards', `${shards}`, '--memory', `${96 * shards}mb`]
  return { directory: join(root, name), flags }
}

const originOf = (server: ServerProcess): string => `http://127.0.0.1:${server.ready.port}`

test('A write that was given up at its paused receiver replaces no later write or delete (nightly)', async () => {
  await using held = new AsyncDisposableStack()
  const servers = await foundCluster(held, [founder('a', 1), founder('b', 2), founder('c', 1)])
  const [first, second, third] = servers
  await using careful = connect({ endpoints: [originOf(third)], timeoutMs })
  // HTTP is served by the node thread in `first`, and by the workers in `second`.
  for (const paused of [first, second]) {
    await using pinned = connect({ endpoints: [originOf(paused)], timeoutMs })
    await using roaming = connect({ endpoints: servers.map(originOf), timeoutMs })
    const url = (key: string): string => `${originOf(paused)}${pathOf(key)}?timeout=${timeoutMs}ms`
    const signal = (): AbortSignal => AbortSignal.timeout(patienceMs)
    const variants: Record<string, (key: string) => Promise<unknown>> = {
      abort: (key) => assert.rejects(pinned.put(key, 'old', { signal: signal() }), { outcome: 'unknown' }),
      hangup: (key) => assert.rejects(fetch(url(key), { method: 'PUT', body: 'old', signal: signal() })),
      failover: (key) => roaming.put(key, 'old'),
    }
    const cases = Object.entries(variants).flatMap(([name, write]) =>
      Array.from({ length: 24 }, (_, index) => ({ key: `${name}-${paused.pid}-${index}`, write, index })),
    )
    const writeAll = (): Promise<unknown> => pinned.put('all', 'x', { w: 'all' })
    await writeAll()
    for (const client of [pinned, roaming]) await Promise.all(cases.map(({ key }) => client.put(key, 'first')))
    paused.signal('SIGSTOP')
    // This write shares a connection with the aborted ones, and must not keep it open.
    const patient = pinned.put('patient', 'x')
    await Promise.all(
      cases.map(async ({ key, write, index }) => {
        await write(key)
        const options = index % 4 < 2 ? {} : { context: (await careful.get(key))!.context }
        await (index % 2 === 0 ? careful.put(key, 'later', options) : careful.delete(key, options))
      }),
    )
    paused.signal('SIGCONT')
    await patient
    await until('the node has read its sockets', async () => (await paused.request('GET', '/readyz')).status === 200)
    await writeAll()
    for (const { key, index } of cases) {
      const values = (await careful.get(key, { r: 'all' }))?.values.map((value) => value.text())
      assert.deepEqual(values, index % 2 === 0 ? ['later'] : undefined, key)
    }
  }
})
