/** A store with users has no peer port that admits a process without credentials. */
import assert from 'node:assert/strict'
import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { open } from '../../../src/index.ts'
import { succeed, sunwise } from '../../cli/run-command.ts'
import { Authority, writeCertificates } from '../../node/transport/certificates.ts'
import { createCertificate } from '../../support/certificates.ts'
import { hasCode } from '../../support/errors.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { patient, until } from '../../support/wait.ts'
import { Dev } from '../dev-command.ts'
import { foundCluster } from '../found-cluster.ts'
import { pathOf, requestAt, ServerProcess } from '../server-process.ts'

const small = { shards: 1, memoryBytes: 96 * 2 ** 20 }
const smallFlags = ['--shards', '1', '--memory', '96mb']
const peer = '127.0.0.1:0'
const advice = /--peer-cert.*--insecure.*ADDRESS_REFUSED/
const addRoot = (directory: string): string => `user add root --role admin --data-dir ${directory} --timeout 30s`

/** Returns the content of the files that hold the store, which leaves out the locks. */
function contentOf(directory: string): Record<string, string> {
  const files = readdirSync(directory, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile() && !entry.name.includes('lock'))
    .map((entry) => join(entry.parentPath, entry.name))
  return Object.fromEntries(files.map((path) => [path, readFileSync(path, 'base64')]))
}

async function assertStops(server: ServerProcess): Promise<void> {
  const { code, stderr } = await server.end()
  assert.notEqual(code, 0)
  assert.match(stderr, /--peer-cert.*--insecure/)
}

test('Peer port: --admin-file needs certificates or --insecure, also on loopback (slow)', async (t) => {
  const root = temporaryDirectory(t)
  const [directory, adminFile] = [join(root, 'data'), join(root, 'admin')]
  writeFileSync(adminFile, 'root:open sesame\n')
  await using server = new ServerProcess(directory, {
    flags: [...smallFlags, '--peer', peer, '--admin-file', adminFile],
  })
  assert.equal(await server.isReady(), false)
  assert.match((await server.end()).stderr, advice)
  assert.equal(existsSync(directory), false)
})

test('Peer port: a store with users does not start unprotected, and its files stay as they are (slow)', async (t) => {
  const root = temporaryDirectory(t)
  const dir = join(root, 'data')
  {
    await using alone = await open({ dir, ...small })
    await alone.put('key', 'secret', patient)
    await succeed(addRoot(dir), 'open sesame')
  }
  const before = contentOf(dir)
  const refusal = hasCode('ADDRESS_REFUSED', /`peerCertificates.certificate`.*`insecure`/)
  await assert.rejects(
    open({ dir, ...small, shards: 2, memoryBytes: 2 ** 28, peer }).then((store) => store.close()),
    refusal,
  )
  const company = new Authority('company')
  const ofService = writeCertificates(root, company.issue([], ['spiffe://example.org/billing']), [company])
  await assert.rejects(
    open({ dir, ...small, peer, peerCertificates: ofService }),
    hasCode('BAD_CONFIG', /sunwise:node/),
  )
  assert.deepEqual(contentOf(dir), before)

  for (const protection of [{ peerCertificates: await createCertificate(root, 'a') }, { insecure: true }]) {
    await using member = await open({ dir, ...small, peer, ...protection })
    assert.equal((await member.get('key', patient))?.text(), 'secret')
  }
})

test('Peer port: no node with an open port gets users from its cluster (slow)', async (t) => {
  await using held = new AsyncDisposableStack()
  const root = temporaryDirectory(t)
  const founder = (name: string, ...flags: string[]) => ({
    directory: join(root, name),
    flags: [...smallFlags, '--name', name, ...flags],
  })
  const [a, , c] = await foundCluster(held, [founder('a', '--insecure'), founder('b', '--insecure'), founder('c')])
  for (const name of ['a', 'c']) {
    const { code, errors } = await sunwise(addRoot(join(root, name)), 'open sesame')
    assert.notEqual(code, 0)
    assert.match(errors, /Cannot add the first user, because the peer port of c is open.*--insecure/)
  }
  assert.equal((await a.request('GET', pathOf('key'))).status, 404)

  // A member that misses the first user stops when it learns of it, and so does a node that joins.
  await c.kill()
  await until(
    'the first user is added',
    async () => (await sunwise(addRoot(join(root, 'a')), 'open sesame')).code === 0,
  )
  const start = (name: string, address: string, ...flags: string[]): ServerProcess => {
    const options = founder(name, '--peer', address, '--join', a.ready.peer!, ...flags)
    return held.use(new ServerProcess(options.directory, options))
  }
  await assertStops(start('c', c.ready.peer!))
  await assertStops(start('d', peer))
  const { members } = JSON.parse((await succeed(`cluster members -o json --data-dir ${join(root, 'a')}`)).output)
  assert.deepEqual(members.map(({ name }: { name: string }) => name).sort(), ['a', 'b', 'c'])
  const again = start('c', c.ready.peer!, '--insecure')
  assert.ok(await again.isReady(), again.stderr)
  assert.equal((await again.request('GET', pathOf('key'))).status, 401)
})

for (const layout of [
  ['--nodes', '2'],
  ['--sites', '2', '--nodes', '1'],
]) {
  test(`Peer port: dev ${layout.join(' ')} takes a first user, restarts with it, and admits no other process (nightly)`, async (t) => {
    const root = temporaryDirectory(t)
    const directory = join(root, 'dev')
    {
      await using dev = await Dev.start(directory, ...layout)
      await dev.write(0, 'key', 'secret')
      await succeed(addRoot(join(directory, 'n1')), 'open sesame')
      assert.equal((await dev.stop()).code, 0, dev.stderr)
    }
    await using dev = await Dev.start(directory, ...layout)
    const port = Number(new URL(dev.nodes[1]!.http).port)
    const authorization = `Basic ${btoa('root:open sesame')}`
    const read = () => requestAt(port, false, 'GET', pathOf('key'), undefined, { authorization })
    await until('the user reads the key', async () => (await read()).body.toString() === 'secret')

    const flags = [...smallFlags, '--peer', peer, '--join', dev.nodes[0]!.peer, '--insecure']
    await using other = new ServerProcess(join(root, 'other'), { flags })
    await until('it is refused', () => other.stdout !== '' || /has certificates/.test(other.stderr), other.waiting())
    assert.equal(other.stdout, '')
  })
}
