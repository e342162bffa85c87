/** Checks what docs/operations/upgrade.md promises, with builds of this release and the next (next-release.ts). */
import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { before, describe, test } from 'node:test'
import { pathToFileURL } from 'node:url'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { connect } from '../../../src/client/connect.ts'
import { supportedVersions, versionsText } from '../../../src/cluster/cluster-version.ts'
import { buildOf } from '../../../src/cluster/status.ts'
import { recordHeaderBytes } from '../../../src/engine/storage/record.ts'
import { DefaultType } from '../../../src/model/versions/content-types.ts'
import { HostCatalog } from '../../../src/os/catalog.ts'
import { buildOnce, buildWith } from '../../support/built-program.ts'
import { contentOf } from '../../support/directory-version.ts'
import { temporaryPath } from '../../support/temporary-directory.ts'
import { runProcess } from '../../support/test-process.ts'
import { until } from '../../support/wait.ts'
import { TorturedCluster, type TorturedNode } from '../../torture/tortured-cluster.ts'
import { newPacketLine, newRecordBit, nextRelease, nextReleaseName, nextVersion } from '../next-release.ts'
import { ServerProcess } from '../server-process.ts'
import { restartWith, statusAt, UpgradeLoad, urlOf } from './rolling-upgrade.ts'

const oldVersion = nextVersion - 1
const namesBoth = new RegExp(`has cluster version ${nextVersion}, and this \\w+ .* ${oldVersion}\\.`)
const timeoutMs = 30_000

/** Returns whether a stopped node has the new form of the row `bucketId`, and of the record of a key. */
async function newFormsIn(directory: string, key: string): Promise<{ row: boolean; record: boolean }> {
  await using catalog = await HostCatalog.open(join(directory, 'catalog'))
  const log = globSync(join(directory, 'log/**/*.wal'))
    .map((path) => readFileSync(path))
    .find((bytes) => bytes.includes(key))
  assert.ok(log !== undefined, `The log has the key "${key}"`)
  return {
    row: Buffer.from(catalog.get('bucketId')!).includes('nextId'),
    record: (log[log.indexOf(key) - recordHeaderBytes + 13]! & newRecordBit) !== 0,
  }
}

describe('An upgrade to a release with other formats (slow)', () => {
  const builds = { old: '', next: '' }
  const programOf = (build: keyof typeof builds): string => join(builds[build], 'main.js')
  const sunwise = (...words: string[]) => runProcess([process.execPath, programOf('next'), ...words])

  /** Starts the old release, which must exit without ever being ready. */
  async function assertOldIsRefused(directory: string, flags: readonly string[] = []): Promise<void> {
    await using server = new ServerProcess(directory, { program: programOf('old'), flags })
    assert.equal(await server.isReady(), false)
    assert.match((await server.exited).stderr, namesBoth)
  }

  before(() => {
    builds.old = buildOnce()
    builds.next = buildWith(nextRelease)
  })

  test('two sites upgrade node by node with a rollback, and no request fails (nightly)', async () => {
    const options = { random: new SeededRandom('upgrade'), hasHook: false, roundTripMs: 10, log: () => {} }
    await using cluster = new TorturedCluster({ ...options, program: programOf('old') })
    await cluster.begin(6, [], ['east', 'east', 'east', 'west', 'west', 'west'])
    const { nodes } = cluster
    const [first, last] = [nodes[0]!, nodes.at(-1)!]
    await using east = connect({ endpoints: nodes.slice(0, 3).map(urlOf), timeoutMs })
    await using west = connect({ endpoints: nodes.slice(3).map(urlOf), timeoutMs })
    await east.putBucket('merging', { conflict: 'merge' })
    await using load = new UpgradeLoad([east, west])
    const restart = (node: TorturedNode, build: keyof typeof builds, whileDown?: () => Promise<void>) =>
      restartWith(cluster, load, node, programOf(build), whileDown)
    const upgrade = () => sunwise('cluster', 'upgrade', '--endpoint', urlOf(first))
    const receivers = (): TorturedNode[] => nodes.filter(({ server }) => server!.stderr.includes(newPacketLine))
    /** Writes a row and a record on every node. */
    const writeEverywhere = async (name: string): Promise<void> => {
      await east.putBucket(name, {})
      for (const client of [east, west]) await client.put(`${name}-key`, 'text', { w: 'all' })
    }

    for (const node of nodes.slice(0, -1)) await restart(node, 'next')
    await until('the status shows the build of each node', async () => {
      const { clusterVersion, nodes: shown } = await statusAt(first.server!)
      const others = shown.filter(
        (node) => buildOf(node) !== `${nextReleaseName} (v${supportedVersions.oldest}-v${nextVersion})`,
      )
      return clusterVersion === oldVersion && others.map(({ nodeId }) => nodeId).join() === last.nodeId
    })
    assert.match(
      (await upgrade()).stderr,
      new RegExp(`the build of .* supports only ${versionsText(supportedVersions)}`),
    )

    await writeEverywhere('mixed')
    await restart(first, 'old', async () =>
      assert.deepEqual(await newFormsIn(first.directory, 'mixed-key'), { row: false, record: false }),
    )
    const rolledBack = await first.server!.request('GET', '/v1/kv/default/mixed-key?r=one')
    assert.deepEqual([rolledBack.body.toString(), rolledBack.headers['content-type']], ['text', DefaultType.text])

    for (const node of [first, last]) await restart(node, 'next')
    await until('the status suggests the last step', async () =>
      (await statusAt(last.server!)).summary.endsWith('sunwise cluster upgrade'),
    )
    assert.deepEqual(receivers(), [])
    const raised = await upgrade()
    assert.equal(raised.stdout, `raised the cluster version from ${oldVersion} to ${nextVersion}\n`, raised.stderr)
    await until('all nodes receive packets of the new format', () => receivers().length === nodes.length)

    await writeEverywhere('raised')
    await restart(last, 'next', async () => {
      assert.deepEqual(await newFormsIn(last.directory, 'raised-key'), { row: true, record: true })
      const files = contentOf(last.directory)
      await assertOldIsRefused(last.directory, last.flags)
      assert.deepEqual(contentOf(last.directory), files)
    })
    await load.advance()
    await load.finish(() => cluster.recover())
    assert.deepEqual(cluster.wrong, [])
  })

  test('a new node takes the version of its cluster, and a new cluster the newest', async () => {
    const start = (build: keyof typeof builds, flags: readonly string[]) =>
      new ServerProcess(temporaryPath(), { program: programOf(build), flags: ['--peer', '127.0.0.1:0', ...flags] })
    const joining = ({ ready }: ServerProcess): string[] => ['--join', ready.peer!, '--manual-join']

    await using old = start('old', [])
    await old.isReady()
    await using joiner = start('next', joining(old))
    await until('the new node waits to be added', () => joiner.stderr.includes('waiting for approval'))
    assert.equal(joiner.stderr.includes(`uses cluster version ${nextVersion}`), false)

    await using next = start('next', [])
    await next.isReady()
    assert.equal((await statusAt(next)).clusterVersion, nextVersion)
    await assertOldIsRefused(temporaryPath(), ['--peer', '127.0.0.1:0', ...joining(next)])
  })

  for (const how of ['the library', 'the command line'] as const) {
    test(`a store without a cluster keeps its formats until ${how} raises its version`, async () => {
      const dir = temporaryPath()
      const open = async (build: keyof typeof builds) => {
        const library: typeof import('../../../src/index.ts') = await import(
          pathToFileURL(join(builds[build], 'index.js')).href
        )
        return await library.open({ dir, shards: 1, memoryBytes: 128 * 2 ** 20 })
      }
      const write = async (build: keyof typeof builds, name: string, isUpgraded = false): Promise<void> => {
        await using store = await open(build)
        if (isUpgraded && how === 'the library')
          assert.deepEqual(await store.upgrade(), { previous: oldVersion, clusterVersion: nextVersion })
        else if (isUpgraded) assert.match((await sunwise('cluster', 'upgrade', '--data-dir', dir)).stdout, /^raised/)
        await store.putBucket(name, {})
        await store.put(`${name}-key`, 'text')
      }
      await write('old', 'first')
      await write('next', 'second')
      assert.deepEqual(await newFormsIn(dir, 'second-key'), { row: false, record: false })
      await write('old', 'third')
      await write('next', 'fourth', true)
      assert.deepEqual(await newFormsIn(dir, 'fourth-key'), { row: true, record: true })
      await assert.rejects(open('old'), { code: 'DIRECTORY_UNUSABLE', message: namesBoth })
      await using store = await open('next')
      for (const name of ['first', 'second', 'third', 'fourth'])
        assert.equal((await store.get(`${name}-key`))?.contentType, DefaultType.text)
    })
  }
})
