/** What a restore keeps beside the keys: the order of fencing tokens, and `heal-after`. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { BackupBytes, preambleOf } from '../../../src/cli/backup/backup-format.ts'
import { tryLock } from '../../../src/client/adapters/lock.ts'
import type { Store } from '../../../src/client/api/store.ts'
import { connect } from '../../../src/client/connect.ts'
import { open } from '../../../src/index.ts'
import { succeed, sunwise } from '../../cli/run-command.ts'
import { serverFlags } from '../../stored-formats/content.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { foundCluster } from '../found-cluster.ts'
import { ServerProcess } from '../server-process.ts'

const flags = ['--shards', '1']
const storedFormats = join(import.meta.dirname, '../../stored-formats')
const envOf = ({ ready }: ServerProcess) => ({
  SUNWISE_ENDPOINT: `http://127.0.0.1:${ready.port}`,
  SUNWISE_TIMEOUT: '30s',
})

async function startCluster(held: AsyncDisposableStack, root: string, more: string[] = []): Promise<ServerProcess> {
  const founders = ['a', 'b'].map((name) => ({ directory: join(root, name), flags: [...flags, ...more] }))
  return (await foundCluster(held, founders))[0]!
}

async function tokenIn(store: Store): Promise<string> {
  await using lock = (await tryLock(store, 'report'))!
  return lock.token
}

async function tokenAt(server: ServerProcess): Promise<string> {
  await using store = await connect(envOf(server).SUNWISE_ENDPOINT)
  return await tokenIn(store)
}

async function restore(server: ServerProcess, line: string): Promise<string> {
  const { code, errors } = await sunwise(`backup restore ${line}`, '', envOf(server))
  assert.equal(code, 0, errors)
  return errors
}

const healAfterAt = async (server: ServerProcess): Promise<string> =>
  (await sunwise('cluster heal-after', '', envOf(server))).output.trim()

test('Restores keep fencing tokens growing through clusters, servers and the library (slow)', {
  timeout: 180_000,
}, async (t) => {
  const root = temporaryDirectory(t)
  const [first, second] = [join(root, 'first-backups'), join(root, 'second-backups')]
  const tokens: string[] = []
  {
    await using held = new AsyncDisposableStack()
    const original = await startCluster(held, join(root, 'original'))
    await succeed('cluster heal-after off', '', envOf(original))
    await succeed(`backup create ${first}`, '', envOf(original))
    tokens.push(await tokenAt(original))
  }
  const single = join(root, 'single')
  {
    await using server = await ServerProcess.start(single, { flags })
    assert.match(await restore(server, first), /heal-after was off, but a single server has no such setting/)
    await succeed(`backup create ${second}`, '', envOf(server))
    tokens.push(await tokenAt(server))
  }
  {
    await using store = await open({ dir: single, shards: 1 })
    tokens.push(await tokenIn(store))
  }
  {
    // The restored server becomes a cluster.
    await using server = await ServerProcess.start(single, { flags: [...flags, '--peer', '127.0.0.1:0'] })
    await server.untilServing()
    tokens.push(await tokenAt(server))
    await succeed('cluster heal-after 10m', '', envOf(server))
    assert.match(await restore(server, `${first} --overwrite`), /heal-after stays 10m, as it was set here, but was off/)
    assert.equal(await healAfterAt(server), '10m')
    tokens.push(await tokenAt(server))
  }
  await using held = new AsyncDisposableStack()
  const cluster = await startCluster(held, join(root, 'new'), ['--site', 'north'])
  await restore(cluster, second)
  tokens.push(await tokenAt(cluster))
  assert.equal(await healAfterAt(cluster), '10m')
  assert.match(
    await restore(cluster, `${first} --overwrite`),
    /this cluster has the site north, and that of the backup/,
  )
  tokens.push(await tokenAt(cluster))
  assert.equal(await healAfterAt(cluster), 'off')
  assert.deepEqual(tokens, [...new Set(tokens)].sort())
})

test('A restore into a store of cluster version 1 says that tokens may be lower (slow)', async (t) => {
  const [root, directory] = [temporaryDirectory(t), temporaryDirectory(t)]
  execFileSync('tar', ['-xzf', join(storedFormats, 'version-1/directory.tar.gz'), '-C', directory, '--no-same-owner'])
  await using server = await ServerProcess.start(directory, { flags: [...serverFlags, '--insecure'] })
  await server.untilServing()
  const run = async (line: string): Promise<string> => {
    const { code, errors } = await sunwise(`${line} --data-dir ${directory} --timeout 30s`)
    assert.equal(code, 0, errors)
    return errors
  }
  await run(`backup create ${root}/backups`)
  const file = join(root, 'backups/backup-000001/backup.sunwise')
  assert.deepEqual(readFileSync(file).subarray(0, BackupBytes.preamble), preambleOf(3), 'the last release reads it')
  const line = `backup restore ${file} --overwrite`
  assert.match(await run(line), /fencing tokens may be lower.*"sunwise cluster upgrade" first/)
  await run('cluster upgrade')
  assert.doesNotMatch(await run(line), /fencing/)
})
