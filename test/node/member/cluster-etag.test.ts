/** A change of the cluster is made only in the state that its operator saw. */
import assert from 'node:assert/strict'
import { PassThrough } from 'node:stream'
import { test } from 'node:test'
import { FakeTerminal } from '../../cli/fake-terminal.ts'
import { succeed, sunwise } from '../../cli/run-command.ts'
import { requestAt } from '../../process/server-process.ts'
import { until } from '../../support/wait.ts'
import { MemberFixture } from './member-fixture.ts'

type Cluster = {
  etag: string
  nodeId: string
  healAfterMs: number
  voters: string[]
  members: { nodeId: string; isAlive: boolean }[]
}

const names = ['a', 'b', 'c']

class Fixture extends MemberFixture {
  /** Returns the id of the member `c`. */
  async foundThree(): Promise<string> {
    await this.found(names)
    await until('all vote', async () => (await this.cluster('a')).voters.length === 3)
    for (const name of names) await this.untilUp(name, 3)
    return (await this.cluster('c')).nodeId
  }

  cluster(name: string): Promise<Cluster> {
    return this.read(name, '/v1/cluster')
  }

  untilUp(name: string, count: number): Promise<void> {
    const countUp = async () => (await this.cluster(name)).members?.filter(({ isAlive }) => isAlive).length
    return until(`${name} reaches ${count} members`, async () => (await countUp()) === count)
  }

  async change(name: string, route: string, fields: object, etag?: string) {
    const headers = { 'content-type': 'application/json', ...(etag && { 'if-match': `"${etag}"` }) }
    const { port } = this.server(name).address
    const { status, body } = await requestAt(
      port,
      false,
      'POST',
      `/v1/cluster/${route}`,
      JSON.stringify(fields),
      headers,
    )
    return { ...JSON.parse(body.toString()), status }
  }

  get flags(): string {
    return `--endpoint http://127.0.0.1:${this.server('a').address.port} --timeout 30s`
  }
}

test('An etag holds at every node, outlasts new buckets and moves, and admits one of two changes (slow)', async () => {
  await using fixture = new Fixture()
  const nodeId = await fixture.foundThree()
  const { etag } = await fixture.change('a', 'replicas', { replicationFactor: 2, mode: 'preview' })
  assert.equal((await fixture.cluster('b')).etag, etag)
  assert.equal((await fixture.request('a', 'PUT', '/v1/buckets/carts', '{}')).status, 201)

  // Both pass the check at their own node, so only the check of the proposal can refuse one.
  const times = [3_600_000, 7_200_000]
  const both = await Promise.all(
    times.map((healAfterMs, at) => fixture.change(names[at]!, 'heal-after', { healAfterMs }, etag)),
  )
  assert.deepEqual(both.map(({ status }) => status).sort(), [200, 412])
  const winner = both.findIndex(({ status }) => status === 200)
  assert.equal((await fixture.cluster('a')).healAfterMs, times[winner])

  for (const [route, fields] of Object.entries({
    join: {},
    leave: { nodeIds: [nodeId] },
    stay: { nodeId },
    replace: { nodeId, by: nodeId },
    adjust: { nodeId, weight: 2 },
    remove: { nodeIds: [nodeId], force: true },
    'add-site': { site: 'west' },
    'remove-site': { site: 'west' },
    home: { site: 'west' },
    replicas: { replicationFactor: 2 },
    recover: {},
  })) {
    const { status, code, outcome } = await fixture.change('a', route, fields, etag)
    assert.deepEqual([route, status, code, outcome], [route, 412, 'PRECONDITION_FAILED', 'none'])
  }

  const moving = await fixture.change('b', 'replicas', { replicationFactor: 2 }, both[winner].etag)
  assert.equal(moving.status, 200)
  const epochAtB = async () => (await fixture.read<{ epoch: number }>('b', '/v1/cluster')).epoch
  await until('the move advances', async () => (await epochAtB()) > moving.epoch)
  assert.equal((await fixture.change('b', 'heal-after', { healAfterMs: 0 }, moving.etag)).status, 200)
})

test('A node that has died does not leave, and one that has returned is not removed by force (slow)', async () => {
  await using fixture = new Fixture()
  const nodeId = await fixture.foundThree()
  const { etag } = await fixture.change('a', 'leave', { nodeIds: [nodeId], mode: 'preview' })
  await fixture.stop('c')
  await fixture.untilUp('a', 2)
  assert.equal((await fixture.change('a', 'leave', { nodeIds: [nodeId] }, etag)).status, 412)

  const terminal = new FakeTerminal({ isTTY: true })
  const keyboard = Object.assign(new PassThrough(), { isTTY: true })
  const removal = sunwise(`cluster remove ${nodeId} --force ${fixture.flags}`, keyboard, {}, terminal)
  await until('the command asks', () => terminal.errorText.includes('Type yes'))
  assert.doesNotMatch(terminal.errorText, /second cluster/)
  await fixture.start('c', names)
  await fixture.untilUp('a', 3)
  keyboard.end('yes\n')
  const { code, errors } = await removal
  assert.equal(code, 4, errors)
  assert.match(errors, /has changed meanwhile/)
  assert.equal((await fixture.cluster('a')).members.length, 3)
})

test('A forced removal without a majority names the risk of two clusters, and a second one its effect (slow)', async () => {
  await using fixture = new Fixture()
  const lost = [await fixture.foundThree(), (await fixture.cluster('b')).nodeId]
  assert.equal((await fixture.change('a', 'upgrade', {})).status, 200)
  await Promise.all([fixture.stop('b'), fixture.stop('c')])
  await fixture.untilUp('a', 1)
  const remove = `cluster remove ${lost.join(' ')} --force ${fixture.flags}`
  assert.match((await succeed(`${remove} --dry-run`)).output, /^risk: No majority .* a second cluster/m)
  assert.match((await succeed(`${remove} --yes`)).output, /will be removed/)
  assert.match((await succeed(remove)).output, /^the cluster no longer waits for the data of /)
})
