/** Tests servers with TLS for clients: their address rules, reloading, and the proxies of the docs. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { copyFileSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { connect as connectSecurely } from 'node:tls'
import { examine } from '../../../src/cli/node/doctor-command.ts'
import { connect } from '../../../src/client/connect.ts'
import type { CertificateFiles } from '../../../src/config.ts'
import { createCertificate, peerFlagsOf, pemOf } from '../../support/certificates.ts'
import { range } from '../../support/concurrency.ts'
import { lacksProgram } from '../../support/facilities.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { program, runProcess } from '../../support/test-process.ts'
import { unusedPort } from '../../support/unused-port.ts'
import { until } from '../../support/wait.ts'
import { faultEnvironment, giveOrder } from '../faults.ts'
import { startProxy } from '../proxy-process.ts'
import { pathOf, requestAt, ServerProcess } from '../server-process.ts'

const root = temporaryDirectory()
const certs = join(root, 'certs')
const admin = { user: 'admin', password: 'a long password' }
const adminFile = join(root, 'admin.txt')
writeFileSync(adminFile, `${admin.user}:${admin.password}\n`, { mode: 0o600 })
const asAdmin = { Authorization: `Basic ${btoa(`${admin.user}:${admin.password}`)}` }
const small = ['--shards', '1', '--memory', '96mb']
const tlsFlags = ({ certificate, key }: CertificateFiles): string[] => ['--tls-cert', certificate, '--tls-key', key]

test('A server that others can reach starts only with TLS and users, and --insecure keeps its users (nightly)', async () => {
  const directory = join(root, 'rules')
  const files = await createCertificate(certs, 'rules')
  const everywhere = [...small, '--http', '0.0.0.0:0']
  for (const [flags, advice] of [
    [[...everywhere, '--admin-file', adminFile], /needs TLS: give --tls-cert.*ADDRESS_REFUSED/],
    [[...everywhere, ...tlsFlags(files)], /needs users: .*--admin-file.*ADDRESS_REFUSED/],
    [[...small, '--behind-tls-proxy'], /A proxy exposes this server, so it needs users.*ADDRESS_REFUSED/],
    [['--tls-cert', files.certificate], /must be used together/],
  ] as const) {
    await using refused = new ServerProcess(directory, { flags })
    const { code, stderr } = await refused.end()
    assert.equal(code, 2)
    assert.match(stderr, advice)
  }
  for (const flags of [['--behind-tls-proxy', '--admin-file', adminFile], ['--insecure']]) {
    await using server = await ServerProcess.start(directory, { flags: [...everywhere, ...flags] })
    assert.equal((await server.request('PUT', pathOf('key'), 'value')).status, 401)
    assert.equal((await server.request('PUT', pathOf('key'), 'value', asAdmin)).status, 204)
  }
})

test('A node that needs users and joins a cluster without any accepts nobody until it has one (nightly)', async () => {
  const directory = join(root, "it's locked")
  const [port, peer] = [await unusedPort(), `127.0.0.1:${await unusedPort()}`]
  const flags = [...small, '--http', `0.0.0.0:${port}`, '--behind-tls-proxy', '--peer', peer, '--join', peer]
  flags.push(...peerFlagsOf(await createCertificate(certs, 'locked')))
  await using node = new ServerProcess(directory, { flags })
  const readiness = async () => (await requestAt(port, false, 'GET', '/readyz').catch(() => undefined))?.body.toString()
  await until('it waits', async () => (await readiness())?.includes('waiting for a cluster') === true, node.waiting())
  assert.equal((await requestAt(port, false, 'POST', '/v1/cluster/init')).status, 401)
  const sunwise = async (...words: string[]): Promise<void> => {
    const command = ['sh', '-c', `echo '${admin.password}' | "$@"`, 'sh', process.execPath, program, ...words]
    const { code, stderr } = await runProcess([...command, '--data-dir', directory])
    assert.equal(code, 0, stderr)
  }
  await until('it logs its advice', () => /cluster init.*\n/.test(node.stderr), node.waiting())
  const advice = /sunwise (cluster init.*)/.exec(node.stderr)![1]
  const founded = await runProcess(['sh', '-c', `"$@" ${advice}`, 'sh', process.execPath, program])
  assert.match(founded.stdout, /see sunwise status --data-dir /, founded.stderr)
  assert.ok(await node.isReady())
  assert.equal((await node.request('PUT', pathOf('key'), 'value')).status, 401)
  assert.match((await readiness())!, /the cluster has no users.*sunwise user add/)
  await until('it logs why', () => node.stderr.includes('the cluster has no users'))
  const status = await runProcess([process.execPath, program, 'status', '--data-dir', directory, '--timeout', '30s'])
  assert.match(status.stdout, /is refusing all requests, because the cluster has no users/)
  await sunwise('user', 'add', admin.user, '--role', 'admin')
  await node.untilServing()
  assert.equal((await node.request('PUT', pathOf('key'), 'value', asAdmin)).status, 204)
})

/** Returns the names on the certificates that many new connections get, from whichever thread. */
async function namesAt(port: number, ca: string): Promise<string> {
  const nameOf = async (): Promise<unknown> => {
    const socket = connectSecurely({ host: '127.0.0.1', port, ca })
    try {
      await once(socket, 'secureConnect')
      return socket.getPeerCertificate().subject.CN
    } catch {
      return 'refused'
    } finally {
      socket.destroy()
    }
  }
  return [...new Set(await Promise.all(range(24).map(nameOf)))].sort().join()
}

test('Every serving thread takes a renewed certificate, and so does one that restarts (nightly)', async () => {
  const files = await createCertificate(certs, 'old')
  const next = await createCertificate(certs, 'new')
  const { ca } = pemOf(files)
  const [data, orders] = [join(root, 'workers'), join(root, 'orders')]
  await using workers = await ServerProcess.start(data, {
    flags: ['--shards', '2', ...tlsFlags(files)],
    env: faultEnvironment({ data, orders }),
  })
  // A member with one shard serves on its node thread.
  const memberFlags = [...small, '--peer', '127.0.0.1:0', ...tlsFlags(files)]
  await using member = await ServerProcess.start(join(root, 'member'), { flags: memberFlags })
  assert.match(workers.ready.http, /^https:\/\/127\.0\.0\.1:/)
  await using client = connect({ endpoints: [workers.ready.http], ca })
  await client.put('key', 'value')
  for (const { ready } of [workers, member]) assert.equal(await namesAt(ready.port, ca), 'old')

  copyFileSync(next.certificate, files.certificate)
  copyFileSync(next.key, files.key)
  for (const server of [workers, member]) {
    await until('it logs the change', () => server.stderr.includes('New connections of clients use'), server.waiting())
    await until('all threads use it', async () => (await namesAt(server.ready.port, ca)) === 'new', server.waiting())
  }
  assert.equal((await client.get('key'))?.text(), 'value')

  // The new workers must not depend on the files.
  writeFileSync(files.key, '')
  for (const shard of [0, 1]) await giveOrder(orders, shard, 'exit')
  await using later = connect({ endpoints: [workers.ready.http], ca })
  await until('it serves again', async () => (await later.get('key').catch(() => undefined)) !== undefined)
  await until('they use it', async () => (await namesAt(workers.ready.port, ca)) === 'new', workers.waiting())
  assert.equal((await workers.stop()).code, 0)
})

test('A watch works over TLS, and its server stops without waiting for it (nightly)', async () => {
  const files = await createCertificate(certs, 'watch')
  await using server = await ServerProcess.start(join(root, 'watch'), { flags: [...small, ...tlsFlags(files)] })
  await using client = connect({ endpoints: [server.ready.http], ca: pemOf(files).ca })
  const events = client.watch({ key: 'large', timeoutMs: 1 })
  assert.equal((await events.next()).value?.type, 'delete')
  const value = 'v'.repeat(300_000)
  await client.put('large', value)
  assert.equal((await events.next()).value?.entry?.text(), value)
  const ended = assert.rejects(events.next(), { code: 'NOT_READY' })
  assert.equal((await server.stop()).code, 0)
  await ended
})

test('curl, doctor and the documented proxies accept the certificates of sunwise cert (nightly)', async (t) => {
  const missing = lacksProgram('curl', 'nginx', 'haproxy')
  if (missing) return t.skip(missing)
  const files = await createCertificate(certs, 'node,kv.example.org')
  const ofProxy = await createCertificate(certs, 'kv.example.org', '--clients-only')
  const proxyDirectory = dirname(ofProxy.key)
  writeFileSync(join(proxyDirectory, 'both.pem'), pemOf(ofProxy).cert + pemOf(ofProxy).key)
  const dataDir = join(root, 'proxied')
  const flags = [...small, '--http', '0.0.0.0:0', '--admin-file', adminFile, ...tlsFlags(files)]
  await using server = await ServerProcess.start(dataDir, { flags })
  const { port } = server.ready
  const curl = async (at: number, ...words: string[]): Promise<string> => {
    const way = ['--noproxy', '*', '--cacert', files.authority, '--resolve', `kv.example.org:${at}:127.0.0.1`]
    const url = `https://kv.example.org:${at}${pathOf('key')}`
    const { stdout, stderr } = await runProcess(['curl', '-sS', '-w', '%{http_code}', ...way, ...words, url])
    return stdout + stderr
  }
  const login = ['-u', `${admin.user}:${admin.password}`]
  assert.equal(await curl(port, ...login, '-X', 'PUT', '-d', 'value'), '204')

  const settings = { dataDir, http: { host: '0.0.0.0', port }, memory: 96 * 2 ** 20, shards: 1, tls: files }
  const details = (await examine(settings, undefined)).map(({ state, detail }) => `${state} ${detail}`).join('\n')
  assert.match(details, /^ok .* is served by a node that has users\nok valid until/m)

  const page = readFileSync(join(import.meta.dirname, '../../../docs/operations/proxy.md'), 'utf8')
  for (const name of ['nginx', 'haproxy'] as const) {
    let text = page.split(`\`\`\`${name}\n`)[1]!.split('```')[0]!
    const changes = [...page.matchAll(new RegExp(`^\\| ${name} \\| \`(.*?)\` \\| \`(.*?)\` \\|$`, 'gm'))]
    assert.equal(changes.length, name === 'nginx' ? 3 : 2)
    for (const [, before, after] of changes) text = text.replaceAll(before!, after!)
    text = text.replaceAll(/10\.0\.0\.1\d:7070/g, `127.0.0.1:${port}`).replaceAll('/etc/sunwise', proxyDirectory)
    await using proxy = await startProxy(name, root, text)
    assert.equal(await curl(proxy.port, ...login), 'value200', name)
    assert.match(await curl(proxy.port), /UNAUTHENTICATED.*401$/s, name)
  }
})
