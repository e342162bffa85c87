/** A build opens the stored directory and the backup of every cluster version (record.ts). */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { connect } from '../../src/client/connect.ts'
import { supportedVersions } from '../../src/cluster/cluster-version.ts'
import { HostCatalog } from '../../src/os/catalog.ts'
import { settled } from '../../src/os/settled.ts'
import { ServerProcess } from '../process/server-process.ts'
import { temporaryDirectory, temporaryPath } from '../support/temporary-directory.ts'
import { patient } from '../support/wait.ts'
import { admin, checkContent, filesOf, runCommand, serverFlags } from './content.ts'

async function checkServer(server: ServerProcess, version: number): Promise<void> {
  await server.untilServing()
  const url = new URL(server.ready.http)
  Object.assign(url, { username: admin.name, password: admin.password })
  await using client = connect({ endpoints: [url.href], ...patient })
  await checkContent(client, version)
  const headers = { authorization: `Basic ${btoa(`${admin.name}:${admin.password}`)}` }
  assert.equal(
    JSON.parse(`${(await server.request('GET', '/v1/buckets', undefined, headers)).body}`).redisBucket,
    version === 1 ? 'strong' : 'db0',
  )
}

const { newest } = supportedVersions

function unpack(archive: string): string {
  const directory = temporaryDirectory()
  execFileSync('tar', ['-xzf', archive, '-C', directory, '--no-same-owner'])
  return directory
}

async function checkDirectory(archive: string, version: number): Promise<void> {
  const directory = unpack(archive)
  await using server = await ServerProcess.start(directory, { flags: serverFlags })
  await checkServer(server, version)
  assert.equal((await server.stop()).code, 0)
  runCommand(directory, ['verify'])
}

for (let version = 1; version <= newest; version++) {
  test(`A node starts on the stored data directory of cluster version ${version} (slow)`, () =>
    checkDirectory(filesOf(version).directory, version))
}

test('A node starts on a directory whose topology has no list of unreplaced nodes (slow)', () =>
  checkDirectory(join(import.meta.dirname, 'early-version-1', 'directory.tar.gz'), 1))

test('A topology in a form from before the first release is named as such, and not as damage (slow)', async () => {
  const directory = unpack(filesOf(1).directory)
  const catalog = await HostCatalog.open(join(directory, 'catalog'))
  const value = catalog.get('topology/topology')!.with(0, 13)
  await settled((done) => catalog.commit([{ op: 'put', key: 'topology/topology', value }], done))
  await catalog.close()
  await assert.rejects(
    ServerProcess.start(directory, { flags: serverFlags }),
    /a build from before release 0\.1\.0 wrote it.*DIRECTORY_UNUSABLE/,
  )
})

for (let version = 1; version <= newest; version++) {
  test(`The stored backup of cluster version ${version} is restored (nightly)`, async () => {
    const directory = temporaryPath()
    await using server = await ServerProcess.start(directory)
    // Users are restored only into a store that has some.
    runCommand(directory, ['user', 'add', 'operator', '--role', 'admin'], 'another password')
    runCommand(directory, ['backup', 'restore', '-'], readFileSync(filesOf(version).backup))
    await checkServer(server, version)
  })
}
