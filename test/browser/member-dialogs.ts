/** The page Members and its dialogs, while nodes die, return and wait. */
import assert from 'node:assert/strict'
import type { ClusterStatus } from '../../src/cluster/status.ts'
import { until } from '../support/wait.ts'
import { browserTest } from './browser-test.ts'
import type { ConsoleCluster, ConsoleNode } from './console-cluster.ts'
import { assertValue, button, screenTest, slowDoubleClick, untilInView } from './screens.ts'

type Node = { name: string; nodeId: string; address: string; state: string; isAlive: boolean }
type Cluster = { members: Node[]; waiting: Node[]; healAfterMs: number }

const clusterAt = (node: ConsoleNode) => node.json<Cluster>('GET', '/v1/cluster')
const third = async (node: ConsoleNode) => (await clusterAt(node)).members.find(({ name }) => name === 'db3')!

/** Starts a node that never becomes a member. */
async function visitor(cluster: ConsoleCluster, ...options: Parameters<ConsoleCluster['addNode']>) {
  const node = await cluster.addNode(...options)
  cluster.nodes.pop()
  return { [Symbol.asyncDispose]: async () => void (await node.process.kill()) }
}

screenTest('the dialog that removes a node follows its death and its return', async ({ cluster, node, page, open }) => {
  const victim = cluster.nodes[2]!
  const dialog = page.getByRole('dialog')
  await open('/#/members')
  await button(page, 'Remove db3').click()
  await dialog.getByLabel('I accept').check()
  await victim.process.kill()
  try {
    await untilInView(dialog.getByText('db3 is down, with weight 1'))
    assert.ok(await button(page, 'Remove node').isDisabled())
    await button(page, 'Continue with this state').click()
    await dialog.getByLabel('Force').check()
    await dialog.getByText('Writes that only db3 has are lost').waitFor()
    await untilInView(dialog.getByLabel('I accept'))
    assert.equal(await dialog.getByLabel('I accept').isChecked(), false)
    await dialog.getByLabel('I accept').check()
    // The page does not learn of the return, so only the server can refuse the removal.
    const stale = await clusterAt(node)
    await page.route('**/v1/cluster', (route) => route.fulfill({ json: stale }))
  } finally {
    await victim.restart()
  }
  await until('db3 is back', async () => (await third(node)).isAlive)
  await button(page, 'Remove node').click()
  await untilInView(dialog.getByText('Cannot make the change'))
  await page.unrouteAll()
  await dialog.getByText('Only 2 of 3 nodes would be left').waitFor()
  await untilInView(dialog.getByText('db3 is up, with weight 1'))
  assert.equal(await dialog.getByText('is down').count(), 0)
  assert.ok(await button(page, 'Remove node').isDisabled())
  assert.equal((await third(node)).state, 'normal')
  await cluster.untilHealthy()
})

screenTest('the forms of Members show errors beside their fields, and newer settings', async ({ node, page, open }) => {
  const dialog = page.getByRole('dialog')
  await open('/#/members')
  await button(page, 'Adjust db3').click()
  for (const weight of ['', '0', '1.001', 'heavy']) {
    await dialog.getByLabel('Weight').fill(weight)
    await untilInView(dialog.locator('[data-label=Weight]').getByText('Enter a number from 0.01 to 100'))
  }
  await dialog.getByLabel('Weight').fill('1')
  await dialog.getByLabel('Zone').fill('rack 1')
  await button(page, 'Adjust node').click()
  await untilInView(dialog.locator('[data-label=Zone]').getByText('letters, digits'))
  await button(page, 'Cancel').click()

  await button(page, 'Heal after: 10m').click()
  await dialog.getByLabel('Heal after').fill('600')
  await untilInView(dialog.getByText('a duration with a unit from 10s'))
  await dialog.getByLabel('Heal after').fill('1h')
  await node.json('POST', '/v1/cluster/heal-after', { healAfterMs: 0 })
  await page.keyboard.press('Enter')
  await untilInView(dialog.getByText('Heal after is off'))
  await page.keyboard.press('Enter')
  await assertValue(dialog.getByLabel('Heal after'), '1h')
  assert.equal((await clusterAt(node)).healAfterMs, 0)
  await button(page, 'Continue with this state').click()
  await button(page, 'Change time').click()
  await button(page, 'Heal after: 1h').waitFor()
  await node.json('POST', '/v1/cluster/heal-after', { healAfterMs: 600_000 })
})

browserTest('Console: asks before it removes a waiting node, and withdraws a dialog (nightly)', async (fixture) => {
  const { cluster, node, page, open } = fixture
  const dialog = page.getByRole('dialog')
  await open('/#/members')
  {
    await using _first = await visitor(cluster, ['--manual-join'], undefined, 'first')
    await using _second = await visitor(cluster, ['--manual-join'], undefined, 'second')
    await button(page, 'Add all').waitFor()
  }
  await page.getByText('does not respond').nth(1).waitFor()
  await slowDoubleClick(button(page, 'Remove first'), () => dialog.waitFor())
  assert.equal((await clusterAt(node)).waiting.length, 2)
  await button(page, 'Remove node').click()
  await button(page, 'Remove first').waitFor({ state: 'detached' })

  await button(page, 'Add second').click()
  const nodeIds = (await clusterAt(node)).waiting.map(({ nodeId }) => nodeId)
  assert.equal(nodeIds.length, 1)
  await node.json('POST', '/v1/cluster/remove', { nodeIds })
  await dialog.getByText('this change no longer applies').waitFor()
  assert.equal(await button(page, 'Add node').count(), 0)
})

browserTest(
  'Console: Members names --replaces for an empty node at the address of a dead one (nightly)',
  async (fixture) => {
    const { cluster, node, page, open } = fixture
    const victim = cluster.nodes[2]!
    const { address } = await third(node)
    await open('/#/members')
    await victim.process.kill()
    try {
      await using _empty = await visitor(cluster, [], address, 'empty')
      await page.locator('.notice', { hasText: 'empty' }).getByText('--replaces db3').waitFor()
      assert.equal(await page.locator('.health small').innerText(), '2 of 3 nodes up')
    } finally {
      await victim.restart()
    }
    await cluster.untilHealthy()
  },
)

browserTest('Console: Members fades while its node is dead, and fails without a status (nightly)', async (fixture) => {
  const { cluster, node, page, open } = fixture
  await open('/#/members')
  await button(page, 'Heal after: 10m').click()
  await page.getByRole('dialog').getByLabel('Heal after').fill('2h')
  await node.process.kill()
  try {
    await page.locator('.stale').getByText('db1').first().waitFor()
    await cluster.nodes[1]!.json('POST', '/v1/cluster/heal-after', { healAfterMs: 3_600_000 })
  } finally {
    await node.restart()
  }
  await page.locator('.stale').waitFor({ state: 'detached' })
  await page.getByRole('dialog').getByText('Heal after is 1h').waitFor()
  await assertValue(page.getByRole('dialog').getByLabel('Heal after'), '2h')
  await button(page, 'Cancel').click()
  await button(page, 'Heal after: 1h').waitFor()
  await page.getByText('You see the state of').waitFor({ state: 'detached' })
  await node.json('POST', '/v1/cluster/heal-after', { healAfterMs: 600_000 })

  await page.route('**/v1/status*', (route) => route.abort())
  await page.reload()
  await page.getByText('This could not be loaded').waitFor()
  await page.unrouteAll()
  await button(page, 'Remove db3').waitFor()
  await cluster.untilHealthy()
})

browserTest(
  'Console: Keep, Replace, Recover and the founding do not act on a state that is gone (nightly)',
  async (fixture) => {
    const { node, page, open } = fixture
    const dialog = page.getByRole('dialog')
    const real = await clusterAt(node)
    const past = {
      ...real,
      etag: 'past',
      barred: { why: 'two voters are barred' },
      members: real.members.map((member) => (member.name === 'db3' ? { ...member, state: 'leaving' } : member)),
      waiting: [{ ...real.members[0], name: 'heir', nodeId: '0123456789abcdef' }],
    }
    await open('/#/members')
    for (const [opener, route] of [
      ['Keep db3', 'stay'],
      ['Replace db2', 'replace'],
      ['Recover', 'recover'],
    ] as const) {
      await page.route('**/v1/cluster', (request) => request.fulfill({ json: past }))
      const response = page.waitForResponse(`**/v1/cluster/${route}`)
      await button(page, opener).click()
      if (route === 'recover') await dialog.getByRole('button', { name: 'Recover' }).click()
      assert.equal((await response).status(), 412)
      await page.unrouteAll()
      await dialog.getByText('heir has left').waitFor()
      assert.equal(await dialog.locator('[type=submit]:enabled').count(), 0)
      await page.keyboard.press('Escape')
    }

    const status = await node.json<ClusterStatus>('GET', '/v1/status')
    const waiting = { ...status, epoch: 0, nodes: [{ ...status.nodes[0], state: 'waiting' }] }
    await page.route('**/v1/status*', (request) => request.fulfill({ json: waiting }))
    await button(page, 'Found a cluster').click()
    await button(page, 'Found cluster').click()
    await dialog.getByRole('alert').getByText('Cannot found a cluster').waitFor()
    await page.unrouteAll()
    await dialog.getByText('has become part of a cluster').waitFor()
    assert.equal(await button(page, 'Found cluster').count(), 0)
  },
)
