/** A build opens the stored directory of each cluster version that it supports, and all backups (record.ts). */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { connect } from '../../src/client/connect.ts'
import { supportedVersions } from '../../src/cluster/cluster-version.ts'
import { ServerProcess } from '../process/server-process.ts'
import { temporaryDirectory, temporaryPath } from '../support/temporary-directory.ts'
import { patient } from '../support/wait.ts'
import { admin, checkContent, filesOf, runCommand, serverFlags } from './content.ts'

async function checkServer(server: ServerProcess): Promise<void> {
  await server.untilServing()
  const url = new URL(server.ready.http)
  Object.assign(url, { username: admin.name, password: admin.password })
  await using client = connect({ endpoints: [url.href], ...patient })
  await checkContent(client)
}

const { oldest, newest } = supportedVersions

for (let version = oldest; version <= newest; version++) {
  test(`A node starts on the stored data directory of cluster version ${version} (slow)`, async () => {
    const directory = temporaryDirectory()
    execFileSync('tar', ['-xzf', filesOf(version).directory, '-C', directory, '--no-same-owner'])
    await using server = await ServerProcess.start(directory, { flags: serverFlags })
    await checkServer(server)
    assert.equal((await server.stop()).code, 0)
    runCommand(directory, ['verify'])
  })
}

for (let version = 1; version <= newest; version++) {
  test(`The stored backup of cluster version ${version} is restored (nightly)`, async () => {
    const directory = temporaryPath()
    await using server = await ServerProcess.start(directory)
    // Users are restored only into a store that has some.
    runCommand(directory, ['user', 'add', 'operator', '--role', 'admin'], 'another password')
    runCommand(directory, ['backup', 'restore', '-'], readFileSync(filesOf(version).backup))
    await checkServer(server)
  })
}
