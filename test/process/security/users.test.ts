/** The commands `user` and `token`, against servers that run as processes. */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { ClusterLimits } from '../../../src/config.ts'
import { type Outcome, succeed, sunwise } from '../../cli/run-command.ts'
import { range } from '../../support/concurrency.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { unusedPort } from '../../support/unused-port.ts'
import { until } from '../../support/wait.ts'
import { foundCluster } from '../found-cluster.ts'
import { pathOf, ServerProcess } from '../server-process.ts'

const basic = (login: string): string => `Basic ${btoa(login)}`

/** Returns the status of a read of a missing key: 404 if the server accepts the credentials. */
async function statusAt(server: ServerProcess, authorization?: string): Promise<number> {
  return (await server.request('GET', pathOf('key'), undefined, authorization ? { authorization } : {})).status
}

test('Users: the control socket adds the first admin and resets a password, and both last (nightly)', async () => {
  await using held = new AsyncDisposableStack()
  const [directory, restored] = ['data', 'restored'].map((name) => join(temporaryDirectory(), name))
  const local = `--data-dir ${directory}`
  const start = async (at: string, ...flags: string[]): Promise<ServerProcess> =>
    held.use(await ServerProcess.start(at, { flags: ['--shards', '1', ...flags] }))
  let server = await start(directory!)
  assert.equal(await statusAt(server), 404)
  const remote = await sunwise(`user add root --role admin --endpoint ${server.ready.http}`, 'first sesame')
  assert.deepEqual([remote.code, remote.errors.includes('--data-dir')], [4, true], remote.errors)
  assert.match((await sunwise(`user add app --role write ${local}`, 'first sesame')).errors, /must be an admin/)
  assert.equal((await succeed(`user add root --role admin ${local}`, 'first sesame\n')).errors, 'user root added\n')
  assert.deepEqual([await statusAt(server), await statusAt(server, basic('root:first sesame'))], [401, 404])
  assert.match((await sunwise(`user remove root ${local}`)).errors, /last admin/)
  const token = (await succeed(`token create root --description für-später ${local}`)).output.trim()
  assert.match((await succeed(`token list ${local}`)).output, /^[0-9a-f]{16} +root +\S+Z +für-später$/m)
  await succeed(`user password root ${local}`, 'second sesame')
  const logins = [undefined, basic('root:first sesame'), basic('root:second sesame'), `Bearer ${token}`]
  const assertLogins = async (): Promise<void> =>
    assert.deepEqual(await Promise.all(logins.map((login) => statusAt(server, login))), [401, 401, 404, 404])
  await assertLogins()
  await succeed(`checkpoint ${restored} ${local}`)
  await server.kill()
  const files = readdirSync(join(directory!, 'catalog')).map((name) => readFileSync(join(directory!, 'catalog', name)))
  for (const secret of ['sesame', token.slice(-43)]) assert.ok(!`${files}${server.stderr}`.includes(secret))

  // An admin file does not undo the reset.
  const adminFile = join(temporaryDirectory(), 'admin')
  writeFileSync(adminFile, 'root:first sesame\n')
  server = await start(directory!, '--admin-file', adminFile)
  await assertLogins()

  // A node on the checkpoint also founds a cluster.
  server = await start(restored!, '--peer', '127.0.0.1:0', '--insecure')
  await assertLogins()
})

test('Users: a revoked token fails on all nodes when the command returns (nightly)', async () => {
  await using held = new AsyncDisposableStack()
  const root = temporaryDirectory()
  writeFileSync(join(root, 'admin'), 'root:open sesame\n')
  const peers = (await Promise.all([unusedPort(), unusedPort(), unusedPort()])).map((port) => `127.0.0.1:${port}`)
  const servers = peers.map((peer, index) => {
    const flags = [
      '--peer',
      peer,
      '--join',
      peers.join(','),
      '--name',
      `db${index}`,
      '--shards',
      index === 1 ? '2' : '1',
      '--insecure',
    ]
    return held.use(
      new ServerProcess(join(root, `db${index}`), { flags, env: { SUNWISE_ADMIN_FILE: join(root, 'admin') } }),
    )
  })
  const explain = (): string => servers.map(({ stderr }) => stderr).join('\n')
  const init = `cluster init --data-dir ${join(root, 'db0')}`
  await until('the cluster is founded', async () => (await sunwise(init)).code === 0, { explain })
  for (const server of servers) assert.ok(await server.isReady(), explain())
  const login = { SUNWISE_ENDPOINT: servers[0]!.ready.http, SUNWISE_USER: 'root', SUNWISE_PASSWORD: 'open sesame' }
  const admin = (line: string, input = ''): Promise<Outcome> => succeed(line, input, login)
  await until('all vote, and have their names', async () => {
    const { members } = JSON.parse((await admin('cluster members -o json')).output)
    return members.filter(({ isVoter, name }: { isVoter: boolean; name?: string }) => isVoter && name).length === 3
  })
  /** Four connections to each node stay open between the calls. */
  const statuses = async (authorization: string): Promise<readonly number[]> => {
    const reads = servers.flatMap((server) => Array.from({ length: 4 }, () => statusAt(server, authorization)))
    return [...new Set(await Promise.all(reads))]
  }

  assert.equal((await admin('user add app --role monitor', 'app sesame')).errors, 'user app added\n')
  const changed = await admin('user add app --role read --buckets default,carts --keep-password')
  assert.equal(changed.errors, 'user app changed\n')
  assert.match(
    (await sunwise('user add app --role read --keep-password', '', login)).errors,
    /is limited to some buckets/,
  )
  assert.equal((await admin('user list')).output, 'name  role   buckets\napp   read   carts,default\nroot  admin  *\n')
  assert.equal(await statusAt(servers[2]!, basic('app:app sesame')), 404)
  await admin('user password app', 'new sesame')
  assert.equal(await statusAt(servers[2]!, basic('app:app sesame')), 401)
  const { id, token } = JSON.parse((await admin('token create app -o json')).output)
  assert.deepEqual(await statuses(`Bearer ${token}`), [404])
  for (const list of ['user list -o json', 'token list -o json'])
    assert.equal((await admin(list)).output, (await succeed(`${list} --data-dir ${join(root, 'db1')}`)).output)
  assert.equal((await admin(`token revoke ${id}`)).errors, `token ${id} revoked\n`)
  assert.deepEqual(await statuses(`Bearer ${token}`), [401])
  assert.equal((await sunwise(`token revoke ${id}`, '', login)).code, 3)

  await servers[2]!.kill()
  assert.match((await admin('user remove app')).errors, /apply it when they return: db2\n$/)
})

test('Users: concurrent requests through several nodes stay within the limit on own tokens (nightly)', async () => {
  await using held = new AsyncDisposableStack()
  const root = temporaryDirectory()
  const founders = ['1', '2'].map((shards) => ({
    directory: join(root, shards),
    flags: ['--shards', shards, '--insecure'],
  }))
  const servers = await foundCluster(held, founders)
  const local = `--data-dir ${founders[0]!.directory} --timeout 30s`
  await succeed(`user add root --role admin ${local}`, 'open sesame')
  await succeed(`user add app --role read ${local}`, 'app sesame')
  const authorization = basic('app:app sesame')
  for (const server of servers) assert.equal(await statusAt(server, authorization), 404)

  const create = (index: number) => servers[index % 2]!.request('POST', '/v1/tokens', undefined, { authorization })
  const statuses = (await Promise.all(range(120).map(create))).map(({ status }) => status)
  const { tokens } = JSON.parse((await succeed(`token list -o json ${local}`)).output)
  assert.equal(tokens.length, ClusterLimits.ownTokensMax, String(statuses))
  await succeed(`token create app ${local}`)
})

test('Users: the commands do not repeat a secret that was passed as an argument', async () => {
  const lines = ['user add app sesame --role read', 'user add app:sesame --role read', 'token revoke sunwise_sesame']
  for (const line of [...lines, 'user add app --role read --password=sesame', 'user password app sesame']) {
    const { code, errors } = await sunwise(line)
    assert.equal(code, 2, line)
    assert.doesNotMatch(errors, /sesame/)
  }
})
