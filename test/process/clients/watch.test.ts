import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { connect } from '../../../src/client/connect.ts'
import { TestProcess } from '../../support/test-process.ts'
import { until, within } from '../../support/wait.ts'
import { nextLines } from '../../support/watch.ts'
import { TorturedCluster, type TorturedNode } from '../../torture/tortured-cluster.ts'

test('Watchers follow a cluster through the loss of two nodes, and say what is degraded (nightly)', async () => {
  await using cluster = new TorturedCluster({ random: new SeededRandom('watch'), hasHook: false, log: () => {} })
  await cluster.begin(3)
  const [last, ...others] = cluster.nodes as [TorturedNode, TorturedNode, TorturedNode]
  const endpoint = last.server!.ready.http
  await using writer = connect({ endpoints: [endpoint] })
  for (const key of ['kept', 'deleted']) await writer.put(key, 'old', { w: 'all' })
  const main = join(import.meta.dirname, '../../../src/main.ts')
  await using command = new TestProcess([process.execPath, main, 'watch', '--values', '--endpoint', endpoint])

  // Each watcher starts at its first endpoint, and two of those die.
  await using held = new AsyncDisposableStack()
  const watchers = cluster.nodes.map((node) => {
    const client = held.use(connect({ endpoints: [...new Set([node.server!.ready.http, endpoint])] }))
    const lines: string[] = []
    const shown = new Map<string, string>()
    const ended = (async () => {
      for await (const { key, entry, degraded } of client.watch()) {
        lines.push(key)
        shown.set(key, `${entry?.text()}${degraded ? '?' : ''}`)
      }
    })()
    return { client, lines, shown, ended }
  })
  const untilShown = (wanted: Record<string, string>) =>
    until(
      `all watchers show ${JSON.stringify(wanted)}`,
      () => watchers.every(({ shown }) => Object.entries(wanted).every(([key, text]) => shown.get(key) === text)),
      { explain: () => JSON.stringify(watchers.map(({ shown }) => [...shown])) },
    )
  await untilShown({ kept: 'old', deleted: 'old' })
  await until('the command has printed the keys', () => command.stdout.split('\n').length === 3)

  await cluster.kill(others[0])
  await writer.delete('deleted')
  await writer.put('added', 'one')
  await untilShown({ added: 'one', deleted: 'undefined' })
  await cluster.kill(others[1])
  await writer.put('added', 'two')
  await untilShown({ added: 'two?' })
  await cluster.start(others[0])
  await untilShown({ added: 'two' })

  for (const { client, lines, ended } of watchers) {
    assert.equal(lines.filter((key) => key === 'kept').length, 1, 'A key that has not changed is reported once')
    await client.close()
    await within('the watcher ends', ended)
  }
  assert.match(command.stdout, /^put\tkept\told\n.*^delete\tdeleted\n.*^put\tadded\ttwo\n/ms)
  assert.match(command.stderr, /^warning: degraded/)
})

test('A watcher leaves a node that is cut off, and one that cannot leave is told (nightly)', async () => {
  await using cluster = new TorturedCluster({ random: new SeededRandom('cut'), hasHook: false, log: () => {} })
  await cluster.begin(3)
  const endpoints = cluster.nodes.map(({ server }) => server!.ready.http)
  await using writer = connect({ endpoints: [endpoints[1]!] })
  await writer.put('flag', 'old', { w: 'all' })
  // The first request of a client goes to its first endpoint.
  await using free = connect({ endpoints })
  await using bound = connect({ endpoints: [endpoints[0]!] })
  const degraded = Promise.withResolvers<void>()
  const watchers = [free.watch({ key: 'flag' }), bound.watch({ key: 'flag', onDegraded: degraded.resolve })] as const
  for (const events of watchers) assert.deepEqual(await nextLines(events), ['put flag old'])
  for (const other of ['n2', 'n3']) {
    cluster.links.cut('n1', other)
    cluster.links.cut(other, 'n1')
  }
  await writer.put('flag', 'new', { w: 'quorum', timeoutMs: 30_000 })
  const stale = nextLines(watchers[1])
  assert.deepEqual(await nextLines(watchers[0]), ['put flag new'])
  await within('the other watcher is told', degraded.promise)
  // A strong bucket has no degraded reads, so a watcher cannot even start.
  await assert.rejects(within('the start fails', bound.bucket('strong').watch().next()), { retryable: true })
  cluster.links.heal()
  assert.match((await stale)[0]!, /^put flag new/)
})
