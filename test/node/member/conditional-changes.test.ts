/** `If-Match` and `If-None-Match` on the routes of buckets and users, on a single node and in a cluster. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { directoryClient } from '../../../src/cli/directory-client.ts'
import { requestAt } from '../../process/server-process.ts'
import { MemberFixture } from './member-fixture.ts'

type Headers = Record<string, string>
type Listed = { readonly name: string; readonly etag: string; readonly role?: string; readonly ttl?: string | null }

const password = 'open sesame'
const loginOf = (name: string): Headers => ({ authorization: `Basic ${btoa(`${name}:${password}`)}` })
const ifNew = { 'if-none-match': '*' }

class Fixture extends MemberFixture {
  /** The options of a node with the admin `root`. */
  withRoot(): { readonly adminFile: string } {
    const adminFile = join(this.root, 'admin')
    writeFileSync(adminFile, `root:${password}`)
    return { adminFile }
  }

  async send(node: string, line: string, headers: Headers = {}, body?: object) {
    const [method, path] = line.split(' ')
    const all = { ...loginOf('root'), ...(body && { 'content-type': 'application/json' }), ...headers }
    const { port } = this.server(node).address
    const response = await requestAt(port, false, method!, `/v1/${path}`, body && JSON.stringify(body), all)
    return { ...JSON.parse(response.body.toString() || '{}'), status: response.status, header: response.headers.etag }
  }

  async listed(node: string, kind: 'buckets' | 'users', name: string): Promise<Listed> {
    return (await this.send(node, `GET ${kind}`))[kind].find((each: Listed) => each.name === name)
  }

  async ifSame(node: string, kind: 'buckets' | 'users', name: string): Promise<Headers> {
    return { 'if-match': `"${(await this.listed(node, kind, name)).etag}"` }
  }
}

test('A single node changes a bucket or a user only if the condition holds (slow)', async (context) => {
  await using fixture = new Fixture()
  await fixture.start('a', [], { ...fixture.withRoot(), cluster: undefined })
  const expect = async (status: number, line: string, headers?: Headers, body?: object): Promise<void> => {
    const response = await fixture.send('a', line, headers, body)
    assert.equal(response.status, status, `${line}: ${response.detail}`)
    if (status === 412) assert.equal(response.code, 'PRECONDITION_FAILED')
  }

  await context.test('buckets', async () => {
    const ifSame = () => fixture.ifSame('a', 'buckets', 'carts')
    await expect(412, 'PUT buckets/carts', { 'if-match': '*' })
    await expect(201, 'PUT buckets/carts', ifNew)
    await expect(412, 'PUT buckets/carts', ifNew)
    const first = await ifSame()
    const { etag } = await fixture.send('a', 'PUT buckets/carts', first, { valueBytesMax: 10 })
    assert.deepEqual(await ifSame(), { 'if-match': `"${etag}"` })
    assert.equal((await fixture.send('a', 'GET buckets/carts')).header, `"${etag}"`)
    await expect(412, 'PUT buckets/carts', first, { ttl: '1h' })
    await expect(412, 'DELETE buckets/carts', first)
    await expect(204, 'DELETE buckets/carts', { 'if-match': `"other", W/"${etag}"` })
    await expect(412, 'PUT buckets/carts', first, { ttl: '1h' })
    await expect(412, 'DELETE buckets/carts', first)
    await expect(201, 'PUT buckets/carts')
    await expect(412, 'DELETE buckets/carts', first)
    for (const bad of [{ 'if-match': etag }, { 'if-none-match': `"${etag}"` }])
      await expect(400, 'PUT buckets/carts', bad)

    // What was read can be sent back. Only the header is a condition.
    const { name: _name, ...read } = await fixture.listed('a', 'buckets', 'carts')
    await expect(200, 'PUT buckets/carts', {}, { ...read, etag, keys: 1, bytes: 2, ttl: '1h' })

    // A user who is no admin may only declare the bucket as it is.
    await expect(201, 'PUT users/app', {}, { role: 'write', password })
    await expect(200, 'PUT buckets/carts', { ...loginOf('app'), ...(await ifSame()) })
    for (const condition of [first, ifNew]) await expect(412, 'PUT buckets/carts', { ...loginOf('app'), ...condition })
    assert.doesNotMatch(JSON.stringify((await fixture.send('a', 'GET backup/buckets')).buckets), /etag/)
  })

  await context.test('users', async () => {
    const user = { role: 'read', buckets: ['carts'], password }
    const ifSame = () => fixture.ifSame('a', 'users', 'ops')
    const expectRefusals = async (stale: Headers): Promise<void> => {
      const before = await fixture.send('a', 'GET backup/users')
      await expect(412, 'PUT users/ops', stale, { ...user, role: 'admin' })
      await expect(412, 'PUT users/ops/password', stale, { password })
      await expect(412, 'POST tokens', stale, { user: 'ops' })
      await expect(412, 'DELETE users/ops', stale)
      assert.deepEqual(await fixture.send('a', 'GET backup/users'), before)
    }
    await expect(201, 'PUT users/ops', ifNew, user)
    await expect(412, 'PUT users/ops', ifNew, { role: 'admin', password })
    await expect(400, 'PUT users/ops/password', { 'if-match': 'unquoted' }, { password })
    const first = await ifSame()
    assert.equal(`"${(await fixture.send('a', 'GET me', loginOf('ops'))).etag}"`, first['if-match'])
    await expect(201, 'POST tokens', first, { user: 'ops' })
    await expect(200, 'DELETE users/ops', first)
    await expectRefusals(first)
    await expect(201, 'PUT users/ops', {}, user)
    const { name: _name, ...read } = await fixture.listed('a', 'users', 'ops')
    await expect(200, 'PUT users/ops', {}, read)
    await expectRefusals(first)
    for (const [path, body] of [
      ['users/ops', { role: 'write', buckets: ['carts'] }],
      ['users/ops', { role: 'write', buckets: null }],
      ['users/ops/password', { password }],
    ] as const) {
      const seen = await ifSame()
      await expect(200, `PUT ${path}`, seen, body)
      await expect(412, 'DELETE users/ops', seen)
    }
  })
})

test('Of conditional changes that race through different nodes, exactly one is made (slow)', async () => {
  await using fixture = new Fixture()
  const nodes = ['a', 'b', 'c']
  // The server's limit on values differs between the nodes, and the etags must not.
  for (const [at, node] of nodes.entries())
    await fixture.start(node, nodes, { ...fixture.withRoot(), valueBytesMax: 1000 + at })
  await using owner = directoryClient(join(fixture.root, 'a'), { timeoutMs: 30_000 })
  await owner.changeCluster('init')
  await Promise.all(nodes.map((node) => fixture.server(node).joined))
  const race = async (
    kind: 'buckets' | 'users',
    condition: Headers,
    status: number,
    bodies: readonly Partial<Listed>[],
  ) => {
    const secret = kind === 'users' && { password }
    const responses = await Promise.all(
      nodes.map((node, at) => fixture.send(node, `PUT ${kind}/raced`, condition, { ...bodies[at], ...secret })),
    )
    const statuses = responses.map((response) => response.status)
    assert.deepEqual(statuses.toSorted(), [status, 412, 412], JSON.stringify(responses))
    for (const node of nodes)
      assert.partialDeepStrictEqual(await fixture.listed(node, kind, 'raced'), bodies[statuses.indexOf(status)])
  }
  await race('buckets', ifNew, 201, [{ ttl: '1h' }, { ttl: '2h' }, { ttl: '3h' }])
  await race('buckets', await fixture.ifSame('b', 'buckets', 'raced'), 200, [
    { ttl: '4h' },
    { ttl: '5h' },
    { ttl: '6h' },
  ])
  const roles = [{ role: 'monitor' }, { role: 'read' }, { role: 'write' }]
  await race('users', ifNew, 201, roles)
  await race('users', await fixture.ifSame('c', 'users', 'raced'), 200, roles)
})
