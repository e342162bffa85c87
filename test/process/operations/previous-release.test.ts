/** Runs this build in one cluster with the previous release, and with a build that has another format. */
import assert from 'node:assert/strict'
import { execFileSync, spawnSync } from 'node:child_process'
import { readFileSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import type { Bucket } from '../../../src/client/api/store.ts'
import { connect } from '../../../src/client/connect.ts'
import { supportedVersions } from '../../../src/cluster/cluster-version.ts'
import { previousRelease } from '../../frozen-formats/previous-release.ts'
import { buildIn, buildWith, builtProgram } from '../../support/built-program.ts'
import { RespClient } from '../../support/redis.ts'
import { temporaryDirectory, temporaryPath } from '../../support/temporary-directory.ts'
import { runProcess } from '../../support/test-process.ts'
import { patient, until } from '../../support/wait.ts'
import { TorturedCluster } from '../../torture/tortured-cluster.ts'
import { redisFlags, ServerProcess } from '../server-process.ts'
import { restartWith, statusAt, UpgradeLoad, urlOf } from './rolling-upgrade.ts'

const project = join(import.meta.dirname, '..', '..', '..')
const { commit, clusterVersion } = previousRelease()
const buckets = ['default', 'merging', 'strong']
const options = { random: new SeededRandom('previous release'), hasHook: false, log: () => {} }

// If the whole history lacks the commit, the pin is wrong, and the test must fail.
const git = (...words: string[]) =>
  spawnSync('git', ['--git-dir', join(project, '.git'), ...words], { encoding: 'utf8' })
const hasHistory = git('rev-parse', '--is-shallow-repository').stdout === 'false\n'
const lacks = (commit: string) =>
  !hasHistory && git('cat-file', '-e', commit).status !== 0 && 'there is no git history with that release'

/** Release 0.1.0, which has cluster version 1. */
const firstRelease = 'c955cb554cac86397c2686668748c6f2a9525af4'

function buildOf(commit: string): string {
  const copy = temporaryDirectory()
  const { status, stderr } = git('archive', '-o', join(copy, 'sources.tar'), commit)
  assert.equal(status, 0, `Cannot read the pinned commit ${commit}: ${stderr}`)
  execFileSync('tar', ['-xf', 'sources.tar'], { cwd: copy })
  const lockOf = (folder: string): string => readFileSync(join(folder, 'package-lock.json'), 'utf8')
  if (lockOf(copy) === lockOf(project)) symlinkSync(join(project, 'node_modules'), join(copy, 'node_modules'))
  else execFileSync('npm', ['ci', '--ignore-scripts', '--prefer-offline', '--no-audit'], { cwd: copy })
  return join(buildIn(copy, commit), 'main.js')
}

async function sunwise(program: string, ...words: string[]): Promise<string> {
  const { code, stdout, stderr } = await runProcess([process.execPath, program, ...words])
  assert.equal(code, 0, stderr)
  return stdout
}

/** Returns the keys of the first list of a watch. */
async function keysWithinBounds(bucket: Bucket): Promise<string[]> {
  const ready = new AbortController()
  const range = { prefix: '{feed}', gt: '{feed}1', lte: '{feed}2' }
  const events = bucket.watch({ ...range, signal: ready.signal, onReady: () => ready.abort(), ...patient })
  return await Array.fromAsync(events, ({ key }) => key)
}

test('The previous release upgrades to this build and back, and then raises its version (nightly)', {
  skip: lacks(commit),
}, async () => {
  const [previous, current] = [buildOf(commit), builtProgram()]
  const [, build] = /^sunwise (\S+\+[0-9a-f]{8}\S*) /.exec(await sunwise(current, 'version'))!
  await using cluster = new TorturedCluster({ ...options, program: previous, flags: redisFlags })
  await cluster.begin(3)
  const { nodes } = cluster
  const endpoints = nodes.map(urlOf)
  await using client = connect({ endpoints, ...patient })
  await using other = connect({ endpoints: endpoints.toReversed(), ...patient })
  await client.putBucket('merging', { conflict: 'merge' })
  for (const name of buckets) await client.bucket(name).put('saved', name)
  for (const name of buckets) for (const post of [1, 2, 3]) await client.bucket(name).put(`{feed}${post}`, name)
  using seed = await RespClient.connect(nodes[0]!.server!.redisPort)
  await seed.callPatiently('SET', 'saved', 'redis')
  await using load = new UpgradeLoad([client, other])

  let redisCount = 0
  /** Every node has the same database 0, and commits a transaction that watches an absent key. */
  const checkRedis = async (): Promise<void> => {
    for (const { server } of nodes) {
      using redis = await RespClient.connect(server!.redisPort)
      assert.equal(await redis.callPatiently('GET', 'saved'), 'redis')
      for (const command of [['WATCH', '{count}lock'], ['MULTI'], ['INCR', '{count}']])
        await redis.callPatiently(...command)
      assert.deepEqual(await redis.call('EXEC'), [++redisCount])
      assert.equal(await redis.callPatiently('PUBLISH', 'nobody', 'listens'), 0)
    }
  }
  const checkRanges = async (): Promise<void> => {
    for (const node of nodes) {
      await using own = connect({ endpoints: [urlOf(node)], ...patient })
      for (const name of buckets) {
        assert.equal(await own.bucket(name).count({ prefix: 'saved' }), 1)
        assert.deepEqual(await keysWithinBounds(own.bucket(name)), ['{feed}2'])
      }
    }
  }
  /** Both builds accept each other's contexts, and recognize a repeated increment. */
  const checkIdentities = async (): Promise<void> => {
    let context = (await client.get('shared'))?.context
    for (const node of nodes) {
      await using own = connect({ endpoints: [urlOf(node)], ...patient })
      await own.put('shared', node.name, context === undefined ? {} : { context })
      const entry = await own.get('shared')
      assert.equal(entry?.text(), node.name)
      context = entry.context
      assert.equal((await own.bucket('strong').increment('paid', 10, { idempotencyKey: 'once' })).total, 10)
    }
  }
  const checkStatus = async (version = clusterVersion): Promise<void> => {
    await load.advance()
    for (const { name, server } of nodes) {
      await until(`${name} has the reports of all nodes, and shows their builds`, async () => {
        const status = await statusAt(server!)
        assert.equal(status.clusterVersion, version)
        const shown = status.nodes.map(({ nodeId, version }) => `${nodeId} ${version}`).sort()
        const running = nodes.map(({ nodeId, server }) => `${nodeId} ${server!.ready.version}`).sort()
        return status.problems.length === 0 && shown.join() === running.join()
      })
      assert.match(
        String((await server!.request('GET', '/metrics')).body),
        /^sunwise_peer_messages_malformed_total 0$/m,
      )
    }
    await checkRedis()
    await checkRanges()
    await checkIdentities()
  }
  const checkBackup = async (writer: string, endpoint: string, reader: string): Promise<void> => {
    const backups = temporaryPath()
    await sunwise(writer, 'backup', 'create', backups, '--endpoint', endpoint)
    await using server = await ServerProcess.start(temporaryPath(), { program: reader, flags: redisFlags })
    await sunwise(reader, 'backup', 'restore', backups, '--endpoint', server.ready.http)
    await using restored = connect({ endpoints: [server.ready.http], ...patient })
    for (const name of buckets) assert.equal((await restored.bucket(name).get('saved'))?.text(), name)
    using redis = await RespClient.connect(server.redisPort)
    assert.equal(await redis.callPatiently('GET', 'saved'), 'redis')
  }

  for (const program of [current, previous, current]) {
    for (const node of nodes) {
      await restartWith(cluster, load, node, program)
      await checkStatus()
      if (program === current) assert.ok(node.server!.stderr.includes(`Sunwise ${build} serves`))
      if (node === nodes[0]) await checkBackup(program, urlOf(node), program === current ? previous : current)
    }
  }
  assert.match(await sunwise(current, 'cluster', 'upgrade', '--endpoint', endpoints[0]!), /from 2 to 3/)
  await checkStatus(supportedVersions.newest)
  await restartWith(cluster, load, nodes[0]!, current)
  await checkStatus(supportedVersions.newest)
  await checkBackup(current, endpoints[0]!, current)
  await load.finish(() => cluster.recover())
  assert.deepEqual(cluster.wrong, [])
})

test('A cluster of the first release opens whole after a stop of all nodes (nightly)', {
  skip: lacks(firstRelease),
}, async () => {
  await using cluster = new TorturedCluster({ ...options, program: buildOf(firstRelease), flags: redisFlags })
  await cluster.begin(3)
  const { nodes } = cluster
  const check = async (version: number): Promise<void> => {
    for (const node of nodes) {
      assert.equal((await statusAt(node.server!)).clusterVersion, version)
      await using own = connect({ endpoints: [urlOf(node)], ...patient })
      for (const name of buckets) {
        assert.equal((await own.bucket(name).get('saved', { r: 'one' }))?.text(), name)
        assert.equal(await own.bucket(name).get('deleted'), undefined)
        assert.equal(await own.bucket(name).count(), 1)
      }
      using redis = await RespClient.connect(node.server!.redisPort)
      assert.equal(await redis.callPatiently('GET', 'saved'), 'strong')
    }
  }
  await using client = connect({ endpoints: nodes.map(urlOf), ...patient })
  await client.putBucket('merging', { conflict: 'merge' })
  for (const name of buckets) {
    for (const key of ['saved', 'deleted']) await client.bucket(name).put(key, name)
    await client.bucket(name).delete('deleted')
  }
  await cluster.recover()
  for (const node of nodes) {
    await cluster.stop(node)
    node.program = builtProgram()
  }
  await cluster.recover()
  await check(1)
  assert.match(
    await sunwise(builtProgram(), 'cluster', 'upgrade', '--endpoint', urlOf(nodes[0]!)),
    /refuses a Redis MSET/,
  )
  await check(supportedVersions.newest)
  assert.deepEqual(cluster.wrong, [])
})

test('A build with another form of a message is named in status and log, and is not down (nightly)', async () => {
  const changed = buildWith([{ file: 'src/cluster/reports.ts', find: 'reportCodec = new Codec(', replace: '$& 1 +' }])
  await using cluster = new TorturedCluster({ ...options, program: builtProgram() })
  await cluster.begin(3)
  const odd = cluster.nodes[0]!
  await cluster.stop(odd)
  odd.program = join(changed, 'main.js')
  await cluster.start(odd)
  for (const node of cluster.nodes) {
    await until(`${node.name} names the cause`, async () => {
      const { summary, impacts, nodes } = await statusAt(node.server!)
      const unreadable = nodes.filter(({ condition }) => condition?.text === 'unreadable')
      return (
        [summary, node.server!.stderr].every((text) => /unreadable messages from \S+ \(channel reports\)/.test(text)) &&
        impacts.length === 0 &&
        nodes.every(({ liveness }) => liveness === 'up') &&
        unreadable.length === (node === odd ? 2 : 1)
      )
    })
  }
})
