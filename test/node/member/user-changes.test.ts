/** Users in a cluster, as clients of members that join, restart or are away see them. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { directoryClient } from '../../../src/cli/directory-client.ts'
import { HttpClient } from '../../../src/client/http-client.ts'
import { Channel } from '../../../src/cluster/replica/peer-network.ts'
import type { Metadata } from '../../../src/cluster/topology/topology.ts'
import { ClusterMember } from '../../../src/member/member.ts'
import { MetadataRegistry } from '../../../src/node/metadata-registry.ts'
import { Node } from '../../../src/node/node.ts'
import { HostCatalog } from '../../../src/os/catalog.ts'
import { hashPassword } from '../../../src/server/auth/passwords.ts'
import type { AdminRequest } from '../../../src/threads/messages.ts'
import { requestAt } from '../../process/server-process.ts'
import { patient, until } from '../../support/wait.ts'
import { MemberFixture } from './member-fixture.ts'

// With two shards, the workers serve HTTP.
const twoShards = { shards: 2, memoryBytes: 192 * 2 ** 20 }
const basic = (login: string): string => `Basic ${btoa(login)}`
const root = basic('root:open sesame')

class UsersFixture extends MemberFixture {
  adminFile(line: string): { readonly adminFile: string } {
    const adminFile = join(this.root, `admin-${Buffer.from(line).toString('hex')}`)
    writeFileSync(adminFile, line)
    return { adminFile }
  }

  async status(name: string, authorization?: string, path = '/v1/buckets', method = 'GET'): Promise<number> {
    const headers = authorization === undefined ? {} : { authorization }
    return (await requestAt(this.server(name).address.port, false, method, path, undefined, headers)).status
  }

  /** Starts the members `a`, `b` and `c` with the admin `root`, and waits until all of them vote. */
  async foundWithRoot(): Promise<void> {
    const names = ['a', 'b', 'c']
    const file = this.adminFile('root:open sesame')
    for (const name of names) await this.start(name, names, name === 'c' ? { ...file, ...twoShards } : file)
    await this.init()
    await Promise.all(names.map((name) => this.server(name).joined))
    await until('all vote', async () => (await this.call('c', root, 'GET /v1/cluster')).voters?.length === 3)
  }

  /** Sends `METHOD PATH JSON`, and returns the document of the response. */
  async call(name: string, authorization: string, line: string) {
    const [method, path, json] = line.split(' ')
    const headers = { authorization, ...(json === undefined ? {} : { 'content-type': 'application/json' }) }
    const { body } = await requestAt(this.server(name).address.port, false, method!, path!, json, headers)
    return JSON.parse(body.toString() || '{}')
  }

  /** Returns a client that reaches a member through its data directory. */
  owner(name: string): HttpClient {
    return directoryClient(join(this.root, name), { timeoutMs: 30_000 })
  }

  async init(): Promise<void> {
    await using client = this.owner('a')
    await client.changeCluster('init')
  }

  /** Revokes a token at member `a`, and returns the members that did not confirm. */
  async revoke(id: string): Promise<unknown> {
    await using client = this.owner('a')
    return (await client.admin('DELETE', `tokens/${id}`)).document['unconfirmed']
  }

  /** Creates a token of `root` at member `a`. */
  async token(): Promise<{ readonly id: string; readonly bearer: string }> {
    await using client = this.owner('a')
    const { id, token } = (await client.admin('POST', 'tokens', { user: 'root' })).document
    return { id: String(id), bearer: `Bearer ${token}` }
  }
}

/** Makes a member without users wait for `before`, until it passes metadata on to its threads. */
function delayAdoption(context: TestContext, before: () => Promise<unknown>): void {
  for (const name of ['learn', 'adopt'] as const) {
    const original = MetadataRegistry.prototype[name]
    async function delayed(this: MetadataRegistry, agreed: Metadata): Promise<void> {
      if (!this.hasUsers) await before()
      await original.call(this, agreed)
    }
    context.mock.method(MetadataRegistry.prototype, name, delayed)
  }
}

test('Every member applies a change of users, at once or when it returns (slow)', async (context) => {
  await using fixture = new UsersFixture()
  const names = ['a', 'b', 'c']
  const file = fixture.adminFile('root:open sesame')
  await fixture.start('a', names, file)
  await fixture.start('b', names, fixture.adminFile('other:open sesame'))
  await fixture.start('c', names, { ...file, ...twoShards })

  await context.test("a waiting node accepts only the admin from its file, and then its cluster's users", async () => {
    const statusesAtB = (): Promise<number[]> =>
      Promise.all([undefined, root, basic('other:open sesame')].map((login) => fixture.status('b', login, '/v1/users')))
    assert.deepEqual(await statusesAtB(), [401, 401, 200])
    await fixture.init()
    await Promise.all(names.map((name) => fixture.server(name).joined))
    await until('it has the users of the founder', async () => (await fixture.status('b', root)) === 200)
    assert.deepEqual(await statusesAtB(), [401, 200, 401])
    assert.equal(await fixture.status('c', root), 200)
  })

  await until('all vote', async () => {
    const { port } = fixture.server('a').address
    const { body } = await requestAt(port, false, 'GET', '/v1/cluster', undefined, { authorization: root })
    return JSON.parse(body.toString()).voters.length === 3
  })

  await context.test('a slow member', async () => {
    fixture.peers.delayMsOf = (to, bytes) => (to === 'c:1' && bytes[0] === Channel.topologyLog ? 150 : 0)
    const { id, bearer } = await fixture.token()
    assert.equal(await fixture.status('c', bearer), 200)
    assert.deepEqual(await fixture.revoke(id), [])
    assert.equal(await fixture.status('c', bearer), 401)
  })

  await context.test('a member that is away, and restarts without its peers', async () => {
    const { id, bearer } = await fixture.token()
    const { nodeId } = fixture.server('c')
    await fixture.stop('c')
    assert.deepEqual(await fixture.revoke(id), [nodeId])
    fixture.peers.cut.add('c:1')
    await fixture.start('c', names, twoShards)
    assert.deepEqual([await fixture.status('c'), await fixture.status('c', bearer)], [401, 200])
    fixture.peers.cut.clear()
    await until('it applies the change', async () => (await fixture.status('c', bearer)) === 401)
  })

  await context.test('a member that crashed before it copied the users from its topology', async (context) => {
    await fixture.stop('b')
    const catalog = await HostCatalog.open(join(fixture.root, 'b', 'catalog'))
    await new Promise((resolve) => catalog.commit([{ op: 'delete', key: 'users' }], resolve))
    await catalog.close()
    delayAdoption(context, () => delay(1000))
    await fixture.start('b', names)
    assert.equal(await fixture.status('b'), 401)
  })

  await context.test('an open node that joins passes no request to the cluster', async (context) => {
    const [arrived, released] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
    delayAdoption(context, () => {
      arrived.resolve()
      return released.promise
    })
    try {
      await fixture.start('d', names)
      await arrived.promise
      assert.equal(await fixture.status('d', undefined, '/v1/kv/default/key'), 503)
      assert.equal(await fixture.status('d', undefined, '/v1/cluster'), 503)
      assert.equal(await fixture.status('d', undefined, '/v1/buckets/new', 'PUT'), 503)
    } finally {
      released.resolve()
    }
    await until('it has the users', async () => (await fixture.status('d')) === 401)
    assert.equal(await fixture.status('d', root), 200)
  })
})

test('Changes that are requested at a member without a majority (nightly)', async (context) => {
  await using fixture = new UsersFixture()
  await fixture.foundWithRoot()
  await fixture.call('a', root, 'PUT /v1/buckets/kept {}')
  const changes = [
    'POST /v1/tokens {}',
    'PUT /v1/users/intruder {"role":"admin","password":"open-sesame"}',
    'PUT /v1/buckets/new {}',
    'DELETE /v1/buckets/kept',
    `POST /v1/cluster/adjust {"nodeId":"${fixture.server('a').nodeId}","weight":2}`,
  ]

  await context.test('a change with a revoked token is not applied when its node returns', async (context) => {
    const { id, bearer } = await fixture.token()
    // Gossip still arrives, so the changes wait for as long as the test needs.
    fixture.peers.isLost = (to, bytes) => to === 'c:1' && bytes[0] === Channel.topologyLog
    await fixture.revoke(id)
    const { mock } = context.mock.method(ClusterMember.prototype, 'requestChange')
    const responses = Promise.all(changes.map((line) => fixture.call('c', bearer, line)))
    await until('all changes wait', () => mock.callCount() === changes.length)
    fixture.peers.isLost = () => false
    assert.deepEqual(
      (await responses).map(({ code }) => code),
      changes.map(() => 'UNAUTHENTICATED'),
    )
    assert.deepEqual((await fixture.call('a', root, 'GET /v1/tokens')).tokens, [])
    assert.equal(await fixture.status('a', root, '/v1/buckets/kept'), 200)
  })

  await context.test('the error names the voters that cannot be reached', async () => {
    fixture.peers.cut.add('c:1')
    for (const { code, outcome, detail } of await Promise.all(changes.map((line) => fixture.call('c', root, line)))) {
      assert.deepEqual([code, outcome], ['QUORUM_NOT_MET', 'none'])
      assert.match(detail, /needs 2 of 3 voters.*Start them/)
      for (const name of ['a', 'b']) assert.ok(detail.includes(fixture.server(name).nodeId), detail)
    }
    // The reason must arrive within the default time limit of a command.
    const endpoint = `http://127.0.0.1:${fixture.server('c').address.port}`
    await using client = new HttpClient({
      endpoint,
      credentials: { user: 'root', password: 'open sesame' },
      ...patient,
    })
    await assert.rejects(client.admin('POST', 'tokens', {}), /needs 2 of 3 voters/)
  })

  await context.test('only the data directory can force a removal, so a revoked token cannot', async () => {
    fixture.peers.cut.clear()
    await until(
      'the member is back',
      async () => (await fixture.call('c', root, 'POST /v1/tokens {}')).id !== undefined,
    )
    const { id, bearer } = await fixture.token()
    await until('it has the token', async () => (await fixture.status('c', bearer)) === 200)
    fixture.peers.cut.add('c:1')
    await fixture.revoke(id)
    const cluster = () => fixture.call('c', bearer, 'GET /v1/cluster')
    const isDown = ({ isAlive }: { isAlive: boolean }): boolean => !isAlive
    await until('it is alone', async () => (await cluster()).members.filter(isDown).length === 2)
    const { epoch } = await cluster()
    const removal = { nodeIds: [fixture.server('b').nodeId], force: true }
    for (const mode of ['preview', 'now']) {
      const line = `POST /v1/cluster/remove ${JSON.stringify({ ...removal, mode })}`
      const { code, detail } = await fixture.call('c', bearer, line)
      assert.equal(code, 'FORBIDDEN')
      assert.match(detail, /no majority.*a second cluster.*--force --data-dir DIR/)
    }
    assert.equal((await cluster()).epoch, epoch)
    await using owner = fixture.owner('c')
    await owner.changeCluster('remove', removal)
    assert.ok((await cluster()).epoch > epoch)
  })
})

test('A node with an admin file gives its admin to an open cluster, and is never open (nightly)', async () => {
  await using fixture = new UsersFixture()
  await (await fixture.start('a', [])).joined
  assert.equal(await fixture.status('a'), 200)
  await fixture.start('b', ['a'], fixture.adminFile('root:open sesame'))
  await until('the cluster has the admin', async () => {
    assert.equal(await fixture.status('b'), 401)
    return (await fixture.status('a')) === 401
  })
  assert.equal(await fixture.status('a', root), 200)
})

test('A request that an open store accepted gets no token of the first admin (slow)', async (context) => {
  await using fixture = new UsersFixture()
  const server = await fixture.start('a', [])
  await server.joined
  const passwordHash = await hashPassword('open sesame')
  const { admin } = Node.prototype
  // The admin is added while the request is on its way to the node thread.
  async function overtaken(this: Node, request: AdminRequest): Promise<unknown> {
    await this.metadata.changeUsers({ type: 'putUser', name: 'root', role: 'admin', buckets: undefined, passwordHash })
    return admin.call(this, request)
  }
  context.mock.method(Node.prototype, 'admin', overtaken)
  const json = { 'Content-Type': 'application/json' }
  const { status } = await requestAt(server.address.port, false, 'POST', '/v1/tokens', '{"user":"root"}', json)
  assert.equal(status, 409)
  assert.equal(await fixture.status('a', root), 200)
})
