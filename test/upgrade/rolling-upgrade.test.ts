/**
 * Upgrades a cluster node by node, from the real code of an earlier commit. That code comes from
 * the Git history, so the test is skipped in a shallow clone.
 */
import assert from 'node:assert/strict'
import { execFileSync, spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import { connect } from '../../src/client/connect.ts'
import { protocolVersions } from '../../src/host/peer/frame.ts'
import { ClientLoad } from '../process/client-load.ts'
import { TortureRun } from '../torture/torture-run.ts'
import type { TorturedNode } from '../torture/tortured-cluster.ts'
import { until } from '../wait.ts'

/** A commit with the previous version of the peer protocol. */
const release = 'e3cad354'
const root = join(import.meta.dirname, '..', '..')
const timeoutMs = 30_000

/** Extracts the sources of `release` into a directory. Returns the path of its program. */
function extractRelease(directory: string): string {
  const archive = join(directory, 'release.tar')
  execFileSync('git', ['archive', '--output', archive, release, 'src', 'package.json'], { cwd: root })
  execFileSync('tar', ['-xf', archive, '-C', directory])
  symlinkSync(join(root, 'node_modules'), join(directory, 'node_modules'))
  return join(directory, 'src', 'main.ts')
}

/** Returns the protocol versions that a node speaks with the others. */
async function protocolsOf(node: TorturedNode): Promise<number[]> {
  const reply = await node.server!.ask('GET', '/v1/nodes')
  const { nodes } = JSON.parse(reply.body.toString()) as { nodes: { protocol?: number }[] }
  return nodes.flatMap(({ protocol }) => protocol ?? []).sort()
}

test('A rolling upgrade from the previous release fails no request and loses no write (slow)', async (t) => {
  if (spawnSync('git', ['cat-file', '-e', `${release}^{commit}`], { cwd: root }).status !== 0) {
    return t.skip(`needs the commit ${release} in the Git history`)
  }
  const directory = mkdtempSync(join(tmpdir(), 'sunwise-release-'))
  t.after(() => rmSync(directory, { recursive: true, force: true }))
  const log: string[] = []
  const explain = (): string => log.join('\n')
  await using run = new TortureRun({
    nodes: 3,
    random: new SeededRandom('rolling upgrade'),
    faults: [],
    clients: 4,
    strikeMs: 0,
    restMsMax: 0,
    program: extractRelease(directory),
    say: (line) => log.push(line),
  })
  await run.begin()
  const { cluster, facts } = run
  const endpoints = cluster.nodes.map(({ server }) => server!.ready.http)
  const more = (count: () => number): Promise<void> => {
    const target = count() + 50
    return until('50 more operations', () => count() >= target, { explain })
  }

  for (const [upgraded, node] of cluster.nodes.entries()) {
    {
      await using client = connect({ endpoints, timeoutMs })
      await using load = new ClientLoad(client, timeoutMs, 4)
      await more(() => load.done)
      await cluster.stop(node)
      await more(() => load.done)
      node.program = join(root, 'src', 'main.ts')
      await cluster.start(node)
      await cluster.untilWhole()
      await more(() => load.done)
      assert.equal(await load.finish(), 0, load.failed.join('\n'))
    }
    const { highest } = protocolVersions
    const expected = [0, 1].map((other) => (other < upgraded ? highest : highest - 1)).sort()
    assert.deepEqual(await protocolsOf(node), expected)

    // Each node misses writes once, so that hints and repair cross the versions in both directions.
    await run.round(async () => {
      for (const victim of cluster.nodes) {
        await cluster.kill(victim)
        await more(() => facts.acked)
        await cluster.start(victim)
        await cluster.untilWhole()
      }
    })
    assert.deepEqual(run.violations, [], explain())
  }
  await run.lookBack()
  assert.deepEqual([...run.violations, ...cluster.wrong], [], explain())
})
